//! Rules for resizing volumes. PVCs are expanded and never shrunk. The StatefulSet is then recreated, because
//! its PVC template is immutable. No pod restarts.
//!
//! ```text
//!   GrowClaim ─▶ GrowClaim … ─▶ OrphanStatefulSet ─▶ CreateStatefulSet
//! ```

use crate::amount::Amount;
use crate::cluster::observed::{ObservedPvc, VolumeState};
use crate::cluster::plan::{Activity, ProposedAction, Situation, Step};

/// How long a rejected expansion, as by a quota, is retried in each period.
const ATTEMPT_SECONDS: i64 = 30;
/// The period of those retries. Other steps proceed during the rest of it.
const RETRY_PERIOD_SECONDS: i64 = 600;

/// Expands a PVC. This rule comes early, because a full disk may be what stops the cluster.
pub(super) fn grow(situation: &Situation<'_>) -> Option<ProposedAction> {
    if situation.observed.can_grow_volumes == Some(true) && !is_rejected(situation) {
        expand_next_pvc(situation)
    } else {
        None
    }
}

/// Attempts an expansion although the storage class cannot be read. This rule comes last, so that a rejection
/// blocks nothing else.
pub(super) fn try_to_grow(situation: &Situation<'_>) -> Option<ProposedAction> {
    if situation.observed.can_grow_volumes == Some(false) { None } else { expand_next_pvc(situation) }
}

/// Recreates the StatefulSet so that new PVCs get the desired size, even a smaller one. It waits until the
/// existing PVCs are expanded, because whatever rejects their size would reject new PVCs too.
pub(super) fn update_pvc_template(situation: &Situation<'_>) -> Option<ProposedAction> {
    let set = situation.observed.stateful_set.as_ref()?;
    let made = Amount::of(set.claim_size.as_ref()?)?;
    let wanted = Amount::of(&situation.desired.storage.size)?;
    if made == wanted || situation.pvcs().any(|(_, pvc)| needs_expansion(situation, pvc)) {
        return None;
    }
    let step = Step::OrphanStatefulSet { stateful_set_uid: set.uid.clone() };
    Some(ProposedAction::step(Activity::Restarting, step))
}

fn expand_next_pvc(situation: &Situation<'_>) -> Option<ProposedAction> {
    let (slot, pvc) = situation.pvcs().find(|(_, pvc)| needs_expansion(situation, pvc))?;
    let size = situation.desired.storage.size.clone();
    let step = Step::GrowClaim { slot, claim_uid: pvc.uid.clone(), size };
    Some(ProposedAction::step(Activity::GrowingVolumes, step))
}

/// Whether an expansion has been pending for a while. An accepted one changes the PVC's request at once.
fn is_rejected(situation: &Situation<'_>) -> bool {
    let begun = situation.observed.status.intent.as_ref().filter(|intent| intent.step == "GrowClaim");
    begun.is_some_and(|intent| {
        let tried_seconds = situation.now.duration_since(intent.since.0).as_secs();
        tried_seconds % RETRY_PERIOD_SECONDS >= ATTEMPT_SECONDS
    })
}

/// Whether a PVC is smaller than desired and can be expanded.
pub(super) fn needs_expansion(situation: &Situation<'_>, pvc: &ObservedPvc) -> bool {
    // A PVC that is not bound cannot be resized.
    let is_settled = !pvc.is_deleting && pvc.volume != VolumeState::Pending;
    let size = pvc.requested.as_ref().and_then(Amount::of);
    let is_small =
        size.zip(Amount::of(&situation.desired.storage.size)).is_some_and(|(size, wanted)| size < wanted);
    is_settled && situation.is_own(pvc) && is_small
}
