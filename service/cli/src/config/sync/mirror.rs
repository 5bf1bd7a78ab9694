//! A directory whose files are replaced all at once, in the layout of a Kubernetes volume.
//!
//! ```text
//!   ..holdfast-812-5f0c1a2b/db/host     a snapshot: the files of one revision, never modified
//!   ..data -> ..holdfast-812-5f0c1a2b   replaced by one rename
//!   db -> ..data/db                     one link for each top-level name
//! ```
//!
//! The directory is the only state. Names that start with `..holdfast-`, and links of the form above, belong to
//! the mirror; it changes nothing else.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use holdfast_formats::directory::{self, DATA_LINK, Files};

const OWN_PREFIX: &str = "..holdfast-";

/// A locked directory.
#[derive(Debug)]
pub(super) struct Mirror {
    root: PathBuf,
    handle: File,
}

/// The result of [`Mirror::publish`].
#[derive(Debug, Default)]
pub(super) struct Published {
    pub(super) is_changed: bool,
    /// One message for each name that is not visible in the directory.
    pub(super) warnings: BTreeSet<String>,
    /// The names whose place another file has taken, so that a program reads that instead.
    pub(super) taken: Vec<String>,
}

impl Mirror {
    /// Creates the directory if it is missing, and locks it.
    pub(super) fn open(root: &Path) -> io::Result<Self> {
        fs::create_dir_all(root)?;
        let mirror = Self { root: root.to_owned(), handle: File::open(root)? };
        // Some network file systems cannot lock a directory. They work without this protection.
        if matches!(mirror.handle.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(io::Error::other("another `holdfast config sync` is using it"));
        }
        mirror.current()?;
        Ok(mirror)
    }

    /// Creates and locks the directory again if it was deleted or replaced. Returns whether its files are gone.
    pub(super) fn reopen(&mut self) -> io::Result<bool> {
        let identity = |it: fs::Metadata| (it.dev(), it.ino());
        if fs::metadata(&self.root).map(identity).ok() != Some(identity(self.handle.metadata()?)) {
            *self = Self::open(&self.root)?;
        }
        Ok(!self.current()?.is_some_and(|snapshot| snapshot.is_dir()))
    }

    /// Returns the path of the current snapshot.
    fn current(&self) -> io::Result<Option<PathBuf>> {
        match fs::read_link(self.root.join(DATA_LINK)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Ok(name) if name.to_str().is_some_and(|it| it.starts_with(OWN_PREFIX) && !it.contains('/')) => {
                Ok(Some(self.root.join(name)))
            }
            Ok(_) | Err(_) => Err(io::Error::other("its ..data was not created by `holdfast config sync`")),
        }
    }

