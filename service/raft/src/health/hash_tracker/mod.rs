//! Tracks the incremental hash of this node's state, and whether that state is known to be inconsistent.
//!
//! ```text
//!   state machine ──── record ──────▶ HashTracker ◀── report ── consistency check
//!   integrity scan ─── mark_damaged ──────┘  └── withdrawn ──▶ neither leads nor serves clients
//! ```
//!
//! Hashes are comparable only at the same log index. All members end a batch at every [`COMPARISON_INTERVAL`]th entry,
//! which gives a busy cluster common indexes. An idle cluster compares at its last entries.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use holdfast_core::agreement::Testimony;
use holdfast_core::domain::{Changes, Fault, Recount, StateHash, Tables};
use holdfast_storage::record::RecordKind;
use holdfast_storage::state_db::{StateDb, StateHandle, StateView};
use holdfast_storage::sticky_error::StorageError;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use crate::codec::{self, Encoded, Malformed, PayloadReader};
use crate::tables::RAFT_ROWS;

/// The key of the [`StoredHash`].
pub(crate) const HASH_KEY: [u8; 2] = [RAFT_ROWS, b'h'];
/// The key of the marker of an inconsistent state. Only replacing the state removes it.
const INCONSISTENT_KEY: [u8; 2] = [RAFT_ROWS, b'w'];
const INCONSISTENT_MARKER: RecordKind = RecordKind { what: "state inconsistency marker", version: 1 };

/// All members record their hash at the log indexes that are multiples of this.
const COMPARISON_INTERVAL: u64 = 256;
/// The number of periodic hashes kept. A member that lags further is compared once it has caught up.
const PERIODIC_HASHES_MAX: usize = 32;
/// The number of hashes kept of the most recent batches, at any index.
const LATEST_HASHES_MAX: usize = 16;

/// Whether all members end a batch with this entry and record their hash there.
pub(crate) const fn is_comparison_index(index: u64) -> bool {
    index.is_multiple_of(COMPARISON_INTERVAL)
}

/// The state hash, as stored in the state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StoredHash {
    /// The log index after which hashing started. Hashes with different base indexes are not comparable.
    base_index: u64,
    pub(crate) hash: StateHash,
}

impl StoredHash {
    /// Loads the hash of a state whose last applied index is `applied`, or computes it if none is stored.
    pub(crate) fn load(state: &StateDb, applied: Option<u64>) -> Result<Self, StorageError> {
        if let Some(row) = state.get(&HASH_KEY)? {
            let damaged = |source| StorageError::Record { path: state.path().to_owned(), source };
            return codec::decode(&HASH_KEY, &row.into()).map_err(damaged);
        }
        let Some(base_index) = applied else { return Ok(Self::default()) };
        // Code that changes rows outside the log deletes the stored hash.
        let recount = state.read(|view| scan_rows(view, || true))?.unwrap_or_default();
        Ok(Self { base_index, hash: recount.hash() })
    }

    /// Updates the hash with a batch. `own` is the batch's own contribution, and `before` the state without the batch.
    pub(crate) fn follow(
        &mut self,
        before: &impl Tables,
        own: StateHash,
        changes: &Changes,
    ) -> Result<(), Fault> {
        self.hash.follow(before, own, changes)
    }
}

impl Encoded for StoredHash {
    const KIND: RecordKind = RecordKind { what: "state hash", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        let Self { base_index, hash: StateHash { rows, written } } = *self;
        [base_index, rows, written].iter().for_each(|number| out.put_u64_le(*number));
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let mut rest = input.rest();
        let mut next = || rest.try_get_u64_le().map_err(|_| Malformed);
        let stored = Self { base_index: next()?, hash: StateHash { rows: next()?, written: next()? } };
        if rest.has_remaining() { Err(Malformed) } else { Ok(stored) }
    }
}

