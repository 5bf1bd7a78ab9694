//! The operating state of a cluster: `/v1/cluster/state` and `/v1/cluster/revision`.

use serde::{Deserialize, Serialize};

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
}

open_enum! {
    /// A change of the operating state.
    OperatingChange {
        /// Freeze the cluster, so that a standby can take over.
        Retire = "retire",
        /// End a retirement. If a standby was promoted, two clusters then grant the same locks.
        Resume = "resume",
        /// End the quiet period. A holder from before the restore may still be working.
        EndQuietPeriod = "end-quiet-period",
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
}

impl OperatingRequest {
    /// Creates a request from its fields.
    #[must_use]
    pub const fn new(cluster_id: String, change: OperatingChange) -> Self {
        Self { cluster_id, change }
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
