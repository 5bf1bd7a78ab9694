//! Cluster status and membership: `/v1/cluster`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// A node id: 63 random bits, stored on the node's disk and written as 16 hex digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Error returned when a string is not a valid [`NodeId`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid node id {0:?}: expected 16 lower-case hex digits")]
pub struct InvalidNodeId(pub String);

impl FromStr for NodeId {
    type Err = InvalidNodeId;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let canonical = text.len() == 16 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        match u64::from_str_radix(text, 16) {
            Ok(id) if canonical => Ok(Self(id)),
            Ok(_) | Err(_) => Err(InvalidNodeId(text.to_owned())),
        }
    }
}

impl TryFrom<String> for NodeId {
    type Error = InvalidNodeId;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<NodeId> for String {
    fn from(id: NodeId) -> Self {
        id.to_string()
    }
}

/// Cluster status, as seen by the responding node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ClusterView {
    /// Cluster id. Null until the node has bootstrapped or joined a cluster.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub cluster_id: Option<String>,
    /// Id of the responding node.
    pub node_id: NodeId,
    /// Human-readable name of the responding node.
    pub name: String,
    /// Id of the current leader. Null if this node knows of none.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub leader: Option<NodeId>,
    /// Current Raft term of the node.
    pub term: u64,
    /// Current phase of the node.
    pub phase: Phase,
    /// Last store revision that the node has applied.
    pub revision: u64,
    /// Last Raft log index that the node has applied.
    pub applied_index: u64,
    /// Id of the current membership, as `<term>-<node id>-<index>`. Null until the node has bootstrapped or
    /// joined a cluster.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub membership_log_id: Option<String>,
    /// All members of the current membership.
    pub members: Vec<MemberView>,
    /// Addresses of the responding node. Available even before it belongs to a cluster.
    #[serde(rename = "self")]
    pub this_node: NodeView,
    /// Always `open`, in every mode. `access` has the mode of a secure node.
    // The clients of the previous release cannot decode a status without it.
    #[serde(default)]
    pub policy: AccessPolicy,
    /// Disk status of the responding node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskView>,
    /// Both voter sets while a membership change is in joint consensus. Null otherwise.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub joint: Option<[Vec<NodeId>; 2]>,
    /// Ids of removed members. These ids can never rejoin.
    pub removed: Vec<NodeId>,
    /// Milliseconds since a quorum last acknowledged this node as leader. Null if this node is not the
    /// leader.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub quorum_ack_ms: Option<u64>,
    /// Progress of the snapshot that this node is receiving. Null if there is none.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub snapshot_progress: Option<SnapshotProgress>,
    /// Holdfast version of the responding node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// The lifecycle phase of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// The node has no data and is waiting to be bootstrapped or added to a cluster.
    Waiting,
    /// The node knows of no leader.
    Electing,
    /// The node is a new leader that has not yet applied its first entry, is lagging behind the leader, is
    /// stalled, or has failed the consistency check.
    Synchronizing,
    /// The node is serving requests.
    Serving,
    /// The node is the leader but cannot reach a quorum.
    NoQuorum,
    /// The node was removed from the cluster and cannot rejoin.
    Removed,
}

/// A cluster member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MemberView {
    /// Node id.
    pub id: NodeId,
    /// Human-readable node name.
    pub name: String,
    /// Role of the member.
    pub role: MemberRole,
    /// Client API address, as `host:port`.
    pub api: String,
    /// Raft peer address, as `host:port`.
    pub peer: String,
    /// Gossip address, as `host:port`.
    pub gossip: String,
    /// Highest Raft log index known to be replicated to the member. Reported only by the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched_index: Option<u64>,
    /// Number of log entries by which the member lags behind the leader. Reported only by the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// Health of the member. Reported only by the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// Milliseconds since the member last acknowledged the leader. Reported only by the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_ack_ms: Option<u64>,
    /// Holdfast version of the member, as reported to the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Whether the member's state hash matches that of a quorum of the voters. Absent if the responding node
    /// could not compare them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_hash_ok: Option<bool>,
}

/// The role of a member: voter, learner or observer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// Votes and counts toward the quorum.
    Voter,
    /// Replicates the log without voting, until it is promoted to voter.
    Learner,
    /// Replicates the log and serves reads and watches, but never votes.
    Observer,
}

/// The health of a member, as seen by the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// The member is responding and up to date, or nearly so.
    Ok,
    /// The member is responding but is far behind the leader, or has stopped following it.
    Lagging,
    /// The member is not responding.
    Unreachable,
    /// The member's state hash differs from that of a quorum. It is out of service until it is rebuilt.
    StateDiffers,
}