/// Hashes all rows of the core's tables. Calls `should_continue` after every row, and returns `None` if that stops the
/// scan.
///
/// # Errors
/// When rows cannot be read. This does not fail the database permanently, so that the state can still be rebuilt.
pub(crate) fn scan_rows(
    view: &StateView<'_>,
    mut should_continue: impl FnMut() -> bool,
) -> Result<Option<Recount>, StorageError> {
    let mut recount = Recount::default();
    let mut is_complete = true;
    view.sweep(&[RAFT_ROWS], |key, value| {
        if let Some((number, key)) = key.split_first() {
            recount.add(*number, key, value);
        }
        is_complete = should_continue();
        if is_complete { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(is_complete.then_some(recount))
}

/// Returns whether the rows match the stored hash, or `None` if the scan was stopped.
pub(crate) fn verify_rows(
    view: &StateView<'_>,
    should_continue: impl FnMut() -> bool,
) -> Result<Option<bool>, StorageError> {
    // The hash and the rows come from the same view.
    let Some(row) = view.get(&HASH_KEY)? else { return Ok(Some(true)) };
    let Ok(stored) = codec::decode::<StoredHash>(&HASH_KEY, &row.into()) else { return Ok(Some(false)) };
    Ok(scan_rows(view, should_continue)?.map(|recount| recount.equals(stored.hash)))
}

/// Returns whether a state was found to differ from that of its cluster.
pub(crate) fn is_marked_inconsistent(state: &StateDb) -> Result<bool, StorageError> {
    Ok(state.get(&INCONSISTENT_KEY)?.is_some())
}

/// The state hashes that a node reports to its peers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HashReport {
    /// As [`StoredHash::base_index`].
    pub(crate) base_index: u64,
    /// The hashes, comparable between nodes with the same base index.
    pub(crate) testimony: Testimony,
}

impl Encoded for HashReport {
    const KIND: RecordKind = RecordKind { what: "state hash report", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        let Self { base_index, testimony: Testimony { is_damaged, hashes } } = self;
        out.put_u64_le(*base_index);
        out.put_u8(u8::from(*is_damaged));
        for (index, StateHash { rows, written }) in hashes {
            [index, rows, written].iter().for_each(|number| out.put_u64_le(**number));
        }
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let mut rest = input.rest();
        let base_index = rest.try_get_u64_le().map_err(|_| Malformed)?;
        let is_damaged = match rest.try_get_u8() {
            Ok(0) => false,
            Ok(1) => true,
            Ok(_) | Err(_) => return Err(Malformed),
        };
        let mut testimony = Testimony { is_damaged, ..Testimony::default() };
        while rest.has_remaining() {
            let mut next = || rest.try_get_u64_le().map_err(|_| Malformed);
            let index = next()?;
            let hash = StateHash { rows: next()?, written: next()? };
            testimony.hashes.insert(index, hash);
            if testimony.hashes.len() > PERIODIC_HASHES_MAX + LATEST_HASHES_MAX {
                return Err(Malformed);
            }
        }
        Ok(Self { base_index, testimony })
    }
}

/// The recorded hashes of the current state.
#[derive(Debug, Default)]
struct HashHistory {
    /// Increases whenever the state is replaced, so that a result for one state is never applied to the next.
    generation: u64,
    base_index: u64,
    /// Whether an integrity scan found rows that do not match the hash.
    is_damaged: bool,
    periodic: VecDeque<(u64, StateHash)>,
    latest: VecDeque<(u64, StateHash)>,
}

impl HashHistory {
    fn record(&mut self, index: u64, hash: StateHash) {
        let queues = [
            (&mut self.latest, LATEST_HASHES_MAX, true),
            (&mut self.periodic, PERIODIC_HASHES_MAX, is_comparison_index(index)),
        ];
        for (queue, length_max, belongs) in queues {
            if belongs {
                queue.push_back((index, hash));
            }
            if length_max < queue.len() {
                queue.pop_front();
            }
        }
    }
}

/// Shared by the state machine, the consistency check and the integrity scan.
pub(crate) struct HashTracker {
    state: StateHandle,
    history: Mutex<HashHistory>,
    withdrawn: watch::Sender<bool>,
}

impl HashTracker {
    /// Creates the tracker for a state machine that is about to be loaded.
    pub(crate) fn new(state: StateHandle) -> Self {
        Self { state, history: Mutex::default(), withdrawn: watch::Sender::new(false) }
    }

    fn history(&self) -> MutexGuard<'_, HashHistory> {
        self.history.lock()
    }

    /// Clears the history before the state is replaced. Results obtained between this call and [`Self::load`] apply to
    /// neither state.
    pub(crate) fn reset(&self) {
        let mut history = self.history();
        *history = HashHistory { generation: history.generation + 1, ..HashHistory::default() };
    }

    /// Starts tracking a state that has become the current one.
    pub(crate) fn load(
        &self,
        state: &StateDb,
        applied: Option<u64>,
        stored: StoredHash,
    ) -> Result<(), StorageError> {
        let is_inconsistent = is_marked_inconsistent(state)?;
        let mut history = self.history();
        history.generation += 1;
        history.base_index = stored.base_index;
        if let Some(index) = applied {
            history.record(index, stored.hash);
        }
        self.withdrawn.send_replace(is_inconsistent);
        Ok(())
    }

    /// Records the hash after a batch that ended at `index`.
    pub(crate) fn record(&self, index: u64, stored: StoredHash) {
        self.history().record(index, stored.hash);
    }

    /// Returns the generation of the current state and its report.
    pub(crate) fn report(&self) -> (u64, HashReport) {
        let history = self.history();
        let hashes = history.periodic.iter().chain(&history.latest).copied().collect();
        let testimony = Testimony { is_damaged: history.is_damaged, hashes };
        (history.generation, HashReport { base_index: history.base_index, testimony })
    }

    /// Returns the generation of the current state and its database.
    pub(crate) fn current_state(&self) -> (u64, Arc<StateDb>) {
        let history = self.history();
        (history.generation, self.state.current())
    }

    /// Marks the state of this generation as damaged. Returns whether that changed anything.
    pub(crate) fn mark_damaged(&self, generation: u64) -> bool {
        let mut history = self.history();
        history.generation == generation && !std::mem::replace(&mut history.is_damaged, true)
    }

    /// Withdraws the node from service until the state of this generation is replaced. Returns whether that changed
    /// anything. Blocks.
    pub(crate) fn withdraw(&self, generation: u64) -> Result<bool, StorageError> {
        let state = {
            // The lock prevents a replacement, which would put the marker into the new state.
            let history = self.history();
            if history.generation != generation || self.is_withdrawn() {
                return Ok(false);
            }
            let state = self.state.current();
            state.write([(INCONSISTENT_KEY, Some(INCONSISTENT_MARKER.seal(&INCONSISTENT_KEY, |_| {})))])?;
            self.withdrawn.send_replace(true);
            state
        };
        // The marker must be durable. Otherwise a restarted node would serve until the next check.
        state.flush()?;
        Ok(true)
    }

    /// Whether the node is out of service.
    pub(crate) fn is_withdrawn(&self) -> bool {
        *self.withdrawn.borrow()
    }

    /// Subscribes to [`Self::is_withdrawn`].
    pub(crate) fn watch_withdrawn(&self) -> watch::Receiver<bool> {
        self.withdrawn.subscribe()
    }
}

#[cfg(test)]
mod hash_tracker_test;
