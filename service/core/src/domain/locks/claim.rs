//! Claims: a client's request to hold a lock, from acquisition or queueing to its end.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use crate::domain::entry::Entry;
use crate::domain::locks::lock::{Lock, holder_with_token, holders_of, position_of};
use crate::domain::locks::suspension::Suspensions;
use crate::domain::sessions::session::Session;
use crate::domain::sessions::tombstone::ClaimTombstone;
use crate::domain::{
    Acquire, Change, ClaimOwner, ClaimRef, EndReason, Fault, IfHeld, LockMode, LockRef, Outcome, Rejection,
    Success, Table, Tables, WaitRef, tables::key, tables::record,
};
use crate::limits::{HOLDERS_SHOWN_MAX, SESSION_OWNED_MAX};
use crate::{ClaimId, FencingToken, LockName, LogTime, Revision, SessionId};

/// The row of a claim id. An id is used once: first by a live claim, then by its tombstone. The
/// type parameters allow borrowed parts for writing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum KnownClaim<C = Claim, E = ClaimTombstone> {
    /// The claim is held or queued.
    Live(C),
    Ended(E),
}

/// A live claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) session: SessionId,
    /// The requested TTL, if the claim created its own session.
    pub(crate) own_ttl_ms: Option<u64>,
    /// The lock or locks that it claims.
    pub(crate) target: ClaimTarget,
    /// A human-readable label.
    pub(crate) label: String,
    /// Whether it is held or queued.
    pub(crate) status: ClaimStatus,
    /// The claims of its session that are not released while it waits; `None` means all. A set has it in its own claim.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "record::appended")]
    pub(crate) holding: Option<BTreeSet<ClaimId>>,
}

/// The lock or locks that a claim is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ClaimTarget {
    /// A single lock.
    Lock(LockMode),
    /// A single lock, as part of the lock set with the same id. It is created, granted and ended
    /// with the set.
    Part(LockMode),
    /// A lock set. It has a part for each lock, and is itself in no queue or list of holders.
    Set(BTreeMap<LockName, LockMode>),
}

impl ClaimTarget {
    /// Returns the lock mode. A set's own claim has no lock, and is never reached through a lock's
    /// holders or queue.
    pub(crate) const fn mode(&self) -> LockMode {
        match self {
            Self::Lock(mode) | Self::Part(mode) => *mode,
            Self::Set(_) => LockMode::Exclusive,
        }
    }

    pub(crate) const fn is_part(&self) -> bool {
        matches!(self, Self::Part(_))
    }
}

/// The status of a live claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ClaimStatus {
    /// It holds its lock.
    Held {
        /// The grant's token.
        token: FencingToken,
        /// When it was granted.
        since: LogTime,
    },
    /// It waits.
    Queued {
        /// The revision that queued it.
        enqueued: Revision,
        /// When it was queued.
        since: LogTime,
        /// How long a request waits for it, in milliseconds.
        wait_ms: u64,
        /// Whether it stays queued while no request is waiting.
        keep_waiting: bool,
    },
}

impl Claim {
    pub(super) fn is_asked_by(&self, acquire: &Acquire) -> bool {
        let same_owner = match &acquire.owner {
            ClaimOwner::Session(id) => self.own_ttl_ms.is_none() && self.session == *id,
            ClaimOwner::OwnSession { ttl_ms } => self.own_ttl_ms == Some(*ttl_ms),
        };
        same_owner && self.target == ClaimTarget::Lock(acquire.mode)
    }
}

/// Reads the live claim or the tombstone of an id.
pub(crate) fn known(tables: &impl Tables, claim: &ClaimRef) -> Result<Option<KnownClaim>, Fault> {
    record::read(tables, Table::Claim, &key::claim(claim))
}

