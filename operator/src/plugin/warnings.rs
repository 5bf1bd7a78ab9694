//! Reads the operator's recent warning events. Some problems appear nowhere else: an operator that does not
//! own a cluster never writes its status, and reports that only in an event.

use std::cmp::Reverse;

use holdfast_crds::HoldfastCluster;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use serde::Serialize;

use crate::kubernetes::describe_error;
use crate::plugin::output;
use crate::plugin::target::KubeTarget;

/// Older events are omitted. Kubernetes keeps them for an hour, by which time most are irrelevant.
const MAX_AGE_SECONDS: i64 = 600;

/// A warning event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct WarningEvent {
    pub(super) reason: String,
    pub(super) message: String,
    /// The time of its last occurrence.
    pub(super) seen: Time,
}

/// Returns the warnings about a cluster, newest first. If events cannot be read, prints a warning and returns
/// none.
pub(super) async fn about(
    target: &KubeTarget,
    cluster: &HoldfastCluster,
    now: Timestamp,
) -> Vec<WarningEvent> {
    let events: Api<Event> = Api::namespaced(target.kube.clone(), &target.namespace);
    let uid = cluster.uid().unwrap_or_default();
    let of_cluster = ListParams::default().fields(&format!("involvedObject.uid={uid},type=Warning"));
    match events.list(&of_cluster).await {
        Ok(events) => latest(events.items, now),
        Err(error) => {
            output::warning(&format!(
                "cannot list events, so the operator's warnings are missing: {}",
                describe_error(&error)
            ));
            Vec::new()
        }
    }
}

/// Returns the newest recent warning of each reason.
fn latest(events: Vec<Event>, now: Timestamp) -> Vec<WarningEvent> {
    let mut warnings: Vec<WarningEvent> = events.into_iter().filter_map(WarningEvent::of).collect();
    warnings.retain(|warning| now.duration_since(warning.seen.0).as_secs() < MAX_AGE_SECONDS);
    warnings.sort_by_key(|warning| Reverse(warning.seen.0));
    let mut newest: Vec<WarningEvent> = Vec::new();
    for warning in warnings {
        if !newest.iter().any(|newer| newer.reason == warning.reason) {
            newest.push(warning);
        }
    }
    newest
}

impl WarningEvent {
    fn of(event: Event) -> Option<Self> {
        let again = event.series.and_then(|series| series.last_observed_time);
        let seen = again.or(event.event_time).map(|time| Time(time.0)).or(event.last_timestamp)?;
        Some(Self { reason: event.reason?, message: event.message.unwrap_or_default(), seen })
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Event;
    use serde_json::{Value, json};

    use super::latest;

    #[test]
    fn the_newest_warning_of_each_reason_is_shown() {
        let event = |reason: &str, message: &str, times: Value| -> Event {
            let mut event =
                json!({"metadata": {}, "involvedObject": {}, "reason": reason, "message": message});
            event.as_object_mut().unwrap().extend(times.as_object().unwrap().clone());
            serde_json::from_value(event).unwrap()
        };
        let repeated = json!({
            "eventTime": "2026-03-01T11:00:00.000000Z",
            "series": {"count": 12, "lastObservedTime": "2026-03-01T11:58:00.000000Z"},
        });
        let events = vec![
            event("ChildNotApplied", "a minute ago", json!({"lastTimestamp": "2026-03-01T11:59:00Z"})),
            event("OwnedByOtherOperator", "still so", repeated),
            event("ChildNotApplied", "before that", json!({"eventTime": "2026-03-01T11:55:00.000000Z"})),
            event("UpdateStalled", "long over", json!({"eventTime": "2026-03-01T11:40:00.000000Z"})),
        ];
        let warnings = latest(events, "2026-03-01T12:00:00Z".parse().unwrap());
        let messages: Vec<&str> = warnings.iter().map(|warning| &*warning.message).collect();
        assert_eq!(messages, ["a minute ago", "still so"]);
    }
}
