//! Lock sets: `/v1/namespaces/{ns}/lock-sets/{claim}`. A lock set acquires several locks of one namespace
//! atomically. Each lock gets its own fencing token.

use serde::{Deserialize, Serialize};

use crate::claims::{ClaimMode, EndedClaim};

/// Request to acquire several locks atomically, or to retry that with the same id.
///
/// A waiting set is queued on each of its locks and holds none of them until it can acquire all of them. The
/// locks can only be released together.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LockSetRequest {
    /// Session that will own the set.
    pub session: String,
    /// Locks to acquire. Each lock may appear only once.
    pub locks: Vec<SetLock>,
    /// Maximum time to wait for the grant, in milliseconds. With 0, the request tries once and does not wait.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub wait_ms: u64,
    /// If true, the set stays queued when `wait_ms` elapses (202). If false, it leaves all queues (408).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_waiting: bool,
    /// Display label of the set's claims.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// Takes a reference, as `skip_serializing_if` requires.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "the signature that serde asks for")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// One lock in a lock set request.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SetLock {
    /// Lock name.
    pub name: String,
    /// Lock mode. Defaults to `exclusive`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<ClaimMode>,
    /// Number of permits to acquire (mode `permits` only). Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u32>,
    /// Semaphore size: the total number of permits (mode `permits` only).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of: Option<u32>,
}

/// The current state of a lock set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum LockSetView {
    /// The set holds all of its locks.
    Held(HeldSet),
    /// The set is waiting in the queue of each of its locks.
    Queued(QueuedSet),
    /// The set was ended by its owner.
    Released(EndedClaim),
    /// The set ended without a request from its owner.
    Lost(EndedClaim),
}

impl LockSetView {
    /// Wraps an ended set as `Released` if its owner ended it, and as `Lost` otherwise.
    #[must_use]
    pub const fn ended(ended: EndedClaim) -> Self {
        if ended.reason.is_voluntary() { Self::Released(ended) } else { Self::Lost(ended) }
    }
}

/// A lock set that holds all of its locks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct HeldSet {
    /// Claim id of the set.
    pub claim: String,
    /// Session that owns the set.
    pub session: String,
    /// Locks of the set with their fencing tokens, sorted by name.
    pub locks: Vec<HeldLock>,
    /// Revision of the last grant in the set.
    pub revision: u64,
    /// Remaining TTL of the session, in milliseconds. Reported only by the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    /// Display label of the set's claims.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// A lock held by a lock set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct HeldLock {
    /// Lock name.
    pub name: String,
    /// Fencing token of the grant.
    pub fencing_token: u64,
}

/// A lock set that is waiting for its locks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct QueuedSet {
    /// Claim id of the set.
    pub claim: String,
    /// Session that owns the set.
    pub session: String,
    /// Locks of the set with its position in each queue, sorted by name.
    pub locks: Vec<QueuedLock>,
    /// Display label of the set's claims.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// A lock that a lock set is waiting for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct QueuedLock {
    /// Lock name.
    pub name: String,
    /// Position of the set in this lock's queue. The set is granted when it is first in every queue and all
    /// of its locks are available.
    pub position: u64,
}
