//! Directories with one file for each key.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use holdfast_api::terminal::printable;
use holdfast_types::{ConfigKey, limits};

use crate::limits::Budget;
use crate::{Entries, InputError};

/// The link to the current files, in a Kubernetes volume and in a synced directory.
pub const DATA_LINK: &str = "..data";
/// The permissions of a file with a secret value.
pub const PRIVATE_MODE: u32 = 0o600;
/// The longest file name of Linux file systems.
const FILE_NAME_BYTES_MAX: usize = 255;
/// The names that version control uses.
const IGNORED: [&str; 3] = [".git", ".hg", ".svn"];

/// Values by their names, which are keys without their prefix.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Adds each file below `root`, byte for byte.
pub(crate) fn read(root: &Path, budget: Budget, entries: &mut Entries<'_>) -> Result<(), InputError> {
    let data = root.join(DATA_LINK);
    // Resolving the link once gives the files of one revision.
    let root = if data.is_symlink() { &data } else { root };
    let root = root.canonicalize().map_err(|error| InputError::Other(error.to_string()))?;
    let mut walk = DirectoryWalk { ancestors: vec![root.clone()], budget, bytes: 0, entries };
    walk.visit(&root, "")
}

struct DirectoryWalk<'a, 'b> {
    /// The resolved paths from the root to the current directory.
    ancestors: Vec<PathBuf>,
    budget: Budget,
    bytes: u64,
    entries: &'a mut Entries<'b>,
}

impl DirectoryWalk<'_, '_> {
    fn visit(&mut self, directory: &Path, parent: &str) -> Result<(), InputError> {
        let failed = |name: &str, cause: &str| InputError::Other(printable(&format!("./{name}: {cause}")));
        let listed = fs::read_dir(directory).map_err(|error| failed(parent, &error.to_string()))?;
        let mut children = Vec::new();
        for child in listed {
            self.budget.spend(1, "files and folders")?;
            children.push(child.map_err(|error| failed(parent, &error.to_string()))?);
        }
        for child in children {
            let file_name = child.file_name();
            let name = format!("{parent}{}", file_name.to_string_lossy());
            let failed = |cause: &str| failed(&name, cause);
            if IGNORED.contains(&file_name.to_str().ok_or_else(|| failed("the name is not UTF-8"))?) {
                continue;
            }
            let path = child.path().canonicalize().map_err(|error| failed(&error.to_string()))?;
            if !path.starts_with(&self.ancestors[0]) {
                return Err(failed("the symbolic link leads out of the directory"));
            }
            if self.ancestors.contains(&path) {
                return Err(failed("the symbolic link forms a loop"));
            }
            if path.is_dir() {
                self.ancestors.push(path.clone());
                self.visit(&path, &format!("{name}/"))?;
                self.ancestors.pop();
                continue;
            }
            if !path.is_file() {
                return Err(failed("it is not a regular file"));
            }
            let mut value = Vec::new();
            File::open(&path)
                .and_then(|file| file.take(limits::BATCH_BYTES_MAX as u64 + 1).read_to_end(&mut value))
                .map_err(|error| failed(&error.to_string()))?;
            self.bytes += value.len() as u64;
            let bytes_max = self.budget.bytes_max;
            if bytes_max < self.bytes {
                return Err(failed(&format!("the files exceed {bytes_max} bytes; raise --max-bytes")));
            }
            self.entries
                .add(0, &name, value, None)
                .map_err(|error| if let InputError::At(_, cause) = &error { failed(cause) } else { error })?;
        }
        Ok(())
    }
}

/// Returns the reason why one of `files` cannot be a file.
pub fn obstacle(name: &str, files: &Files) -> Option<&'static str> {
    let folder = format!("{name}/");
    // The rules of keys exclude absolute paths and `..`. They are checked again because a server sent the name.
    if ConfigKey::new(name).is_err() {
        Some("it is not a relative path")
    } else if name.starts_with("..") {
        Some("names that start with '..' are reserved")
    } else if name.split('/').any(|segment| segment.len() > FILE_NAME_BYTES_MAX) {
        Some("a file name cannot be longer than 255 bytes")
    } else if files.range(folder.clone()..).next().is_some_and(|(next, _)| next.starts_with(&folder)) {
        Some("other keys are below it, so it must be a directory")
    } else {
        None
    }
}

/// Writes files into a directory that is missing or empty.
pub fn export(root: &Path, files: &Files, mode_of: impl Fn(&str) -> Option<u32>) -> Result<(), String> {
    for name in files.keys() {
        let is_ignored = name.split('/').any(|segment| IGNORED.contains(&segment));
        if let Some(cause) = obstacle(name, files).or(is_ignored.then_some("version control uses this name"))
        {
            return Err(format!("{name:?} cannot be a file: {cause}"));
        }
    }
    let write = || {
        fs::create_dir_all(root)?;
        if fs::read_dir(root)?.next().is_some() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        populate(root, files.iter(), mode_of, |_, _, _| false)
    };
    write().map_err(|error| format!("{}: {error}", root.display()))
}

/// Creates files in an empty directory, and flushes them to disk. `reuse` gets each name, value and path, and
/// returns whether it has put a durable file there. Without a mode, the umask applies.
pub fn populate<'a>(
    root: &Path,
    files: impl Iterator<Item = (&'a String, &'a Vec<u8>)>,
    mode_of: impl Fn(&str) -> Option<u32>,
    reuse: impl Fn(&str, &[u8], &Path) -> bool,
) -> io::Result<()> {
    let mut folders = BTreeSet::from([""]);
    let mut written = Vec::new();
    for (name, value) in files {
        for (at, _) in name.match_indices('/') {
            if folders.insert(&name[..at]) {
                fs::create_dir(root.join(&name[..at]))?;
            }
        }
        let path = root.join(name);
        if !reuse(name, value, &path) {
            let mode = mode_of(name);
            let mut file =
                File::options().write(true).create_new(true).mode(mode.unwrap_or(0o666)).open(path)?;
            if let Some(mode) = mode {
                file.set_permissions(fs::Permissions::from_mode(mode))?;
            }
            file.write_all(value)?;
            written.push(name.as_str());
        }
    }
    // Flushing after all writes lets the file system commit them together.
    written.into_iter().chain(folders).try_for_each(|name| File::open(root.join(name))?.sync_all())
}
