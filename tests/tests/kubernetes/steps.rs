//! The operator's steps, as its events tell them.

use std::process::Stdio;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::jiff::Timestamp;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::cluster::KubeCluster;
use crate::kube::Kube;

/// All kinds of steps that there are.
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

/// What is shown of each event: when it was first, and last if it was repeated, about what kind of object, and its reason.
/// Tabs would become blanks, because kubectl lines up what it watches.
const EVENT_FORMAT: &str =
    r#"jsonpath={.eventTime}{";"}{.series.lastObservedTime}{";"}{.involvedObject.kind}{";"}{.reason}{"\n"}"#;

/// A step that was taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StepEvent {
    pub(crate) at: Timestamp,
    /// The name of the step.
    pub(crate) step: String,
    /// What was said about it; a stream leaves it out.
    pub(crate) note: String,
}

/// Tells steps as soon as they were taken.
#[derive(Debug)]
pub(crate) struct StepWatch {
    lines: Lines<BufReader<ChildStdout>>,
    /// Ends with this value.
    _kubectl: Child,
}

impl StepWatch {
    /// Those of all clusters of a namespace, from the first one on.
    pub(crate) fn follow(kube: &Kube) -> Result<Self> {
        let mut command = Command::new("kubectl");
        command.args(["--namespace", kube.namespace(), "get", "events", "--watch", "--output", EVENT_FORMAT]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit()).kill_on_drop(true);
        let mut kubectl = command.spawn().context("run kubectl")?;
        let output = kubectl.stdout.take().context("its output is a pipe")?;
        Ok(Self { lines: BufReader::new(output).lines(), _kubectl: kubectl })
    }

    /// The next step.
    pub(crate) async fn next(&mut self) -> Result<StepEvent> {
        loop {
            let line = self.lines.next_line().await.context("read the events")?;
            if let Some(event) = parse_event(&line.context("the watch of events ended")?) {
                return Ok(event);
            }
        }
    }
}

/// A line that tells a step.
fn parse_event(line: &str) -> Option<StepEvent> {
    let [first, last, "HoldfastCluster", step] = line.split(';').collect::<Vec<_>>()[..] else {
        return None;
    };
    if !STEPS.contains(&step) {
        return None;
    }
    let at = last.parse::<Timestamp>().or_else(|_| first.parse()).ok()?;
    Some(StepEvent { at, step: step.to_owned(), note: String::new() })
}

/// The steps that were taken with one cluster so far, in order.
pub(crate) async fn steps_of(cluster: &KubeCluster) -> Result<Vec<StepEvent>> {
    let events: Vec<Event> = cluster.kube.list("events", "").await?;
    let is_its_own = |event: &Event| {
        let about = &event.involved_object;
        about.kind.as_deref() == Some("HoldfastCluster") && about.name.as_deref() == Some(&*cluster.name)
    };
    let own = events.into_iter().filter(is_its_own).filter_map(|event| {
        let step = event.reason.filter(|reason| STEPS.contains(&reason.as_str()))?;
        // A step that was taken again is told by the same event.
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
        let (first, again) = ("2026-01-01T00:00:00.000001Z", "2026-01-01T00:01:00.000001Z");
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
