//! Rules for the Raft membership. Members join and leave one at a time. A lost voter is removed before its
//! replacement joins: removing a dead voter costs nothing, while a new voter beside it would be needed for
//! every write.

use std::ops::Range;

use holdfast_api::cluster::{MemberRole, NodeId};
use holdfast_crds::cluster::MemberState;

use crate::cluster::evidence::{MemberEvidence, PodEvidence, RaftEvidence, SelfReport};
use crate::cluster::observed::Slot;
use crate::cluster::plan::bootstrap::all_data_lost;
use crate::cluster::plan::{Activity, Guard, ProposedAction, Situation, Step};

/// Blocks the plan while there is no leader, because the operator cannot know what is really broken.
pub(super) fn await_leader(situation: &Situation<'_>) -> Option<ProposedAction> {
    if situation.leader_view.is_some() {
        return None;
    }
    // Also true if there are no PVCs.
    if situation.pvcs().all(|(slot, _)| situation.waiting(slot).is_some()) {
        return Some(all_data_lost(
            situation,
            "the cluster was bootstrapped earlier, but no PVC has its data",
        ));
    }
    let (guard, reason) = without_leader(situation);
    Some(ProposedAction::hold(Activity::Idle, "reconcile the cluster once it has a leader", guard, reason))
}

/// Returns the guard for a cluster without a leader, with the cause and the remedy.
fn without_leader(situation: &Situation<'_>) -> (Guard, String) {
    let voters: Vec<&MemberEvidence> = situation.voters().collect();
    let (responding, silent): (Vec<&MemberEvidence>, Vec<&MemberEvidence>) =
        voters.iter().copied().partition(|voter| voter.sources.node != SelfReport::Nothing);
    let (lost, away): (Vec<&MemberEvidence>, Vec<&MemberEvidence>) =
        silent.into_iter().partition(|voter| voter.state == MemberState::DataLost);
    let count = voters.len();
    let responding = responding.len();
    let needed = voters.len() / 2 + 1;
    // The status records no time for a voter that never ran in a pod of this cluster.
    let has_age = |voter: &MemberEvidence| voter.slot.is_some() || voter.state == MemberState::DataLost;
    let is_new = voters.is_empty() || voters.iter().any(|voter| has_age(voter) && situation.is_recent(voter));
    if needed <= responding {
        // A new leader applies its whole log before it serves.
        let mut views = situation.slots().filter_map(|(slot, _)| situation.response(slot));
        if is_new || views.any(|view| view.leader.is_some()) {
            return (Guard::InFlight, "the voters are electing a leader".to_owned());
        }
        let reason = format!(
            "{responding} of {count} voters respond to the operator but have not elected a leader; check \
             that they can reach each other on port 7701, and check their logs"
        );
        return (Guard::QuorumLost, reason);
    }
    let silent = describe_each(&away, |voter| match situation.intact_data_remedy(voter) {
        Some(remedy) => format!("{}; {remedy}", voter.sources.kubernetes),
        None => voter.sources.kubernetes.to_string(),
    });
    if away.iter().any(|voter| voter.sources.kubernetes == PodEvidence::Ready) {
        let reason = format!(
            "pods are ready but do not respond to the operator; check whether a NetworkPolicy blocks it; \
             {silent}"
        );
        return (Guard::Unreachable, reason);
    }
    let is_permanent = !lost.is_empty() && count - lost.len() < needed;
    if is_new && !is_permanent {
        return (Guard::CatchingUp, format!("the members are starting; {silent}"));
    }
    let response = format!("{responding} of {count} voters respond; quorum is {needed}");
    let reason = if is_permanent {
        let lost = describe_each(&lost, |voter| voter.reason.clone());
        format!("{response}; too many voters have lost their data to regain quorum ({lost})")
    } else {
        format!("{response}; recover at least {} of these members: {silent}", needed - responding)
    };
    (Guard::QuorumLost, reason)
}

/// Joins a description of each member, prefixed with its name.
fn describe_each(members: &[&MemberEvidence], describe: impl Fn(&MemberEvidence) -> String) -> String {
    let parts: Vec<String> =
        members.iter().map(|member| format!("{}: {}", member.name, describe(member))).collect();
    parts.join("; ")
}

/// Waits while the cluster is in joint consensus. The members finish an interrupted change by themselves.
pub(super) fn await_joint_consensus(situation: &Situation<'_>) -> Option<ProposedAction> {
    situation.leader_view?.joint.as_ref()?;
    let reason =
        "a membership change is in progress (joint consensus); the members complete it automatically";
    Some(ProposedAction::hold(
        Activity::Idle,
        "continue after the membership change",
        Guard::InFlight,
        reason,
    ))
}

