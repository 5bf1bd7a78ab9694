//! Sets a role label and conditions on each pod, for users who inspect pods.
//!
//! The values come from the leader's view. Without a leader they stay unchanged.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use holdfast_api::cluster::{ClusterView, Health, MemberRole, MemberView};
use holdfast_api::gossip::NodeStatus;
use holdfast_crds::names;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::Patch;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use tracing::debug;

use crate::cluster::evidence::role_to_text;
use crate::cluster::observe::Observation;
use crate::cluster::observed::{Observed, Slot};
use crate::kubernetes::{CallError, failed, patch_params};

/// The desired role label and conditions of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PodLabels {
    role: &'static str,
    is_caught_up: bool,
    is_gossip_alive: bool,
}

/// Updates the pods whose label or conditions differ. After a conflict, the next reconcile updates the pod.
pub(crate) async fn label_pods(
    kube: &kube::Client,
    observation: &Observation,
    cluster: &str,
    namespace: &str,
    now: Timestamp,
) {
    let pods: &Api<Pod> = &Api::namespaced(kube.clone(), namespace);
    let writes = desired_labels(&observation.observed, cluster).into_iter().filter_map(|(slot, desired)| {
        let pod = observation.pods.get(&slot)?;
        Some(async move {
            if let Err(error) = write(pods, pod, desired, now).await {
                debug!(pod = pod.name_any(), %error, "failed to update the pod's role label or conditions");
            }
        })
    });
    join_all(writes).await;
}

async fn write(pods: &Api<Pod>, pod: &Pod, desired: PodLabels, now: Timestamp) -> Result<(), CallError> {
    let name = pod.name_any();
    let mut version = pod.resource_version();
    if pod.labels().get(names::LABEL_ROLE).map(String::as_str) != Some(desired.role) {
        let labels = BTreeMap::from([(names::LABEL_ROLE, desired.role)]);
        let patch = json!({"metadata": {"resourceVersion": version, "labels": labels}});
        let patched = pods.patch(&name, &patch_params(), &Patch::Merge(patch)).await;
        version = patched.map_err(failed("label the pod"))?.resource_version();
    }
    let conditions = missing_conditions(pod, desired, now);
    if !conditions.is_empty() {
        let patch = json!({"metadata": {"resourceVersion": version}, "status": {"conditions": conditions}});
        let patched = pods.patch_status(&name, &patch_params(), &Patch::Strategic(patch)).await;
        patched.map_err(failed("update the pod's conditions"))?;
    }
    Ok(())
}

/// Returns the conditions that a pod lacks or has with the wrong status.
fn missing_conditions(pod: &Pod, desired: PodLabels, now: Timestamp) -> Vec<Value> {
    let present = pod.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let wanted = [
        ("holdfast.dev/Voter", desired.role == "voter"),
        ("holdfast.dev/CaughtUp", desired.is_caught_up),
        ("holdfast.dev/GossipAlive", desired.is_gossip_alive),
    ];
    let missing = wanted.into_iter().filter_map(|(kind, holds)| {
        let status = if holds { "True" } else { "False" };
        let is_there = present.iter().any(|one| one.type_ == kind && one.status == status);
        let since = Time(now);
        (!is_there).then(|| json!({"type": kind, "status": status, "lastTransitionTime": since}))
    });
    missing.collect()
}