/// A problem of a member, as the responding node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct MemberProblem {
    /// Node id of the member.
    pub id: NodeId,
    /// `disk`, `apply`, `commit` or `replication` for a stalled member; `space` for another member's nearly full disk; `certificate` for a failed TLS
    /// handshake; `clock` for a clock that differs from the responding node's, and `settings` for a flag that does, or that is unsafe;
    /// `overlap` for a replaced cluster that has served after the quiet period;
    /// `erase` for erased values that a member has failed to remove from its files;
    /// `etcd` or `zookeeper` for a port that serves no client; `predecessor` for a replaced cluster that may still
    /// serve; `version` for a release that cannot run beside the responding node's. Later versions may add causes.
    pub cause: String,
    /// Human-readable description that follows the member's name.
    pub detail: String,
    /// For the causes `etcd` and `zookeeper`, the namespace that the port would serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

impl MemberProblem {
    /// Creates a problem from its fields.
    #[must_use]
    pub const fn new(id: NodeId, cause: String, detail: String) -> Self {
        Self { id, cause, detail, namespace: None }
    }
}

/// The complete response of `GET /v1/cluster`: a status, and the problems of the members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterHealth {
    /// The status of the cluster.
    #[serde(flatten)]
    pub status: crate::access::ClusterStatus,
    /// The problems that the responding node knows of.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<MemberProblem>,
    /// The retirement, the quiet period and the limit of TTLs. Absent while the cluster has none of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operating: Option<crate::operating::OperatingView>,
    /// The last entry of the responding node's log. Absent in the phase `serving`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_log: Option<LogPosition>,
    /// The progress of the responding node, if it is a standby. It then has no members and no leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<crate::operating::StandbyView>,
    /// The clusters that this one has replaced, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub predecessors: Vec<crate::succession::PredecessorView>,
    /// The cluster that replaces this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<crate::succession::SuccessorView>,
    /// Whether a standby has followed the cluster in the last week.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_standbys: bool,
    /// Whether the responding node accepts ZooKeeper clients without TLS in a secure mode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub zookeeper_plaintext: bool,
}

impl ClusterHealth {
    /// Creates a response from its fields.
    #[must_use]
    pub const fn new(status: crate::access::ClusterStatus, problems: Vec<MemberProblem>) -> Self {
        Self {
            status,
            problems,
            operating: None,
            last_log: None,
            standby: None,
            predecessors: Vec::new(),
            successor: None,
            has_standbys: false,
            zookeeper_plaintext: false,
        }
    }
}

/// The ID of a Raft log entry. Of two logs, the one whose last entry is greater in the order of these fields is the newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct LogPosition {
    /// Raft term of the entry.
    pub term: u64,
    /// Id of the leader that appended it.
    pub leader: NodeId,
    /// Its index.
    pub index: u64,
}

impl LogPosition {
    /// Creates a position from its fields.
    #[must_use]
    pub const fn new(term: u64, leader: NodeId, index: u64) -> Self {
        Self { term, leader, index }
    }
}

/// The identity and addresses of a node. Each address is `host:port`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct NodeView {
    /// Node id.
    pub id: NodeId,
    /// Human-readable node name.
    pub name: String,
    /// Client API address.
    pub api: String,
    /// Raft peer address.
    pub peer: String,
    /// Gossip address.
    pub gossip: String,
    /// Address for health probes and metrics.
    pub ops: String,
}

/// The access policy of a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum AccessPolicy {
    /// Any client can read and write all data and acquire any lock. For trusted networks only. Cluster
    /// administration may still require an admin token.
    #[default]
    Open,
}

/// Status of the disk that holds a node's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct DiskView {
    /// Free-space level, which determines the writes that the node accepts.
    pub room: DiskRoom,
    /// Free space in bytes that is available to any process.
    pub free_bytes: u64,
    /// Size of the disk reserve in bytes. The node sets this space aside so that essential operations
    /// continue when the disk is full.
    pub reserve_bytes: u64,
}

/// The free-space level of a node's disk. `ample`: all writes are accepted. `reserve`: writes that add data
/// are rejected. `spent`: the node accepts no more log entries from the leader. `exhausted`: the node exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum DiskRoom {
    /// There is enough free space for all writes.
    Ample,
    /// The node is using its disk reserve. Releases, deletes, expiry and similar operations continue, but
    /// writes that add data are rejected.
    Reserve,
    /// The reserve is almost used up. Deletes of keys wait until compaction has made room.
    Spent,
    /// No log entry fits. The node serves reads and keepalives, and waits for space.
    Exhausted,
}

/// Progress of an incoming snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SnapshotProgress {
    /// Bytes received so far.
    pub bytes_done: u64,
    /// Total size of the snapshot in bytes.
    pub bytes_total: u64,
}

/// Request to bootstrap a single-member cluster on a waiting node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BootstrapRequest {
    /// Id of the node to bootstrap. Read it from that node's `GET /v1/cluster` first.
    pub node_id: NodeId,
    /// Id for the new cluster. If absent, the node generates one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
}

