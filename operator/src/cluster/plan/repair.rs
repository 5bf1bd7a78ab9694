//! Rules for unhealthy members. Most recover by themselves, or after a restart that keeps their data. A member
//! is replaced only if its data is provably lost, in an order that is safe to interrupt at any point:
//!
//! ```text
//!   DeleteClaim ─▶ DeletePod ─▶ (Kubernetes recreates both) ─▶ RemoveMember ─▶ AddMember ─▶ Promote
//! ```
//!
//! The PVC is deleted first. It stays terminating while its pod exists, and no new pod can start on it. The
//! replacement of a wiped disk starts at `RemoveMember`.

use holdfast_api::cluster::MemberRole;
use holdfast_crds::cluster::MemberState;
use holdfast_crds::names;

use crate::cluster::evidence::{MemberEvidence, PodEvidence};
use crate::cluster::observed::{ObservedPod, Slot};
use crate::cluster::plan::membership::{remove, transfer_leadership};
use crate::cluster::plan::scaling::delete_pvc;
use crate::cluster::plan::{
    Activity, Blocked, Decision, Guard, Hold, PodReason, ProposedAction, Situation, Step, kube_node_remedy,
    observers, volumes,
};
use crate::cluster::stalls;

/// A running member that gossip reports dead for this long is restarted.
const UNRESPONSIVE_SECONDS: i64 = 120;
/// The minimum age of a pod before it is restarted as unresponsive.
const RESTART_INTERVAL_SECONDS: i64 = 600;

/// Restarts a member that runs but is unresponsive. This keeps its data, and the cluster already works
/// without it.
pub(super) fn restart_unresponsive(situation: &Situation<'_>) -> Option<ProposedAction> {
    let needs_restart = |member: &MemberEvidence, pod: &ObservedPod| {
        let runs = pod.waiting_reason.is_none() && !pod.is_pending && !pod.is_deleting;
        let is_unresponsive = matches!(member.state, MemberState::Down | MemberState::Suspect)
            && member.sources.gossip.is_dead()
            && situation.is_older(Some(member.since), UNRESPONSIVE_SECONDS);
        runs && is_unresponsive
            && situation.is_older(pod.created, RESTART_INTERVAL_SECONDS)
            && !Situation::is_unreachable(pod)
    };
    let (slot, pod) = situation.pods().find(|(slot, pod)| {
        let keeps_pvc = situation.pvc(*slot).is_some_and(|pvc| !pvc.is_deleting);
        let member = situation.in_slot(*slot).filter(|node| node.role.is_some());
        keeps_pvc && member.is_some_and(|member| needs_restart(member, pod))
    })?;
    Some(ProposedAction::step(Activity::Restarting, Step::delete_pod(slot, pod, PodReason::Stuck)))
}

/// Deletes a pod whose PVC is terminating, so that the PVC's deletion can finish.
pub(super) fn delete_pod_of_deleted_pvc(situation: &Situation<'_>) -> Option<ProposedAction> {
    let (slot, pod) = situation.pods().find(|(slot, pod)| {
        let is_terminating = situation.pvc(*slot).is_some_and(|pvc| pvc.is_deleting);
        let is_unused = situation.in_slot(*slot).is_none_or(|node| {
            node.role.is_none() || matches!(node.state, MemberState::Down | MemberState::DataLost)
        });
        is_terminating
            && is_unused
            && slot.0 < situation.wanted_pods()
            && !pod.is_deleting
            && !Situation::is_unreachable(pod)
    })?;
    Some(ProposedAction::step(Activity::Replacing, Step::delete_pod(slot, pod, PodReason::Replaced)))
}

/// Deletes the PVC of a removed member or of one that lost its data, so that a new member can use the slot.
pub(super) fn delete_lost_pvc(situation: &Situation<'_>) -> Option<ProposedAction> {
    delete_lost_pvc_below(situation, situation.wanted())
}

/// Like [`delete_lost_pvc`], for the slots below `end`.
pub(super) fn delete_lost_pvc_below(situation: &Situation<'_>, end: u32) -> Option<ProposedAction> {
    let end = end.min(situation.replicas());
    let pvcs = || {
        let pvcs = situation.pvcs();
        pvcs.filter(move |(slot, pvc)| slot.0 < end && !pvc.is_deleting)
    };
    let is_lost =
        |slot: Slot| situation.in_slot(slot).is_some_and(|node| node.state == MemberState::DataLost);
    let removed = pvcs().find(|(slot, _)| situation.is_removed(*slot));
    let (slot, pvc) = removed.or_else(|| pvcs().find(|(slot, _)| is_lost(*slot)))?;
    // A slot that changes its role must not use up the hourly limit of replacements.
    let removal = situation.observed.status.past_steps.iter().find(|past| past.step == "RemoveMember");
    let is_scaled =
        removed.is_some() && removal.is_some_and(|past| past.reason == Activity::ScalingIn.name());
    let activity = if is_scaled { Activity::ScalingIn } else { Activity::Replacing };
    Some(ProposedAction::step(activity, delete_pvc(situation, slot, pvc.uid.clone())))
}

