//! Elections: `/v1/namespaces/{ns}/elections`. An election is an exclusive lock, but its name never conflicts
//! with a lock name. Its claims are called candidates, and are created, read and ended like other
//! [claims](crate::claims).

use serde::{Deserialize, Serialize};

use crate::config::value::{Base64, ConflictingValueFields, ValueJson};
use crate::locks::{HolderView, QueuedView};

/// An election, with its leader and waiting candidates. An election that was never used is reported as having
/// no leader, not as missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ElectionView {
    /// Namespace of the election.
    pub namespace: String,
    /// Election name.
    pub name: String,
    /// Current leader of the election. Null if there is none.
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub leader: Option<HolderView>,
    /// Value published by the current leader. Absent until it publishes one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub published: Option<Published>,
    /// Waiting candidates, in the order in which they will become leader.
    pub queue: Vec<QueuedView>,
    /// Fencing token of the most recent leader, or 0 if there has been none.
    pub last_token: u64,
    /// Remaining lock delay in milliseconds: the time until a new leader can be elected after the previous
    /// one was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_remaining_ms: Option<u64>,
}

/// The value published by the leader of an election. It is removed when that leadership ends.
///
/// In JSON, the value is in `value` if it is valid UTF-8 and in `value_base64` otherwise, never in both.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "PublishedJson", into = "PublishedJson")]
pub struct Published {
    /// The value.
    pub value: Vec<u8>,
    /// Media type that the value was published with.
    pub content_type: String,
    /// Revision at which the value was published.
    pub revision: u64,
}

/// The value published by the leader of an election. It is in `value` if it is valid UTF-8 and in
/// `value_base64` otherwise, never in both.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Published))]
struct PublishedJson {
    /// The value, if it is valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// The value in base64, if it is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>, content_encoding = "base64"))]
    value_base64: Option<Base64>,
    /// Media type that the value was published with.
    content_type: String,
    /// Revision at which the value was published.
    revision: u64,
}

#[cfg(feature = "schema")]
crate::schema::same_schema_as!(Published, PublishedJson);

impl From<Published> for PublishedJson {
    fn from(published: Published) -> Self {
        let Published { value, content_type, revision } = published;
        let ValueJson { value, value_base64 } = ValueJson::from(Some(value));
        Self { value, value_base64, content_type, revision }
    }
}

impl TryFrom<PublishedJson> for Published {
    type Error = ConflictingValueFields;

    fn try_from(json: PublishedJson) -> Result<Self, Self::Error> {
        let PublishedJson { value, value_base64, content_type, revision } = json;
        let value = ValueJson { value, value_base64 }.into_bytes()?.unwrap_or_default();
        Ok(Self { value, content_type, revision })
    }
}
