//! Cancels a claim whose id the client never learns.
//!
//! The id of a claim from a `POST` without an idempotency key exists only in the response. If that is not
//! sent, no client can resume the wait or release the lock. The node that chose the id then releases the claim,
//! which is right in any order with the acquire: it leaves the queue, frees a lock that was granted meanwhile,
//! or keeps a delayed acquire from taking effect.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use holdfast_api::ErrorCode;
use holdfast_core::domain::ClaimRef;
use holdfast_node::service::Caller;

use crate::App;
use crate::error::{self, ApiError};
use crate::request::Context;

/// How long a node tries to release an abandoned claim. The leader also ends a queued one by itself.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long an error response waits for the release.
const RESPONSE_DELAY_MAX: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Releases a claim when dropped, as the server drops a handler whose connection has closed.
pub(super) struct ReleaseOnDrop(Option<PendingRelease>);

struct PendingRelease {
    app: Arc<App>,
    /// Holds the request's permit, which bounds the number of pending releases.
    caller: Caller,
    claim: ClaimRef,
    path: String,
}

impl ReleaseOnDrop {
    /// Guards the claim at `path`, which the request of `context` is about to create.
    pub(super) fn new(app: &Arc<App>, context: &Context, claim: ClaimRef, path: &str) -> Self {
        let caller = Caller::new(context.caller.authenticated().clone(), Arc::clone(context.caller.permit()));
        Self(Some(PendingRelease { app: Arc::clone(app), caller, claim, path: path.to_owned() }))
    }

    /// Passes on the result of the request. The claim is released if the outcome is unknown.
    pub(super) async fn settle(mut self, result: Result<Response, ApiError>) -> Result<Response, ApiError> {
        let Some(release) = self.0.take() else { return result };
        match result {
            Err(failure) if failure.code() == ErrorCode::OutcomeUnknown => {
                let path = release.path.clone();
                // A node that shuts down waits only for its requests.
                let released = tokio::time::timeout(RESPONSE_DELAY_MAX, tokio::spawn(release.run())).await;
                // An isolated node or a retired cluster may never succeed, so the client gets the means to.
                let state = if released.is_ok() {
                    "its claim is cancelled".to_owned()
                } else {
                    format!("this node could not cancel its claim yet, so DELETE {path}")
                };
                let detail = format!(
                    "the request was interrupted and cannot be resumed; to keep the queue position, send an \
                     Idempotency-Key or choose the claim id; {state}"
                );
                Err(error::outcome_unknown(detail, false))
            }
            Ok(_) | Err(_) => result,
        }
    }
}

impl Drop for ReleaseOnDrop {
    fn drop(&mut self) {
        if let Some(release) = self.0.take() {
            tokio::spawn(release.run());
        }
    }
}

impl PendingRelease {
    async fn run(self) {
        let Self { app, caller, claim, .. } = self;
        caller.permit().begin_wait();
        let released = async {
            while let Err(error) = app.service.release(&caller, claim.clone()).await {
                let status = ApiError::from(error).0.status();
                // After such a status, a retry would change nothing.
                if status < 500 && status != 429 {
                    return;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        if tokio::time::timeout(RELEASE_TIMEOUT, released).await.is_err() {
            tracing::warn!(
                namespace = claim.lock.namespace.as_str(),
                lock = claim.lock.lock.as_str(),
                claim = claim.claim.as_str(),
                "failed to release an abandoned claim; if it was granted, it ends with its session"
            );
        }
    }
}
