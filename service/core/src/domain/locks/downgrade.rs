//! A writer becomes a reader, without a moment in which another writer could be granted the lock.

use super::claim::{self, ClaimStatus, ClaimTarget, KnownClaim};
use crate::domain::entry::Entry;
use crate::domain::{Change, ClaimRef, Fault, LockMode, Outcome, Rejection, Success, Tables};

impl<T: Tables> Entry<'_, '_, T> {
    pub(super) fn downgrade(&mut self, claim_ref: &ClaimRef) -> Result<Outcome, Fault> {
        if self.namespace(&claim_ref.lock.namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        let mut claim = match claim::known(self.rows, claim_ref)? {
            Some(KnownClaim::Live(claim)) => claim,
            Some(KnownClaim::Ended(ended)) => return Ok(Err(ended.refusal())),
            None => return Ok(Err(Rejection::ClaimNotFound)),
        };
        let ClaimStatus::Held { token, .. } = claim.status else {
            return Ok(Err(Rejection::CannotDowngrade));
        };
        // A retry finds the claim shared already, and succeeds.
        if claim.target == ClaimTarget::Lock(LockMode::Shared) {
            return Ok(Ok(Success::Done));
        }
        if claim.target != ClaimTarget::Lock(LockMode::Exclusive)
            || claim_ref.lock.lock.as_election().is_some()
        {
            return Ok(Err(Rejection::CannotDowngrade));
        }

        claim.target = ClaimTarget::Lock(LockMode::Shared);
        self.put_claim(claim_ref, &claim);
        let mut lock = self.used_lock(&claim_ref.lock)?;
        // It was the only holder.
        lock.taken = LockMode::Shared.units();
        self.put_lock(&claim_ref.lock, &lock);
        // Readers at the head of the queue fit now.
        self.unsettled.insert(claim_ref.lock.clone());
        let revision = self.take_revision();
        self.emit(
            revision,
            Change::ClaimDowngraded { claim: claim_ref.clone(), session: claim.session, token },
        );
        Ok(Ok(Success::Done))
    }
}
