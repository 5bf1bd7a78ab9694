//! Invariants for membership changes and for disrupting voters.

use holdfast_api::cluster::{MemberRole, NodeId};
use holdfast_crds::cluster::MemberState;
use holdfast_crds::names;

use crate::cluster::evidence::{MemberEvidence, RaftEvidence};
use crate::cluster::plan::invariants::InvariantViolation;
use crate::cluster::plan::{Situation, Step};

/// Returns the live voter that a step would stop, remove or take the leadership from.
fn disrupted_voter<'s>(step: &Step, situation: &'s Situation<'_>) -> Option<&'s MemberEvidence> {
    let member = match step {
        Step::DeletePod { slot, .. } => situation.in_slot(*slot),
        Step::RemoveMember { node, .. } | Step::TransferLeader { from: node, .. } => situation.member(*node),
        Step::Grant
        | Step::Restore
        | Step::DeleteRestoreJob { .. }
        | Step::CreateStatefulSet { .. }
        | Step::BindGrant { .. }
        | Step::Bootstrap { .. }
        | Step::Latch { .. }
        | Step::SetReplicas { .. }
        | Step::UpdateTemplate { .. }
        | Step::OrphanStatefulSet { .. }
        | Step::GrowClaim { .. }
        | Step::AddMember { .. }
        | Step::AddObserver { .. }
        | Step::Promote { .. }
        | Step::DeleteClaim { .. }
        | Step::Recover(_)
        | Step::Release => None,
    };
    member.filter(|member| member.role == Some(MemberRole::Voter) && member.state == MemberState::Alive)
}

/// Invariant 3. Two overlapping changes could each have a quorum of their own.
pub(super) fn one_change_at_a_time(step: &Step, situation: &Situation<'_>) -> Result<(), InvariantViolation> {
    let changes_members = matches!(
        step,
        Step::AddMember { .. }
            | Step::AddObserver { .. }
            | Step::Promote { .. }
            | Step::RemoveMember { .. }
            | Step::TransferLeader { .. }
    );
    if !changes_members && disrupted_voter(step, situation).is_none() {
        return Ok(());
    }
    match situation.leader_view {
        None => Err(InvariantViolation::NoLeader),
        Some(leader_view) if leader_view.joint.is_some() => Err(InvariantViolation::ChangeInFlight),
        Some(_) => Ok(()),
    }
}

/// Invariant 4. A change needs a quorum of both the old and the new voters.
pub(super) fn keeps_the_quorum(step: &Step, situation: &Situation<'_>) -> Result<(), InvariantViolation> {
    let before: Vec<&MemberEvidence> = situation.voters().collect();
    let after: Vec<&MemberEvidence> = if let Step::Promote { node, .. } = step {
        before.iter().copied().chain(situation.member(*node)).collect()
    } else if let Step::RemoveMember { node, .. } = step {
        before.iter().copied().filter(|voter| voter.node != Some(*node)).collect()
    } else {
        return Ok(());
    };
    if after.is_empty() {
        return Err(InvariantViolation::LastVoter);
    }
    // When a voter that may recover is removed, voters that lose their data at their next restart do not
    // count.
    let may_return = |node: NodeId| {
        let voter = situation.voters().find(|voter| voter.node == Some(node));
        voter.is_some_and(|voter| !situation.is_gone(voter) && !situation.is_losing_pvc(voter))
    };
    let gives_up = matches!(step, Step::RemoveMember { node, .. } if may_return(*node));
    for (voters, has_to_last) in [(before, false), (after, gives_up)] {
        let counts = |voter: &&&MemberEvidence| {
            voter.state == MemberState::Alive && !(has_to_last && situation.is_losing_pvc(voter))
        };
        let live = voters.iter().filter(counts).count();
        let needed = voters.len() / 2 + 1;
        if live < needed {
            return Err(InvariantViolation::QuorumAtRisk { live, voters: voters.len(), needed });
        }
    }
    Ok(())
}

