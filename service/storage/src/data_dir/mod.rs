//! A node's data directory: its lock, its identity, and the pointer to the live state.
//!
//! The file `FIRST_START` exists while a first start initializes the directory. As long as it exists the directory
//! was never used, so the next start clears it and begins again. Without that file, a directory with an identity must
//! be complete: a missing part is an error, and is never replaced by an empty database.

mod access_mode;
mod aside;
mod repair;
mod restoring;
mod standby;

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use access_mode::{record_access_mode, recorded_access_mode};
pub use aside::{delete_kept, kept_data, set_aside};
use bytes::Bytes;
use holdfast_core::NodeId;
use parking_lot::Mutex;
pub use repair::{Repair, RepairError};
pub use restoring::{
    NewDirectory, Occupant, RestoreTarget, Restored, record_old_clusters, recorded_old_clusters,
    replaced_by_restore,
};
use rustix::fs::FlockOperation;
use serde::{Deserialize, Serialize};
pub use standby::StandbyMarker;
use tokio::sync::watch;

use crate::durable::{self, TEMPORARY};
use crate::encryption::Keys;
use crate::log_db::LogDb;
use crate::record::{RecordError, RecordKind};
use crate::reserve::RESERVE;
use crate::space::Space;
use crate::state_db::StateDb;
use crate::sticky_error::{StickyError, StorageError};
use crate::volume::Volume;

const LOCK: &str = "LOCK";
const IDENTITY: &str = "identity";
const FIRST_START: &str = "FIRST_START";
const CURRENT_STATE: &str = "CURRENT_STATE";
const LOG: &str = "log";
const STATE: &str = "state";
pub(crate) const SNAPSHOTS: &str = "snapshots";
const RESTORED: &str = "RESTORED";
/// The directory that `mkfs` creates on a dedicated volume.
const LOST_AND_FOUND: &str = "lost+found";

/// The identity record. Its version is that of the directory layout, which covers the state's rows and the log's
/// commands at the first cluster level.
pub const IDENTITY_RECORD: RecordKind = RecordKind { what: "data directory", version: 4 };
/// The oldest layout that this build reads. Only pre-release builds wrote older ones.
pub const LAYOUT_OLDEST: u8 = 4;
const POINTER_RECORD: RecordKind = RecordKind { what: "state pointer", version: 1 };

/// The node that owns a data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// Chosen at random at the first start, and permanent.
    pub node_id: NodeId,
    /// The node's name at its first start. Empty until then if a backup was restored without a name.
    pub name: String,
    /// The cluster it belongs to, once it belongs to one.
    pub cluster_id: Option<String>,
    /// Whether this node bootstrapped the cluster. Only that node may resume an interrupted bootstrap: a node that
    /// joined would create a second cluster with the same id.
    pub is_bootstrap_node: bool,
}

