//! Whether one step of a membership change is safe now. Pure: the caller says what the leader sees.
//!
//! One change at a time, from one committed membership to the next, and never one that the voters who answer could not
//! carry (Ongaro, "Consensus: Bridging Theory and Practice", chapter 4).

use std::collections::{BTreeMap, BTreeSet};

use crate::NodeId;

/// A learner is caught up when it lacks at most this many entries: less than a second of a busy log.
pub const CAUGHT_UP_LAG_MAX: u64 = 1_000;
/// A member that has not answered for this long is shown as unreachable: three heartbeats of the slowest setting, and more.
/// A step asks for more: an answer since it was asked for.
pub const LIVE_ACK_MS_MAX: u64 = 3_000;

/// One step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Adds a node that copies the log and does not vote.
    AddLearner(NodeId),
    /// Lets a learner vote.
    Promote(NodeId),
    /// Removes a member for ever.
    Remove(NodeId),
    /// Hands the leadership to a voter.
    Transfer(NodeId),
}

/// What the leader sees.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// The leader.
    pub leader: NodeId,
    /// The sets of voters: one, or two while a change is under way.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    /// Everybody, learners and observers included.
    pub nodes: BTreeSet<NodeId>,
    /// Those of them that never vote.
    pub observers: BTreeSet<NodeId>,
    /// Whether the membership's entry is committed and applied.
    pub committed: bool,
    /// Ids that were removed.
    pub removed: BTreeSet<NodeId>,
    /// The last index of the leader's log.
    pub last_index: u64,
    /// The last index that each member has.
    pub matched: BTreeMap<NodeId, u64>,
    /// Who answers. The leader itself need not be among them.
    pub live: BTreeSet<NodeId>,
}

/// Why a step is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StepRefusal {
    /// Another change is not finished.
    #[error("another membership change is in progress")]
    ChangeInFlight,
    /// The node is no member.
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    /// The id was removed and is refused for ever.
    #[error(
        "node {0} was removed and its id cannot be reused; to rejoin, start it with an empty data \
         directory, which gives it a new id"
    )]
    Removed(NodeId),
    /// The node is there to watch.
    #[error(
        "node {0} is an observer, and observers never vote; to replace it with a voter, remove it and \
         add a new node"
    )]
    Observer(NodeId),
    /// The node does not vote.
    #[error("node {0} is not a voter")]
    NotVoter(NodeId),
    /// The node lacks too much of the log, or does not answer.
    #[error(
        "node {node} is too far behind or has not responded recently (lag: {lag} log entries, limit: \
         {CAUGHT_UP_LAG_MAX})"
    )]
    NotCaughtUp {
        /// The node.
        node: NodeId,
        /// What it lacks.
        lag: u64,
    },
    /// The voters of this moment can commit nothing, and so no step.
    #[error("only {live} of {voters} voters are reachable; a membership change needs a quorum of {needed}")]
    NoQuorum {
        /// Voters that answer.
        live: usize,
        /// Voters.
        voters: usize,
        /// A majority of them.
        needed: usize,
    },
    /// The voters after the step could not commit anything.
    #[error(
        "after the change, only {ready} of {voters} voters would be reachable and caught up; a quorum \
         needs {needed}"
    )]
    WouldLoseQuorum {
        /// Voters that answer and are caught up.
        ready: usize,
        /// Voters after the step.
        voters: usize,
        /// A majority of them.
        needed: usize,
    },
    /// The only voter stays.
    #[error("the last voter cannot be removed")]
    LastVoter,
}

impl StepRefusal {
    /// Whether the answer of a member, which may be on its way, could change it.
    #[must_use]
    pub const fn may_pass(&self) -> bool {
        match self {
            Self::NotCaughtUp { .. } | Self::NoQuorum { .. } | Self::WouldLoseQuorum { .. } => true,
            // What is under way ends by itself, but its own caller waits for that.
            Self::ChangeInFlight
            | Self::NotMember(_)
            | Self::Removed(_)
            | Self::Observer(_)
            | Self::NotVoter(_)
            | Self::LastVoter => false,
        }
    }
}

