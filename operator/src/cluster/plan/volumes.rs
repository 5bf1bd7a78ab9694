//! Volumes of another size. Claims grow and never shrink. Then the StatefulSet is made again, because its claim template, by
//! which later volumes are made, cannot change.
//!
//! ```text
//!   GrowClaim  GrowClaim  …  OrphanStatefulSet  CreateStatefulSet     no pod restarts
//! ```

use crate::amount::Amount;
use crate::cluster::observed::{ClaimSeen, VolumeState};
use crate::cluster::plan::{Activity, Proposal, Situation, Step};

/// Growth that is refused, as by a quota, is tried for so long …
const TRIED_SECONDS: i64 = 30;
/// … in each of these, so that all else goes on meanwhile.
const ROUND_SECONDS: i64 = 600;

/// Comes early, because a full disk may be what stops the cluster.
pub(super) fn grow(situation: &Situation<'_>) -> Option<Proposal> {
    if situation.observed.can_grow_volumes == Some(true) && !is_refused(situation) {
        next_claim(situation)
    } else {
        None
    }
}

/// Where nobody may say whether volumes can grow, trying tells. That comes last: if it is refused, nothing else waits for
/// it.
pub(super) fn try_to_grow(situation: &Situation<'_>) -> Option<Proposal> {
    if situation.observed.can_grow_volumes == Some(false) { None } else { next_claim(situation) }
}

/// Volumes that are made later get the wanted size, also if that is less than it was. While the present ones cannot grow to
/// it, neither do their successors: what is refused to one would be refused to the other.
pub(super) fn renew_template(situation: &Situation<'_>) -> Option<Proposal> {
    let set = situation.observed.stateful_set.as_ref()?;
    let (made, wanted) =
        (Amount::of(set.claim_size.as_ref()?)?, Amount::of(&situation.desired.storage.size)?);
    if made == wanted || situation.claims().any(|(_, claim)| is_to_grow(situation, claim)) {
        return None;
    }
    let step = Step::OrphanStatefulSet { stateful_set_uid: set.uid.clone() };
    Some(Proposal::step(Activity::Restarting, step))
}

fn next_claim(situation: &Situation<'_>) -> Option<Proposal> {
    let (slot, claim) = situation.claims().find(|(_, claim)| is_to_grow(situation, claim))?;
    let size = situation.desired.storage.size.clone();
    let step = Step::GrowClaim { slot, claim_uid: claim.uid.clone(), size };
    Some(Proposal::step(Activity::GrowingVolumes, step))
}

/// Whether a claim has been told to grow for a while, and does not. One that may takes it at once.
fn is_refused(situation: &Situation<'_>) -> bool {
    let begun = situation.observed.status.intent.as_ref().filter(|intent| intent.step == "GrowClaim");
    begun.is_some_and(|intent| {
        let tried_seconds = situation.now.duration_since(intent.since.0).as_secs();
        TRIED_SECONDS <= tried_seconds % ROUND_SECONDS
    })
}

/// Whether a claim is smaller than wanted, though it may be made larger.
pub(super) fn is_to_grow(situation: &Situation<'_>, claim: &ClaimSeen) -> bool {
    // One that waits for its volume cannot be changed.
    let is_settled = !claim.is_deleting && claim.volume != VolumeState::Pending;
    let size = claim.requested.as_ref().and_then(Amount::of);
    let is_small =
        size.zip(Amount::of(&situation.desired.storage.size)).is_some_and(|(size, wanted)| size < wanted);
    is_settled && situation.is_own(claim) && is_small
}
