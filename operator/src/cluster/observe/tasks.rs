//! The state of the Jobs and pods that run one command.
//!
//! The exit of their first container decides. A sidecar, which a webhook may have added, can keep the pod running for ever.

use holdfast_crds::names;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::ResourceExt;

use super::objects::{annotation, kube_node_of, last_termination};
use super::{kube_nodes, obstacles};
use crate::cluster::observed::{JobState, KubeNodeState, ObservedJob, Obstacle, Slot};

/// Returns the UID of the PVC that a pod prepares, unless it runs a member.
pub(super) fn prepared_claim(pod: &Pod) -> Option<String> {
    annotation(&pod.metadata, names::ANNOTATION_CLAIM_UID)
}

/// Observes the pod that prepares the PVC of a slot.
pub(super) async fn of_pod(kube: &kube::Client, slot: Slot, pod: &Pod) -> ObservedJob {
    let is_stranded = match kube_node_of(pod) {
        Some(name) => {
            let states = kube_nodes::states(kube, [name].into()).await;
            matches!(states.get(name), Some(KubeNodeState::NotReady(_) | KubeNodeState::Gone))
        }
        None => {
            let age = pod.creation_timestamp().map(|created| Timestamp::now().duration_since(created.0));
            age.is_some_and(|age| Obstacle::ERROR_SECONDS <= age.as_secs())
        }
    };
    ObservedJob {
        uid: pod.uid().unwrap_or_default(),
        state: pod_state(pod, names::CONTAINER),
        obstacle: obstacles::of_pod(kube, pod).await,
        claim_uid: prepared_claim(pod),
        slot: Some(slot),
        is_stranded,
    }
}

/// Observes a Job. `pods` include its own.
pub(super) async fn of_job(kube: &kube::Client, job: &Job, pods: &[Pod]) -> ObservedJob {
    ObservedJob {
        uid: job.uid().unwrap_or_default(),
        state: job_state(job, pods),
        obstacle: Box::pin(obstacles::of_job(kube, job, pods)).await,
        claim_uid: None,
        slot: None,
        is_stranded: false,
    }
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten())
}

fn pod_state(pod: &Pod, container: &str) -> JobState {
    let status = pod.status.as_ref();
    match containers(pod).find(|it| it.name == container).and_then(last_termination) {
        Some(end) if end.exit_code == 0 => JobState::Succeeded,
        Some(end) => JobState::Failed(format!("exit code {}: {}", end.exit_code, end.message.trim())),
        None if status.and_then(|status| status.phase.as_deref()) == Some("Failed") => {
            let why = status.and_then(|status| status.message.clone());
            JobState::Failed(why.unwrap_or_else(|| "an init container has failed".to_owned()))
        }
        None => JobState::Running,
    }
}

/// Derives the state of a Job from its conditions, or from a pod that only its sidecars keep running.
pub(crate) fn job_state(job: &Job, pods: &[Pod]) -> JobState {
    let conditions = job.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let holds = |kind: &str| conditions.iter().find(|one| one.type_ == kind && one.status == "True");
    if holds("Complete").is_some() {
        return JobState::Succeeded;
    }
    if let Some(failed) = holds("Failed") {
        let why = failed.message.clone().or_else(|| failed.reason.clone());
        return JobState::Failed(why.unwrap_or_else(|| "the Job failed without giving a reason".to_owned()));
    }
    let main = job.spec.as_ref().and_then(|spec| spec.template.spec.as_ref()?.containers.first());
    let is_own =
        |pod: &&Pod| pod.owner_references().iter().any(|owner| Some(&owner.uid) == job.metadata.uid.as_ref());
    let runs =
        |pod: &&Pod| containers(pod).any(|it| it.state.as_ref().is_some_and(|state| state.running.is_some()));
    let running = pods.iter().filter(is_own).find(runs);
    running.zip(main).map_or(JobState::Running, |(pod, main)| pod_state(pod, &main.name))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::{JobState, job_state};

    #[test]
    fn a_sidecar_does_not_keep_a_job_running() {
        let template = json!({"spec": {"containers": [{"name": "backup"}]}});
        let job = from_value(json!({"metadata": {"uid": "j"}, "spec": {"template": template}})).unwrap();
        let state = |own, sidecar| {
            let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "j"});
            let containers = json!([{"name": "proxy", "state": sidecar}, {"name": "backup", "state": own}]);
            let pod = json!({"metadata": {"ownerReferences": [owner]}, "status": {"containerStatuses": containers}});
            job_state(&job, &[from_value(pod).unwrap()])
        };
        let running = || json!({"running": {}});
        let ended = |code: i32| json!({"terminated": {"exitCode": code, "message": "why"}});
        assert_eq!(state(running(), running()), JobState::Running);
        assert_eq!(state(ended(0), running()), JobState::Succeeded);
        assert_eq!(state(ended(4), running()), JobState::Failed("exit code 4: why".to_owned()));
        // Kubernetes tries again.
        assert_eq!(state(ended(4), ended(0)), JobState::Running);
    }
}
