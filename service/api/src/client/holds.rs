//! Calls for holds: the minimum hold of a claim, and maintenance.

use std::time::Duration;

use reqwest::Method;

use crate::{
    claims::{ClaimRequest, ClaimView},
    client::{Answer, Call, Client, ClientError, acquire::AcquireCall, read_json},
    error::Applied,
    holds::{HoldView, LockStatus, LockStatusList, MaintenanceRequest},
    path,
    query::{ListQuery, ReadQuery},
};

/// Marks the error of a later request for a claim that an earlier one may have created.
pub(super) fn undecided(mut error: ClientError) -> ClientError {
    if let ClientError::Problem(problem) = &mut error {
        problem.applied = Applied::Unknown;
    }
    if let ClientError::Unreachable { attempts, last } = error {
        return ClientError::OutcomeUnknown { attempts, last };
    }
    error
}

impl Client {
    /// Like [`put_claim`](Self::put_claim), with a [minimum hold](super::LockRequest::min_hold).
    ///
    /// # Errors
    /// Those of [`put_claim`](Self::put_claim).
    pub async fn put_claim_with_hold(
        &self,
        namespace: &str,
        lock: &str,
        claim: &str,
        request: &ClaimRequest,
        min_hold: Duration,
    ) -> Result<Answer<ClaimView>, ClientError> {
        let acquire =
            AcquireCall::of_claim(path::claim(namespace, lock, claim), request).with_min_hold(min_hold);
        read_json(&Box::pin(self.send_acquire(acquire)).await?)
    }

    /// Closes a lock for maintenance, for up to 30 days. Its holders keep it. [`force_release`](Self::force_release) with the
    /// token of the hold opens it.
    ///
    /// # Errors
    /// `lock-held` if another caller has closed it for longer, or any other [`ClientError`].
    pub async fn close_lock(
        &self,
        namespace: &str,
        lock: &str,
        request: &MaintenanceRequest,
    ) -> Result<Answer<HoldView>, ClientError> {
        self.json(Call::keyed(Method::POST, path::hold(namespace, lock)).with_json(request)).await
    }

    /// Like [`get_lock`](Self::get_lock), with the lock's hold.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn get_lock_status(
        &self,
        namespace: &str,
        lock: &str,
        query: &ReadQuery,
    ) -> Result<Answer<LockStatus>, ClientError> {
        self.json(Call::get(path::lock(namespace, lock) + &query.to_query_string())).await
    }

    /// Like [`list_locks`](Self::list_locks), with the locks' holds.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn list_lock_statuses(
        &self,
        namespace: &str,
        query: &ListQuery,
    ) -> Result<Answer<LockStatusList>, ClientError> {
        self.json(Call::get(path::locks(namespace) + &query.to_query_string())).await
    }
}
