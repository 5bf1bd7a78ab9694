//! The base of a standby: the primary's state at one entry, from which it follows the log.

use std::io;
use std::sync::Arc;

use holdfast_storage::snapshot_store::SnapshotStore;
use holdfast_storage::state_db::{APPLIED_KEY, StateDb};

use super::Followed;
use crate::health::hash_tracker::{HASH_KEY, verify_rows};
use crate::milestones::{MILESTONES_KEY, Milestones};
use crate::snapshots::SnapshotFiles;
use crate::snapshots::export::failed;
use crate::state_machine::{applied_row, load_machine};
use crate::types::{LogId, SnapshotMeta, StoredSnapshot};
use crate::{Export, Handle, ReadError};

/// Raft's own rows of a state, which a backup lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// The last applied entry and the membership.
    pub applied: Vec<u8>,
    /// The state hash. A restored state has none before its first entry.
    pub hash: Option<Vec<u8>>,
    /// The first entries of the recent leaderships. A state that was stored below level 6 has none.
    pub milestones: Option<Vec<u8>>,
}

impl Export<'_> {
    /// Returns the position of this state in the log.
    pub fn position(&self) -> Result<Position, ReadError> {
        let applied = self.view.get(&APPLIED_KEY).map_err(failed)?.unwrap_or_default();
        let hash = self.view.get(&HASH_KEY).map_err(failed)?;
        Ok(Position { applied, hash, milestones: self.view.get(&MILESTONES_KEY).map_err(failed)? })
    }
}

/// A state that is being loaded beside the live one. Dropping it removes its files.
pub struct BaseState(StateDb);

impl BaseState {
    /// Stores rows of a backup. Blocks.
    pub fn write(&self, rows: &[(&[u8], &[u8])]) -> io::Result<()> {
        Ok(self.0.write(rows.iter().map(|(key, value)| (key, Some(value))))?)
    }

    /// Stores the position, and checks that this build can continue from the state. Blocks.
    fn complete(&self, position: &Position) -> io::Result<SnapshotMeta> {
        self.0.write([
            (APPLIED_KEY, Some(&position.applied)),
            (HASH_KEY, position.hash.as_ref()),
            (MILESTONES_KEY, position.milestones.as_ref()),
        ])?;
        if self.0.read(|view| verify_rows(view, || true))? == Some(false) {
            return Err(io::Error::other("its rows do not match their hash"));
        }
        load_machine(&self.0)?;
        self.0.flush()?;
        Ok(applied_row(|key| self.0.get(key))?)
    }
}

impl Handle {
    /// Opens an empty state for a base. Blocks.
    pub fn begin_base(&self) -> io::Result<BaseState> {
        SnapshotStore::scratch_state(&self.inner.data).map(BaseState).map_err(io::Error::other)
    }

    /// Replaces this node's state by a base that has all of its rows. The old state is served until then.
    ///
    /// # Errors
    /// The base is damaged, or older than this node's state. That state then stays.
    pub async fn install_base(&self, base: BaseState, position: Position) -> io::Result<Followed> {
        let theirs = Milestones::of(position.milestones.clone());
        if self.last_log_id().is_some_and(|own| theirs.exclude_id(own))
            || self.last_milestone().is_some_and(|own| theirs.exclude(&own))
        {
            return Ok(Followed::Diverged);
        }
        let completing =
            tokio::task::spawn_blocking(move || base.complete(&position).map(|meta| (base, meta)));
        let (BaseState(state), meta) = completing.await??;
        // The first entry of a cluster has no leader under which Raft would accept it.
        let last = meta.last_log_id.filter(|last| last.leader_id.term > 0);
        let last =
            last.ok_or_else(|| io::Error::other("the member has not applied an entry of a leader yet"))?;
        let files = SnapshotFiles::Loaded(Box::new(state));
        match self.last_log_id() {
            Some(own) if own == last => self.replace_at_same_entry(last, files).await?,
            Some(own) if last < own && last.index < own.index => {
                return Err(io::Error::other("the member lags behind this standby"));
            }
            Some(own) if last < own || last.index <= own.index => return Ok(Followed::Diverged),
            Some(_) | None => {
                let snapshot = StoredSnapshot { meta, snapshot: files };
                let installed = self.raft.install_full_snapshot(self.vote_up_to(last)?, snapshot).await;
                installed.map_err(io::Error::other)?;
            }
        }
        Ok(Followed::Applied)
    }

    /// Raft ignores a snapshot that is not ahead of its state.
    async fn replace_at_same_entry(&self, last: LogId, files: SnapshotFiles) -> io::Result<()> {
        let data = Arc::clone(&self.inner.data);
        let store = Arc::clone(self.snapshots());
        Box::pin(self.replace_state(data, store, last.index, files)).await?;
        // The old snapshots were removed with the old state.
        self.raft.trigger().snapshot().await.map_err(io::Error::other)
    }
}
