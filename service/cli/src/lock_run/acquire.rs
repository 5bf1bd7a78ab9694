//! Acquires the lock: one immediate attempt, then a wait in the queue.
//!
//! The claim belongs to a session that this process keeps alive while it waits. So a waiter that is stopped
//! or dead leaves the queue one TTL later, and never gets a lock that it cannot use.

use std::convert::Infallible;
use std::time::Duration;

use holdfast_api::claims::{ClaimMode, ClaimRequest, ClaimView, ContestKind};
use holdfast_api::client::{Client, ClientError, LockGuard, LockRequest, Lost, Session};
use holdfast_api::holds::HoldView;
use holdfast_api::query::{Consistency, ReadQuery};
use holdfast_api::{ErrorCode, Problem};
use tokio::time::Instant;

use crate::lock_run::signals::{ForwardedSignal, Signals};
use crate::lock_run::waiting::{WaitProgress, obstacles};
use crate::lock_run::{LockRun, RunError, RunExit, WaitLimit, brief, notify, terminal};

/// The default timeout of a call, after which the cluster counts as unreachable. It allows for two elections.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait of one request. The next request keeps the position in the queue.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(60);
/// The time by which the response to a waiting request may exceed its wait.
const RESPONSE_DELAY_MAX: Duration = Duration::from_secs(1);
/// The interval at which the queue position is read for display.
const POSITION_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for leaving the queue.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts a session and acquires the lock.
pub(super) async fn acquire(
    run: &LockRun<'_>,
    signals: &mut Signals,
) -> Result<(Session, LockGuard), RunError> {
    let client = run.target.session_client(REQUEST_TIMEOUT);
    let (session, waited) = tokio::select! {
        started = Box::pin(start_session(run, &client)) => started?,
        signal = termination_signal(signals) => return Err(signalled(run, signal)),
    };
    let contender = Contender { run, client, session: &session, claim: random_id(), waited };
    let guard = tokio::select! {
        guard = Box::pin(contender.acquire()) => guard,
        signal = termination_signal(signals) => Err(signalled(run, signal)),
    };
    match guard {
        Ok(guard) => {
            run.target.mute_retry_warnings();
            Ok((session, guard))
        }
        Err(failure) => {
            // Ending the session ends the claim. If the cluster does not respond, both expire after one TTL.
            let _ = tokio::time::timeout(WITHDRAW_TIMEOUT, Box::pin(session.end())).await;
            Err(failure)
        }
    }
}

/// Starts the session. A quiet period counts as part of the wait for the lock, so this also returns the time that it took.
async fn start_session(run: &LockRun<'_>, client: &Client) -> Result<(Session, Duration), RunError> {
    let began = Instant::now();
    let mut waited = Duration::ZERO;
    loop {
        let mut session = client.session(run.timing.ttl()).lock_delay(run.lock_delay);
        if let Some(name) = process_name() {
            session = session.name(name);
        }
        let error = match Box::pin(session.start()).await {
            Ok(session) => return Ok((session, waited)),
            Err(error) => error,
        };
        let is_quiet = matches!(&error, ClientError::Problem(problem) if problem.cause.as_deref() == Some("quiet-period"));
        waited = began.elapsed();
        if !is_quiet || matches!(run.wait, WaitLimit::For(wait) if wait <= waited) {
            return Err(request_failed(run, &error));
        }
        tokio::time::sleep(POSITION_POLL_INTERVAL).await;
    }
}

/// Returns the session name that identifies this process: `host:pid`.
fn process_name() -> Option<String> {
    let system = rustix::system::uname();
    let host = system.nodename().to_str().ok().filter(|host| !host.is_empty())?;
    Some(format!("{host}:{}", std::process::id()))
}

fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Waits for a termination signal. Ctrl-Z stops this process as usual.
async fn termination_signal(signals: &mut Signals) -> ForwardedSignal {
    loop {
        let signal = signals.next().await;
        if signal.is_termination() {
            return signal;
        }
        if signal == ForwardedSignal::Tstp {
            terminal::stop_self();
        }
    }
}

fn signalled(run: &LockRun<'_>, signal: ForwardedSignal) -> RunError {
    let reason = format!("interrupted by a signal before {} was granted{}", run.what(), run.not_run());
    RunError::new(RunExit::Signalled(signal), reason)
}

/// Converts a failed call to the error of the run.
fn request_failed(run: &LockRun<'_>, error: &ClientError) -> RunError {
    let reason = run.target.failed(&format!("acquire {}", run.what()), error).reason;
    RunError::new(exit_of(error), reason)
}

pub(super) fn exit_of(error: &ClientError) -> RunExit {
    match error {
        ClientError::Problem(problem) => exit_of_code(problem.code()),
        ClientError::OutcomeUnknown { .. }
        | ClientError::Unreachable { .. }
        | ClientError::Protocol { .. } => RunExit::Unreachable,
        ClientError::InvalidRequest(_) => RunExit::Failed,
    }
}

