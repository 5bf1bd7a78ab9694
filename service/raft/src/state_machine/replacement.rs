//! Another state in the place of the live one, between two batches: prepared beside it, and brought up to it by this node's
//! own log. To the consensus nothing has happened: the same entries are applied before and after.

use std::io;
use std::sync::Arc;

use futures_util::stream;
use holdfast_storage::snapshot_store::Snapshot;
use holdfast_storage::state_db::{StateDb, StateHandle};
use holdfast_storage::sticky_error::StorageError;
use openraft::RaftLogReader;
use openraft::storage::RaftStateMachine;
use tokio::sync::{mpsc, watch};

use super::{StateMachine, StateMachineParts, load_machine};
use crate::applied::{AppliedPosition, Notice};
use crate::hash_tracker::HashTracker;
use crate::row_cache::RowCache;
use crate::types::LogId;

impl StateMachine {
    /// A state machine of the same log on another state. Nobody hears what it applies.
    pub(crate) fn shadow(&self, state: StateDb) -> io::Result<Self> {
        let state = StateHandle::new(state);
        let (notices, _) = mpsc::channel(1);
        let shadow = Self::load(StateMachineParts {
            state: state.clone(),
            hash_tracker: Arc::new(HashTracker::new(state.clone())),
            data: Arc::clone(&self.data),
            log: self.log.clone(),
            snapshots: Arc::clone(&self.snapshots),
            catch_up_tracker: Arc::clone(&self.catch_up_tracker),
            counters: Arc::clone(&self.counters),
            applied: watch::Sender::new(AppliedPosition::default()),
            notices,
        });
        if shadow.is_err() {
            state.current().retire();
        }
        shadow
    }

    /// Gives up a state that is not the live one.
    pub(crate) fn discard(self) {
        self.state.current().retire();
    }

    /// Applies what the log has up to an index.
    ///
    /// # Errors
    /// When the log does not reach back to what was applied last, or the state cannot take an entry.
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

    /// Goes on with the state of `other`, which came from `snapshot`. The snapshots of the state before go with it.
    ///
    /// # Errors
    /// The state before is still the live one then, unless its database is latched, which ends the node.
    pub(crate) async fn take_over(&mut self, mut other: Self, snapshot: Arc<Snapshot>) -> io::Result<()> {
        let ready = other.catch_up_and_flush(self.last_applied).await;
        let state = other.state.current();
        if let Err(error) = ready {
            state.retire();
            return Err(error);
        }
        let (data, snapshots, next) =
            (Arc::clone(&self.data), Arc::clone(&self.snapshots), Arc::clone(&state));
        let switched = tokio::task::spawn_blocking({
            let snapshot = Arc::clone(&snapshot);
            move || {
                // Before the switch, because whoever restarts after it trusts what snapshots there are.
                snapshots.keep_only(&snapshot);
                data.switch_state(next.path())
            }
        });
        let switched =
            switched.await.map_err(io::Error::other).and_then(|done| done.map_err(io::Error::other));
        switched.and_then(|()| self.switch_to(state)).map_err(|error| self.fail(&error))?;
        // One that was being built meanwhile is of the state before, too.
        self.snapshots.keep_only(&snapshot);
        // Nobody listens only while the node ends.
        let _ = self.notices.send(Notice::Replaced).await;
        Ok(())
    }

    /// Applies what another state machine has applied, down to the disk.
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

    fn switch_to(&mut self, state: Arc<StateDb>) -> io::Result<()> {
        self.hash_tracker.reset();
        self.state.replace(state);
        self.row_cache = RowCache::default();
        self.machine = load_machine(&self.state.current())?;
        self.read_applied()
    }

    /// Nobody knows any more which state is the live one: the node ends, and its next start looks.
    fn fail(&self, error: &io::Error) -> io::Error {
        let state = self.state.current();
        let (path, detail) = (state.path().to_owned(), error.to_string());
        state.sticky_error().fail(StorageError::Failed { action: "replace the state", path, detail }).into()
    }
}
