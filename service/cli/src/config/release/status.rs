//! `holdfast config release list`, `history` and `status`.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use holdfast_api::config::ChangeNote;
use holdfast_api::duration;
use holdfast_api::releases::{Consumer, Release, ReleaseStatus, RolloutEvent};
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};
use tokio::time::{Instant, sleep};

use crate::config::history::note_cells;
use crate::output;
use crate::target::ClientTarget;

const POLL_PERIOD: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(in crate::config) struct WaitArgs {
    /// Wait until the rollout has ended and all consumers are up to date, or until it waits for `continue`. Exits with 1 if one fails or the release is withdrawn
    /// [default of TIME: 24h]
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "24h", require_equals = true, value_parser = duration::parse)]
    pub(super) wait: Option<Duration>,
    /// With --wait: also wait until at least this many consumers are up to date
    #[arg(long, value_name = "N", requires = "wait")]
    consumers: Option<usize>,
}

pub(super) async fn read(target: &ClientTarget, prefix: &str) -> Result<ReleaseStatus, Fatal> {
    let status = target.client().release_status(&target.namespace, prefix).await;
    Ok(status.map_err(|error| super::failed(target, "read the releases", prefix, &error))?.value)
}

pub(super) async fn list(target: &ClientTarget, prefix: Option<String>) -> Result<(), Fatal> {
    let mut all = match prefix {
        Some(prefix) => vec![read(target, &prefix).await?],
        None => {
            target
                .client()
                .list_releases(&target.namespace)
                .await
                .map_err(|error| target.failed("list the releases", &error))?
                .value
                .items
        }
    };
    all.iter_mut().for_each(|status| (status.consumers, status.complete) = (Vec::new(), false));
    let row = |status: &ReleaseStatus,
               Release { name, prefixes, age_ms, keys, caller, message, .. }: Release| {
        let [caller, message] = note_cells(&ChangeNote { caller, message: Some(message) });
        let state = status.state_of(&name).unwrap_or("-").to_owned();
        vec![name, prefixes.join(" "), state, duration::brief(age_ms), keys.to_string(), caller, message]
    };
    let rows: Vec<_> = all
        .iter()
        .flat_map(|status| status.releases.iter().map(|release| row(status, release.clone())))
        .collect();
    output::result(target.output, &serde_json::json!({ "items": all }), |_| {
        output::table(&["NAME", "PREFIXES", "STATE", "AGE", "KEYS", "CALLER", "MESSAGE"], &rows)
    })
}

pub(super) async fn history(target: &ClientTarget, prefix: &str) -> Result<(), Fatal> {
    let events = read(target, prefix).await?.history;
    let row = |RolloutEvent { release, event, age_ms, caller, caller_name, reason, .. }| {
        let caller = caller.unwrap_or_else(|| "-".to_owned());
        let caller = caller_name.map(|name| format!("{name} ({caller})")).unwrap_or(caller);
        vec![duration::brief(age_ms), release, event, caller, reason.unwrap_or_default()]
    };
    let rows: Vec<_> = events.iter().cloned().map(row).collect();
    output::result(target.output, &serde_json::json!({ "items": events }), |_| {
        output::table(&["AGE", "RELEASE", "EVENT", "CALLER", "REASON"], &rows)
    })
}

/// Returns what is still to come, or the failure. `release` is the one that must become current.
fn progress(
    status: &ReleaseStatus,
    wait: &WaitArgs,
    release: Option<&str>,
) -> Result<Option<String>, String> {
    // A program that follows the keys says nothing about a release.
    let is_unrelated =
        |it: &Consumer| it.follows_keys && (release.is_some() || (it.once && status.current.is_some()));
    let consumers = || status.consumers.iter().filter(|it| !is_unrelated(it) && !it.lacks_vote);
    let done = consumers().filter(|it| it.up_to_date).count();
    let wanted =
        wait.consumers.unwrap_or(0).max(done + consumers().filter(|it| !it.up_to_date && !it.once).count());
    if let Some(rollout) = &status.rollout {
        Ok((!rollout.awaits_continue)
            .then(|| format!("step {} of {}", rollout.begun.max(1), rollout.steps.len())))
    } else if let Some((name, why)) = status.withdrawn.as_ref().zip(status.withdrawn_because.as_ref()) {
        Err(format!("release {name} was withdrawn: {why}"))
    } else if let Some(name) = release.filter(|name| status.current.as_deref() != Some(name)) {
        Err(format!("release {name} is no longer rolled out"))
    } else if let Some(failed) = consumers().find(|it| it.failed) {
        Err(format!("{} failed: {}", failed.name, failed.error.as_deref().unwrap_or_default()))
    } else if done < wanted {
        Ok(Some(format!("{} of {wanted} consumers", wanted - done)))
    } else {
        Ok((!status.complete).then(|| "all consumers to report to the leader".to_owned()))
    }
}

