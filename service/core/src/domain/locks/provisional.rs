//! Provisional claims, whose id only the response to one request has.
//!
//! If the node with that request fails while the claim waits, no client can release its grant. So that node confirms the
//! grant before it responds, and the leader withdraws one that is not confirmed in time. The log orders the two.

use std::collections::BTreeSet;

use super::claim::{self, ClaimStatus, KnownClaim};
use crate::domain::entry::Entry;
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::tables::record;
use crate::domain::{Acquire, ClaimRef, EndReason, Fault, Outcome, Rejection, Success, Table, Tables, View};
use crate::{ClaimId, LogTime};

impl<T: Tables> View<'_, T> {
    /// Returns the provisional claims that have ended, or have been held for at least `age_ms`.
    pub fn unconfirmed_claims(&self, age_ms: u64, now: LogTime) -> Result<Vec<ClaimRef>, Fault> {
        let mut claims = Vec::new();
        record::scan::<Fault>(self.tables(), Table::ProvisionalClaim, &KeyRange::all(), |row, _| {
            claims.push(KeyReader::new(Table::ProvisionalClaim, row).last_claim()?);
            Ok(true)
        })?;
        let mut due = Vec::new();
        for claim_ref in claims {
            let is_due = claim::live(self.tables(), &claim_ref)?.is_none_or(
                |claim| matches!(claim.status, ClaimStatus::Held { since, .. } if age_ms <= now.ms_since(since)),
            );
            due.extend(is_due.then_some(claim_ref));
        }
        Ok(due)
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(super) fn acquire_provisionally(
        &mut self,
        acquire: &Acquire,
        min_hold_ms: u64,
        holding: Option<&BTreeSet<ClaimId>>,
    ) -> Result<Outcome, Fault> {
        let outcome = self.acquire_with_hold(acquire, min_hold_ms, holding)?;
        // A repeated request must not undo a confirmation.
        if matches!(outcome, Ok(Success::Queued { queued: true, .. })) {
            self.rows.put(Table::ProvisionalClaim, key::claim(&acquire.claim), &());
        }
        Ok(outcome)
    }

    /// Makes a claim an ordinary one. Returns whether it was provisional.
    pub(super) fn take_provisional(&mut self, claim: &ClaimRef) -> Result<bool, Fault> {
        let was_provisional = self.rows.read::<()>(Table::ProvisionalClaim, &key::claim(claim))?.is_some();
        if was_provisional {
            self.rows.delete(Table::ProvisionalClaim, key::claim(claim));
        }
        Ok(was_provisional)
    }

    pub(super) fn confirm_claim(&mut self, claim_ref: &ClaimRef) -> Result<Outcome, Fault> {
        Ok(match claim::known(self.rows, claim_ref)? {
            Some(KnownClaim::Live(_)) => {
                self.take_provisional(claim_ref)?;
                Ok(Success::Done)
            }
            Some(KnownClaim::Ended(ended)) => Err(ended.refusal()),
            None => Err(Rejection::ClaimNotFound),
        })
    }

    /// No client has learned of the grant, so neither a lock delay nor its minimum hold applies.
    pub(super) fn withdraw_claim(&mut self, claim_ref: &ClaimRef) -> Result<Outcome, Fault> {
        if self.take_provisional(claim_ref)?
            && let Some(claim) = self.claim(claim_ref)?
        {
            let revision = self.take_revision();
            self.end_claim(claim_ref, &claim, EndReason::TimedOut, revision)?;
            if let ClaimStatus::Held { token, .. } = claim.status {
                self.lift_hold(&claim_ref.lock, token)?;
            }
        }
        Ok(Ok(Success::Done))
    }
}
