//! A node's view of its cluster, without openraft's types.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::{LeaderId, Member, NodeId, Suffrage};
use tokio::time::Instant;

/// A node's role in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It leads.
    Leader,
    /// It votes and follows.
    Follower,
    /// It asks for votes.
    Candidate,
    /// It copies the log and does not vote.
    Learner,
    /// It has no log yet, or is stopping.
    Idle,
}

/// A node's view of its cluster at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub node: NodeId,
    pub role: Role,
    /// The highest term it has seen.
    pub term: u64,
    /// The leader it follows, itself included.
    pub leader: Option<NodeId>,
    /// The leadership of this node, once the first entry of its term is applied: only then does it serve.
    pub leading: Option<LeaderId>,
    /// The newest membership in its log.
    pub membership: Membership,
    pub last_log_index: Option<u64>,
    /// The last index that it knows to be committed.
    pub committed_index: Option<u64>,
    /// The last index it applied.
    pub applied_index: Option<u64>,
    /// The last index in its newest snapshot.
    pub snapshot_index: Option<u64>,
    /// The last index purged from its log.
    pub purged_index: Option<u64>,
    /// On the leader: when a quorum last acknowledged it.
    pub quorum_acked: Option<Instant>,
    /// On the leader: the match index of each member.
    pub matched: BTreeMap<NodeId, Option<u64>>,
    /// On the leader: when each member last acknowledged it.
    pub last_acked: BTreeMap<NodeId, Option<Instant>>,
    /// The fatal error that stopped Raft, which also stops the node.
    pub fatal: Option<String>,
}

/// A membership: the voters, and the addresses of all members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// The log id of its entry as clients compare it, `<term>-<node id>-<index>`.
    pub log_id: Option<String>,
    /// The sets of voters: one, or two while a change is under way.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    /// All members with their addresses.
    pub members: BTreeMap<NodeId, Member>,
    /// Whether the entry is committed.
    pub committed: bool,
}

impl Status {
    /// Returns the status of a node with an empty log and no known peers.
    pub fn initial(node: NodeId) -> Self {
        Self {
            node,
            role: Role::Follower,
            term: 0,
            leader: None,
            leading: None,
            membership: Membership::default(),
            last_log_index: None,
            committed_index: None,
            applied_index: None,
            snapshot_index: None,
            purged_index: None,
            quorum_acked: None,
            matched: BTreeMap::new(),
            last_acked: BTreeMap::new(),
            fatal: None,
        }
    }

    /// On the leader: milliseconds since a quorum acknowledged it. A sole voter is its own quorum, so this is zero for
    /// it.
    pub fn quorum_ack_ms(&self) -> Option<u64> {
        if self.leads_alone() { Some(0) } else { self.quorum_acked.map(age_ms) }
    }

    /// Whether this node leads and is the only voter.
    pub(crate) fn leads_alone(&self) -> bool {
        self.role == Role::Leader && self.membership.voters().iter().eq([&self.node])
    }

    /// On the leader: the members that acknowledged a message sent after `since`.
    pub(super) fn acked_since(&self, since: Instant) -> impl Iterator<Item = NodeId> {
        let acked = self.last_acked.iter().filter(move |(_, acked)| Some(since) < **acked);
        acked.map(|(node, _)| *node)
    }

    /// On the leader: milliseconds since a member acknowledged it.
    pub fn last_ack_ms(&self, node: NodeId) -> Option<u64> {
        self.last_acked.get(&node).copied().flatten().map(age_ms)
    }
}

fn age_ms(instant: Instant) -> u64 {
    u64::try_from(instant.elapsed().as_millis()).unwrap_or(u64::MAX)
}

impl Membership {
    /// Whether no change is under way.
    pub(crate) fn is_settled(&self) -> bool {
        self.committed && !self.is_joint()
    }

    /// The members that never vote.
    pub(super) fn observers(&self) -> impl Iterator<Item = NodeId> {
        let observers = self.members.iter().filter(|(_, member)| member.suffrage == Suffrage::Observer);
        observers.map(|(node, _)| *node)
    }

    /// Whether this is a joint configuration.
    pub fn is_joint(&self) -> bool {
        self.voter_sets.len() > 1
    }

    /// Whether the node votes, in any of the sets.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voter_sets.iter().any(|set| set.contains(&node))
    }

    /// All voters.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.voter_sets.iter().flatten().copied().collect()
    }
}

/// Logs the members when a membership change has been committed, and once when a member starts.
pub(super) fn log_membership(before: &Status, now: &Status) {
    let membership = &now.membership;
    if before.membership == *membership || !membership.is_settled() || membership.members.is_empty() {
        return;
    }
    let listed = |votes: bool| {
        let members = membership.members.iter().filter(|(id, _)| membership.is_voter(**id) == votes);
        let members = members.map(|(id, member)| format!("{} ({id}) at {}", member.name, member.peer));
        members.collect::<Vec<_>>().join(", ")
    };
    tracing::info!(voters = listed(true), non_voters = listed(false), "membership committed");
}

/// Returns whether the nodes that `contains` accepts are a majority of each set of voters.
pub(crate) fn is_quorum(voter_sets: &[BTreeSet<NodeId>], contains: impl Fn(&NodeId) -> bool) -> bool {
    voter_sets.iter().all(|voters| voters.len() < 2 * voters.iter().filter(|voter| contains(voter)).count())
}
