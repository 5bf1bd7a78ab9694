//! `holdfast lock run` and `holdfast elect run`: run a command only while this process holds a lock or
//! leadership.
//!
//! ```text
//!   acquire ── waits in queue ───▶ hold ── starts the guard, renews, forwards signals ──▶ release, exit code
//!                                    │ socket: channel
//!                                  guard ── timing: when to end the command
//!                                    │ gate
//!                                reexec ── execs the command, in a process group of its own
//! ```
//!
//! The command must never run after the cluster could have granted the lock to another client. The main
//! process cannot ensure that alone, because it may be stopped or killed: see `guard`.

mod acquire;
mod channel;
mod guard;
mod hold;
pub(crate) mod reexec;
pub(crate) mod signals;
pub(crate) mod steps;
pub(crate) mod terminal;
mod timing;
mod waiting;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use crate::lock_run::timing::boot_ms;
use clap::Args;
use futures_util::FutureExt as _;
use holdfast_api::claims::{ClaimMode, ContestKind};
use holdfast_api::client::{Client, LockGuard, Lost, Session};
use holdfast_api::config::WriteGuard;
use holdfast_api::duration;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::limits::{LOCK_DELAY_MS_MAX, MIN_HOLD_MS_MAX};
pub use reexec::run_hidden;

use crate::lock_run::hold::{LockHolder, RunOutcome};
use crate::lock_run::signals::{ForwardedSignal, Signals};
use crate::lock_run::timing::Timing;
use crate::output;
use crate::target::ClientTarget;

/// The timeout of the release. It is short because the caller is waiting for the exit code.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of the release after the lock was lost, when the cluster is probably unreachable.
const LOST_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest lock delay for which this process waits itself. The server applies a longer one.
const LOCAL_DELAY_MAX: Duration = Duration::from_secs(5);

/// The exit codes, for the help.
const EXIT_CODES: &str = "\
Exit codes:
  the exit code of CMD, or 128 + N if signal N terminated it; otherwise:
  2    invalid command line
  120  not acquired within --wait
  121  the lock or leadership was lost, and CMD was terminated
  122  the cluster is unreachable or has no quorum
  123  permission denied
  125  any other error; CMD did not run or was terminated
  126  CMD cannot be executed
  127  CMD was not found
  128 + N  interrupted by signal N while waiting";

/// Returns the help text that follows the flags.
pub fn notes(examples: &str) -> String {
    format!("Examples:\n{examples}\n\n{EXIT_CODES}")
}

/// The flags of `lock run` and `elect run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Name of the lock or election
    #[arg(value_name = "NAME", value_parser = crate::names::lock)]
    name: String,
    /// Session TTL, from 1s to 1h. If this process dies, the next holder waits up to this long,
    /// plus --lock-delay
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = duration::parse)]
    ttl: Duration,
    /// How long to wait in the queue: a duration such as 500ms, 30s or 10m, 0 to try once, or
    /// `forever`. The wait also outlasts an outage of the cluster
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = wait)]
    #[arg(default_value_if("min_hold", clap::builder::ArgPredicate::IsPresent, "0"))]
    wait: WaitLimit,
    /// Keep others out for this long after the grant, up to 30d, even if CMD ends sooner. A short
    /// job then runs once, however its replicas are staggered. --wait defaults to 0 with it
    #[arg(long, value_name = "TIME", value_parser = min_hold)]
    min_hold: Option<Duration>,
    /// Stop CMD and release the lock this long after the grant
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    max_hold: Option<Duration>,
    /// Grace period between SIGTERM and SIGKILL. Processes that outlive CMD get the same time
    /// to finish before SIGTERM
    /// [default: 5s, or a third of --ttl if that is less]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    kill_after: Option<Duration>,
    /// How long the lock is not granted again after it has expired or was force-released, up to 1h.
    /// It covers processes that are killed late, as on an overloaded host. A normal release has no delay
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = lock_delay)]
    lock_delay: Duration,
    /// If CMD exits by itself, leave the daemons running that it has started (processes in a
    /// session of their own). They then run without the lock
    #[arg(long)]
    keep_daemons: bool,
    /// Label that identifies this process in the list of holders and waiters
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// Command to run, with its arguments; not interpreted by a shell
    #[arg(value_name = "CMD", last = true, required = true, num_args = 1..)]
    command: Vec<OsString>,
}

