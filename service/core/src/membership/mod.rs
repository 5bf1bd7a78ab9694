//! Decides whether one step of a membership change is safe. It is a pure function of the leader's
//! view.
//!
//! Only one change runs at a time, from one committed membership to the next, and only if the
//! reachable voters can commit it (Ongaro, "Consensus: Bridging Theory and Practice", chapter 4).

use std::collections::{BTreeMap, BTreeSet};

use crate::NodeId;

/// A learner is caught up when it lacks at most this many entries: less than a second of a busy log.
pub const CAUGHT_UP_LAG_MAX: u64 = 1_000;
/// A member that has not responded for this long is shown as unreachable: at least three heartbeats
/// of the slowest setting. A step is stricter, and needs a response since it was requested.
pub const LIVE_ACK_MS_MAX: u64 = 3_000;

/// One step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Adds a node that copies the log and does not vote.
    AddLearner(NodeId),
    /// Lets a learner vote.
    Promote(NodeId),
    /// Removes a member permanently.
    Remove(NodeId),
    /// Transfers leadership to a voter.
    Transfer(NodeId),
}

/// The leader's view of the members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    pub leader: NodeId,
    /// The sets of voters: one, or two while a change is under way.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    /// All members, including learners and observers.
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
    /// The members that respond. The leader itself need not be listed.
    pub live: BTreeSet<NodeId>,
}

/// The reason why a step is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StepRefusal {
    /// Another change is not finished.
    #[error("another membership change is in progress")]
    ChangeInFlight,
    /// The node is not a member.
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    /// The id was removed and is rejected permanently.
    #[error(
        "node {0} was removed and its id cannot be reused; to rejoin, start it with an empty data \
         directory, which gives it a new id"
    )]
    Removed(NodeId),
    /// The node is an observer.
    #[error(
        "node {0} is an observer, and observers never vote; to replace it with a voter, remove it and \
         add a new node"
    )]
    Observer(NodeId),
    /// The node does not vote.
    #[error("node {0} is not a voter")]
    NotVoter(NodeId),
    /// The node lags too far, or does not respond.
    #[error(
        "node {node} is too far behind or has not responded recently (lag: {lag} log entries, limit: \
         {CAUGHT_UP_LAG_MAX})"
    )]
    NotCaughtUp {
        node: NodeId,
        /// The number of entries that it lacks.
        lag: u64,
    },
    /// The current voters have no reachable quorum, so no step can be committed.
    #[error("only {live} of {voters} voters are reachable; a membership change needs a quorum of {needed}")]
    NoQuorum {
        /// Reachable voters.
        live: usize,
        voters: usize,
        /// The size of a quorum.
        needed: usize,
    },
    /// The voters after the step could not commit anything.
    #[error(
        "after the change, only {ready} of {voters} voters would be reachable and caught up; a quorum \
         needs {needed}"
    )]
    WouldLoseQuorum {
        /// Voters that are reachable and caught up.
        ready: usize,
        /// Voters after the step.
        voters: usize,
        /// The size of a quorum.
        needed: usize,
    },
    /// The last voter cannot be removed.
    #[error("the last voter cannot be removed")]
    LastVoter,
}

impl StepRefusal {
    /// Returns whether a member's response, which may be in flight, could lift the rejection.
    #[must_use]
    pub const fn may_pass(&self) -> bool {
        match self {
            Self::NotCaughtUp { .. } | Self::NoQuorum { .. } | Self::WouldLoseQuorum { .. } => true,
            // A running change ends by itself, but only its own caller waits for that.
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

/// Checks that both the old and the new voters have a quorum, which a change needs until it
/// completes. An old voter only has to be reachable, because its lag exists with or without the
/// step. A new voter must also be caught up: one that lags or has a full disk commits nothing until
/// it catches up, and the step could not be undone meanwhile.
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

/// Returns the voters that may lead next, best first: reachable and caught up, ordered by log
/// length.
#[must_use]
pub fn successors(members: &Members) -> Vec<NodeId> {
    let others = members.voter_sets.iter().flatten().copied().filter(|node| *node != members.leader);
    let mut fit: Vec<NodeId> = others.filter(|node| permit(Step::Transfer(*node), members).is_ok()).collect();
    fit.sort_by_key(|node| std::cmp::Reverse((members.matched.get(node).copied().unwrap_or(0), *node)));
    fit
}

#[cfg(test)]
mod tests;
