//! Members that are not well. Most come back by themselves, or after a restart that keeps their data. Only what is proved to
//! be lost is replaced, and in an order that a crash may cut anywhere:
//!
//! ```text
//!   DeleteClaim ─▶ DeletePod ─▶ (both gone; Kubernetes makes them anew) ─▶ RemoveMember ─▶ AddMember ─▶ Promote
//! ```
//!
//! The claim is deleted first: while its pod lives it stays, marked, and no pod is made on a claim that is marked. A disk
//! that was emptied starts at `RemoveMember`.

use holdfast_api::cluster::MemberRole;
use holdfast_crds::cluster::MemberState;
use holdfast_crds::names;

use crate::cluster::evidence::{MemberEvidence, PodEvidence};
use crate::cluster::observed::{ObservedPod, Slot};
use crate::cluster::plan::membership::{remove, transfer_leadership};
use crate::cluster::plan::scaling::delete_pvc;
use crate::cluster::plan::{
    Activity, Blocked, Decision, Guard, Hold, PodReason, ProposedAction, Situation, Step, kube_node_remedy,
    volumes,
};
use crate::cluster::stalls;

/// A node that runs, and that nobody has heard for so long, is started again.
const UNRESPONSIVE_SECONDS: i64 = 120;
/// A pod is given so long before it is started again once more.
const RESTART_INTERVAL_SECONDS: i64 = 600;

/// Its data is kept, and as nobody hears it, nobody misses it meanwhile.
pub(super) fn restart_unresponsive(situation: &Situation<'_>) -> Option<ProposedAction> {
    let hangs = |member: &MemberEvidence, pod: &ObservedPod| {
        let runs = pod.waiting_reason.is_none() && !pod.is_pending && !pod.is_deleting;
        let is_unheard = matches!(member.state, MemberState::Down | MemberState::Suspect)
            && member.sources.gossip.is_dead()
            && situation.is_older(Some(member.since), UNRESPONSIVE_SECONDS);
        runs && is_unheard
            && situation.is_older(pod.created, RESTART_INTERVAL_SECONDS)
            && !Situation::is_unreachable(pod)
    };
    let (slot, pod) = situation.pods().find(|(slot, pod)| {
        let keeps_pvc = situation.pvc(*slot).is_some_and(|pvc| !pvc.is_deleting);
        let member = situation.in_slot(*slot).filter(|node| node.role.is_some());
        keeps_pvc && member.is_some_and(|member| hangs(member, pod))
    })?;
    Some(ProposedAction::step(Activity::Restarting, Step::delete_pod(slot, pod, PodReason::Stuck)))
}

/// A claim that is being deleted waits for its pod to end.
pub(super) fn delete_pod_of_deleted_pvc(situation: &Situation<'_>) -> Option<ProposedAction> {
    let (slot, pod) = situation.pods().find(|(slot, pod)| {
        let is_terminating = situation.pvc(*slot).is_some_and(|pvc| pvc.is_deleting);
        let is_unused = situation.in_slot(*slot).is_none_or(|node| {
            node.role.is_none() || matches!(node.state, MemberState::Down | MemberState::DataLost)
        });
        is_terminating
            && is_unused
            && situation.is_wanted(*slot)
            && !pod.is_deleting
            && !Situation::is_unreachable(pod)
    })?;
    Some(ProposedAction::step(Activity::Replacing, Step::delete_pod(slot, pod, PodReason::Replaced)))
}

/// Data that is of no use any more makes room for a new node: that of a removed one, or what is lost.
pub(super) fn delete_lost_pvc(situation: &Situation<'_>) -> Option<ProposedAction> {
    let end = situation.wanted().min(situation.replicas());
    let pvcs = || {
        let pvcs = situation.pvcs();
        pvcs.filter(move |(slot, pvc)| slot.0 < end && !pvc.is_deleting)
    };
    let is_lost =
        |slot: Slot| situation.in_slot(slot).is_some_and(|node| node.state == MemberState::DataLost);
    let removed = pvcs().find(|(slot, _)| situation.is_removed(*slot));
    let (slot, pvc) = removed.or_else(|| pvcs().find(|(slot, _)| is_lost(*slot)))?;
    Some(ProposedAction::step(Activity::Replacing, delete_pvc(situation, slot, pvc.uid.clone())))
}

/// A voter whose claim somebody has deleted runs on, and loses its data with its next restart. It leaves before that, while
/// it can hand over what it does.
pub(super) fn remove_voter_losing_pvc(situation: &Situation<'_>) -> Option<ProposedAction> {
    let mut doomed = situation
        .voters()
        .filter(|voter| voter.state == MemberState::Alive && situation.is_losing_pvc(voter));
    let voter = doomed.next().filter(|_| 1 < situation.voters().count())?;
    if situation.is_leader(voter) {
        transfer_leadership(situation, voter, Activity::Replacing)
    } else {
        remove(situation, voter)
    }
}

/// What is not as it should be, and what nothing can be done about but to wait or to tell.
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
        if pod.is_deleting || 1 < situation.voters().count() {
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
    let reasons: Vec<Blocked> = problems.chain(left).chain(pvcs).chain(small).chain(resize).collect();
    let is_starting = reasons.iter().any(|blocked| blocked.guard == Guard::VoterNotHealthy);
    let activity = if is_starting { Activity::Restarting } else { Activity::Idle };
    let hold = Hold { next: "finish reconciling".to_owned(), reasons };
    (!hold.reasons.is_empty()).then_some(ProposedAction { activity, decision: Decision::Hold(hold) })
}