const fn exit_of_code(code: ErrorCode) -> RunExit {
    match code {
        ErrorCode::LockHeld
        | ErrorCode::LockModeConflict
        | ErrorCode::WaitTimeout
        | ErrorCode::QueueFull
        | ErrorCode::ClaimEnded => RunExit::NotAcquired,
        ErrorCode::Unauthenticated | ErrorCode::Forbidden => RunExit::Denied,
        ErrorCode::Overloaded
        | ErrorCode::NoLeader
        | ErrorCode::ShuttingDown
        | ErrorCode::NotBootstrapped
        | ErrorCode::RevisionNotReached
        | ErrorCode::OutcomeUnknown
        | ErrorCode::DiskReserve
        // The session expired during the wait, because no keepalive reached the cluster for one TTL.
        | ErrorCode::SessionNotFound
        | ErrorCode::SessionExpired => RunExit::Unreachable,
        ErrorCode::InvalidJson
        | ErrorCode::InvalidField
        | ErrorCode::InvalidName
        | ErrorCode::InvalidHeader
        | ErrorCode::FutureRevision
        | ErrorCode::NamespaceNotFound
        | ErrorCode::ClaimNotFound
        | ErrorCode::KeyNotFound
        | ErrorCode::MemberNotFound
        | ErrorCode::RouteNotFound
        | ErrorCode::MethodNotAllowed
        | ErrorCode::SessionExists
        | ErrorCode::ClaimConflict
        | ErrorCode::WouldDeadlock
        | ErrorCode::NamespaceNotEmpty
        | ErrorCode::IdempotencyInFlight
        | ErrorCode::AlreadyBootstrapped
        | ErrorCode::ChangeInFlight
        | ErrorCode::NotCaughtUp
        | ErrorCode::WouldLoseQuorum
        | ErrorCode::LastVoter
        | ErrorCode::RevisionCompacted
        | ErrorCode::HistoryChanged
        | ErrorCode::TooLarge
        | ErrorCode::RevisionMismatch
        | ErrorCode::StaleToken
        | ErrorCode::TokenMismatch
        | ErrorCode::MembershipChanged
        | ErrorCode::UnsupportedMediaType
        | ErrorCode::OutOfRange
        | ErrorCode::IdempotencyKeyReused => RunExit::Failed,
    }
}

/// This process as a contender for the lock.
struct Contender<'a> {
    run: &'a LockRun<'a>,
    client: Client,
    session: &'a Session,
    claim: String,
    /// The part of the wait that passed before the session existed.
    waited: Duration,
}

