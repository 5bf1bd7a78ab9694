//! Invariants for stale steps, pod deletions and the replica count.

use holdfast_api::cluster::NodeId;
use holdfast_crds::cluster::MemberState;
use holdfast_crds::names;

use crate::cluster::evidence::MemberEvidence;
use crate::cluster::observed::Slot;
use crate::cluster::plan::invariants::InvariantViolation;
use crate::cluster::plan::{Decision, PodReason, Situation, Step, proposed};

/// Invariant 1. The requests carry the same UIDs and IDs as preconditions, so the API server and the leader
/// check it too.
pub(super) fn is_current(step: &Step, situation: &Situation<'_>) -> Result<(), InvariantViolation> {
    let observed = situation.observed;
    let set = observed.stateful_set.as_ref().filter(|set| !set.is_deleting);
    let is_set = |uid: &str| set.is_some_and(|set| set.uid == uid);
    let has_pvc =
        |slot: Slot, uid: &str| situation.pvc(slot).is_some_and(|pvc| pvc.uid == uid && !pvc.is_deleting);
    let is_waiting = |slot: Slot, node: NodeId| situation.waiting(slot) == Some(node);
    let is_in_force = |id: &str| situation.membership_log_id().as_deref() == Some(id);
    let is_current = match step {
        Step::Grant | Step::Latch { .. } | Step::Release => true,
        // A confirmation is for one proposal, which depends on the whole observation.
        Step::Recover(_) => proposed(situation).decision == Decision::Step(step.clone()),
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
            has_pvc(slot, claim_uid) && is_waiting(slot, *node)
        }
        Step::Bootstrap { slot, node, .. } => is_waiting(*slot, *node),
        // A standby's data may go only for the reasons that the plan has, and those need the whole observation.
        Step::DeleteClaim { .. } if situation.desired.is_standby() => {
            proposed(situation).decision == Decision::Step(step.clone())
        }
        Step::GrowClaim { slot, claim_uid, .. } | Step::DeleteClaim { slot, claim_uid, .. } => {
            has_pvc(*slot, claim_uid)
        }
        Step::AddMember { slot, node, membership_log_id }
        | Step::AddObserver { slot, node, membership_log_id } => {
            is_waiting(*slot, *node) && is_in_force(membership_log_id)
        }
        Step::Promote { node, membership_log_id } | Step::RemoveMember { node, membership_log_id } => {
            situation.member(*node).is_some() && is_in_force(membership_log_id)
        }
        Step::TransferLeader { from, to } => {
            situation.leader_view.is_some_and(|leader_view| leader_view.node_id == *from)
                && situation.member(*to).is_some()
        }
        Step::DeletePod { slot, pod_uid, .. } => {
            situation.pod(*slot).is_some_and(|pod| pod.uid == *pod_uid && !pod.is_deleting)
        }
    };
    if is_current { Ok(()) } else { Err(InvariantViolation::Stale) }
}

/// Invariant 12. No kubelet would confirm the termination, so the pod would keep its slot.
pub(super) fn the_kube_node_is_reachable(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    let Step::DeletePod { slot, .. } = step else { return Ok(()) };
    match situation.pod(*slot).and_then(Situation::unreachable_kube_node) {
        Some(kube_node) => {
            let pod = names::pod(situation.cluster(), slot.0);
            Err(InvariantViolation::MachineUnreachable { pod, machine: kube_node.to_owned() })
        }
        None => Ok(()),
    }
}

/// Invariant 13. Once a PVC is terminating, only its pod keeps the data from being deleted.
pub(super) fn the_deletion_reason_holds(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    let Step::DeletePod { slot, reason, .. } = step else { return Ok(()) };
    let (Some(pod), Some(node)) = (situation.pod(*slot), situation.in_slot(*slot)) else { return Ok(()) };
    let keeps_pvc = situation.pvc(*slot).is_some_and(|pvc| !pvc.is_deleting);
    let protects_no_data = situation.protects_no_data(*slot, pod);
    let needs_leader =
        situation.leader_view.is_none() && !protects_no_data && !situation.is_disposable(*slot);
    match reason {
        PodReason::Outdated | PodReason::Stuck if !keeps_pvc && !protects_no_data => {
            Err(InvariantViolation::ClaimGoing(node.name.clone()))
        }
        PodReason::Outdated if !situation.is_outdated(pod) => Err(InvariantViolation::Stale),
        PodReason::Stuck if node.state == MemberState::Alive => Err(InvariantViolation::Stale),
        PodReason::Outdated | PodReason::Stuck if needs_leader => Err(InvariantViolation::NoLeader),
        PodReason::Outdated | PodReason::Stuck => Ok(()),
        PodReason::ClaimMissing if keeps_pvc || !protects_no_data => Err(InvariantViolation::Stale),
        PodReason::ClaimMissing => Ok(()),
        PodReason::Replaced => {
            let is_unused =
                node.role.is_none() || matches!(node.state, MemberState::Down | MemberState::DataLost);
            if is_unused && !keeps_pvc {
                Ok(())
            } else {
                Err(InvariantViolation::StillNeeded(node.name.clone()))
            }
        }
    }
}

/// Invariant 14. Hibernation is exempt, provided that a quorum would return with its data. A recovery runs no pod.
pub(super) fn a_member_keeps_its_pod(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    let (Step::SetReplicas { to: replicas, .. } | Step::CreateStatefulSet { replicas }) = step else {
        return Ok(());
    };
    if situation.is_recovering() {
        return if *replicas == 0 { Ok(()) } else { Err(InvariantViolation::Stale) };
    }
    if situation.desired.is_hibernating {
        let (losing_pvc, keeping_pvc): (Vec<&MemberEvidence>, Vec<&MemberEvidence>) =
            situation.voters().partition(|voter| situation.is_losing_pvc(voter));
        return match losing_pvc.first() {
            Some(voter) if keeping_pvc.len() <= losing_pvc.len() => {
                Err(InvariantViolation::ClaimGoing(voter.name.clone()))
            }
            Some(_) | None => Ok(()),
        };
    }
    let held = situation.replicas_required();
    if *replicas < held { Err(InvariantViolation::MemberWithoutPod { held }) } else { Ok(()) }
}
