//! Converts Kubernetes objects into the input of the plan.

use std::collections::BTreeMap;

use holdfast_crds::{HoldfastCluster, names};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStatus, PersistentVolumeClaim, Pod, PodCondition, Secret,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::{Resource, ResourceExt};
use serde::Deserialize;

use crate::cluster::build::lacks_mode;
use crate::cluster::desired::SpecHash;
use crate::cluster::observed::{
    KubeNode, KubeNodeState, ObservedPod, ObservedPvc, ObservedStatefulSet, Termination, VolumeState,
};

/// The finalizer with which Kubernetes keeps a PVC while a pod uses it.
const PVC_PROTECTION: &str = "kubernetes.io/pvc-protection";

pub(super) fn annotation(metadata: &ObjectMeta, name: &str) -> Option<String> {
    metadata.annotations.as_ref()?.get(name).cloned()
}

fn spec_hash(metadata: &ObjectMeta) -> Option<SpecHash> {
    annotation(metadata, names::ANNOTATION_SPEC_HASH).map(SpecHash)
}

/// Returns the owner reference of an object's controller.
fn controller(metadata: &ObjectMeta) -> Option<&OwnerReference> {
    let owners = metadata.owner_references.as_deref().unwrap_or_default();
    owners.iter().find(|owner| owner.controller == Some(true))
}

pub(super) fn stateful_set(set: &StatefulSet) -> ObservedStatefulSet {
    let template = set.spec.template.metadata.as_ref();
    let pvcs = set.spec.volume_claim_templates.as_deref().unwrap_or_default();
    let cluster = controller(&set.metadata).filter(|owner| owner.kind == HoldfastCluster::kind(&()));
    ObservedStatefulSet {
        uid: set.uid().unwrap_or_default(),
        is_deleting: set.metadata.deletion_timestamp.is_some(),
        // The API server defaults it to 1.
        replicas: set.spec.replicas.map_or(1, |replicas| u32::try_from(replicas).unwrap_or(0)),
        // Updating the template restarts no pod, and gives the next ones their mode.
        spec_hash: template.and_then(spec_hash).filter(|_| !lacks_mode(set.spec.template.spec.as_ref())),
        claim_size: pvcs.first().and_then(requested),
        cluster_uid: annotation(&set.metadata, names::ANNOTATION_CLUSTER_UID)
            .or_else(|| cluster.map(|cluster| cluster.uid.clone())),
        cluster_id: annotation(&set.metadata, names::ANNOTATION_CLUSTER_ID),
        operator: annotation(&set.metadata, names::ANNOTATION_OPERATOR),
        obstacle: None,
    }
}

/// The requested size of a PVC.
pub(super) fn requested(pvc: &PersistentVolumeClaim) -> Option<Quantity> {
    pvc.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage").cloned()
}

/// The current size of a PVC's volume.
pub(super) fn capacity(pvc: &PersistentVolumeClaim) -> Option<Quantity> {
    pvc.status.as_ref()?.capacity.as_ref()?.get("storage").cloned()
}

pub(super) fn pvc(pvc: &PersistentVolumeClaim, volume: VolumeState) -> ObservedPvc {
    let foreign = pvc.finalizers().iter().filter(|finalizer| *finalizer != PVC_PROTECTION);
    ObservedPvc {
        uid: pvc.uid().unwrap_or_default(),
        is_deleting: pvc.metadata.deletion_timestamp.is_some(),
        volume,
        requested: requested(pvc),
        capacity: capacity(pvc),
        obstacle: None,
        cluster_id: annotation(&pvc.metadata, names::ANNOTATION_CLUSTER_ID),
        cluster_uid: annotation(&pvc.metadata, names::ANNOTATION_CLUSTER_UID),
        foreign_finalizers: foreign.cloned().collect(),
    }
}

pub(super) fn kube_node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

fn readiness(pod: &Pod) -> Option<&PodCondition> {
    let conditions = pod.status.as_ref()?.conditions.as_deref()?;
    conditions.iter().find(|condition| condition.type_ == "Ready")
}

pub(super) fn is_ready(pod: &Pod) -> bool {
    readiness(pod).is_some_and(|condition| condition.status == "True")
}

