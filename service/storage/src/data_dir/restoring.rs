//! Creates a data directory from a backup. No node can start on it before it is complete and durable.
//!
//! ```text
//!   empty target       built in place, like a first start: if interrupted, it counts as empty
//!   target with data   built beside it, then exchanged atomically: one of the two is always in place
//!   a mount point      built inside it, then moved up: an interrupted move is finished before any use
//! ```

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_core::NodeId;
use rustix::fs::{CWD, RenameFlags};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::aside;
use super::{
    DataDir, FIRST_START, IDENTITY, NodeIdentity, OpenError, RESTORED, STATE, check_empty, clear, complete,
    create_layout, io_error, lock, names_in, new_node_id, read, read_identity, remove, sync_parent, write,
};
use crate::durable;
use crate::record::RecordKind;
use crate::reserve::RESERVE;

const RESTORED_RECORD: RecordKind = RecordKind { what: "restore record", version: 1 };

/// The origin of a restored directory, kept until its node first starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The SHA-256 of the backup.
    pub backup: [u8; 32],
    /// The first revision of the restored cluster.
    pub revision: u64,
}

/// The file that names the node whose data a restore has replaced, kept until the restored node first starts.
const REPLACED_NODE: &str = "REPLACED_NODE";
const REPLACED_RECORD: RecordKind = RecordKind { what: "replaced node", version: 1 };

/// The file with the clusters that must not run when the restored node first starts.
const OLD_CLUSTERS: &str = "OLD_CLUSTERS";
const OLD_CLUSTERS_RECORD: RecordKind = RecordKind { what: "old clusters", version: 1 };

/// Records the clusters that a restored directory replaces, until its node first starts.
pub fn record_old_clusters(root: &Path, clusters: &impl Serialize) -> Result<(), OpenError> {
    write_record(root, OLD_CLUSTERS, OLD_CLUSTERS_RECORD, clusters)
}

/// Returns that record, if the directory has one.
pub fn recorded_old_clusters<T: DeserializeOwned>(root: &Path) -> Result<Option<T>, OpenError> {
    read_optional(root, OLD_CLUSTERS, OLD_CLUSTERS_RECORD)
}

/// Returns the folder with the data that was in use before one or more restores made this directory, if it still exists.
pub fn replaced_by_restore(root: &Path) -> Option<PathBuf> {
    let replaced = last_started_node(root)?;
    let holds_it =
        |kept: &PathBuf| matches!(occupant(kept), Ok(Some(Occupant::Node(node))) if node.node_id == replaced);
    aside::kept_data(root).ok()?.into_iter().find(holds_it)
}

/// Returns the node that last ran on a directory. A restore that was never started does not count.
fn last_started_node(root: &Path) -> Option<NodeId> {
    match occupant(root).ok()?? {
        Occupant::Node(node) => Some(node.node_id),
        Occupant::Restored(..) => read_optional(root, REPLACED_NODE, REPLACED_RECORD).ok()?,
        Occupant::Unusable(_) => None,
    }
}

/// The file that keeps a promoted copy from starting until the old cluster has named it as its successor.
pub(super) const AWAITS_HANDOVER: &str = "AWAITS_HANDOVER";

/// The data that a directory already holds.
#[derive(Debug)]
pub enum Occupant {
    /// A restored backup whose node never started.
    Restored(NodeIdentity, Restored),
    /// A node's data.
    Node(NodeIdentity),
    /// A node's data that cannot be opened.
    Unusable(OpenError),
}

impl Occupant {
    /// Returns the data in a directory, or `None` if that is missing or was never used. It changes nothing, but finishes an
    /// interrupted move.
    pub fn of(root: &Path) -> Result<Option<Self>, OpenError> {
        if !root.is_dir() {
            return Ok(None);
        }
        if aside::is_moving(&names_in(root)?) {
            let _lock = lock(root)?;
            aside::finish_moves(root)?;
        }
        occupant(root)
    }
}

/// The result of preparing a directory for a restore.
#[derive(Debug)]
pub enum RestoreTarget {
    /// The restore can proceed.
    Free(NewDirectory),
    /// The directory holds data, and replacing it was not requested.
    Taken(Occupant),
}

