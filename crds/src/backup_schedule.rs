//! `HoldfastBackupSchedule`: recurring backups to a bucket.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::{Retention, S3Location, default_deadline};

/// Recurring backups of a Holdfast cluster to a bucket. Deleting it deletes no backup from the bucket.
#[derive(CustomResource, JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[kube(
    group = "holdfast.dev",
    version = "v1alpha1",
    kind = "HoldfastBackupSchedule",
    plural = "holdfastbackupschedules",
    singular = "holdfastbackupschedule",
    shortname = "hfbs",
    category = "holdfast",
    namespaced,
    cel,
    doc = "Recurring backups of a Holdfast cluster to a bucket. Deleting it deletes no backup from the bucket.",
    status = "HoldfastBackupScheduleStatus",
    derive = "PartialEq",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef"),
    printcolumn(name = "Schedule", type_ = "string", json_path = ".spec.schedule"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Last Success", type_ = "date", json_path = ".status.lastBackup.started"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("size(self.metadata.name) <= 63").message("name must be at most 63 characters, so that it fits in a label")
)]
#[serde(rename_all = "camelCase")]
pub struct HoldfastBackupScheduleSpec {
    /// Name of the HoldfastCluster to back up, in the same namespace.
    #[schemars(length(min = 1, max = 40))]
    pub cluster_ref: String,
    /// Cron expression, such as `0 3 * * *` or `@hourly`. With six fields, the first
    /// is the second. Backups never overlap, and missed times result in one backup.
    #[schemars(length(min = 1, max = 200))]
    pub schedule: String,
    /// IANA time zone of `schedule`, such as `Europe/Paris`. Defaults to UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// If true, no new backup starts. One that has started continues.
    #[serde(default)]
    pub suspend: bool,
    /// Bucket to write to. The backups are put below `<url>/<name of this schedule>/`.
    pub s3: S3Location,
    /// age public keys to encrypt the backups to. If empty, they are not encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 2048), regex(pattern = "^age1[a-z0-9]+$")))]
    pub recipients: Vec<String>,
    /// Allows backups without `recipients` of a cluster that encrypts its data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plaintext: bool,
    /// Retention policy. If unset, no backup is deleted from the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Time limit of each backup Job, in seconds.
    #[serde(default = "default_deadline")]
    #[schemars(range(min = 10, max = 86400))]
    pub deadline_seconds: i32,
}

/// Observed state of the schedule.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("default" = {"observedGeneration": 0}))]
pub struct HoldfastBackupScheduleStatus {
    /// The `metadata.generation` that this status describes. 0 until the first
    /// reconcile, so that Helm and Flux wait for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Next scheduled time. Unset while the schedule is suspended or invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_schedule_time: Option<Time>,
    /// The last successful backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
    /// Conditions of the schedule. `Ready` is False from a failure until the next
    /// success, and its message gives the cause. `Stalled` is added for `InvalidSpec`.
    /// `Encrypted` is True if the backups have recipients. Otherwise its reason is
    /// `Plaintext`, or `PlaintextInherited` for a schedule of an encrypted cluster
    /// that an operator before 0.5.0 has run, and that so needs no `spec.plaintext`.
    ///
    /// Reasons, with the status of `Ready` that goes with each:
    /// - `Scheduled` (True): The last backup succeeded, or none has ended yet.
    /// - `Suspended` (True): `spec.suspend` is set.
    /// - `InvalidSpec` (False): The cron expression, time zone, URL or a recipient is invalid,
    ///   or the cluster encrypts its data, and neither `spec.recipients` nor `spec.plaintext` is set.
    /// - `StoreUnreachable` (False): The object store does not respond, or is failing.
    /// - `StoreRejected` (False): The credentials are missing or wrong, they lack a
    ///   permission, or the bucket does not exist.
    /// - `BackupBlocked` (False): The backup cannot start, for example because the
    ///   cluster or a Secret is missing.
    /// - `BackupFailed` (False): The backup failed for another reason.
    /// - `RetentionFailed` (False): The backup succeeded, but old ones were not deleted.
    #[schemars(length(max = 8))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// A successful backup of a schedule.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    /// URL of the object.
    pub url: String,
    /// SHA-256 of the object.
    pub sha256: String,
    /// Time at which the backup started. It contains every write acknowledged before then.
    pub started: Time,
}
