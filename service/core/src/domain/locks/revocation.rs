//! Revocations, which end a claim at once, and keep its lock closed for as long as the holder may not know of that.
//!
//! ```text
//!   revocation ──── the holder releases, or its TTL passes ────▶ lock delay ────▶ open
//! ```
//!
//! The rows here exist only while their lock is closed. [`Holds`](super::hold::Holds) has the latest of their ends.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::claim::{self, Claim, ClaimStatus, KnownClaim};
use super::lock::holder_with_token;
use crate::domain::entry::Entry;
use crate::domain::sessions::tombstone::ClaimTombstone;
use crate::domain::tables::key::{self, KeyRange};
use crate::domain::tables::record;
use crate::domain::{ClaimRef, EndReason, Fault, LockRef, Outcome, Success, Table, Tables, View};
use crate::{FencingToken, LogTime, SessionId};

/// A grant whose holder may still rely on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RevokedGrant {
    pub(crate) claim: ClaimRef,
    pub(crate) token: FencingToken,
    pub(crate) session: SessionId,
    /// Whether it was part of a lock set.
    is_part: bool,
    lock_delay_ms: u64,
    /// The end of the holder's lease and its lock delay.
    pub(crate) until: LogTime,
}

fn grants_under(tables: &impl Tables, table: Table, prefix: Vec<u8>) -> Result<Vec<RevokedGrant>, Fault> {
    let mut grants = Vec::new();
    record::scan::<Fault>(tables, table, &KeyRange::prefix(prefix), |row, value| {
        grants.push(record::open(table, row, value)?);
        Ok(true)
    })?;
    Ok(grants)
}

