//! Atomic file writes: the target is either complete or unchanged.
//!
//! The command-line tools use this to write backups, so the error messages refer to their `--force` flag.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FlockOperation, OFlags, RenameFlags};
use rustix::io::Errno;

/// The error message for a target that may not be replaced.
const ALREADY_EXISTS: &str = "the file already exists; use --force to replace it";

/// A temporary file, `<target>.partial`, that [`keep`](Self::keep) renames to its target. It is deleted if it
/// is dropped before then.
#[derive(Debug)]
pub struct Draft {
    file: File,
    path: PathBuf,
    target: PathBuf,
    replace: bool,
    kept: bool,
}

impl Draft {
    /// Creates the temporary file, accessible only to its owner. Overwrites a temporary file left by a killed
    /// process.
    ///
    /// # Errors
    /// [`ErrorKind::AlreadyExists`] if the target exists and `replace` is false, if the target is not a
    /// regular file or symbolic link, or if another process is writing the temporary file.
    pub fn begin(target: &Path, replace: bool) -> io::Result<Self> {
        check_target(target, replace)?;
        let mut path = OsString::from(target);
        path.push(".partial");
        let path = PathBuf::from(path);
        let file = open_exclusive(&path)?;
        Ok(Self { file, path, target: target.to_owned(), replace, kept: false })
    }

    /// Appends bytes to the file.
    ///
    /// # Errors
    /// Any I/O error from the write.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    /// Syncs the file and rewinds it, so that its content can be read back from disk.
    ///
    /// # Errors
    /// Any I/O error from the sync or the seek.
    pub fn read_back(&mut self) -> io::Result<&File> {
        self.file.sync_all()?;
        // Drop the page cache for the file. If the kernel keeps it, that is no reason to fail.
        #[cfg(not(target_vendor = "apple"))]
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
        self.file.rewind()?;
        Ok(&self.file)
    }

    /// Syncs the file and durably renames it to its target.
    ///
    /// # Errors
    /// [`ErrorKind::AlreadyExists`] if the target now exists and may not be replaced, or any I/O error.
    pub fn keep(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        if self.replace {
            fs::rename(&self.path, &self.target)?;
        } else {
            match rustix::fs::renameat_with(CWD, &self.path, CWD, &self.target, RenameFlags::NOREPLACE) {
                // Not every file system supports `RENAME_NOREPLACE`.
                Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => {
                    check_target(&self.target, false)?;
                    fs::rename(&self.path, &self.target)?;
                }
                Err(Errno::EXIST) => return Err(already_exists(ALREADY_EXISTS)),
                renamed => renamed?,
            }
        }
        self.kept = true;
        let directory = self.target.parent().filter(|directory| !directory.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.kept {
            // If this fails, the next draft overwrites the file.
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn check_target(target: &Path, replace: bool) -> io::Result<()> {
    match fs::symlink_metadata(target) {
        Ok(_) if !replace => Err(already_exists(ALREADY_EXISTS)),
        Ok(existing) if !existing.is_file() && !existing.is_symlink() => {
            Err(already_exists("the path exists and is not a regular file"))
        }
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn already_exists(why: &str) -> io::Error {
    io::Error::new(ErrorKind::AlreadyExists, why)
}

/// Opens an empty file under an exclusive `flock`.
fn open_exclusive(path: &Path) -> io::Result<File> {
    loop {
        let mut options = OpenOptions::new();
        // A symbolic link leads to an unrelated file, and would never pass the inode check below.
        options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
        let file = options.read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => {
                return Err(already_exists("another backup is being written to this path"));
            }
            Err(error) => return Err(error.into()),
        }
        // The previous lock holder may have renamed the file in the meantime.
        let is_same_file = fs::symlink_metadata(path)
            .is_ok_and(|now| Some(now.ino()) == file.metadata().ok().map(|own| own.ino()));
        if is_same_file {
            file.set_len(0)?;
            return Ok(file);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Draft;
    use std::fs;
    use std::io::{ErrorKind, Read};
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    fn the_target_appears_only_when_it_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let mut draft = Draft::begin(&path, false).unwrap();
        draft.write(b"half").unwrap();
        assert_eq!(Draft::begin(&path, false).unwrap_err().kind(), ErrorKind::AlreadyExists, "it is written");
        assert!(!path.exists());
        drop(draft);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);

        fs::write(dir.path().join("backup.partial"), "left by a process that was killed").unwrap();
        let mut draft = Draft::begin(&path, false).unwrap();
        draft.write(b"whole").unwrap();
        let mut written = String::new();
        draft.read_back().unwrap().read_to_string(&mut written).unwrap();
        assert_eq!(written, "whole");
        draft.keep().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "whole");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn only_regular_files_are_replaced_and_only_on_request() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        fs::write(&path, "old").unwrap();
        assert_eq!(Draft::begin(&path, false).unwrap_err().kind(), ErrorKind::AlreadyExists);
        let mut draft = Draft::begin(&path, true).unwrap();
        draft.write(b"new").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        draft.keep().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(Draft::begin(dir.path(), true).unwrap_err().kind(), ErrorKind::AlreadyExists);

        let new = dir.path().join("new");
        let draft = Draft::begin(&new, false).unwrap();
        fs::write(&new, "somebody else's").unwrap();
        assert_eq!(draft.keep().unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&new).unwrap(), "somebody else's");
    }

    #[test]
    fn nothing_is_written_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let other = dir.path().join("other");
        fs::write(&other, "somebody else's").unwrap();
        symlink(&other, dir.path().join("backup.partial")).unwrap();
        assert!(Draft::begin(&path, false).is_err());
        assert_eq!(fs::read_to_string(&other).unwrap(), "somebody else's");
    }
}
