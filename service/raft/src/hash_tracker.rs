//! What this node knows of its own state: the hash that is kept along with it, and whether it was proved wrong.
//!
//! ```text
//!   state machine ───── note ──▶ Witness ◀── says ── comparison with the other members
//!   count of the rows ─ doubt ──────┘  └── withdrawn ──▶ neither leads nor answers clients
//! ```
//!
//! Members compare their hashes where they have one at the same log index. A busy cluster meets at every
//! [`COMPARISON_INTERVAL`]th entry, where all of them end a batch; a quiet one at its last entries.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf, BufMut};
use holdfast_core::agreement::Testimony;
use holdfast_core::domain::{Changes, Fault, Recount, StateHash, Tables};
use holdfast_storage::record::Kind;
use holdfast_storage::state_db::{StateDb, StateHandle, StateView};
use holdfast_storage::sticky_error::StorageError;
use tokio::sync::watch;

use crate::codec::{self, Encoded, Malformed, PayloadReader};
use crate::tables::RAFT_ROWS;

/// The row of the hash.
pub(super) const HASH_KEY: [u8; 2] = [RAFT_ROWS, b'h'];
/// The row of a state that was proved wrong. Only another state is without it again.
const INCONSISTENT_KEY: [u8; 2] = [RAFT_ROWS, b'w'];
const INCONSISTENT_MARKER: Kind = Kind { what: "state inconsistency marker", version: 1 };

/// All members remember their hash after the entries whose index is a multiple of this.
const COMPARISON_INTERVAL: u64 = 256;
/// So many of those are remembered: a member that lags by more is compared once it has caught up.
const PERIODIC_HASHES_MAX: usize = 32;
/// So many batches are remembered beside them, wherever they ended.
const LATEST_HASHES_MAX: usize = 16;

/// Whether all members have a hash after this entry, and so end a batch with it.
pub(super) const fn is_comparison_index(index: u64) -> bool {
    index.is_multiple_of(COMPARISON_INTERVAL)
}

/// The hash of a state, as its own row has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct StoredHash {
    /// The last log index before it was kept. Hashes that began at different ones say nothing about each other.
    base_index: u64,
    hash: StateHash,
}

impl StoredHash {
    /// The hash of a state that has applied the log up to an index.
    pub(super) fn load(state: &StateDb, applied: Option<u64>) -> Result<Self, StorageError> {
        if let Some(row) = state.get(&HASH_KEY)? {
            let damaged = |source| StorageError::Record { path: state.path().to_owned(), source };
            return codec::decode(&HASH_KEY, &row.into()).map_err(damaged);
        }
        let Some(base_index) = applied else { return Ok(Self::default()) };
        // Whoever changes rows by other means than entries takes the row of their hash away.
        let recount = state.read(|view| scan_rows(view, || true))?.unwrap_or_default();
        Ok(Self { base_index, hash: recount.hash() })
    }

    /// Takes in a batch, of which `own` is what it adds by itself; `before` is the state without it.
    pub(super) fn follow(
        &mut self,
        before: &impl Tables,
        own: StateHash,
        changes: &Changes,
    ) -> Result<(), Fault> {
        self.hash.follow(before, own, changes)
    }
}

