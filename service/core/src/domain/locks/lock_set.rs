//! Lock sets: several locks, acquired all or none.
//!
//! A set is a claim of its own (`ClaimRef::lock_set`) with one part for each lock: a claim with the
//! same id. It enters all queues at one revision and holds nothing until every part has its turn
//! and fits. All locks are then granted in one entry. Ending any part ends the whole
//! set.

use std::collections::{BTreeMap, BTreeSet};

use crate::domain::entry::Entry;
use crate::domain::locks::claim::{
    Claim, ClaimStatus, ClaimTarget, KnownClaim, check_kind, check_permits, known,
};
use crate::domain::locks::lock::{holders_of, position_of};
use crate::domain::locks::queue::{QueueSearch, QueuedClaim};
use crate::domain::locks::suspension::Suspensions;
use crate::domain::{
    AcquireSet, Change, ClaimRef, Fault, IfHeld, LockMode, Outcome, Rejection, Success, Table, Tables,
    tables::key,
};
use crate::limits::{HOLDERS_SHOWN_MAX, LOCK_SET_MAX};
use crate::{ClaimId, FencingToken, LockName, Revision};

impl Claim {
    /// Returns the own claim of a new set, or one of its parts.
    fn of_set(acquire: &AcquireSet, target: ClaimTarget, status: ClaimStatus) -> Self {
        let session = acquire.session.clone();
        let label = acquire.label.clone();
        Self { session, own_ttl_ms: None, target, label, status, holding: None }
    }

    /// Returns the locks of a set's own claim.
    pub(super) fn locks(&self, set_ref: &ClaimRef) -> Result<&BTreeMap<LockName, LockMode>, Fault> {
        let ClaimTarget::Set(locks) = &self.target else {
            return Err(Fault::damaged(Table::Claim, &key::claim(set_ref), "the claim is not a lock set"));
        };
        Ok(locks)
    }

