//! `HoldfastBackup`: a verified backup in a PVC or a bucket.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::backup_store::{Retention, S3Location, SecretRef};

/// A one-time backup of a Holdfast cluster, written to a PVC or a bucket and then verified.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[kube(
    group = "holdfast.dev",
    version = "v1alpha1",
    kind = "HoldfastBackup",
    plural = "holdfastbackups",
    singular = "holdfastbackup",
    shortname = "hfb",
    category = "holdfast",
    namespaced,
    cel,
    doc = "A one-time backup of a Holdfast cluster, written to a PVC or a bucket and then verified.",
    status = "HoldfastBackupStatus",
    derive = "PartialEq",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef"),
    printcolumn(name = "Phase", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Revision", type_ = "integer", json_path = ".status.revision"),
    printcolumn(name = "File", type_ = "string", json_path = ".status.file"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": "self == oldSelf", "message": "spec is immutable; create a new HoldfastBackup"},
    {"rule": "has(self.claimName) != has(self.s3)", "message": "set either claimName or s3"},
    {"rule": "!has(self.retention) || has(self.s3)", "message": "retention requires s3"}
]))]
pub struct HoldfastBackupSpec {
    /// Name of the HoldfastCluster to back up, in the same namespace. Immutable.
    #[schemars(length(min = 1, max = 40))]
    pub cluster_ref: String,
    /// Name of the PVC to write the backup file to, in the same namespace. Immutable.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// Bucket to write to, instead of `claimName`. The backup gets a new name below
    /// the path in `url`. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Location>,
    /// age public keys to encrypt the backup to. If empty, it is not encrypted. Immutable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 2048), regex(pattern = "^age1[a-z0-9]+$")))]
    pub recipients: Vec<String>,
    /// Allows a backup without `recipients` of a cluster that encrypts its data. Immutable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plaintext: bool,
    /// Retention policy for the cluster's backups at the same `s3.url`. If unset,
    /// none is deleted. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Time limit of the backup Job, in seconds. Immutable.
    #[serde(default = "default_deadline")]
    #[schemars(range(min = 10, max = 86400))]
    pub deadline_seconds: i32,
    /// Slot of the member to back up without a quorum: 0 for the pod `NAME-0`. Its
    /// data may lack the newest writes, so use it only if the quorum is lost. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 15))]
    pub stale_slot: Option<i32>,
}

pub(crate) const fn default_deadline() -> i32 {
    3600
}

impl Default for HoldfastBackupSpec {
    fn default() -> Self {
        Self {
            cluster_ref: String::new(),
            claim_name: String::new(),
            s3: None,
            recipients: Vec::new(),
            plaintext: false,
            retention: None,
            deadline_seconds: default_deadline(),
            stale_slot: None,
        }
    }
}

/// Phase of a backup.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupPhase {
    /// Waiting for the cluster, the PVC, another backup to the same PVC, or a pod that is blocked.
    #[default]
    Pending,
    /// The backup is being written.
    Running,
    /// The backup was written and verified.
    Completed,
    /// The backup failed. The conditions give the cause.
    Failed,
}

/// Observed state of the backup.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("default" = {"observedGeneration": 0}))]
pub struct HoldfastBackupStatus {
    /// The `metadata.generation` that this status describes. 0 until the first
    /// reconcile, so that Helm and Flux wait for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Pending` (waiting for the cluster, the PVC, another backup to the same PVC,
    /// or a pod that is blocked), `Running`, `Completed` (written and verified) or
    /// `Failed` (see `conditions`).
    pub phase: BackupPhase,
    /// URL of the object, or name of the file in the volume: `<cluster id>-<revision>`,
    /// with a suffix if it is encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// SHA-256 of the object or the encrypted file. Unset for an unencrypted file,
    /// which a later backup of the same revision replaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// ID of the cluster that was backed up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Store revision that the backup contains.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// Size of the backup file, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// Time at which the backup started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started: Option<Time>,
    /// Time at which the backup completed or failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<Time>,
    /// Conditions of the backup. `Ready` is True once it has completed. If it
    /// fails, `Stalled` is added with the status True and the same reason.
    /// It is also added while a Job or pod is blocked: after 10 seconds, or after
    /// 10 minutes if the cause may clear by itself.
    ///
    /// Reasons, with the phase that goes with each:
    /// - `ClusterNotFound` (Pending): The HoldfastCluster does not exist or is
    ///   being deleted.
    /// - `ClusterHibernating` (Pending): The cluster is hibernating. Unset its
    ///   `spec.hibernate`.
    /// - `ImageUnknown` (Pending): The operator was started without
    ///   `HOLDFAST_IMAGE_REPOSITORY`.
    /// - `ClaimNotFound` (Pending): The PVC does not exist.
    /// - `ClaimBusy` (Pending): Another backup is being written to the same PVC.
    /// - `JobRefused` (Pending): The Job cannot be created. The operator retries.
    /// - any other reason (Pending): The Job's pod cannot be created or started.
    ///   The reason and message are Kubernetes' own, such as `FailedCreate` or
    ///   `Unschedulable`.
    /// - `Running` (Running): A Job is writing the backup.
    /// - `StoreUnreachable` (Running, then Failed): The object store does not
    ///   respond, or is failing. The Job retries four times.
    /// - `StoreRejected` (Running, then Failed): The credentials are missing or
    ///   wrong, they lack a permission, or the bucket does not exist.
    /// - `Completed` (Completed): The backup was written and verified.
    /// - `RetentionFailed` (Completed): The backup was written and verified, but old
    ///   ones were not deleted.
    /// - `PlaintextRefused` (Failed): The cluster encrypts its data, and the backup
    ///   has neither `spec.recipients` nor `spec.plaintext`.
    /// - `JobFailed` (Failed): The Job failed. The message gives the cause.
    /// - `JobGone` (Failed): The Job disappeared without a result, and the deadline
    ///   has passed.
    #[schemars(length(max = 8))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}
