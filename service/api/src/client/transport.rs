//! The retry loop of a call: failover and retries until the outcome is definite or the deadline has passed.
//!
//! ```text
//!   attempt ──▶ success, or a final rejection ──────────────────────────────▶ done
//!      ▲  └───▶ not applied (503, 429, no connection) ──▶ backoff ──────────┐
//!      │  └───▶ maybe applied (504, lost response) ──▶ idempotent? ── yes ──┤
//!      └──────────────── same request, perhaps another endpoint ◀───────────┘   no ──▶ OutcomeUnknown
//! ```
//!
//! "Not applied" describes only its own attempt. Once any attempt may have been applied, only a definite
//! response to a retry settles the call.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use rand::RngExt;
use reqwest::{Url, header::AUTHORIZATION};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use crate::{
    client::{
        Call,
        attempt::{FailedAttempt, RetryTarget, WireRequest, WireResponse, attempt, open},
        clock::{CallDeadline, LeaseClock, LeaseTime},
        compat::ResponseDecoder,
        credentials::BearerToken,
        error::{AttemptError, ClientError, InvalidRequest, ProtocolError},
        grants::Grants,
        hedge::{Arrivals, Hedge, Round},
        keepalives::SharedKeepalives,
        pool::Pool,
        proxy::Route,
        replaced::{ReplacedClusters, is_discarded},
    },
    error::{Applied, ErrorCode},
};

/// The initial backoff after every endpoint has failed once. It doubles with each round.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The maximum backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The least time for which a retry is started, unless that exceeds a tenth of the call's time. The deadline would cut a shorter one
/// off, and so replace a definite error by an unknown outcome.
const RETRY_TIME_MIN: Duration = Duration::from_millis(250);
/// The fewest connections tried between two pauses while nodes close them: one endpoint may be a load balancer.
const CONNECTIONS_PER_PAUSE: u32 = 3;

/// The effect of repeating a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replay {
    /// The request changes nothing.
    Read,
    /// The request has an idempotency key, so a retry returns the original response.
    ByKey,
    /// The request names the id that it creates or ends. A retry never repeats the effect, but its response
    /// reflects the current state. So a rejected retry does not prove that an earlier attempt was not
    /// applied.
    ById,
    /// A retry could apply the request twice.
    Never,
}

/// The timeouts of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientTimeouts {
    /// The timeout of one attempt.
    pub(crate) attempt: Duration,
    /// The timeout of the whole call.
    pub(crate) overall: Duration,
    /// The idle timeout of an event stream.
    pub(crate) silence: Duration,
    /// The delay before a request that adds no log entry is hedged.
    pub(crate) hedge: Duration,
    /// The delay before a write to a session or claim is hedged.
    pub(crate) overdue: Duration,
    /// The longest time between two keepalives of a session, unless a fifth of its TTL is less.
    pub(crate) renewal: Duration,
    /// Whether a call uses all its time even after a 401 or a TLS fault, in case a file is replaced meanwhile.
    pub(crate) is_persistent: bool,
    /// The limit of the wait for a lock that the call is part of. `overall` counts from then.
    pub(crate) wait_limit: Option<CallDeadline>,
}

impl ClientTimeouts {
    /// Returns the rest of the wait that the call is part of, or zero.
    fn wait_left(self) -> Duration {
        self.wait_limit.map(CallDeadline::remaining).unwrap_or_default()
    }

    /// Shortens the pause after `error` to what the call has time for. Returns `None` if no retry can succeed in time.
    fn fit(self, mut pause: Duration, error: &AttemptError, deadline: CallDeadline) -> Option<Duration> {
        if self.is_persistent {
            // A lease has no time for a long pause.
            pause = pause.min(self.hedge);
        }
        let wait_left = self.wait_left();
        if !wait_left.is_zero() {
            return Some(pause.min(wait_left));
        }
        // A node in its quiet period reports for how long it grants no lock.
        let closed_for = if let (AttemptError::Problem(problem), Some(_)) = (error, self.wait_limit) {
            Duration::from_millis(problem.delay_remaining_ms.unwrap_or(0))
        } else {
            Duration::ZERO
        };
        // A keepalive uses all its time, because only its success matters.
        let needed = if self.is_persistent { Duration::ZERO } else { RETRY_TIME_MIN.min(self.overall / 10) };
        (pause.max(closed_for).saturating_add(needed) < deadline.remaining()).then_some(pause)
    }
}

