//! `kubectl holdfast why`: shows the operator's next step for a cluster, or what blocks it, from the status.

use holdfast_api::terminal::{printable, table};
use holdfast_crds::HoldfastCluster;
use holdfast_crds::cluster::{BlockedBy, HoldfastClusterStatus, Intent, Outcome, PastStep};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use serde::Serialize;

use crate::plugin::error::PluginError;
use crate::plugin::output::{self, OutputFormat};
use crate::plugin::target::KubeTarget;
use crate::plugin::warnings::{self, WarningEvent};

/// The conditions that indicate a problem, each with the status in which it does. `Secured` is omitted: it
/// concerns the network and not the operator's plan.
const CONCERNS: [(&str, &str); 9] = [
    ("Stalled", "True"),
    ("Available", "False"),
    ("Available", "Unknown"),
    ("Degraded", "True"),
    ("Paused", "True"),
    ("ClusterIdConsistent", "False"),
    ("StorageReady", "False"),
    ("MembersUpToDate", "False"),
    ("RepairAllowed", "False"),
];

/// The command that shows whether an operator runs.
const OPERATORS: &str = "kubectl get pods -A -l app.kubernetes.io/name=holdfast-operator";

/// Runs the command.
pub(super) async fn run(
    target: &KubeTarget,
    cluster: Option<&str>,
    format: OutputFormat,
) -> Result<(), PluginError> {
    let cluster = target.cluster(cluster).await?;
    let now = Timestamp::now();
    let warnings = warnings::about(target, &cluster, now).await;
    output::print_result(format, &PlanReport::of(&cluster, warnings), |why| why.text(now))
}

/// The output of the command.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct PlanReport {
    cluster: String,
    /// Whether the status describes the current generation of the resource.
    is_current: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    phase: Option<String>,
    next_step: String,
    blocked_by: Vec<BlockedBy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    intent: Option<Intent>,
    concerns: Vec<Condition>,
    warnings: Vec<WarningEvent>,
    past_steps: Vec<PastStep>,
}

impl PlanReport {
    fn of(cluster: &HoldfastCluster, mut warnings: Vec<WarningEvent>) -> Self {
        let status = cluster.status.clone().unwrap_or_default();
        let HoldfastClusterStatus {
            observed_generation, phase, plan, intent, past_steps, conditions, ..
        } = status;
        // A guard is also published as a warning. Show it only once.
        warnings.retain(|warning| !plan.blocked_by.iter().any(|blocked| blocked.guard == warning.reason));
        Self {
            cluster: cluster.name_any(),
            is_current: observed_generation.is_some() && observed_generation == cluster.metadata.generation,
            phase,
            next_step: plan.next_step,
            concerns: concerns(conditions, &plan.blocked_by),
            blocked_by: plan.blocked_by,
            intent,
            warnings,
            past_steps,
        }
    }

    fn text(&self, now: Timestamp) -> String {
        let Self {
            cluster,
            is_current,
            phase,
            next_step,
            blocked_by,
            intent,
            concerns,
            warnings,
            past_steps,
        } = self;
        let warnings_text = warnings_text(warnings, now);
        let Some(phase) = phase else { return not_reconciled_text(cluster) + &warnings_text };
        let mut text = format!("{cluster} is {}.\n", printable(phase));
        if !is_current {
            text.push_str(&format!(
                "The operator has not reconciled the latest change to the resource. If this persists, check \
                 that it is running:\n  {OPERATORS}\n"
            ));
        }
        if let Some(intent) = intent {
            text.push_str(&intent_text(intent, now));
        }
        let is_stalled = concerns.iter().any(|condition| condition.type_ == "Stalled");
        if next_step.is_empty() && intent.is_none() && !is_stalled {
            text.push_str("No changes are pending.\n");
        }
        // A step in progress is also the next step, so repeat it only if it is blocked.
        if !next_step.is_empty() && (intent.is_none() || !blocked_by.is_empty()) {
            text.push_str(&format!("Next: {}\n", printable(next_step)));
        }
        if !blocked_by.is_empty() {
            let row = |blocked: &BlockedBy| {
                vec![blocked.guard.clone(), output::age(blocked.since.0, now), blocked.reason.clone()]
            };
            let rows: Vec<Vec<String>> = blocked_by.iter().map(row).collect();
            text.push_str(&format!("\n{}", table(&["BLOCKED BY", "DURATION", "REASON"], &rows)));
        }
        text.push_str(&conditions_text(concerns, now));
        text.push_str(&warnings_text);
        if !past_steps.is_empty() {
            let row = |past: &PastStep| {
                let outcome = match past.outcome {
                    Outcome::Done => "done",
                    Outcome::Void => "abandoned",
                };
                let ago = format!("{} ago", output::age(past.ended.0, now));
                vec![past.step.clone(), past.about.clone(), outcome.to_owned(), ago]
            };
            let rows: Vec<Vec<String>> = past_steps.iter().map(row).collect();
            text.push_str(&format!("\n{}", table(&["RECENT STEPS", "TARGET", "OUTCOME", "ENDED"], &rows)));
        }
        text
    }
}

