//! Whose turn it is at a lock: that of the first waiter that is not part of a suspended lock set.

use crate::domain::entry::Entry;
use crate::domain::locks::claim::{Claim, ClaimTarget};
use crate::domain::locks::lock::{Lock, PositionRow};
use crate::domain::locks::suspension::Suspensions;
use crate::domain::tables::key::KeyReader;
use crate::domain::tables::{key, record};
use crate::domain::{ClaimRef, Fault, LockMode, LockRef, Table, Tables};
use crate::limits::PASSED_SETS_MAX;

/// A claim in a queue.
#[derive(Debug)]
pub(super) struct QueuedClaim {
    pub(super) claim_ref: ClaimRef,
    /// Its row.
    pub(super) claim: Claim,
    /// The key of its queue row.
    pub(super) place: Vec<u8>,
}

/// The progress of a search in one queue. It stays valid while the waiters that it finds are granted.
#[derive(Debug, Default)]
pub(super) struct QueueSearch {
    /// The number of suspended sets that it has passed.
    passed: u64,
    /// The queue row of the last waiter that it has seen.
    last_place: Option<Vec<u8>>,
}

impl QueuedClaim {
    /// Treats a part of a set as a single claim, for a seeded bug.
    pub(super) fn alone(mut self) -> Self {
        self.claim.target = ClaimTarget::Lock(self.claim.target.mode());
        self
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Returns whether a new claim is granted immediately.
    pub(super) fn admits_at_once(
        &self,
        lock_ref: &LockRef,
        lock: &Lock,
        mode: LockMode,
        known: &mut Suspensions,
    ) -> Result<bool, Fault> {
        if !lock.admits(mode) {
            return Ok(false);
        }
        // A claim that fits still waits for its turn. Otherwise readers could starve a writer.
        Ok(lock.queued == 0
            || self.next_waiter(lock_ref, &mut lock.clone(), &mut QueueSearch::default(), known)?.is_none())
    }

    /// Returns the waiter whose turn it is, and advances `queue_from`. The caller writes the lock's row.
    pub(super) fn next_waiter(
        &self,
        lock_ref: &LockRef,
        lock: &mut Lock,
        search: &mut QueueSearch,
        known: &mut Suspensions,
    ) -> Result<Option<QueuedClaim>, Fault> {
        while search.passed < lock.queued {
            let waiter = match search.last_place.take() {
                Some(place) if search.passed > 0 => {
                    self.first_in(lock_ref, &lock.queue_range(lock_ref).after(place))?
                }
                Some(_) | None => self.head(lock_ref, lock)?,
            };
            search.last_place = Some(waiter.place.clone());
            if search.passed == PASSED_SETS_MAX
                || !self.is_suspended(&waiter.claim_ref, &waiter.claim, known)?
            {
                return Ok(Some(waiter));
            }
            search.passed += 1;
        }
        Ok(None)
    }

    /// Returns the head of a non-empty queue, and advances `queue_from` to it.
    fn head(&self, lock_ref: &LockRef, lock: &mut Lock) -> Result<QueuedClaim, Fault> {
        let range = lock.queue_range(lock_ref);
        let head = self.first_in(lock_ref, &range)?;
        let mut reader = KeyReader::new(Table::Queue, &head.place);
        reader.lock()?;
        lock.queue_from = reader.revision()?;
        if self.bugs().fifo_by_arrival
            && let Some(last) = self.rows.range_back(Table::Queue, range.from(), range.to(), 1)?.pop()
        {
            return self.queued_claim(lock_ref, last);
        }
        Ok(head)
    }

    /// Returns the whole queue of a lock.
    pub(super) fn waiters(&self, lock_ref: &LockRef) -> Result<Vec<QueuedClaim>, Fault> {
        let lock = self.used_lock(lock_ref)?;
        let mut range = lock.queue_range(lock_ref);
        let mut waiters = Vec::new();
        for _ in 0..lock.queued {
            let waiter = self.first_in(lock_ref, &range)?;
            range = range.after(waiter.place.clone());
            waiters.push(waiter);
        }
        Ok(waiters)
    }

    fn first_in(&self, lock_ref: &LockRef, range: &key::KeyRange) -> Result<QueuedClaim, Fault> {
        let Some(row) = record::rows(self.rows, Table::Queue, range, 1)?.pop() else {
            let what = "its waiter count includes missing claims";
            return Err(Fault::damaged(Table::Lock, &key::lock(lock_ref), what));
        };
        self.queued_claim(lock_ref, row)
    }

    fn queued_claim(
        &self,
        lock_ref: &LockRef,
        (place, value): (Vec<u8>, Vec<u8>),
    ) -> Result<QueuedClaim, Fault> {
        let PositionRow { claim } = record::open(Table::Queue, &place, &value)?;
        let claim_ref = ClaimRef { lock: lock_ref.clone(), claim };
        let Some(claim) = self.claim(&claim_ref)? else {
            let key = key::claim(&claim_ref);
            return Err(Fault::damaged(Table::Claim, &key, "the claim is missing but is listed as a waiter"));
        };
        Ok(QueuedClaim { claim_ref, claim, place })
    }
}
