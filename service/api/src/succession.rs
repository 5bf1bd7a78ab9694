//! The replacement of one cluster by another: `/v1/cluster/succession`, `switchover`, `join` and `replaced`.

use serde::{Deserialize, Serialize};

use crate::cluster::NodeId;
use crate::open_enum::open_enum;

/// A cluster that was replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct PredecessorView {
    /// Its id.
    pub cluster_id: String,
    /// Whether it was replaced by plan, so that its sessions went on and no write was lost.
    pub kept_sessions: bool,
    /// Whether it was replaced by a restore or a recovery.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restored: bool,
    /// Whether the responding node knows that it is retired: it has a successor, or has confirmed that since the node's start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
}

/// The cluster that replaces another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SuccessorView {
    /// Its id.
    pub cluster_id: String,
    /// Id of its first node.
    pub node_id: NodeId,
    /// API address of that node, as `host:port`. Absent if it was not known at the handover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// Whether that node is a standby that has yet to report its takeover.
    pub waiting: bool,
    /// Whether it has taken over by force, and so may lack writes of the old cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forced: bool,
}

impl SuccessorView {
    /// Creates a successor that is not waiting, and has no address.
    #[must_use]
    pub const fn new(cluster_id: String, node_id: NodeId) -> Self {
        Self { cluster_id, node_id, api: None, waiting: false, forced: false }
    }
}

/// A cluster with its predecessors and its successor, and what the responding node offers its clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SuccessionView {
    /// Id of the cluster.
    pub cluster_id: String,
    /// The clusters that it has replaced, the newest first.
    pub predecessors: Vec<PredecessorView>,
    /// The cluster that replaces it. With one, it never serves again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<SuccessorView>,
    /// Whether the node is a standby of the cluster, and not a member.
    pub standby: bool,
    /// Whether the node is carrying out a switch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub switching: bool,
    /// The node's `--access` mode.
    pub access: String,
    /// SHA-256 of each CA that the node accepts for client certificates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub client_cas: Vec<String>,
    /// The namespace of the node's etcd API, if it has that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_namespace: Option<String>,
    /// The namespace of the node's ZooKeeper API, if it has that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper_namespace: Option<String>,
}

/// A successor's notice to all addresses at which a cluster that it has replaced may run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ReplacedNotice {
    /// Id of the replaced cluster.
    pub cluster_id: String,
    /// Without a handover: the other successors of that cluster are replaced too, if their first revision is below this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outranked_below: Option<u64>,
    /// The sender.
    pub successor: SuccessorView,
    /// The secret whose digest a standby has left with that cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

impl ReplacedNotice {
    /// Creates a notice for only that cluster, without a secret.
    #[must_use]
    pub const fn new(cluster_id: String, successor: SuccessorView) -> Self {
        Self { cluster_id, outranked_below: None, successor, secret: None }
    }
}

/// The response to a successor's notice.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ReplacedView {
    /// Whether the notice is for the responding cluster, which is retired for good.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
    /// The id of the responding cluster, if it is replaced but does not accept the secret. It needs a handover with a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs_handover: Option<String>,
    /// The API address of the successor that it has named, as `host:port`. That needs the notice too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor_api: Option<String>,
    /// Whether the responding cluster has replaced the same one, and has a higher first revision than the sender.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outranks: bool,
    /// If the responding cluster has served until lately, the time after which all of its leases have run out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leases_end_in_ms: Option<u64>,
    /// Otherwise, the same for the leases that it may have granted before the node's start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_leases_end_in_ms: Option<u64>,
    /// The longest lease in the record of the replaced cluster. A standby and a member without a leader give it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longest_lease_ms: Option<u64>,
}

/// A request to name the successor of a cluster. Standbys send it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HandoverRequest {
    /// Id of the old cluster. Any other one rejects the request.
    pub cluster_id: String,
    /// The successor.
    pub successor: SuccessorView,
    /// Whether to retire the cluster if it is active, which needs the role `admin`.
    #[serde(default)]
    pub retire: bool,
    /// The revision that the cluster must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Only check the rights and the quorum.
    #[serde(default)]
    pub dry_run: bool,
}

impl HandoverRequest {
    /// Creates the request for a cluster that is retired.
    #[must_use]
    pub const fn new(cluster_id: String, successor: SuccessorView) -> Self {
        Self { cluster_id, successor, retire: false, revision: None, dry_run: false }
    }
}

open_enum! {
    /// A check before a switch that an administrator can override.
    SwitchCheck {
        /// The standby protects the data at least as well as the primary does, and accepts its clients' certificates.
        Access = "access",
        /// The standby has the primary's etcd and ZooKeeper APIs.
        Apis = "apis",
        /// Before a forced switch: the primary no longer serves.
        Primary = "primary",
        /// Before a forced switch: no other standby has more of the primary's writes.
        Newest = "newest",
        /// Before a forced switch: the successor is known to have the right to retire the primary when that returns.
        Rights = "rights",
    }
}

/// A request that a standby take over from its primary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SwitchoverRequest {
    /// Id of the cluster to replace. A node that neither follows it nor has replaced it rejects the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// An admin token of the primary, for a standby whose own token lacks that role. The node keeps it until it stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary_token: Option<String>,
    /// Take over without the primary. The latest writes can be lost, and all sessions end.
    #[serde(default)]
    pub force: bool,
    /// Only run the checks.
    #[serde(default)]
    pub dry_run: bool,
    /// Checks whose failure does not stop the switch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignore: Vec<SwitchCheck>,
    /// With `force`, the length of the quiet period. The default covers the longest lease of the last 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(maximum = 2_592_000_000_u64))]
    pub quiet_ms: Option<u64>,
    /// With `force`, a lower bound for new revisions and fencing tokens. The default comes from the clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(maximum = 8_000_000_000_000_000_u64))]
    pub min_revision: Option<u64>,
}

/// The result of a switch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct SwitchoverView {
    /// Human-readable results of the checks. Empty if the node had taken over before the request.
    pub checks: Vec<String>,
    /// The cluster that is replaced.
    pub predecessor: PredecessorView,
    /// Id of the new cluster. Absent after a dry run on a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// With `force`, the last revision of the old cluster that the standby has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_revision: Option<u64>,
    /// With `force`, the time before which the standby has every acknowledged write, in RFC 3339. Absent if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_as_of: Option<String>,
    /// The time for which the new cluster grants no session or lock.
    pub quiet_ms: u64,
}

/// A request that a standby stop following, and wait to be added as a member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct JoinRequest {
    /// Id of the cluster that will add it. The standby must be following that one.
    pub cluster_id: String,
    /// The API address of a member, as `host:port`, in case the standby does not know one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// A token for that member, in place of the standby's own. The standby then trusts the CA of its own certificate there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

impl JoinRequest {
    /// Creates a request from its fields.
    #[must_use]
    pub const fn new(cluster_id: String) -> Self {
        Self { cluster_id, api: None, token: None }
    }
}