/// A data directory under construction. Dropping it before it is complete removes its content.
#[derive(Debug)]
pub struct NewDirectory {
    /// The directory being built.
    root: PathBuf,
    /// Whether the restore created it.
    is_new: bool,
    /// The name of its state.
    state: String,
    /// The directory that it will replace, if that holds data.
    replaces: Option<PathBuf>,
    /// Whether to keep it on drop.
    complete: bool,
    /// The locks of this directory and of the one that it replaces. Released on drop.
    _locks: Vec<super::DirLock>,
}

impl NewDirectory {
    /// Begins a data directory at `target`. Existing data is replaced only if `replace` is set, and is untouched
    /// until the new directory is complete.
    ///
    /// # Errors
    /// As [`DataDir::open`].
    pub fn begin(target: &Path, replace: bool) -> Result<RestoreTarget, OpenError> {
        // A directory that is not replaced does not even get a lock file.
        if let Some(occupant) = Occupant::of(target)?
            && !replace
        {
            return Ok(RestoreTarget::Taken(occupant));
        }
        let is_new = !target.exists();
        let held = lock(target)?;
        let target = fs::canonicalize(target).map_err(|source| io_error("resolve", target, source))?;
        match occupant(&target)? {
            None => Self::make(target, is_new, None, vec![held]).map(RestoreTarget::Free),
            Some(_) if replace => {
                let place = aside::place_for_replacement(&target)?;
                let locks = vec![held, lock(&place)?];
                Self::make(place, true, Some(target), locks).map(RestoreTarget::Free)
            }
            // Another process initialized it before the lock was acquired.
            Some(occupant) => Ok(RestoreTarget::Taken(occupant)),
        }
    }

    fn make(
        root: PathBuf,
        is_new: bool,
        replaces: Option<PathBuf>,
        locks: Vec<super::DirLock>,
    ) -> Result<Self, OpenError> {
        let mut new = Self { root, is_new, state: String::new(), replaces, complete: false, _locks: locks };
        new.state = create_layout(&new.root)?;
        Ok(new)
    }

    /// The directory of its state, which is empty and closed.
    pub fn state_dir(&self) -> PathBuf {
        self.root.join(STATE).join(&self.state)
    }

    /// The directory being built.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Durably installs the directory with `identity`. Returns the new path of the data that it replaced.
    ///
    /// # Errors
    /// [`OpenError`]. The previous data is still in place.
    pub fn complete(
        mut self,
        identity: &NodeIdentity,
        restored: &Restored,
    ) -> Result<Option<PathBuf>, OpenError> {
        write_record(&self.root, RESTORED, RESTORED_RECORD, restored)?;
        if let Some(replaced) = self.replaces.as_deref().and_then(last_started_node) {
            write_record(&self.root, REPLACED_NODE, REPLACED_RECORD, &replaced)?;
        }
        complete(&self.root, &self.state, identity)?;
        self.inherit_access().map_err(|source| io_error("set the mode and owner of", &self.root, source))?;
        let Some(target) = self.replaces.clone() else {
            self.complete = true;
            return Ok(None);
        };
        if self.root.starts_with(&target) {
            self.complete = true;
            return aside::replace_from_inside(&target, &self.root).map(Some);
        }
        rustix::fs::renameat_with(CWD, &self.root, CWD, &target, RenameFlags::EXCHANGE)
            .map_err(|error| io_error("replace", &target, error.into()))?;
        // After the exchange, `root` names the old directory.
        self.complete = true;
        sync_parent(&target)?;
        // Data that was moved aside needs no disk reserve. A node that starts on it allocates a new one.
        let _ = fs::remove_file(self.root.join(RESERVE));
        Ok(Some(self.root.clone()))
    }

    /// Keeps the mode and the owner of the target, so that its user can run the node after a restore by root.
    fn inherit_access(&self) -> io::Result<()> {
        let target = fs::metadata(self.replaces.as_ref().unwrap_or(&self.root))?;
        if rustix::process::geteuid().is_root() && (target.uid() != 0 || self.replaces.is_some()) {
            let mut paths = vec![self.root.clone()];
            let mut next = 0;
            while let Some(path) = paths.get(next).cloned() {
                next += 1;
                if fs::symlink_metadata(&path)?.is_dir() {
                    for entry in fs::read_dir(&path)?
                        .filter(|entry| !entry.as_ref().is_ok_and(|it| it.file_name() == "lost+found"))
                    {
                        paths.push(entry?.path());
                    }
                }
            }
            // A directory comes after its content, which its new owner could otherwise replace meanwhile.
            paths.iter().rev().try_for_each(|path| {
                std::os::unix::fs::lchown(path, Some(target.uid()), Some(target.gid()))
            })?;
        }
        if self.replaces.is_some() { fs::set_permissions(&self.root, target.permissions()) } else { Ok(()) }
    }
}

