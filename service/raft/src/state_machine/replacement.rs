//! Replaces the live state between two batches with a shadow state that has caught up from this node's log. openraft
//! does not notice, because the last applied entry is the same before and after.

use std::io;
use std::sync::Arc;

use futures_util::stream;
use holdfast_storage::snapshot_store::Snapshot;
use holdfast_storage::state_db::{StateDb, StateHandle};
use holdfast_storage::sticky_error::StorageError;
use openraft::RaftLogReader;
use openraft::storage::RaftStateMachine;
use tokio::sync::{mpsc, watch};

use super::{StateMachine, StateMachineParts};
use crate::applied::{AppliedPosition, Notice};
use crate::health::hash_tracker::HashTracker;
use crate::types::LogId;

impl StateMachine {
    /// Creates a shadow state machine that applies the same log to `state`. Its notices are discarded.
    pub(crate) fn shadow(&self, state: StateDb) -> io::Result<Self> {
        let state = StateHandle::new(state);
        let (notices, _) = mpsc::channel(1);
        let shadow = Self::load(StateMachineParts {
            releases_changed: self.releases_changed.clone(),
            state: state.clone(),
            hash_tracker: Arc::new(HashTracker::new(state.clone())),
            data: Arc::clone(&self.data),
            log: self.log.clone(),
            snapshots: Arc::clone(&self.snapshots),
            catch_up_tracker: Arc::clone(&self.catch_up_tracker),
            counters: Arc::clone(&self.counters),
            applied: watch::Sender::new(AppliedPosition::default()),
            lineage: watch::Sender::default(),
            policy: watch::Sender::default(),
            notices,
        });
        if shadow.is_err() {
            state.current().retire();
        }
        shadow
    }

    /// Deletes a shadow state.
    pub(crate) fn discard(self) {
        self.state.current().retire();
    }

    /// Applies the log up to index `until`.
    ///
    /// # Errors
    /// When the next entry has been purged, or applying fails.
    pub(crate) async fn catch_up(&mut self, until: u64) -> io::Result<()> {
        loop {
            let next = self.last_applied.map_or(0, |id| id.index() + 1);
            if until < next {
                return Ok(());
            }
            let entries = self.log.limited_get_log_entries(next, until + 1).await?;
            if entries.first().map(|entry| entry.log_id.index()) != Some(next) {
                let why = format!("the member's Raft log no longer contains entry {next}; retry the rebuild");
                return Err(io::Error::other(why));
            }
            self.apply(stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))).await?;
        }
    }

    /// Switches to the state of `other`, which was unpacked from `snapshot`, and removes the snapshots of the old
    /// state.
    ///
    /// # Errors
    /// The old state stays live, unless its database was marked as failed, which stops the node.
    pub(crate) async fn take_over(&mut self, mut other: Self, snapshot: Arc<Snapshot>) -> io::Result<()> {
        // The state has no write-ahead log, so it is flushed before the data directory points to it.
        let ready = other.catch_up_and_flush(self.last_applied).await;
        let state = other.state.current();
        if let Err(error) = ready {
            state.retire();
            return Err(error);
        }

        let data = Arc::clone(&self.data);
        let snapshots = Arc::clone(&self.snapshots);
        let next = Arc::clone(&state);
        let switched = tokio::task::spawn_blocking({
            let snapshot = Arc::clone(&snapshot);
            move || {
                // Before the switch, because a restart after it trusts every snapshot that it finds.
                snapshots.keep_only(&snapshot);
                data.switch_state(next.path())
            }
        });
        let switched =
            switched.await.map_err(io::Error::other).and_then(|done| done.map_err(io::Error::other));
        switched.and_then(|()| self.switch_to(state)).map_err(|error| self.fail(&error))?;
        // A snapshot that was being built meanwhile is also of the old state.
        self.snapshots.keep_only(&snapshot);
        // The receiver is gone only during shutdown.
        let _ = self.notices.send(Notice::Replaced).await;
        Ok(())
    }

    /// Applies the log up to `applied`, and makes the state durable.
    async fn catch_up_and_flush(&mut self, applied: Option<LogId>) -> io::Result<()> {
        self.catch_up(applied.map_or(0, |id| id.index())).await?;
        if self.last_applied != applied {
            return Err(io::Error::other(
                "the rebuilt state and the current state are at different log entries",
            ));
        }
        let state = self.state.current();
        let flushed = tokio::task::spawn_blocking(move || state.flush()).await;
        Ok(flushed.map_err(io::Error::other)??)
    }

    /// Fails the database when it is unknown which state is live. The node stops, and its next start uses the state
    /// that the data directory points to.
    fn fail(&self, error: &io::Error) -> io::Error {
        let state = self.state.current();
        state.sticky_error().fail(StorageError::failed("replace the state", state.path(), error)).into()
    }
}
