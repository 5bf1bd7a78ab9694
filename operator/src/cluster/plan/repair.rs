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

use crate::cluster::evidence::{KubernetesSays, MemberEvidence};
use crate::cluster::observed::{PodSeen, Slot};
use crate::cluster::plan::membership::{hand_over, remove};
use crate::cluster::plan::scaling::delete_claim;
use crate::cluster::plan::{
    Activity, Blocked, Decision, Guard, Hold, PodReason, Proposal, Situation, Step, bring_back, volumes,
};
use crate::cluster::stalls;

/// A node that runs, and that nobody has heard for so long, is started again.
const HANGS_SECONDS: i64 = 120;
/// A pod is given so long before it is started again once more.
const PATIENCE_SECONDS: i64 = 600;

/// Its data is kept, and as nobody hears it, nobody misses it meanwhile.
pub(super) fn restart_hanging(situation: &Situation<'_>) -> Option<Proposal> {
    let hangs = |member: &MemberEvidence, pod: &PodSeen| {
        let runs = pod.waiting_reason.is_none() && !pod.is_pending && !pod.is_deleting;
        let is_unheard = matches!(member.state, MemberState::Down | MemberState::Suspect)
            && member.sources.gossip.is_dead()
            && situation.is_older(Some(member.since), HANGS_SECONDS);
        runs && is_unheard
            && situation.is_older(pod.created, PATIENCE_SECONDS)
            && !Situation::is_unreachable(pod)
    };
    let (slot, pod) = situation.pods().find(|(slot, pod)| {
        let keeps_claim = situation.claim(*slot).is_some_and(|claim| !claim.is_deleting);
        let member = situation.in_slot(*slot).filter(|node| node.role.is_some());
        keeps_claim && member.is_some_and(|member| hangs(member, pod))
    })?;
    Some(Proposal::step(Activity::Restarting, Step::delete_pod(slot, pod, PodReason::Stuck)))
}

/// A claim that is being deleted waits for its pod to end.
pub(super) fn finish_wipe(situation: &Situation<'_>) -> Option<Proposal> {
    let (slot, pod) = situation.pods().find(|(slot, pod)| {
        let is_going = situation.claim(*slot).is_some_and(|claim| claim.is_deleting);
        let is_of_nobody = situation.in_slot(*slot).is_none_or(|node| {
            node.role.is_none() || matches!(node.state, MemberState::Down | MemberState::DataLost)
        });
        is_going
            && is_of_nobody
            && situation.is_wanted(*slot)
            && !pod.is_deleting
            && !Situation::is_unreachable(pod)
    })?;
    Some(Proposal::step(Activity::Replacing, Step::delete_pod(slot, pod, PodReason::Replaced)))
}

/// Data that is of no use any more makes room for a new node: that of a removed one, or what is lost.
pub(super) fn wipe(situation: &Situation<'_>) -> Option<Proposal> {
    let end = situation.wanted().min(situation.replicas());
    let claims = || {
        let claims = situation.claims();
        claims.filter(move |(slot, claim)| slot.0 < end && !claim.is_deleting)
    };
    let is_lost =
        |slot: Slot| situation.in_slot(slot).is_some_and(|node| node.state == MemberState::DataLost);
    let removed = claims().find(|(slot, _)| situation.is_removed(*slot));
    let (slot, claim) = removed.or_else(|| claims().find(|(slot, _)| is_lost(*slot)))?;
    Some(Proposal::step(Activity::Replacing, delete_claim(situation, slot, claim.uid.clone())))
}

/// A voter whose claim somebody has deleted runs on, and loses its data with its next restart. It leaves before that, while
/// it can hand over what it does.
pub(super) fn leave_doomed(situation: &Situation<'_>) -> Option<Proposal> {
    let mut doomed =
        situation.voters().filter(|voter| voter.state == MemberState::Alive && situation.is_doomed(voter));
    let voter = doomed.next().filter(|_| 1 < situation.voters().count())?;
    if situation.is_leader(voter) {
        hand_over(situation, voter, Activity::Replacing)
    } else {
        remove(situation, voter)
    }
}

/// What is not as it should be, and what nothing can be done about but to wait or to tell.
pub(super) fn report(situation: &Situation<'_>) -> Option<Proposal> {
    let blocked = |guard, reason| Blocked { guard, reason };
    let members = situation
        .members
        .iter()
        .filter(|member| matches!(member.role, Some(MemberRole::Voter | MemberRole::Learner)));
    let ailments = members.filter_map(|member| {
        let guard = match member.sources.kubernetes {
            KubernetesSays::MachineSilent { .. } | KubernetesSays::MachineGone { .. } => {
                Guard::MachineUnreachable
            }
            KubernetesSays::Ready
            | KubernetesSays::NotReady(_)
            | KubernetesSays::Ending
            | KubernetesSays::NoPod => Guard::VoterNotHealthy,
        };
        Some(blocked(guard, situation.ailment(member)?))
    });
    let left = situation.pods().filter(|(slot, _)| situation.replicas() <= slot.0).map(|(slot, pod)| {
        let name = names::pod(situation.cluster(), slot.0);
        let reason = format!("pod {name} is no longer needed but has not terminated yet");
        match Situation::silent_machine(pod) {
            Some(machine) => blocked(Guard::MachineUnreachable, format!("{reason}; {}", bring_back(machine))),
            None => blocked(Guard::InFlight, reason),
        }
    });
    let claims = situation.claims().filter(|(_, claim)| claim.is_deleting).map(|(slot, claim)| {
        let name = names::claim(situation.cluster(), slot.0);
        if let Some(finalizer) = claim.foreign_finalizers.first() {
            let reason = format!(
                "PVC {name} is being deleted but has the finalizer {finalizer}; its owner must remove it"
            );
            return blocked(Guard::ClaimTerminating, reason);
        }
        let Some(pod) = situation.pod(slot) else {
            return blocked(Guard::InFlight, format!("PVC {name} is being deleted"));
        };
        let reason = format!("PVC {name} will be deleted once its pod has terminated");
        if let Some(machine) = Situation::silent_machine(pod) {
            return blocked(Guard::MachineUnreachable, format!("{reason}; {}", bring_back(machine)));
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
    let small = situation.claims().find(|(_, claim)| volumes::is_to_grow(situation, claim));
    let small = small.filter(|_| situation.observed.can_grow_volumes == Some(false)).map(|(slot, _)| {
        let name = names::claim(situation.cluster(), slot.0);
        let reason = format!(
            "PVC {name} is smaller than spec.storage.size, but its StorageClass does not allow expansion; \
             set allowVolumeExpansion on the StorageClass, or revert the size (other steps are not blocked)"
        );
        blocked(Guard::VolumeExpansion, reason)
    });
    let resize = stalls::resize(situation.desired, situation.observed, situation.now);
    let reasons: Vec<Blocked> = ailments.chain(left).chain(claims).chain(small).chain(resize).collect();
    let is_starting = reasons.iter().any(|blocked| blocked.guard == Guard::VoterNotHealthy);
    let activity = if is_starting { Activity::Restarting } else { Activity::Idle };
    let hold = Hold { next: "finish reconciling".to_owned(), reasons };
    (!hold.reasons.is_empty()).then_some(Proposal { activity, decision: Decision::Hold(hold) })
}
