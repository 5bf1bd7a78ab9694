//! A lock set is suspended while one of its locks is closed for maintenance.
//!
//! That can last for weeks, and must not close its other locks too. So the set keeps its place in every queue, but grants
//! and deadlock checks ignore it at those other locks. A minimum hold suspends nothing: jobs that take turns at closing two
//! locks would starve a set of both.

use std::collections::BTreeMap;

use crate::LockName;
use crate::domain::earlier;
use crate::domain::entry::Entry;
use crate::domain::locks::claim::Claim;
use crate::domain::{ClaimRef, EndReason, Fault, LockMode, LockRef, Tables};

/// The results of earlier lookups, which are valid until a maintenance hold begins or ends. A set is met in up to 64 queues,
/// and the sets in one queue often have the same locks.
#[derive(Debug, Default)]
pub(super) struct Suspensions {
    locks: BTreeMap<LockRef, bool>,
    sets: BTreeMap<ClaimRef, bool>,
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Returns whether a lock suspends the sets that wait for it.
    pub(super) fn suspends_sets(&self, lock: &LockRef) -> Result<bool, Fault> {
        Ok(self.may_suspend() && self.has_maintenance(lock)?)
    }

    fn may_suspend(&self) -> bool {
        !earlier::suspends_no_sets(self.meta.level) && self.meta.counters.lock_delays > 0
    }

    /// Returns whether a queued claim is part of a suspended set.
    pub(super) fn is_suspended(
        &self,
        claim_ref: &ClaimRef,
        claim: &Claim,
        known: &mut Suspensions,
    ) -> Result<bool, Fault> {
        if !self.may_suspend() || !claim.target.is_part() {
            return Ok(false);
        }
        let set_ref = claim_ref.of_lock(&LockName::lock_sets());
        if let Some(is_suspended) = known.sets.get(&set_ref) {
            return Ok(*is_suspended);
        }
        let is_suspended = self.any_suspends(self.locks_of_set(claim_ref, claim)?, known)?;
        known.sets.insert(set_ref, is_suspended);
        Ok(is_suspended)
    }

    pub(super) fn any_suspends(
        &self,
        locks: impl IntoIterator<Item = LockRef>,
        known: &mut Suspensions,
    ) -> Result<bool, Fault> {
        for lock in locks {
            if self.is_maintained(&lock, known)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the locks in whose queues a set counts: those that suspend it, or else all.
    pub(super) fn awaited_parts(
        &self,
        parts: BTreeMap<LockRef, LockMode>,
        known: &mut Suspensions,
    ) -> Result<BTreeMap<LockRef, LockMode>, Fault> {
        let mut closed = BTreeMap::new();
        for (lock, mode) in &parts {
            if self.is_maintained(lock, known)? {
                closed.insert(lock.clone(), *mode);
            }
        }
        Ok(if closed.is_empty() { parts } else { closed })
    }

    fn is_maintained(&self, lock: &LockRef, known: &mut Suspensions) -> Result<bool, Fault> {
        if let Some(suspends) = known.locks.get(lock) {
            return Ok(*suspends);
        }
        let suspends = self.suspends_sets(lock)?;
        known.locks.insert(lock.clone(), suspends);
        Ok(suspends)
    }

    /// Has the entry settle the other locks of the sets that wait for a lock whose maintenance has just begun.
    pub(super) fn suspend_sets(&mut self, lock: &LockRef) -> Result<(), Fault> {
        if self.suspends_sets(lock)? {
            for waiter in self.waiters(lock)? {
                self.unsettled.extend(self.locks_of_set(&waiter.claim_ref, &waiter.claim)?);
            }
        }
        Ok(())
    }

    /// Checks the sets that wait for a lock whose maintenance has just ended, before any is granted. A set that now closes a
    /// cycle leaves its queues, and its client can queue it again.
    pub(super) fn resume_sets(&mut self, lock: &LockRef) -> Result<(), Fault> {
        let mut known = Suspensions::default();
        let mut sets = Vec::new();
        for waiter in self.waiters(lock)? {
            if waiter.claim.target.is_part()
                && !self.is_suspended(&waiter.claim_ref, &waiter.claim, &mut known)?
            {
                sets.push(self.set_of(&waiter.claim_ref)?);
            }
        }
        for (set_ref, set) in self.deadlocked_sets(sets)? {
            let revision = self.take_next_revision();
            self.end_claim(&set_ref, &set, EndReason::LeftQueue, revision)?;
        }
        Ok(())
    }

    /// Returns all locks of the set that a claim is part of, and none for a single claim.
    fn locks_of_set(&self, claim_ref: &ClaimRef, claim: &Claim) -> Result<Vec<LockRef>, Fault> {
        if !claim.target.is_part() {
            return Ok(Vec::new());
        }
        let (set_ref, set) = self.set_of(claim_ref)?;
        Ok(set.locks(&set_ref)?.keys().map(|name| set_ref.of_lock(name).lock).collect())
    }
}