/// Removes voters that can never return, surplus voters that are down, and learners that cannot become
/// voters.
pub(super) fn remove_lost(situation: &Situation<'_>) -> Option<ProposedAction> {
    let is_out = |member: &MemberEvidence| matches!(member.state, MemberState::Down | MemberState::DataLost);
    let is_lost =
        |voter: &&MemberEvidence| (situation.is_surplus(voter) && is_out(voter)) || situation.is_gone(voter);
    let is_disposable = |learner: &&MemberEvidence| {
        let is_losing_pvc = learner.state == MemberState::Alive && situation.is_losing_pvc(learner);
        is_losing_pvc || situation.is_surplus(learner) || learner.state == MemberState::DataLost
    };
    let voter = situation.voters().find(is_lost);
    let member = voter.or_else(|| situation.of_role(MemberRole::Learner).find(is_disposable))?;
    remove(situation, member)
}

/// Promotes a learner that has caught up, or adds a waiting member as a learner.
pub(super) fn add_or_promote(situation: &Situation<'_>) -> Option<ProposedAction> {
    let max = situation.joining_max();
    let learners: Vec<&MemberEvidence> = situation
        .of_role(MemberRole::Learner)
        .filter(|learner| !situation.is_surplus(learner) && learner.state == MemberState::Alive)
        .filter(|learner| !situation.is_losing_pvc(learner))
        .collect();
    let mut ready = learners.iter().filter(|learner| learner.sources.raft == RaftEvidence::Hears);
    let membership_log_id = situation.membership_log_id()?;
    if max <= ready.clone().count()
        && let Some(node) = ready.next().and_then(|learner| learner.node)
    {
        return Some(ProposedAction::step(joining(situation), Step::Promote { node, membership_log_id }));
    }
    if max <= learners.len() {
        return None;
    }
    let (slot, node) = next_to_join(situation, 0..situation.wanted())?;
    Some(ProposedAction::step(joining(situation), Step::AddMember { slot, node, membership_log_id }))
}

/// Returns the first member in these slots that waits to join.
pub(super) fn next_to_join(situation: &Situation<'_>, slots: Range<u32>) -> Option<(Slot, NodeId)> {
    slots.map(Slot).find_map(|slot| {
        let stays = situation.pod(slot).is_some_and(|pod| !pod.is_deleting)
            && situation.pvc(slot).is_some_and(|pvc| !pvc.is_deleting);
        // An observer that was just added may not know it yet.
        let is_observer = situation.in_slot(slot).is_some_and(|node| node.role == Some(MemberRole::Observer));
        let node =
            situation.waiting(slot).filter(|_| stays && !situation.is_removed(slot) && !is_observer)?;
        Some((slot, node))
    })
}

/// Returns the activity of a joining member: a replacement if a removal is more recent than any scaling,
/// otherwise scaling out.
pub(super) fn joining(situation: &Situation<'_>) -> Activity {
    let mut past = situation.observed.status.past_steps.iter().map(|past| past.step.as_str());
    match past.find(|step| matches!(*step, "SetReplicas" | "RemoveMember")) {
        Some("RemoveMember") => Activity::Replacing,
        Some(_) | None => Activity::ScalingOut,
    }
}

/// Proposes the removal of a member. Its pod keeps running until the membership has changed.
pub(super) fn remove(situation: &Situation<'_>, member: &MemberEvidence) -> Option<ProposedAction> {
    let is_displaced = member.slot.is_none();
    let activity =
        if situation.is_surplus(member) && !is_displaced { Activity::ScalingIn } else { Activity::Replacing };
    let step = Step::RemoveMember { node: member.node?, membership_log_id: situation.membership_log_id()? };
    Some(ProposedAction::step(activity, step))
}

/// Proposes a leadership transfer to the best other voter. It prefers one that stays, is healthy and has the
/// current template, so that no second transfer is needed soon.
pub(super) fn transfer_leadership(
    situation: &Situation<'_>,
    leader: &MemberEvidence,
    activity: Activity,
) -> Option<ProposedAction> {
    let others = situation.voters().filter(|voter| voter.node != leader.node);
    let rank = |voter: &&MemberEvidence| {
        let pod = voter.slot.and_then(|slot| situation.pod(slot));
        let is_outdated = pod.is_none_or(|pod| situation.is_outdated(pod));
        let leaves = situation.is_surplus(voter) || situation.is_losing_pvc(voter);
        (leaves, situation.health_problem(voter).is_some(), is_outdated, voter.slot)
    };
    let successor = others.min_by_key(rank)?;
    let step = Step::TransferLeader { from: leader.node?, to: successor.node? };
    Some(ProposedAction::step(activity, step))
}
