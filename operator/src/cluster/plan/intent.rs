//! Resumes the step in `status.intent`, which this operator or another one began and may not have finished.
//!
//! All steps are idempotent and name their objects. The operator checks whether the step has taken effect. If
//! not, it repeats the step, unless a more urgent one is due or it would violate an invariant.

use holdfast_api::cluster::{MemberRole, NodeId};
use holdfast_crds::cluster::Intent;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::amount::Amount;
use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, Slot};
use crate::cluster::plan::invariants;
use crate::cluster::plan::scaling::delete_pvc;
use crate::cluster::plan::{PodReason, Situation, Step, ownership, recovery};

/// The state of a recorded step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IntentState {
    /// The step has taken effect.
    Done,
    /// The step has not taken effect yet.
    Pending,
    /// The step can never take effect, because its objects have changed.
    Void,
}

/// Returns the state of the step in an intent.
#[must_use]
pub fn intent_state(intent: &Intent, desired: &Desired, observed: &Observed) -> IntentState {
    let status = &observed.status;
    let set = observed.stateful_set.as_ref().filter(|set| !set.is_deleting);
    let same_set = set.filter(|set| Some(&set.uid) == intent.stateful_set_uid.as_ref());
    let target = intent.target.as_deref();
    match intent.step.as_str() {
        "Grant" => done_if(status.grant.is_some() || status.cluster_id.is_some()),
        "Restore" => done_if(observed.restore.is_some() || status.cluster_id.is_some()),
        "DeleteRestoreJob" => {
            let job = observed.restore.as_ref().map(|job| job.uid.as_str());
            done_if(job.is_none() || job != target)
        }
        "CreateStatefulSet" => done_if(observed.stateful_set.is_some()),
        "BindGrant" => match &status.grant {
            Some(grant) => done_if(grant.claim_uid == intent.claim_uid && grant.node_id == intent.node_id),
            None => IntentState::Void,
        },
        "Bootstrap" => of_bootstrap(intent, observed),
        "Latch" => match status.cluster_id.as_deref() {
            None => IntentState::Pending,
            known if known == target => done_if(ownership::is_cluster_id_recorded(observed)),
            Some(_) => IntentState::Void,
        },
        "SetReplicas" => match same_set {
            Some(set) => done_if(Some(set.replicas.to_string().as_str()) == target),
            None => IntentState::Void,
        },
        "UpdateTemplate" => match same_set {
            Some(set) if set.spec_hash.as_ref().map(|hash| hash.0.as_str()) == target => IntentState::Done,
            Some(_) if target == Some(desired.spec_hash.0.as_str()) => IntentState::Pending,
            Some(_) | None => IntentState::Void,
        },
        "OrphanStatefulSet" => done_if(same_set.is_none()),
        "GrowClaim" | "DeleteClaim" => of_pvc(intent, observed),
        "AddMember" | "AddObserver" | "Promote" | "RemoveMember" => of_membership(intent, observed),
        "TransferLeader" => match observed.led() {
            Some(leader_view) => done_if(Some(leader_view.node_id.to_string()) != intent.node_id),
            None => IntentState::Pending,
        },
        "DeletePod" => of_pod(intent, desired, observed),
        "Release" if desired.is_deleting => IntentState::Pending,
        // Includes the steps of other operator versions.
        _ => recovery::step::intent_state(intent, desired, observed).unwrap_or(IntentState::Void),
    }
}

fn done_if(is_done: bool) -> IntentState {
    if is_done { IntentState::Done } else { IntentState::Pending }
}

fn slot_of(intent: &Intent) -> Option<Slot> {
    u32::try_from(intent.slot?).ok().map(Slot)
}

fn node_of(intent: &Intent) -> Option<NodeId> {
    intent.node_id.as_deref()?.parse().ok()
}

fn of_bootstrap(intent: &Intent, observed: &Observed) -> IntentState {
    let response = slot_of(intent).and_then(|slot| observed.slots.get(&slot)?.answer.as_ref());
    match response.map(|response| &response.cluster) {
        None => IntentState::Pending,
        Some(view) if Some(view.node_id) != node_of(intent) => IntentState::Void,
        Some(view) => done_if(view.cluster_id == intent.target && !view.members.is_empty()),
    }
}

