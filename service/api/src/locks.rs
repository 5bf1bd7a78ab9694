//! Locks: `/v1/namespaces/{ns}/locks`.

use serde::{Deserialize, Serialize};

use crate::claims::ClaimMode;

/// Maximum number of waiters shown for each lock in a list. Reading a single lock returns more.
pub const QUEUE_SHOWN_IN_LIST_MAX: usize = 10;

/// A lock, with its holders and waiters. A lock that was never used is reported as free, not as missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LockView {
    /// Namespace of the lock.
    pub namespace: String,
    /// Lock name.
    pub name: String,
    /// Mode in which the lock is held. Absent while it has no holder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<ClaimMode>,
    /// Number of permits currently held (mode `permits` only).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u32>,
    /// Semaphore size: the total number of permits (mode `permits` only).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of: Option<u32>,
    /// Current holders.
    pub holders: Vec<HolderView>,
    /// Waiters, in the order in which they will be granted the lock.
    pub queue: Vec<QueuedView>,
    /// Fencing token of the most recent grant, or 0 if there has been none.
    pub last_token: u64,
    /// Time until the lock can be granted again, in milliseconds, during a lock delay or a hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_remaining_ms: Option<u64>,
}

/// A claim that holds the lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct HolderView {
    /// Claim id.
    pub claim: String,
    /// Session that owns the claim.
    pub session: String,
    /// Display name of the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_name: Option<String>,
    /// Display label of the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Lock mode of the claim.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub mode: ClaimMode,
    /// Number of permits that the claim holds (mode `permits` only).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u32>,
    /// Fencing token of the grant.
    pub fencing_token: u64,
    /// Time since the grant, in milliseconds on the cluster's replicated clock.
    pub held_ms: u64,
}

impl HolderView {
    /// Returns a display name for the holder: the claim's label, else the session's name, else the session
    /// id.
    #[must_use]
    pub fn known_as(&self) -> &str {
        self.label.as_ref().or(self.session_name.as_ref()).unwrap_or(&self.session)
    }
}

/// A claim that is waiting for the lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct QueuedView {
    /// Claim id.
    pub claim: String,
    /// Session that owns the claim.
    pub session: String,
    /// Display label of the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Lock mode of the claim.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required = true))]
    pub mode: ClaimMode,
    /// Number of permits that the claim requested (mode `permits` only).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u32>,
    /// Position in the queue. Position 1 is granted next.
    pub position: u64,
    /// Time spent in the queue, in milliseconds on the cluster's replicated clock.
    pub waiting_ms: u64,
}

/// A page of locks that are in use or were used recently, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LockList {
    /// Locks on this page.
    pub items: Vec<LockView>,
    /// Store revision at which this page was read.
    pub revision: u64,
    /// Pass as `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// A lock or an election of etcd clients. It consists of the keys `<name>/<lease in hex>`, each on that lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct EtcdLockView {
    /// Lock name.
    pub name: String,
    /// Current holder. Absent while an older key under `<name>/` blocks the lock, such as that of the lock
    /// `<name>/other`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<EtcdContenderView>,
    /// The first ten waiters, in the order in which they will acquire the lock.
    pub queue: Vec<EtcdContenderView>,
}

/// A key that holds an etcd lock or waits for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct EtcdContenderView {
    /// The key. Deleting it releases the lock.
    pub key: String,
    /// Session of the key's lease.
    pub session: String,
    /// Revision that created the key. It is the holder's fencing token.
    pub create_revision: u64,
}

/// A page of the locks and elections of etcd clients, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct EtcdLockList {
    /// Locks on this page.
    pub items: Vec<EtcdLockView>,
    /// Store revision at which this page was read.
    pub revision: u64,
    /// Pass as `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// Request to force-release a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ForceReleaseRequest {
    /// Fencing token of the holder to remove, or token of the hold to lift. It ensures that a later holder is never released by mistake.
    pub fencing_token: u64,
    /// Reason for the forced release, recorded in the server log.
    pub reason: String,
    /// Opens the lock without waiting for its holder, who must be known to be dead. It also ends the wait after an earlier
    /// forced release of this token.
    // It is always sent, because a node that does not wait for the holder then refuses the request.
    #[serde(default)]
    pub now: bool,
}

/// The claim that a forced release ended, or whose hold it lifted. For a maintenance hold, both ids are `c-maintenance`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ForceReleaseView {
    /// Id of the claim that held the lock.
    pub claim: String,
    /// Session that owned the claim.
    pub session: String,
    /// Fencing token of the released grant.
    pub fencing_token: u64,
    /// Revision of the release.
    pub revision: u64,
    /// Time after which the lock opens at the latest, in milliseconds. Absent with `now`, and below cluster level 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opens_in_ms: Option<u64>,
}

/// The minimum hold time of a held lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HoldRequest {
    /// The lock is granted to no other claim until this long after its grant, even if it is released or lost.
    pub min_hold_ms: u64,
}
