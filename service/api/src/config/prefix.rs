//! The history and the diff of all keys with a prefix.

use serde::{Deserialize, Serialize};

use crate::config::{ChangeNote, ConfigItem};

/// A page of the revisions that changed keys with a prefix, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct PrefixHistory {
    /// Key prefix.
    pub prefix: String,
    /// Revisions on this page. It can be empty even if more pages follow.
    pub revisions: Vec<PrefixRevision>,
    /// Store revision at which this page was read.
    pub revision: u64,
    /// Pass as `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// The changes of one revision to the keys with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct PrefixRevision {
    /// Revision of the changes.
    pub revision: u64,
    /// Time since the changes, in milliseconds on the cluster's replicated clock.
    pub age_ms: u64,
    /// Number of keys that were created.
    pub created: u64,
    /// Number of existing keys that were written.
    pub updated: u64,
    /// Number of keys that were deleted or expired.
    pub deleted: u64,
    /// One of the changed keys: the first that the revision records.
    pub first_key: String,
    /// The caller and the message.
    #[serde(flatten)]
    pub note: ChangeNote,
}

/// A page of the keys with a prefix that differ between two revisions, sorted by key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct PrefixDiff {
    /// Key prefix.
    pub prefix: String,
    /// Revision to compare from.
    pub from: u64,
    /// Revision to compare to. It is the same on all pages.
    pub to: u64,
    /// Keys on this page. It can be empty even if more pages follow.
    pub changes: Vec<KeyChange>,
    /// Pass as `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// A key whose value or media type differs between two revisions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct KeyChange {
    /// Config key.
    pub key: String,
    /// The item at the revision `from`. Absent if the key did not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<ConfigItem>,
    /// The item at the revision `to`. Absent if the key did not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<ConfigItem>,
}
