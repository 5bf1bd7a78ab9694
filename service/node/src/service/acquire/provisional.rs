//! The confirmation of a grant whose id only one response has, and the withdrawal of those whose node has failed.

use std::sync::Arc;

use futures_util::future::join_all;
use holdfast_core::domain::{ClaimRef, Command, LockCommand, Rejection};
use tokio::time::Instant;

use super::{Acquired, ended};
use crate::service::write::Propose;
use crate::service::{Caller, Result, Revised, Service, ServiceError};
use crate::waits::RENEW_PERIOD;

/// The time that a node has to confirm a grant. One that lags learns of it at its next renewal.
const CONFIRMATION_MS_MAX: u64 = 3_000;

impl Service {
    /// Confirms the grant of a provisional claim. Only then may its client learn of it.
    pub(super) async fn confirm_grant(
        &self,
        caller: &Caller,
        claim: ClaimRef,
        mut acquired: Revised<Acquired>,
    ) -> Result<Revised<Acquired>> {
        let began = Instant::now();
        let confirm = Propose::new(Command::Lock(LockCommand::Confirm { claim }), None);
        if let Err(error) = self.on_leader(caller, &confirm).await {
            if let ServiceError::Rejected(rejection) = &error
                && let Rejection::ClaimEnded { reason, token } = **rejection
            {
                return Err(ended(reason, token));
            }
            return Err(ServiceError::unknown("the lock was granted, but that could not be confirmed", true));
        }
        if let Acquired::Held { remaining_ms: Some(remaining_ms), .. } = &mut acquired.value {
            let elapsed_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            *remaining_ms = remaining_ms.saturating_sub(elapsed_ms);
        }
        Ok(acquired)
    }

    /// Withdraws the grants that were not confirmed in time. A job of the leader.
    pub(crate) async fn withdraw_unconfirmed(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RENEW_PERIOD).await;
            if self.raft.is_retired() {
                continue;
            }
            let now = self.raft.log_time();
            let due = self.raft.read(|view| view.unconfirmed_claims(CONFIRMATION_MS_MAX, now));
            let withdraw = |claim| self.raft.propose(Command::Lock(LockCommand::Withdraw { claim }), None);
            // What fails is due again in the next round.
            drop(join_all(due.unwrap_or_default().into_iter().map(withdraw)).await);
        }
    }
}