/// The mode of a lock.
#[derive(Debug, Default, Args)]
pub struct ShareArgs {
    /// Acquire in shared mode: alongside other shared holders, never alongside an exclusive one
    #[arg(long)]
    shared: bool,
    /// Number of semaphore permits to acquire [default: 1]
    #[arg(long, value_name = "N", requires = "of", conflicts_with = "shared")]
    permits: Option<u32>,
    /// Use the lock as a semaphore with N permits in total. All clients must give the same N
    #[arg(long, value_name = "N", conflicts_with = "shared")]
    of: Option<u32>,
}

impl ShareArgs {
    const fn mode(&self) -> Option<ClaimMode> {
        match (self.shared, self.of) {
            (true, _) => Some(ClaimMode::Shared),
            (false, Some(_)) => Some(ClaimMode::Permits),
            (false, None) => None,
        }
    }
}

/// The value of `--wait`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WaitLimit {
    /// Wait at most this long. Zero means a single attempt.
    For(Duration),
    /// Wait without a limit.
    Forever,
}

impl WaitLimit {
    const fn time(self) -> Duration {
        match self {
            Self::For(time) => time,
            Self::Forever => Duration::MAX,
        }
    }
}

fn wait(text: &str) -> Result<WaitLimit, duration::DurationError> {
    match text {
        "forever" => Ok(WaitLimit::Forever),
        time => duration::parse(time).map(WaitLimit::For),
    }
}

fn min_hold(text: &str) -> Result<Duration, String> {
    let hold_ms = duration::parse_millis(text).map_err(|error| error.to_string())?;
    if MIN_HOLD_MS_MAX < hold_ms {
        Err("the limit is 30d".to_owned())
    } else {
        Ok(Duration::from_millis(hold_ms))
    }
}

fn lock_delay(text: &str) -> Result<Duration, String> {
    let delay = duration::parse(text).map_err(|error| error.to_string())?;
    let longest = Duration::from_millis(LOCK_DELAY_MS_MAX);
    if longest < delay { Err(format!("the limit is {}", brief(longest))) } else { Ok(delay) }
}

/// Returns the environment variable that gives the command the name of its lock or election.
const fn name_variable(kind: ContestKind) -> &'static str {
    match kind {
        ContestKind::Lock => "HOLDFAST_LOCK",
        ContestKind::Election => "HOLDFAST_ELECTION",
    }
}

/// The environment variable that gives the command the cluster of its grant. `HOLDFAST_CLUSTER_ID` is a setting of a node.
const CLUSTER_VARIABLE: &str = "HOLDFAST_GUARD_CLUSTER";

/// Makes writes that are guarded by the grant of an enclosing `lock run` or `elect run` name its cluster.
pub(crate) fn remember_enclosing_grant(client: &Client) {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let token = variable("HOLDFAST_FENCING_TOKEN").and_then(|token| token.parse().ok());
    let (Some(cluster), Some(namespace), Some(token)) =
        (variable(CLUSTER_VARIABLE), variable("HOLDFAST_NAMESPACE"), token)
    else {
        return;
    };
    for kind in ContestKind::ALL {
        if let Some(name) = variable(name_variable(kind)) {
            client.remember_grant(&namespace, &WriteGuard { kind, name, token }, &cluster);
        }
    }
}

/// Returns the command that shows the current holder.
const fn status_command(kind: ContestKind) -> &'static str {
    match kind {
        ContestKind::Lock => "holdfast lock get",
        ContestKind::Election => "holdfast elect leader",
    }
}

/// The result of a run that does not exit with the command's own code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunExit {
    /// Another client holds the lock.
    NotAcquired,
    /// The lock was lost, and the command was terminated.
    Lost,
    /// The cluster was unreachable or unavailable.
    Unreachable,
    /// Permission was denied.
    Denied,
    /// Anything else.
    Failed,
    /// The command exists and cannot be executed.
    NotExecutable,
    /// The command does not exist.
    NotFound,
    /// A signal arrived before the command started.
    Signalled(ForwardedSignal),
}

impl RunExit {
    fn code(self) -> u8 {
        match self {
            Self::NotAcquired => 120,
            Self::Lost => 121,
            Self::Unreachable => 122,
            Self::Denied => 123,
            Self::Failed => 125,
            Self::NotExecutable => 126,
            Self::NotFound => 127,
            Self::Signalled(forwarded) => {
                128_u8.saturating_add(u8::try_from(forwarded.raw().as_raw()).unwrap_or(u8::MAX))
            }
        }
    }
}

