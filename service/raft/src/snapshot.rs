//! Snapshots of the state: built from a checkpoint, sent as files, installed as a whole.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_peer::{FileSpec, SourceFile};
use holdfast_storage::snapshot_store::{Incoming, Snapshot, SnapshotStore};
use holdfast_storage::state_db::StateHandle;
use openraft::storage::RaftSnapshotBuilder;
use tokio::sync::OwnedMutexGuard;

use crate::catch_up_tracker::CatchUpTracker;
use crate::codec;
use crate::counters::RaftCounters;
use crate::state_machine::applied_row;
use crate::types::{LogId, SnapshotMeta, StoredSnapshot, TypeConfig};

/// The files of a snapshot, kept here or just received.
pub(crate) enum SnapshotFiles {
    /// One of this node's.
    Local(Arc<Snapshot>),
    /// Received from the leader, with all its files, and not verified yet.
    Received(Incoming),
}

impl std::fmt::Debug for SnapshotFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Local(snapshot) => write!(f, "Local({})", snapshot.path().display()),
            Self::Received(_) => f.write_str("Received"),
        }
    }
}

impl SnapshotFiles {
    /// What goes to another node. The files stay as long as this value.
    ///
    /// # Errors
    /// When it was received and is not this node's own.
    pub(super) fn to_send(&self) -> io::Result<OutgoingSnapshot> {
        match self {
            Self::Local(snapshot) => {
                let files = snapshot.files().iter().map(|file| SourceFile {
                    spec: FileSpec { name: file.name.clone(), bytes: file.size },
                    path: snapshot.file_path(file),
                    crc: file.crc,
                });
                Ok(OutgoingSnapshot { manifest: snapshot.manifest().clone(), files: files.collect() })
            }
            Self::Received(_) => Err(io::Error::other("cannot send a snapshot that is not installed yet")),
        }
    }

    /// A byte of its files is not what it should be.
    pub(super) fn mark_suspect(&self) {
        match self {
            Self::Local(snapshot) => snapshot.doubt(),
            // It is verified before it is used in any case.
            Self::Received(_) => {}
        }
    }
}

/// A snapshot as it goes to another node.
pub(super) struct OutgoingSnapshot {
    pub(super) manifest: Bytes,
    pub(super) files: Vec<SourceFile>,
}

/// What snapshots of the live state are made of.
#[derive(Clone)]
pub(super) struct SnapshotSource {
    pub(super) state: StateHandle,
    pub(super) store: Arc<SnapshotStore>,
    pub(super) catch_up_tracker: Arc<CatchUpTracker>,
    pub(super) counters: Arc<RaftCounters>,
}

impl SnapshotSource {
    /// The builder of the next one, as soon as nobody else builds one.
    pub(super) async fn builder(self) -> SnapshotBuilder {
        let build_lock = self.catch_up_tracker.build_lock().await;
        SnapshotBuilder { source: self, build_lock: Some(build_lock) }
    }

    /// The same for who must not wait; nothing while somebody else builds one.
    pub(super) fn try_builder(self) -> Option<SnapshotBuilder> {
        let build_lock = self.catch_up_tracker.try_build_lock()?;
        Some(SnapshotBuilder { source: self, build_lock: Some(build_lock) })
    }
}

/// Builds a snapshot beside the running state machine.
pub(crate) struct SnapshotBuilder {
    source: SnapshotSource,
    /// Whoever needs a snapshot meanwhile waits for this one. Held until it is built.
    build_lock: Option<OwnedMutexGuard<()>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFiles;

    async fn build_snapshot(&mut self) -> Result<StoredSnapshot, io::Error> {
        let _build_lock = self.build_lock.take();
        let SnapshotSource { state: live, store: snapshots, counters, .. } = &self.source;
        let snapshot = loop {
            let (state, store) = (live.current(), Arc::clone(snapshots));
            let source = Arc::clone(&state);
            let built = tokio::task::spawn_blocking(move || {
                // What the snapshot contains is read from the checkpoint itself: the state goes on meanwhile.
                store.build(&state, |checkpoint| {
                    let row = applied_row(|key| checkpoint.get(key))?;
                    Ok(codec::encode(&[], &row))
                })
            });
            let snapshot = built.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
            if Arc::ptr_eq(&source, &live.current()) {
                break snapshot;
            }
            // Another state has taken the place of this one, perhaps because it was wrong.
            snapshots.forget(&snapshot);
        };
        counters.snapshot_built();
        tracing::debug!(bytes = snapshot.size(), "built snapshot");
        let snapshot = stored(snapshot)?;
        // Who can make one of its own has no use for a part of an older one, unless that is on its way to replace this state.
        if counters.arriving().is_none() {
            let (store, last) = (Arc::clone(snapshots), snapshot.meta.last_log_id);
            tokio::task::spawn_blocking(move || remove_obsolete_incoming(&store, last))
                .await
                .map_err(io::Error::other)?;
        }
        Ok(snapshot)
    }
}

/// Removes what came of another node's snapshot, if this node has everything up to `last` and that is more. Blocks.
pub(super) fn remove_obsolete_incoming(store: &SnapshotStore, last: Option<LogId>) {
    store.forget_incoming(|meta| meta_of(meta).map_or(true, |incoming| incoming.last_log_id <= last));
}

/// A kept snapshot as the consensus knows it.
pub(super) fn stored(snapshot: Arc<Snapshot>) -> io::Result<StoredSnapshot> {
    let meta = meta_of(snapshot.meta())?;
    Ok(StoredSnapshot { meta, snapshot: SnapshotFiles::Local(snapshot) })
}

/// What a manifest says that its snapshot contains.
pub(super) fn meta_of(meta: &Bytes) -> io::Result<SnapshotMeta> {
    codec::decode(&[], meta).map_err(io::Error::other)
}