/// Removes everything but the directory itself, in an order that a crash may interrupt.
fn empty(root: &Path) -> Result<(), OpenError> {
    if !root.join(FIRST_START).exists() {
        write(root, FIRST_START, &[])?;
    }
    clear(root)?;
    remove(&root.join(FIRST_START))
}

impl Drop for NewDirectory {
    fn drop(&mut self) {
        if self.complete {
            return;
        }
        let removed = if self.is_new { remove(&self.root) } else { empty(&self.root) };
        // Any leftovers count as an interrupted first start.
        if let Err(error) = removed {
            tracing::warn!(%error, "failed to remove an incomplete data directory");
        }
    }
}

impl DataDir {
    /// Returns the origin of a restored directory whose node never started.
    ///
    /// # Errors
    /// When that cannot be read.
    pub fn restored(&self) -> Result<Option<Restored>, OpenError> {
        read_restored(&self.root)
    }

    /// Removes the restore record when the node first starts.
    ///
    /// # Errors
    /// [`OpenError::Io`].
    pub fn forget_restore(&self) -> Result<(), OpenError> {
        for note in [REPLACED_NODE, OLD_CLUSTERS].map(|name| self.root.join(name)) {
            if note.exists() {
                remove(&note)?;
            }
        }
        remove(&self.root.join(RESTORED))?;
        durable::sync_dir(&self.root).map_err(|source| io_error("sync", &self.root, source))
    }
}

impl NodeIdentity {
    /// Creates the identity of the first node of the cluster `cluster_id`. Without a name, it gets the name of its
    /// first start.
    pub fn new_bootstrap_node(name: Option<String>, cluster_id: &str) -> Self {
        let name = name.unwrap_or_default();
        let cluster_id = Some(cluster_id.to_owned());
        Self { node_id: new_node_id(), name, cluster_id, is_bootstrap_node: true }
    }
}

/// Returns the data that a directory holds, or `None` if it was never used.
fn occupant(root: &Path) -> Result<Option<Occupant>, OpenError> {
    let names = names_in(root)?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    if has(FIRST_START) {
        return Ok(None);
    }
    if !has(IDENTITY) {
        return match check_empty(root, &names) {
            Ok(()) => Ok(None),
            Err(missing @ OpenError::Missing { .. }) => Ok(Some(Occupant::Unusable(missing))),
            Err(error) => Err(error),
        };
    }
    let read = read_identity(root).and_then(|identity| Ok((identity, read_restored(root)?)));
    Ok(Some(match read {
        Ok((identity, Some(restored))) => Occupant::Restored(identity, restored),
        Ok((identity, None)) => Occupant::Node(identity),
        Err(error) => Occupant::Unusable(error),
    }))
}

fn read_restored(root: &Path) -> Result<Option<Restored>, OpenError> {
    read_optional(root, RESTORED, RESTORED_RECORD)
}

fn write_record(root: &Path, name: &str, kind: RecordKind, value: &impl Serialize) -> Result<(), OpenError> {
    let payload = postcard::to_stdvec(value).expect("it is a few numbers and strings");
    write(root, name, &kind.seal(name.as_bytes(), |out| out.extend_from_slice(&payload)))
}

