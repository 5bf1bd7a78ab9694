//! A lock set is suspended while one of its locks is closed for maintenance.
//!
//! That can last for weeks, and must not close its other locks too. So the set keeps its place in every queue, but grants
//! and deadlock checks ignore it. A minimum hold suspends nothing: jobs that take turns at closing two locks would starve a
//! set of both.

use std::collections::BTreeMap;

use crate::domain::entry::Entry;
use crate::domain::locks::claim::Claim;
use crate::domain::{ClaimRef, EndReason, Fault, Level, LockRef, Tables};

/// Whether each lock that was looked up is closed for maintenance. The sets in one queue often have the same locks.
pub(super) type Maintained = BTreeMap<LockRef, bool>;

impl<T: Tables> Entry<'_, '_, T> {
    /// Returns whether a lock suspends the sets that wait for it.
    pub(super) fn suspends_sets(&self, lock: &LockRef) -> Result<bool, Fault> {
        Ok(self.meta.level >= Level::SUSPENSION
            && self.meta.counters.lock_delays > 0
            && self.has_maintenance(lock)?)
    }

    /// Returns whether a queued claim is part of a suspended set.
    pub(super) fn is_suspended(
        &self,
        claim_ref: &ClaimRef,
        claim: &Claim,
        known: &mut Maintained,
    ) -> Result<bool, Fault> {
        for lock in self.locks_of_set(claim_ref, claim)? {
            let suspends = known.get(&lock).copied().map_or_else(|| self.suspends_sets(&lock), Ok)?;
            known.insert(lock, suspends);
            if suspends {
                return Ok(true);
            }
        }
        Ok(false)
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
        let mut known = Maintained::new();
        let mut parts = Vec::new();
        for waiter in self.waiters(lock)? {
            if waiter.claim.target.is_part()
                && !self.is_suspended(&waiter.claim_ref, &waiter.claim, &mut known)?
            {
                parts.push(waiter);
            }
        }
        let deadlocked = self.deadlocked_sessions(parts.iter().map(|part| &part.claim.session).collect())?;
        for part in parts.iter().filter(|part| deadlocked.contains(&part.claim.session)) {
            let revision = self.take_next_revision();
            self.end_claim(&part.claim_ref, &part.claim, EndReason::LeftQueue, revision)?;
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
