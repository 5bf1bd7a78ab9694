//! What the deletion of a pod, or another number of pods, may not break.

use holdfast_api::cluster::NodeId;
use holdfast_crds::cluster::MemberState;
use holdfast_crds::names;

use crate::cluster::evidence::MemberEvidence;
use crate::cluster::observed::Slot;
use crate::cluster::plan::invariants::Broken;
use crate::cluster::plan::{PodReason, Situation, Step};

/// Rule 1: The API server and the cluster are told the same uids and ids, and refuse as well.
pub(super) fn is_current(step: &Step, situation: &Situation<'_>) -> Result<(), Broken> {
    let observed = situation.observed;
    let set = observed.stateful_set.as_ref().filter(|set| !set.is_deleting);
    let is_set = |uid: &str| set.is_some_and(|set| set.uid == uid);
    let has_claim = |slot: Slot, uid: &str| {
        situation.claim(slot).is_some_and(|claim| claim.uid == uid && !claim.is_deleting)
    };
    let is_waiting = |slot: Slot, node: NodeId| situation.waiting(slot) == Some(node);
    let is_in_force = |id: &str| situation.membership_log_id().as_deref() == Some(id);
    let is_current = match step {
        Step::Grant | Step::Latch { .. } | Step::Release => true,
        Step::Restore => observed.stateful_set.is_none() && observed.restore.is_none(),
        Step::DeleteRestoreJob { job_uid } => {
            observed.restore.as_ref().is_some_and(|job| job.uid == *job_uid)
        }
        Step::CreateStatefulSet { .. } => observed.stateful_set.is_none(),
        Step::SetReplicas { stateful_set_uid, from, to: _ } => {
            is_set(stateful_set_uid) && situation.replicas() == *from
        }
        Step::UpdateTemplate { stateful_set_uid, .. } | Step::OrphanStatefulSet { stateful_set_uid } => {
            is_set(stateful_set_uid)
        }
        Step::BindGrant { claim_uid, node } => {
            let slot = situation.granted_slot();
            has_claim(slot, claim_uid) && is_waiting(slot, *node)
        }
        Step::Bootstrap { slot, node, .. } => is_waiting(*slot, *node),
        Step::GrowClaim { slot, claim_uid, .. } | Step::DeleteClaim { slot, claim_uid, .. } => {
            has_claim(*slot, claim_uid)
        }
        Step::AddMember { slot, node, membership_log_id } => {
            is_waiting(*slot, *node) && is_in_force(membership_log_id)
        }
        Step::Promote { node, membership_log_id } | Step::RemoveMember { node, membership_log_id } => {
            situation.member(*node).is_some() && is_in_force(membership_log_id)
        }
        Step::TransferLeader { from, to } => {
            situation.led.is_some_and(|led| led.node_id == *from) && situation.member(*to).is_some()
        }
        Step::DeletePod { slot, pod_uid, .. } => {
            situation.pod(*slot).is_some_and(|pod| pod.uid == *pod_uid && !pod.is_deleting)
        }
    };
    if is_current { Ok(()) } else { Err(Broken::Stale) }
}

/// Rule 12: Nobody would confirm that it ended, so its place would stay taken.
pub(super) fn no_machine_is_unreachable(step: &Step, situation: &Situation<'_>) -> Result<(), Broken> {
    let Step::DeletePod { slot, .. } = step else { return Ok(()) };
    match situation.pod(*slot).and_then(Situation::silent_machine) {
        Some(machine) => {
            let pod = names::pod(situation.cluster(), slot.0);
            Err(Broken::MachineUnreachable { pod, machine: machine.to_owned() })
        }
        None => Ok(()),
    }
}

/// Rule 13: A pod whose claim is being deleted is the last thing that keeps the data.
pub(super) fn the_reason_is_so(step: &Step, situation: &Situation<'_>) -> Result<(), Broken> {
    let Step::DeletePod { slot, reason, .. } = step else { return Ok(()) };
    let (Some(pod), Some(node)) = (situation.pod(*slot), situation.in_slot(*slot)) else { return Ok(()) };
    let keeps_claim = situation.claim(*slot).is_some_and(|claim| !claim.is_deleting);
    let keeps_nothing = situation.keeps_nothing(*slot, pod);
    let needs_leader = situation.led.is_none() && !keeps_nothing && !situation.is_useless(*slot);
    match reason {
        PodReason::Outdated | PodReason::Stuck if !keeps_claim && !keeps_nothing => {
            Err(Broken::ClaimGoing(node.name.clone()))
        }
        PodReason::Outdated if !situation.is_outdated(pod) => Err(Broken::Stale),
        PodReason::Stuck if node.state == MemberState::Alive => Err(Broken::Stale),
        PodReason::Outdated | PodReason::Stuck if needs_leader => Err(Broken::NoLeader),
        PodReason::Outdated | PodReason::Stuck => Ok(()),
        PodReason::ClaimMissing if keeps_claim || !keeps_nothing => Err(Broken::Stale),
        PodReason::ClaimMissing => Ok(()),
        PodReason::Replaced => {
            let is_nobody =
                node.role.is_none() || matches!(node.state, MemberState::Down | MemberState::DataLost);
            if is_nobody && !keeps_claim { Ok(()) } else { Err(Broken::StillNeeded(node.name.clone())) }
        }
    }
}

/// Rule 14: Unless all are to stop, and enough of them come back with their data.
pub(super) fn a_member_keeps_its_pod(step: &Step, situation: &Situation<'_>) -> Result<(), Broken> {
    let (Step::SetReplicas { to: replicas, .. } | Step::CreateStatefulSet { replicas }) = step else {
        return Ok(());
    };
    if situation.desired.is_hibernating {
        let (doomed, lasting): (Vec<&MemberEvidence>, Vec<&MemberEvidence>) =
            situation.voters().partition(|voter| situation.is_doomed(voter));
        return match doomed.first() {
            Some(voter) if lasting.len() <= doomed.len() => Err(Broken::ClaimGoing(voter.name.clone())),
            Some(_) | None => Ok(()),
        };
    }
    let held = situation.replicas_held();
    if *replicas < held { Err(Broken::MemberWithoutPod { held }) } else { Ok(()) }
}
