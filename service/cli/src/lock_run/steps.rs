//! `holdfast lock acquire`, `renew` and `release`: hold a lock across separate processes, such as the steps of a CI job.
//!
//! The lock belongs to a session of its own. A handle names that session and the grant, so no state is kept on disk.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use holdfast_api::claims::EndReason;
use holdfast_api::client::{BootClock, ClientError, LeaseClock};
use holdfast_api::query::ReadQuery;
use holdfast_api::sessions::LiveState;
use holdfast_api::terminal::printable;
use holdfast_api::{ErrorCode, duration};
use holdfast_runtime::exit::{ExitReason, Fatal};
use serde_json::json;

use crate::lock_run::acquire::{self, REQUEST_TIMEOUT, exit_of};
use crate::lock_run::timing::Timing;
use crate::lock_run::{
    ContestKind, LockRun, RunError, RunExit, ShareArgs, WaitLimit, brief, catch_signals, exit_code, release,
    wait,
};
use crate::output;
use crate::target::ClientTarget;

const UNKNOWN_SESSION: &str = "the cluster does not know its session";

/// Returns the help text that follows the flags.
pub(crate) fn notes(examples: &str) -> String {
    format!(
        "Examples:\n{examples}\n
Exit codes of acquire, renew and release:
  2    invalid command line
  120  not acquired within --wait
  121  the lock was lost, or for renew, released
  122  the cluster is unreachable or has no quorum
  123  permission denied
  125  any other error
  128 + N  interrupted by signal N while waiting"
    )
}

/// The flags of `lock acquire`.
#[derive(Debug, Args)]
pub(crate) struct AcquireArgs {
    /// Lock name
    #[arg(value_name = "NAME", value_parser = crate::names::lock)]
    name: String,
    /// How long the lock is held after this command and after each `lock renew`, from 1s to 1h
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration::parse)]
    ttl: Duration,
    /// How long to wait in the queue: a duration such as 500ms, 30s or 10m, 0 to try once, or
    /// `forever`. The wait also outlasts an outage of the cluster
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = wait)]
    wait: WaitLimit,
    /// Label that identifies this job in the list of holders and waiters
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    #[command(flatten)]
    share: ShareArgs,
}

/// The argument of `lock renew` and `lock release`.
#[derive(Debug, Args)]
pub(crate) struct HandleArgs {
    /// The handle that `holdfast lock acquire` printed
    #[arg(value_name = "HANDLE", env = "HOLDFAST_LOCK_HANDLE", hide_env_values = true, value_parser = handle)]
    handle: LockHandle,
}

/// `SESSION.TOKEN`. It contains no user text, so it needs no quoting.
#[derive(Debug, Clone)]
struct LockHandle {
    session: String,
    token: u64,
}

fn handle(text: &str) -> Result<LockHandle, &'static str> {
    let parts = text.trim().split_once('.');
    let parts = parts.filter(|(id, _)| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()));
    parts
        .and_then(|(id, token)| {
            Some(LockHandle { session: id.to_ascii_lowercase(), token: token.parse().ok()? })
        })
        .ok_or("expected the value of HOLDFAST_LOCK_HANDLE that `holdfast lock acquire` printed")
}

/// Acquires the lock, prints its handle and leaves it held.
///
/// # Errors
/// [`Fatal`] if the TTL is out of range. Other errors are printed here and reported through the exit code.
pub(crate) async fn acquire(args: AcquireArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    let AcquireArgs { name, ttl, wait, label, share } = args;
    let timing = Timing::new(ttl, None).map_err(|error| Fatal::new(ExitReason::Usage, error.to_string()))?;
    let kind = ContestKind::Lock;
    let command = Vec::new();
    let lock_delay = Duration::ZERO;
    let run = LockRun {
        target,
        kind,
        name,
        timing,
        lock_delay,
        wait,
        min_hold: Duration::ZERO,
        max_hold: None,
        keep_daemons: false,
        label,
        share,
        command,
    };
    Ok(exit_code(Box::pin(acquire_and_print(&run)).await))
}

async fn acquire_and_print(run: &LockRun<'_>) -> Result<u8, RunError> {
    let (session, guard) = Box::pin(acquire::acquire(run, &mut catch_signals()?)).await?;
    let token = guard.fencing_token();
    let handle = format!("{}.{token}", session.id());
    let printed =
        output::result(run.target.output, &json!({ "handle": handle, "fencing_token": token }), |_| {
            output::line(&format!("HOLDFAST_LOCK_HANDLE={handle}\nHOLDFAST_FENCING_TOKEN={token}"))
        });
    if let Err(fatal) = printed {
        release(run, session, true).await;
        return Err(RunError::new(RunExit::Failed, format!("released {}: {fatal}", run.what())));
    }
    guard.detach();
    Ok(0)
}