impl Contender<'_> {
    async fn acquire(&self) -> Result<LockGuard, RunError> {
        // The immediate attempt has its own claim id, because the client deletes the claim if a response is
        // lost.
        let hold = match Box::pin(self.request().acquire()).await {
            Ok(guard) => return Ok(guard),
            Err(ClientError::Problem(problem)) if problem.code() == ErrorCode::LockHeld => {
                if self.run.wait == WaitLimit::For(Duration::ZERO) {
                    return Err(self.held(&problem));
                }
                problem.hold.map(|hold| *hold)
            }
            Err(error) => return Err(request_failed(self.run, &error)),
        };
        let since = Instant::now();
        self.queue(since, hold).await?;
        // The claim is granted. Repeating the request returns its token and establishes the local lease.
        let request = self.request().claim(&self.claim);
        let guard = Box::pin(request.acquire()).await.map_err(|error| request_failed(self.run, &error))?;
        let token = guard.fencing_token();
        notify(&format!("{} granted after {}, token {token}", self.run.what(), brief(since.elapsed())));
        Ok(guard)
    }

    fn request(&self) -> LockRequest {
        let namespace = &self.run.target.namespace;
        let name = &self.run.name;
        let request = match self.run.kind {
            ContestKind::Lock => self.client.lock(namespace, name),
            ContestKind::Election => self.client.campaign(namespace, name),
        };
        let request = request.session(self.session).min_hold(self.run.min_hold);
        let request = match (self.run.share.mode(), self.run.share.of) {
            (Some(ClaimMode::Shared), _) => request.shared(),
            (Some(ClaimMode::Permits), Some(of)) => request.permits(self.run.share.permits.unwrap_or(1), of),
            (Some(ClaimMode::Exclusive | ClaimMode::Permits) | None, _) => request,
        };
        match &self.run.label {
            Some(label) => request.label(label),
            None => request,
        }
    }

    fn held(&self, problem: &Problem) -> RunError {
        let holders = problem.holders.as_deref().unwrap_or_default();
        let what = self.run.what();
        RunError::new(
            RunExit::NotAcquired,
            format!(
                "{what} is {}{}",
                obstacles(holders, problem.hold.as_deref(), problem.delay_remaining_ms),
                self.run.not_run()
            ),
        )
    }

    /// Waits in the queue until the claim is granted.
    async fn queue(&self, since: Instant, hold: Option<HoldView>) -> Result<(), RunError> {
        let until = match self.run.wait {
            WaitLimit::For(wait) => since.checked_add(wait.saturating_sub(self.waited)),
            WaitLimit::Forever => None,
        };
        let mut progress = WaitProgress::start(&self.run.what(), hold);
        // The first request only joins the queue.
        let mut wait = Duration::ZERO;
        let mut timeout = REQUEST_TIMEOUT;
        loop {
            let response = tokio::select! {
                biased;
                lost = self.session.lost() => return Err(self.lost_while_waiting(lost)),
                response = tokio::time::timeout(timeout, self.put(wait)) => response,
                never = self.show_position(&mut progress) => match never {},
            };
            match response {
                Ok(Ok(ClaimView::Held(_))) => return Ok(()),
                Ok(Ok(ClaimView::Queued(view))) => progress.show(&view),
                Ok(Ok(ClaimView::Released(_) | ClaimView::Lost(_))) => {
                    let reason = format!("the claim on {} was ended by another client", self.run.what());
                    return Err(RunError::new(RunExit::NotAcquired, reason));
                }
                // The claim keeps its position while the session is alive.
                Ok(Err(error)) if is_transient(&error) => {}
                // The credential may be renewed. If it is not, the keepalives fail too, and the session is lost.
                Ok(Err(error)) if error.code() == Some(ErrorCode::Unauthenticated) => {
                    tokio::time::sleep(POSITION_POLL_INTERVAL).await;
                }
                Ok(Err(error)) => return Err(request_failed(self.run, &error)),
                Err(_elapsed) => {}
            }
            let left =
                until.map_or(REQUEST_WAIT_MAX, |until| until.saturating_duration_since(Instant::now()));
            if left.is_zero() {
                return Err(self.wait_timed_out(&progress));
            }
            wait = left.min(REQUEST_WAIT_MAX);
            timeout = wait + RESPONSE_DELAY_MAX;
        }
    }

    async fn put(&self, wait: Duration) -> Result<ClaimView, ClientError> {
        let request = ClaimRequest {
            session: Some(self.session.id().to_owned()),
            wait_ms: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
            keep_waiting: true,
            label: self.run.label.clone(),
            mode: self.run.share.mode(),
            permits: self.run.share.of.map(|_| self.run.share.permits.unwrap_or(1)),
            of: self.run.share.of,
            ..ClaimRequest::default()
        };
        let namespace = &self.run.target.namespace;
        let name = &self.run.name;
        let response = match self.run.kind {
            ContestKind::Lock => {
                self.client
                    .put_claim_with_hold(namespace, name, &self.claim, &request, self.run.min_hold)
                    .await
            }
            ContestKind::Election => self.client.put_candidate(namespace, name, &self.claim, &request).await,
        };
        Ok(response?.value)
    }

    /// Polls and displays the queue position. Never returns.
    async fn show_position(&self, progress: &mut WaitProgress) -> Infallible {
        let stale = ReadQuery { consistency: Some(Consistency::Stale), ..ReadQuery::default() };
        let namespace = &self.run.target.namespace;
        let name = &self.run.name;
        loop {
            tokio::time::sleep(POSITION_POLL_INTERVAL).await;
            let read = match self.run.kind {
                ContestKind::Lock => self.client.get_claim(namespace, name, &self.claim, &stale).await,
                ContestKind::Election => {
                    self.client.get_candidate(namespace, name, &self.claim, &stale).await
                }
            };
            // A failed read is only repeated; the waiting request determines the outcome.
            if let Ok(view) = read
                && let ClaimView::Queued(queued) = view.value
            {
                // A hold is what is left to explain a wait without holders.
                if self.run.kind == ContestKind::Lock
                    && (queued.holders.is_empty() || progress.hold.is_some())
                    && let Ok(status) = self.client.get_lock_status(namespace, name, &stale).await
                {
                    progress.hold = status.value.hold;
                }
                progress.show(&queued);
            }
        }
    }

    fn lost_while_waiting(&self, lost: Lost) -> RunError {
        let what = self.run.what();
        match lost {
            Lost::SessionEnded | Lost::ClaimEnded => RunError::new(
                RunExit::NotAcquired,
                format!("the session was ended while waiting for {what}{}", self.run.not_run()),
            ),
            Lost::LeaseRanOut | Lost::GivenUp => RunError::new(
                RunExit::Unreachable,
                format!(
                    "no response from the cluster for {} while waiting for {what}{}\n  next:  `holdfast \
                     cluster status` shows whether the cluster has a quorum",
                    brief(self.run.timing.ttl()),
                    self.run.not_run()
                ),
            ),
        }
    }

    fn wait_timed_out(&self, progress: &WaitProgress) -> RunError {
        let wait = match self.run.wait {
            WaitLimit::For(wait) => brief(wait),
            WaitLimit::Forever => "an unlimited wait".to_owned(),
        };
        let what = self.run.what();
        let reason = format!(
            "{what} was not granted within {wait}: {}{}\n  next:  increase --wait; {}",
            progress.last_status(),
            self.run.not_run(),
            self.run.holder_advice()
        );
        RunError::new(RunExit::NotAcquired, reason)
    }
}

/// Returns whether the same request may succeed later.
fn is_transient(error: &ClientError) -> bool {
    match error {
        ClientError::Problem(problem) => problem.retryable,
        ClientError::OutcomeUnknown { .. } | ClientError::Unreachable { .. } => true,
        ClientError::Protocol { .. } | ClientError::InvalidRequest(_) => false,
    }
}
