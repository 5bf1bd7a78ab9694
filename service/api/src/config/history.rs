//! Version history of config items, diffs and rollbacks.

use serde::{Deserialize, Serialize};

use crate::config::ConfigItem;

/// A page of the versions of one key, newest first. A key that was deleted and recreated has a single
/// history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ConfigHistory {
    /// Config key.
    pub key: String,
    /// Versions on this page.
    pub versions: Vec<ConfigVersion>,
    /// Store revision at which this page was read. A cursor does not pin a revision, so versions that are
    /// compacted between two pages are not returned.
    pub revision: u64,
    /// Pass as `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// A [`ConfigHistory`] with the caller and the message of each version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnotatedHistory {
    /// Config key.
    pub key: String,
    /// Versions on this page.
    pub versions: Vec<AnnotatedVersion>,
    /// Store revision at which this page was read.
    pub revision: u64,
    /// Pass as `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// A [`ConfigVersion`] with its caller and message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnotatedVersion {
    /// The write or deletion.
    #[serde(flatten)]
    pub version: ConfigVersion,
    /// The caller and the message.
    #[serde(flatten)]
    pub note: ChangeNote,
}

/// The caller and the message of a change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ChangeNote {
    /// Subject that made the change, or `admin` for the admin token. Absent if the caller was anonymous or was
    /// not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// Message that the caller gave.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// One entry in the history of a key: a write or a deletion. In JSON, a deletion has `"deleted": true`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(untagged)]
pub enum ConfigVersion {
    /// The item was deleted.
    Deleted(DeletedVersion),
    /// The item was written.
    Written(Box<WrittenVersion>),
}

impl ConfigVersion {
    /// Returns the revision of this entry.
    #[must_use]
    pub const fn mod_revision(&self) -> u64 {
        match self {
            Self::Deleted(deleted) => deleted.mod_revision,
            Self::Written(written) => written.item.mod_revision,
        }
    }

    /// Returns the age of this entry, in milliseconds on the cluster's replicated clock.
    #[must_use]
    pub const fn age_ms(&self) -> u64 {
        match self {
            Self::Deleted(deleted) => deleted.age_ms,
            Self::Written(written) => written.age_ms,
        }
    }
}

/// A history entry that records a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct WrittenVersion {
    /// The item at this version, including its value.
    #[serde(flatten)]
    pub item: ConfigItem,
    /// Time since the write, in milliseconds on the cluster's replicated clock.
    pub age_ms: u64,
}

/// A history entry that records a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "DeletedJson", into = "DeletedJson")]
pub struct DeletedVersion {
    /// Revision of the deletion.
    pub mod_revision: u64,
    /// Time since the deletion, in milliseconds on the cluster's replicated clock.
    pub age_ms: u64,
    /// True if the item was deleted because its session ended.
    pub expired: bool,
}

/// A history entry that records a deletion.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = DeletedVersion))]
struct DeletedJson {
    /// Always true. Distinguishes a deletion from a write.
    deleted: bool,
    /// Revision of the deletion.
    mod_revision: u64,
    /// Time since the deletion, in milliseconds on the cluster's replicated clock.
    age_ms: u64,
    /// True if the item was deleted because its session ended.
    expired: bool,
}

#[cfg(feature = "schema")]
crate::schema::same_schema_as!(DeletedVersion, DeletedJson);

impl From<DeletedVersion> for DeletedJson {
    fn from(version: DeletedVersion) -> Self {
        let DeletedVersion { mod_revision, age_ms, expired } = version;
        Self { deleted: true, mod_revision, age_ms, expired }
    }
}

impl TryFrom<DeletedJson> for DeletedVersion {
    type Error = &'static str;

    fn try_from(json: DeletedJson) -> Result<Self, Self::Error> {
        let DeletedJson { deleted, mod_revision, age_ms, expired } = json;
        if deleted {
            Ok(Self { mod_revision, age_ms, expired })
        } else {
            Err("`deleted` must be true or absent")
        }
    }
}

/// The difference between two versions of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ConfigDiff {
    /// Config key.
    pub key: String,
    /// Revision to compare from.
    pub from: u64,
    /// Revision to compare to.
    pub to: u64,
    /// True if both versions have the same bytes. A missing key is not equal to an empty value.
    pub equal: bool,
    /// Unified diff. Null if either value is not UTF-8 text, or if the values are too large to compare.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub unified: Option<String>,
    /// SHA-256 of the value at `from`, in hex. Null if the key did not exist at that revision.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub from_sha256: Option<String>,
    /// SHA-256 of the value at `to`, in hex. Null if the key did not exist at that revision.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub to_sha256: Option<String>,
}

/// Request to write an earlier value of a key as a new version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// Revision whose value and content type are restored.
    pub to_revision: u64,
}

/// The result of writing a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ConfigWrite {
    /// Config key.
    pub key: String,
    /// Revision at which the item was created.
    pub create_revision: u64,
    /// Revision of this write.
    pub mod_revision: u64,
    /// Version of the item after the write. 1 if the write created the item.
    pub version: u64,
}