/// The caller's requirements on the directory's identity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExpectedIdentity {
    /// Refuse a directory that belongs to another cluster.
    pub cluster_id: Option<String>,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds its lock.
    #[error("data directory {} is in use by another process", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// It cannot be written because of its mount, permissions or free space. No data is lost.
    #[error("{} is not writable: {source}", path.display())]
    Unwritable {
        /// The directory, or a file in it.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// It belongs to another cluster than the caller expects.
    #[error("data directory {} belongs to cluster {found}, not to {expected}", path.display())]
    AnotherCluster {
        /// The directory.
        path: PathBuf,
        /// The directory's owner.
        found: String,
        /// The caller's value.
        expected: String,
    },
    /// It belongs to another node: it was first used under another name.
    #[error(
        "data directory {} belongs to node {node}, which is named {found}, not {expected}; start the node as \
         {found}, or use another directory",
        path.display()
    )]
    AnotherNode {
        /// The directory.
        path: PathBuf,
        /// The directory's owner.
        node: NodeId,
        /// Its name.
        found: String,
        /// The caller's value.
        expected: String,
    },
    /// It is a standby's, and the caller is a member, or the reverse.
    #[error(
        "data directory {} belongs to {}",
        path.display(),
        if *was_standby {
            "a standby; start it with --standby-of, and make a cluster from it with `holdfast standby switchover`"
        } else {
            "a member of a cluster that no cluster at --standby-of is known to have replaced; to run it as a member, remove \
             the --standby-* flags; to make it a standby, check that the successor can be reached, or first run \
             `holdfast recover --set-aside`"
        }
    )]
    OtherRole {
        /// The directory.
        path: PathBuf,
        /// Whether it is a standby's.
        was_standby: bool,
    },
    /// It is a promoted copy, and the old cluster may not have named it as its successor.
    #[error(
        "data directory {} is a copy of a standby whose promotion was interrupted; if `holdfast cluster status` on the old \
         primary names cluster {cluster_id} as its successor, delete the file {} in this directory and start again; otherwise \
         delete this directory, and run `holdfast standby switchover` on the standby",
        path.display(), restoring::AWAITS_HANDOVER
    )]
    AwaitsHandover {
        /// The directory.
        path: PathBuf,
        /// The cluster that the copy would start.
        cluster_id: String,
    },
    /// Written by a newer build.
    #[error("{}: {source}", path.display())]
    Newer {
        /// The file.
        path: PathBuf,
        /// The format found, and the newest supported one.
        source: RecordError,
    },
    /// Written by a build that is too old.
    #[error(
        "{}: data directory format {found} is older than {LAYOUT_OLDEST}, the oldest that this build \
         supports; it was written by a pre-release build; start with an empty data directory and rejoin the \
         cluster",
        path.display()
    )]
    Older {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u8,
    },
    /// A file is corrupt.
    #[error("{} is damaged: {reason}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The kind of damage.
        reason: &'static str,
    },
    /// A required file or directory is missing.
    #[error("{} is missing", path.display())]
    Missing {
        /// The file or directory.
        path: PathBuf,
    },
    /// It is not empty, and has no identity.
    #[error("unexpected file {}: the directory is neither empty nor a data directory", path.display())]
    NotOurs {
        /// The first name that does not belong there.
        path: PathBuf,
    },
    /// An operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// An empty database could not be created.
    #[error("{0}")]
    Create(#[from] StorageError),
}

/// A data directory that this process holds the lock of.
#[derive(Debug)]
pub struct DataDir {
    root: PathBuf,
    identity: Mutex<NodeIdentity>,
    sticky_error: StickyError,
    space: watch::Sender<Space>,
    volume: Arc<Volume>,
    keys: Keys,
    is_standby: AtomicBool,
    /// Released on drop.
    _lock: DirLock,
}

impl DataDir {
    /// Returns the time since a file of the log was last changed, by the wall clock. Opening the log changes one.
    pub fn log_idle_time(&self) -> Option<std::time::Duration> {
        let files = fs::read_dir(self.root.join(LOG)).ok()?;
        files.filter_map(|file| file.ok()?.metadata().ok()?.modified().ok()).max()?.elapsed().ok()
    }

    /// Locks and checks the directory `root`, and removes the leftovers of crashes. Initializes an empty directory
    /// for a new node named `name`.
    ///
    /// # Errors
    /// [`OpenError`], each with the path it is about.
    pub fn open(root: &Path, name: &str, expected: &ExpectedIdentity) -> Result<Self, OpenError> {
        // What is not ours is left as it is: not even the lock's file is made in it.
        if root.is_dir() {
            check_ours(root, &names_in(root)?)?;
        }
        let lock = lock(root)?;
        aside::finish_moves(root)?;
        let names = names_in(root)?;
        check_ours(root, &names)?;
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        let was_used = has(IDENTITY) && !has(FIRST_START);
        let identity = if was_used {
            let identity = read_identity(root)?;
            check_name(root, &identity, name)?;
            // The cluster of a standby can be replaced, so only its state can tell whether it is the expected one.
            if !standby::is_or_was_marked(&names) {
                check_expected(root, &identity, expected)?;
            }
            if has(restoring::AWAITS_HANDOVER) {
                let cluster_id = identity.cluster_id.unwrap_or_default();
                return Err(OpenError::AwaitsHandover { path: root.to_owned(), cluster_id });
            }
            named(root, identity, name)?
        } else {
            first_start(root, name, expected)?
        };
        let dir = Self {
            root: root.to_owned(),
            identity: Mutex::new(identity),
            sticky_error: StickyError::default(),
            space: watch::Sender::default(),
            volume: Arc::new(Volume::new(root)),
            keys: Keys::default(),
            is_standby: (was_used && standby::is_marked(&names)).into(),
            _lock: lock,
        };
        dir.check_complete()?;
        // A killed process may have replaced the identity or the state pointer without the sync that follows.
        durable::sync_dir(root).map_err(|source| io_error("sync", root, source))?;
        dir.remove_leftovers()?;
        if dir.is_standby.load(Ordering::SeqCst) {
            StandbyMarker::forget_unproven_time(root)?;
        }
        Ok(dir)
    }

