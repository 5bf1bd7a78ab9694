//! History retention and erasure: `…/retention` and `/v1/namespaces/{ns}/erase`.

use serde::{Deserialize, Serialize};

/// The retention of the config history that is in effect for a namespace or the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Retention {
    /// Number of newest versions of each existing key that are kept at any age.
    pub versions: u64,
    /// Time for which any other version is kept after it was overwritten or deleted.
    pub age_ms: u64,
    /// Size of the earlier versions above which the oldest are deleted regardless.
    pub bytes: u64,
    /// Whether a compaction by an etcd client deletes the versions that it hides.
    pub etcd_compact_frees: bool,
    /// Whether such a compaction is refused, because `etcd_compact_frees` was never set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub etcd_compact_refused: bool,
    /// Names of the fields that come from the cluster, or for the cluster, from its bootstrap.
    pub inherited: Vec<String>,
    /// For a dry run: number of earlier versions that would be deleted now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_versions: Option<u64>,
    /// For a dry run: size of their keys and values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_bytes: Option<u64>,
}

/// A change of the retention. An absent field stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RetentionChange {
    /// Number of newest versions of each existing key that are kept at any age.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versions: Option<u64>,
    /// Time for which any other version is kept after it was overwritten or deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// Size of the earlier versions above which the oldest are deleted regardless. That of the cluster limits all namespaces
    /// together, and shortens the largest histories first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Whether a compaction by an etcd client deletes the versions that it hides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_compact_frees: Option<bool>,
    /// Changes nothing, and returns the retention that would apply, with what it would delete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The keys whose past values to erase: either `key` or `prefix`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct EraseRequest {
    /// One key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// All keys that start with this text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Confirms an empty prefix, which matches every key of the namespace.
    #[serde(default)]
    pub all: bool,
    /// `next` of the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Changes nothing, and counts what would be erased.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl EraseRequest {
    /// Selects one key.
    #[must_use]
    pub fn key(key: impl Into<String>) -> Self {
        Self { key: Some(key.into()), ..Self::default() }
    }

    /// Selects all keys that start with a prefix.
    #[must_use]
    pub fn prefix(prefix: impl Into<String>) -> Self {
        Self { prefix: Some(prefix.into()), ..Self::default() }
    }
}

/// The result of an erasure.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct EraseResult {
    /// Number of past values that were erased.
    pub erased: u64,
    /// Number of keys that have a current value, which is kept.
    pub existing: u64,
    /// Present if the erasure is not complete: repeat the request with this as `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}