    pub(super) fn is_set_asked_by(&self, acquire: &AcquireSet) -> bool {
        self.session == acquire.session
            && matches!(&self.target, ClaimTarget::Set(locks) if *locks == acquire.locks)
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Acquires all locks of a set or queues for all of them. If the set already exists, returns
    /// its status.
    pub(crate) fn acquire_set(
        &mut self,
        acquire: &AcquireSet,
        holding: Option<&BTreeSet<ClaimId>>,
    ) -> Result<Outcome, Fault> {
        let AcquireSet { namespace, claim, session, locks, if_held, label: _ } = acquire;
        if self.namespace(namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        if locks.is_empty() || locks.len() as u64 > LOCK_SET_MAX {
            return Ok(Err(Rejection::LockSetSize { max: LOCK_SET_MAX }));
        }
        if let Some(refusal) = locks.values().find_map(|mode| check_permits(*mode)) {
            return Ok(Err(refusal));
        }

        let set_ref = ClaimRef::lock_set(namespace.clone(), claim.clone());
        // A retry is recognized before the capacity checks, which its first attempt may have exhausted.
        match known(self.rows, &set_ref)? {
            Some(KnownClaim::Live(set)) if set.is_set_asked_by(acquire) => {
                if let Some(refusal) = self.update_holding(&set_ref, &set, holding)? {
                    return Ok(Err(refusal));
                }
                return self.status_of_set(&set_ref, &set, locks).map(Ok);
            }
            Some(KnownClaim::Live(_)) => return Ok(Err(Rejection::ClaimConflict)),
            Some(KnownClaim::Ended(ended)) => return Ok(Err(ended.refusal())),
            None => {}
        }
        if let Some(refusal) = self.check_ids_of_set(&set_ref, locks)? {
            return Ok(Err(refusal));
        }
        // The set's own claim counts besides its parts.
        if let Some(refusal) = self.check_owned(session, locks.len() as u64 + 1)? {
            return Ok(Err(refusal));
        }
        if let Some(refusal) = self.check_ids()? {
            return Ok(Err(refusal));
        }

        // Every lock is checked before any is changed, so that a rejection leaves no part behind.
        let mut known = Suspensions::default();
        let mut at_once = !self.joins_suspended(acquire, &set_ref)?;
        for (name, mode) in locks {
            let lock_ref = set_ref.of_lock(name).lock;
            let lock = self.lock(&lock_ref)?.unwrap_or_default();
            if let Some(refusal) = check_kind(name, &lock, *mode) {
                return Ok(Err(refusal));
            }
            if at_once && !self.admits_at_once(&lock_ref, &lock, *mode, &mut known)? {
                at_once = false;
                if matches!(if_held, IfHeld::Refuse) {
                    if let Some(rejection) = self.check_hold(&lock_ref, &lock)? {
                        return Ok(Err(rejection));
                    }
                    let now = self.meta.time;
                    let max = HOLDERS_SHOWN_MAX;
                    let holders = holders_of(self.rows, &lock_ref, &lock, now, max)?;
                    let queued = lock.queued;
                    let delay_remaining_ms = lock.delay_remaining_ms(self.meta.time);
                    let lock = name.clone();
                    return Ok(Err(Rejection::SetHeld { lock, holders, queued, delay_remaining_ms }));
                }
            }
            if let Some(refusal) = self.check_queue(&lock) {
                return Ok(Err(refusal));
            }
        }

        if at_once {
            return self.begin_set_held(acquire, &set_ref).map(Ok);
        }
        if let Some(refusal) = self.check_deadlock(session, &set_ref, locks, holding)? {
            return Ok(Err(refusal));
        }
        self.begin_set_queued(acquire, &set_ref, holding).map(Ok)
    }

    /// Returns whether a new set will wait for a maintenance hold, which saves it the search of its queues.
    fn joins_suspended(&self, acquire: &AcquireSet, set_ref: &ClaimRef) -> Result<bool, Fault> {
        let locks = acquire.locks.keys().map(|name| set_ref.of_lock(name).lock);
        Ok(matches!(acquire.if_held, IfHeld::Queue { .. })
            && self.any_suspends(locks, &mut Suspensions::default())?)
    }

    /// Returns a rejection if the set's id is live or has a tombstone on one of its locks.
    fn check_ids_of_set(
        &self,
        set_ref: &ClaimRef,
        locks: &BTreeMap<LockName, LockMode>,
    ) -> Result<Option<Rejection>, Fault> {
        for lock in locks.keys() {
            match known(self.rows, &set_ref.of_lock(lock))? {
                Some(KnownClaim::Live(_)) => return Ok(Some(Rejection::ClaimConflict)),
                Some(KnownClaim::Ended(ended)) => return Ok(Some(ended.refusal())),
                None => {}
            }
        }
        Ok(None)
    }

    fn begin_set_held(&mut self, acquire: &AcquireSet, set_ref: &ClaimRef) -> Result<Success, Fault> {
        let since = self.meta.time;
        let mut tokens = BTreeMap::new();
        let mut last = FencingToken::default();
        for (name, mode) in &acquire.locks {
            let part_ref = set_ref.of_lock(name);
            let token = FencingToken::of_grant(self.take_next_revision());
            let mut lock = self.lock(&part_ref.lock)?.unwrap_or_default();
            self.mark_in_use(&mut lock);
            self.hold(&part_ref, &mut lock, *mode, token);
            self.put_lock(&part_ref.lock, &lock);
            let part = Claim::of_set(acquire, ClaimTarget::Part(*mode), ClaimStatus::Held { token, since });
            self.add_claim(&part_ref, &part)?;
            let session = acquire.session.clone();
            let granted = Change::ClaimGranted { claim: part_ref, session, mode: *mode, token };
            self.emit(token.revision(), granted);
            tokens.insert(name.clone(), token);
            last = token;
        }

        let status = ClaimStatus::Held { token: last, since };
        self.add_claim(set_ref, &Claim::of_set(acquire, ClaimTarget::Set(acquire.locks.clone()), status))?;
        self.own_set(acquire, set_ref)?;
        let session = acquire.session.clone();
        let granted = Change::SetGranted { claim: set_ref.clone(), session: session.clone() };
        self.emit(last.revision(), granted);
        Ok(Success::SetHeld { tokens, session, granted: true })
    }

    fn begin_set_queued(
        &mut self,
        acquire: &AcquireSet,
        set_ref: &ClaimRef,
        holding: Option<&BTreeSet<ClaimId>>,
    ) -> Result<Success, Fault> {
        // All parts share one revision, so any two sets are in the same order in every queue that they share.
        let enqueued = self.take_revision();
        let since = self.meta.time;
        let (wait_ms, keep_waiting) = match acquire.if_held {
            IfHeld::Queue { wait_ms, keep_waiting } => (wait_ms, keep_waiting),
            IfHeld::Refuse => (0, false),
        };
        let mut positions = BTreeMap::new();
        for (name, mode) in &acquire.locks {
            let part_ref = set_ref.of_lock(name);
            let mut lock = self.lock(&part_ref.lock)?.unwrap_or_default();
            self.mark_in_use(&mut lock);
            positions.insert(name.clone(), lock.queued);
            self.enqueue(&part_ref, &mut lock, *mode, enqueued);
            self.put_lock(&part_ref.lock, &lock);
            // A part waits for as long as its set does.
            let wait_ms = 0;
            let keep_waiting = true;
            let status = ClaimStatus::Queued { enqueued, since, wait_ms, keep_waiting };
            self.add_claim(&part_ref, &Claim::of_set(acquire, ClaimTarget::Part(*mode), status))?;
            let session = acquire.session.clone();
            let claim = part_ref;
            let queued = Change::ClaimQueued { claim, session, mode: *mode, wait_ms, keep_waiting };
            self.emit(enqueued, queued);
        }

        let status = ClaimStatus::Queued { enqueued, since, wait_ms, keep_waiting };
        let set = Claim::of_set(acquire, ClaimTarget::Set(acquire.locks.clone()), status);
        self.add_claim(set_ref, &Claim { holding: holding.cloned(), ..set })?;
        self.own_set(acquire, set_ref)?;
        let claim = set_ref.clone();
        let session = acquire.session.clone();
        self.emit(enqueued, Change::SetQueued { claim, session: session.clone(), wait_ms, keep_waiting });
        Ok(Success::SetQueued { enqueued, session, positions, queued: true })
    }

    fn own_set(&mut self, acquire: &AcquireSet, set_ref: &ClaimRef) -> Result<(), Fault> {
        let id = &acquire.session;
        if let Some(mut session) = self.session(id)? {
            for lock in acquire.locks.keys() {
                self.own_claim(id, &mut session, &set_ref.of_lock(lock))?;
            }
            self.own_claim(id, &mut session, set_ref)?;
            self.put_session(id, &session);
        }
        Ok(())
    }

    /// Grants all locks of the set that `waiter` is part of, each at its own revision, if every part has its turn and fits.
    pub(super) fn grant_set(&mut self, waiter: &QueuedClaim, known: &mut Suspensions) -> Result<(), Fault> {
        let (set_ref, mut set) = self.set_of(&waiter.claim_ref)?;
        let mut parts = Vec::new();
        for (name, mode) in set.locks(&set_ref)? {
            let part_ref = set_ref.of_lock(name);
            let mut lock = self.used_lock(&part_ref.lock)?;
            let next = self.next_waiter(&part_ref.lock, &mut lock, &mut QueueSearch::default(), known)?;
            let Some(part) = next.filter(|next| {
                next.claim_ref == part_ref && next.claim.target.is_part() && lock.admits(*mode)
            }) else {
                return Ok(());
            };
            parts.push((lock, part));
        }

        // Only now that all parts fit is any granted. A set that held some locks while it waited could deadlock.
        let mut last = FencingToken::default();
        for (mut lock, part) in parts {
            let lock_ref = part.claim_ref.lock.clone();
            last = self.grant_waiter(&mut lock, part)?;
            self.put_lock(&lock_ref, &lock);
            self.unsettled.insert(lock_ref);
        }
        set.status = ClaimStatus::Held { token: last, since: self.meta.time };
        self.put_claim(&set_ref, &set);
        self.emit(last.revision(), Change::SetGranted { claim: set_ref, session: set.session });
        Ok(())
    }

    pub(crate) fn set_of(&self, part_ref: &ClaimRef) -> Result<(ClaimRef, Claim), Fault> {
        let set_ref = part_ref.of_lock(&LockName::lock_sets());
        match self.claim(&set_ref)? {
            Some(set) => Ok((set_ref, set)),
            None => Err(Fault::damaged(
                Table::Claim,
                &key::claim(&set_ref),
                "the lock set is missing but one of its claims exists",
            )),
        }
    }

    /// Reads a part of a live set.
    pub(crate) fn part(&self, part_ref: &ClaimRef) -> Result<Claim, Fault> {
        let missing = || {
            Fault::damaged(
                Table::Claim,
                &key::claim(part_ref),
                "the claim is missing but its lock set exists",
            )
        };
        self.claim(part_ref)?.ok_or_else(missing)
    }

    /// Returns the status of a live set for a repeated request.
    pub(crate) fn status_of_set(
        &self,
        set_ref: &ClaimRef,
        set: &Claim,
        locks: &BTreeMap<LockName, LockMode>,
    ) -> Result<Success, Fault> {
        let session = set.session.clone();
        match set.status {
            ClaimStatus::Held { .. } => {
                let mut tokens = BTreeMap::new();
                for name in locks.keys() {
                    let part_ref = set_ref.of_lock(name);
                    let ClaimStatus::Held { token, since: _ } = self.part(&part_ref)?.status else {
                        let key = key::claim(&part_ref);
                        return Err(Fault::damaged(
                            Table::Claim,
                            &key,
                            "the claim is queued but its lock set is held",
                        ));
                    };
                    tokens.insert(name.clone(), token);
                }
                Ok(Success::SetHeld { tokens, session, granted: false })
            }
            ClaimStatus::Queued { enqueued, .. } => {
                let positions = self.positions_of_set(set_ref, enqueued, locks)?;
                Ok(Success::SetQueued { enqueued, session, positions, queued: false })
            }
        }
    }

    fn positions_of_set(
        &self,
        set_ref: &ClaimRef,
        enqueued: Revision,
        locks: &BTreeMap<LockName, LockMode>,
    ) -> Result<BTreeMap<LockName, u64>, Fault> {
        let position = |name: &LockName| {
            let lock_ref = set_ref.of_lock(name).lock;
            position_of(self.rows, &lock_ref, &self.used_lock(&lock_ref)?, enqueued)
        };
        locks.keys().map(|name| Ok((name.clone(), position(name)?))).collect()
    }
}
