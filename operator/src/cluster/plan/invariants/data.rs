//! What the deletion of data, and the beginning of a cluster, may not break.

use holdfast_crds::cluster::{MemberState, RepairMode};
use holdfast_crds::names;

use crate::cluster::evidence::{KubernetesSays, MemberEvidence, NodeSays};
use crate::cluster::observed::Slot;
use crate::cluster::plan::invariants::Broken;
use crate::cluster::plan::{Situation, Step, past};

/// Rule 10: What a member has is deleted when all who could know agree that it is lost, for long enough. What nobody has a use
/// for may go: the data of a node that was removed, or of a slot that is not wanted.
pub(super) fn only_lost_data_is_deleted(step: &Step, situation: &Situation<'_>) -> Result<(), Broken> {
    let Step::DeleteClaim { slot, .. } = step else { return Ok(()) };
    if situation.led.is_none() {
        return Err(Broken::NoLeader);
    }
    if situation.claim(*slot).is_some_and(|claim| !situation.is_own(claim)) {
        return Err(Broken::NotOurs(names::claim(situation.cluster(), slot.0)));
    }
    let Some(node) = situation.in_slot(*slot) else { return Ok(()) };
    let not_lost = |reason: String| Err(Broken::NotLost { member: node.name.clone(), reason });
    if node.role.is_none() {
        let is_left = situation.replicas() <= slot.0 && situation.pod(*slot).is_none();
        let is_of_nobody = is_left || situation.is_removed(*slot) || node.state == MemberState::DataLost;
        return if is_of_nobody { Ok(()) } else { not_lost(node.reason.clone()) };
    }
    if node.state != MemberState::DataLost {
        return not_lost(node.reason.clone());
    }
    let sources = &node.sources;
    if !sources.gossip.is_dead()
        || sources.kubernetes == KubernetesSays::Ready
        || sources.node != NodeSays::Nothing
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
    match situation.voters().filter(is_unsure).find_map(|other| situation.ailment(other)) {
        Some(ailment) => Err(Broken::NotWell(ailment)),
        None => Ok(()),
    }
}

/// Rule 11: A claim that cannot go keeps Kubernetes from making pods in other slots. What destroys data is rare, or else
/// something is wrong that more of it would not mend.
pub(super) fn there_is_room_for_it(step: &Step, situation: &Situation<'_>) -> Result<(), Broken> {
    let Step::DeleteClaim { slot, .. } = step else { return Ok(()) };
    if situation.replicas() <= slot.0 {
        return Ok(());
    }
    let claim = names::claim(situation.cluster(), slot.0);
    let finalizers =
        situation.claim(*slot).map(|claim| claim.foreign_finalizers.as_slice()).unwrap_or_default();
    if let Some(finalizer) = finalizers.first() {
        return Err(Broken::Finalizer { claim, finalizer: finalizer.clone() });
    }
    let has_pod = |other: &Slot| situation.pod(*other).is_some_and(|pod| !pod.is_deleting);
    if let Some(other) = (0..situation.replicas()).map(Slot).find(|other| other != slot && !has_pod(other)) {
        return Err(Broken::SlotWithoutPod(names::pod(situation.cluster(), other.0)));
    }
    // What the cluster itself removed is no loss.
    if situation.is_removed(*slot) {
        return Ok(());
    }
    if situation.desired.repair.mode == RepairMode::Manual {
        return Err(Broken::Manual { claim });
    }
    let count = past::replacements(situation);
    let is_spent =
        usize::try_from(situation.desired.repair.replacements_per_hour_max).is_ok_and(|max| max <= count);
    if is_spent { Err(Broken::TooMany { count }) } else { Ok(()) }
}

/// Rule 15: A slot is filled anew only when the last one's data is gone. The pods of members come back to their claims.
pub(super) fn no_pod_gets_left_data(step: &Step, situation: &Situation<'_>) -> Result<(), Broken> {
    let Step::SetReplicas { from, to, .. } = step else { return Ok(()) };
    if situation.led.is_none() {
        return Ok(());
    }
    let mut new = (situation.replicas_held().max(*from)..*to).map(Slot);
    match new.find(|slot| situation.claim(*slot).is_some()) {
        Some(slot) => Err(Broken::ClaimInTheWay(names::claim(situation.cluster(), slot.0))),
        None => Ok(()),
    }
}

/// Rule 16: Nothing tells a cluster that was forgotten from one that never was, but its data.
pub(super) fn a_cluster_begins_once(step: &Step, situation: &Situation<'_>) -> Result<(), Broken> {
    let status = &situation.observed.status;
    let lineages = situation.lineages();
    let granted = situation.granted_slot();
    let is_unbegun = status.cluster_id.is_none()
        && lineages.is_empty()
        && situation.claims().all(|(slot, _)| slot == granted);
    let is_kept = match step {
        Step::Grant => is_unbegun && status.grant.is_none() && situation.claims().next().is_none(),
        Step::Restore => is_unbegun && situation.desired.from_backup.is_some(),
        Step::BindGrant { .. } => is_unbegun && status.grant.is_some() && !past::has_bootstrapped(status),
        Step::Bootstrap { slot, node, cluster_id } => {
            let is_granted = status.grant.as_ref().is_some_and(|grant| {
                let claim = situation.claim(*slot).filter(|claim| !claim.is_deleting).map(|claim| &claim.uid);
                grant.cluster_id == *cluster_id
                    && claim.is_some()
                    && grant.claim_uid.as_ref() == claim
                    && grant.node_id == Some(node.to_string())
            });
            is_unbegun && *slot == granted && is_granted
        }
        Step::Latch { cluster_id } => match &status.cluster_id {
            Some(known) => known == cluster_id,
            None => lineages.into_iter().eq([cluster_id.as_str()]),
        },
        Step::DeleteRestoreJob { .. }
        | Step::CreateStatefulSet { .. }
        | Step::SetReplicas { .. }
        | Step::UpdateTemplate { .. }
        | Step::OrphanStatefulSet { .. }
        | Step::GrowClaim { .. }
        | Step::AddMember { .. }
        | Step::Promote { .. }
        | Step::RemoveMember { .. }
        | Step::TransferLeader { .. }
        | Step::DeletePod { .. }
        | Step::DeleteClaim { .. }
        | Step::Release => true,
    };
    if is_kept { Ok(()) } else { Err(Broken::NotGranted) }
}