type RetryCallback = dyn Fn(&str, &AttemptError) + Send + Sync;

/// The callback for failed attempts.
#[derive(Clone)]
pub(crate) struct OnRetry(pub(crate) Arc<RetryCallback>);

impl fmt::Debug for OnRetry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnRetry")
    }
}

/// The successful response of a call.
#[derive(Debug)]
pub(crate) struct CallResponse {
    pub(crate) wire: WireResponse,
    /// The time just before the successful attempt was sent.
    pub(crate) sent_at: LeaseTime,
    /// Whether an earlier attempt of this call may have been applied.
    pub(crate) repeated: bool,
    /// Whether the request asked the server to wait.
    waited: bool,
    pub(crate) decoder: ResponseDecoder,
}

impl CallResponse {
    /// Returns whether this attempt created the session or claim at once. Only then does `sent_at` show when a session was
    /// last renewed.
    pub(crate) const fn is_fresh(&self) -> bool {
        self.wire.status == 201 && !self.repeated && !self.waited
    }
}

/// The endpoints and the connections to them.
#[derive(Debug)]
pub(crate) struct Transport {
    pub(super) pool: Pool,
    pub(super) decoder: ResponseDecoder,
    /// The endpoints, and then those that can also be reached through a proxy.
    pub(super) routes: Vec<Route>,
    /// The background deletions of claims and sessions.
    pub(super) clean_ups: TaskTracker,
    pub(super) keepalives: SharedKeepalives,
    pub(super) replaced: ReplacedClusters,
    pub(super) grants: Arc<Grants>,
    token: Option<BearerToken>,
    on_retry: Option<OnRetry>,
    /// The index of the endpoint that responded last. Calls start there.
    current: AtomicUsize,
}

impl Transport {
    pub(super) fn new(
        pool: Pool,
        routes: Vec<Route>,
        token: Option<BearerToken>,
        on_retry: Option<OnRetry>,
        decoder: ResponseDecoder,
    ) -> Self {
        assert!(!routes.is_empty(), "a transport has at least one endpoint");
        let keepalives = SharedKeepalives::default();
        Self {
            pool,
            keepalives,
            decoder,
            routes,
            clean_ups: TaskTracker::new(),
            replaced: ReplacedClusters::default(),
            grants: Arc::default(),
            token,
            on_retry,
            current: AtomicUsize::new(0),
        }
    }