/// The newly bootstrapped cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct BootstrapView {
    /// Cluster id.
    pub cluster_id: String,
    /// Id of the only member.
    pub node_id: NodeId,
    /// Id of the current membership. Pass it as `expected_membership_log_id` in the next membership change.
    pub membership_log_id: String,
}

/// Request to add a waiting node to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AddMemberRequest {
    /// Id of the node to add. Read it from that node's `GET /v1/cluster` first.
    pub id: NodeId,
    /// Human-readable node name.
    pub name: String,
    /// Client API address, as `host:port`.
    pub api: String,
    /// Raft peer address, as `host:port`.
    pub peer: String,
    /// Gossip address, as `host:port`.
    pub gossip: String,
    /// Intended role. A voter joins as a learner and must then be promoted.
    pub role: JoinRole,
    /// The `membership_log_id` that the client last read. The request fails with 412 if the membership has
    /// changed since.
    pub expected_membership_log_id: String,
}

/// The intended role of a new member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum JoinRole {
    /// Joins as a learner, and can be promoted to voter once it has caught up.
    Voter,
    /// Joins as an observer, which never votes.
    Observer,
}

/// Request to promote a learner to voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PromoteRequest {
    /// The `membership_log_id` that the client last read. The request fails with 412 if the membership has
    /// changed since.
    pub expected_membership_log_id: String,
}

/// Request to change the addresses of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SetAddressRequest {
    /// Client API address, as `host:port`.
    pub api: String,
    /// Raft peer address, as `host:port`. The member must be running there.
    pub peer: String,
    /// Gossip address, as `host:port`.
    pub gossip: String,
    /// The `membership_log_id` that the client last read. The request fails with 412 if the membership has
    /// changed since.
    pub expected_membership_log_id: String,
    /// If true, the membership does not change and no leader is needed: only the node that receives the
    /// request starts to connect to the member at `peer`, until that node restarts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
}

/// The cluster membership after a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MembershipView {
    /// Id of the current membership. Pass it as `expected_membership_log_id` in the next membership change.
    pub membership_log_id: String,
    /// All members.
    pub members: Vec<MemberView>,
}

/// The status of a member rebuild.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RebuildView {
    /// Id of the member.
    pub id: NodeId,
    /// True if the member now has the leader's state. If false, the state is still being sent: repeat the
    /// request to get the outcome.
    pub rebuilt: bool,
}

/// Request to transfer leadership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Id of the voter that should become leader. If null, the current leader picks the best candidate.
    pub to: Option<NodeId>,
}

/// The leader after a leadership transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TransferView {
    /// Id of the leader.
    pub leader: NodeId,
    /// Raft term of the leader.
    pub term: u64,
}

/// The cluster level, and the level that each member supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct LevelView {
    /// Level of the cluster, as far as the responding node has applied the Raft log.
    pub level: u32,
    /// All members, learners and observers included.
    pub members: Vec<MemberLevelView>,
}

impl LevelView {
    /// Creates a view from its fields.
    #[must_use]
    pub const fn new(level: u32, members: Vec<MemberLevelView>) -> Self {
        Self { level, members }
    }

    /// Returns the level to which an administrator can raise the cluster now, if that is higher than its level.
    #[must_use]
    pub fn available_level(&self) -> Option<u32> {
        // `None`, for a member that did not respond, is the lowest value.
        let lowest = self.members.iter().map(|member| member.supported_level).min()?;
        lowest.filter(|lowest| self.level < *lowest)
    }
}

/// The version of a member, and the highest cluster level that it supports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct MemberLevelView {
    /// Node id.
    pub id: NodeId,
    /// Human-readable node name.
    pub name: String,
    /// Holdfast version of the member. Absent if the member did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Highest cluster level that the member supports. Absent if the member did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supported_level: Option<u32>,
}

impl MemberLevelView {
    /// Creates a view from its fields.
    #[must_use]
    pub const fn new(
        id: NodeId,
        name: String,
        version: Option<String>,
        supported_level: Option<u32>,
    ) -> Self {
        Self { id, name, version, supported_level }
    }
}

/// Request to raise the cluster level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RaiseLevelRequest {
    /// The new level. Every member must support it, and it cannot be lowered again.
    pub level: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_id_has_one_spelling() {
        assert_eq!(NodeId(0xab).to_string(), "00000000000000ab");
        assert_eq!("00000000000000ab".parse(), Ok(NodeId(0xab)));
        for bad in ["ab", "00000000000000AB", "+0000000000000ab", "00000000000000ag", "000000000000000ab"] {
            assert_eq!(bad.parse::<NodeId>(), Err(InvalidNodeId(bad.to_owned())));
        }
    }

    #[test]
    fn a_transfer_names_a_node_or_null() {
        let any: TransferRequest = serde_json::from_str(r#"{"to":null}"#).unwrap();
        assert_eq!(any, TransferRequest { to: None });
        assert!(serde_json::from_str::<TransferRequest>(r#"{"to":"somebody"}"#).is_err());
    }
}