/// Returns the desired label and conditions of each pod. Empty without a leader.
fn desired_labels(observed: &Observed, cluster: &str) -> BTreeMap<Slot, PodLabels> {
    let Some(leader_view) = observed.led() else { return BTreeMap::new() };
    let leader =
        observed.slot_of(leader_view.node_id).and_then(|slot| observed.slots.get(&slot)?.answer.as_ref());
    let gossip = leader.and_then(|response| response.gossip.as_ref());
    let with_pods = observed.slots.iter().filter(|(_, seen)| seen.pod.is_some());
    let desired = |member: Option<&MemberView>| {
        let Some(member) = member else {
            return PodLabels { role: "none", is_caught_up: false, is_gossip_alive: false };
        };
        let gossiped = gossip.and_then(|gossip| gossip.nodes.iter().find(|node| node.id == member.id));
        PodLabels {
            role: role_to_text(Some(member.role)),
            is_caught_up: member.health == Some(Health::Ok),
            is_gossip_alive: gossiped.is_some_and(|node| node.status == NodeStatus::Alive),
        }
    };
    let desired_labels = with_pods.map(|(slot, seen)| {
        let node = seen.answer.as_ref().map(|response| response.cluster.node_id);
        let member = match node {
            Some(node) => leader_view.members.iter().find(|member| member.id == node),
            None => member_by_name(leader_view, &names::pod(cluster, slot.0)),
        };
        (*slot, desired(member))
    });
    desired_labels.collect()
}

/// Finds the member of an unresponsive pod by name, preferring a voter.
fn member_by_name<'a>(leader_view: &'a ClusterView, pod: &str) -> Option<&'a MemberView> {
    let of_pod = || leader_view.members.iter().filter(|member| member.name == pod);
    of_pod().find(|member| member.role == MemberRole::Voter).or_else(|| of_pod().next())
}

#[cfg(test)]
mod tests {
    use holdfast_api::cluster::{MemberRole, NodeId};
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::{from_value, json};

    use super::{PodLabels, desired_labels, missing_conditions};
    use crate::cluster::observed::Slot;
    use crate::fixtures::{NAME, at, desired, observed};

    #[test]
    fn pods_are_labelled_by_the_member_that_runs_in_them() {
        let mut observed = observed(&desired(|_| {}), 3);
        // The disk of slot 1 was wiped: its new node ID is not a member, while the old one of that name still
        // votes.
        let emptied = observed.slots.get_mut(&Slot(1)).and_then(|slot| slot.answer.as_mut()).unwrap();
        emptied.cluster.node_id = NodeId(99);
        // The member in slot 2 does not respond, but is still a voter.
        observed.slots.get_mut(&Slot(2)).unwrap().answer = None;
        let desired_labels = desired_labels(&observed, NAME);
        assert_eq!(
            desired_labels[&Slot(0)],
            PodLabels { role: "voter", is_caught_up: true, is_gossip_alive: false }
        );
        assert_eq!((desired_labels[&Slot(1)].role, desired_labels[&Slot(2)].role), ("none", "voter"));
    }

    #[test]
    fn a_learner_is_labelled_as_one() {
        let mut observed = observed(&desired(|_| {}), 3);
        let leader = observed.slots.get_mut(&Slot(0)).and_then(|slot| slot.answer.as_mut()).unwrap();
        leader.cluster.members[1].role = MemberRole::Learner;
        assert_eq!(desired_labels(&observed, NAME)[&Slot(1)].role, "learner");
    }

    #[test]
    fn labels_do_not_change_without_a_leader() {
        let mut observed = observed(&desired(|_| {}), 3);
        observed.slots.get_mut(&Slot(0)).unwrap().answer = None;
        assert!(desired_labels(&observed, NAME).is_empty());
    }

    #[test]
    fn only_conditions_that_differ_are_written() {
        let conditions = json!([
            {"type": "Ready", "status": "True"},
            {"type": "holdfast.dev/Voter", "status": "True"},
            {"type": "holdfast.dev/CaughtUp", "status": "False"},
        ]);
        let pod: Pod = from_value(json!({"metadata": {}, "status": {"conditions": conditions}})).unwrap();
        let desired = PodLabels { role: "voter", is_caught_up: true, is_gossip_alive: true };
        let written = missing_conditions(&pod, desired, at(10));
        let kinds: Vec<_> = written.iter().map(|condition| condition["type"].as_str().unwrap()).collect();
        assert_eq!(kinds, ["holdfast.dev/CaughtUp", "holdfast.dev/GossipAlive"]);
        assert_eq!(written[0]["lastTransitionTime"], "1970-01-01T00:00:10Z");
    }
}