/// The error of a run that does not exit with the command's own code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
struct RunError {
    exit: RunExit,
    /// The cause, and advice.
    reason: String,
}

impl RunError {
    fn new(exit: RunExit, reason: impl Into<String>) -> Self {
        Self { exit, reason: reason.into() }
    }
}

/// The settings of one run.
#[derive(Debug)]
struct LockRun<'a> {
    target: &'a ClientTarget,
    kind: ContestKind,
    name: String,
    timing: Timing,
    lock_delay: Duration,
    wait: WaitLimit,
    min_hold: Duration,
    max_hold: Option<Duration>,
    keep_daemons: bool,
    label: Option<String>,
    share: ShareArgs,
    /// Empty for `lock acquire`.
    command: Vec<OsString>,
}

impl LockRun<'_> {
    /// Returns advice on how to find the current holder.
    fn holder_advice(&self) -> String {
        format!("`{} {}` shows the current holder", status_command(self.kind), crate::shell_word(&self.name))
    }

    /// Returns the end of the message of a failed acquire.
    fn not_run(&self) -> &'static str {
        if self.command.is_empty() { "" } else { "; the command did not run" }
    }

    /// Names the lock or election, for messages.
    fn what(&self) -> String {
        format!("{} {}", self.kind, self.name)
    }
}

/// Runs the command while this process has the lock or leads.
///
/// # Errors
/// [`Fatal`] if the flags are inconsistent. Other errors are printed here and reported through the exit code.
pub async fn run(
    args: RunArgs,
    share: ShareArgs,
    kind: ContestKind,
    target: &ClientTarget,
) -> Result<ExitCode, Fatal> {
    if args.min_hold.is_some() && kind == ContestKind::Election {
        return Err(Fatal::new(ExitReason::Usage, "--min-hold is only for locks"));
    }
    let RunArgs { name, min_hold, max_hold, ttl, wait, kill_after, lock_delay, keep_daemons, label, command } =
        args;
    let timing =
        Timing::new(ttl, kill_after).map_err(|error| Fatal::new(ExitReason::Usage, error.to_string()))?;
    let run = LockRun {
        target,
        kind,
        name,
        timing,
        lock_delay,
        wait,
        min_hold: min_hold.unwrap_or_default(),
        max_hold,
        keep_daemons,
        label,
        share,
        command,
    };
    Ok(exit_code(Box::pin(execute(&run)).await))
}

/// Returns the exit code, after printing any error.
fn exit_code(outcome: Result<u8, RunError>) -> ExitCode {
    ExitCode::from(outcome.unwrap_or_else(|failure| {
        notify(&failure.reason);
        failure.exit.code()
    }))
}

fn catch_signals() -> Result<Signals, RunError> {
    Signals::catch()
        .map_err(|error| RunError::new(RunExit::Failed, format!("cannot install signal handlers: {error}")))
}

/// Prints a message to standard error, with a prefix that sets it apart from the command's output.
fn notify(text: &str) {
    output::notice(&format!("holdfast: {text}"));
}

async fn execute(run: &LockRun<'_>) -> Result<u8, RunError> {
    let mut signals = catch_signals()?;
    let (session, guard) = Box::pin(acquire::acquire(run, &mut signals)).await?;
    // The command must be dead before the next holder begins.
    guard.keep_closed_until_released();
    let held = LockHolder { run, guard: &guard, session: session.id(), granted_ms: boot_ms() };
    let end = Box::pin(held.run_command(&mut signals)).await;
    let outcome = if matches!(end, RunOutcome::Forced { lost: None, .. }) && held.is_overdue() {
        Err(RunError::new(
            RunExit::Lost,
            format!("{} was held for --max-hold; the command was terminated", run.what()),
        ))
    } else if matches!(end, RunOutcome::Command { .. }) && Box::pin(was_taken(&session, &guard)).await {
        let reason = format!("lost {}: another client released it while the command ran", run.what());
        Err(RunError::new(RunExit::Lost, format!("{reason}\n  next:  {}", run.holder_advice())))
    } else {
        exit_code_of(run, &end)
    };
    if end.nothing_runs() {
        // The requests of a command that was killed may still be on their way.
        let delay = if end.was_killed_while_held() { run.lock_delay } else { Duration::ZERO };
        if delay <= LOCAL_DELAY_MAX {
            tokio::time::sleep(delay).await;
            drop(guard);
        }
        release(run, session, outcome.is_ok()).await;
    } else {
        notify(&format!(
            "a process that the command started survived SIGKILL, so {} was not released; it expires within {}",
            run.what(),
            brief(run.timing.ttl())
        ));
    }
    outcome
}

