//! Keeps replaced data beside its directory, as `PATH.before-restore-N`.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{FIRST_START, OpenError, io_error, lock, remove, sync_parent};
use crate::reserve::RESERVE;

/// Moves the data of a stopped node aside, and returns its new path. A node that then starts on `root` is a new one.
pub fn set_aside(root: &Path) -> Result<PathBuf, OpenError> {
    let _lock = lock(root)?;
    let root = fs::canonicalize(root).map_err(|source| io_error("resolve", root, source))?;
    let beside = free_name_beside(&root)?;
    fs::rename(&root, &beside).map_err(|source| io_error("move", &root, source))?;
    sync_parent(&root)?;
    // Without a node it needs no reserve, and one that stays only takes space.
    let _ = fs::remove_file(beside.join(RESERVE));
    Ok(beside)
}

/// Returns an unused path beside `target`. It holds the new directory until the exchange, and the old one after it.
pub(super) fn free_name_beside(target: &Path) -> Result<PathBuf, OpenError> {
    let device = |path: &Path| {
        fs::metadata(path).map(|file| file.dev()).map_err(|source| io_error("stat", path, source))
    };
    let is_mounted = match target.parent() {
        Some(parent) => device(parent)? != device(target)?,
        None => true,
    };
    if is_mounted {
        let why = "it is a mount point; move its contents elsewhere, or restore into another directory";
        return Err(io_error("replace", target, io::Error::other(why)));
    }
    let mut number = 1_u64;
    loop {
        let mut name = target.as_os_str().to_owned();
        name.push(format!(".before-restore-{number}"));
        let path = PathBuf::from(name);
        // An interrupted restore left it.
        if path.join(FIRST_START).exists() {
            remove(&path)?;
        }
        if fs::symlink_metadata(&path).is_err() {
            return Ok(path);
        }
        number += 1;
    }
}