/// Invariant 5. Healthy means in Raft, in gossip and for the kubelet. Scaling out also needs healthy voters.
pub(super) fn other_voters_are_healthy(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    let grows = matches!(
        step,
        Step::SetReplicas { from, to, .. }
            if situation.leader_view.is_some() && from < to && situation.replicas_required() < *to
    );
    let disrupted_voter = disrupted_voter(step, situation).map(|disrupted_voter| disrupted_voter.node);
    if disrupted_voter.is_none() && !grows {
        return Ok(());
    }
    let others: Vec<&MemberEvidence> =
        situation.voters().filter(|voter| Some(voter.node) != disrupted_voter).collect();
    let problems: Vec<String> = others.iter().filter_map(|voter| situation.health_problem(voter)).collect();
    if !problems.is_empty() {
        return Err(InvariantViolation::NotWell(problems.join("; ")));
    }
    // One of two voters is no quorum. A single voter may be restarted, because there is no alternative.
    let live = others.len();
    let voters = others.len() + 1;
    let needed = voters / 2 + 1;
    if matches!(step, Step::DeletePod { .. }) && live > 0 && live < needed {
        return Err(InvariantViolation::QuorumAtRisk { live, voters, needed });
    }
    Ok(())
}

/// Invariant 6. The operator waits for a voter that may recover. A running one is removed only if it is
/// surplus or its PVC is terminating.
pub(super) fn only_surplus_or_lost_members_are_removed(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    let Step::RemoveMember { node, .. } = step else { return Ok(()) };
    let Some(member) = situation.member(*node) else { return Ok(()) };
    let may_leave = situation.is_surplus(member)
        || situation.is_gone(member)
        || (situation.is_losing_pvc(member) && member.state == MemberState::Alive)
        || (member.role != Some(MemberRole::Voter) && member.state == MemberState::DataLost);
    if may_leave { Ok(()) } else { Err(InvariantViolation::StillNeeded(member.name.clone())) }
}

/// Invariant 7. Otherwise writes would pause until the followers notice that the leader is gone.
pub(super) fn the_leader_transfers_leadership_first(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    if matches!(step, Step::TransferLeader { .. }) || situation.voters().count() < 2 {
        return Ok(());
    }
    match disrupted_voter(step, situation).filter(|disrupted_voter| situation.is_leader(disrupted_voter)) {
        Some(leader) => Err(InvariantViolation::Leads(leader.name.clone())),
        None => Ok(()),
    }
}

/// Invariant 8. Writes would wait for a voter or leader that lacks part of the log.
pub(super) fn only_caught_up_members_vote_or_lead(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    if let Step::TransferLeader { to, .. } = step {
        let Some(successor) = situation.member(*to) else { return Ok(()) };
        let is_fit =
            successor.role == Some(MemberRole::Voter) && situation.health_problem(successor).is_none();
        return if is_fit { Ok(()) } else { Err(InvariantViolation::NotCaughtUp(successor.name.clone())) };
    }
    let Step::Promote { node, .. } = step else { return Ok(()) };
    let Some(learner) = situation.member(*node) else { return Ok(()) };
    let has_log = |member: &&MemberEvidence| {
        let stays = !situation.is_surplus(member) && !situation.is_losing_pvc(member);
        stays && member.sources.raft == RaftEvidence::Hears
    };
    if learner.role != Some(MemberRole::Learner) || !has_log(&learner) {
        return Err(InvariantViolation::NotCaughtUp(learner.name.clone()));
    }
    let ready = situation.of_role(MemberRole::Learner).filter(has_log).count();
    if ready < situation.joining_max() { Err(InvariantViolation::OneOfTwo) } else { Ok(()) }
}

/// Invariant 9. A removed node ID is rejected permanently, and two members must not share a slot's name. The
/// slot decides whether a member may ever vote.
pub(super) fn only_eligible_members_are_added(
    step: &Step,
    situation: &Situation<'_>,
) -> Result<(), InvariantViolation> {
    let (Step::AddMember { slot, node, .. } | Step::AddObserver { slot, node, .. }) = step else {
        return Ok(());
    };
    let has_its_role = if matches!(step, Step::AddObserver { .. }) {
        situation.is_observer_slot(*slot)
    } else {
        situation.is_wanted(*slot)
    };
    let name = names::pod(situation.cluster(), slot.0);
    let is_removed = situation.leader_view.is_some_and(|leader_view| leader_view.removed.contains(node));
    let is_taken = situation.members.iter().any(|member| member.role.is_some() && member.name == name);
    if is_removed || is_taken || !has_its_role { Err(InvariantViolation::NotWelcome(name)) } else { Ok(()) }
}