/// Returns whether the lock was released by force since the last keepalive. A short command has none.
async fn was_taken(session: &Session, guard: &LockGuard) -> bool {
    // The lease has lasted, so the command's own result stands if the cluster does not respond.
    drop(tokio::time::timeout(LOST_RELEASE_TIMEOUT, session.renew()).await);
    matches!(guard.lost().now_or_never(), Some(Lost::SessionEnded | Lost::ClaimEnded))
}

/// Converts the outcome to the command's exit code, or to an error.
fn exit_code_of(run: &LockRun<'_>, end: &RunOutcome) -> Result<u8, RunError> {
    let what = run.what();
    match end {
        RunOutcome::Command { code, .. } => Ok(*code),
        RunOutcome::Forced { lost, .. } => {
            let (why, advice) = match lost {
                Some(Lost::SessionEnded) => ("its session was ended", run.holder_advice()),
                Some(Lost::ClaimEnded) => ("it was released by another client", run.holder_advice()),
                Some(Lost::LeaseRanOut | Lost::GivenUp) | None => (
                    "no keepalive was acknowledged in time, or this process was suspended for too long",
                    "`holdfast cluster status` shows whether the cluster has a quorum, and in a secured one, `holdfast whoami` whether the credential is still valid".to_owned(),
                ),
            };
            let reason = format!("lost {what}: {why}; the command was terminated\n  next:  {advice}");
            Err(RunError::new(RunExit::Lost, reason))
        }
        RunOutcome::GuardDied { .. } => Err(RunError::new(
            RunExit::Failed,
            format!("the guard process for {what} exited unexpectedly, so the command was killed"),
        )),
        RunOutcome::NotStarted { reason } => {
            Err(RunError::new(RunExit::Failed, format!("cannot start the command: {reason}")))
        }
    }
}

/// Ends the session and with it the claim, so that the next holder need not wait for the TTL.
async fn release(run: &LockRun<'_>, session: Session, held_to_the_end: bool) {
    let timeout = if held_to_the_end { RELEASE_TIMEOUT } else { LOST_RELEASE_TIMEOUT };
    let released = tokio::time::timeout(timeout, Box::pin(session.end())).await;
    if held_to_the_end && !matches!(released, Ok(Ok(()))) {
        notify(&format!(
            "the release of {} was not confirmed; it expires within {}",
            run.what(),
            brief(run.timing.ttl())
        ));
    }
}

fn brief(time: Duration) -> String {
    duration::brief(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_a_duration_or_zero_or_forever() {
        assert_eq!(wait("0"), Ok(WaitLimit::For(Duration::ZERO)));
        assert_eq!(wait("0s"), Ok(WaitLimit::For(Duration::ZERO)));
        assert_eq!(wait("30s"), Ok(WaitLimit::For(Duration::from_secs(30))));
        assert_eq!(wait("forever"), Ok(WaitLimit::Forever));
        assert_eq!(wait("30"), Err(duration::DurationError::UnitMissing("30".to_owned())));
        assert_eq!(wait("ever"), Err(duration::DurationError::Malformed));
    }

    #[test]
    fn a_minimum_hold_is_at_most_thirty_days() {
        assert_eq!(min_hold("23h"), Ok(Duration::from_secs(23 * 3_600)));
        assert_eq!(min_hold("30d"), Ok(Duration::from_millis(MIN_HOLD_MS_MAX)));
        assert!(min_hold("30d1ms").is_err());
    }

    #[test]
    fn every_exit_code_is_in_the_help() {
        let exits = [
            RunExit::NotAcquired,
            RunExit::Lost,
            RunExit::Unreachable,
            RunExit::Denied,
            RunExit::Failed,
            RunExit::NotExecutable,
            RunExit::NotFound,
        ];
        for exit in exits {
            assert!(EXIT_CODES.contains(&format!("\n  {}  ", exit.code())), "{exit:?}");
        }
        assert_eq!(RunExit::Signalled(ForwardedSignal::Term).code(), 143);
    }
}
