//! Event stream payloads for `…/watch`, `…/locks/{name}/events`, `…/elections/{name}/events` and
//! `…/sessions/{id}/events`.
//!
//! Streams use server-sent events (`text/event-stream`):
//!
//! ```text
//! id: 1f03a9-812
//! event: change
//! data: {"revision":812,"changes":[{"op":"put","key":"a",…}]}
//! ```
//!
//! | Event | Data |
//! |---|---|
//! | `state` | The current state, sent before any changes |
//! | `change` | All matching changes of one revision |
//! | `progress` | The revision up to which all changes have been delivered |
//! | `error` | A problem document, after which the stream ends |
//!
//! To resume a stream after an event, send that event's `id` in the `Last-Event-ID` header.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

use crate::{
    claims::{ClaimMode, ContestName, EndReason},
    config::ConfigItem,
    config::decimal,
    elections::Published,
    locks::LockView,
    sessions::SessionView,
};

/// The type of a stream event, as given in its `event` field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EventKind {
    /// The state at the start of the stream.
    State,
    /// The changes of one revision.
    Change,
    /// All changes up to a revision have been delivered.
    Progress,
    /// A [`Problem`](crate::Problem). The stream ends after this event.
    Error,
}

impl EventKind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::State, Self::Change, Self::Progress, Self::Error];

    /// Returns the kind as it appears in the `event` field.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Change => "change",
            Self::Progress => "progress",
            Self::Error => "error",
        }
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An event id: a revision within one history of the store. Restoring from a backup starts a new history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId {
    /// Id of the store's history.
    pub history_id: u64,
    /// Revision up to which all changes have been delivered, including this event.
    pub revision: u64,
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{}", self.history_id, self.revision)
    }
}

/// Error returned when a string is not a valid [`EventId`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid event id {0:?}: expected `<history id in hex>-<revision>`")]
pub struct InvalidEventId(pub String);

impl FromStr for EventId {
    type Err = InvalidEventId;

    /// Parses an id. Only the canonical form that `Display` writes is accepted.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (history, revision) = text.split_once('-')?;
            let id =
                Self { history_id: u64::from_str_radix(history, 16).ok()?, revision: decimal(revision)? };
            (id.to_string() == text).then_some(id)
        };
        parse().ok_or_else(|| InvalidEventId(text.to_owned()))
    }
}

impl Serialize for EventId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for EventId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// Data of a `change` event: all changes of one revision that match the stream. Never empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeEvent<C> {
    /// Revision of the changes.
    pub revision: u64,
    /// Matching changes.
    pub changes: Vec<C>,
}

/// Data of a `progress` event: all changes up to this revision have been delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Progress {
    /// Revision up to which all changes have been delivered.
    pub revision: u64,
}

/// A change to a config item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(tag = "op", rename_all = "lowercase")]
pub enum Change {
    /// The item was written. Includes the new value.
    Put(ConfigItem),
    /// The item was deleted.
    Delete(Deletion),
    /// The item was deleted because its session ended.
    Expire(Deletion),
}

impl Change {
    /// Returns the key of the item.
    #[must_use]
    pub fn key(&self) -> &str {
        match self {
            Self::Put(item) => &item.key,
            Self::Delete(deletion) | Self::Expire(deletion) => &deletion.key,
        }
    }

    /// Returns the operation as it appears in the JSON `op` field.
    #[must_use]
    pub const fn op(&self) -> &'static str {
        match self {
            Self::Put(_) => "put",
            Self::Delete(_) => "delete",
            Self::Expire(_) => "expire",
        }
    }
}

/// The deletion of a config item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Deletion {
    /// Config key.
    pub key: String,
    /// Revision of the deletion.
    pub mod_revision: u64,
}

/// Data of a `state` event in a config watch: one batch of the items at a single revision. Changes follow
/// after the last batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct StateEvent {
    /// Revision at which the items were read.
    pub revision: u64,
    /// Items with their values, sorted by key.
    pub items: Vec<ConfigItem>,
    /// True if another batch follows. Only the last batch has an event id.
    pub more: bool,
}

