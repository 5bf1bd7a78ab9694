//! Sessions: `/v1/sessions`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::claims::ContestName;

/// Request to create a session. Omitted fields get the server's defaults.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SessionRequest {
    /// Session TTL in milliseconds, counted from the last keepalive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Display name, shown with the locks that the session holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Arbitrary key-value labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Lock delay in milliseconds: the time for which a lock cannot be granted after this session loses it. A
    /// normal release causes no delay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock_delay_ms: Option<u64>,
}

/// A live session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SessionView {
    /// Session id. Ids are never reused.
    pub id: String,
    /// Session TTL in milliseconds, counted from the last keepalive.
    pub ttl_ms: u64,
    /// Remaining TTL in milliseconds. Reported only by the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    /// Display name, shown with the locks that the session holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Arbitrary key-value labels.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub labels: BTreeMap<String, String>,
    /// Lock delay in milliseconds: the time for which a lock cannot be granted after this session loses it.
    pub lock_delay_ms: u64,
    /// Revision at which the session was created.
    pub create_revision: u64,
    /// Held and queued claims of the session.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub claims: Vec<ClaimRef>,
    /// Number of config items that the session owns.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub keys: u64,
}

/// A claim, as listed in its session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ClaimRef {
    /// Namespace of the lock or election.
    pub namespace: String,
    /// Name of the lock or election.
    #[serde(flatten)]
    pub contest: ContestName,
    /// Claim id.
    pub claim: String,
    /// Whether the claim is held or queued.
    pub state: LiveState,
    /// Fencing token of the grant. Absent while the claim is queued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing_token: Option<u64>,
}

/// The state of a claim that has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum LiveState {
    /// The claim holds the lock.
    Held,
    /// The claim is waiting in the lock's queue.
    Queued,
}

/// Response to a keepalive.
///
/// A holder must count its lease from the time it *sent* the keepalive. `remaining_ms` is informational only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct KeepaliveView {
    /// Session TTL in milliseconds, counted from this keepalive.
    pub ttl_ms: u64,
    /// Remaining TTL on the leader's clock, in milliseconds.
    pub remaining_ms: u64,
    /// Claims of the session. A client can use this list to find and delete claims that it has lost track of.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub claims: Vec<ClaimRef>,
}

/// Request to end the session of another client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ForceEndRequest {
    /// Opens its locks without waiting for its client, who must be known to be dead. It also ends the waits after earlier
    /// forced releases.
    #[serde(default)]
    pub now: bool,
}

/// A session that was ended by force.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ForceEndView {
    /// Time for which its locks wait for its client at most, in milliseconds. Absent with `now`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opens_in_ms: Option<u64>,
}

/// The most sessions of a [`KeepalivesRequest`].
pub const KEEPALIVES_MAX: usize = 256;

/// Request to renew several sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct KeepalivesRequest {
    /// Ids of the sessions.
    #[cfg_attr(feature = "schema", schema(max_items = 256))]
    pub sessions: Vec<String>,
}

/// Response to a keepalive for several sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct KeepalivesView {
    /// The renewed sessions, by id. Any other needs a keepalive of its own, which renews it or gives the reason.
    pub renewed: BTreeMap<String, KeepaliveView>,
}

/// A page of sessions, sorted by id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SessionList {
    /// Sessions on this page.
    pub items: Vec<SessionView>,
    /// Store revision at which this page was read.
    pub revision: u64,
    /// Pass as `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}
