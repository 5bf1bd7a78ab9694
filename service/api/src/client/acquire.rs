//! The request that acquires a lock, leadership or a lock set.
//!
//! A node that holds a waiting request is silent, and so is a frozen one. To tell them apart, the client
//! reads the claim on another connection while it waits, and repeats the request once the response is
//! overdue. The claim keeps its id, and so its position in the queue.

use std::time::Duration;

use reqwest::Method;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    ErrorCode,
    claims::ClaimRequest,
    client::{Call, Client, ClientError, Sleep, hedge::Hedge, read_json, transport::CallResponse},
};

/// The interval between checks grows by a step for every so many claims ahead: the server counts them all.
const POSITIONS_PER_STEP: u32 = 100;

/// The fields of a claim or lock set that a check needs.
#[derive(Deserialize)]
struct ClaimProbe {
    state: String,
    session: Option<String>,
    #[serde(default)]
    position: u32,
}

/// An acquire request without its body.
pub(super) struct AcquireCall {
    /// The path of the claim.
    pub(super) path: String,
    /// The claim that the same request releases.
    pub(super) release: Option<String>,
    pub(super) wait: Duration,
    /// Whether the claim creates its own session, which the server renews only while a request waits.
    pub(super) has_own_session: bool,
}

impl AcquireCall {
    pub(super) fn of_claim(path: String, request: &ClaimRequest, release: Option<&str>) -> Self {
        Self {
            path,
            release: release.map(str::to_owned),
            wait: Duration::from_millis(request.wait_ms),
            has_own_session: request.session.is_none(),
        }
    }
}

impl Client {
    pub(super) async fn send_acquire(
        &self,
        acquire: AcquireCall,
        body: &(impl Serialize + Sync),
    ) -> Result<CallResponse, ClientError> {
        let query = acquire.release.as_ref().map(|claim| format!("?release={claim}")).unwrap_or_default();
        let call =
            Call::by_id(Method::PUT, acquire.path.clone() + &query).with_json(body).with_wait(acquire.wait);
        let started_at = Instant::now();
        let overdue = || -> Sleep<'_> { Box::pin(self.response_overdue(&acquire, started_at)) };
        self.send_hedged(call, Hedge::When(&overdue)).await
    }

    /// Resolves when the cluster is reachable and has no reason to hold the request.
    async fn response_overdue(&self, acquire: &AcquireCall, started_at: Instant) {
        let mut interval = self.timeouts.overdue;
        loop {
            tokio::time::sleep(interval).await;
            let read = Call::get(acquire.path.clone());
            let reply = self.send_hedged(read, Hedge::After(self.timeouts.hedge)).await;
            let ClaimProbe { state, session, position } = match reply.and_then(|reply| read_json(&reply)) {
                Ok(response) => response.value,
                Err(error) if error.code() == Some(ErrorCode::ClaimNotFound) => return,
                Err(_) => continue,
            };
            if state != "queued" || acquire.wait.saturating_add(self.timeouts.overdue) < started_at.elapsed()
            {
                return;
            }
            interval = self.timeouts.overdue * (1 + position / POSITIONS_PER_STEP);
            if let Some(session) = session.filter(|_| acquire.has_own_session) {
                // The request may wait on a node that has lost the leadership. The next read shows a failure.
                let _ = self.send_keepalive(&session).await;
            }
        }
    }
}
