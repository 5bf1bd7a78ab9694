//! The end: for good, or for a while.

use holdfast_crds::cluster::Deletion;

use crate::cluster::observed::{ObservedPod, ObservedStatefulSet};
use crate::cluster::plan::{
    Activity, Decision, DeletionWay, Guard, PodReason, ProposedAction, Situation, Step, kube_node_remedy,
};

/// The pods end, then the claims go if that is wanted, then the resource. It never asks the members: there may be none left.
pub(super) fn delete_cluster(situation: &Situation<'_>) -> Option<ProposedAction> {
    let step = |step| Some(ProposedAction::step(Activity::Deleting, step));
    if !situation.desired.is_deleting {
        return None;
    }
    if situation.desired.storage.on_cluster_delete == Deletion::Retain {
        // Everything but the claims belongs to the resource and goes with it.
        return step(Step::Release);
    }
    let set = situation.observed.stateful_set.as_ref();
    let is_own =
        |set: &ObservedStatefulSet| set.cluster_uid.as_ref() == Some(&situation.desired.identity.uid);
    if let Some(set) = set.filter(|set| is_own(set) && 0 < set.replicas && !set.is_deleting) {
        return step(Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: 0 });
    }
    // The pods of another resource's StatefulSet are not ours to wait for.
    let has_own_pods = set.is_none_or(is_own);
    if let Some((slot, pod)) = situation.pods().find(|(_, pod)| has_own_pods && !pod.is_deleting) {
        if pod.owner_uid.is_some() {
            return Some(await_termination(situation, Activity::Deleting, "delete the PVCs"));
        }
        let (way, reason) = (DeletionWay::Delete, PodReason::Replaced);
        return step(Step::DeletePod { slot, pod_uid: pod.uid.clone(), way, reason });
    }
    // Kubernetes keeps each claim until its pod has ended.
    let mut pvcs = situation.pvcs().filter(|(_, pvc)| situation.is_own(pvc) && !pvc.is_deleting);
    if let Some((slot, pvc)) = pvcs.next() {
        return step(Step::DeleteClaim { slot, claim_uid: pvc.uid.clone(), keeps_volume: false });
    }
    step(Step::Release)
}

/// All nodes stop at once, and their data stays. The membership does not change: it is the same cluster when they come back.
pub(super) fn hibernate(situation: &Situation<'_>) -> Option<ProposedAction> {
    if !situation.desired.is_hibernating {
        return None;
    }
    let is_free = |pod: &ObservedPod| pod.owner_uid.is_none() && !pod.is_deleting;
    let has_free_pods = situation.pods().any(|(_, pod)| is_free(pod));
    let step = match &situation.observed.stateful_set {
        // It takes over the pods that nobody owns, and ends them.
        None if has_free_pods => Step::CreateStatefulSet { replicas: 0 },
        Some(set) if 0 < set.replicas => {
            Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: 0 }
        }
        None | Some(_) if situation.pods().next().is_some() => {
            return Some(await_termination(situation, Activity::Hibernating, "complete hibernation"));
        }
        None | Some(_) => {
            return Some(ProposedAction { activity: Activity::Idle, decision: Decision::Done });
        }
    };
    Some(ProposedAction::step(Activity::Hibernating, step))
}

fn await_termination(situation: &Situation<'_>, activity: Activity, next: &str) -> ProposedAction {
    if let Some(kube_node) = situation.pods().find_map(|(_, pod)| Situation::unreachable_kube_node(pod)) {
        let reason = format!(
            "a pod cannot terminate because its Kubernetes node is unreachable; {}",
            kube_node_remedy(kube_node)
        );
        return ProposedAction::hold(activity, next, Guard::MachineUnreachable, reason);
    }
    ProposedAction::hold(
        activity,
        next,
        Guard::InFlight,
        "the pods are terminating, which takes up to a minute each",
    )
}