pub(super) async fn show(
    target: &ClientTarget,
    prefix: &str,
    wait: &WaitArgs,
    release: Option<&str>,
) -> Result<ExitCode, Fatal> {
    let began = Instant::now();
    let mut status = read(target, prefix).await?;
    let mut shown = String::new();
    let outcome = loop {
        let Some(limit) = wait.wait else { break Ok(()) };
        match progress(&status, wait, release) {
            Ok(None) if status.releases.is_empty() && status.consumers.is_empty() => {
                break Err(Fatal::new(ExitReason::NotFound, "the prefix has neither releases nor consumers"));
            }
            Ok(None) => break Ok(()),
            Err(why) => break Err(Fatal::new(ExitReason::Refused, printable(&why))),
            Ok(Some(what)) if limit <= began.elapsed() => {
                break Err(Fatal::new(ExitReason::Unavailable, format!("timed out waiting for {what}")));
            }
            Ok(Some(what)) if what == shown => {}
            Ok(Some(what)) => {
                output::notice(&format!("waiting for {what}"));
                shown = what;
            }
        }
        sleep(POLL_PERIOD).await;
        match read(target, prefix).await {
            Err(fatal) if fatal.exit == ExitReason::Unavailable => {}
            read => status = read?,
        }
    };
    output::result(target.output, &status, print)?;
    outcome.map(|()| ExitCode::SUCCESS)
}

fn print(status: &ReleaseStatus) -> Result<(), Fatal> {
    let mut lines = vec![format!("current:    {}", status.current.as_deref().unwrap_or("no release"))];
    if let Some(rollout) = &status.rollout {
        lines.push(format!(
            "rollout:    {}, step {} of {} ({})",
            rollout.release,
            rollout.begun.max(1),
            rollout.steps.len(),
            rollout.steps.join(", ")
        ));
        lines.extend(rollout.waiting_for.iter().map(|what| format!("waits for:  {what}")));
        lines.extend(rollout.deadline_in_ms.map(|ms| format!("deadline:   in {}", duration::brief(ms))));
    }
    lines.extend(
        status
            .withdrawn
            .iter()
            .zip(&status.withdrawn_because)
            .map(|(name, why)| format!("withdrawn:  {name}: {why}")),
    );
    let more = if status.complete { "" } else { "; others may not have reported to this leader yet" };
    lines.push(format!("consumers:  {}{more}", status.summary()));
    let without_vote = Vec::from_iter(status.consumers.iter().filter(|it| it.lacks_vote).map(|it| &*it.name));
    if !without_vote.is_empty() {
        lines.push(format!("no vote:    {} (without the right `report`)", without_vote.join(", ")));
    }
    lines.iter().try_for_each(|line| output::line(&printable(line)))?;
    let row = |it: &Consumer| {
        let labels: Vec<_> = it.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        vec![
            it.name.clone(),
            it.applied(),
            status.state_of_consumer(it).to_owned(),
            labels.join(","),
            it.error.clone().unwrap_or_default(),
        ]
    };
    if status.consumers.is_empty() {
        return Ok(());
    }
    output::line("")?;
    output::table(
        &["CONSUMER", "APPLIED", "STATE", "LABELS", "LAST ERROR"],
        &status.consumers.iter().map(row).collect::<Vec<_>>(),
    )
}
