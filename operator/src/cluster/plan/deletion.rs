//! The end: for good, or for a while.

use holdfast_crds::cluster::Deletion;

use crate::cluster::observed::{PodSeen, StatefulSetSeen};
use crate::cluster::plan::{
    Activity, Decision, DeletionWay, Guard, PodReason, Proposal, Situation, Step, bring_back,
};

/// The pods end, then the claims go if that is wanted, then the resource. It never asks the members: there may be none left.
pub(super) fn take_down(situation: &Situation<'_>) -> Option<Proposal> {
    let step = |step| Some(Proposal::step(Activity::Deleting, step));
    if !situation.desired.is_deleting {
        return None;
    }
    if situation.desired.storage.on_cluster_delete == Deletion::Retain {
        // Everything but the claims belongs to the resource and goes with it.
        return step(Step::Release);
    }
    let set = situation.observed.stateful_set.as_ref();
    let is_own = |set: &StatefulSetSeen| set.cluster_uid.as_ref() == Some(&situation.desired.identity.uid);
    if let Some(set) = set.filter(|set| is_own(set) && 0 < set.replicas && !set.is_deleting) {
        return step(Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: 0 });
    }
    // The pods of another resource's StatefulSet are not ours to wait for.
    let has_own_pods = set.is_none_or(is_own);
    if let Some((slot, pod)) = situation.pods().find(|(_, pod)| has_own_pods && !pod.is_deleting) {
        if pod.owner_uid.is_some() {
            return Some(ending(situation, Activity::Deleting, "delete the PVCs"));
        }
        let (way, reason) = (DeletionWay::Delete, PodReason::Replaced);
        return step(Step::DeletePod { slot, pod_uid: pod.uid.clone(), way, reason });
    }
    // Kubernetes keeps each claim until its pod has ended.
    let mut claims = situation.claims().filter(|(_, claim)| situation.is_own(claim) && !claim.is_deleting);
    if let Some((slot, claim)) = claims.next() {
        return step(Step::DeleteClaim { slot, claim_uid: claim.uid.clone(), keeps_volume: false });
    }
    step(Step::Release)
}

/// All nodes stop at once, and their data stays. The membership does not change: it is the same cluster when they come back.
pub(super) fn hibernate(situation: &Situation<'_>) -> Option<Proposal> {
    if !situation.desired.is_hibernating {
        return None;
    }
    let is_free = |pod: &PodSeen| pod.owner_uid.is_none() && !pod.is_deleting;
    let has_free_pods = situation.pods().any(|(_, pod)| is_free(pod));
    let step = match &situation.observed.stateful_set {
        // It takes over the pods that nobody owns, and ends them.
        None if has_free_pods => Step::CreateStatefulSet { replicas: 0 },
        Some(set) if 0 < set.replicas => {
            Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to: 0 }
        }
        None | Some(_) if situation.pods().next().is_some() => {
            return Some(ending(situation, Activity::Hibernating, "complete hibernation"));
        }
        None | Some(_) => {
            return Some(Proposal { activity: Activity::Idle, decision: Decision::Done });
        }
    };
    Some(Proposal::step(Activity::Hibernating, step))
}

fn ending(situation: &Situation<'_>, activity: Activity, next: &str) -> Proposal {
    if let Some(machine) = situation.pods().find_map(|(_, pod)| Situation::silent_machine(pod)) {
        let reason = format!(
            "a pod cannot terminate because its Kubernetes node is unreachable; {}",
            bring_back(machine)
        );
        return Proposal::hold(activity, next, Guard::MachineUnreachable, reason);
    }
    Proposal::hold(
        activity,
        next,
        Guard::InFlight,
        "the pods are terminating, which takes up to a minute each",
    )
}