/// A change to a lock or an election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(tag = "op", rename_all = "kebab-case")]
pub enum LockChange {
    /// A claim joined the queue.
    Queued {
        /// Claim id.
        claim: String,
        /// Session that owns the claim.
        session: String,
        /// Lock mode of the claim.
        #[serde(default)]
        #[cfg_attr(feature = "schema", schema(required = true))]
        mode: ClaimMode,
        /// Number of permits that the claim requested (mode `permits` only).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        permits: Option<u32>,
    },
    /// A claim was granted the lock.
    Granted {
        /// Claim id.
        claim: String,
        /// Session that owns the claim.
        session: String,
        /// Lock mode of the claim.
        #[serde(default)]
        #[cfg_attr(feature = "schema", schema(required = true))]
        mode: ClaimMode,
        /// Number of permits that the claim requested (mode `permits` only).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        permits: Option<u32>,
        /// Fencing token of the grant.
        fencing_token: u64,
    },
    /// The leader of the election published a value.
    Proclaimed {
        /// Claim id of the leader.
        claim: String,
        /// Session that owns the claim.
        session: String,
        /// Fencing token of the leader.
        fencing_token: u64,
        /// The published value.
        published: Published,
    },
    /// A claim ended.
    Ended {
        /// Claim id.
        claim: String,
        /// Session that owned the claim. Absent if the server never saw a session for it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        session: Option<String>,
        /// Reason why the claim ended.
        reason: EndReason,
        /// Fencing token that the claim held. Absent if it was never granted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fencing_token: Option<u64>,
    },
}

/// Data of a `state` event for a lock or an election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LockStateEvent {
    /// Revision at which the state was read.
    pub revision: u64,
    /// The lock. An election is represented as a lock.
    pub lock: LockView,
}

/// A change to a session or to one of its claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(tag = "op", rename_all = "kebab-case")]
pub enum SessionChange {
    /// The session was created.
    Created {
        /// Session id.
        session: String,
        /// Session TTL in milliseconds, counted from the last keepalive.
        ttl_ms: u64,
    },
    /// A claim of the session joined a queue.
    Queued {
        /// Namespace of the lock or election.
        namespace: String,
        /// Name of the lock or election.
        #[serde(flatten)]
        contest: ContestName,
        /// Claim id.
        claim: String,
    },
    /// A claim of the session was granted its lock.
    Granted {
        /// Namespace of the lock or election.
        namespace: String,
        /// Name of the lock or election.
        #[serde(flatten)]
        contest: ContestName,
        /// Claim id.
        claim: String,
        /// Fencing token of the grant.
        fencing_token: u64,
    },
    /// A claim of the session ended.
    Ended {
        /// Namespace of the lock or election.
        namespace: String,
        /// Name of the lock or election.
        #[serde(flatten)]
        contest: ContestName,
        /// Claim id.
        claim: String,
        /// Reason why the claim ended.
        reason: EndReason,
        /// Fencing token that the claim held. Absent if it was never granted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fencing_token: Option<u64>,
    },
    /// The session ended. This is the last event of the stream.
    SessionEnded {
        /// Session id.
        session: String,
        /// Reason why the session ended.
        reason: EndReason,
    },
}

/// Data of a `state` event for a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SessionStateEvent {
    /// Revision at which the state was read.
    pub revision: u64,
    /// The session.
    pub session: SessionView,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_id_round_trips_and_has_one_spelling() {
        for id in [
            EventId { history_id: 0, revision: 0 },
            EventId { history_id: 0x1f_03a9, revision: 812 },
            EventId { history_id: u64::MAX, revision: u64::MAX },
        ] {
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        assert_eq!(EventId { history_id: 0x1f_03a9, revision: 812 }.to_string(), "1f03a9-812");
        for bad in [
            "",
            "-",
            "1f",
            "1f-",
            "-812",
            "1F-812",
            "01f-812",
            "+1-812",
            "1f-0812",
            "1f-+812",
            "1f--812",
            "1f-812 ",
            " 1f-812",
            "1g-812",
            "10000000000000000-1",
            "1f-99999999999999999999",
            "1f-812-1",
        ] {
            assert_eq!(bad.parse::<EventId>(), Err(InvalidEventId(bad.to_owned())));
        }
    }

    #[test]
    fn an_event_id_is_text_in_json() {
        let id = EventId { history_id: 0xab, revision: 3 };
        assert_eq!(serde_json::to_string(&id).unwrap(), "\"ab-3\"");
        assert_eq!(serde_json::from_str::<EventId>("\"ab-3\"").unwrap(), id);
        assert!(serde_json::from_str::<EventId>("\"ab-03\"").is_err());
    }

    #[test]
    fn a_change_may_carry_a_binary_value() {
        let json = r#"{"op":"put","key":"a","value_base64":"/wA=","content_type":"x/y","create_revision":1,"mod_revision":1,"version":1}"#;
        let change: Change = serde_json::from_str(json).unwrap();
        assert_eq!((change.key(), change.op()), ("a", "put"));
        assert_eq!(serde_json::to_string(&change).unwrap(), json);
    }
}
