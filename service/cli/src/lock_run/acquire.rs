//! Acquires the lock, and describes why it was not granted.
//!
//! The claim belongs to a session that this process keeps alive while it waits. So a waiter that is stopped
//! or dead leaves the queue one TTL later, and never gets a lock that it cannot use.

use std::time::Duration;

use holdfast_api::claims::{ClaimMode, ContestKind, QueuedClaim};
use holdfast_api::client::{Client, ClientError, LockGuard, LockRequest, Session};
use holdfast_api::{ErrorCode, Problem};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::lock_run::signals::{ForwardedSignal, Signals};
use crate::lock_run::waiting::{obstacles, queue_status, show_progress};
use crate::lock_run::{LockRun, RunError, RunExit, brief, notify, terminal};

/// The default timeout of a call, after which the cluster counts as unreachable. It allows for two elections.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for leaving the queue.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts a session and acquires the lock.
pub(super) async fn acquire(
    run: &LockRun<'_>,
    signals: &mut Signals,
) -> Result<(Session, LockGuard), RunError> {
    let client = run.target.session_client(REQUEST_TIMEOUT);
    let mut session = client
        .session(run.timing.ttl())
        .renew_every(run.timing.renewal_interval())
        .lock_delay(run.lock_delay);
    if let Some(name) = process_name() {
        session = session.name(name);
    }
    let (sender, queued) = watch::channel(None);
    let request =
        request(run, &client).on_queued(move |claim| drop(sender.send_replace(Some(claim.clone()))));
    let began = Instant::now();
    let acquired = tokio::select! {
        acquired = Box::pin(request.acquire_in_new_session(session)) => {
            acquired.map_err(|error| not_acquired(run, &error, queued.borrow().as_ref()))
        }
        signal = termination_signal(signals) => Err(signalled(run, signal)),
        never = Box::pin(show_progress(run, &client, queued.clone())) => match never {},
    };
    let Ok((_, guard)) = &acquired else {
        // The client deletes the session, and with it the claim. If the cluster does not respond, both expire after one TTL.
        let _ = tokio::time::timeout(WITHDRAW_TIMEOUT, client.finish_clean_up()).await;
        return acquired;
    };
    if queued.borrow().is_some() {
        let token = guard.fencing_token();
        notify(&format!("{} granted after {}, token {token}", run.what(), brief(began.elapsed())));
    }
    run.target.mute_retry_warnings();
    acquired
}

fn request(run: &LockRun<'_>, client: &Client) -> LockRequest {
    let namespace = &run.target.namespace;
    let request = match run.kind {
        ContestKind::Lock => client.lock(namespace, &run.name),
        ContestKind::Election => client.campaign(namespace, &run.name),
    };
    let request = request.wait(run.wait.time()).min_hold(run.min_hold);
    let request = match (run.share.mode(), run.share.of) {
        (Some(ClaimMode::Shared), _) => request.shared(),
        (Some(ClaimMode::Permits), Some(of)) => request.permits(run.share.permits.unwrap_or(1), of),
        (Some(ClaimMode::Exclusive | ClaimMode::Permits) | None, _) => request,
    };
    match &run.label {
        Some(label) => request.label(label),
        None => request,
    }
}

/// Returns the session name that identifies this process: `host:pid`. With `HOLDFAST_CLIENT_NAME`, the client's default applies.
fn process_name() -> Option<String> {
    if std::env::var("HOLDFAST_CLIENT_NAME").is_ok_and(|name| !name.is_empty()) {
        return None;
    }
    let system = rustix::system::uname();
    let host = system.nodename().to_str().ok().filter(|host| !host.is_empty())?;
    Some(format!("{host}:{}", std::process::id()))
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

/// Converts a failed acquire to the error of the run. `queued` is the last known state of its claim.
fn not_acquired(run: &LockRun<'_>, error: &ClientError, queued: Option<&QueuedClaim>) -> RunError {
    let reason = match (error, error.code()) {
        (ClientError::Problem(problem), Some(ErrorCode::LockHeld)) => held(run, problem),
        (ClientError::Problem(problem), Some(ErrorCode::WaitTimeout)) => timed_out(run, problem, queued),
        _ => run.target.failed(&format!("acquire {}", run.what()), error).reason,
    };
    RunError::new(exit_of(error), reason)
}

fn held(run: &LockRun<'_>, problem: &Problem) -> String {
    let holders = problem.holders.as_deref().unwrap_or_default();
    let obstacles = obstacles(holders, problem.hold.as_deref(), problem.delay_remaining_ms);
    format!("{} is {obstacles}{}", run.what(), run.not_run())
}

fn timed_out(run: &LockRun<'_>, problem: &Problem, queued: Option<&QueuedClaim>) -> String {
    let status = queued.map(|claim| queue_status(claim, problem.hold.as_deref()));
    format!(
        "{} was not granted within {}: {}{}\n  next:  increase --wait; {}",
        run.what(),
        brief(run.wait.time()),
        status.as_deref().unwrap_or("queue position unknown"),
        run.not_run(),
        run.holder_advice()
    )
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
