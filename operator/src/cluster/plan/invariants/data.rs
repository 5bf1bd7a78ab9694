//! Invariants for deleting data and for bootstrapping.

use holdfast_crds::cluster::{MemberState, RepairMode};
use holdfast_crds::names;

use crate::cluster::evidence::{MemberEvidence, PodEvidence, SelfReport};
use crate::cluster::observed::Slot;
use crate::cluster::plan::invariants::InvariantViolation;
use crate::cluster::plan::{Situation, Step, history, recovery};

/// Invariant 10. A member's data is deleted only after all sources have agreed on its loss for the grace
/// period. Unused data may be deleted at once: that of a removed member, or of a slot beyond the replica
/// count. A recovery deletes the PVCs that no pod can prepare, and retains their volumes.
pub(super) fn only_lost_data_is_deleted(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    let Step::DeleteClaim { slot, .. } = step else { return Ok(()) };
    let cannot_prepare =
        |pvc| situation.observed.restore.as_ref().is_some_and(|job| recovery::cannot_prepare(job, pvc));
    let is_released = situation.is_recovering()
        && situation.pvc(*slot).is_some_and(|pvc| !recovery::is_usable(pvc) || cannot_prepare(pvc));
    if situation.leader_view.is_none() && !is_released {
        return Err(InvariantViolation::NoLeader);
    }
    if situation.pvc(*slot).is_some_and(|pvc| !situation.is_own(pvc)) {
        return Err(InvariantViolation::NotOurs(names::claim(situation.cluster(), slot.0)));
    }
    if is_released {
        return Ok(());
    }
    let Some(node) = situation.in_slot(*slot) else { return Ok(()) };
    let not_lost = |reason: String| Err(InvariantViolation::NotLost { member: node.name.clone(), reason });
    if node.role.is_none() {
        let is_left = situation.replicas() <= slot.0 && situation.pod(*slot).is_none();
        let is_unused = is_left || situation.is_removed(*slot) || node.state == MemberState::DataLost;
        return if is_unused { Ok(()) } else { not_lost(node.reason.clone()) };
    }
    if node.state != MemberState::DataLost {
        return not_lost(node.reason.clone());
    }
    let sources = &node.sources;
    if !sources.gossip.is_dead()
        || sources.kubernetes == PodEvidence::Ready
        || sources.node != SelfReport::Nothing
    {
        return not_lost(sources.gossip.to_string());
    }
    let lost_seconds = situation.now.duration_since(node.since).as_secs();
    let grace_seconds = i64::from(situation.desired.repair.grace_seconds);
    if lost_seconds < grace_seconds {
        return not_lost(format!(
            "down for {lost_seconds} s; the grace period before replacement is {grace_seconds} s"
        ));
    }
    let is_unsure = |voter: &&MemberEvidence| {
        voter.node != node.node && !matches!(voter.state, MemberState::Alive | MemberState::DataLost)
    };
    match situation.voters().filter(is_unsure).find_map(|other| situation.health_problem(other)) {
        Some(health_problem) => Err(InvariantViolation::NotWell(health_problem)),
        None => Ok(()),
    }
}

/// Invariant 11. A PVC that is stuck terminating keeps the StatefulSet from creating pods in other slots.
/// Frequent replacements indicate a fault that more replacements would not fix.
pub(super) fn replacement_is_permitted(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    let Step::DeleteClaim { slot, .. } = step else { return Ok(()) };
    if situation.replicas() <= slot.0 {
        return Ok(());
    }
    let pvc = names::claim(situation.cluster(), slot.0);
    let finalizers = situation.pvc(*slot).map(|pvc| pvc.foreign_finalizers.as_slice()).unwrap_or_default();
    if let Some(finalizer) = finalizers.first() {
        return Err(InvariantViolation::Finalizer { claim: pvc, finalizer: finalizer.clone() });
    }
    let has_pod = |other: &Slot| situation.pod(*other).is_some_and(|pod| !pod.is_deleting);
    // No quorum depends on an observer.
    let mut others =
        (0..situation.replicas()).map(Slot).filter(|other| other != slot && !situation.observes(*other));
    if let Some(other) = others.find(|other| !has_pod(other)) {
        return Err(InvariantViolation::SlotWithoutPod(names::pod(situation.cluster(), other.0)));
    }
    // The data of a removed member is no loss, so the repair policy does not apply.
    if situation.is_removed(*slot) {
        return Ok(());
    }
    if situation.desired.repair.mode == RepairMode::Manual {
        return Err(InvariantViolation::Manual { claim: pvc });
    }
    let count = history::replacements(situation);
    let is_spent =
        usize::try_from(situation.desired.repair.replacements_per_hour_max).is_ok_and(|max| max <= count);
    if is_spent { Err(InvariantViolation::TooMany { count }) } else { Ok(()) }
}

/// Invariant 15. A new member gets a slot only after its predecessor's PVC is gone. Existing members return
/// to their PVCs.
pub(super) fn no_pod_reuses_a_leftover_pvc(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    let Step::SetReplicas { from, to, .. } = step else { return Ok(()) };
    if situation.leader_view.is_none() {
        return Ok(());
    }
    let mut new = (situation.replicas_required().max(*from)..*to).map(Slot);
    match new.find(|slot| situation.pvc(*slot).is_some()) {
        Some(slot) => Err(InvariantViolation::ClaimInTheWay(names::claim(situation.cluster(), slot.0))),
        None => Ok(()),
    }
}

/// Invariant 16. If the status is lost, only the data distinguishes an existing cluster from a new one.
pub(super) fn a_cluster_is_bootstrapped_once(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    let status = &situation.observed.status;
    let cluster_ids = situation.cluster_ids();
    let granted = situation.granted_slot();
    let is_new = status.cluster_id.is_none()
        && status.recovery.is_none()
        && situation.desired.standby.is_none()
        && cluster_ids.is_empty()
        && situation.pvcs().all(|(slot, _)| slot == granted);
    let is_kept = match step {
        Step::Grant => is_new && status.grant.is_none() && situation.pvcs().next().is_none(),
        Step::Restore => is_new && situation.desired.from_backup.is_some(),
        Step::BindGrant { .. } => is_new && status.grant.is_some() && !history::has_bootstrapped(status),
        Step::Bootstrap { slot, node, cluster_id } => {
            let is_granted = status.grant.as_ref().is_some_and(|grant| {
                let pvc = situation.pvc(*slot).filter(|pvc| !pvc.is_deleting).map(|pvc| &pvc.uid);
                grant.cluster_id == *cluster_id
                    && pvc.is_some()
                    && grant.claim_uid.as_ref() == pvc
                    && grant.node_id == Some(node.to_string())
            });
            is_new && *slot == granted && is_granted
        }
        Step::Latch { cluster_id } => match &status.cluster_id {
            Some(known) => known == cluster_id,
            None => cluster_ids.into_iter().eq([cluster_id.as_str()]),
        },
        Step::DeleteRestoreJob { .. }
        | Step::CreateStatefulSet { .. }
        | Step::SetReplicas { .. }
        | Step::UpdateTemplate { .. }
        | Step::OrphanStatefulSet { .. }
        | Step::GrowClaim { .. }
        | Step::AddMember { .. }
        | Step::AddObserver { .. }
        | Step::Promote { .. }
        | Step::RemoveMember { .. }
        | Step::TransferLeader { .. }
        | Step::DeletePod { .. }
        | Step::DeleteClaim { .. }
        | Step::Recover(_)
        | Step::Release => true,
    };
    if is_kept { Ok(()) } else { Err(InvariantViolation::NotGranted) }
}