    /// Sets the keys that encrypt its databases.
    #[must_use]
    pub fn with_keys(self, keys: Keys) -> Self {
        Self { keys, ..self }
    }

    pub const fn keys(&self) -> &Keys {
        &self.keys
    }

    /// The directory itself.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The first failed write of one of the directory's own files.
    pub fn sticky_error(&self) -> &StickyError {
        &self.sticky_error
    }

    /// The disk that it is on.
    pub const fn volume(&self) -> &Arc<Volume> {
        &self.volume
    }

    /// The disk space at the latest check.
    pub fn space(&self) -> Space {
        *self.space.borrow()
    }

    /// Subscribes to [`Self::space`].
    pub fn watch_space(&self) -> watch::Receiver<Space> {
        self.space.subscribe()
    }

    /// Publishes the result of a disk space check.
    pub fn report_space(&self, space: Space) {
        space.log_change(self.space().fullness);
        self.space.send_if_modified(|before| std::mem::replace(before, space) != space);
    }

    /// The directory's owner.
    pub fn identity(&self) -> NodeIdentity {
        self.identity.lock().clone()
    }

    /// The cluster that the node belongs to, once it belongs to one.
    pub fn cluster_id(&self) -> Option<String> {
        self.identity.lock().cluster_id.clone()
    }

    /// Durably and permanently records that this node bootstraps the cluster `cluster_id`. Idempotent.
    ///
    /// # Errors
    /// [`OpenError::AnotherCluster`] when it belongs to another one, or joined this one; [`OpenError::Io`].
    pub fn bootstrap_cluster(&self, cluster_id: &str) -> Result<(), OpenError> {
        self.enter_cluster(cluster_id, true)
    }

    /// Durably and permanently records that this node belongs to the cluster `cluster_id`. Idempotent.
    ///
    /// # Errors
    /// [`OpenError::AnotherCluster`] when it belongs to another one; [`OpenError::Io`].
    pub fn join_cluster(&self, cluster_id: &str) -> Result<(), OpenError> {
        self.enter_cluster(cluster_id, false)
    }

    fn enter_cluster(&self, cluster_id: &str, is_bootstrap_node: bool) -> Result<(), OpenError> {
        let mut identity = self.identity.lock();
        if let Some(found) = &identity.cluster_id {
            if is_bootstrap_node && !identity.is_bootstrap_node {
                let found = found.clone();
                let expected = cluster_id.to_owned();
                return Err(OpenError::AnotherCluster { path: self.root.clone(), found, expected });
            }
            return check_cluster(&self.root, found, cluster_id);
        }
        let entered =
            NodeIdentity { cluster_id: Some(cluster_id.to_owned()), is_bootstrap_node, ..identity.clone() };
        write_identity(&self.root, &entered).inspect_err(|error| self.note_failure(error))?;
        *identity = entered;
        Ok(())
    }

    /// Durably records that the cluster which this standby follows goes on under another id. Blocks.
    pub fn follow_successor(&self, cluster_id: &str) -> Result<(), OpenError> {
        let renamed = NodeIdentity { cluster_id: Some(cluster_id.to_owned()), ..self.identity() };
        // Every request reads the identity, so its lock is not held during the write. Only one task changes that of a standby.
        write_identity(&self.root, &renamed).inspect_err(|error| self.note_failure(error))?;
        *self.identity.lock() = renamed;
        Ok(())
    }

    /// After a failed write or sync the content of the disk is unknown, and a retry would not reveal it.
    fn note_failure(&self, error: &OpenError) {
        if let OpenError::Io { action, path, source } = error {
            self.sticky_error.fail(StorageError::failed(action, path, source));
        }
    }

