//! The gossip view that is published to the rest of the node.

use holdfast_api::cluster::NodeId as ApiNodeId;
use holdfast_api::gossip::{GossipNode, GossipView, NodeRecord, NodeStatus, RaftRole};
use holdfast_core::LeaderId;
use holdfast_core::gossip::{Gossip, NodeHealth, Record, Role, Status};

/// The gossip view at one moment. It is only a hint: the membership and the log are authoritative.
#[derive(Debug, Clone, PartialEq)]
pub struct GossipSnapshot {
    /// The health of all nodes, as the REST API returns it.
    pub view: GossipView,
    /// The leader according to gossip.
    pub leader: Option<LeaderId>,
}

impl GossipSnapshot {
    /// Captures the current view of the protocol.
    pub(crate) fn of(gossip: &Gossip, now_ms: u64) -> Self {
        let nodes = gossip.view(now_ms).into_iter().map(node).collect();
        Self { view: GossipView { nodes }, leader: gossip.leader() }
    }
}

fn node(health: NodeHealth<'_>) -> GossipNode {
    let NodeHealth { node, status, phi, dead_by, alive_by, since_ms, record } = health;
    GossipNode {
        id: ApiNodeId(node.as_u64()),
        name: record.name.clone(),
        status: self::status(status),
        // Further digits are noise.
        phi: (phi * 100.0).round() / 100.0,
        dead_by: dead_by as u64,
        alive_by: alive_by as u64,
        since_ms,
        record: self::record(record),
    }
}

/// Converts a status to its API type.
pub(crate) const fn status(status: Status) -> NodeStatus {
    match status {
        Status::Alive => NodeStatus::Alive,
        Status::Suspect => NodeStatus::Suspect,
        Status::Dead => NodeStatus::Dead,
    }
}

fn record(record: &Record) -> NodeRecord {
    let Record {
        name: _,
        api,
        peer,
        gossip,
        role,
        term,
        applied_index,
        lag,
        fsync_p99_us,
        disk_free_bytes,
        quorum_ack_ms,
        software,
        leaving,
    } = record;
    NodeRecord {
        api: api.clone(),
        peer: peer.clone(),
        gossip: gossip.clone(),
        role: match role {
            Role::Leader => RaftRole::Leader,
            Role::Follower => RaftRole::Follower,
            Role::Candidate => RaftRole::Candidate,
            Role::Learner => RaftRole::Learner,
            Role::Idle => RaftRole::Idle,
        },
        term: term.0,
        applied_index: *applied_index,
        lag: *lag,
        fsync_p99_us: *fsync_p99_us,
        disk_free_bytes: *disk_free_bytes,
        quorum_ack_ms: *quorum_ack_ms,
        version: software.clone(),
        leaving: *leaving,
    }
}