    /// Makes attempts until the outcome is definite or the deadline has passed.
    pub(super) async fn call(
        &self,
        clock: &dyn LeaseClock,
        call: &Call,
        timeouts: ClientTimeouts,
        hedge: Hedge,
    ) -> Result<CallResponse, ClientError> {
        let started_at = Instant::now();
        let arrivals = &Arrivals::default();
        let deadline =
            CallDeadline::after(timeouts.overall.saturating_add(call.wait.max(timeouts.wait_left())));
        let send = |http: reqwest::Client, endpoint: usize| async move {
            let (mut request, wait) = call.attempt_at(started_at.elapsed());
            let url = Self::url(&self.routes[endpoint].url, &request.path_and_query)
                .map_err(FailedAttempt::Final)?;
            self.authorize(endpoint, &mut request);
            let timeout = deadline.remaining().min(timeouts.attempt.saturating_add(wait));
            let sent_at = clock.now();
            let mut result = attempt(&http, url, &request, timeout, arrivals, &self.replaced)
                .await
                .map(|wire| (wire, sent_at));
            if !timeouts.wait_left().is_zero() {
                result = result.map_err(FailedAttempt::retrying_server_errors);
            }
            if timeouts.is_persistent {
                result.map_err(FailedAttempt::retrying_unauthenticated)
            } else {
                result
            }
        };
        let mut next = self.current();
        let mut state = CallState { replay: call.replay, attempts: 0, uncertain: false };
        let mut failures = 0;
        let mut last = AttemptError::NoTime;
        let mut tls_faults = 0;
        while !deadline.remaining().is_zero() {
            let wait = call.wait_at(started_at.elapsed());
            let Round { result, endpoint, attempts, uncertain } =
                self.round(next, hedge, wait, arrivals, send).await;
            state.attempts += attempts;
            state.uncertain |= uncertain;
            let (retry_after, retry_target) = match result {
                Ok((wire, sent_at)) => {
                    self.current.store(endpoint, Ordering::Relaxed);
                    return Ok(CallResponse {
                        wire,
                        sent_at,
                        repeated: state.uncertain,
                        waited: !call.wait.is_zero(),
                        decoder: self.decoder.clone(),
                    });
                }
                Err(FailedAttempt::Final(error)) => {
                    self.current.store(endpoint, Ordering::Relaxed);
                    return Err(state.rejected(error));
                }
                Err(FailedAttempt::NotApplied { error, retry_after, retry_target }) => {
                    last = error;
                    (retry_after, retry_target)
                }
                Err(FailedAttempt::Uncertain { error, retry_after, replays }) => {
                    if !replays || call.replay == Replay::Never {
                        return Err(state.give_up(error));
                    }
                    last = error;
                    (retry_after, RetryTarget::OtherEndpoint)
                }
            };
            if !timeouts.is_persistent && self.is_misconfigured(&mut tls_faults, endpoint, &last) {
                break;
            }
            if retry_target == RetryTarget::SameEndpoint && !call.outlasts_overload {
                break;
            }
            next = if retry_target == RetryTarget::SameEndpoint { endpoint } else { self.after(endpoint) };
            failures += 1;
            let pause = self.pause(failures, retry_after, retry_target);
            let Some(pause) = timeouts.fit(pause, &last, deadline) else { break };
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
        Err(state.give_up(last))
    }

    fn authorize(&self, endpoint: usize, request: &mut WireRequest) {
        if let Some(header) =
            self.token.as_ref().and_then(|token| token.header_for(&self.routes[endpoint].url))
        {
            request.headers.insert(AUTHORIZATION, header);
        }
    }

    /// Returns whether a credential comes from a file, so that a later attempt may have a new one.
    pub(crate) fn credential_can_change(&self) -> bool {
        self.token.as_ref().map_or_else(|| self.pool.identity_can_change(), BearerToken::can_change)
    }

    /// Counts consecutive TLS faults, and returns whether every endpoint has had one. A proxy that does not lead to the endpoint
    /// says nothing about it.
    pub(crate) fn is_misconfigured(
        &self,
        tls_faults: &mut u32,
        endpoint: usize,
        error: &AttemptError,
    ) -> bool {
        if self.routes[endpoint].is_proxied
            && matches!(error, AttemptError::Connect(_))
            && error.tls_fault().is_none()
        {
            return false;
        }
        *tls_faults = if error.tls_fault().is_some() { tls_faults.saturating_add(1) } else { 0 };
        u32::try_from(self.routes.len()).unwrap_or(u32::MAX).max(CONNECTIONS_PER_PAUSE) <= *tls_faults
    }

    /// Reports a failed attempt, and stops reusing connections if they may lead to a node that cannot serve.
    pub(crate) fn failed(&self, endpoint: usize, error: &AttemptError, retry_target: RetryTarget) {
        if retry_target != RetryTarget::SameEndpoint && !matches!(error, AttemptError::Connect(_)) {
            self.pool.replace(self.pool.fresh());
        }
        if let Some(OnRetry(callback)) = &self.on_retry {
            callback(self.routes[endpoint].endpoint(), error);
        }
    }

    /// Returns the endpoint to try first.
    pub(crate) fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed) % self.routes.len()
    }

    /// Returns the endpoint to try after this one.
    pub(crate) const fn after(&self, endpoint: usize) -> usize {
        (endpoint + 1) % self.routes.len()
    }

    /// Opens a stream, starting at `first`. `timeout` applies to the response head of each attempt.
    pub(crate) async fn open(
        &self,
        first: usize,
        request: &WireRequest,
        timeout: Duration,
        hedge: Hedge,
    ) -> Round<reqwest::Response> {
        let send = |http: reqwest::Client, endpoint: usize| async move {
            let url = Self::url(&self.routes[endpoint].url, &request.path_and_query)
                .map_err(FailedAttempt::Final)?;
            let mut request = request.clone();
            self.authorize(endpoint, &mut request);
            open(&http, url, &request, timeout, &self.replaced).await
        };
        self.round(first, hedge, Duration::ZERO, &Arrivals::default(), send).await
    }

    /// Returns the backoff before the next attempt. It has jitter, so that clients that failed together do
    /// not retry together.
    pub(crate) fn pause(
        &self,
        attempts: u32,
        retry_after: Option<Duration>,
        retry_target: RetryTarget,
    ) -> Duration {
        let endpoints = u32::try_from(self.routes.len()).unwrap_or(u32::MAX);
        if retry_target == RetryTarget::NewConnection
            && !attempts.is_multiple_of(endpoints.max(CONNECTIONS_PER_PAUSE))
        {
            return Duration::ZERO;
        }
        let round_complete = attempts.is_multiple_of(endpoints);
        if retry_target == RetryTarget::OtherEndpointImmediately && !round_complete {
            return Duration::ZERO;
        }
        if let Some(retry_after) = retry_after {
            return retry_after + retry_after.mul_f64(rand::rng().random_range(0.0..0.25));
        }
        if retry_target == RetryTarget::OtherEndpoint && !round_complete {
            return Duration::ZERO;
        }
        let round = (attempts / endpoints).min(16);
        let backoff = BACKOFF_MIN.saturating_mul(1 << round).min(BACKOFF_MAX);
        backoff.mul_f64(rand::rng().random_range(0.5..1.0))
    }

    /// Joins an endpoint and a path that is already encoded.
    ///
    /// URL parsers resolve `.` and `..`, so a name with such a segment is rejected: it would address another
    /// resource.
    fn url(base: &Url, path_and_query: &str) -> Result<Url, ClientError> {
        let invalid = || ClientError::InvalidRequest(InvalidRequest::Path);
        let prefix = base.path().trim_end_matches('/');
        let url = format!("{}{path_and_query}", base.as_str().trim_end_matches('/'));
        let url = Url::parse(&url).map_err(|_| invalid())?;
        let path = path_and_query.split('?').next().unwrap_or_default();
        let empty_segment = path.split('/').skip(1).any(str::is_empty);
        if url.path().strip_prefix(prefix) != Some(path) || empty_segment { Err(invalid()) } else { Ok(url) }
    }
}

