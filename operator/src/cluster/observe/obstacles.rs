//! Reads why Kubernetes makes no progress with a pod, PVC, StatefulSet or Job.
//!
//! Several causes appear only in events. They are read only for an object that is behind, and an event that cannot be
//! read is no error.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod};
use kube::api::{ListParams, ObjectMeta};
use kube::{Api, ResourceExt};
use tracing::debug;

use crate::amount::Amount;
use crate::cluster::observe::job_state;
use crate::cluster::observe::objects::{capacity, requested};
use crate::cluster::observed::{JobState, Obstacle, Slot};
use crate::kubernetes::describe_error;

/// The event by which a controller reports that a quota or admission rejected a pod or PVC.
const FAILED_CREATE: &str = "FailedCreate";

/// Why a StatefulSet lacks a pod.
pub(super) async fn of_stateful_set(
    kube: &kube::Client,
    set: &StatefulSet,
    pods: &BTreeMap<Slot, Pod>,
) -> Option<Obstacle> {
    let replicas = u32::try_from(set.spec.replicas.unwrap_or(1)).ok()?;
    (0..replicas).find(|slot| !pods.contains_key(&Slot(*slot)))?;
    let event = latest_event(kube, &set.metadata, &[FAILED_CREATE]).await?;
    // Every replacement passes through this state, and the plan reports a PVC whose deletion is stuck.
    from_event(event, false).filter(|obstacle| !obstacle.message.contains("is being deleted"))
}