impl Encoded for StoredHash {
    const KIND: Kind = Kind { what: "state hash", version: 1 };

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

/// Counts all rows of the core; nothing when `should_continue` breaks it off. It is asked after every row.
///
/// # Errors
/// When rows cannot be read. That is no failure of the database for good: another state may take its place.
pub(super) fn scan_rows(
    view: &StateView<'_>,
    mut should_continue: impl FnMut() -> bool,
) -> Result<Option<Recount>, StorageError> {
    let (mut recount, mut is_complete) = (Recount::default(), true);
    view.sweep(&[RAFT_ROWS], |key, value| {
        if let Some((number, key)) = key.split_first() {
            recount.add(*number, key, value);
        }
        is_complete = should_continue();
        if is_complete { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(is_complete.then_some(recount))
}

/// Whether the rows of a state are those that were hashed when they were written; nothing when the scan was stopped.
///
/// # Errors
/// As [`scan_rows`].
pub(super) fn verify_rows(
    view: &StateView<'_>,
    should_continue: impl FnMut() -> bool,
) -> Result<Option<bool>, StorageError> {
    // Both are of the same moment.
    let Some(row) = view.get(&HASH_KEY)? else { return Ok(Some(true)) };
    let Ok(stored) = codec::decode::<StoredHash>(&HASH_KEY, &row.into()) else { return Ok(Some(false)) };
    Ok(scan_rows(view, should_continue)?.map(|recount| recount.equals(stored.hash)))
}

/// What a node says of its state to another one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HashReport {
    /// As [`StoredHash::base_index`].
    pub(super) base_index: u64,
    /// What those whose hashes began where its own did can compare.
    pub(super) testimony: Testimony,
}

impl Encoded for HashReport {
    const KIND: Kind = Kind { what: "state hash report", version: 1 };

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
            let (index, hash) = (next()?, StateHash { rows: next()?, written: next()? });
            testimony.hashes.insert(index, hash);
            if PERIODIC_HASHES_MAX + LATEST_HASHES_MAX < testimony.hashes.len() {
                return Err(Malformed);
            }
        }
        Ok(Self { base_index, testimony })
    }
}

/// What is known of the present state.
#[derive(Debug, Default)]
struct HashHistory {
    /// Counts the states that the node has had: what was found out about one must not fall on the next.
    generation: u64,
    base_index: u64,
    /// Whether its rows are not those that were written.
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

/// Shared by the state machine and by all who must know whether its state is right.
pub(super) struct HashTracker {
    state: StateHandle,
    history: Mutex<HashHistory>,
    withdrawn: watch::Sender<bool>,
}

impl HashTracker {
    /// The witness of a state machine that is about to be loaded.
    pub(super) fn new(state: StateHandle) -> Self {
        Self { state, history: Mutex::default(), withdrawn: watch::Sender::new(false) }
    }

    fn history(&self) -> MutexGuard<'_, HashHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the state, because another one is about to take its place. What is found out between this and
    /// [`Self::load`] falls on neither.
    pub(super) fn reset(&self) {
        let mut history = self.history();
        *history = HashHistory { generation: history.generation + 1, ..HashHistory::default() };
    }

    /// Begins with a state that has taken its place.
    pub(super) fn load(
        &self,
        state: &StateDb,
        applied: Option<u64>,
        stored: StoredHash,
    ) -> Result<(), StorageError> {
        let is_inconsistent = state.get(&INCONSISTENT_KEY)?.is_some();
        let mut history = self.history();
        history.generation += 1;
        history.base_index = stored.base_index;
        if let Some(index) = applied {
            history.record(index, stored.hash);
        }
        self.withdrawn.send_replace(is_inconsistent);
        Ok(())
    }

    /// Notes the hash after a batch that ended with this entry.
    pub(super) fn record(&self, index: u64, stored: StoredHash) {
        self.history().record(index, stored.hash);
    }

    /// What the node says of its state, and of which of its states.
    pub(super) fn report(&self) -> (u64, HashReport) {
        let history = self.history();
        let hashes = history.periodic.iter().chain(&history.latest).copied().collect();
        let testimony = Testimony { is_damaged: history.is_damaged, hashes };
        (history.generation, HashReport { base_index: history.base_index, testimony })
    }

    /// The present state, and which of the node's states it is.
    pub(super) fn current_state(&self) -> (u64, Arc<StateDb>) {
        let history = self.history();
        (history.generation, self.state.current())
    }

    /// The rows of this state are not those that were written. Whether that is news.
    pub(super) fn mark_damaged(&self, generation: u64) -> bool {
        let mut history = self.history();
        history.generation == generation && !std::mem::replace(&mut history.is_damaged, true)
    }

    /// Takes the node out of service until it has another state than this one, which was proved wrong. Whether it was in
    /// service. Blocks.
    ///
    /// # Errors
    /// When the database fails.
    pub(super) fn withdraw(&self, generation: u64) -> Result<bool, StorageError> {
        let state = {
            // No other state can take the place of this one before the lock is free: it would bear the verdict.
            let history = self.history();
            if history.generation != generation || self.is_withdrawn() {
                return Ok(false);
            }
            let state = self.state.current();
            state.write([(INCONSISTENT_KEY, Some(INCONSISTENT_MARKER.seal(&INCONSISTENT_KEY, |_| {})))])?;
            self.withdrawn.send_replace(true);
            state
        };
        // A node that restarts must find the verdict, and not serve until it is passed again.
        state.flush()?;
        Ok(true)
    }

    /// Whether the node is out of service.
    pub(super) fn is_withdrawn(&self) -> bool {
        *self.withdrawn.borrow()
    }

    /// The same, and its changes.
    pub(super) fn watch_withdrawn(&self) -> watch::Receiver<bool> {
        self.withdrawn.subscribe()
    }
}

#[cfg(test)]
mod hash_tracker_test;