/// Reads a claim if it is live.
pub(crate) fn live(tables: &impl Tables, claim: &ClaimRef) -> Result<Option<Claim>, Fault> {
    Ok(match known(tables, claim)? {
        Some(KnownClaim::Live(claim)) => Some(claim),
        Some(KnownClaim::Ended(_)) | None => None,
    })
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn claim(&self, claim: &ClaimRef) -> Result<Option<Claim>, Fault> {
        live(self.rows, claim)
    }

    pub(crate) fn put_claim(&mut self, claim_ref: &ClaimRef, claim: &Claim) {
        let row: KnownClaim<&Claim, &ClaimTombstone> = KnownClaim::Live(claim);
        self.rows.put(Table::Claim, key::claim(claim_ref), &row);
    }

    /// Acquires a lock or queues for it. If the claim already exists, returns its status.
    pub(crate) fn acquire(
        &mut self,
        acquire: &Acquire,
        holding: Option<&BTreeSet<ClaimId>>,
    ) -> Result<Outcome, Fault> {
        let Acquire { claim: claim_ref, owner, mode, if_held, label: _ } = acquire;
        if self.namespace(&claim_ref.lock.namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        if let Some(refusal) = check_permits(*mode) {
            return Ok(Err(refusal));
        }

        // A retry is recognized before the limits are checked, so that a full queue or session cannot hide its grant.
        match known(self.rows, claim_ref)? {
            Some(KnownClaim::Live(claim)) if claim.is_asked_by(acquire) => {
                if let Some(refusal) = self.update_holding(claim_ref, &claim, holding)? {
                    return Ok(Err(refusal));
                }
                return self.status(claim_ref, claim).map(Ok);
            }
            Some(KnownClaim::Live(_)) => return Ok(Err(Rejection::ClaimConflict)),
            Some(KnownClaim::Ended(ended)) => return Ok(Err(ended.refusal())),
            None => {}
        }
        if let Some(refusal) = self.check_owner(owner)? {
            return Ok(Err(refusal));
        }
        if let Some(refusal) = self.check_ids()? {
            return Ok(Err(refusal));
        }

        let lock = self.lock(&claim_ref.lock)?.unwrap_or_default();
        if let Some(refusal) = check_kind(&claim_ref.lock.lock, &lock, *mode) {
            return Ok(Err(refusal));
        }
        let at_once = self.admits_at_once(&claim_ref.lock, &lock, *mode, &mut Suspensions::default())?;
        let at_once = at_once || self.bugs().queue_passed && lock.admits(*mode);
        let wait = match if_held {
            IfHeld::Refuse if !at_once => {
                if let Some(rejection) = self.check_hold(&claim_ref.lock, &lock)? {
                    return Ok(Err(rejection));
                }
                let now = self.meta.time;
                let max = HOLDERS_SHOWN_MAX;
                let holders = holders_of(self.rows, &claim_ref.lock, &lock, now, max)?;
                let queued = lock.queued;
                let delay_remaining_ms = lock.delay_remaining_ms(self.meta.time);
                return Ok(Err(Rejection::LockHeld { holders, queued, delay_remaining_ms }));
            }
            IfHeld::Refuse => (0, false),
            IfHeld::Queue { wait_ms, keep_waiting } => (*wait_ms, *keep_waiting),
        };
        if let Some(refusal) = self.check_queue(&lock) {
            return Ok(Err(refusal));
        }

        if at_once {
            return self.begin_held(acquire, lock).map(Ok);
        }
        // A session that this claim creates owns nothing yet, so it cannot close a cycle.
        if let ClaimOwner::Session(session) = owner {
            let wanted = BTreeMap::from([(claim_ref.lock.lock.clone(), *mode)]);
            if let Some(refusal) = self.check_deadlock(session, claim_ref, &wanted, holding)? {
                return Ok(Err(refusal));
            }
        }
        self.begin_queued(acquire, lock, wait, holding).map(Ok)
    }

    /// Returns a rejection if the lock has the maximum number of claims.
    pub(crate) fn check_queue(&self, lock: &Lock) -> Option<Rejection> {
        let max = self.meta.settings.queue_max;
        (max.max(1) <= lock.claims()).then_some(Rejection::QueueFull { max })
    }

    /// Returns a rejection if the owner may not have another claim.
    fn check_owner(&self, owner: &ClaimOwner) -> Result<Option<Rejection>, Fault> {
        match owner {
            ClaimOwner::OwnSession { ttl_ms } => {
                Ok(self.check_new_session(&crate::domain::SessionSpec::with_ttl(*ttl_ms)))
            }
            ClaimOwner::Session(id) => self.check_owned(id, 1),
        }
    }

    /// Returns a rejection if the session is not live or may not own `more` further items.
    pub(crate) fn check_owned(&self, id: &SessionId, more: u64) -> Result<Option<Rejection>, Fault> {
        if let Some(session) = self.session(id)? {
            if id.owns_only_keys() {
                return Ok(Some(Rejection::LeaseCannotClaim));
            }
            let max = SESSION_OWNED_MAX;
            return Ok((max < session.owned + more).then_some(Rejection::SessionOwnsTooMuch { max }));
        }
        if self.bugs().session_check_dropped {
            return Ok(None);
        }
        self.check_dead_session(id).map(Some)
    }

    /// Creates a claim that is granted immediately. It shares its revision with the session that it
    /// creates, if any.
    fn begin_held(&mut self, acquire: &Acquire, mut lock: Lock) -> Result<Success, Fault> {
        let revision = self.take_revision();
        // Tokens are revisions, so they keep growing even after the row of an idle lock was deleted.
        let token = FencingToken::of_grant(revision);
        self.mark_in_use(&mut lock);
        self.hold(&acquire.claim, &mut lock, acquire.mode, token);
        let status = ClaimStatus::Held { token, since: self.meta.time };
        let session = self.begin(acquire, &lock, status, revision, None)?;
        let claim = acquire.claim.clone();
        let mode = acquire.mode;
        let granted = Change::ClaimGranted { claim, session: session.clone(), mode, token };
        self.emit(revision, granted);
        Ok(Success::Held { token, session, granted: true })
    }

    fn begin_queued(
        &mut self,
        acquire: &Acquire,
        mut lock: Lock,
        (wait_ms, keep_waiting): (u64, bool),
        holding: Option<&BTreeSet<ClaimId>>,
    ) -> Result<Success, Fault> {
        let enqueued = self.take_revision();
        let lock_ref = &acquire.claim.lock;
        let now = self.meta.time;
        let holders = holders_of(self.rows, lock_ref, &lock, now, HOLDERS_SHOWN_MAX)?;
        let position = lock.queued;
        self.enqueue(&acquire.claim, &mut lock, acquire.mode, enqueued);
        let status = ClaimStatus::Queued { enqueued, since: self.meta.time, wait_ms, keep_waiting };
        let session = self.begin(acquire, &lock, status, enqueued, holding)?;
        let claim = acquire.claim.clone();
        let mode = acquire.mode;
        let queued = Change::ClaimQueued { claim, session: session.clone(), mode, wait_ms, keep_waiting };
        self.emit(enqueued, queued);
        Ok(Success::Queued { enqueued, session, position, holders, queued: true })
    }

    /// Writes the rows of a new claim, its lock and its session. The caller has added it to the
    /// holders or the queue.
    fn begin(
        &mut self,
        acquire: &Acquire,
        lock: &Lock,
        status: ClaimStatus,
        revision: Revision,
        holding: Option<&BTreeSet<ClaimId>>,
    ) -> Result<SessionId, Fault> {
        let Acquire { claim: claim_ref, owner, mode, if_held: _, label } = acquire;
        let target = ClaimTarget::Lock(*mode);
        let (id, session, own_ttl_ms) = match owner {
            ClaimOwner::Session(id) => (id.clone(), self.session(id)?, None),
            ClaimOwner::OwnSession { ttl_ms } => {
                let (id, session) = self.add_own_session(claim_ref, *ttl_ms, revision);
                (id, Some(session), Some(*ttl_ms))
            }
        };
        if let Some(mut session) = session {
            self.own_claim(&id, &mut session, claim_ref)?;
            self.put_session(&id, &session);
        }
        let claim = Claim {
            session: id,
            own_ttl_ms,
            target,
            label: label.clone(),
            status,
            holding: holding.cloned(),
        };
        self.add_claim(claim_ref, &claim)?;
        self.put_lock(&claim_ref.lock, lock);
        Ok(claim.session)
    }

    /// Writes the row of a new claim. The caller writes its session, its lock and its holder or
    /// queue row.
    pub(crate) fn add_claim(&mut self, claim_ref: &ClaimRef, claim: &Claim) -> Result<(), Fault> {
        self.put_claim(claim_ref, claim);
        self.update_namespace(&claim_ref.lock.namespace, |namespace| namespace.claims += 1)?;
        self.meta.counters.claims += 1;
        Ok(())
    }

    /// Returns the status of a live claim for a repeated request.
    fn status(&self, claim_ref: &ClaimRef, claim: Claim) -> Result<Success, Fault> {
        if let ClaimTarget::Set(locks) = &claim.target {
            return self.status_of_set(claim_ref, &claim, locks);
        }
        let session = claim.session;
        match claim.status {
            ClaimStatus::Held { token, since: _ } => Ok(Success::Held { token, session, granted: false }),
            ClaimStatus::Queued { enqueued, .. } => {
                let lock_ref = &claim_ref.lock;
                let lock = self.used_lock(&claim_ref.lock)?;
                let position = position_of(self.rows, lock_ref, &lock, enqueued)?;
                let holders = holders_of(self.rows, lock_ref, &lock, self.meta.time, HOLDERS_SHOWN_MAX)?;
                Ok(Success::Queued { enqueued, session, position, holders, queued: false })
            }
        }
    }

    /// Ends a wait that timed out, unless the claim was granted first.
    pub(crate) fn cancel_wait(&mut self, wait: &WaitRef) -> Result<Outcome, Fault> {
        if self.namespace(&wait.claim.lock.namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        let claim = match known(self.rows, &wait.claim)? {
            Some(KnownClaim::Live(claim)) => claim,
            Some(KnownClaim::Ended(ended)) => return Ok(Err(ended.refusal())),
            None => return Ok(Err(Rejection::ClaimNotFound)),
        };
        if !claim.waits_since(wait.enqueued) {
            return self.status(&wait.claim, claim).map(Ok);
        }
        let revision = self.take_revision();
        self.end_claim(&wait.claim, &claim, EndReason::TimedOut, revision)?;
        Ok(Ok(Success::WaitTimedOut))
    }

    /// Releases a held claim or removes a queued one from its queue. An unknown claim gets a
    /// tombstone, so that a delayed request cannot create it afterwards.
    pub(crate) fn release(&mut self, claim_ref: &ClaimRef) -> Result<Outcome, Fault> {
        if self.namespace(&claim_ref.lock.namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        if self.bugs().release_by_lock_name
            && let Some((holder, claim)) = self.first_holder(&claim_ref.lock)?
        {
            let revision = self.take_revision();
            self.end_claim(&holder, &claim, EndReason::Released, revision)?;
            return Ok(Ok(Success::Released));
        }
        match known(self.rows, claim_ref)? {
            Some(KnownClaim::Live(claim)) => {
                let reason = match claim.status {
                    ClaimStatus::Held { .. } => EndReason::Released,
                    ClaimStatus::Queued { .. } => EndReason::LeftQueue,
                };
                let revision = self.take_revision();
                self.end_claim(claim_ref, &claim, reason, revision)?;
                return Ok(Ok(Success::Released));
            }
            Some(KnownClaim::Ended(_)) => {
                let grants = self.view().revoked_grants(claim_ref)?;
                if !grants.is_empty() {
                    self.take_revision();
                    self.end_revocations(grants)?;
                }
                return Ok(Ok(Success::Released));
            }
            None => {}
        }

        if let Some(refusal) = self.check_ids()? {
            return Ok(Err(refusal));
        }
        let revision = self.take_revision();
        let reason = EndReason::DeletedUnseen;
        self.tombstone_claim(claim_ref, None, (reason, None), revision);
        let claim = claim_ref.clone();
        self.emit(revision, Change::ClaimEnded { claim, session: None, reason, token: None });
        Ok(Ok(Success::Released))
    }

    /// Like [`Self::end_grant`], and also ends the wait for a grant that was revoked earlier.
    pub(crate) fn force_release(&mut self, lock: &LockRef, token: FencingToken) -> Result<Outcome, Fault> {
        match self.lift_revocation(lock, token)? {
            Some((claim, session)) => {
                // A revoked session leaves its minimum holds.
                self.lift_hold(lock, token)?;
                Ok(Ok(Success::ForceReleased { claim, session, revision: self.take_revision() }))
            }
            None => self.end_grant(lock, token),
        }
    }

    /// Ends the claim that holds a lock with this token, and lifts the hold that has it.
    pub(super) fn end_grant(&mut self, lock: &LockRef, token: FencingToken) -> Result<Outcome, Fault> {
        if self.namespace(&lock.namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        // A hold can exist without a claim. Lifting it writes rows, so the command must then succeed.
        let lifted = self.lift_hold(lock, token)?;
        let Some(claim) = self.claim_with_token(lock, token)? else {
            if let Some((claim, session)) = lifted {
                let claim = ClaimRef { lock: lock.clone(), claim };
                return Ok(Ok(Success::ForceReleased { claim, session, revision: self.take_revision() }));
            }
            let mut held = self.tokens_of(lock)?;
            let of_hold = self.view().hold(lock)?.map(|hold| hold.token);
            held.extend(of_hold.filter(|token| !held.contains(token)));
            return Ok(Err(Rejection::TokenMismatch { held }));
        };

        let claim_ref = ClaimRef { lock: lock.clone(), claim };
        let Some(claim) = self.claim(&claim_ref)? else {
            let key = key::claim(&claim_ref);
            return Err(Fault::damaged(
                Table::Claim,
                &key,
                "the claim is missing but is listed as a lock holder",
            ));
        };
        let revision = self.take_revision();
        self.end_claim(&claim_ref, &claim, EndReason::Forced, revision)?;
        Ok(Ok(Success::ForceReleased { session: claim.session, claim: claim_ref, revision }))
    }

    /// Returns the claim that holds a lock with exactly this token, if any.
    pub(crate) fn claim_with_token(
        &self,
        lock: &LockRef,
        token: FencingToken,
    ) -> Result<Option<ClaimId>, Fault> {
        holder_with_token(self.rows, lock, token)
    }

    /// The tokens of the first holders of a lock.
    pub(crate) fn tokens_of(&self, lock: &LockRef) -> Result<Vec<FencingToken>, Fault> {
        let holders = self.lock(lock)?.unwrap_or_default().holders;
        let grants = holders.up_to(HOLDERS_SHOWN_MAX, self.rows, lock)?;
        Ok(grants.into_iter().map(|grant| grant.token).collect())
    }

    fn first_holder(&self, lock: &LockRef) -> Result<Option<(ClaimRef, Claim)>, Fault> {
        let holders = self.lock(lock)?.unwrap_or_default().holders;
        let Some(first) = holders.up_to(1, self.rows, lock)?.pop() else { return Ok(None) };
        let claim_ref = ClaimRef { lock: lock.clone(), claim: first.claim };
        Ok(self.claim(&claim_ref)?.map(|claim| (claim_ref, claim)))
    }

    /// Ends a claim, together with the session that it created or the set that it belongs to. The
    /// entry settles the lock afterwards.
    pub(crate) fn end_claim(
        &mut self,
        claim_ref: &ClaimRef,
        claim: &Claim,
        reason: EndReason,
        revision: Revision,
    ) -> Result<(), Fault> {
        if claim.target.is_part() {
            let (set_ref, set) = self.set_of(claim_ref)?;
            return self.end_claim(&set_ref, &set, reason, revision);
        }
        let mut session = self.session(&claim.session)?;
        self.remove_claim(claim_ref, claim, session.as_mut(), reason, revision)?;
        match session {
            Some(session) if claim.own_ttl_ms.is_some() => {
                self.close_session(&claim.session, session, reason, revision)
            }
            Some(session) => {
                self.put_session(&claim.session, &session);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Removes a claim from its lock and its session and writes its tombstone; for a set, all its
    /// parts too. The caller writes the session.
    pub(crate) fn remove_claim(
        &mut self,
        claim_ref: &ClaimRef,
        claim: &Claim,
        mut session: Option<&mut Session>,
        reason: EndReason,
        revision: Revision,
    ) -> Result<(), Fault> {
        if let ClaimTarget::Set(locks) = &claim.target {
            for lock in locks.keys() {
                let part_ref = claim_ref.of_lock(lock);
                let part = self.part(&part_ref)?;
                self.remove_one(&part_ref, &part, session.as_deref_mut(), reason, revision)?;
            }
        }
        self.remove_one(claim_ref, claim, session, reason, revision)
    }

    fn remove_one(
        &mut self,
        claim_ref: &ClaimRef,
        claim: &Claim,
        mut session: Option<&mut Session>,
        reason: EndReason,
        revision: Revision,
    ) -> Result<(), Fault> {
        let delay_ms = session.as_ref().map_or(0, |session| session.spec.lock_delay_ms);
        let token = match claim.target {
            ClaimTarget::Lock(mode) | ClaimTarget::Part(mode) => {
                let delay_ms = if reason.is_loss() { delay_ms } else { 0 };
                self.leave_lock(claim_ref, mode, &claim.status, delay_ms)?
            }
            ClaimTarget::Set(_) => None,
        };

        self.update_namespace(&claim_ref.lock.namespace, |namespace| namespace.claims -= 1)?;
        self.meta.counters.claims -= 1;
        if let Some(session) = session.as_mut() {
            session.owned -= 1;
            session.claims.remove(self.rows, &claim.session, claim_ref)?;
        }

        // A session that the claim created ends with it, so that tombstone goes to the age index at once.
        match session {
            Some(session) if claim.own_ttl_ms.is_none() => {
                self.tombstone_claim_of_session(
                    claim_ref,
                    (&claim.session, session),
                    (reason, token),
                    revision,
                )?;
            }
            Some(_) | None => {
                self.tombstone_claim(claim_ref, Some(&claim.session), (reason, token), revision)
            }
        }
        let session = Some(claim.session.clone());
        let claim = claim_ref.clone();
        self.emit(revision, Change::ClaimEnded { claim, session, reason, token });
        Ok(())
    }

    /// Removes a claim from the holders or the queue of its lock, which the entry settles
    /// afterwards. Returns the claim's token if it was held.
    fn leave_lock(
        &mut self,
        claim_ref: &ClaimRef,
        mode: LockMode,
        status: &ClaimStatus,
        delay_ms: u64,
    ) -> Result<Option<FencingToken>, Fault> {
        let ClaimRef { lock: lock_ref, .. } = claim_ref;
        let mut lock = self.used_lock(lock_ref)?;
        let token = match *status {
            ClaimStatus::Held { token, since: _ } => {
                lock.holders.remove(self.rows, lock_ref, token)?;
                lock.taken -= mode.units();
                if delay_ms > 0 {
                    self.delay_lock(lock_ref, &mut lock, self.meta.time.after_ms(delay_ms))?;
                }
                self.forget_value(lock_ref, token)?;
                Some(token)
            }
            ClaimStatus::Queued { enqueued, .. } => {
                self.rows.delete(Table::Queue, key::queue(lock_ref, enqueued));
                lock.queued -= 1;
                self.take_queued_hold(claim_ref)?;
                self.take_provisional(claim_ref)?;
                None
            }
        };

        lock.forget_kind();
        self.put_lock(lock_ref, &lock);
        // No waiter is granted yet, because this entry may end it too. A waiter that leaves can also unblock those behind it.
        self.unsettled.insert(lock_ref.clone());
        Ok(token)
    }
}

/// Returns a rejection if the number of permits could never be granted.
pub(crate) fn check_permits(mode: LockMode) -> Option<Rejection> {
    match mode {
        LockMode::Permits { permits, of } if !mode.is_possible() => {
            Some(Rejection::ImpossiblePermits { permits, of })
        }
        LockMode::Exclusive | LockMode::Shared | LockMode::Permits { .. } => None,
    }
}

/// Returns a rejection if the lock is in use as a kind that does not allow this mode.
pub(crate) fn check_kind(name: &LockName, lock: &Lock, mode: LockMode) -> Option<Rejection> {
    let other = lock.is_of_another_kind(mode);
    other.then(|| Rejection::LockModeConflict { lock: name.clone(), kind: lock.kind })
}

impl Claim {
    /// Returns whether the claim is queued, and keeps other claims than these.
    pub(super) fn waits_with_other_holding(&self, holding: Option<&BTreeSet<ClaimId>>) -> bool {
        matches!(self.status, ClaimStatus::Queued { .. }) && self.holding.as_ref() != holding
    }

    /// Returns whether the claim is queued, and was queued at `revision`.
    pub(crate) fn waits_since(&self, revision: Revision) -> bool {
        match self.status {
            ClaimStatus::Queued { enqueued, .. } => enqueued == revision,
            ClaimStatus::Held { .. } => false,
        }
    }
}

impl EndReason {
    /// Returns whether a holder may be unaware of an end for this reason, so that its session's
    /// lock delay applies.
    pub(crate) const fn is_loss(self) -> bool {
        match self {
            Self::Expired | Self::Forced => true,
            Self::Released | Self::TimedOut | Self::LeftQueue | Self::DeletedUnseen => false,
        }
    }
}
