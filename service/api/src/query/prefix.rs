//! Query parameters of the routes that act on all config keys with a prefix.

use serde::{Deserialize, Serialize};

use crate::query::{Consistency, QueryString, flag, non_empty};

/// Query parameters for the history of the keys with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct PrefixHistoryQuery {
    /// Return the revisions that changed a key which starts with this prefix. Defaults to all keys.
    #[serde(default)]
    pub prefix: String,
    /// Maximum number of revisions per page.
    #[serde(default)]
    pub limit: Option<u32>,
    /// The `next_cursor` of the previous page.
    #[serde(default, deserialize_with = "non_empty")]
    pub cursor: Option<String>,
    /// Read consistency: `linearizable` (the default), or `stale` to read the node's local state.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(inline))]
    pub consistency: Option<Consistency>,
    /// Wait until the node has applied this revision, then read its local state.
    #[serde(default)]
    pub min_revision: Option<u64>,
}

/// Query parameters for comparing the keys with a prefix at two revisions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct PrefixDiffQuery {
    /// Compare the keys that start with this prefix. Defaults to all keys.
    #[serde(default)]
    pub prefix: String,
    /// Revision to compare from. It may be later than `to`.
    pub from: u64,
    /// Revision to compare to. Defaults to the current revision, which a cursor then pins.
    #[serde(default)]
    pub to: Option<u64>,
    /// Maximum number of keys per page.
    #[serde(default)]
    pub limit: Option<u32>,
    /// The `next_cursor` of the previous page.
    #[serde(default, deserialize_with = "non_empty")]
    pub cursor: Option<String>,
    /// Read consistency: `linearizable` (the default), or `stale` to read the node's local state.
    #[serde(default)]
    #[cfg_attr(feature = "schema", param(inline))]
    pub consistency: Option<Consistency>,
    /// Wait until the node has applied this revision, then read its local state.
    #[serde(default)]
    pub min_revision: Option<u64>,
}

/// Query parameters for deleting or rolling back the keys with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
pub struct PrefixWriteQuery {
    /// Change the keys that start with this prefix. It is plain text: `app` also matches `apple/x`.
    pub prefix: String,
    /// Confirms an empty prefix, which matches every key of the namespace and is rejected otherwise.
    #[serde(default, deserialize_with = "flag")]
    pub all: bool,
    /// Proceed only if no key with the prefix was written or deleted after this revision.
    #[serde(default)]
    pub unchanged_since: Option<u64>,
    /// Text that the history shows with this change.
    #[serde(default)]
    pub message: Option<String>,
}

impl PrefixHistoryQuery {
    /// Returns the query string with its leading `?`.
    #[must_use]
    pub fn to_query_string(&self) -> String {
        let Self { prefix, limit, cursor, consistency, min_revision } = self;
        let mut query = QueryString::default();
        query.push("prefix", Some(prefix));
        query.push("limit", *limit);
        query.push("cursor", cursor.as_ref());
        query.push("consistency", *consistency);
        query.push("min_revision", *min_revision);
        query.text
    }
}

impl PrefixDiffQuery {
    /// Returns the query string with its leading `?`.
    #[must_use]
    pub fn to_query_string(&self) -> String {
        let Self { prefix, from, to, limit, cursor, consistency, min_revision } = self;
        let mut query = QueryString::default();
        query.push("prefix", Some(prefix));
        query.push("from", Some(*from));
        query.push("to", *to);
        query.push("limit", *limit);
        query.push("cursor", cursor.as_ref());
        query.push("consistency", *consistency);
        query.push("min_revision", *min_revision);
        query.text
    }
}
