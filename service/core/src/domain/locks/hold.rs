//! Holds, which keep a lock from being granted for some time: the minimum hold of a grant, and maintenance.
//!
//! A lock's own row only says until when it is closed, which is all that a grant looks at. The row here has the reasons,
//! so that lifting one of them leaves the others, and above all a lock delay, in force.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::claim::{Claim, ClaimStatus};
use super::lock::{Lock, holders_of};
use crate::domain::earlier;
use crate::domain::entry::Entry;
use crate::domain::tables::{key, record};
use crate::domain::{
    Acquire, ClaimRef, Fault, LockRef, Maintenance, Outcome, Rejection, Success, Table, Tables, View,
};
use crate::limits::HOLDERS_SHOWN_MAX;
use crate::{ClaimId, FencingToken, LogTime, SessionId};

/// The claim and the session that the forced release of a maintenance hold reports, as it has neither.
const MAINTENANCE_ID: &str = "c-maintenance";

/// A hold of a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    pub kind: HoldKind,
    /// The token with which a forced release lifts it: that of its grant, or the revision that began the maintenance.
    pub token: FencingToken,
    /// The name of the holder or the caller.
    pub by: String,
    pub until: LogTime,
}

/// The cause of a hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldKind {
    /// The minimum hold of a claim, which may have ended.
    Minimum {
        claim: ClaimId,
        session: SessionId,
    },
    Maintenance {
        reason: String,
    },
}

/// The reasons why a lock is closed. Invariant: the row exists only while the lock is closed, until the last of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holds {
    maintenance: Option<Hold>,
    minimum: Option<Hold>,
    /// The end of the lock delay alone.
    pub(super) delay_until: Option<LogTime>,
    /// The latest end of the lock's revoked grants.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "record::appended")]
    pub(crate) revoked_until: Option<LogTime>,
}

impl Holds {
    pub(crate) fn end(&self) -> Option<LogTime> {
        self.maintenance.iter().chain(&self.minimum).map(|hold| hold.until).chain(self.delay_end()).max()
    }

