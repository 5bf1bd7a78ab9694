//! The record that a node publishes about itself, and the ordering of its versions.

use holdfast_types::{LeaderId, NodeId, Term};

/// The record that a node publishes about itself. The driver fills it in; gossip only carries it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// A human-readable name, such as the pod's name.
    pub name: String,
    /// `host:port` of the REST API.
    pub api: String,
    /// `host:port` of the Raft peers' port.
    pub peer: String,
    /// `host:port` of gossip, for datagrams and streams alike.
    pub gossip: String,
    /// The node's Raft role.
    pub role: Role,
    /// The Raft term that it is in.
    pub term: Term,
    /// The last log index that it has applied.
    pub applied_index: u64,
    /// Log entries that it knows of and has not applied.
    pub lag: u64,
    /// The 99th percentile of its last fsyncs of the log; none before the first.
    pub fsync_p99_us: Option<u64>,
    /// Free bytes on its data disk; `None` if unknown.
    pub disk_free_bytes: Option<u64>,
    /// On a leader: milliseconds since a majority acknowledged it.
    pub quorum_ack_ms: Option<u64>,
    /// The software's version.
    pub software: String,
    /// Whether it is shutting down, so that its silence is expected.
    pub leaving: bool,
}

/// A node's Raft role.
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
    /// It has not joined a cluster, or has left it.
    Idle,
}

impl Record {
    /// Returns whether the change must be sent immediately. Measurements change constantly and wait
    /// for the next heartbeat.
    pub(super) fn is_news_to(&self, told: &Self) -> bool {
        self.news() != told.news()
    }

    fn news(&self) -> impl PartialEq {
        let Self {
            name,
            api,
            peer,
            gossip,
            role,
            term,
            applied_index: _,
            lag: _,
            fsync_p99_us: _,
            disk_free_bytes: _,
            quorum_ack_ms: _,
            software,
            leaving,
        } = self;
        ([name, api, peer, gossip, software], *role, *term, *leaving)
    }
}

/// Returns the leader of the highest term in any record. If that term has no leader, an election is
/// in progress and the previous leader is deposed.
#[must_use]
pub fn leader<'a>(records: impl IntoIterator<Item = (NodeId, &'a Record)>) -> Option<LeaderId> {
    let claims = records.into_iter().map(|(node, record)| {
        let leads = record.role == Role::Leader;
        (record.term, leads, node)
    });
    claims.max().filter(|(_, leads, _)| *leads).map(|(term, _, node)| LeaderId { term, node })
}

/// The version of a node's record. Versions count up from 1 within a process. A restarted process
/// has a higher generation, so it supersedes all records of earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// Identifies the process: its start as Unix time in milliseconds, which exceeds that of
    /// earlier processes.
    pub generation: u64,
    /// The version within that process.
    pub version: u64,
}

impl Stamp {
    /// Older than every record. Stands for an unknown node.
    pub const NONE: Self = Self { generation: 0, version: 0 };
    /// Newer than every record. Marks a permanently removed node.
    pub(super) const LAST: Self = Self { generation: u64::MAX, version: u64::MAX };

    /// The version after this one.
    pub(super) const fn next(self) -> Self {
        Self { generation: self.generation, version: self.version.saturating_add(1) }
    }

    /// Returns the stamp before the first version of the next generation. The highest generation is
    /// reserved, so at the limit the stamp is unchanged.
    pub(super) const fn next_generation(self) -> Self {
        let generation = self.generation.saturating_add(1);
        if generation < Self::LAST.generation { Self { generation, version: 0 } } else { self }
    }
}

/// One version of a node's record, which is forwarded unchanged from node to node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// The node that published it.
    pub node: NodeId,
    /// Its version.
    pub stamp: Stamp,
    pub record: Record,
    /// The nodes that it considers dead, at most [`super::limits::DEAD_TOLD_MAX`].
    pub dead: Vec<NodeId>,
    /// Fields added by a newer version. They are forwarded unread, so that clusters can be upgraded
    /// node by node.
    pub later: Vec<u8>,
}
