//! Claims: `/v1/namespaces/{ns}/locks/{name}/claims`. A claim is one request to acquire a lock. In an
//! election, a claim is called a candidate.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::locks::HolderView;

/// The kind of resource that a claim is for: a lock or an election. A lock and an election with the same name
/// are unrelated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum ContestKind {
    /// A lock, held by claims.
    #[default]
    Lock,
    /// An election: an exclusive lock whose claims are called candidates and whose holder is the leader.
    Election,
}

impl ContestKind {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Lock, Self::Election];

    /// Returns the name of the kind, as used in the `Holdfast-Guard` header.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lock => "lock",
            Self::Election => "election",
        }
    }
}

impl fmt::Display for ContestKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The name of a lock or an election. In JSON, it is a `lock` or an `election` field of the enclosing object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum ContestName {
    /// Lock name.
    Lock(String),
    /// Election name.
    Election(String),
}

impl ContestName {
    /// Creates a name of the given kind.
    #[must_use]
    pub fn new(kind: ContestKind, name: impl Into<String>) -> Self {
        match kind {
            ContestKind::Lock => Self::Lock(name.into()),
            ContestKind::Election => Self::Election(name.into()),
        }
    }

    /// Returns whether this names a lock or an election.
    #[must_use]
    pub const fn kind(&self) -> ContestKind {
        match self {
            Self::Lock(_) => ContestKind::Lock,
            Self::Election(_) => ContestKind::Election,
        }
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Lock(name) | Self::Election(name) => name,
        }
    }
}

/// Lock mode: `exclusive` (one holder), `shared` (any number of shared holders) or `permits` (a semaphore).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum ClaimMode {
    /// Only one claim holds the lock at a time.
    #[default]
    Exclusive,
    /// Any number of shared claims can hold the lock together, while no exclusive claim holds it.
    Shared,
    /// The lock is a semaphore, and the claim holds some of its permits.
    Permits,
}

impl ClaimMode {
    /// Returns the mode as it appears in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Exclusive => "exclusive",
            Self::Shared => "shared",
            Self::Permits => "permits",
        }
    }
}

impl fmt::Display for ClaimMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Request to create a claim, or to retry one with the same id.
///
/// Set exactly one of `session` and `ttl_ms`. With `session`, the claim belongs to that session. With
/// `ttl_ms`, the server creates a session for the claim, and that session ends when the claim ends.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ClaimRequest {
    /// Existing session that will own the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// TTL of the session to create for this claim, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Lock mode. Defaults to `exclusive`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<ClaimMode>,
    /// Number of permits to acquire (mode `permits` only). Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u32>,
    /// Semaphore size: the total number of permits (mode `permits` only).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of: Option<u32>,
    /// Maximum time to wait for the grant, in milliseconds. With 0, the request tries once and does not wait.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub wait_ms: u64,
    /// If true, the claim stays queued when `wait_ms` elapses (202). If false, it leaves the queue (408).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_waiting: bool,
    /// Display label of the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// Takes a reference, as `skip_serializing_if` requires.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "the signature that serde asks for")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// The current state of a claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum ClaimView {
    /// The claim holds the lock.
    Held(HeldClaim),
    /// The claim is waiting in the queue.
    Queued(QueuedClaim),
    /// The claim was ended by its owner.
    Released(EndedClaim),
    /// The claim ended without a request from its owner.
    Lost(EndedClaim),
}

impl ClaimView {
    /// Wraps an ended claim as `Released` if its owner ended it, and as `Lost` otherwise.
    #[must_use]
    pub const fn ended(ended: EndedClaim) -> Self {
        if ended.reason.is_voluntary() { Self::Released(ended) } else { Self::Lost(ended) }
    }
}