    /// Checks that the node belongs to a cluster, as it must once its log has an entry.
    ///
    /// # Errors
    /// [`OpenError::Damaged`]: the identity is a copy from before the node entered its cluster.
    pub fn check_has_cluster(&self) -> Result<(), OpenError> {
        let reason = "it names no cluster, so it is older than the Raft log";
        self.cluster_id()
            .map(drop)
            .ok_or_else(|| OpenError::Damaged { path: self.root.join(IDENTITY), reason })
    }

    /// The directory of the Raft log.
    pub fn log_dir(&self) -> PathBuf {
        self.root.join(LOG)
    }

    /// The directory of the snapshots.
    pub fn snapshots_dir(&self) -> PathBuf {
        self.root.join(SNAPSHOTS)
    }

    /// The directory of the live state.
    ///
    /// # Errors
    /// When the pointer to it is damaged or unreadable.
    pub fn current_state_dir(&self) -> Result<PathBuf, OpenError> {
        Ok(self.root.join(STATE).join(read_pointer(&self.root)?))
    }

    /// Returns an unused path for a new state directory.
    pub(crate) fn unused_state_dir(&self) -> Result<PathBuf, OpenError> {
        let dir = self.root.join(STATE);
        let last = names_in(&dir)?.iter().filter_map(|name| durable::number_of(name)).max();
        Ok(dir.join(durable::numbered(last.map_or(1, |last| last + 1))))
    }

    /// Durably makes `state`, a complete and synced directory from `Self::unused_state_dir`, the live state.
    ///
    /// # Errors
    /// [`OpenError::Io`]; then it is unknown which state is the live one, and the process must end.
    pub fn switch_state(&self, state: &Path) -> Result<(), OpenError> {
        let name = state.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let state_root = self.root.join(STATE);
        durable::sync_dir(&state_root).map_err(|source| io_error("sync", &state_root, source))?;
        write_pointer(&self.root, name)
    }

    fn check_complete(&self) -> Result<(), OpenError> {
        for path in [self.log_dir(), self.snapshots_dir(), self.current_state_dir()?] {
            if !path.is_dir() {
                return Err(OpenError::Missing { path });
            }
        }
        Ok(())
    }

    fn remove_leftovers(&self) -> Result<(), OpenError> {
        let live = self.current_state_dir()?;
        let temporary = |name: &str| name.ends_with(&format!(".{TEMPORARY}"));
        for name in names_in(&self.root)?.into_iter().filter(|name| temporary(name)) {
            remove(&self.root.join(name))?;
        }
        for name in names_in(&self.snapshots_dir())?.into_iter().filter(|name| temporary(name)) {
            remove(&self.snapshots_dir().join(name))?;
        }
        let state_root = self.root.join(STATE);
        for name in names_in(&state_root)? {
            let path = state_root.join(name);
            if path != live {
                remove(&path)?;
            }
        }
        Ok(())
    }
}

/// Locks the directory for this process, and creates it if needed.
fn lock(root: &Path) -> Result<DirLock, OpenError> {
    let unwritable = |source| OpenError::Unwritable { path: root.to_owned(), source };
    let is_new = !root.exists();
    fs::create_dir_all(root).map_err(unwritable)?;
    if is_new {
        make_private(root);
        // Otherwise a power failure could lose the whole directory, including writes that this node has acknowledged.
        let root = fs::canonicalize(root).map_err(|source| io_error("resolve", root, source))?;
        sync_parent(&root)?;
    }
    let path = root.join(LOCK);
    let options = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
    let file = options.map_err(unwritable)?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(DirLock(file)),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(OpenError::InUse { path: root.to_owned() }),
        Err(error) => Err(io_error("lock", &path, error.into())),
    }
}

/// Closes a new directory to other users. A group that it inherits, as on a volume of Kubernetes, keeps its access.
fn make_private(dir: &Path) {
    const SETGID: u32 = 0o2000;
    let changed = fs::metadata(dir).and_then(|found| {
        let mode = found.permissions().mode();
        fs::set_permissions(
            dir,
            fs::Permissions::from_mode(mode & if mode & SETGID == 0 { !0o77 } else { !0o7 }),
        )
    });
    // Some file systems have no modes.
    if let Err(error) = changed {
        tracing::warn!(%error, path = %dir.display(), "cannot make the directory private");
    }
}

