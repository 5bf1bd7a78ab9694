//! `holdfast lock hold` and `force-release`: close a lock for maintenance, open it, and take it from its holder.

use std::time::Duration;

use clap::Args;
use holdfast_api::client::ClientError;
use holdfast_api::duration;
use holdfast_api::holds::{LockStatus, MaintenanceRequest};
use holdfast_api::locks::ForceReleaseRequest;
use holdfast_api::query::ReadQuery;
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::limits;
use tokio::time::Instant;

use crate::lock::status;
use crate::target::ClientTarget;
use crate::{names, output};

/// The interval at which `--wait` reads the holders.
const HOLDERS_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The flags of `lock hold`.
#[derive(Debug, Args)]
pub(crate) struct HoldArgs {
    /// Lock name
    #[arg(value_name = "NAME", value_parser = names::lock)]
    name: String,
    /// Duration of the hold, such as 45m, 24h or 7d; at most 30d
    #[arg(long = "for", value_name = "TIME", value_parser = hold_time)]
    for_ms: u64,
    /// Reason, which every refused caller is shown
    #[arg(short = 'm', long, alias = "message", value_name = "TEXT")]
    reason: String,
    /// Wait this long for the current holders and any lock delay to end, and exit with 7 if they
    /// do not. The lock stays closed either way
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    wait: Option<Duration>,
}

fn hold_time(text: &str) -> Result<u64, String> {
    let for_ms = duration::parse_millis(text).map_err(|error| error.to_string())?;
    let is_in_range = (1..=limits::MAINTENANCE_MS_MAX).contains(&for_ms);
    if is_in_range { Ok(for_ms) } else { Err("a hold lasts from 1ms to 30d".to_owned()) }
}

/// Returns `HOLDFAST_CLIENT_NAME`, or `user@host`.
fn caller_name() -> String {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    variable("HOLDFAST_CLIENT_NAME").unwrap_or_else(|| {
        let user = variable("USER").unwrap_or_else(|| format!("uid-{}", rustix::process::getuid().as_raw()));
        format!("{user}@{}", rustix::system::uname().nodename().to_string_lossy())
    })
}

pub(crate) async fn hold(args: HoldArgs, target: &ClientTarget) -> Result<(), Fatal> {
    let HoldArgs { name, for_ms, reason, wait } = args;
    let mut request = MaintenanceRequest::default();
    request.for_ms = for_ms;
    request.reason = reason;
    request.by = Some(caller_name());
    let closed = target.client().close_lock(&target.namespace, &name, &request).await;
    let what = format!("hold lock {name} in namespace {}", target.namespace);
    let hold = closed.map_err(|error| target.failed(&what, &error))?.value;
    output::result(target.output, &hold, |hold| output::line(&format!("lock {name} has a {hold}")))?;
    report_holders(target, &name, wait).await
}

/// Warns of the holders of a closed lock, or waits until they are gone.
async fn report_holders(target: &ClientTarget, name: &str, wait: Option<Duration>) -> Result<(), Fatal> {
    let began = Instant::now();
    loop {
        let has_time_left = || wait.is_some_and(|wait| began.elapsed() < wait);
        let LockStatus { lock, hold, .. } = match status(target, name).await {
            Err(fatal) if fatal.exit == ExitReason::Unavailable && has_time_left() => {
                tokio::time::sleep(HOLDERS_POLL_INTERVAL).await;
                continue;
            }
            read => read?,
        };
        if wait.is_some() && hold.is_none() {
            return Err(Fatal::new(ExitReason::Conflict, format!("the hold of lock {name} has ended")));
        }
        let held = match (lock.holders.first(), hold.and_then(|hold| hold.lock_delay_ms)) {
            (Some(holder), _) => {
                format!(
                    "{} still holds {name}, with token {}",
                    printable(holder.known_as()),
                    holder.fencing_token
                )
            }
            (None, Some(ms)) => {
                format!("a lost holder of {name} has {} of its lock delay left", duration::brief(ms))
            }
            (None, None) => return Ok(()),
        };
        let Some(wait) = wait else {
            output::warning(&format!("{held}; --wait waits until it has finished"));
            return Ok(());
        };
        if began.elapsed() >= wait {
            return Err(Fatal::new(ExitReason::Held, format!("{held}; the lock stays closed")));
        }
        tokio::time::sleep(HOLDERS_POLL_INTERVAL).await;
    }
}

/// Returns the token of a lock's hold, unless a holder has the same one. Only `--token` takes a lock from running work.
fn token_of_hold(LockStatus { lock, hold, .. }: &LockStatus) -> Result<u64, Fatal> {
    let token = hold.as_ref().map(|hold| hold.token);
    token.filter(|token| lock.holders.iter().all(|holder| holder.fencing_token != *token)).ok_or_else(|| {
        let why = match lock.holders.first() {
            Some(holder) => format!("is held; to release its holder, add --token {}", holder.fencing_token),
            None if lock.delay_remaining_ms.is_some() => {
                "waits for a holder that has lost it; --now needs that holder's --token".to_owned()
            }
            None => "has no hold, and no holder to name with --token".to_owned(),
        };
        Fatal::new(ExitReason::Usage, format!("lock {} {why}", lock.name))
    })
}

/// Converts the error of a command that has the flag `--now`.
pub(crate) fn failed_to_force(target: &ClientTarget, what: &str, error: &ClientError) -> Fatal {
    if !error.is_unsupported() {
        return target.failed(what, error);
    }
    let reason = format!(
        "cannot {what}: the node is too old to keep a lock closed for its holder\n  next:  upgrade the cluster, or \
         if the holder is known to be dead, add --now"
    );
    Fatal::new(target.failed(what, error).exit, reason)
}

/// Returns a further line that says how long a forced release waits for the holder at most, or nothing if it does not.
pub(crate) fn opening(subject: &str, opens_in_ms: Option<u64>) -> String {
    opens_in_ms.filter(|ms| *ms > 0).map_or_else(String::new, |ms| {
        format!(
            "\n{subject} in {} at the latest, and sooner if the holder notices; if it is dead, repeat this with --now",
            duration::brief(ms)
        )
    })
}

pub(crate) async fn force_release(
    target: &ClientTarget,
    name: &str,
    token: Option<u64>,
    reason: String,
    now: bool,
) -> Result<(), Fatal> {
    let lifts_only = token.is_none();
    let token = match token {
        Some(token) => token,
        None => token_of_hold(&status(target, name).await?)?,
    };
    // A hold has no holder to wait for.
    let request = ForceReleaseRequest { fencing_token: token, reason, now: now || lifts_only };
    let released = target.client().force_release(&target.namespace, name, &request).await;
    let what = format!("force-release lock {name} (token {token}) in namespace {}", target.namespace);
    let released = released.map_err(|error| failed_to_force(target, &what, &error))?.value;
    output::result(target.output, &released, |released| {
        let result = match released.session.as_str() {
            "c-maintenance" => format!("the maintenance hold of {name} is lifted"),
            _ if lifts_only => format!("the minimum hold of {name} is lifted"),
            session => format!("session {session} no longer holds {name}"),
        };
        let opening = opening("the lock opens", released.opens_in_ms);
        output::line(&format!("{result}: token {token} released at revision {}{opening}", released.revision))
    })?;
    // The release has succeeded, whether or not this read does.
    let after = target.client().get_lock_status(&target.namespace, name, &ReadQuery::default()).await;
    if let Some(hold) = after.ok().and_then(|after| after.value.hold) {
        output::warning(&format!("lock {name} still has a {hold}"));
    }
    Ok(())
}