/// A claim that holds its lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct HeldClaim {
    /// Claim id.
    pub claim: String,
    /// Session that owns the claim.
    pub session: String,
    /// Fencing token of this grant. It is larger than the token of every earlier grant in the store. Send it
    /// with every operation on the resource that the lock protects.
    pub fencing_token: u64,
    /// Store revision that this response reflects.
    pub revision: u64,
    /// Remaining TTL of the session, in milliseconds. Reported only by the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    /// Display label of the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// A claim that is waiting for its lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct QueuedClaim {
    /// Claim id.
    pub claim: String,
    /// Session that owns the claim.
    pub session: String,
    /// Position in the queue. Position 1 is granted next.
    pub position: u64,
    /// Current holders of the lock.
    pub holders: Vec<HolderView>,
    /// Display label of the claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// A claim that has ended. Its id cannot be reused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct EndedClaim {
    /// Claim id.
    pub claim: String,
    /// Reason why the claim ended.
    pub reason: EndReason,
    /// Fencing token that the claim held. Absent if it was never granted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing_token: Option<u64>,
}

/// The reason why a claim ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum EndReason {
    /// The owner released the lock or ended the session.
    Released,
    /// The session expired, or was ended by a restore from backup.
    Expired,
    /// The claim was still queued when the wait for it ended.
    TimedOut,
    /// The owner removed the claim from the queue.
    LeftQueue,
    /// The claim was deleted before the server had received the request that creates it.
    DeletedUnseen,
    /// An administrator force-released the lock.
    Forced,
}

impl EndReason {
    /// All reasons.
    pub const ALL: [Self; 6] =
        [Self::Released, Self::Expired, Self::TimedOut, Self::LeftQueue, Self::DeletedUnseen, Self::Forced];

    /// Returns the reason as it appears in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Released => "released",
            Self::Expired => "expired",
            Self::TimedOut => "timed-out",
            Self::LeftQueue => "left-queue",
            Self::DeletedUnseen => "deleted-unseen",
            Self::Forced => "forced",
        }
    }

    /// Returns whether the owner ended the claim.
    #[must_use]
    pub const fn is_voluntary(self) -> bool {
        match self {
            Self::Released | Self::LeftQueue | Self::DeletedUnseen => true,
            Self::Expired | Self::TimedOut | Self::Forced => false,
        }
    }
}

impl fmt::Display for EndReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Error returned when a string is not a valid [`EndReason`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown claim end reason {0:?}")]
pub struct UnknownEndReason(pub String);

impl FromStr for EndReason {
    type Err = UnknownEndReason;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|reason| reason.as_str() == text)
            .ok_or_else(|| UnknownEndReason(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_round_trips_through_text_and_json() {
        for reason in EndReason::ALL {
            assert_eq!(reason.as_str().parse(), Ok(reason));
            assert_eq!(serde_json::to_string(&reason).unwrap(), format!("\"{reason}\""));
        }
    }

    #[test]
    fn an_ended_claim_is_lost_unless_its_owner_asked_for_the_end() {
        let ended = |reason| EndedClaim { claim: "a".to_owned(), reason, fencing_token: None };
        assert!(matches!(ClaimView::ended(ended(EndReason::LeftQueue)), ClaimView::Released(_)));
        assert!(matches!(ClaimView::ended(ended(EndReason::Expired)), ClaimView::Lost(_)));
    }

    #[test]
    fn an_unknown_field_of_the_body_is_refused() {
        let body = r#"{"session":"s","wait":5}"#;
        let error = serde_json::from_str::<ClaimRequest>(body).unwrap_err();
        assert!(error.to_string().contains("unknown field `wait`"), "{error}");
    }

    #[test]
    fn an_empty_body_has_the_documented_defaults() {
        let request: ClaimRequest = serde_json::from_str("{}").unwrap();
        assert_eq!(request, ClaimRequest::default());
        assert_eq!(request.mode.unwrap_or_default(), ClaimMode::Exclusive);
        assert_eq!(serde_json::to_string(&request).unwrap(), "{}");
    }
}