fn of_pvc(intent: &Intent, observed: &Observed) -> IntentState {
    let pvc = slot_of(intent).and_then(|slot| observed.slots.get(&slot)?.claim.as_ref());
    let pvc = pvc.filter(|pvc| Some(&pvc.uid) == intent.claim_uid.as_ref() && !pvc.is_deleting);
    match pvc {
        Some(pvc) if intent.step == "GrowClaim" => {
            let wanted = intent.target.clone().and_then(|size| Amount::of(&Quantity(size)));
            done_if(wanted <= pvc.requested.as_ref().and_then(Amount::of))
        }
        Some(_) => IntentState::Pending,
        None if intent.step == "GrowClaim" => IntentState::Void,
        None => IntentState::Done,
    }
}

fn of_membership(intent: &Intent, observed: &Observed) -> IntentState {
    let Some(node) = node_of(intent) else { return IntentState::Void };
    let Some(leader_view) = observed.led().filter(|leader_view| leader_view.joint.is_none()) else {
        return IntentState::Pending;
    };
    let member = leader_view.members.iter().find(|member| member.id == node);
    let is_done = match intent.step.as_str() {
        "AddMember" | "AddObserver" => member.is_some(),
        "Promote" => member.is_some_and(|member| member.role == MemberRole::Voter),
        _ => member.is_none(),
    };
    if is_done || leader_view.membership_log_id == intent.membership_log_id {
        done_if(is_done)
    } else {
        IntentState::Void
    }
}

fn of_pod(intent: &Intent, desired: &Desired, observed: &Observed) -> IntentState {
    let pod = slot_of(intent).and_then(|slot| observed.slots.get(&slot)?.pod.as_ref());
    let Some(pod) = pod.filter(|pod| Some(&pod.uid) == intent.pod_uid.as_ref() && !pod.is_deleting) else {
        return IntentState::Done;
    };
    let was_outdated = intent.target.as_deref() == Some(PodReason::Outdated.name());
    // The template was reverted.
    let is_reverted = was_outdated && pod.spec_hash.as_ref() == Some(&desired.spec_hash);
    if is_reverted { IntentState::Void } else { IntentState::Pending }
}

/// Returns the pending step instead of `fresh` if both are of the same kind and it is still safe, so that a
/// begun step is finished first. A different kind means that something is more urgent, or that the pending
/// step is obsolete.
pub(super) fn prefer_pending(situation: &Situation<'_>, fresh: Step) -> Step {
    let Situation { desired, observed, .. } = situation;
    let begun = observed.status.intent.as_ref().filter(|intent| intent.step == fresh.name());
    let pending = begun.filter(|intent| intent_state(intent, desired, observed) == IntentState::Pending);
    let step = pending.and_then(|intent| step_of(intent, situation));
    step.filter(|step| invariants::violations(step, situation).is_empty()).unwrap_or(fresh)
}

/// Rebuilds the step of an intent, for the kinds that involve a choice. All others follow from the observed
/// state.
fn step_of(intent: &Intent, situation: &Situation<'_>) -> Option<Step> {
    let membership_log_id = intent.membership_log_id.clone();
    let step = match intent.step.as_str() {
        "AddMember" => Step::AddMember {
            slot: slot_of(intent)?,
            node: node_of(intent)?,
            membership_log_id: membership_log_id?,
        },
        "Promote" => Step::Promote { node: node_of(intent)?, membership_log_id: membership_log_id? },
        "RemoveMember" => {
            Step::RemoveMember { node: node_of(intent)?, membership_log_id: membership_log_id? }
        }
        "TransferLeader" => {
            Step::TransferLeader { from: node_of(intent)?, to: intent.target.as_deref()?.parse().ok()? }
        }
        "DeletePod" => {
            let slot = slot_of(intent)?;
            Step::delete_pod(slot, situation.pod(slot)?, PodReason::from_name(intent.target.as_deref()?)?)
        }
        "DeleteClaim" => delete_pvc(situation, slot_of(intent)?, intent.claim_uid.clone()?),
        _ => return None,
    };
    Some(step)
}
