//! What this node knows of its own state: the hash that is kept along with it, and whether it was proved wrong.
//!
//! ```text
//!   state machine ───── note ──▶ Witness ◀── says ── comparison with the other members
//!   count of the rows ─ doubt ──────┘  └── withdrawn ──▶ neither leads nor answers clients
//! ```
//!
//! Members compare their hashes where they have one at the same log index. A busy cluster meets at every
//! [`MARK_ENTRIES`]th entry, where all of them end a batch; a quiet one at its last entries.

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

use crate::codec::{self, Encoded, Malformed, Reader};
use crate::tables::RAFT_ROWS;

/// The row of the hash.
pub(super) const HASH_KEY: [u8; 2] = [RAFT_ROWS, b'h'];
/// The row of a state that was proved wrong. Only another state is without it again.
const WRONG_KEY: [u8; 2] = [RAFT_ROWS, b'w'];
const WRONG: Kind = Kind { what: "state inconsistency marker", version: 1 };

/// All members remember their hash after the entries whose index is a multiple of this.
const MARK_ENTRIES: u64 = 256;
/// So many of those are remembered: a member that lags by more is compared once it has caught up.
const REGULAR_MAX: usize = 32;
/// So many batches are remembered beside them, wherever they ended.
const LATEST_MAX: usize = 16;

/// Whether all members have a hash after this entry, and so end a batch with it.
pub(super) const fn is_mark(index: u64) -> bool {
    index.is_multiple_of(MARK_ENTRIES)
}

/// The hash of a state, as its own row has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct KeptHash {
    /// The last log index before it was kept. Hashes that began at different ones say nothing about each other.
    begun: u64,
    hash: StateHash,
}