fn read_optional<T: DeserializeOwned>(
    root: &Path,
    name: &str,
    kind: RecordKind,
) -> Result<Option<T>, OpenError> {
    match read(root, name, kind) {
        Ok((_, payload)) => {
            let damaged = || OpenError::Damaged { path: root.join(name), reason: "invalid restore record" };
            postcard::from_bytes(&payload).map(Some).map_err(|_| damaged())
        }
        Err(OpenError::Missing { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use tempfile::TempDir;

    use super::super::ExpectedIdentity;
    use super::{
        DataDir, FIRST_START, NewDirectory, NodeIdentity, Occupant, OpenError, RESERVE, RestoreTarget,
        Restored, names_in,
    };

    const RESTORED: Restored = Restored { backup: [7; 32], revision: 1 << 40 };

    fn open(root: &Path) -> Result<DataDir, OpenError> {
        DataDir::open(root, "node-0", &ExpectedIdentity::default())
    }

    fn begin(root: &Path, replace: bool) -> NewDirectory {
        match NewDirectory::begin(root, replace).unwrap() {
            RestoreTarget::Free(new) => new,
            RestoreTarget::Taken(occupant) => panic!("{occupant:?}"),
        }
    }

    fn identity() -> NodeIdentity {
        NodeIdentity::new_bootstrap_node(None, "restored")
    }

    fn root() -> (TempDir, PathBuf) {
        let dir = TempDir::new().unwrap();
        let root = dir.path().join("data");
        (dir, root)
    }

    #[test]
    fn a_complete_directory_starts_and_has_the_name_of_its_first_start() {
        let (_dir, root) = root();
        let new = begin(&root, false);
        assert!(new.state_dir().is_dir());
        assert!(matches!(open(&root), Err(OpenError::InUse { .. })));
        let identity = identity();
        assert_eq!(new.complete(&identity, &RESTORED).unwrap(), None);
        let data = open(&root).unwrap();
        assert_eq!(data.identity(), NodeIdentity { name: "node-0".to_owned(), ..identity });
        assert_eq!(data.restored().unwrap(), Some(RESTORED));
        data.forget_restore().unwrap();
        assert_eq!(data.restored().unwrap(), None);
        drop(data);
        assert!(open(&root).is_ok());
        let another = DataDir::open(&root, "node-1", &ExpectedIdentity::default());
        assert!(matches!(another, Err(OpenError::AnotherNode { .. })));
    }

    #[test]
    fn an_incomplete_directory_leaves_nothing() {
        let (_dir, root) = root();
        drop(begin(&root, false));
        assert!(!root.exists());
        // As a crash leaves it.
        let mut cut_off = begin(&root, false);
        cut_off.complete = true;
        drop(cut_off);
        assert!(root.join(FIRST_START).exists());
        drop(begin(&root, false));
        assert_eq!(names_in(&root).unwrap(), ["LOCK"]);
    }

    #[test]
    fn data_is_replaced_only_on_demand_and_kept_beside() {
        let (dir, root) = root();
        let old = open(&root).unwrap().identity();
        fs::write(root.join(RESERVE), [0; 512]).unwrap();
        let before = names_in(&root).unwrap();
        let taken = NewDirectory::begin(&root, false).unwrap();
        assert!(matches!(taken, RestoreTarget::Taken(Occupant::Node(node)) if node == old));
        drop(begin(&root, true));
        assert_eq!(names_in(dir.path()).unwrap(), ["data"]);
        assert_eq!(names_in(&root).unwrap(), before);
        for number in 1..=2 {
            let identity = identity();
            let kept = begin(&root, true).complete(&identity, &RESTORED).unwrap().unwrap();
            assert!(kept.ends_with(format!("data.before-restore-{number}")), "{}", kept.display());
            assert!(!kept.join(RESERVE).exists(), "it has no use for the room");
            let taken = NewDirectory::begin(&root, false).unwrap();
            assert!(
                matches!(taken, RestoreTarget::Taken(Occupant::Restored(node, RESTORED)) if node == identity)
            );
        }
        assert_eq!(open(&dir.path().join("data.before-restore-1")).unwrap().identity(), old);
    }

    #[test]
    fn a_directory_in_use_is_not_replaced() {
        let (dir, root) = root();
        let _used = open(&root).unwrap();
        assert!(matches!(NewDirectory::begin(&root, true), Err(OpenError::InUse { .. })));
        assert_eq!(names_in(dir.path()).unwrap(), ["data"]);
    }

    #[test]
    fn a_foreign_directory_is_never_replaced_but_a_damaged_one_is() {
        let (_dir, root) = root();
        fs::create_dir(&root).unwrap();
        fs::write(root.join("notes"), "mine").unwrap();
        for replace in [false, true] {
            assert!(matches!(NewDirectory::begin(&root, replace), Err(OpenError::NotOurs { .. })));
        }
        assert_eq!(names_in(&root).unwrap(), ["notes"]);
        fs::remove_file(root.join("notes")).unwrap();
        drop(open(&root).unwrap());
        fs::write(root.join("identity"), "no more").unwrap();
        let taken = NewDirectory::begin(&root, false).unwrap();
        assert!(matches!(taken, RestoreTarget::Taken(Occupant::Unusable(OpenError::Damaged { .. }))));
        assert!(begin(&root, true).complete(&identity(), &RESTORED).unwrap().is_some());
        assert!(open(&root).is_ok());
    }
}
