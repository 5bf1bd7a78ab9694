//! Pods get another template: one at a time, each only while all others are well. First those that serve nobody, then
//! followers from the highest slot down, the leader last and after it has handed over.
//!
//! ```text
//!   UpdateTemplate ─▶ DeletePod ─▶ (ready again) ─▶ DeletePod … ─▶ TransferLeader ─▶ DeletePod
//! ```
//!
//! A template that does not work stops it at the first pod. Changing it back, or to one that works, replaces that pod first.

use std::cmp::Reverse;

use holdfast_api::cluster::MemberRole;
use holdfast_crds::cluster::MemberState;

use crate::cluster::observed::{PodSeen, Slot};
use crate::cluster::plan::membership::hand_over;
use crate::cluster::plan::{Activity, Guard, PodReason, Proposal, Situation, Step};

/// Pods that do not run with the template that they have get the present one at once: that costs nothing, and needs no
/// leader.
pub(super) fn replace_failing(situation: &Situation<'_>) -> Option<Proposal> {
    let is_stalled = situation.stalled().is_some();
    let failing = situation.pods().filter(|(slot, pod)| {
        let has_claim = situation.claim(*slot).is_some_and(|claim| !claim.is_deleting);
        // One that runs, though nobody hears it, does better than one that cannot.
        let may_gain = situation.is_broken(pod) || !is_stalled;
        let can_end = !pod.is_deleting && !Situation::is_unreachable(pod);
        situation.is_outdated(pod) && situation.is_useless(*slot) && has_claim && may_gain && can_end
    });
    let (slot, pod) = failing.max_by_key(|(slot, _)| *slot)?;
    Some(Proposal::step(Activity::RollingUpdate, Step::delete_pod(slot, pod, PodReason::Outdated)))
}

/// The next pod of a rolling change. One that is not well comes before those that are: it may be what the change is to mend,
/// and no other one may stop while it is so.
pub(super) fn replace_outdated(situation: &Situation<'_>) -> Option<Proposal> {
    let rank = |slot: Slot, pod: &PodSeen| {
        let node = situation.in_slot(slot);
        let is_leader = node.is_some_and(|node| situation.is_leader(node));
        let serves =
            node.is_some_and(|node| node.role == Some(MemberRole::Voter) && node.state == MemberState::Alive);
        let is_well = node.is_some_and(|node| situation.ailment(node).is_none());
        (Situation::is_unreachable(pod), is_leader, serves, is_well, Reverse(slot))
    };
    let outdated = situation.pods().filter(|(_, pod)| situation.is_outdated(pod) && !pod.is_deleting);
    let (slot, pod) = outdated.min_by_key(|(slot, pod)| rank(*slot, pod))?;
    if let Some((stalled, pod)) = situation.stalled() {
        let account = situation.account(stalled);
        let (guard, reason) = if situation.is_hopeless(pod) {
            let advice = "a pod fails to start with the current template; fix or revert the spec";
            (Guard::UpdateStalled, format!("{advice}. {account}"))
        } else {
            (Guard::CatchingUp, format!("the previously restarted pod must become ready first; {account}"))
        };
        return Some(Proposal::hold(Activity::RollingUpdate, "restart the next pod", guard, reason));
    }
    let leader = situation.in_slot(slot).filter(|node| situation.is_leader(node));
    let handed_over = leader.and_then(|leader| hand_over(situation, leader, Activity::RollingUpdate));
    let restart =
        || Proposal::step(Activity::RollingUpdate, Step::delete_pod(slot, pod, PodReason::Outdated));
    Some(handed_over.unwrap_or_else(restart))
}
