//! Keeps replaced data: beside its directory as `PATH.before-restore-N`, or inside it as `PATH/before-restore-N` if the directory
//! cannot be renamed.
//!
//! A move inside takes many steps. The name of a directory records each, so the next process that locks `PATH` finishes it:
//!
//! ```text
//!   the old data ─▶ NAME.filling ─▶ NAME
//!   new.complete ─▶ new.emptying, once the old data has left ─▶ PATH
//! ```

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{
    DataDir, FIRST_START, LOCK, LOST_AND_FOUND, OpenError, io_error, lock, names_in, remove, sync_parent,
};
use crate::durable;
use crate::reserve::RESERVE;

const KEPT: &str = "before-restore-";
/// Old data that the node's source has too. It stays only until the node has loaded that.
const SUPERSEDED: &str = "superseded";
const FILLING: &str = ".filling";
/// The states of a new directory that replaces the data around it.
const NEW_INCOMPLETE: &str = "new.tmp";
const NEW_COMPLETE: &str = "new.complete";
const NEW_EMPTYING: &str = "new.emptying";

/// Moves the data of a stopped node aside, and returns its new path. A node that then starts on `root` is a new one.
pub fn set_aside(root: &Path) -> Result<PathBuf, OpenError> {
    let _lock = lock(root)?;
    let root = fs::canonicalize(root).map_err(|source| io_error("resolve", root, source))?;
    if is_mount_point(&root)? {
        let kept = begin_move(&root, &free_name_inside(&root))?;
        finish_moves(&root)?;
        return Ok(kept);
    }
    let beside = free_name_beside(&root)?;
    fs::rename(&root, &beside).map_err(|source| io_error("move", &root, source))?;
    sync_parent(&root)?;
    // Without a node it needs no reserve, and one that stays only takes space.
    let _ = fs::remove_file(beside.join(RESERVE));
    Ok(beside)
}

/// Returns the folders in which a restore, a recovery or a switch has kept earlier data of this directory.
///
/// # Errors
/// When the directory or its parent cannot be read.
pub fn kept_data(root: &Path) -> Result<Vec<PathBuf>, OpenError> {
    // The directory is absent after it was set aside.
    let resolved = fs::canonicalize(root).or_else(|_| std::path::absolute(root));
    let root = resolved.map_err(|source| io_error("resolve", root, source))?;
    let beside = format!("{}.{KEPT}", root.file_name().unwrap_or_default().display());
    let mut kept = Vec::new();
    for (dir, prefix) in [(root.parent().unwrap_or(&root), beside.as_str()), (root.as_path(), KEPT)] {
        if dir == root && !root.exists() {
            continue;
        }
        let is_kept =
            |name: &String| name.strip_prefix(prefix).is_some_and(|number| number.parse::<u64>().is_ok());
        kept.extend(super::names_in(dir)?.into_iter().filter(is_kept).map(|name| dir.join(name)));
    }
    kept.sort();
    Ok(kept)
}

/// Deletes one of those folders.
///
/// # Errors
/// [`OpenError::InUse`] if a node runs on it, or when it cannot be deleted.
pub fn delete_kept(path: &Path) -> Result<(), OpenError> {
    let _lock = lock(path)?;
    fs::remove_dir_all(path).map_err(|source| io_error("delete", path, source))
}

impl DataDir {
    /// Makes the next start move this node's data aside, and begin as a new node. Returns the path that the data will have.
    /// Unless it `is_kept`, [`Self::remove_superseded`] deletes it. Blocks.
    pub fn start_over(&self, is_kept: bool) -> Result<PathBuf, OpenError> {
        if is_kept {
            return begin_move(&self.root, &free_name_inside(&self.root));
        }
        self.remove_superseded()?;
        begin_move(&self.root, SUPERSEDED)
    }

    /// Deletes the data that [`Self::start_over`] did not have to keep, if there is any. Blocks.
    pub fn remove_superseded(&self) -> Result<(), OpenError> {
        let path = self.root.join(SUPERSEDED);
        if path.exists() { remove(&path) } else { Ok(()) }
    }
}

/// Returns whether an entry of a data directory belongs to no node.
pub(super) fn is_foreign(name: &str) -> bool {
    [LOCK, LOST_AND_FOUND].contains(&name) || name.starts_with(KEPT) || name.starts_with(SUPERSEDED)
}

/// Returns whether a move was interrupted.
pub(super) fn is_moving(names: &[String]) -> bool {
    names.iter().any(|name| is_filling(name) || [NEW_COMPLETE, NEW_EMPTYING].contains(&&**name))
}

fn is_filling(name: &str) -> bool {
    is_foreign(name) && name.ends_with(FILLING)
}

fn is_mount_point(path: &Path) -> Result<bool, OpenError> {
    let device = |path: &Path| {
        fs::metadata(path).map(|file| file.dev()).map_err(|source| io_error("stat", path, source))
    };
    let Some(parent) = path.parent() else { return Ok(true) };
    Ok(device(parent)? != device(path)?)
}

/// Returns an unused path at which to build the directory that replaces `target`.
pub(super) fn place_for_replacement(target: &Path) -> Result<PathBuf, OpenError> {
    if !is_mount_point(target)? {
        return free_name_beside(target);
    }
    let path = target.join(NEW_INCOMPLETE);
    if path.exists() {
        remove(&path)?;
    }
    Ok(path)
}

/// Replaces the data in `root` by the complete directory `new` inside it. Returns the path of the old data.
pub(super) fn replace_from_inside(root: &Path, new: &Path) -> Result<PathBuf, OpenError> {
    let kept = root.join(free_name_inside(root));
    rename(new, &root.join(NEW_COMPLETE))?;
    finish_moves(root)?;
    Ok(kept)
}