/// Restarts the TTL of the lock, and fails unless it is still held.
pub(crate) async fn renew(args: HandleArgs, target: &ClientTarget) -> ExitCode {
    exit_code(Box::pin(send_keepalive(&args.handle, target)).await)
}

async fn send_keepalive(handle: &LockHandle, target: &ClientTarget) -> Result<u8, RunError> {
    let lost = |why: &str| {
        let advice = "stop the work that the lock protects; another client may hold it now";
        RunError::new(
            RunExit::Lost,
            format!("lost the lock with token {}: {why}\n  next:  {advice}", handle.token),
        )
    };
    let sent_at = BootClock.now();
    let view = match target.session_client(REQUEST_TIMEOUT).keepalive(&handle.session).await {
        Ok(response) => response.value,
        Err(error)
            if matches!(error.code(), Some(ErrorCode::SessionExpired | ErrorCode::SessionNotFound)) =>
        {
            return Err(lost("its TTL ran out, it was released, or the handle is from another cluster"));
        }
        Err(error) => return Err(failed(target, "renew", handle, &error)),
    };
    let mut claims = view.claims.iter();
    let claim =
        claims.find(|claim| claim.state == LiveState::Held && claim.fencing_token == Some(handle.token));
    let claim = claim.ok_or_else(|| lost("it was released by another client"))?;
    let ttl = Duration::from_millis(view.ttl_ms);
    if sent_at + ttl <= BootClock.now() {
        let reason =
            format!("the renewal took longer than the TTL of {}, so the lock may be lost", brief(ttl));
        return Err(RunError::new(RunExit::Unreachable, reason));
    }
    let text = format!("renewed lock {} for {}", printable(claim.contest.as_str()), brief(ttl));
    confirm(target, &text)
}

/// Ends the session of the lock, and fails if the lock was lost before.
pub(crate) async fn end(HandleArgs { handle }: HandleArgs, target: &ClientTarget) -> ExitCode {
    exit_code(Box::pin(end_session(&handle, target)).await)
}

async fn end_session(handle: &LockHandle, target: &ClientTarget) -> Result<u8, RunError> {
    let client = target.session_client(REQUEST_TIMEOUT);
    // The work has finished, so a lock that is held now was held for all of it.
    let loss = match client.get_session(&handle.session, &ReadQuery::default()).await {
        Ok(session) => {
            let is_held = session.value.claims.iter().any(|claim| claim.fencing_token == Some(handle.token));
            Ok((!is_held).then_some("it was released by another client"))
        }
        Err(ClientError::Problem(problem)) if problem.code() == ErrorCode::SessionExpired => {
            Ok(match problem.reason {
                Some(EndReason::Released) => None,
                Some(EndReason::Forced) => Some("its session was ended by another client"),
                Some(EndReason::DeletedUnseen) => Some(UNKNOWN_SESSION),
                Some(EndReason::Expired | EndReason::TimedOut | EndReason::LeftQueue) | None => {
                    Some("its TTL ran out")
                }
            })
        }
        Err(error) if error.code() == Some(ErrorCode::SessionNotFound) => Ok(Some(UNKNOWN_SESSION)),
        // An overloaded node still admits the release.
        Err(error) if error.code() == Some(ErrorCode::Overloaded) => Err(error),
        Err(error) => return Err(failed(target, "release", handle, &error)),
    };
    // After a forced release, this opens the lock.
    client
        .delete_session(&handle.session)
        .await
        .map_err(|error| failed(target, "release", handle, &error))?;
    match loss.map_err(|error| failed(target, "check", handle, &error))? {
        None => confirm(target, &format!("the lock with token {} is released", handle.token)),
        Some(why) => Err(RunError::new(
            RunExit::Lost,
            format!(
                "lost the lock with token {} before its release: {why}\n  next:  check whether another job ran at the \
                 same time; a longer --ttl, or `holdfast lock renew` between the steps, keeps the lock",
                handle.token
            ),
        )),
    }
}

fn confirm(target: &ClientTarget, text: &str) -> Result<u8, RunError> {
    output::done(target.output, text)
        .map(|()| 0)
        .map_err(|fatal| RunError::new(RunExit::Failed, fatal.reason))
}

fn failed(target: &ClientTarget, verb: &str, handle: &LockHandle, error: &ClientError) -> RunError {
    let what = format!("{verb} the lock with token {}", handle.token);
    RunError::new(exit_of(error), target.failed(&what, error).reason)
}