/// Whether a pod has been Ready since its container started. A pod is never Ready at that moment, so any
/// later transition is to Ready or back from it. That includes the one that Kubernetes makes for an
/// unreachable node.
fn has_been_ready(pod: &Pod, container: &ContainerStatus) -> bool {
    let started = container.state.as_ref().and_then(|state| state.running.as_ref()?.started_at.as_ref());
    let changed = readiness(pod).and_then(|condition| condition.last_transition_time.as_ref());
    started.zip(changed).is_some_and(|(started, changed)| started < changed)
}

pub(super) fn pod(pod: &Pod, kube_nodes: &BTreeMap<String, KubeNodeState>) -> ObservedPod {
    let status = pod.status.as_ref();
    let containers = status.and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
    let node = containers.iter().find(|container| container.name == names::CONTAINER);
    let kube_node = |name: &str| KubeNode {
        name: name.to_owned(),
        state: kube_nodes.get(name).copied().unwrap_or(KubeNodeState::Unknown),
    };
    let declared = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut ports = declared.flat_map(|container| container.ports.iter().flatten());
    let mut observed = ObservedPod {
        uid: pod.uid().unwrap_or_default(),
        ip: status.and_then(|status| status.pod_ip.clone()).filter(|ip| !ip.is_empty()),
        is_ready: is_ready(pod),
        is_deleting: pod.metadata.deletion_timestamp.is_some(),
        is_pending: kube_node_of(pod).is_none(),
        spec_hash: spec_hash(&pod.metadata),
        owner_uid: controller(&pod.metadata).map(|owner| owner.uid.clone()),
        waiting_reason: node.and_then(|container| container.state.as_ref()?.waiting.as_ref()?.reason.clone()),
        last_end: node.and_then(last_termination),
        has_been_ready: node.is_some_and(|container| has_been_ready(pod, container)),
        restarts: node.map_or(0, |container| u32::try_from(container.restart_count).unwrap_or(0)),
        machine: kube_node_of(pod).map(kube_node),
        created: pod.creation_timestamp().map(|time| time.0),
        serves_zookeeper: ports
            .any(|port| port.name.as_deref() == Some(crate::cluster::build::ZOOKEEPER_PORT_NAME)),
        obstacle: None,
    };
    // An older operator has given it an image that needs the mode.
    if observed.rejects_settings() && lacks_mode(pod.spec.as_ref()) {
        observed.spec_hash = None;
    }
    observed
}

/// A member's termination message, which is one line of JSON.
#[derive(Deserialize)]
struct TerminationMessage {
    ending: String,
    message: String,
}

pub(super) fn last_termination(container: &ContainerStatus) -> Option<Termination> {
    let terminated = |state: Option<&ContainerState>| state.and_then(|state| state.terminated.clone());
    let end = terminated(container.state.as_ref()).or_else(|| terminated(container.last_state.as_ref()))?;
    let text = end.message.unwrap_or_default();
    let parsed = text.lines().rev().find_map(|line| serde_json::from_str::<TerminationMessage>(line).ok());
    let (ending, message) = match parsed {
        Some(TerminationMessage { ending, message }) => (Some(ending), message),
        // The container was killed or never started, and Kubernetes gives the reason.
        None if text.trim().is_empty() => (None, end.reason.unwrap_or_default()),
        None => (None, text),
    };
    Some(Termination { exit_code: end.exit_code, ending, message, at: end.finished_at.map(|time| time.0) })
}

