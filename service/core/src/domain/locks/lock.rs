//! Locks: their holders and queues, and the grants that follow when a holder leaves.
//!
//! ```text
//!            grant                     removal                settle
//!   free ───────────────▶ held ───────────────────▶ free ───────────────▶ held by the head of the queue,
//!    ▲                     │  lost, session has                         or idle: retained, then deleted
//!    │ due                 ▼  a lock delay
//!    └────────────────── closed (no grants)
//! ```
//!
//! A lock has a capacity in units, and every claim takes some (`LockKind::units`): an exclusive
//! claim all, a shared claim one of very many, and a semaphore claim its permits. The queue is
//! FIFO: no claim overtakes one that does not fit yet, so a stream of small claims never starves a
//! large one. A part of a lock set is granted only when every part of the set has its turn (`queue`)
//! and fits.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::locks::claim::{self, ClaimStatus};
use crate::domain::locks::holders::{Grant, Holders};
use crate::domain::locks::queue::{QueueSearch, QueuedClaim};
use crate::domain::locks::suspension::Suspensions;
use crate::domain::low_water_marks::Index;
use crate::domain::machine::OldestTimes;
use crate::domain::sessions::session::Session;
use crate::domain::sessions::tombstone::{Age, AgedItem};
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{
    Change, ClaimRef, Fault, Holder, LockKind, LockMode, LockRef, Table, Tables, tables::key, tables::record,
};
use crate::limits::{DUE_DELAYS_PER_ENTRY_MAX, PAGE_ROWS_MAX};
use crate::{ClaimId, FencingToken, LockName, LogTime, Revision};

/// A lock that is in use, or was a short while ago. A lock without a row is simply free.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lock {
    /// The newest grant. Invariant: at least every holder's token.
    pub(crate) last_token: FencingToken,
    /// The kind of the lock. Invariant: all its claims are of this kind; the default while it has
    /// none.
    pub(crate) kind: LockKind,
    /// Claims that hold it.
    pub(crate) holders: Holders,
    /// The units that the holders take. Invariant: their sum, at most the capacity of the kind.
    pub(crate) taken: u64,
    /// Number of waiters. Invariant: equals its queue rows, and the first waiter cannot be granted.
    pub(crate) queued: u64,
    /// The low-water mark of the queue, so that scans skip deleted rows. Invariant: no queue row is
    /// older.
    pub(crate) queue_from: Revision,
    /// The end of its lock delay and holds. Invariant: set exactly while the lock is in the index of running
    /// delays.
    pub(crate) delay_until: Option<LogTime>,
    /// The moment at which it became idle. Invariant: set exactly while it has no holders, waiters
    /// or lock delay.
    pub(crate) idle: Option<IdleSince>,
    /// Its position in the age index. The position stays while the lock is in use and is corrected
    /// only when it reaches the front, so a frequently used lock causes no index writes. Invariant:
    /// set while the lock is idle, and never later than `idle`.
    pub(crate) aged: Option<IdleSince>,
}

/// A moment at which a lock fell idle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct IdleSince {
    /// When it fell idle.
    pub(crate) time: LogTime,
    /// The store's revision then.
    pub(crate) revision: Revision,
}

/// The value of a queue or holder row. The key has the lock and the position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PositionRow {
    pub(crate) claim: ClaimId,
}

impl Lock {
    /// Returns whether a claim is compatible with the holders, and no lock delay or hold runs.
    pub(crate) const fn admits(&self, mode: LockMode) -> bool {
        self.delay_until.is_none() && self.taken.saturating_add(mode.units()) <= mode.kind().units()
    }

    /// Returns whether the lock is in use as a kind that does not allow this mode.
    pub(crate) fn is_of_another_kind(&self, mode: LockMode) -> bool {
        self.claims() != 0 && self.kind != mode.kind()
    }

    /// Returns whether the lock has no claims and no lock delay.
    pub(crate) const fn is_idle(&self) -> bool {
        self.claims() == 0 && self.delay_until.is_none()
    }

    /// Resets the kind once the last claim is gone.
    pub(crate) const fn forget_kind(&mut self) {
        if self.claims() == 0 {
            self.kind = LockKind::Exclusion;
        }
    }

    pub(crate) const fn claims(&self) -> u64 {
        self.holders.count() + self.queued
    }