    /// Returns until when a holder that has lost the lock may still be working.
    fn delay_end(&self) -> Option<LogTime> {
        self.delay_until.max(self.revoked_until)
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns the hold that closes a lock. Maintenance goes before a minimum hold.
    pub fn hold(&self, lock: &LockRef) -> Result<Option<Hold>, Fault> {
        let holds: Option<Holds> = record::read(self.tables(), Table::Hold, &key::lock(lock))?;
        let Some(Holds { maintenance, minimum, .. }) = holds else { return Ok(None) };
        let now = self.current_meta()?.time;
        Ok(maintenance.into_iter().chain(minimum).find(|hold| hold.until > now))
    }

    /// Returns the end of the lock delay of a lock that also has a hold.
    pub fn delay_beside_hold(&self, lock: &LockRef) -> Result<Option<LogTime>, Fault> {
        let holds: Option<Holds> = record::read(self.tables(), Table::Hold, &key::lock(lock))?;
        Ok(holds.and_then(|holds| holds.delay_end()))
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    fn holds(&self, lock: &LockRef) -> Result<Option<Holds>, Fault> {
        self.rows.read(Table::Hold, &key::lock(lock))
    }

    /// Returns whether a lock has had a maintenance hold since it was last open, and that was not lifted.
    pub(super) fn has_maintenance(&self, lock: &LockRef) -> Result<bool, Fault> {
        Ok(self.holds(lock)?.is_some_and(|holds| holds.maintenance.is_some()))
    }

    fn holds_or_new(&self, lock_ref: &LockRef, lock: &Lock) -> Result<Holds, Fault> {
        // Without a row, the lock can only be closed by a lock delay, which must survive the lifting of the new hold.
        let new =
            Holds { maintenance: None, minimum: None, delay_until: lock.delay_until, revoked_until: None };
        Ok(self.holds(lock_ref)?.unwrap_or(new))
    }

    /// Stores the holds, and closes the lock until the last has ended. The caller writes the lock's row.
    fn put_holds(&mut self, lock_ref: &LockRef, lock: &mut Lock, holds: &Holds) -> Result<(), Fault> {
        let end = holds.end().filter(|end| *end > self.meta.time);
        if end.is_some() {
            self.rows.put(Table::Hold, key::lock(lock_ref), holds);
        }
        self.close_until(lock_ref, lock, end)
    }

    /// Deletes the holds of a lock that opens.
    pub(super) fn forget_holds(&mut self, lock: &LockRef) -> Result<(), Fault> {
        let Some(holds) = self.holds(lock)? else { return Ok(()) };
        self.rows.delete(Table::Hold, key::lock(lock));
        if holds.revoked_until.is_some() { self.forget_revocations(lock) } else { Ok(()) }
    }

    /// Changes the reasons why a lock in use is closed, which can open it.
    pub(super) fn change_holds(
        &mut self,
        lock_ref: &LockRef,
        change: impl FnOnce(&mut Holds),
    ) -> Result<(), Fault> {
        let mut lock = self.used_lock(lock_ref)?;
        let mut holds = self.holds_or_new(lock_ref, &lock)?;
        change(&mut holds);
        let had_suspended = self.suspends_sets(lock_ref)?;
        self.put_holds(lock_ref, &mut lock, &holds)?;
        self.put_lock(lock_ref, &lock);
        if had_suspended && !self.suspends_sets(lock_ref)? {
            self.resume_sets(lock_ref)?;
        }
        self.unsettled.insert(lock_ref.clone());
        Ok(())
    }

    /// Starts or extends a lock delay. The caller writes the lock's row.
    pub(super) fn delay_lock(
        &mut self,
        lock_ref: &LockRef,
        lock: &mut Lock,
        until: LogTime,
    ) -> Result<(), Fault> {
        let Some(mut holds) = self.holds(lock_ref)? else {
            return self.close_until(lock_ref, lock, lock.delay_until.max(Some(until)));
        };
        holds.delay_until = holds.delay_until.max(Some(until));
        self.put_holds(lock_ref, lock, &holds)
    }

    /// Returns the rejection of a claim, if the lock has a hold.
    pub(super) fn check_hold(&self, lock_ref: &LockRef, lock: &Lock) -> Result<Option<Rejection>, Fault> {
        if lock.delay_until.is_none() {
            return Ok(None);
        }
        let Some(hold) = self.view().hold(lock_ref)? else { return Ok(None) };
        let now = self.meta.time;
        Ok(Some(Rejection::LockClosed {
            lock: lock_ref.lock.clone(),
            holders: holders_of(self.rows, lock_ref, lock, now, HOLDERS_SHOWN_MAX)?,
            delay_remaining_ms: lock.delay_remaining_ms(now),
            hold: Box::new(hold),
            now,
        }))
    }

    pub(super) fn acquire_with_hold(
        &mut self,
        acquire: &Acquire,
        min_hold_ms: u64,
        holding: Option<&BTreeSet<ClaimId>>,
    ) -> Result<Outcome, Fault> {
        let outcome = self.acquire(acquire, holding)?;
        if matches!(outcome, Ok(Success::Held { .. })) {
            return Ok(self.hold_lock(&acquire.claim, min_hold_ms)?.and(outcome));
        }
        if outcome.is_ok() {
            self.rows.put(Table::QueuedHold, key::claim(&acquire.claim), &min_hold_ms);
        }
        Ok(outcome)
    }

    /// Removes and returns the minimum hold of a claim that leaves its queue.
    pub(super) fn take_queued_hold(&mut self, claim: &ClaimRef) -> Result<Option<u64>, Fault> {
        let min_hold_ms = self.rows.read(Table::QueuedHold, &key::claim(claim))?;
        if min_hold_ms.is_some() {
            self.rows.delete(Table::QueuedHold, key::claim(claim));
        }
        Ok(min_hold_ms)
    }

    /// Sets the minimum hold of a claim that is held already.
    pub(crate) fn hold_lock(&mut self, claim_ref: &ClaimRef, min_hold_ms: u64) -> Result<Outcome, Fault> {
        if self.namespace(&claim_ref.lock.namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        let live = self.claim(claim_ref)?.filter(|_| !claim_ref.lock.lock.is_lock_sets());
        let Some(claim @ Claim { status: ClaimStatus::Held { .. }, .. }) = live else {
            return Ok(Err(Rejection::ClaimNotFound));
        };
        let mut lock = self.used_lock(&claim_ref.lock)?;
        self.begin_minimum_hold(claim_ref, &claim, &mut lock, min_hold_ms)?;
        self.put_lock(&claim_ref.lock, &lock);
        Ok(Ok(Success::Done))
    }

    /// Closes a lock until some time after the grant of a claim. The caller writes the lock's row.
    pub(super) fn begin_minimum_hold(
        &mut self,
        claim_ref: &ClaimRef,
        claim: &Claim,
        lock: &mut Lock,
        min_hold_ms: u64,
    ) -> Result<(), Fault> {
        let ClaimStatus::Held { token, since } = claim.status else { return Ok(()) };
        // The hold counts from the grant, so a retry does not extend it.
        let until = since.after_ms(min_hold_ms);
        if until <= self.meta.time {
            return Ok(());
        }
        if earlier::holds_by_lock_delay(self.meta.level) {
            return self.delay_lock(&claim_ref.lock, lock, until);
        }

        let mut holds = self.holds_or_new(&claim_ref.lock, lock)?;
        if holds.minimum.as_ref().is_some_and(|running| running.until >= until) {
            return Ok(());
        }
        let session_name = self.session(&claim.session)?.map(|session| session.spec.name).unwrap_or_default();
        let name = [claim.label.clone(), session_name].into_iter().find(|name| !name.is_empty());
        holds.minimum = Some(Hold {
            kind: HoldKind::Minimum { claim: claim_ref.claim.clone(), session: claim.session.clone() },
            token,
            by: name.unwrap_or_else(|| claim.session.to_string()),
            until,
        });
        self.put_holds(&claim_ref.lock, lock, &holds)
    }

    /// Begins a maintenance hold, in place of any earlier one. The holders keep the lock.
    pub(super) fn close_for_maintenance(&mut self, maintenance: &Maintenance) -> Result<Outcome, Fault> {
        let Maintenance { lock: lock_ref, for_ms, by, reason } = maintenance;
        if self.namespace(&lock_ref.namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        let mut lock = self.lock(lock_ref)?.unwrap_or_default();
        let mut holds = self.holds_or_new(lock_ref, &lock)?;
        let now = self.meta.time;
        let until = now.after_ms((*for_ms).max(1));
        // Another caller relies on the whole of its time.
        if holds.maintenance.as_ref().is_some_and(|running| running.by != *by && running.until > until)
            && let Some(rejection) = self.check_hold(lock_ref, &lock)?
        {
            return Ok(Err(rejection));
        }

        let token = FencingToken::of_grant(self.take_revision());
        let hold =
            Hold { kind: HoldKind::Maintenance { reason: reason.clone() }, token, by: by.clone(), until };
        holds.maintenance = Some(hold.clone());
        self.mark_in_use(&mut lock);
        self.put_holds(lock_ref, &mut lock, &holds)?;
        self.put_lock(lock_ref, &lock);
        self.suspend_sets(lock_ref)?;
        Ok(Ok(Success::Closed { hold: Box::new(hold), now }))
    }

    /// Lifts the running hold with this token, if any, and returns its claim and session.
    pub(super) fn lift_hold(
        &mut self,
        lock_ref: &LockRef,
        token: FencingToken,
    ) -> Result<Option<(ClaimId, SessionId)>, Fault> {
        let Some(mut holds) = self.holds(lock_ref)? else { return Ok(None) };
        let is_named = |hold: &mut Hold| hold.token == token && hold.until > self.meta.time;
        let Some(lifted) = holds.maintenance.take_if(is_named).or_else(|| holds.minimum.take_if(is_named))
        else {
            return Ok(None);
        };
        self.change_holds(lock_ref, |stored| *stored = holds)?;
        Ok(Some(match lifted.kind {
            HoldKind::Minimum { claim, session } => (claim, session),
            HoldKind::Maintenance { .. } => (
                ClaimId::new(MAINTENANCE_ID).expect("the id is one segment"),
                SessionId::new(MAINTENANCE_ID).expect("the id is one segment"),
            ),
        }))
    }
}