/// Whether the Secret has both keys and the admin token.
pub(super) fn has_keys(secret: &Secret) -> bool {
    let data = secret.data.as_ref();
    let has = |key: &str| data.and_then(|data| data.get(key)).is_some_and(|value| !value.0.is_empty());
    [names::SECRET_PEER_KEY, names::SECRET_GOSSIP_KEY, names::SECRET_ADMIN_TOKEN].into_iter().all(has)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_runtime::exit::ExitReason;
    use jiff::SignedDuration;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{Value, from_value, json};

    use super::{KubeNodeState, VolumeState, pod, pvc, stateful_set};
    use crate::cluster::desired::SpecHash;
    use crate::cluster::observe::job_state;
    use crate::cluster::observed::JobState;
    use crate::cluster::observed::Slot;
    use crate::cluster::plan::model::ClusterModel;
    use crate::cluster::plan::{Decision, Step, plan};

    fn pod_with(container: &Value) -> Pod {
        from_value(json!({
            "metadata": {
                "name": "prod-1", "uid": "u1",
                "annotations": {"holdfast.dev/spec-hash": "5f"},
                "ownerReferences": [
                    {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "prod", "uid": "s1", "controller": true},
                ],
            },
            "spec": {"containers": [], "nodeName": "m1"},
            "status": {
                "podIP": "10.0.0.7",
                "conditions": [{"type": "Ready", "status": "True"}],
                "containerStatuses": [container],
            },
        }))
        .unwrap()
    }

    fn container(state: &Value) -> Value {
        json!({"name": "holdfast", "image": "", "imageID": "", "ready": false, "restartCount": 3, "lastState": state})
    }

    #[test]
    fn a_pod_is_observed_with_its_kube_node_and_template_hash() {
        let kube_nodes = BTreeMap::from([("m1".to_owned(), KubeNodeState::Ready)]);
        let seen = pod(&pod_with(&container(&json!({}))), &kube_nodes);
        assert_eq!(seen.spec_hash, Some(SpecHash("5f".to_owned())));
        assert_eq!(seen.owner_uid.as_deref(), Some("s1"));
        assert_eq!(seen.machine.map(|kube_node| kube_node.state), Some(KubeNodeState::Ready));
        assert!(seen.is_ready && !seen.is_pending && !seen.is_deleting);
        assert_eq!((seen.restarts, seen.last_end), (3, None));
    }

    #[test]
    fn the_termination_message_is_the_last_json_line() {
        let line = json!({"level": "FATAL", "ending": "data-damaged", "exit_code": 14, "message": "entry 7"});
        let parsed = format!("something else\n{line}\n");
        let state = json!({"terminated": {"exitCode": 14, "message": parsed, "reason": "Error"}});
        let end = pod(&pod_with(&container(&state)), &BTreeMap::new()).last_end.unwrap();
        assert_eq!(
            (end.exit_code, end.ending.as_deref(), end.message.as_str()),
            (14, Some("data-damaged"), "entry 7")
        );
    }

    #[test]
    fn only_a_member_that_refuses_its_data_is_replaced() {
        let mut model = ClusterModel::bootstrapped(3);
        model.damage_disk(1);
        model.remember_members();
        model.now += SignedDuration::from_secs(i64::from(model.desired.repair.grace_seconds));
        for (exit, message, is_replaced) in [
            (ExitReason::DataDamaged, "the write-ahead log /data/log/*.log is missing", true),
            (ExitReason::StorageFailed, "another program deleted its write-ahead log", false),
            (ExitReason::ConsensusStopped, "Raft stopped unexpectedly", false),
        ] {
            let line = json!({"level": "FATAL", "ending": exit.name(), "exit_code": exit.code(), "message": message});
            let state = json!({"terminated": {"exitCode": exit.code(), "message": format!("{line}\n")}});
            let mut observed = model.observe();
            let crashing = observed.slots.get_mut(&Slot(1)).unwrap().pod.as_mut().unwrap();
            crashing.last_end = pod(&pod_with(&container(&state)), &BTreeMap::new()).last_end;
            let decision = plan(&model.desired, &observed, model.now).decision;
            let deletes = matches!(decision, Decision::Step(Step::DeleteClaim { slot: Slot(1), .. }));
            assert_eq!(deletes, is_replaced, "{exit:?}: {decision:?}");
        }
    }

    #[test]
    fn a_pod_without_a_mode_is_outdated_only_once_its_image_rejects_that() {
        let open = json!([{"name": "HOLDFAST_ACCESS", "value": "open"}]);
        for (env, exit_code, is_outdated) in [(json!([]), 2, true), (json!([]), 137, false), (open, 2, false)]
        {
            let mut found = pod_with(&container(&json!({"terminated": {"exitCode": exit_code}})));
            found.spec = from_value(json!({"containers": [{"name": "holdfast", "env": env}]})).unwrap();
            assert_eq!(pod(&found, &BTreeMap::new()).spec_hash.is_none(), is_outdated, "{env} {exit_code}");
        }
    }

    #[test]
    fn a_killed_container_is_reported_with_the_reason_from_kubernetes() {
        let state = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
        let end = pod(&pod_with(&container(&state)), &BTreeMap::new()).last_end.unwrap();
        assert_eq!((end.exit_code, end.ending, end.message.as_str()), (137, None, "OOMKilled"));
    }

    #[test]
    fn a_pod_has_been_ready_if_that_changed_after_its_container_was_started() {
        let has_been_ready = |state: &Value, changed: &str| {
            let node = json!({
                "name": "holdfast", "image": "", "imageID": "", "ready": false, "restartCount": 1, "state": state,
                "lastState": {"terminated": {"exitCode": 14, "finishedAt": "2025-01-01T00:00:07Z"}},
            });
            let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": changed});
            let status = json!({"conditions": [ready], "containerStatuses": [node]});
            pod(&from_value(json!({"metadata": {}, "status": status})).unwrap(), &BTreeMap::new())
                .has_been_ready
        };
        let running = json!({"running": {"startedAt": "2025-01-01T00:00:08Z"}});
        // The pod was Ready until its first container exited, and the second one has not become Ready.
        assert!(!has_been_ready(&running, "2025-01-01T00:00:07Z"));
        assert!(!has_been_ready(&running, "2025-01-01T00:00:08Z"));
        assert!(has_been_ready(&running, "2025-03-01T00:00:00Z"));
        let waiting = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        assert!(!has_been_ready(&waiting, "2025-03-01T00:00:00Z"));
    }

    #[test]
    fn the_pvc_protection_finalizer_is_not_foreign() {
        let seen = pvc(
            &from_value(json!({
                "metadata": {"uid": "c1", "finalizers": ["kubernetes.io/pvc-protection", "example.com/keep"]},
                "spec": {"resources": {"requests": {"storage": "10Gi"}}},
            }))
            .unwrap(),
            VolumeState::Bound,
        );
        assert_eq!(seen.foreign_finalizers, ["example.com/keep"]);
        assert_eq!(seen.requested.map(|size| size.0).as_deref(), Some("10Gi"));
    }

    #[test]
    fn a_stateful_set_is_observed_with_its_annotations() {
        let seen = stateful_set(
            &from_value(json!({
                "metadata": {"uid": "s1", "annotations": {
                    "holdfast.dev/cluster-id": "c",
                    "holdfast.dev/cluster-uid": "u",
                    "holdfast.dev/operator": "ns/holdfast",
                }},
                "spec": {
                    "replicas": 3, "selector": {}, "serviceName": "prod-nodes",
                    "template": {"metadata": {"annotations": {"holdfast.dev/spec-hash": "5f"}}},
                    "volumeClaimTemplates": [{"metadata": {}, "spec": {"resources": {"requests": {"storage": "1Gi"}}}}],
                },
            }))
            .unwrap(),
        );
        assert_eq!((seen.replicas, seen.spec_hash), (3, Some(SpecHash("5f".to_owned()))));
        assert_eq!(seen.cluster_uid.as_deref(), Some("u"));
        assert_eq!(seen.operator.as_deref(), Some("ns/holdfast"));
        assert_eq!(seen.claim_size.map(|size| size.0).as_deref(), Some("1Gi"));
    }

    #[test]
    fn only_an_owner_of_kind_holdfast_cluster_gives_the_cluster_uid() {
        let made_by = |kind: &str| {
            let owner =
                json!({"apiVersion": "v1", "kind": kind, "name": "prod", "uid": "u", "controller": true});
            let set =
                json!({"metadata": {"ownerReferences": [owner]}, "spec": {"selector": {}, "template": {}}});
            stateful_set(&from_value(set).unwrap()).cluster_uid
        };
        assert_eq!(made_by("HoldfastCluster").as_deref(), Some("u"));
        assert_eq!(made_by("Database"), None);
    }

    #[test]
    fn a_jobs_state_follows_its_conditions() {
        let state = |conditions: Value| {
            job_state(
                &from_value(json!({"metadata": {}, "status": {"conditions": conditions}})).unwrap(),
                &[],
            )
        };
        assert_eq!(state(json!([])), JobState::Running);
        assert_eq!(state(json!([{"type": "Failed", "status": "False"}])), JobState::Running);
        assert_eq!(state(json!([{"type": "Complete", "status": "True"}])), JobState::Succeeded);
        let failed = json!([{"type": "Failed", "status": "True", "reason": "BackoffLimitExceeded"}]);
        assert_eq!(state(failed), JobState::Failed("BackoffLimitExceeded".to_owned()));
        let with_message = json!([{"type": "Failed", "status": "True", "reason": "DeadlineExceeded", "message": "too long"}]);
        assert_eq!(state(with_message), JobState::Failed("too long".to_owned()));
    }
}