/// The lock on a data directory, held until it is dropped.
#[derive(Debug)]
struct DirLock(File);

impl Drop for DirLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that another thread is starting shares the file until its exec.
        let _ = rustix::fs::flock(&self.0, FlockOperation::Unlock);
    }
}

fn first_start(root: &Path, name: &str, expected: &ExpectedIdentity) -> Result<NodeIdentity, OpenError> {
    let identity = NodeIdentity {
        node_id: new_node_id(),
        name: name.to_owned(),
        cluster_id: None,
        is_bootstrap_node: false,
    };
    check_expected(root, &identity, expected)?;
    let state = create_layout(root)?;
    complete(root, &state, &identity)?;
    Ok(identity)
}

fn new_node_id() -> NodeId {
    NodeId::new(rand::random_range(1..=NodeId::MAX.as_u64())).expect("the range is that of node ids")
}

/// Begins a first start: creates everything but the identity and the state pointer. Returns the name of the state
/// directory.
fn create_layout(root: &Path) -> Result<String, OpenError> {
    write(root, FIRST_START, &[])?;
    clear(root)?;
    LogDb::create(&root.join(LOG))?;
    let state_root = root.join(STATE);
    let state = durable::numbered(1);
    for dir in [&state_root, &root.join(SNAPSHOTS)] {
        fs::create_dir(dir).map_err(|source| io_error("create", dir, source))?;
    }
    // The directory itself may have existed, with any mode.
    [LOG, STATE, SNAPSHOTS].iter().for_each(|name| make_private(&root.join(name)));
    StateDb::create(&state_root.join(&state))?;
    durable::sync_dir(&state_root).map_err(|source| io_error("sync", &state_root, source))?;
    Ok(state)
}

/// Removes the files of an interrupted first start.
fn clear(root: &Path) -> Result<(), OpenError> {
    for name in names_in(root)? {
        if !aside::is_foreign(&name) && name != FIRST_START {
            remove(&root.join(name))?;
        }
    }
    Ok(())
}

/// Completes a first start. From then on the directory counts as used.
fn complete(root: &Path, state: &str, identity: &NodeIdentity) -> Result<(), OpenError> {
    write_pointer(root, state)?;
    write_identity(root, identity)?;
    remove(&root.join(FIRST_START))?;
    durable::sync_dir(root).map_err(|source| io_error("sync", root, source))
}

/// Checks that the directory belongs to a node, holds an interrupted first start, or is empty.
fn check_ours(root: &Path, names: &[String]) -> Result<(), OpenError> {
    if names.iter().any(|name| name == IDENTITY || name == FIRST_START) || aside::is_moving(names) {
        return Ok(());
    }
    check_empty(root, names)
}

fn check_empty(root: &Path, names: &[String]) -> Result<(), OpenError> {
    let ours = |name: &str| aside::is_foreign(name) || name == format!("{FIRST_START}.{TEMPORARY}");
    match names.iter().find(|name| !ours(name)) {
        None => Ok(()),
        Some(name)
            if [LOG, STATE, SNAPSHOTS, CURRENT_STATE, RESERVE, access_mode::ACCESS].contains(&&**name) =>
        {
            Err(OpenError::Missing { path: root.join(IDENTITY) })
        }
        Some(name) => Err(OpenError::NotOurs { path: root.join(name) }),
    }
}

fn check_name(root: &Path, identity: &NodeIdentity, name: &str) -> Result<(), OpenError> {
    if identity.name == name || identity.name.is_empty() {
        return Ok(());
    }
    let found = identity.name.clone();
    let expected = name.to_owned();
    Err(OpenError::AnotherNode { path: root.to_owned(), node: identity.node_id, found, expected })
}

/// Stores the name of the first start in an identity that has none.
fn named(root: &Path, identity: NodeIdentity, name: &str) -> Result<NodeIdentity, OpenError> {
    if !identity.name.is_empty() {
        return Ok(identity);
    }
    let named = NodeIdentity { name: name.to_owned(), ..identity };
    write_identity(root, &named)?;
    Ok(named)
}