/// Returns an unused path beside `target`. It holds the new directory until the exchange, and the old one after it.
fn free_name_beside(target: &Path) -> Result<PathBuf, OpenError> {
    let mut number = 1_u64;
    loop {
        let mut name = target.as_os_str().to_owned();
        name.push(format!(".{KEPT}{number}"));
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

fn free_name_inside(root: &Path) -> String {
    let mut names = (1_u64..).map(|number| format!("{KEPT}{number}"));
    names.find(|name| fs::symlink_metadata(root.join(name)).is_err()).expect("the numbers do not end")
}

fn begin_move(root: &Path, name: &str) -> Result<PathBuf, OpenError> {
    let filling = root.join(format!("{name}{FILLING}"));
    fs::create_dir_all(&filling).map_err(|source| io_error("create", &filling, source))?;
    super::make_private(&filling);
    sync_parent(&filling)?;
    Ok(root.join(name))
}

/// Finishes the moves that have begun in `root`, whose lock the caller holds.
pub(super) fn finish_moves(root: &Path) -> Result<(), OpenError> {
    let complete = root.join(NEW_COMPLETE);
    let emptying = root.join(NEW_EMPTYING);
    let filling = || Ok::<_, OpenError>(names_in(root)?.into_iter().find(|name| is_filling(name)));
    if complete.exists() && filling()?.is_none() {
        begin_move(root, &free_name_inside(root))?;
    }
    if let Some(name) = filling()? {
        let aside = root.join(&name);
        if !emptying.exists() {
            move_entries(root, &aside)?;
            // Without a node it needs no reserve, and one that stays only takes space.
            let _ = fs::remove_file(aside.join(RESERVE));
        }
        if complete.exists() {
            rename(&complete, &emptying)?;
        }
        rename(&aside, &root.join(name.trim_end_matches(FILLING)))?;
    }
    if emptying.exists() {
        move_entries(&emptying, root)?;
        remove(&emptying)?;
        sync_parent(&emptying)?;
    }
    Ok(())
}

/// Durably moves a node's files from one directory to another.
fn move_entries(from: &Path, to: &Path) -> Result<(), OpenError> {
    for name in names_in(from)?.into_iter().filter(|name| !is_foreign(name) && name != NEW_COMPLETE) {
        let path = from.join(&name);
        fs::rename(&path, to.join(&name)).map_err(|source| io_error("move", &path, source))?;
    }
    [to, from]
        .into_iter()
        .try_for_each(|dir| durable::sync_dir(dir).map_err(|source| io_error("sync", dir, source)))
}

fn rename(from: &Path, to: &Path) -> Result<(), OpenError> {
    fs::rename(from, to).map_err(|source| io_error("move", from, source))?;
    sync_parent(to)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::super::ExpectedIdentity;
    use super::*;

    fn open(root: &Path) -> DataDir {
        DataDir::open(root, "node", &ExpectedIdentity::default()).unwrap()
    }

    #[test]
    fn a_node_that_starts_over_is_a_new_one_and_keeps_only_what_it_must() {
        let root = TempDir::new().unwrap();
        for is_kept in [true, false, true] {
            let old = open(root.path());
            let identity = old.identity();
            let aside = old.start_over(is_kept).unwrap();
            drop(old);

            let new = open(root.path());
            assert_ne!(new.identity(), identity);
            assert_eq!(open(&aside).identity(), identity);
            new.remove_superseded().unwrap();
            assert_eq!(aside.exists(), is_kept);
        }
        assert!(root.path().join("before-restore-2").exists());
        let kept = super::kept_data(root.path()).unwrap();
        assert!(kept.iter().all(|path| path.to_string_lossy().contains("before-restore-")), "{kept:?}");
        assert!(kept.iter().any(|path| path.ends_with("before-restore-2")), "{kept:?}");

        let in_use = open(&kept[0]);
        assert!(matches!(super::delete_kept(&kept[0]), Err(super::OpenError::InUse { .. })));
        drop(in_use);
        super::delete_kept(&kept[0]).unwrap();
        assert_eq!(super::kept_data(root.path()).unwrap(), kept[1..]);
        assert!(super::kept_data(&root.path().join("absent")).unwrap().is_empty());
    }

    #[test]
    fn a_replacement_from_inside_is_finished_after_a_crash_at_any_step() {
        let steps = [
            (NEW_INCOMPLETE, NEW_COMPLETE),
            ("", "before-restore-1.filling"),
            ("identity", "before-restore-1.filling/identity"),
            ("CURRENT_STATE", "before-restore-1.filling/CURRENT_STATE"),
            ("log", "before-restore-1.filling/log"),
            ("snapshots", "before-restore-1.filling/snapshots"),
            ("state", "before-restore-1.filling/state"),
            (NEW_COMPLETE, NEW_EMPTYING),
            ("before-restore-1.filling", "before-restore-1"),
            ("new.emptying/identity", "identity"),
            ("new.emptying/log", "log"),
        ];
        for done in 1..=steps.len() {
            let dir = TempDir::new().unwrap();
            let root = dir.path();
            let old = open(root).identity();
            let new = open(&root.join(NEW_INCOMPLETE)).identity();
            for (from, to) in &steps[..done] {
                match *from {
                    "" => fs::create_dir(root.join(to)).unwrap(),
                    from => fs::rename(root.join(from), root.join(to)).unwrap(),
                }
            }

            assert_eq!(open(root).identity(), new, "after {done} steps");
            assert_eq!(open(&root.join("before-restore-1")).identity(), old, "after {done} steps");
        }
    }
}