impl KeptHash {
    /// The hash of a state that has applied the log up to an index.
    pub(super) fn load(state: &StateDb, applied: Option<u64>) -> Result<Self, StorageError> {
        if let Some(row) = state.get(&HASH_KEY)? {
            let damaged = |source| StorageError::Record { path: state.path().to_owned(), source };
            return codec::decode(&HASH_KEY, &row.into()).map_err(damaged);
        }
        let Some(begun) = applied else { return Ok(Self::default()) };
        // Whoever changes rows by other means than entries takes the row of their hash away.
        let recount = state.read(|view| count(view, || true))?.unwrap_or_default();
        Ok(Self { begun, hash: recount.hash() })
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

impl Encoded for KeptHash {
    const KIND: Kind = Kind { what: "state hash", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        let Self { begun, hash: StateHash { rows, written } } = *self;
        [begun, rows, written].iter().for_each(|number| out.put_u64_le(*number));
    }

    fn read(input: &mut Reader) -> Result<Self, Malformed> {
        let mut rest = input.rest();
        let mut next = || rest.try_get_u64_le().map_err(|_| Malformed);
        let kept = Self { begun: next()?, hash: StateHash { rows: next()?, written: next()? } };
        if rest.has_remaining() { Err(Malformed) } else { Ok(kept) }
    }
}

/// Counts all rows of the core; nothing when `goes_on` breaks it off. It is asked after every row.
///
/// # Errors
/// When rows cannot be read. That is no failure of the database for good: another state may take its place.
pub(super) fn count(
    view: &StateView<'_>,
    mut goes_on: impl FnMut() -> bool,
) -> Result<Option<Recount>, StorageError> {
    let (mut recount, mut is_whole) = (Recount::default(), true);
    view.sweep(&[RAFT_ROWS], |key, value| {
        if let Some((number, key)) = key.split_first() {
            recount.add(*number, key, value);
        }
        is_whole = goes_on();
        if is_whole { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(is_whole.then_some(recount))
}

/// Whether the rows of a state are those that were hashed when they were written; nothing when it was broken off.
///
/// # Errors
/// As [`count`].
pub(super) fn is_sound(
    view: &StateView<'_>,
    goes_on: impl FnMut() -> bool,
) -> Result<Option<bool>, StorageError> {
    // Both are of the same moment.
    let Some(row) = view.get(&HASH_KEY)? else { return Ok(Some(true)) };
    let Ok(kept) = codec::decode::<KeptHash>(&HASH_KEY, &row.into()) else { return Ok(Some(false)) };
    Ok(count(view, goes_on)?.map(|recount| recount.equals(kept.hash)))
}

/// What a node says of its state to another one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Said {
    /// As [`KeptHash::begun`].
    pub(super) begun: u64,
    /// What those whose hashes began where its own did can compare.
    pub(super) testimony: Testimony,
}

impl Encoded for Said {
    const KIND: Kind = Kind { what: "state hash report", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        let Self { begun, testimony: Testimony { is_damaged, hashes } } = self;
        out.put_u64_le(*begun);
        out.put_u8(u8::from(*is_damaged));
        for (index, StateHash { rows, written }) in hashes {
            [index, rows, written].iter().for_each(|number| out.put_u64_le(**number));
        }
    }

    fn read(input: &mut Reader) -> Result<Self, Malformed> {
        let mut rest = input.rest();
        let begun = rest.try_get_u64_le().map_err(|_| Malformed)?;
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
            if REGULAR_MAX + LATEST_MAX < testimony.hashes.len() {
                return Err(Malformed);
            }
        }
        Ok(Self { begun, testimony })
    }
}

/// What is known of the present state.
#[derive(Debug, Default)]
struct Account {
    /// Counts the states that the node has had: what was found out about one must not fall on the next.
    generation: u64,
    begun: u64,
    /// Whether its rows are not those that were written.
    is_damaged: bool,
    regular: VecDeque<(u64, StateHash)>,
    latest: VecDeque<(u64, StateHash)>,
}

impl Account {
    fn note(&mut self, index: u64, hash: StateHash) {
        let lines = [(&mut self.latest, LATEST_MAX, true), (&mut self.regular, REGULAR_MAX, is_mark(index))];
        for (line, length_max, belongs) in lines {
            if belongs {
                line.push_back((index, hash));
            }
            if length_max < line.len() {
                line.pop_front();
            }
        }
    }
}

/// Shared by the state machine and by all who must know whether its state is right.
pub(super) struct Witness {
    state: StateHandle,
    account: Mutex<Account>,
    withdrawn: watch::Sender<bool>,
}

impl Witness {
    /// The witness of a state machine that is about to be loaded.
    pub(super) fn new(state: StateHandle) -> Self {
        Self { state, account: Mutex::default(), withdrawn: watch::Sender::new(false) }
    }

    fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the state, because another one is about to take its place. What is found out between this and
    /// [`Self::begin`] falls on neither.
    pub(super) fn forget(&self) {
        let mut account = self.account();
        *account = Account { generation: account.generation + 1, ..Account::default() };
    }

    /// Begins with a state that has taken its place.
    pub(super) fn begin(
        &self,
        state: &StateDb,
        applied: Option<u64>,
        kept: KeptHash,
    ) -> Result<(), StorageError> {
        let is_wrong = state.get(&WRONG_KEY)?.is_some();
        let mut account = self.account();
        account.generation += 1;
        account.begun = kept.begun;
        if let Some(index) = applied {
            account.note(index, kept.hash);
        }
        self.withdrawn.send_replace(is_wrong);
        Ok(())
    }

    /// Notes the hash after a batch that ended with this entry.
    pub(super) fn note(&self, index: u64, kept: KeptHash) {
        self.account().note(index, kept.hash);
    }

    /// What the node says of its state, and of which of its states.
    pub(super) fn says(&self) -> (u64, Said) {
        let account = self.account();
        let hashes = account.regular.iter().chain(&account.latest).copied().collect();
        let testimony = Testimony { is_damaged: account.is_damaged, hashes };
        (account.generation, Said { begun: account.begun, testimony })
    }

    /// The present state, and which of the node's states it is.
    pub(super) fn present(&self) -> (u64, Arc<StateDb>) {
        let account = self.account();
        (account.generation, self.state.current())
    }

    /// The rows of this state are not those that were written. Whether that is news.
    pub(super) fn doubt(&self, generation: u64) -> bool {
        let mut account = self.account();
        account.generation == generation && !std::mem::replace(&mut account.is_damaged, true)
    }

    /// Takes the node out of service until it has another state than this one, which was proved wrong. Whether it was in
    /// service. Blocks.
    ///
    /// # Errors
    /// When the database fails.
    pub(super) fn withdraw(&self, generation: u64) -> Result<bool, StorageError> {
        let state = {
            // No other state can take the place of this one before the lock is free: it would bear the verdict.
            let account = self.account();
            if account.generation != generation || self.is_withdrawn() {
                return Ok(false);
            }
            let state = self.state.current();
            state.write([(WRONG_KEY, Some(WRONG.seal(&WRONG_KEY, |_| {})))])?;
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
mod witness_test;