/// Returns the text for a resource that no operator has reconciled.
pub(super) fn not_reconciled_text(cluster: &str) -> String {
    format!(
        "No operator has reconciled {cluster} yet. If this persists, check that one is running and watches \
         this namespace:\n  {OPERATORS}\n"
    )
}

fn intent_text(intent: &Intent, now: Timestamp) -> String {
    let because = if intent.reason.is_empty() { String::new() } else { format!(": {}", intent.reason) };
    let text = format!("In progress for {}: {}{because}", output::age(intent.since.0, now), intent.step);
    printable(&text) + "\n"
}

/// Returns the conditions that indicate a problem and do not merely repeat a guard's message.
fn concerns(conditions: Vec<Condition>, blocked_by: &[BlockedBy]) -> Vec<Condition> {
    let is_concern = |condition: &Condition| {
        CONCERNS.contains(&(condition.type_.as_str(), condition.status.as_str()))
            && !blocked_by.iter().any(|blocked| blocked.reason == condition.message)
    };
    conditions.into_iter().filter(is_concern).collect()
}

/// Formats conditions with their full messages, which may have several lines, such as recovery commands.
fn conditions_text(concerns: &[Condition], now: Timestamp) -> String {
    let mut text = String::new();
    for condition in concerns {
        let Condition { type_, status, reason, message, .. } = condition;
        let since = output::age(condition.last_transition_time.0, now);
        let headline = format!("{type_}={status} for {since}: {reason}");
        text.push_str(&format!("\n{}\n", printable(&headline)));
        for line in message.lines() {
            text.push_str(&format!("  {}\n", printable(line)));
        }
    }
    text
}

fn warnings_text(warnings: &[WarningEvent], now: Timestamp) -> String {
    if warnings.is_empty() {
        return String::new();
    }
    let row = |WarningEvent { reason, message, seen }: &WarningEvent| {
        vec![reason.clone(), format!("{} ago", output::age(seen.0, now)), message.clone()]
    };
    let rows: Vec<Vec<String>> = warnings.iter().map(row).collect();
    format!("\n{}", table(&["WARNINGS", "SEEN", "MESSAGE"], &rows))
}

#[cfg(test)]
mod tests {
    use holdfast_crds::HoldfastCluster;
    use jiff::Timestamp;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{Value, json};

    use super::{PlanReport, WarningEvent};

    fn text(status: Value) -> String {
        text_with(status, Vec::new())
    }

    fn text_with(status: Value, warnings: Vec<WarningEvent>) -> String {
        let metadata = json!({"name": "prod", "namespace": "apps", "generation": 3});
        let cluster = json!({
            "apiVersion": "holdfast.dev/v1alpha1", "kind": "HoldfastCluster", "metadata": metadata, "spec": {}, "status": status,
        });
        let cluster: HoldfastCluster = serde_json::from_value(cluster).unwrap();
        let now: Timestamp = "2026-03-01T12:00:00Z".parse().unwrap();
        PlanReport::of(&cluster, warnings).text(now)
    }

