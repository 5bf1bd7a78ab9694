//! Rules for deleting a cluster and for hibernation.

use holdfast_crds::cluster::Deletion;

use crate::cluster::observed::{ObservedPod, ObservedStatefulSet};
use crate::cluster::plan::{
    Activity, Decision, DeletionWay, Guard, PodReason, ProposedAction, Situation, Step, kube_node_remedy,
};

/// Stops the pods and deletes the PVCs if the policy says so, then removes the finalizer. It never depends on
/// the members, because none may be left.
pub(super) fn delete_cluster(situation: &Situation<'_>) -> Option<ProposedAction> {
    let step = |step| Some(ProposedAction::step(Activity::Deleting, step));
    if !situation.desired.is_deleting {
        return None;
    }
    if situation.desired.storage.on_cluster_delete == Deletion::Retain {
        // The resource owns everything but the PVCs, so garbage collection does the rest.
        return step(Step::Release);
    }
    let set = situation.observed.stateful_set.as_ref();
    let is_own =
        |set: &ObservedStatefulSet| set.cluster_uid.as_ref() == Some(&situation.desired.identity.uid);
    if let Some(set) = set.filter(|set| is_own(set) && set.replicas > 0 && !set.is_deleting) {
        return step(Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: 0 });
    }
    // Do not wait for the pods of another resource's StatefulSet.
    let has_own_pods = set.is_none_or(is_own);
    if let Some((slot, pod)) = situation.pods().find(|(_, pod)| has_own_pods && !pod.is_deleting) {
        if pod.owner_uid.is_some() {
            return Some(await_termination(situation, Activity::Deleting, "delete the PVCs"));
        }
        let way = DeletionWay::Delete;
        let reason = PodReason::Replaced;
        return step(Step::DeletePod { slot, pod_uid: pod.uid.clone(), way, reason });
    }
    // Kubernetes keeps each PVC until its pod has terminated.
    let mut pvcs = situation.pvcs().filter(|(_, pvc)| situation.is_own(pvc) && !pvc.is_deleting);
    if let Some((slot, pvc)) = pvcs.next() {
        return step(Step::DeleteClaim { slot, claim_uid: pvc.uid.clone(), keeps_volume: false });
    }
    step(Step::Release)
}

/// Stops all members at once and keeps their data. The membership does not change, so the same cluster
/// resumes later.
pub(super) fn hibernate(situation: &Situation<'_>) -> Option<ProposedAction> {
    if !situation.desired.is_hibernating {
        return None;
    }
    let stop = stop_members(situation, Activity::Hibernating, "complete hibernation");
    Some(stop.unwrap_or(ProposedAction { activity: Activity::Idle, decision: Decision::Done }))
}

/// Stops all members. Returns `None` once no pod is left.
pub(super) fn stop_members(
    situation: &Situation<'_>,
    activity: Activity,
    next: &str,
) -> Option<ProposedAction> {
    let is_free = |pod: &ObservedPod| pod.owner_uid.is_none() && !pod.is_deleting;
    let has_free_pods = situation.pods().any(|(_, pod)| is_free(pod));
    let step = match &situation.observed.stateful_set {
        // A new StatefulSet adopts the orphaned pods and deletes them.
        None if has_free_pods => Step::CreateStatefulSet { replicas: 0 },
        Some(set) if set.replicas > 0 => {
            Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: 0 }
        }
        None | Some(_) => {
            return situation.pods().next().map(|_| await_termination(situation, activity, next));
        }
    };
    Some(ProposedAction::step(activity, step))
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