/// Why a Job has no running pod. `pods` may include those of other owners.
pub(crate) async fn of_job(kube: &kube::Client, job: &Job, pods: &[Pod]) -> Option<Obstacle> {
    if job_state(job, pods) != JobState::Running {
        return None;
    }
    let is_own =
        |pod: &&Pod| pod.owner_references().iter().any(|owner| Some(&owner.uid) == job.metadata.uid.as_ref());
    let newest = pods.iter().filter(is_own).max_by_key(|pod| pod.creation_timestamp());
    if let Some(pod) =
        newest.filter(|pod| pod.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Failed"))
    {
        return of_pod(kube, pod).await;
    }
    let event = latest_event(kube, &job.metadata, &[FAILED_CREATE]).await?;
    let created = newest.and_then(ResourceExt::creation_timestamp).map(|time| time.0);
    if last_seen(&event) < created { None } else { from_event(event, false) }
}

/// Why a pod is not scheduled, or why its container does not start.
pub(super) async fn of_pod(kube: &kube::Client, pod: &Pod) -> Option<Obstacle> {
    let status = pod.status.as_ref().filter(|_| pod.metadata.deletion_timestamp.is_none())?;
    let mut conditions = status.conditions.iter().flatten();
    if let Some(unscheduled) = conditions.find(|one| one.type_ == "PodScheduled" && one.status == "False") {
        return Some(obstacle(unscheduled.reason.clone()?, unscheduled.message.clone(), true));
    }
    let mut containers = status.container_statuses.iter().flatten();
    let waiting = containers.find_map(|container| container.state.as_ref()?.waiting.as_ref())?;
    match waiting.reason.as_deref()? {
        "ContainerCreating" | "PodInitializing" => {
            let reasons = ["FailedAttachVolume", "FailedMount", "FailedCreatePodSandBox"];
            from_event(latest_event(kube, &pod.metadata, &reasons).await?, true)
        }
        reason => Some(obstacle(reason.to_owned(), waiting.message.clone(), false)),
    }
}

/// Why a PVC is not bound, or why its volume is smaller than requested.
pub(super) async fn of_pvc(kube: &kube::Client, pvc: &PersistentVolumeClaim) -> Option<Obstacle> {
    let status = pvc.status.as_ref()?;
    if status.phase.as_deref() == Some("Pending") {
        let event = latest_event(kube, &pvc.metadata, &["ProvisioningFailed", "FailedBinding"]).await?;
        return from_event(event, true);
    }
    if Amount::of(&requested(pvc)?) <= Amount::of(&capacity(pvc)?) {
        return None;
    }
    let condition = |types: &[&str], may_clear| {
        let mut conditions = status.conditions.iter().flatten();
        let found = conditions.find(|one| one.status == "True" && types.contains(&one.type_.as_str()))?;
        Some(obstacle(found.type_.clone(), found.message.clone(), may_clear))
    };
    if let Some(error) = condition(&["ControllerResizeError", "NodeResizeError"], false) {
        return Some(error);
    }
    // Older versions of Kubernetes report a failed resize only as an event.
    let event = latest_event(kube, &pvc.metadata, &["VolumeResizeFailed"]).await;
    let failed = event.and_then(|event| from_event(event, true));
    condition(&["FileSystemResizePending"], true).or(failed).or_else(|| condition(&["Resizing"], true))
}

fn obstacle(reason: String, message: Option<String>, may_clear: bool) -> Obstacle {
    Obstacle { reason, message: message.unwrap_or_default(), may_clear }
}

fn from_event(event: Event, may_clear: bool) -> Option<Obstacle> {
    Some(obstacle(event.reason?, event.message, may_clear))
}

/// The most recent event about an object that has one of these reasons.
async fn latest_event(kube: &kube::Client, object: &ObjectMeta, reasons: &[&str]) -> Option<Event> {
    let events: Api<Event> = Api::namespaced(kube.clone(), object.namespace.as_deref()?);
    let about = ListParams::default().fields(&format!("involvedObject.uid={}", object.uid.as_deref()?));
    let listed = events.list(&about).await;
    let listed =
        listed.inspect_err(|error| debug!(error = describe_error(error), "failed to list events")).ok()?;
    let has_reason = |event: &Event| event.reason.as_deref().is_some_and(|reason| reasons.contains(&reason));
    listed.items.into_iter().filter(has_reason).max_by_key(last_seen)
}

fn last_seen(event: &Event) -> Option<Timestamp> {
    let repeated = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref());
    let precise = repeated.or(event.event_time.as_ref()).map(|time| time.0);
    precise.max(event.last_timestamp.as_ref().map(|time| time.0))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use k8s_openapi::api::core::v1::Pod;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, from_value, json};

    use super::{of_job, of_pod, of_pvc, of_stateful_set};
    use crate::cluster::observed::{Obstacle, Slot};
    use crate::fixtures::api_server::ApiServer;

    /// An API server with one event, last seen at 00:10.
    fn with_event(reason: &str, message: &str) -> kube::Client {
        let event = json!({"metadata": {}, "reason": reason, "message": message, "lastTimestamp": "2026-01-01T00:10:00Z"});
        ApiServer::with([("events/e1", event)]).client()
    }

    fn object<K: DeserializeOwned>(spec: &Value, status: &Value) -> K {
        from_value(json!({"metadata": {"namespace": "apps", "uid": "u1"}, "spec": spec, "status": status}))
            .unwrap()
    }

    #[track_caller]
    fn check(found: Option<Obstacle>, text: &str, may_clear: bool) {
        assert_eq!(
            found.map(|found| (found.to_string(), found.may_clear)),
            Some((text.to_owned(), may_clear))
        );
    }

    #[tokio::test]
    async fn a_stateful_set_is_blocked_only_while_a_pod_is_missing() {
        let set = object(&json!({"replicas": 1, "selector": {}, "template": {}}), &Value::Null);
        let kube = with_event("FailedCreate", "exceeded quota");
        check(of_stateful_set(&kube, &set, &BTreeMap::new()).await, "FailedCreate: exceeded quota", false);
        assert_eq!(of_stateful_set(&kube, &set, &[(Slot(0), Pod::default())].into()).await, None);
        let kube = with_event("FailedCreate", "pvc data-prod-0 is being deleted");
        assert_eq!(of_stateful_set(&kube, &set, &BTreeMap::new()).await, None);
    }

    #[tokio::test]
    async fn a_pod_reports_the_scheduler_or_the_kubelet() {
        let kube = with_event("FailedMount", "secret not found");
        let unscheduled =
            json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/3"});
        let pod = object(&Value::Null, &json!({"conditions": [unscheduled]}));
        check(of_pod(&kube, &pod).await, "Unschedulable: 0/3", true);
        let with_state =
            |state: Value| object(&Value::Null, &json!({"containerStatuses": [{"state": state}]}));
        let pod = with_state(json!({"waiting": {"reason": "ErrImagePull", "message": "not found"}}));
        check(of_pod(&kube, &pod).await, "ErrImagePull: not found", false);
        let pod = with_state(json!({"waiting": {"reason": "ContainerCreating"}}));
        check(of_pod(&kube, &pod).await, "FailedMount: secret not found", true);
        assert_eq!(of_pod(&kube, &with_state(json!({"running": {}}))).await, None);
    }

    #[tokio::test]
    async fn a_pvc_reports_provisioning_and_resizing() {
        let kube = with_event("ProvisioningFailed", "no such class");
        let pvc = |status: Value| object(&json!({"resources": {"requests": {"storage": "2Gi"}}}), &status);
        check(
            of_pvc(&kube, &pvc(json!({"phase": "Pending"}))).await,
            "ProvisioningFailed: no such class",
            true,
        );
        let resizing = json!({"type": "Resizing", "status": "True"});
        let failed = json!({"type": "ControllerResizeError", "status": "True", "message": "pool is full"});
        let bound = |size: &str, conditions: Value| {
            pvc(json!({"phase": "Bound", "capacity": {"storage": size}, "conditions": conditions}))
        };
        check(of_pvc(&kube, &bound("1Gi", json!([resizing]))).await, "Resizing", true);
        let both = bound("1Gi", json!([resizing, failed]));
        check(of_pvc(&kube, &both).await, "ControllerResizeError: pool is full", false);
        assert_eq!(of_pvc(&kube, &bound("2048Mi", json!([failed]))).await, None);
    }

    #[tokio::test]
    async fn a_job_is_blocked_by_an_event_only_until_it_creates_a_pod() {
        let kube = with_event("FailedCreate", "forbidden");
        let job = object(&json!({"template": {}}), &Value::Null);
        let pod = |phase: &str, minute: u32| -> Pod {
            let created = format!("2026-01-01T00:{minute:02}:00Z");
            let metadata = json!({"creationTimestamp": created, "ownerReferences": [{"uid": "u1"}]});
            from_value(json!({"metadata": metadata, "status": {"phase": phase}})).unwrap()
        };
        check(of_job(&kube, &job, &[]).await, "FailedCreate: forbidden", false);
        check(of_job(&kube, &job, &[pod("Failed", 5)]).await, "FailedCreate: forbidden", false);
        assert_eq!(of_job(&kube, &job, &[pod("Failed", 15)]).await, None);
        assert_eq!(of_job(&kube, &job, &[pod("Failed", 5), pod("Running", 10)]).await, None);
    }
}
