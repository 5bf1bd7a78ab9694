//! The operating state of a cluster, and its standbys: `/v1/cluster/state`, `/v1/cluster/revision` and `/v1/cluster/log`.

use serde::{Deserialize, Serialize};

use crate::cluster::NodeId;
use crate::open_enum::open_enum;

/// Whether a cluster is retired, or still waits for the leases of the cluster that it replaces.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct OperatingView {
    /// Whether the cluster serves only stale reads, backups and its standbys.
    pub retired: bool,
    /// Rest of the quiet period, in which no session is created. 0 if there is none.
    pub quiet_remaining_ms: u64,
    /// Limit of a new session's TTL plus lock delay. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_ttl_ms: Option<u64>,
}

open_enum! {
    /// A change of the operating state.
    OperatingChange {
        /// Freeze the cluster, so that a standby can take over.
        Retire = "retire",
        /// End a retirement. A cluster that has a successor rejects it.
        Resume = "resume",
        /// End the quiet period. A holder from before the restore may still be working.
        EndQuietPeriod = "end-quiet-period",
        /// Set the limit of TTLs to `max_ttl_ms`, or remove it without that field.
        LimitTtl = "limit-ttl",
    }
}

/// A request to change the operating state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OperatingRequest {
    /// Id of the cluster. Any other one rejects the request, so that a moved DNS name cannot retire the successor.
    pub cluster_id: String,
    /// The change.
    pub change: OperatingChange,
    /// For `limit-ttl`, the limit of a new session's TTL plus lock delay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(minimum = 1_000, maximum = 2_592_000_000_u64))]
    pub max_ttl_ms: Option<u64>,
}

impl OperatingRequest {
    /// Creates a request from its fields.
    #[must_use]
    pub const fn new(cluster_id: String, change: OperatingChange) -> Self {
        Self { cluster_id, change, max_ttl_ms: None }
    }
}

/// A request to raise the revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RaiseRevisionRequest {
    /// Id of the cluster. Any other one rejects the request.
    pub cluster_id: String,
    /// All later revisions and fencing tokens are above this one.
    #[cfg_attr(feature = "schema", schema(maximum = 8_000_000_000_000_000_u64))]
    pub revision: u64,
}

impl RaiseRevisionRequest {
    /// Creates a request from its fields.
    #[must_use]
    pub const fn new(cluster_id: String, revision: u64) -> Self {
        Self { cluster_id, revision }
    }
}

/// The progress of a standby.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct StandbyView {
    /// The standby has every write that its primary acknowledged before this time, in RFC 3339 and by the standby's
    /// clock. Absent until it has caught up once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_as_of: Option<String>,
    /// Time since then. Without that time, it counts from the start of a new standby, and from 1970 if the standby
    /// started with data of an unknown age.
    pub lag_ms: u64,
    /// Why it does not follow: `unreachable`, `denied`, `no-quorum`, `other-cluster`, `diverged`,
    /// `level-unsupported`, `encryption-key-missing`, `invalid-response`, `disk-full`, `state-differs`, `replaced`, `port-in-use`,
    /// `access-mode` or `loading`.
    /// Absent while it follows. Later versions may add causes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Human-readable description of the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// Query parameters of a standby.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LogQuery {
    /// Node id of the standby.
    #[cfg_attr(feature = "schema", param(value_type = String, example = "000000000000002a"))]
    pub standby: NodeId,
    /// ID of its last entry, as `TERM-LEADER-INDEX`.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(required = true, value_type = String, example = "1-000000000000002a-1"))]
    pub after: Option<String>,
}
