//! Rules for scaling.
//!
//! ```text
//!   out   SetReplicas(+1) ─▶ AddMember ─▶ Promote
//!   in    TransferLeader ─▶ RemoveMember … ─▶ SetReplicas ─▶ DeleteClaim …
//! ```
//!
//! From one voter to three, both learners catch up before either is promoted. A scale-in removes all surplus
//! members before it deletes any pod. No operation is remembered, so a new size takes effect midway, and a
//! surplus member is removed however far it had come.

use holdfast_api::cluster::MemberRole;
use holdfast_crds::cluster::ScaleIn;

use crate::cluster::evidence::MemberEvidence;
use crate::cluster::observed::Slot;
use crate::cluster::plan::membership::{joining, remove, transfer_leadership};
use crate::cluster::plan::{Activity, Guard, ProposedAction, Situation, Step};

/// Deletes the PVCs of removed members whose pods are gone. A slot that is used again needs a new PVC.
pub(super) fn delete_unused_pvcs(situation: &Situation<'_>) -> Option<ProposedAction> {
    let (slot, pvc) = situation.pvcs().find(|(slot, pvc)| {
        let is_left = situation.replicas() <= slot.0 && situation.pod(*slot).is_none();
        let is_unused = situation.in_slot(*slot).is_none_or(|node| node.role.is_none());
        is_left && is_unused && situation.is_own(pvc) && !pvc.is_deleting
    })?;
    Some(ProposedAction::step(Activity::ScalingIn, delete_pvc(situation, slot, pvc.uid.clone())))
}

/// Adds the next pod, or waits for the new members to join.
pub(super) fn grow(situation: &Situation<'_>) -> Option<ProposedAction> {
    let votes = |slot: Slot| situation.in_slot(slot).is_some_and(|node| node.role == Some(MemberRole::Voter));
    let open: Vec<Slot> = (0..situation.wanted()).map(Slot).filter(|slot| !votes(*slot)).collect();
    if open.is_empty() {
        return None;
    }
    let set = situation.observed.stateful_set.as_ref()?;
    let made: Vec<Slot> = open.into_iter().filter(|slot| slot.0 < set.replicas).collect();
    if made.len() < situation.joining_max() && set.replicas < situation.wanted() {
        let from = set.replicas;
        let to = set.replicas + 1;
        let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from, to };
        return Some(ProposedAction::step(Activity::ScalingOut, step));
    }
    let needs_intervention =
        |slot: &Slot| situation.pod(*slot).is_some_and(|pod| situation.needs_intervention(pod));
    let (guard, advice) = if made.iter().any(needs_intervention) {
        (Guard::UpdateStalled, "; fix the pod that fails to start, or revert the spec. ")
    } else {
        (Guard::CatchingUp, "; ")
    };
    let descriptions: Vec<String> = made.into_iter().map(|slot| situation.describe_slot(slot)).collect();
    let descriptions = descriptions.join("; ");
    let reason = format!("each new member must start and catch up first{advice}{descriptions}");
    Some(ProposedAction::hold(joining(situation), "add the next member", guard, reason))
}

/// Removes surplus voters, the highest slot first.
pub(super) fn remove_surplus(situation: &Situation<'_>) -> Option<ProposedAction> {
    let surplus: Vec<&MemberEvidence> =
        situation.voters().filter(|voter| situation.is_surplus(voter)).collect();
    // Transfer once, before the first removal. A cluster that shrinks to one voter briefly has two, and that
    // time must be short.
    if let Some(leader) = surplus.iter().find(|voter| situation.is_leader(voter)) {
        return transfer_leadership(situation, leader, Activity::ScalingIn);
    }
    remove(situation, surplus.into_iter().max_by_key(|voter| voter.slot)?)
}

/// Scales the StatefulSet down once the surplus pods have left the membership.
pub(super) fn shrink(situation: &Situation<'_>) -> Option<ProposedAction> {
    let set = situation.observed.stateful_set.as_ref()?;
    let to = situation.wanted_pods().max(situation.replicas_required());
    if set.replicas <= to {
        return None;
    }
    let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to };
    Some(ProposedAction::step(Activity::ScalingIn, step))
}

/// Builds the step that deletes a PVC, with the volume policy of the spec.
pub(super) fn delete_pvc(situation: &Situation<'_>, slot: Slot, claim_uid: String) -> Step {
    let keeps_volume = situation.desired.storage.on_scale_in == ScaleIn::RetainVolume;
    Step::DeleteClaim { slot, claim_uid, keeps_volume }
}