/// Whether the step is safe now. A step that changes nothing is permitted.
///
/// # Errors
/// [`StepRefusal`] says why it is not.
pub fn permit(step: Step, members: &Members) -> Result<(), StepRefusal> {
    let [voters] = members.voter_sets.as_slice() else { return Err(StepRefusal::ChangeInFlight) };
    if !members.committed {
        return Err(StepRefusal::ChangeInFlight);
    }
    match step {
        Step::AddLearner(node) if members.removed.contains(&node) => Err(StepRefusal::Removed(node)),
        Step::AddLearner(_) => Ok(()),
        Step::Promote(node) => {
            member(node, members)?;
            if voters.contains(&node) {
                return Ok(());
            }
            if members.observers.contains(&node) {
                return Err(StepRefusal::Observer(node));
            }
            caught_up(node, members)?;
            let after = voters.iter().copied().chain([node]).collect();
            keeps_quorum(voters, &after, members)
        }
        Step::Remove(node) => {
            member(node, members)?;
            if !voters.contains(&node) {
                return Ok(());
            }
            let after: BTreeSet<NodeId> = voters.iter().copied().filter(|voter| *voter != node).collect();
            if after.is_empty() {
                return Err(StepRefusal::LastVoter);
            }
            keeps_quorum(voters, &after, members)
        }
        Step::Transfer(node) => {
            member(node, members)?;
            if !voters.contains(&node) {
                return Err(StepRefusal::NotVoter(node));
            }
            caught_up(node, members)
        }
    }
}

fn member(node: NodeId, members: &Members) -> Result<(), StepRefusal> {
    if members.nodes.contains(&node) { Ok(()) } else { Err(StepRefusal::NotMember(node)) }
}

fn is_live(node: NodeId, members: &Members) -> bool {
    node == members.leader || members.live.contains(&node)
}

fn caught_up(node: NodeId, members: &Members) -> Result<(), StepRefusal> {
    let matched = if node == members.leader {
        members.last_index
    } else {
        members.matched.get(&node).copied().unwrap_or(0)
    };
    let lag = members.last_index.saturating_sub(matched);
    if lag <= CAUGHT_UP_LAG_MAX && is_live(node, members) {
        Ok(())
    } else {
        Err(StepRefusal::NotCaughtUp { node, lag })
    }
}

/// A change of the voters needs a majority of those before it and of those after it, until it is done. What those before it
/// lack, they lack with or without the step; of those after it only who has the log counts, because a voter that is far
/// behind, or whose disk is full, commits nothing until it has caught up, and nobody could take the step back meanwhile.
fn keeps_quorum(
    before: &BTreeSet<NodeId>,
    after: &BTreeSet<NodeId>,
    members: &Members,
) -> Result<(), StepRefusal> {
    let needed = |voters: &BTreeSet<NodeId>| voters.len() / 2 + 1;
    let live = before.iter().filter(|voter| is_live(**voter, members)).count();
    if live < needed(before) {
        return Err(StepRefusal::NoQuorum { live, voters: before.len(), needed: needed(before) });
    }
    let ready = after.iter().filter(|voter| caught_up(**voter, members).is_ok()).count();
    if ready < needed(after) {
        return Err(StepRefusal::WouldLoseQuorum { ready, voters: after.len(), needed: needed(after) });
    }
    Ok(())
}

/// The voters that may lead next, the best first: live, caught up, with the most of the log.
#[must_use]
pub fn successors(members: &Members) -> Vec<NodeId> {
    let others = members.voter_sets.iter().flatten().copied().filter(|node| *node != members.leader);
    let mut fit: Vec<NodeId> = others.filter(|node| permit(Step::Transfer(*node), members).is_ok()).collect();
    fit.sort_by_key(|node| std::cmp::Reverse((members.matched.get(node).copied().unwrap_or(0), *node)));
    fit
}

#[cfg(test)]
mod tests;