    /// The rows of its queue.
    pub(crate) fn queue_range(&self, lock_ref: &LockRef) -> KeyRange {
        let first = key::queue(lock_ref, self.queue_from);
        KeyRange::prefix(key::lock_prefix(lock_ref)).starting_at(first)
    }

    /// Returns the mode in which the lock is held, with the permits of all holders summed; `None`
    /// without holders.
    pub(crate) fn mode_of(&self, holders: &[Holder]) -> Option<LockMode> {
        let first = holders.first()?;
        Some(match first.mode {
            LockMode::Permits { permits: _, of } => {
                LockMode::Permits { permits: u32::try_from(self.taken).unwrap_or(of), of }
            }
            mode @ (LockMode::Exclusive | LockMode::Shared) => mode,
        })
    }

    pub(crate) fn delay_remaining_ms(&self, now: LogTime) -> u64 {
        self.delay_until.map_or(0, |due| due.ms_since(now))
    }
}

/// Returns the first `limit` holders of a lock.
pub(crate) fn holders_of(
    tables: &impl Tables,
    lock_ref: &LockRef,
    lock: &Lock,
    now: LogTime,
    limit: usize,
) -> Result<Vec<Holder>, Fault> {
    let mut holders = Vec::new();
    for Grant { token, claim } in lock.holders.up_to(limit, tables, lock_ref)? {
        let claim_ref = ClaimRef { lock: lock_ref.clone(), claim };
        let Some(held) = claim::live(tables, &claim_ref)? else {
            let key = key::claim(&claim_ref);
            return Err(Fault::damaged(
                Table::Claim,
                &key,
                "the claim is missing but is listed as a lock holder",
            ));
        };
        let ClaimStatus::Held { token: _, since } = held.status else {
            let key = key::claim(&claim_ref);
            return Err(Fault::damaged(
                Table::Claim,
                &key,
                "the claim is marked as queued but is listed as a lock holder",
            ));
        };
        let session = record::read::<Session>(tables, Table::Session, &key::session(&held.session))?;
        holders.push(Holder {
            claim: claim_ref.claim.into(),
            session: held.session,
            session_name: session.map(|session| session.spec.name).unwrap_or_default(),
            mode: held.target.mode(),
            label: held.label,
            token,
            held_ms: now.ms_since(since),
        });
    }
    Ok(holders)
}

/// Returns the claim that holds a lock with exactly this token, if any.
pub(crate) fn holder_with_token(
    tables: &impl Tables,
    lock: &LockRef,
    token: FencingToken,
) -> Result<Option<ClaimId>, Fault> {
    match record::read::<Lock>(tables, Table::Lock, &key::lock(lock))? {
        Some(row) => row.holders.with_token(tables, lock, token),
        None => Ok(None),
    }
}