fn check_expected(
    root: &Path,
    identity: &NodeIdentity,
    expected: &ExpectedIdentity,
) -> Result<(), OpenError> {
    match (&identity.cluster_id, &expected.cluster_id) {
        (Some(found), Some(expected)) => check_cluster(root, found, expected),
        (None, _) | (_, None) => Ok(()),
    }
}

fn check_cluster(root: &Path, found: &str, expected: &str) -> Result<(), OpenError> {
    if found == expected {
        return Ok(());
    }
    let found = found.to_owned();
    let expected = expected.to_owned();
    Err(OpenError::AnotherCluster { path: root.to_owned(), found, expected })
}

fn read_identity(root: &Path) -> Result<NodeIdentity, OpenError> {
    let (version, payload) = read(root, IDENTITY, IDENTITY_RECORD)?;
    let path = root.join(IDENTITY);
    if version < LAYOUT_OLDEST {
        return Err(OpenError::Older { path, found: version });
    }
    let damaged = |reason| OpenError::Damaged { path: path.clone(), reason };
    let identity: NodeIdentity =
        postcard::from_bytes(&payload).map_err(|_| damaged("invalid identity record"))?;
    // Deserialisation does not pass the validating constructor.
    NodeId::new(identity.node_id.as_u64()).map_err(|_| damaged("invalid node ID"))?;
    Ok(identity)
}

fn write_identity(root: &Path, identity: &NodeIdentity) -> Result<(), OpenError> {
    let payload = postcard::to_stdvec(identity).expect("an identity is a few strings and numbers");
    write(root, IDENTITY, &IDENTITY_RECORD.seal(IDENTITY.as_bytes(), |out| out.extend_from_slice(&payload)))
}

fn read_pointer(root: &Path) -> Result<String, OpenError> {
    let (_, payload) = read(root, CURRENT_STATE, POINTER_RECORD)?;
    let name = String::from_utf8(payload.into()).ok().filter(|name| durable::number_of(name).is_some());
    name.ok_or_else(|| OpenError::Damaged {
        path: root.join(CURRENT_STATE),
        reason: "invalid state directory name",
    })
}

fn write_pointer(root: &Path, name: &str) -> Result<(), OpenError> {
    let record = POINTER_RECORD.seal(CURRENT_STATE.as_bytes(), |out| out.extend_from_slice(name.as_bytes()));
    write(root, CURRENT_STATE, &record)
}

/// Reads a file that holds one record, and returns its version and payload.
fn read(root: &Path, name: &str, kind: RecordKind) -> Result<(u8, Bytes), OpenError> {
    let path = root.join(name);
    let record = match fs::read(&path) {
        Ok(record) => Bytes::from(record),
        Err(error) if error.kind() == ErrorKind::NotFound => return Err(OpenError::Missing { path }),
        Err(source) => return Err(io_error("read", &path, source)),
    };
    kind.open_any(name.as_bytes(), &record).map_err(|error| match error {
        source @ RecordError::Newer { .. } => OpenError::Newer { path, source },
        RecordError::Damaged { .. } => OpenError::Damaged { path, reason: "checksum mismatch" },
    })
}

fn write(root: &Path, name: &str, bytes: &[u8]) -> Result<(), OpenError> {
    durable::replace_file(root, name, bytes).map_err(|source| io_error("write", &root.join(name), source))
}

fn remove(path: &Path) -> Result<(), OpenError> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    removed.map_err(|source| io_error("remove", path, source))
}

fn names_in(dir: &Path) -> Result<Vec<String>, OpenError> {
    durable::names_in(dir).map_err(|source| io_error("list", dir, source))
}

fn sync_parent(path: &Path) -> Result<(), OpenError> {
    let parent = path.parent().unwrap_or(path);
    durable::sync_dir(parent).map_err(|source| io_error("sync", parent, source))
}

fn io_error(action: &'static str, path: &Path, source: io::Error) -> OpenError {
    let path = path.to_owned();
    let no_write = [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem, ErrorKind::StorageFull];
    if no_write.contains(&source.kind()) {
        return OpenError::Unwritable { path, source };
    }
    OpenError::Io { action, path, source }
}

#[cfg(test)]
mod data_dir_test;
