//! Rules for rolling updates. Pods restart one at a time, and only while all other voters are healthy: first
//! those that are not live voters, then followers from the highest slot down, and last the leader, after a
//! leadership transfer.
//!
//! ```text
//!   UpdateTemplate ─▶ DeletePod ─▶ (Ready again) ─▶ DeletePod … ─▶ TransferLeader ─▶ DeletePod
//! ```
//!
//! A broken template stops the update at the first pod. After a fix or a revert, that pod is replaced first.

use std::cmp::Reverse;

use holdfast_api::cluster::MemberRole;
use holdfast_crds::cluster::MemberState;

use crate::cluster::evidence::MemberEvidence;
use crate::cluster::observed::{ObservedPod, Slot};
use crate::cluster::plan::membership::transfer_leadership;
use crate::cluster::plan::{Activity, Guard, PodReason, ProposedAction, Situation, Step, observers};

/// The time for which a Java client may dial the old address of a member: DNS and the JVM each cache it for 30 seconds.
const CLIENT_DNS_SECONDS: i64 = 65;

/// Restarts an outdated pod that does not work anyway. That costs no availability and needs no leader.
pub(super) fn replace_failing(situation: &Situation<'_>) -> Option<ProposedAction> {
    let is_stalled = situation.stalled().is_some();
    let failing = situation.pods().filter(|(slot, pod)| {
        let has_pvc = situation.pvc(*slot).is_some_and(|pvc| !pvc.is_deleting);
        // While the current template fails, a pod that at least runs is better off with its old one.
        let may_gain = situation.is_broken(pod) || !is_stalled;
        let can_end = !pod.is_deleting && !Situation::is_unreachable(pod);
        situation.is_outdated(pod) && situation.is_disposable(*slot) && has_pvc && may_gain && can_end
    });
    let (slot, pod) = failing.max_by_key(|(slot, _)| *slot)?;
    Some(ProposedAction::step(Activity::RollingUpdate, Step::delete_pod(slot, pod, PodReason::Outdated)))
}

/// Restarts the next pod of a rolling update. An unhealthy pod comes first: the update may be its fix, and no
/// other pod may stop while it is unhealthy.
pub(super) fn replace_outdated(situation: &Situation<'_>) -> Option<ProposedAction> {
    let rank = |slot: Slot, pod: &ObservedPod| {
        let node = situation.in_slot(slot);
        let is_leader = node.is_some_and(|node| situation.is_leader(node));
        let serves =
            node.is_some_and(|node| node.role == Some(MemberRole::Voter) && node.state == MemberState::Alive);
        let is_healthy = node.is_some_and(|node| situation.health_problem(node).is_none());
        (Situation::is_unreachable(pod), is_leader, serves, is_healthy, Reverse(slot))
    };
    let outdated = situation.pods().filter(|(_, pod)| situation.is_outdated(pod) && !pod.is_deleting);
    let (slot, pod) = outdated.min_by_key(|(slot, pod)| rank(*slot, pod))?;
    if let Some((stalled, pod)) = situation.stalled() {
        let description = situation.describe_slot(stalled);
        let (guard, reason) = if situation.needs_intervention(pod) {
            let advice = "a pod fails to start with the current template; fix or revert the spec";
            (Guard::UpdateStalled, format!("{advice}. {description}"))
        } else {
            (
                Guard::CatchingUp,
                format!("the previously restarted pod must become ready first; {description}"),
            )
        };
        return Some(ProposedAction::hold(Activity::RollingUpdate, "restart the next pod", guard, reason));
    }
    if let Some(reason) = observers::restarting(situation).or_else(|| unresolved_voter(situation, slot, pod))
    {
        return Some(ProposedAction::hold(
            Activity::RollingUpdate,
            "restart the next pod",
            Guard::CatchingUp,
            reason,
        ));
    }
    let leader = situation.in_slot(slot).filter(|node| situation.is_leader(node));
    let transfer = leader.and_then(|leader| transfer_leadership(situation, leader, Activity::RollingUpdate));
    let restart =
        || ProposedAction::step(Activity::RollingUpdate, Step::delete_pod(slot, pod, PodReason::Outdated));
    Some(transfer.unwrap_or_else(restart))
}

/// Describes a voter that the ZooKeeper clients of this pod may not find yet. They can name each pod in the headless Service,
/// and a rollout that is faster than their caches leaves them only dead addresses until their sessions expire.
fn unresolved_voter(situation: &Situation<'_>, slot: Slot, pod: &ObservedPod) -> Option<String> {
    if !pod.serves_zookeeper || !pod.is_ready {
        return None;
    }
    let recent =
        situation.voters().find(|voter| voter.slot != Some(slot) && has_new_address(situation, voter))?;
    Some(format!(
        "ZooKeeper clients can have the old address of {} for {CLIENT_DNS_SECONDS} seconds after its restart",
        recent.name
    ))
}

fn has_new_address(situation: &Situation<'_>, voter: &MemberEvidence) -> bool {
    let pod = voter.slot.and_then(|slot| situation.pod(slot));
    pod.is_some_and(|pod| !situation.is_older(pod.created.max(Some(voter.since)), CLIENT_DNS_SECONDS))
}

/// Whether evictions must wait for the same reason.
pub(crate) fn evictions_must_wait(situation: &Situation<'_>) -> bool {
    situation.pods().any(|(_, pod)| pod.serves_zookeeper)
        && situation.voters().any(|voter| has_new_address(situation, voter))
}
