//! The recovery of a `HoldfastCluster` that has lost its quorum for good.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::backup_store::FromBackup;
use crate::config::KeyRef;

/// Consent to a recovery, which can lose writes. `status.recovery` first shows what the
/// operator would do.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct RecoverySpec {
    /// The value of `status.recovery.id`. It confirms only that one recovery, so it may
    /// stay in the spec. Removing it cancels a recovery that has not changed any data.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub confirm: Option<String>,
    /// Seconds for which the new cluster grants no session or lock. Defaults to the
    /// longest lease of the last 30 days, and at least the cluster's `max-ttl`, or
    /// else 30 from a survivor and 600 from a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_592_000))]
    pub quiet_seconds: Option<i32>,
    /// Checks whose failure does not stop the recovery: `primary` if the old cluster still
    /// runs or a member has more writes, and `successor` if the old cluster has one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2), inner(regex(pattern = "^(primary|successor)$")))]
    pub ignore: Vec<String>,
    /// Key of a Secret in the same namespace with the age identity file for an
    /// encrypted backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity_secret_ref: Option<KeyRef>,
    /// The backup to recover from, instead of a survivor or the newest HoldfastBackup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_backup: Option<FromBackup>,
}

/// The recovery that the operator proposes, or the last one that it began. The promotion of a standby is one too.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct RecoveryStatus {
    /// `Proposed`: it waits for `spec.recovery.confirm`. `Stopping`: the old members
    /// are being stopped. `Rebuilding`: their volumes are being prepared. `Starting`: the new
    /// cluster starts. `Completed`: it has started.
    pub phase: RecoveryPhase,
    /// The value for `spec.recovery.confirm`. It changes with the source, and with each outage.
    pub id: String,
    /// ID of the old cluster.
    pub cluster_id: String,
    /// The pod whose data becomes that of the new cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// UID of that pod's PVC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim_uid: Option<String>,
    /// The backup that is used instead, in the form of `spec.recovery.fromBackup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "any_object")]
    pub backup: Option<FromBackup>,
    /// The source, and what the recovery may lose.
    pub message: String,
    /// Whether it is a planned promotion, which keeps sessions and locks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub switchover: bool,
    /// Time at which it was confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started: Option<Time>,
    /// UIDs of the PVCs that are ready for the new cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub prepared: Vec<String>,
}

/// Phase of a recovery.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RecoveryPhase {
    /// It waits for its confirmation.
    #[default]
    Proposed,
    /// The old members are being stopped.
    Stopping,
    /// The volumes are being prepared, each in the pod of its member.
    Rebuilding,
    /// The new cluster starts.
    Starting,
    /// The new cluster has started.
    Completed,
}

impl RecoveryStatus {
    /// Returns whether no member may run.
    #[must_use]
    pub const fn stops_members(&self) -> bool {
        matches!(self.phase, RecoveryPhase::Stopping | RecoveryPhase::Rebuilding)
    }
}

fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"x-kubernetes-preserve-unknown-fields": true})
}