/// Removes a running voter whose PVC a user has deleted. It would lose its data at its next restart, so it
/// leaves while it can still transfer leadership.
pub(super) fn remove_voter_losing_pvc(situation: &Situation<'_>) -> Option<ProposedAction> {
    let mut losing_pvc = situation
        .voters()
        .filter(|voter| voter.state == MemberState::Alive && situation.is_losing_pvc(voter));
    let voter = losing_pvc.next().filter(|_| situation.voters().count() > 1)?;
    if situation.is_leader(voter) {
        transfer_leadership(situation, voter, Activity::Replacing)
    } else {
        remove(situation, voter)
    }
}

/// Reports the remaining problems, which the operator can only wait out.
pub(super) fn report(situation: &Situation<'_>) -> Option<ProposedAction> {
    let blocked = |guard, reason| Blocked { guard, reason };
    let members = situation
        .members
        .iter()
        .filter(|member| matches!(member.role, Some(MemberRole::Voter | MemberRole::Learner)));
    let problems = members.filter_map(|member| {
        let guard = match member.sources.kubernetes {
            PodEvidence::MachineSilent { .. } | PodEvidence::MachineGone { .. } => Guard::MachineUnreachable,
            PodEvidence::Ready | PodEvidence::NotReady(_) | PodEvidence::Ending | PodEvidence::NoPod => {
                Guard::VoterNotHealthy
            }
        };
        Some(blocked(guard, situation.health_problem(member)?))
    });
    let left = situation.pods().filter(|(slot, _)| situation.replicas() <= slot.0).map(|(slot, pod)| {
        let name = names::pod(situation.cluster(), slot.0);
        let reason = format!("pod {name} is no longer needed but has not terminated yet");
        match Situation::unreachable_kube_node(pod) {
            Some(kube_node) => {
                blocked(Guard::MachineUnreachable, format!("{reason}; {}", kube_node_remedy(kube_node)))
            }
            None => blocked(Guard::InFlight, reason),
        }
    });
    let pvcs = situation.pvcs().filter(|(_, pvc)| pvc.is_deleting).map(|(slot, pvc)| {
        let name = names::claim(situation.cluster(), slot.0);
        if let Some(finalizer) = pvc.foreign_finalizers.first() {
            let reason = format!(
                "PVC {name} is being deleted but has the finalizer {finalizer}; its owner must remove it"
            );
            return blocked(Guard::ClaimTerminating, reason);
        }
        let Some(pod) = situation.pod(slot) else {
            return blocked(Guard::InFlight, format!("PVC {name} is being deleted"));
        };
        let reason = format!("PVC {name} will be deleted once its pod has terminated");
        if let Some(kube_node) = Situation::unreachable_kube_node(pod) {
            return blocked(Guard::MachineUnreachable, format!("{reason}; {}", kube_node_remedy(kube_node)));
        }
        if pod.is_deleting || situation.voters().count() > 1 {
            return blocked(Guard::InFlight, reason);
        }
        let reason = format!(
            "PVC {name} is being deleted, so the only copy of the cluster's data is lost when its pod \
             stops; take a backup, or scale to three voters so that the member can be replaced"
        );
        blocked(Guard::ClaimTerminating, reason)
    });
    let small = situation.pvcs().find(|(_, pvc)| volumes::needs_expansion(situation, pvc));
    let small = small.filter(|_| situation.observed.can_grow_volumes == Some(false)).map(|(slot, _)| {
        let name = names::claim(situation.cluster(), slot.0);
        let reason = format!(
            "PVC {name} is smaller than spec.storage.size, but its StorageClass does not allow expansion; \
             set allowVolumeExpansion on the StorageClass, or revert the size (other steps are not blocked)"
        );
        blocked(Guard::VolumeExpansion, reason)
    });
    let resize = stalls::resize(situation.desired, situation.observed, situation.now);
    let reasons: Vec<Blocked> = problems
        .chain(observers::problems(situation))
        .chain(left)
        .chain(pvcs)
        .chain(small)
        .chain(resize)
        .collect();
    let is_starting = reasons.iter().any(|blocked| blocked.guard == Guard::VoterNotHealthy);
    let activity = if is_starting { Activity::Restarting } else { Activity::Idle };
    let hold = Hold { next: "finish reconciling".to_owned(), reasons };
    (!hold.reasons.is_empty()).then_some(ProposedAction { activity, decision: Decision::Hold(hold) })
}