/// Returns the number of waiters ahead of the claim that was queued at `enqueued`.
pub(crate) fn position_of(
    tables: &impl Tables,
    lock_ref: &LockRef,
    lock: &Lock,
    enqueued: Revision,
) -> Result<u64, Fault> {
    let own = key::queue(lock_ref, enqueued);
    let mut range = lock.queue_range(lock_ref).up_to(own.clone());
    let mut before = 0;
    loop {
        let rows = record::rows(tables, Table::Queue, &range, PAGE_ROWS_MAX)?;
        before += rows.iter().filter(|(key, _)| *key != own).count() as u64;
        match rows.last() {
            Some((key, _)) if *key != own => range = range.after(key.clone()),
            Some(_) | None => return Ok(before),
        }
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn lock(&self, lock: &LockRef) -> Result<Option<Lock>, Fault> {
        self.rows.read(Table::Lock, &key::lock(lock))
    }

    /// The lock of a claim that exists, or of a running delay.
    pub(crate) fn used_lock(&self, lock: &LockRef) -> Result<Lock, Fault> {
        let missing =
            || Fault::damaged(Table::Lock, &key::lock(lock), "the lock is missing but is still in use");
        self.lock(lock)?.ok_or_else(missing)
    }

    pub(crate) fn put_lock(&mut self, lock_ref: &LockRef, lock: &Lock) {
        self.rows.put(Table::Lock, key::lock(lock_ref), lock);
    }

    /// Marks a lock as in use. The age index is corrected when the lock reaches its front.
    pub(crate) fn mark_in_use(&mut self, lock: &mut Lock) {
        if lock.idle.take().is_some() {
            self.meta.counters.idle_locks -= 1;
        }
    }

    /// Marks a lock as idle if it is. The caller writes its row.
    pub(crate) fn mark_if_idle(&mut self, lock_ref: &LockRef, lock: &mut Lock) {
        if !lock.is_idle() || lock.idle.is_some() {
            return;
        }
        let time = self.meta.time;
        let revision = self.meta.revision;
        lock.idle = Some(IdleSince { time, revision });
        self.meta.counters.idle_locks += 1;
        if lock.aged.is_none() {
            lock.aged = lock.idle;
            self.age(revision, AgedItem::Lock(lock_ref.clone()));
        }
    }

    /// Deletes the lock at the front of the age index, or re-indexes it if it was used since it was
    /// indexed.
    pub(crate) fn drop_idle_lock(&mut self, age: &Age) -> Result<(), Fault> {
        let place = IdleSince { time: age.time, revision: age.revision };
        let key = age.key();
        let AgedItem::Lock(lock_ref) = &age.aged else {
            return Err(Fault::damaged(Table::Age, &key, "the age index entry is not for an idle lock"));
        };
        let Some(mut lock) = self.lock(lock_ref)?.filter(|lock| lock.aged == Some(place)) else {
            return Err(Fault::damaged(Table::Age, &key, "the age index entry does not match its lock"));
        };
        self.rows.delete(Table::Age, key);
        if lock.idle == Some(place) {
            self.rows.delete(Table::Lock, key::lock(lock_ref));
            self.meta.counters.idle_locks -= 1;
            return Ok(());
        }
        lock.aged = lock.idle;
        if let Some(IdleSince { time, revision }) = lock.aged {
            let aged = AgedItem::Lock(lock_ref.clone());
            self.rows.put(Table::Age, Age { time, revision, aged }.key(), &());
        }
        self.put_lock(lock_ref, &lock);
        Ok(())
    }

    /// Closes a lock until a time, or opens it. The caller writes its row.
    pub(super) fn close_until(
        &mut self,
        lock_ref: &LockRef,
        lock: &mut Lock,
        until: Option<LogTime>,
    ) -> Result<(), Fault> {
        if lock.delay_until == until {
            return Ok(());
        }
        if let Some(running) = std::mem::replace(&mut lock.delay_until, until) {
            self.rows.delete(Table::LockDelay, key::lock_delay(running, lock_ref));
        } else {
            self.update_namespace(&lock_ref.namespace, |namespace| namespace.lock_delays += 1)?;
            self.meta.counters.lock_delays += 1;
        }
        if let Some(due) = until {
            self.rows.put(Table::LockDelay, key::lock_delay(due, lock_ref), &());
            self.oldest.lock_delay = self.oldest.lock_delay.min(due);
        } else {
            self.update_namespace(&lock_ref.namespace, |namespace| namespace.lock_delays -= 1)?;
            self.meta.counters.lock_delays -= 1;
            self.forget_holds(lock_ref)?;
        }
        Ok(())
    }

    /// Ends the lock delays and holds that are due, most overdue first.
    pub(crate) fn end_due_lock_delays(&mut self) -> Result<(), Fault> {
        if self.meta.counters.lock_delays == 0 || self.meta.time < self.oldest.lock_delay {
            return Ok(());
        }
        // One extra row shows when the next delay is due.
        let limit = DUE_DELAYS_PER_ENTRY_MAX + 1;
        let rows = self.rows.oldest(Index::LockDelays, limit)?;
        // A grant below may start a minimum hold, which these rows lack. It lowers the bound too.
        self.oldest.lock_delay = OldestTimes::NEVER;
        for (at, (key, value)) in rows.into_iter().enumerate() {
            record::open::<()>(Table::LockDelay, &key, &value)?;
            let mut reader = KeyReader::new(Table::LockDelay, &key);
            let due = reader.time()?;
            let lock_ref = reader.last_lock()?;
            if self.meta.time < due || at >= DUE_DELAYS_PER_ENTRY_MAX {
                self.oldest.lock_delay = self.oldest.lock_delay.min(due);
                return Ok(());
            }
            let mut lock = self.used_lock(&lock_ref)?;
            let had_suspended = self.suspends_sets(&lock_ref)?;
            self.close_until(&lock_ref, &mut lock, None)?;
            self.put_lock(&lock_ref, &lock);
            if had_suspended {
                self.resume_sets(&lock_ref)?;
            }
            self.unsettled.insert(lock_ref);
            self.settle_locks()?;
        }
        Ok(())
    }

    /// Grants as many waiters as possible on each changed lock, in the order of (namespace, lock).
    /// Granting a set may put other claims at the head of its locks' queues, so those locks are
    /// checked again.
    pub(crate) fn settle_locks(&mut self) -> Result<(), Fault> {
        let mut known = Suspensions::default();
        let mut tried = BTreeSet::new();
        while let Some(lock_ref) = self.unsettled.pop_first() {
            let Some(part) = self.grant_single_claims(&lock_ref, &mut known)? else { continue };
            // Each of its locks leads to the same set, for which nothing has changed unless a grant has taken a revision.
            if tried.insert((part.claim_ref.of_lock(&LockName::lock_sets()), self.meta.revision)) {
                self.grant_set(&part, &mut known)?;
            }
        }
        Ok(())
    }

    /// Grants the waiters of a lock up to the first that does not fit, or is part of a set. Returns that part if it fits.
    fn grant_single_claims(
        &mut self,
        lock_ref: &LockRef,
        known: &mut Suspensions,
    ) -> Result<Option<QueuedClaim>, Fault> {
        let mut lock = self.used_lock(lock_ref)?;
        let mut search = QueueSearch::default();
        while lock.delay_until.is_none()
            && let Some(next) = self.next_waiter(lock_ref, &mut lock, &mut search, known)?
            && lock.admits(next.claim.target.mode())
        {
            let next = if self.bugs().set_piecemeal { next.alone() } else { next };
            if next.claim.target.is_part() {
                self.put_lock(lock_ref, &lock);
                return Ok(Some(next));
            }
            self.grant_waiter(&mut lock, next)?;
        }
        self.mark_if_idle(lock_ref, &mut lock);
        self.put_lock(lock_ref, &lock);
        Ok(None)
    }

    /// Grants a waiter whose turn it is, at a revision of its own; the caller puts the lock's row.
    pub(super) fn grant_waiter(
        &mut self,
        lock: &mut Lock,
        waiter: QueuedClaim,
    ) -> Result<FencingToken, Fault> {
        let QueuedClaim { claim_ref, mut claim, place } = waiter;
        let token = FencingToken::of_grant(self.take_next_revision());
        self.rows.delete(Table::Queue, place);
        lock.queued -= 1;
        let mode = claim.target.mode();
        self.hold(&claim_ref, lock, mode, token);
        claim.status = ClaimStatus::Held { token, since: self.meta.time };
        self.put_claim(&claim_ref, &claim);
        // The hold starts in the entry of the grant, so it is in force even if the holder fails at once.
        if let Some(min_hold_ms) = self.take_queued_hold(&claim_ref)? {
            self.begin_minimum_hold(&claim_ref, &claim, lock, min_hold_ms)?;
        }
        let granted = Change::ClaimGranted { claim: claim_ref, session: claim.session, mode, token };
        self.emit(token.revision(), granted);
        Ok(token)
    }

    /// Makes a claim a holder; the caller puts the lock's and the claim's rows.
    pub(crate) fn hold(&mut self, claim: &ClaimRef, lock: &mut Lock, mode: LockMode, token: FencingToken) {
        lock.kind = mode.kind();
        lock.taken += mode.units();
        lock.last_token = token;
        lock.holders.add(self.rows, &claim.lock, Grant { token, claim: claim.claim.clone() });
    }

    /// Puts a claim at the end of a queue; the caller puts the lock's and the claim's rows.
    pub(crate) fn enqueue(&mut self, claim: &ClaimRef, lock: &mut Lock, mode: LockMode, enqueued: Revision) {
        lock.kind = mode.kind();
        if lock.queued == 0 {
            lock.queue_from = enqueued;
        }
        lock.queued += 1;
        let place = PositionRow { claim: claim.claim.clone() };
        self.rows.put(Table::Queue, key::queue(&claim.lock, enqueued), &place);
    }
}