    /// Makes the directory equal to `files`. After a failure or a crash, it has one whole revision. `check` gets the
    /// path of the new files before they are visible.
    pub(super) async fn publish(
        &self,
        revision: u64,
        files: &Files,
        mode_of: impl Fn(&str) -> Option<u32>,
        check: impl AsyncFnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<Published> {
        let mut published = Published::default();
        let mut wanted = Vec::new();
        for (name, value) in files {
            match directory::obstacle(name, files) {
                Some(cause) => drop(published.warnings.insert(format!("{name:?} is skipped: {cause}"))),
                None => wanted.push((name, value)),
            }
        }
        let old = self.current()?;
        let unchanged = |name: &str, value: &[u8]| {
            let path = old.as_ref()?.join(name);
            let file = fs::symlink_metadata(&path).ok()?;
            let has_mode = mode_of(name).is_none_or(|mode| file.permissions().mode() & 0o777 == mode);
            (file.is_file() && has_mode && file.len() == value.len() as u64 && fs::read(&path).ok()? == value)
                .then_some(path)
        };
        published.is_changed = old.as_deref().and_then(|old| count_files(old).ok()) != Some(wanted.len())
            || wanted.iter().any(|(name, value)| unchanged(name, value).is_none());
        if published.is_changed {
            self.remove_snapshots_except(old.as_deref())?;
            let name = format!("{OWN_PREFIX}{revision}-{:08x}", rand::random::<u32>());
            let new = self.root.join(&name);
            let link = self.root.join(format!("{name}.link"));
            fs::create_dir(&new)?;
            directory::populate(&new, wanted.iter().copied(), &mode_of, |name, value, path| {
                unchanged(name, value).is_some_and(|old| fs::hard_link(old, path).is_ok())
            })?;
            check(&new).await.inspect_err(|_| drop(fs::remove_dir_all(&new)))?;
            symlink(&name, &link)?;
            self.handle.sync_all()?;
            fs::rename(link, self.root.join(DATA_LINK))?;
        }
        // The previous snapshot stays, and may have a value that has only now become secret.
        for (name, _) in wanted.iter().filter(|(name, _)| mode_of(name) == Some(directory::PRIVATE_MODE)) {
            if let Some(path) = old.as_ref().map(|old| old.join(name)).filter(|path| path.is_file()) {
                fs::set_permissions(path, fs::Permissions::from_mode(directory::PRIVATE_MODE))?;
            }
        }
        let names = wanted.iter().filter_map(|(name, _)| name.split('/').next());
        published.is_changed |= self.update_links(&names.collect(), &mut published.taken)?;
        self.handle.sync_all()?;
        Ok(published)
    }

    /// Creates and removes the top-level links, and returns whether it changed any.
    fn update_links(&self, names: &BTreeSet<&str>, taken: &mut Vec<String>) -> io::Result<bool> {
        let target = |name: &str| Path::new(DATA_LINK).join(name);
        let is_own = |name: &str| fs::read_link(self.root.join(name)).is_ok_and(|link| link == target(name));
        let mut is_changed = false;
        for name in names.iter().filter(|name| !is_own(name)) {
            match symlink(target(name), self.root.join(name)) {
                Ok(()) => is_changed = true,
                Err(error) if error.kind() == ErrorKind::AlreadyExists => taken.push((*name).to_owned()),
                Err(error) => return Err(error),
            }
        }
        for name in self.names()?.iter().filter(|name| !names.contains(name.as_str()) && is_own(name)) {
            fs::remove_file(self.root.join(name))?;
            is_changed = true;
        }
        Ok(is_changed)
    }

    /// Removes the previous snapshot, which slow readers could use until now, and the remains of a crash.
    fn remove_snapshots_except(&self, current: Option<&Path>) -> io::Result<()> {
        for name in self.names()?.iter().filter(|name| name.starts_with(OWN_PREFIX)) {
            let path = self.root.join(name);
            if Some(path.as_path()) != current {
                // After the rename, no reader finds a partly deleted snapshot under its name.
                let doomed = self.root.join(format!("{OWN_PREFIX}deleted-{:08x}", rand::random::<u32>()));
                fs::rename(path, &doomed)?;
                fs::remove_dir_all(doomed)?;
            }
        }
        Ok(())
    }

    fn names(&self) -> io::Result<Vec<String>> {
        fs::read_dir(&self.root)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }
}

fn count_files(directory: &Path) -> io::Result<usize> {
    let count =
        |entry: fs::DirEntry| if entry.file_type()?.is_dir() { count_files(&entry.path()) } else { Ok(1) };
    fs::read_dir(directory)?.map(|entry| count(entry?)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Mirror {
        fn write(&self, revision: u64, files: &Files) -> io::Result<Published> {
            futures_util::FutureExt::now_or_never(self.publish(revision, files, |_| None, async |_| Ok(())))
                .unwrap()
        }
    }

    fn files(pairs: &[(&str, &str)]) -> Files {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), value.as_bytes().to_vec())).collect()
    }

    #[test]
    fn no_name_escapes_the_directory_or_replaces_a_foreign_file() {
        let scratch = tempfile::tempdir().unwrap();
        let root = scratch.path().join("root");
        let outside = scratch.path().join("outside");
        let mirror = Mirror::open(&root).unwrap();
        fs::create_dir(&outside).unwrap();
        symlink(&outside, root.join("link")).unwrap();
        fs::write(root.join("mine"), "foreign").unwrap();
        let absolute = format!("{}/x", outside.display());
        let long = "x".repeat(256);
        let skipped =
            ["../outside/x", "a/../../../outside/x", &absolute, "..data", "..holdfast-1/x", &long, "a"];
        let pairs: Vec<_> =
            skipped.iter().chain(&["a/b", "link/x", "mine"]).map(|name| (*name, "1")).collect();
        let published = mirror.write(1, &files(&pairs)).unwrap();
        assert_eq!(
            (published.warnings.len(), published.taken),
            (skipped.len(), vec!["link".to_owned(), "mine".to_owned()])
        );
        assert_eq!(count_files(&root.join(DATA_LINK)).unwrap(), 3);
        assert_eq!(fs::read(root.join("a/b")).unwrap(), b"1");
        mirror.write(2, &files(&[("a", "2")])).unwrap();
        assert_eq!(fs::read(root.join("a")).unwrap(), b"2");
        assert_eq!(fs::read(root.join("mine")).unwrap(), b"foreign");
        assert_eq!(fs::read_dir(root.join("link")).unwrap().count(), 0);
    }

    #[test]
    fn only_a_difference_makes_a_new_snapshot_and_two_are_kept() {
        let scratch = tempfile::tempdir().unwrap();
        let root = scratch.path();
        let mirror = Mirror::open(scratch.path()).unwrap();
        let publish = |pairs: &[(&str, &str)]| mirror.write(1, &files(pairs)).unwrap().is_changed;
        assert!(publish(&[]) && !publish(&[]));
        assert!(publish(&[("a", "1"), ("b", "1")]) && !publish(&[("a", "1"), ("b", "1")]));
        let previous = mirror.current().unwrap().unwrap();
        symlink("nowhere", root.join("..holdfast-7-crashed.link")).unwrap();
        assert!(publish(&[("a", "1")]));
        assert_eq!(count_files(&previous).unwrap(), 2);
        assert_eq!(mirror.names().unwrap().len(), 4, "two snapshots, ..data and a");
        fs::write(root.join("a"), "2").unwrap();
        assert!(publish(&[("a", "1")]));
        assert_eq!(fs::read(root.join("a")).unwrap(), b"1");
    }

    #[test]
    fn a_directory_in_other_use_is_refused() {
        let scratch = tempfile::tempdir().unwrap();
        let first = Mirror::open(scratch.path()).unwrap();
        assert!(Mirror::open(scratch.path()).unwrap_err().to_string().contains("another"));
        drop(first);
        let volume = tempfile::tempdir().unwrap();
        symlink("..2026_01_01", volume.path().join(DATA_LINK)).unwrap();
        assert!(Mirror::open(volume.path()).unwrap_err().to_string().contains("not created by"));
    }
}
