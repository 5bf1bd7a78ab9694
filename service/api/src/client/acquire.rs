//! The calls that acquire a lock, leadership or a lock set.
//!
//! A node that holds a waiting request is silent, and so is a frozen one. A wait is therefore a series of short calls, each
//! of which must get a response. They repeat one claim id, which keeps its position in the queue.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use reqwest::Method;
use serde_json::{Value, json};

use crate::{
    Applied, ErrorCode, Problem,
    claims::{ClaimRequest, ClaimView, EndReason, QueuedClaim},
    client::{
        Call, Client, ClientError,
        clock::CallDeadline,
        holds::undecided,
        millis, read_json,
        transport::CallResponse,
        turns::Holding,
        wait::{CALL_WAIT_MIN, Wait},
    },
    lock_sets::LockSetRequest,
};

/// The longest wait of one call. Proxies commonly close a connection that is silent for 30 or 60 s.
const CALL_WAIT_MAX: Duration = Duration::from_secs(5);
/// The longest wait of the first of several calls that wait, so that a frozen node does not delay a free lock for long.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(1);
/// The interval at which a waiter whose credential has expired tries the one in its file.
const CREDENTIAL_RETRY_PERIOD: Duration = Duration::from_secs(1);

/// The callback for a claim that is still queued.
#[derive(Clone)]
pub(super) struct OnQueued(pub(super) Arc<dyn Fn(&QueuedClaim) + Send + Sync>);

impl fmt::Debug for OnQueued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnQueued")
    }
}

/// An acquire request, which is the same for all calls of its wait.
pub(super) struct AcquireCall {
    /// The path of the claim.
    pub(super) path: String,
    pub(super) body: Value,
    /// The claim that the same request releases.
    pub(super) release: Option<String>,
    pub(super) wait: Wait,
    /// The TTL of the claim's session, if it is known.
    pub(super) ttl: Option<Duration>,
    pub(super) on_queued: Option<OnQueued>,
    /// Set once the claim is queued, for the other users of its session.
    pub(super) is_queued: Arc<AtomicBool>,
    pub(super) holding: Option<Holding>,
}

impl AcquireCall {
    pub(super) fn of_claim(path: String, request: &ClaimRequest) -> Self {
        let ttl = request.ttl_ms.map(Duration::from_millis);
        Self { ttl, ..Self::new(path, json!(request), request.wait_ms) }
    }

    pub(super) fn of_set(path: String, request: &LockSetRequest) -> Self {
        Self::new(path, json!(request), request.wait_ms)
    }

    pub(super) fn with_min_hold(mut self, min_hold: Duration) -> Self {
        if !min_hold.is_zero() {
            self.body["min_hold_ms"] = millis(min_hold).into();
        }
        self
    }

    fn new(path: String, body: Value, wait_ms: u64) -> Self {
        let wait = Wait::start(Duration::from_millis(wait_ms));
        Self {
            path,
            body,
            release: None,
            wait,
            ttl: None,
            on_queued: None,
            is_queued: Arc::default(),
            holding: None,
        }
    }

    /// Returns the wait of the next call. The server renews a claim's own session only while a request waits, so a frozen node
    /// must be noticed well within the TTL.
    fn next_wait(&self) -> Duration {
        let longest = self.ttl.map_or(CALL_WAIT_MAX, |ttl| (ttl / 3).clamp(CALL_WAIT_MIN, CALL_WAIT_MAX));
        self.wait.left.min(longest)
    }

    fn first_wait(&self) -> Duration {
        let wait = self.next_wait();
        if wait < self.wait.left { wait.min(FIRST_WAIT_MAX) } else { wait }
    }

    pub(super) fn call(&self, wait: Duration, is_last: bool) -> Call {
        self.call_holding(wait, is_last, self.holding.as_ref().map(Holding::claims))
    }

    /// Returns a call that only checks whether the users behind this wait close a cycle. The next call replaces its list.
    fn probe(&self) -> Option<Call> {
        let claims = self.holding.as_ref()?.with_dependents()?;
        Some(self.call_holding(CALL_WAIT_MIN, false, Some(claims)))
    }

    fn call_holding(&self, wait: Duration, is_last: bool, holding: Option<Vec<String>>) -> Call {
        let mut body = self.body.clone();
        if !wait.is_zero() {
            body["wait_ms"] = millis(wait).into();
        }
        if !is_last {
            body["keep_waiting"] = true.into();
        }
        if let Some(claims) = holding {
            body["holding"] = claims.into();
        }
        let query = self.release.as_ref().map(|claim| format!("?release={claim}")).unwrap_or_default();
        Call::by_id(Method::PUT, self.path.clone() + &query).with_json(&body).with_wait(wait)
    }
}

impl Client {
    /// Sends the claim, and waits until it is granted, has ended or is rejected, or the limit has passed.
    pub(super) async fn send_acquire(&self, mut acquire: AcquireCall) -> Result<CallResponse, ClientError> {
        let client = self.during(acquire.wait);
        // A call that only joins the queue reports the position at once.
        let mut wait = if acquire.on_queued.is_some() { Duration::ZERO } else { acquire.first_wait() };
        let mut may_exist = false;
        let mut credential_deadline = None;
        let mut may_probe = false;
        loop {
            let probe = if may_probe && !acquire.wait.is_over() { acquire.probe() } else { None };
            may_probe = probe.is_none();
            let is_last = probe.is_none() && wait == acquire.wait.left;
            let call = probe.unwrap_or_else(|| acquire.call(wait, is_last));
            match client.send(call).await {
                Ok(reply) if reply.wire.status == 202 && !is_last => {
                    may_exist = true;
                    credential_deadline = None;
                    acquire.release = None;
                    acquire.is_queued.store(true, Ordering::Relaxed);
                    if let Some(OnQueued(callback)) = &acquire.on_queued
                        && let Ok(ClaimView::Queued(queued)) = read_json(&reply).map(|view| view.value)
                    {
                        callback(&queued);
                    }
                }
                Ok(reply) => return Ok(reply),
                Err(error) => {
                    may_exist |= error.applied() != Applied::No;
                    let may_go_on = may_exist && !acquire.wait.is_over();
                    if !(may_go_on && self.expects_new_credential(&error, &mut credential_deadline)) {
                        return Err(if may_exist { after_earlier_attempts(error) } else { error });
                    }
                    tokio::time::sleep(CREDENTIAL_RETRY_PERIOD).await;
                }
            }
            acquire.wait.update();
            wait = if wait.is_zero() { acquire.first_wait() } else { acquire.next_wait() };
        }
    }

    /// Gives a waiter, like a watch, the time of a call to find a renewed credential in its file.
    fn expects_new_credential(&self, error: &ClientError, deadline: &mut Option<CallDeadline>) -> bool {
        error.code() == Some(ErrorCode::Unauthenticated)
            && self.transport.credential_can_change()
            && !deadline.get_or_insert_with(|| CallDeadline::after(self.deadline())).remaining().is_zero()
    }
}

/// Returns what an error means for a claim that an earlier attempt may have created.
fn after_earlier_attempts(error: ClientError) -> ClientError {
    if matches!(&error, ClientError::Problem(problem) if problem.reason == Some(EndReason::TimedOut)) {
        // The response that reported the timeout was lost.
        return Problem::new(ErrorCode::WaitTimeout, "the lock was not granted within the wait").into();
    }
    let has_ended = matches!(error.code(), Some(ErrorCode::WaitTimeout | ErrorCode::ClaimEnded));
    if has_ended { error } else { undecided(error) }
}
