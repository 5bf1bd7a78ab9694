//! Node health as exchanged through gossip: `/v1/cluster/gossip`.

use serde::{Deserialize, Serialize};

use crate::cluster::NodeId;

/// The responding node's gossip view of all nodes. It is advisory: `/v1/cluster` has the authoritative
/// membership.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct GossipView {
    /// All known nodes, including the responding node, sorted by id.
    pub nodes: Vec<GossipNode>,
}

/// One node in the responding node's gossip view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct GossipNode {
    /// Node id.
    pub id: NodeId,
    /// Human-readable node name.
    pub name: String,
    /// Status according to the responding node's failure detector.
    pub status: NodeStatus,
    /// Suspicion level of the phi accrual failure detector, from 0 to 100. Each increase of 1 means that a
    /// live node is ten times less likely to stay silent for this long.
    pub phi: f64,
    /// Number of live nodes, including the responding node, that consider this node dead.
    pub dead_by: u64,
    /// Number of live nodes that do not consider this node dead. A node does not count itself.
    pub alive_by: u64,
    /// Milliseconds since `status` last changed.
    pub since_ms: u64,
    /// The latest record that the node published about itself.
    pub record: NodeRecord,
}

/// The status of a node according to the failure detector.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum NodeStatus {
    /// The node is sending heartbeats.
    Alive,
    /// The node has been silent for unusually long and is being probed.
    Suspect,
    /// The node responds to neither direct nor indirect probes.
    Dead,
}

impl NodeStatus {
    /// All statuses.
    pub const ALL: [Self; 3] = [Self::Alive, Self::Suspect, Self::Dead];

    /// Returns the status as it appears in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
        }
    }
}

/// The information that a node publishes about itself through gossip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct NodeRecord {
    /// Client API address, as `host:port`.
    pub api: String,
    /// Raft peer address, as `host:port`.
    pub peer: String,
    /// Gossip address, as `host:port`.
    pub gossip: String,
    /// Current Raft role of the node.
    pub role: RaftRole,
    /// Current Raft term of the node.
    pub term: u64,
    /// Last Raft log index that the node has applied.
    pub applied_index: u64,
    /// Number of log entries that the node knows of but has not yet applied.
    pub lag: u64,
    /// 99th percentile of the node's recent Raft log fsync latency, in microseconds, rounded up. Absent
    /// before the first fsync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fsync_p99_us: Option<u64>,
    /// Free space in bytes on the node's data disk that is available to any process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// Milliseconds since a quorum last acknowledged the node as leader. Absent if it is not the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_ack_ms: Option<u64>,
    /// Holdfast version of the node.
    pub version: String,
    /// True if the node is shutting down.
    pub leaving: bool,
}

/// The Raft role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum RaftRole {
    /// The node is the leader.
    Leader,
    /// The node is a voter that follows the leader.
    Follower,
    /// The node is requesting votes.
    Candidate,
    /// The node replicates the log and does not vote.
    Learner,
    /// The node is not yet, or no longer, participating in Raft.
    Idle,
}