    #[test]
    fn a_blocked_step_is_shown_with_every_guard_and_remedy() {
        let printed = text(json!({
            "observedGeneration": 3,
            "phase": "Updating",
            "plan": {
                "nextStep": "restart prod-1 with the new template",
                "blockedBy": [
                    {"guard": "UpdateStalled", "since": "2026-03-01T11:52:00Z", "reason": "prod-2 cannot pull its image"},
                    {"guard": "QuorumMargin", "since": "2026-03-01T11:55:50Z", "reason": "no more voter can be spared"},
                ],
            },
            "conditions": [
                {
                    "type": "Stalled", "status": "True", "reason": "UpdateStalled", "lastTransitionTime": "2026-03-01T11:52:00Z",
                    "message": "The new template does not start.\nRevert the last change of the resource.",
                },
                {
                    "type": "Degraded", "status": "True", "reason": "MemberDown", "lastTransitionTime": "2026-03-01T11:52:00Z",
                    "message": "no more voter can be spared",
                },
                {
                    "type": "Available", "status": "True", "reason": "QuorumHealthy", "lastTransitionTime": "2026-03-01T10:00:00Z",
                    "message": "",
                },
            ],
            "pastSteps": [{"step": "DeletePod", "about": "pod prod-2", "ended": "2026-03-01T11:50:00Z", "outcome": "Done"}],
        }));
        assert_eq!(
            printed,
            "\
prod is Updating.
Next: restart prod-1 with the new template

BLOCKED BY     DURATION  REASON
UpdateStalled  8m0s      prod-2 cannot pull its image
QuorumMargin   4m10s     no more voter can be spared

Stalled=True for 8m0s: UpdateStalled
  The new template does not start.
  Revert the last change of the resource.

RECENT STEPS  TARGET      OUTCOME  ENDED
DeletePod     pod prod-2  done     10m0s ago
"
        );
    }

    #[test]
    fn a_step_in_progress_is_shown_with_its_reason() {
        let intent =
            json!({"step": "AddMember", "since": "2026-03-01T11:59:48Z", "reason": "prod-2 waits to join"});
        let plan = json!({"nextStep": "AddMember: pod prod-2"});
        let printed =
            text(json!({"observedGeneration": 3, "phase": "Scaling", "intent": intent, "plan": plan}));
        assert_eq!(printed, "prod is Scaling.\nIn progress for 12s: AddMember: prod-2 waits to join\n");
    }

    #[test]
    fn an_idle_operator_is_distinguished_from_an_absent_one() {
        let done = json!({"observedGeneration": 3, "phase": "Running"});
        assert_eq!(text(done), "prod is Running.\nNo changes are pending.\n");
        let behind = json!({"observedGeneration": 2, "phase": "Running"});
        assert!(text(behind).contains("not reconciled the latest change"));
        assert!(text(Value::Null).starts_with("No operator has reconciled prod yet."));
    }

    #[test]
    fn a_warning_is_shown_unless_a_guard_repeats_it() {
        let warning = |reason: &str| WarningEvent {
            reason: reason.to_owned(),
            message: "cluster prod belongs to another operator".to_owned(),
            seen: Time("2026-03-01T11:58:00Z".parse().unwrap()),
        };
        let paused =
            json!({"guard": "Paused", "since": "2026-03-01T11:58:00Z", "reason": "spec.paused is set"});
        let status = json!({
            "observedGeneration": 3, "phase": "Paused", "plan": {"nextStep": "go on", "blockedBy": [paused]},
        });
        assert_eq!(
            text_with(status, vec![warning("OwnedByOtherOperator"), warning("Paused")]),
            "\
prod is Paused.
Next: go on

BLOCKED BY  DURATION  REASON
Paused      2m0s      spec.paused is set

WARNINGS              SEEN      MESSAGE
OwnedByOtherOperator  2m0s ago  cluster prod belongs to another operator
"
        );
    }
}