/// Returns the error of a call in which no attempt was applied.
pub(crate) fn not_applied_error(attempts: u32, last: AttemptError) -> ClientError {
    match last {
        AttemptError::Problem(problem) if !is_discarded(&problem) => ClientError::Problem(problem),
        AttemptError::Status(status @ 300..500) => foreign_rejection(status),
        AttemptError::Problem(_)
        | AttemptError::Connect(_)
        | AttemptError::NoAnswer(_)
        | AttemptError::Status(_)
        | AttemptError::TooLarge { .. }
        | AttemptError::NoTime
        | AttemptError::StreamEnded
        | AttemptError::Silent(_) => ClientError::Unreachable { attempts, last },
    }
}

/// Returns the error of a call that something other than a node has rejected to the end, as a wrong endpoint does.
const fn foreign_rejection(status: u16) -> ClientError {
    ClientError::Protocol { status, detail: ProtocolError::NotAProblem }
}

/// The state of a call across its attempts.
#[derive(Debug, Clone, Copy)]
struct CallState {
    replay: Replay,
    attempts: u32,
    /// Whether any attempt may have been applied.
    uncertain: bool,
}

impl CallState {
    /// Ends the call without a definite response.
    fn give_up(self, last: AttemptError) -> ClientError {
        let Self { replay, attempts, uncertain } = self;
        if let AttemptError::Status(status @ 300..500) = last {
            return foreign_rejection(status);
        }
        if uncertain && replay != Replay::Read {
            return ClientError::OutcomeUnknown { attempts, last };
        }
        not_applied_error(attempts, last)
    }

    /// Ends the call with a rejection. The rejection covers earlier attempts only if the server looked up the
    /// idempotency record. It does not when it denies access, its disk is full, a value does not fit a schema or
    /// its version lacks the call, and may not have for an unknown code.
    fn rejected(self, mut error: ClientError) -> ClientError {
        let is_unsupported = error.is_unsupported();
        if let ClientError::Problem(problem) = &mut error
            && self.uncertain
            && self.replay != Replay::Read
            && problem.applied == Applied::No
            && (self.replay == Replay::ById
                || is_unsupported
                || problem.violation.is_some()
                || matches!(
                    problem.known_code(),
                    Some(ErrorCode::DiskReserve | ErrorCode::Unauthenticated | ErrorCode::Forbidden) | None
                ))
        {
            problem.applied = Applied::Unknown;
        }
        error
    }
}