impl<T: Tables> View<'_, T> {
    /// Returns whether a claim holds a lock with this token, or a later grant could get it.
    pub fn may_be_held(&self, lock: &LockRef, token: FencingToken) -> Result<bool, Fault> {
        Ok(self.meta()?.revision < token.revision()
            || holder_with_token(self.tables(), lock, token)?.is_some())
    }

    /// Returns the tokens of the revoked grants that keep a lock closed.
    pub fn revoked_tokens(&self, lock: &LockRef) -> Result<Vec<FencingToken>, Fault> {
        let grants = grants_under(self.tables(), Table::Revocation, key::lock_prefix(lock))?;
        Ok(grants.into_iter().map(|grant| grant.token).collect())
    }

    /// Returns the revoked grants that wait for the release of an ended claim.
    pub(crate) fn revoked_grants(&self, claim_ref: &ClaimRef) -> Result<Vec<RevokedGrant>, Fault> {
        match claim::known(self.tables(), claim_ref)? {
            Some(KnownClaim::Ended(ClaimTombstone {
                reason: EndReason::Forced, session: Some(id), ..
            })) => self.revoked_with(&id, claim_ref),
            Some(KnownClaim::Ended(_) | KnownClaim::Live(_)) | None => Ok(Vec::new()),
        }
    }

    /// Returns the revoked grant of a claim, or all those of its set. Claims of other locks can have the same id.
    fn revoked_with(&self, session: &SessionId, claim_ref: &ClaimRef) -> Result<Vec<RevokedGrant>, Fault> {
        let prefix = key::session_revocation_prefix(session, claim_ref);
        let mut grants = grants_under(self.tables(), Table::SessionRevocation, prefix)?;
        let is_set = claim_ref.lock.lock.is_lock_sets()
            || grants.iter().any(|grant| grant.is_part && grant.claim == *claim_ref);
        grants.retain(|grant| if is_set { grant.is_part } else { grant.claim == *claim_ref });
        Ok(grants)
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Like a forced release, but the locks of the claim stay closed.
    pub(super) fn revoke(&mut self, lock: &LockRef, token: FencingToken) -> Result<Outcome, Fault> {
        if let Some(claim) = self.claim_with_token(lock, token)? {
            let claim_ref = ClaimRef { lock: lock.clone(), claim };
            let mut claims = vec![claim_ref.clone()];
            if self.live(&claim_ref)?.target.is_part() {
                let (set_ref, set) = self.set_of(&claim_ref)?;
                claims = set.locks(&set_ref)?.keys().map(|name| set_ref.of_lock(name)).collect();
            }
            claims.iter().try_for_each(|claim_ref| self.keep_closed(claim_ref))?;
        }
        let outcome = self.end_grant(lock, token)?;
        let Ok(Success::ForceReleased { claim, session, revision }) = outcome else { return Ok(outcome) };
        let opens_in_ms = self.used_lock(lock)?.delay_remaining_ms(self.meta.time);
        Ok(Ok(Success::Revoked { claim, session, revision, opens_in_ms }))
    }

    /// Ends a session, and revokes all its grants.
    pub(super) fn revoke_session(&mut self, id: &SessionId) -> Result<Outcome, Fault> {
        for claim_ref in self.claims_of(id)?.iter().filter(|claim| !claim.lock.lock.is_lock_sets()) {
            self.keep_closed(claim_ref)?;
        }
        let outcome = self.end_session(id, EndReason::Forced)?;
        let until = self.revoked_from(id)?.into_iter().map(|grant| grant.until).max();
        let opens_in_ms = until.map_or(0, |until| until.ms_since(self.meta.time));
        Ok(outcome.map(|_| Success::SessionRevoked { opens_in_ms }))
    }

    /// Closes the lock of a claim that is about to be ended by force, if the claim is held.
    fn keep_closed(&mut self, claim_ref: &ClaimRef) -> Result<(), Fault> {
        let Claim { session, target, status, .. } = self.live(claim_ref)?;
        let (ClaimStatus::Held { token, .. }, Some(owner)) = (status, self.session(&session)?) else {
            return Ok(());
        };
        let grant = RevokedGrant {
            claim: claim_ref.clone(),
            token,
            session,
            is_part: target.is_part(),
            lock_delay_ms: owner.spec.lock_delay_ms,
            until: self.meta.time.after_ms(owner.spec.ttl_ms).after_ms(owner.spec.lock_delay_ms),
        };
        self.rows.put(Table::Revocation, key::holder(&claim_ref.lock, token), &grant);
        self.rows.put(Table::SessionRevocation, key::session_revocation(&grant.session, claim_ref), &grant);
        self.change_holds(&claim_ref.lock, |holds| {
            holds.revoked_until = holds.revoked_until.max(Some(grant.until));
        })
    }

    fn revoked_from(&self, session: &SessionId) -> Result<Vec<RevokedGrant>, Fault> {
        if self.meta.counters.lock_delays == 0 {
            return Ok(Vec::new());
        }
        grants_under(self.rows, Table::SessionRevocation, key::session_prefix(session))
    }

    /// Ends the wait for the holder of a token, who is known to be dead. Returns its claim and session.
    pub(super) fn lift_revocation(
        &mut self,
        lock: &LockRef,
        token: FencingToken,
    ) -> Result<Option<(ClaimRef, SessionId)>, Fault> {
        let grant: Option<RevokedGrant> = self.rows.read(Table::Revocation, &key::holder(lock, token))?;
        let Some(RevokedGrant { claim, session, .. }) = grant else { return Ok(None) };
        let grants = self.view().revoked_with(&session, &claim)?;
        self.end_revocations(grants)?;
        Ok(Some((claim, session)))
    }

    /// Ends a session for its client, who thereby shows that it knows of all its losses.
    pub(crate) fn leave_session(&mut self, id: &SessionId, reason: EndReason) -> Result<Outcome, Fault> {
        let grants = self.revoked_from(id)?;
        let before = self.meta.revision;
        let outcome = self.end_session(id, reason)?;
        if outcome.is_ok() && !grants.is_empty() {
            if self.meta.revision == before {
                self.take_revision();
            }
            self.end_revocations(grants)?;
        }
        Ok(outcome)
    }

    /// Leaves of each grant only its lock delay, which counts from now: the holder's work may still run.
    pub(super) fn end_revocations(&mut self, grants: Vec<RevokedGrant>) -> Result<(), Fault> {
        let mut delays = BTreeMap::<LockRef, LogTime>::new();
        for grant in grants {
            self.delete_revocation(&grant);
            let delay = delays.entry(grant.claim.lock).or_default();
            *delay = grant.until.min(self.meta.time.after_ms(grant.lock_delay_ms)).max(*delay);
        }
        for (lock, delay_until) in delays {
            let others = grants_under(self.rows, Table::Revocation, key::lock_prefix(&lock))?;
            self.change_holds(&lock, |holds| {
                holds.revoked_until = others.iter().map(|grant| grant.until).max();
                holds.delay_until = holds.delay_until.max(Some(delay_until));
            })?;
        }
        Ok(())
    }

    /// Deletes the revoked grants of a lock that opens.
    pub(super) fn forget_revocations(&mut self, lock: &LockRef) -> Result<(), Fault> {
        for grant in grants_under(self.rows, Table::Revocation, key::lock_prefix(lock))? {
            self.delete_revocation(&grant);
        }
        Ok(())
    }

    fn delete_revocation(&mut self, grant: &RevokedGrant) {
        self.rows.delete(Table::Revocation, key::holder(&grant.claim.lock, grant.token));
        self.rows.delete(Table::SessionRevocation, key::session_revocation(&grant.session, &grant.claim));
    }
}
