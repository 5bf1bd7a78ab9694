//! More voters, or fewer.
//!
//! ```text
//!   out   SetReplicas(+1) ─▶ AddMember ─▶ Promote                             from one to three, two learners come first
//!   in    TransferLeader ─▶ RemoveMember … ─▶ SetReplicas ─▶ DeleteClaim …    no pod ends before all are removed
//! ```
//!
//! Nothing is remembered of an operation, so another size takes effect in the middle of it: what is surplus leaves, whatever
//! it was to become.

use holdfast_api::cluster::MemberRole;
use holdfast_crds::cluster::ScaleIn;

use crate::cluster::evidence::MemberEvidence;
use crate::cluster::observed::Slot;
use crate::cluster::plan::membership::{hand_over, joining, remove};
use crate::cluster::plan::{Activity, Guard, Proposal, Situation, Step};

/// The data of slots without pods, whose nodes were removed. A slot that is filled again needs a new claim.
pub(super) fn drop_claims(situation: &Situation<'_>) -> Option<Proposal> {
    let (slot, claim) = situation.claims().find(|(slot, claim)| {
        let is_left = situation.replicas() <= slot.0 && situation.pod(*slot).is_none();
        let is_of_nobody = situation.in_slot(*slot).is_none_or(|node| node.role.is_none());
        is_left && is_of_nobody && situation.is_own(claim) && !claim.is_deleting
    })?;
    Some(Proposal::step(Activity::ScalingIn, delete_claim(situation, slot, claim.uid.clone())))
}

/// Makes the next pod, or waits for those that are on their way.
pub(super) fn grow(situation: &Situation<'_>) -> Option<Proposal> {
    let votes = |slot: Slot| situation.in_slot(slot).is_some_and(|node| node.role == Some(MemberRole::Voter));
    let open: Vec<Slot> = (0..situation.wanted()).map(Slot).filter(|slot| !votes(*slot)).collect();
    if open.is_empty() {
        return None;
    }
    let set = situation.observed.stateful_set.as_ref()?;
    let made: Vec<Slot> = open.into_iter().filter(|slot| slot.0 < set.replicas).collect();
    if made.len() < situation.joining_max() && set.replicas < situation.wanted() {
        let (from, to) = (set.replicas, set.replicas + 1);
        let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from, to };
        return Some(Proposal::step(Activity::ScalingOut, step));
    }
    let is_hopeless = |slot: &Slot| situation.pod(*slot).is_some_and(|pod| situation.is_hopeless(pod));
    let (guard, advice) = if made.iter().any(is_hopeless) {
        (Guard::UpdateStalled, "; fix the pod that fails to start, or revert the spec. ")
    } else {
        (Guard::CatchingUp, "; ")
    };
    let accounts: Vec<String> = made.into_iter().map(|slot| situation.account(slot)).collect();
    let accounts = accounts.join("; ");
    let reason = format!("each new member must start and catch up first{advice}{accounts}");
    Some(Proposal::hold(joining(situation), "add the next member", guard, reason))
}

/// Voters leave that are not wanted, the highest slot first.
pub(super) fn let_go(situation: &Situation<'_>) -> Option<Proposal> {
    let surplus: Vec<&MemberEvidence> =
        situation.voters().filter(|voter| situation.is_surplus(voter)).collect();
    // Once, and before the first removal: a cluster on its way to one voter is of two for a moment, which must be short.
    if let Some(leader) = surplus.iter().find(|voter| situation.is_leader(voter)) {
        return hand_over(situation, leader, Activity::ScalingIn);
    }
    remove(situation, surplus.into_iter().max_by_key(|voter| voter.slot)?)
}

/// Pods end whose nodes are no members.
pub(super) fn shrink(situation: &Situation<'_>) -> Option<Proposal> {
    let set = situation.observed.stateful_set.as_ref()?;
    let to = situation.wanted().max(situation.replicas_held());
    if set.replicas <= to {
        return None;
    }
    let step = Step::SetReplicas { stateful_set_uid: set.uid.clone(), from: set.replicas, to };
    Some(Proposal::step(Activity::ScalingIn, step))
}

/// The step that deletes a claim and treats its volume as the resource says.
pub(super) fn delete_claim(situation: &Situation<'_>, slot: Slot, claim_uid: String) -> Step {
    let keeps_volume = situation.desired.storage.on_scale_in == ScaleIn::RetainVolume;
    Step::DeleteClaim { slot, claim_uid, keeps_volume }
}
