//! A step that was begun, and perhaps not finished: by this operator before a crash, or by another one.
//!
//! All steps can be taken twice, and each names what it changes. So whoever finds an intent looks whether its effect is
//! there; if not, it takes the step again, unless something more urgent has come up or the step would break an invariant by
//! now.

use holdfast_api::cluster::{MemberRole, NodeId};
use holdfast_crds::cluster::Intent;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::amount::Amount;
use crate::cluster::desired::Desired;
use crate::cluster::observed::{Observed, Slot};
use crate::cluster::plan::invariants;
use crate::cluster::plan::scaling::delete_claim;
use crate::cluster::plan::{PodReason, Situation, Step, lineage};

/// How a step stands that was begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// What it was to bring about is so.
    Done,
    /// It is not so yet.
    Pending,
    /// What it was about has changed, so it never will be.
    Void,
}

/// How the step of an intent stands.
#[must_use]
pub fn standing(intent: &Intent, desired: &Desired, observed: &Observed) -> Standing {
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
            None => Standing::Void,
        },
        "Bootstrap" => of_bootstrap(intent, observed),
        "Latch" => match status.cluster_id.as_deref() {
            None => Standing::Pending,
            known if known == target => done_if(lineage::is_marked(observed)),
            Some(_) => Standing::Void,
        },
        "SetReplicas" => match same_set {
            Some(set) => done_if(Some(set.replicas.to_string().as_str()) == target),
            None => Standing::Void,
        },
        "UpdateTemplate" => match same_set {
            Some(set) if set.spec_hash.as_ref().map(|hash| hash.0.as_str()) == target => Standing::Done,
            Some(_) if target == Some(desired.spec_hash.0.as_str()) => Standing::Pending,
            Some(_) | None => Standing::Void,
        },
        "OrphanStatefulSet" => done_if(same_set.is_none()),
        "GrowClaim" | "DeleteClaim" => of_claim(intent, observed),
        "AddMember" | "Promote" | "RemoveMember" => of_membership(intent, observed),
        "TransferLeader" => match observed.led() {
            Some(led) => done_if(Some(led.node_id.to_string()) != intent.node_id),
            None => Standing::Pending,
        },
        "DeletePod" => of_pod(intent, desired, observed),
        "Release" if desired.is_deleting => Standing::Pending,
        // A step of another version of the operator, too.
        _ => Standing::Void,
    }
}

fn done_if(is_done: bool) -> Standing {
    if is_done { Standing::Done } else { Standing::Pending }
}

fn slot_of(intent: &Intent) -> Option<Slot> {
    u32::try_from(intent.slot?).ok().map(Slot)
}

fn node_of(intent: &Intent) -> Option<NodeId> {
    intent.node_id.as_deref()?.parse().ok()
}

fn of_bootstrap(intent: &Intent, observed: &Observed) -> Standing {
    let answer = slot_of(intent).and_then(|slot| observed.slots.get(&slot)?.answer.as_ref());
    match answer.map(|answer| &answer.cluster) {
        None => Standing::Pending,
        Some(view) if Some(view.node_id) != node_of(intent) => Standing::Void,
        Some(view) => done_if(view.cluster_id == intent.target && !view.members.is_empty()),
    }
}

fn of_claim(intent: &Intent, observed: &Observed) -> Standing {
    let claim = slot_of(intent).and_then(|slot| observed.slots.get(&slot)?.claim.as_ref());
    let claim = claim.filter(|claim| Some(&claim.uid) == intent.claim_uid.as_ref() && !claim.is_deleting);
    match claim {
        Some(claim) if intent.step == "GrowClaim" => {
            let wanted = intent.target.clone().and_then(|size| Amount::of(&Quantity(size)));
            done_if(wanted <= claim.requested.as_ref().and_then(Amount::of))
        }
        Some(_) => Standing::Pending,
        None if intent.step == "GrowClaim" => Standing::Void,
        None => Standing::Done,
    }
}

fn of_membership(intent: &Intent, observed: &Observed) -> Standing {
    let Some(node) = node_of(intent) else { return Standing::Void };
    let Some(led) = observed.led().filter(|led| led.joint.is_none()) else { return Standing::Pending };
    let member = led.members.iter().find(|member| member.id == node);
    let is_done = match intent.step.as_str() {
        "AddMember" => member.is_some(),
        "Promote" => member.is_some_and(|member| member.role == MemberRole::Voter),
        _ => member.is_none(),
    };
    if is_done || led.membership_log_id == intent.membership_log_id {
        done_if(is_done)
    } else {
        Standing::Void
    }
}

fn of_pod(intent: &Intent, desired: &Desired, observed: &Observed) -> Standing {
    let pod = slot_of(intent).and_then(|slot| observed.slots.get(&slot)?.pod.as_ref());
    let Some(pod) = pod.filter(|pod| Some(&pod.uid) == intent.pod_uid.as_ref() && !pod.is_deleting) else {
        return Standing::Done;
    };
    let was_outdated = intent.target.as_deref() == Some(PodReason::Outdated.name());
    // The template was changed back.
    let is_reverted = was_outdated && pod.spec_hash.as_ref() == Some(&desired.spec_hash);
    if is_reverted { Standing::Void } else { Standing::Pending }
}

/// The step to take when a fresh look leads to this one. Of several that would do, the one that was begun is finished.
/// Another kind of step means that something more urgent has come up, or that what was begun is no longer wanted.
pub(super) fn keep_to(situation: &Situation<'_>, fresh: Step) -> Step {
    let Situation { desired, observed, .. } = situation;
    let begun = observed.status.intent.as_ref().filter(|intent| intent.step == fresh.name());
    let pending = begun.filter(|intent| standing(intent, desired, observed) == Standing::Pending);
    let step = pending.and_then(|intent| begun_step(intent, situation));
    step.filter(|step| invariants::broken(step, situation).is_empty()).unwrap_or(fresh)
}

/// The step that an intent is about, where there was a choice. All others follow from what there is.
fn begun_step(intent: &Intent, situation: &Situation<'_>) -> Option<Step> {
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
        "DeleteClaim" => delete_claim(situation, slot_of(intent)?, intent.claim_uid.clone()?),
        _ => return None,
    };
    Some(step)
}
