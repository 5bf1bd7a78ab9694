//! Backup locations: a bucket to write to, and the backup that a new cluster starts from.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::KeyRef;

/// A location in Amazon S3 or a compatible object store.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct S3Location {
    /// Bucket and path, as `s3://BUCKET/PATH`. The bucket must exist.
    #[schemars(length(max = 1024), regex(pattern = "^s3://[A-Za-z0-9][A-Za-z0-9._-]*(/.*)?$"))]
    pub url: String,
    /// URL of the object store, such as `https://s3.example.com`. Defaults to Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = "^https?://[^@?# ]+$"))]
    pub endpoint: Option<String>,
    /// Region of the bucket. Defaults to `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[A-Za-z0-9_-]{1,63}$"))]
    pub region: Option<String>,
    /// Secret in the same namespace with the keys `AWS_ACCESS_KEY_ID`,
    /// `AWS_SECRET_ACCESS_KEY` and optionally `AWS_SESSION_TOKEN`. If unset, the Job
    /// uses the identity of its ServiceAccount or of its Kubernetes node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret_ref: Option<SecretRef>,
    /// Key of a Secret in the same namespace with the CA certificates of the
    /// endpoint, in PEM format. Public CAs are trusted without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret_ref: Option<KeyRef>,
}

/// Reference to a Secret in the same namespace.
#[derive(JsonSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// Retention policy for backups in a bucket.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Number of backups to keep. Older ones are deleted from the bucket, but only
    /// after a new one has been verified. Backups of other clusters are never deleted.
    #[schemars(range(min = 1, max = 100_000))]
    pub keep: i32,
}

/// A backup in a PVC or in a bucket, as written by a `HoldfastBackup`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": "has(self.claimName) == has(self.file) && has(self.claimName) != has(self.s3)", "message": "set either claimName and file, or s3"},
    {"rule": "!has(self.s3) || self.s3.url.matches('^s3://[^/]+/.*[^/]$')", "message": "s3.url must name one backup; `holdfast backup list` shows them"}
]))]
pub struct FromBackup {
    /// Name of the PVC that holds the backup, in the same namespace.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// Name of the backup file in the PVC, from `status.file` of the HoldfastBackup,
    /// or of a file from `etcdctl snapshot save`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(regex(pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,252}$"))]
    pub file: String,
    /// Backup in a bucket, instead of `claimName` and `file`. Its `url` is that of
    /// the object, from `status.file` of the HoldfastBackup or `holdfast backup list`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Location>,
    /// Key of a Secret in the same namespace with an age identity file. Required
    /// for an encrypted backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity_secret_ref: Option<KeyRef>,
    /// Expected SHA-256 of the stored backup, from `status.sha256` of the
    /// HoldfastBackup. The restore fails if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[0-9a-fA-F]{64}$"))]
    pub sha256: Option<String>,
    /// Continues a million above the file's revision, for clients that cannot handle
    /// large ones. Use it only if the source's clients stopped before the file was
    /// made, and only once: otherwise fencing tokens can repeat.
    #[serde(default, rename = "move", skip_serializing_if = "std::ops::Not::not")]
    pub is_move: bool,
    /// Makes an independent copy, as for a drill. It replaces no cluster, so the source
    /// can go on. A recovery ignores it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copy: bool,
    /// Checks whose failure does not stop the restore: `primary` if the old cluster still
    /// runs, and `successor` if it has one. The new cluster then retires the one that it
    /// meets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2), inner(regex(pattern = "^(primary|successor)$")))]
    pub ignore: Vec<String>,
    /// Allows the backup of an encrypted cluster to be restored without `spec.encryption`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plaintext: bool,
    /// Seconds for which the new cluster grants no session or lock, so that the leases
    /// of the old one run out. Defaults to the longest lease of the last 30 days, and at
    /// least the cluster's `max-ttl` or else 600; with `move` or `copy`, to 0. The leases of an
    /// etcd snapshot go on only with 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_592_000))]
    pub quiet_seconds: Option<i32>,
}

impl std::fmt::Display for FromBackup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.s3 {
            Some(s3) => f.write_str(&s3.url),
            None => write!(f, "{} from PVC {}", self.file, self.claim_name),
        }
    }
}
