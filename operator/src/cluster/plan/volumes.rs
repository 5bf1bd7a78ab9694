//! Volumes of another size. Claims grow and never shrink. Then the StatefulSet is made again, because its claim template, by
//! which later volumes are made, cannot change.
//!
//! ```text
//!   GrowClaim  GrowClaim  …  OrphanStatefulSet  CreateStatefulSet     no pod restarts
//! ```

use crate::amount::Amount;
use crate::cluster::observed::{ObservedPvc, VolumeState};
use crate::cluster::plan::{Activity, ProposedAction, Situation, Step};

/// Growth that is refused, as by a quota, is tried for so long …
const ATTEMPT_SECONDS: i64 = 30;
/// … in each of these, so that all else goes on meanwhile.
const RETRY_PERIOD_SECONDS: i64 = 600;

/// Comes early, because a full disk may be what stops the cluster.
pub(super) fn grow(situation: &Situation<'_>) -> Option<ProposedAction> {
    if situation.observed.can_grow_volumes == Some(true) && !is_rejected(situation) {
        expand_next_pvc(situation)
    } else {
        None
    }
}

/// Where nobody may say whether volumes can grow, trying tells. That comes last: if it is refused, nothing else waits for
/// it.
pub(super) fn try_to_grow(situation: &Situation<'_>) -> Option<ProposedAction> {
    if situation.observed.can_grow_volumes == Some(false) { None } else { expand_next_pvc(situation) }
}

/// Volumes that are made later get the wanted size, also if that is less than it was. While the present ones cannot grow to
/// it, neither do their successors: what is refused to one would be refused to the other.
pub(super) fn update_pvc_template(situation: &Situation<'_>) -> Option<ProposedAction> {
    let set = situation.observed.stateful_set.as_ref()?;
    let (made, wanted) =
        (Amount::of(set.claim_size.as_ref()?)?, Amount::of(&situation.desired.storage.size)?);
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

/// Whether a claim has been told to grow for a while, and does not. One that may takes it at once.
fn is_rejected(situation: &Situation<'_>) -> bool {
    let begun = situation.observed.status.intent.as_ref().filter(|intent| intent.step == "GrowClaim");
    begun.is_some_and(|intent| {
        let tried_seconds = situation.now.duration_since(intent.since.0).as_secs();
        ATTEMPT_SECONDS <= tried_seconds % RETRY_PERIOD_SECONDS
    })
}

/// Whether a claim is smaller than wanted, though it may be made larger.
pub(super) fn needs_expansion(situation: &Situation<'_>, pvc: &ObservedPvc) -> bool {
    // One that waits for its volume cannot be changed.
    let is_settled = !pvc.is_deleting && pvc.volume != VolumeState::Pending;
    let size = pvc.requested.as_ref().and_then(Amount::of);
    let is_small =
        size.zip(Amount::of(&situation.desired.storage.size)).is_some_and(|(size, wanted)| size < wanted);
    is_settled && situation.is_own(pvc) && is_small
}
