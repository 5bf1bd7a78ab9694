//! Snapshots of the state: built from a checkpoint, sent as files, installed as a whole.

pub(crate) mod catch_up_tracker;
pub(crate) mod export;
pub(crate) mod rebuild;
pub(crate) mod receiver;
pub(crate) mod restore;
pub(crate) mod scrub;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_peer::{FileSpec, SourceFile};
use holdfast_storage::snapshot_store::{IncomingSnapshot, Snapshot, SnapshotStore};
use holdfast_storage::state_db::{StateDb, StateHandle, StateView};
use holdfast_storage::sticky_error::StorageError;
use openraft::storage::RaftSnapshotBuilder;

use crate::codec;
use crate::counters::RaftCounters;
use crate::snapshots::catch_up_tracker::{BuildLock, CatchUpTracker};
use crate::state_machine::applied_row;
use crate::types::{LogId, SnapshotMeta, StoredSnapshot, TypeConfig};

/// The files of a local or a received snapshot.
pub(crate) enum SnapshotFiles {
    /// A snapshot in this node's store.
    Local(Arc<Snapshot>),
    /// Received from the leader, with all its files, and not verified yet.
    Received(IncomingSnapshot),
    /// The state that a standby has loaded from its primary. It enters the store only when it is installed.
    Loaded(Box<StateDb>),
}

impl std::fmt::Debug for SnapshotFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Local(snapshot) => write!(f, "Local({})", snapshot.path().display()),
            Self::Received(_) => f.write_str("Received"),
            Self::Loaded(_) => f.write_str("Loaded"),
        }
    }
}

impl SnapshotFiles {
    /// Puts the files into the store, unless they are there. Blocks.
    pub(crate) fn into_local(self, store: &SnapshotStore) -> io::Result<Arc<Snapshot>> {
        match self {
            Self::Local(snapshot) => Ok(snapshot),
            Self::Received(incoming) => store.accept(incoming).map_err(io::Error::other),
            Self::Loaded(state) => store.build(&state, describe).map_err(io::Error::other),
        }
    }

    /// Returns the manifest and the files to send. The files exist as long as `self` does.
    ///
    /// # Errors
    /// When the snapshot was received and is not installed yet.
    pub(crate) fn to_send(&self) -> io::Result<OutgoingSnapshot> {
        match self {
            Self::Local(snapshot) => {
                let files = snapshot.files().iter().map(|file| SourceFile {
                    spec: FileSpec { name: file.name.clone(), bytes: file.size },
                    path: snapshot.file_path(file),
                    crc: file.crc,
                });
                Ok(OutgoingSnapshot { manifest: snapshot.manifest().clone(), files: files.collect() })
            }
            Self::Received(_) | Self::Loaded(_) => {
                Err(io::Error::other("cannot send a snapshot that is not installed yet"))
            }
        }
    }

    /// Marks the snapshot for verification, because one of its files is damaged.
    pub(crate) fn mark_suspect(&self) {
        match self {
            Self::Local(snapshot) => snapshot.mark_unverified(),
            // A received snapshot is always verified before use.
            Self::Received(_) | Self::Loaded(_) => {}
        }
    }
}

/// A snapshot to send to another node.
pub(crate) struct OutgoingSnapshot {
    pub(crate) manifest: Bytes,
    pub(crate) files: Vec<SourceFile>,
}

/// The inputs for building snapshots of the live state.
#[derive(Clone)]
pub(crate) struct SnapshotSource {
    pub(crate) state: StateHandle,
    pub(crate) store: Arc<SnapshotStore>,
    pub(crate) catch_up_tracker: Arc<CatchUpTracker>,
    pub(crate) counters: Arc<RaftCounters>,
}

impl SnapshotSource {
    /// Returns a builder, after waiting for any running build.
    pub(crate) async fn builder(self) -> SnapshotBuilder {
        let build_lock = self.catch_up_tracker.build_lock().await;
        SnapshotBuilder { source: self, build_lock: Some(build_lock) }
    }

    /// Returns a builder, or `None` while another build is running.
    pub(crate) fn try_builder(self) -> Option<SnapshotBuilder> {
        let build_lock = self.catch_up_tracker.try_build_lock()?;
        Some(SnapshotBuilder { source: self, build_lock: Some(build_lock) })
    }
}

/// Builds a snapshot while the state machine keeps applying entries.
pub(crate) struct SnapshotBuilder {
    source: SnapshotSource,
    /// Held until the snapshot is built, so that senders wait for it.
    build_lock: Option<BuildLock>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFiles;

    async fn build_snapshot(&mut self) -> Result<StoredSnapshot, io::Error> {
        stored(self.build(Flush::First).await?)
    }
}

/// Whether a snapshot includes the rows that are only in memory. Their flush may have to wait for disk space.
#[derive(Clone, Copy)]
pub(crate) enum Flush {
    First,
    Never,
}

impl SnapshotBuilder {
    pub(crate) async fn build(&mut self, flush: Flush) -> io::Result<Arc<Snapshot>> {
        let mut build_lock = self.build_lock.take();
        let SnapshotSource { state: live, store: snapshots, counters, .. } = &self.source;
        let snapshot = loop {
            let state = live.current();
            let store = Arc::clone(snapshots);
            let source = Arc::clone(&state);
            let built = tokio::task::spawn_blocking(move || match flush {
                Flush::First => store.build(&state, describe),
                Flush::Never => store.build_without_flush(&state, describe),
            });
            let snapshot = built.await?.map_err(io::Error::other)?;
            if Arc::ptr_eq(&source, &live.current()) {
                break snapshot;
            }
            // The state was replaced during the build, possibly because it was inconsistent.
            snapshots.forget(&snapshot);
        };
        counters.snapshot_built();
        tracing::debug!(bytes = snapshot.size(), "built snapshot");
        let last = meta_of(snapshot.meta())?.last_log_id;
        if let Some(built) = build_lock.as_deref_mut() {
            *built = last;
        }
        // This snapshot makes a partly received older one obsolete, unless that is still arriving for a rebuild.
        if counters.incoming_snapshot().is_none() {
            let store = Arc::clone(snapshots);
            tokio::task::spawn_blocking(move || remove_obsolete_incoming(&store, last))
                .await
                .map_err(io::Error::other)?;
        }
        Ok(snapshot)
    }
}

/// Returns the metadata of a snapshot. It is read from the checkpoint, because the live state keeps advancing.
fn describe(checkpoint: &StateView<'_>) -> Result<Bytes, StorageError> {
    Ok(codec::encode(&[], &applied_row(|key| checkpoint.get(key))?))
}

/// Removes a partly received snapshot that does not reach beyond `last`. Blocks.
pub(crate) fn remove_obsolete_incoming(store: &SnapshotStore, last: Option<LogId>) {
    store.forget_incoming(|meta| meta_of(meta).map_or(true, |incoming| incoming.last_log_id <= last));
}

/// Converts a stored snapshot to openraft's type.
pub(crate) fn stored(snapshot: Arc<Snapshot>) -> io::Result<StoredSnapshot> {
    let meta = meta_of(snapshot.meta())?;
    Ok(StoredSnapshot { meta, snapshot: SnapshotFiles::Local(snapshot) })
}

/// Decodes the snapshot metadata of a manifest.
pub(crate) fn meta_of(meta: &Bytes) -> io::Result<SnapshotMeta> {
    codec::decode(&[], meta).map_err(io::Error::other)
}
