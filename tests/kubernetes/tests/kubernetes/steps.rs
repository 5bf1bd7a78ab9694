//! Reads the operator's steps from its Kubernetes events.

use std::process::Stdio;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::jiff::Timestamp;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::cluster::KubeCluster;
use crate::kube::Kube;

/// All kinds of steps, except those of a recovery.
pub(crate) const STEPS: [&str; 18] = [
    "Grant",
    "Restore",
    "DeleteRestoreJob",
    "CreateStatefulSet",
    "BindGrant",
    "Bootstrap",
    "Latch",
    "SetReplicas",
    "UpdateTemplate",
    "OrphanStatefulSet",
    "GrowClaim",
    "AddMember",
    "Promote",
    "RemoveMember",
    "TransferLeader",
    "DeletePod",
    "DeleteClaim",
    "Release",
];

/// The steps that only a recovery has, if it is not canceled.
pub(crate) const RECOVERY_STEPS: [&str; 4] =
    ["BeginRecovery", "PrepareClaim", "RecordClaim", "FinishRecovery"];

/// The fields of an event: its first time, its last time if it was repeated, the kind of its object, and its reason.
/// The separator is not a tab, because `kubectl get --watch` turns tabs into spaces.
const EVENT_FORMAT: &str =
    r#"jsonpath={.eventTime}{";"}{.series.lastObservedTime}{";"}{.involvedObject.kind}{";"}{.reason}{"\n"}"#;

/// The event of an executed step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StepEvent {
    pub(crate) at: Timestamp,
    /// The name of the step.
    pub(crate) step: String,
    /// The event's message; empty in a watch.
    pub(crate) note: String,
}

/// A watch of step events.
#[derive(Debug)]
pub(crate) struct StepWatch {
    lines: Lines<BufReader<ChildStdout>>,
    /// Killed on drop.
    _kubectl: Child,
}

impl StepWatch {
    /// Watches all clusters of a namespace, starting with the existing events.
    pub(crate) fn follow(kube: &Kube) -> Result<Self> {
        let mut command = Command::new("kubectl");
        command.args(kube.named(&["get", "events", "--watch", "--output", EVENT_FORMAT]));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit()).kill_on_drop(true);
        let mut kubectl = command.spawn().context("run kubectl")?;
        let output = kubectl.stdout.take().context("its output is a pipe")?;
        Ok(Self { lines: BufReader::new(output).lines(), _kubectl: kubectl })
    }

    /// Waits for the next step.
    pub(crate) async fn next(&mut self) -> Result<StepEvent> {
        loop {
            let line = self.lines.next_line().await.context("read the events")?;
            if let Some(event) = parse_event(&line.context("the watch of events ended")?) {
                return Ok(event);
            }
        }
    }
}

fn is_step(reason: &str) -> bool {
    STEPS.contains(&reason)
        || RECOVERY_STEPS.contains(&reason)
        || ["AbandonPod", "Switch", "Demote"].contains(&reason)
}

/// Parses a line of the watch. Returns `None` for other events than steps.
fn parse_event(line: &str) -> Option<StepEvent> {
    let [first, last, "HoldfastCluster", step] = line.split(';').collect::<Vec<_>>()[..] else {
        return None;
    };
    if !is_step(step) {
        return None;
    }
    let at = last.parse::<Timestamp>().or_else(|_| first.parse()).ok()?;
    Some(StepEvent { at, step: step.to_owned(), note: String::new() })
}

/// Returns the steps executed for one cluster so far, in order.
pub(crate) async fn steps_of(cluster: &KubeCluster) -> Result<Vec<StepEvent>> {
    let events: Vec<Event> = cluster.kube.list("events", "").await?;
    let is_its_own = |event: &Event| {
        let about = &event.involved_object;
        about.kind.as_deref() == Some("HoldfastCluster") && about.name.as_deref() == Some(&*cluster.name)
    };
    let own = events.into_iter().filter(is_its_own).filter_map(|event| {
        let step = event.reason.filter(|reason| is_step(reason))?;
        // A repeated step updates the same event.
        let at = event.series.and_then(|series| series.last_observed_time).or(event.event_time)?;
        Some(StepEvent { at: at.0, step, note: event.message.unwrap_or_default() })
    });
    let mut steps: Vec<StepEvent> = own.collect();
    steps.sort_by_key(|event| event.at);
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::parse_event;

    #[test]
    fn only_step_events_of_clusters_are_parsed() {
        let first = "2026-01-01T00:00:00.000001Z";
        let again = "2026-01-01T00:01:00.000001Z";
        for (line, at) in [
            (format!("{first};;HoldfastCluster;AddMember"), first),
            (format!("{first};{again};HoldfastCluster;AddMember"), again),
        ] {
            let step = parse_event(&line).unwrap();
            assert_eq!((step.step.as_str(), step.at.to_string().as_str()), ("AddMember", at));
        }
        for other in [
            format!("{first};;Pod;Scheduled"),
            format!("{first};;HoldfastCluster;QuorumMargin"),
            "<nil>;;HoldfastCluster;AddMember".to_owned(),
            String::new(),
        ] {
            assert_eq!(parse_event(&other), None, "{other}");
        }
    }
}
