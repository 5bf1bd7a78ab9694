//! Error codes, and the problem document (RFC 9457) that carries them in an error response.
//!
//! Each code has a fixed HTTP status, and the status determines whether the request was applied. A request
//! that fails with a 4xx (including 429), 503 or 507 changed nothing. A request that fails with 504 may have
//! been applied.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use crate::{
    access::{QuotaView, Right},
    claims::{ContestName, EndReason},
    config::SchemaViolation,
    locks::HolderView,
    watch::EventId,
};

/// Identifies why a request was rejected or failed. Clients match on this list exhaustively, so every code is
/// documented in the API reference.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    VariantArray,
    IntoStaticStr,
)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[strum(const_into_str, serialize_all = "kebab-case")]
pub enum ErrorCode {
    /// The request body is not valid JSON.
    InvalidJson,
    /// A body field or query parameter is unknown, missing or malformed. `pointer` identifies a body field.
    InvalidField,
    /// A name or id violates the naming rules.
    InvalidName,
    /// A request header is malformed.
    InvalidHeader,
    /// The requested revision is higher than the current revision.
    FutureRevision,
    /// The request has no valid credentials.
    Unauthenticated,
    /// The caller is not permitted to perform this operation, or it would exceed a quota.
    Forbidden,
    /// The namespace does not exist.
    NamespaceNotFound,
    /// The session does not exist, and there is no record of an ended session with this id.
    SessionNotFound,
    /// The claim does not exist, and there is no record of an ended claim with this id.
    ClaimNotFound,
    /// The config key does not exist at the requested revision, or the policy record does not exist.
    KeyNotFound,
    /// The node is not a member of the cluster.
    MemberNotFound,
    /// No route matches the request path.
    RouteNotFound,
    /// The route does not support this HTTP method.
    MethodNotAllowed,
    /// The lock was not acquired within `wait_ms`, and the claim has ended.
    WaitTimeout,
    /// A session with this id already exists with different settings.
    SessionExists,
    /// A claim with this id already exists with different parameters.
    ClaimConflict,
    /// The lock is not available. `holders` lists the current holders.
    LockHeld,
    /// The lock is in use in an incompatible mode, or as a semaphore of a different size.
    LockModeConflict,
    /// Queueing the claim would cause a deadlock.
    WouldDeadlock,
    /// The namespace still has keys, releases, claims, holds or active lock delays, or is the default namespace.
    NamespaceNotEmpty,
    /// An earlier request with this idempotency key is still in progress.
    IdempotencyInFlight,
    /// The node already belongs to a cluster.
    AlreadyBootstrapped,
    /// Another membership change is in progress.
    ChangeInFlight,
    /// The member is too far behind or unreachable, so it cannot become a voter or the leader yet.
    NotCaughtUp,
    /// The membership change would leave the cluster without a quorum.
    WouldLoseQuorum,
    /// The last voter cannot be removed.
    LastVoter,
    /// The claim has ended. Claim ids cannot be reused.
    ClaimEnded,
    /// The session has ended. Session ids cannot be reused.
    SessionExpired,
    /// The requested revision has been compacted.
    RevisionCompacted,
    /// The watch cannot resume because the store was restored from a backup.
    HistoryChanged,
    /// An `If-Match` or `If-None-Match` precondition failed. `revision` is the key's `mod_revision`.
    RevisionMismatch,
    /// The fencing token in `Holdfast-Guard` does not belong to a current holder of the lock.
    StaleToken,
    /// The fencing token in a force-release request does not belong to a current holder.
    TokenMismatch,
    /// The current membership differs from the one the request expects.
    MembershipChanged,
    /// The request body, or the result of a transaction, exceeds its size limit.
    TooLarge,
    /// The route does not accept the request's `Content-Type`.
    UnsupportedMediaType,
    /// A number is outside its allowed range.
    OutOfRange,
    /// The idempotency key was already used for a different request.
    IdempotencyKeyReused,
    /// The lock's queue is full.
    QueueFull,
    /// An admission limit of the node, or a limit of the store, has been reached.
    Overloaded,
    /// The cluster has no leader, or this node cannot reach it.
    NoLeader,
    /// The node is shutting down or out of service.
    ShuttingDown,
    /// The node has not been bootstrapped or added to a cluster yet.
    NotBootstrapped,
    /// The node did not reach `min_revision` in time.
    RevisionNotReached,
    /// The request may or may not have been applied.
    OutcomeUnknown,
    /// Free disk space has dropped to the disk reserve, so writes that add data are rejected.
    DiskReserve,
}

impl ErrorCode {
    /// All codes, sorted by HTTP status.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("same length");

    /// Returns the code as it appears in JSON, such as `lock-held`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// Returns the HTTP status that is always sent with this code.
    #[must_use]
    pub const fn status(self) -> u16 {
        match self {
            Self::InvalidJson
            | Self::InvalidField
            | Self::InvalidName
            | Self::InvalidHeader
            | Self::FutureRevision => 400,
            Self::Unauthenticated => 401,
            Self::Forbidden => 403,
            Self::NamespaceNotFound
            | Self::SessionNotFound
            | Self::ClaimNotFound
            | Self::KeyNotFound
            | Self::MemberNotFound
            | Self::RouteNotFound => 404,
            Self::MethodNotAllowed => 405,
            Self::WaitTimeout => 408,
            Self::SessionExists
            | Self::ClaimConflict
            | Self::LockHeld
            | Self::LockModeConflict
            | Self::WouldDeadlock
            | Self::NamespaceNotEmpty
            | Self::IdempotencyInFlight
            | Self::AlreadyBootstrapped
            | Self::ChangeInFlight
            | Self::NotCaughtUp
            | Self::WouldLoseQuorum
            | Self::LastVoter => 409,
            Self::ClaimEnded | Self::SessionExpired | Self::RevisionCompacted | Self::HistoryChanged => 410,
            Self::RevisionMismatch | Self::StaleToken | Self::TokenMismatch | Self::MembershipChanged => 412,
            Self::TooLarge => 413,
            Self::UnsupportedMediaType => 415,
            Self::OutOfRange | Self::IdempotencyKeyReused => 422,
            Self::QueueFull | Self::Overloaded => 429,
            Self::NoLeader | Self::ShuttingDown | Self::NotBootstrapped | Self::RevisionNotReached => 503,
            Self::OutcomeUnknown => 504,
            Self::DiskReserve => 507,
        }
    }

    /// Returns a short human-readable summary, which is the same for every occurrence of the code.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::InvalidJson => "Invalid JSON body",
            Self::InvalidField => "Invalid field",
            Self::InvalidName => "Invalid name",
            Self::InvalidHeader => "Invalid header",
            Self::FutureRevision => "Revision does not exist yet",
            Self::Unauthenticated => "Missing or invalid credentials",
            Self::Forbidden => "Permission denied",
            Self::NamespaceNotFound => "Namespace not found",
            Self::SessionNotFound => "Session not found",
            Self::ClaimNotFound => "Claim not found",
            Self::KeyNotFound => "Key not found",
            Self::MemberNotFound => "Member not found",
            Self::RouteNotFound => "Route not found",
            Self::MethodNotAllowed => "Method not allowed",
            Self::WaitTimeout => "Timed out waiting for the lock",
            Self::SessionExists => "Session id already in use",
            Self::ClaimConflict => "Claim id already in use",
            Self::LockHeld => "Lock is held",
            Self::LockModeConflict => "Lock is in use in a different mode",
            Self::WouldDeadlock => "Claim would deadlock",
            Self::NamespaceNotEmpty => "Namespace is not empty",
            Self::IdempotencyInFlight => "Request with this idempotency key still in progress",
            Self::AlreadyBootstrapped => "Node already belongs to a cluster",
            Self::ChangeInFlight => "Membership change in progress",
            Self::NotCaughtUp => "Member has not caught up",
            Self::WouldLoseQuorum => "Change would lose quorum",
            Self::LastVoter => "Cannot remove the last voter",
            Self::ClaimEnded => "Claim has ended",
            Self::SessionExpired => "Session has ended",
            Self::RevisionCompacted => "Revision has been compacted",
            Self::HistoryChanged => "History replaced by a restore",
            Self::TooLarge => "Request too large",
            Self::RevisionMismatch => "Revision mismatch",
            Self::StaleToken => "Stale fencing token",
            Self::TokenMismatch => "Fencing token mismatch",
            Self::MembershipChanged => "Membership has changed",
            Self::UnsupportedMediaType => "Unsupported media type",
            Self::OutOfRange => "Value out of range",
            Self::IdempotencyKeyReused => "Idempotency key used for a different request",
            Self::QueueFull => "Lock queue is full",
            Self::Overloaded => "Node is overloaded",
            Self::NoLeader => "No leader",
            Self::ShuttingDown => "Node is shutting down",
            Self::NotBootstrapped => "Node is not in a cluster yet",
            Self::RevisionNotReached => "Timed out waiting for the revision",
            Self::OutcomeUnknown => "Outcome unknown",
            Self::DiskReserve => "Insufficient disk space",
        }
    }

    /// Returns whether a request that failed with this code was applied.
    ///
    /// The result is [`Applied::Unknown`] for status 504 and [`Applied::No`] for all others.
    #[must_use]
    pub const fn applied(self) -> Applied {
        match self.status() {
            504 => Applied::Unknown,
            _ => Applied::No,
        }
    }

    /// Returns whether retrying the identical request later may succeed.
    ///
    /// `outcome-unknown` is retryable only if the request is idempotent; see [`Problem::with_replayable`].
    #[must_use]
    pub const fn default_retryable(self) -> bool {
        match self {
            // Transient conditions of the node or the cluster.
            Self::QueueFull
            | Self::Overloaded
            | Self::NoLeader
            | Self::ShuttingDown
            | Self::NotBootstrapped
            | Self::RevisionNotReached => true,
            // Transient conditions of the requested resource. A rejected request leaves no record, so its id
            // stays usable.
            Self::LockHeld
            | Self::LockModeConflict
            | Self::IdempotencyInFlight
            | Self::ChangeInFlight
            | Self::NotCaughtUp => true,
            // The request itself has to change.
            Self::InvalidJson
            | Self::InvalidField
            | Self::InvalidName
            | Self::InvalidHeader
            | Self::FutureRevision
            | Self::Unauthenticated
            | Self::Forbidden
            | Self::RouteNotFound
            | Self::MethodNotAllowed
            | Self::TooLarge
            | Self::UnsupportedMediaType
            | Self::OutOfRange
            | Self::IdempotencyKeyReused => false,
            // The caller has to decide what to do next.
            Self::NamespaceNotFound
            | Self::SessionNotFound
            | Self::ClaimNotFound
            | Self::KeyNotFound
            | Self::MemberNotFound
            | Self::SessionExists
            | Self::ClaimConflict
            | Self::WouldDeadlock
            | Self::NamespaceNotEmpty
            | Self::AlreadyBootstrapped
            | Self::WouldLoseQuorum
            | Self::LastVoter
            | Self::RevisionMismatch
            | Self::StaleToken
            | Self::TokenMismatch
            | Self::MembershipChanged
            | Self::DiskReserve => false,
            // An ended id or a compacted revision never comes back.
            Self::WaitTimeout
            | Self::ClaimEnded
            | Self::SessionExpired
            | Self::RevisionCompacted
            | Self::HistoryChanged => false,
            // Depends on whether the request is idempotent.
            Self::OutcomeUnknown => false,
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Error returned when parsing a string that is not a known [`ErrorCode`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown error code {0:?}")]
pub struct UnknownErrorCode(pub String);

impl FromStr for ErrorCode {
    type Err = UnknownErrorCode;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|code| code.as_str() == text)
            .ok_or_else(|| UnknownErrorCode(text.to_owned()))
    }
}

/// Whether the request was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Applied {
    /// The request was definitely not applied.
    No,
    /// The request was definitely applied.
    Yes,
    /// The request may or may not have been applied.
    Unknown,
}

/// The body of an error response: a problem document (RFC 9457, media type `application/problem+json`).
///
/// `type`, `title` and `status` are determined by `code`. Most optional fields are specific to the codes
/// named in their descriptions, and are omitted from the JSON otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[must_use]
pub struct Problem {
    #[serde(rename = "type")]
    type_uri: String,
    title: String,
    status: u16,
    /// Human-readable explanation of this occurrence. The wording may change; match on `code` instead.
    pub detail: String,
    #[cfg_attr(feature = "schema", schema(value_type = ErrorCode))]
    code: WireCode,
    /// For a code that has several causes: which one it is, such as `release-exists`. Later versions may add causes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Whether the request was applied.
    pub applied: Applied,
    /// Whether retrying the identical request may succeed.
    pub retryable: bool,
    /// For `invalid-field` and other validation errors: JSON pointer (RFC 6901) to the invalid body field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pointer: Option<String>,
    /// For status 429 and 503: time to wait before retrying, in milliseconds. `Retry-After` has the same
    /// value rounded up to seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// For `outcome-unknown`: whether retrying the identical request is safe and returns the actual result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replayable: Option<bool>,
    /// For `lock-held`: the current holders of the lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holders: Option<Vec<HolderView>>,
    /// For `lock-held` during a lock delay or a hold: the time until both have ended, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_remaining_ms: Option<u64>,
    /// For `lock-held` and `wait-timeout`: the hold that closes the lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Box<crate::holds::HoldView>>,
    /// For `would-deadlock`: the waits that would form the cycle, starting with the rejected claim's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stuck: Option<Vec<StuckView>>,
    /// For `claim-ended` and `session-expired`: why the claim or session ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<EndReason>,
    /// For `claim-ended`: the claim's fencing token, if it was ever granted. For `stale-token`: the fencing
    /// token of a current holder, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing_token: Option<u64>,
    /// For `revision-mismatch`: the key's `mod_revision`, or 0 if the key does not exist, or the revision of
    /// a change to the prefix. For `revision-compacted`: the oldest revision that can be read or watched from. For `future-revision` and
    /// `revision-not-reached`: the current revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// For an error that ends a watch: the id of the last delivered event. Send it as `Last-Event-ID` to
    /// resume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resume: Option<EventId>,
    /// For `membership-changed`: the log id of the current membership.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub membership_log_id: Option<String>,
    /// For `unsupported-media-type`: a corrected `curl` command for the same request. For `forbidden`: the
    /// command or the Kubernetes manifest that would allow the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// For `forbidden`: the right that the caller lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<Box<Right>>,
    /// For `forbidden`: the quota that the request would exceed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<Box<QuotaView>>,
    /// For `invalid-field`: the mistake in a config value that does not fit the schema of its prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub violation: Option<Box<SchemaViolation>>,
    /// The request id, for finding the request in the node logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
}

/// The `code` of a problem document, which may come from a newer server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum WireCode {
    Known(ErrorCode),
    Unknown(String),
}

/// One wait in a deadlock cycle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct StuckView {
    /// Id of the waiting session.
    pub session: String,
    /// Name of the waiting session, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_name: Option<String>,
    /// Namespace of the lock or election.
    pub namespace: String,
    /// The lock or election that the session is waiting for.
    pub waits_for: ContestName,
}

impl Problem {
    /// Replaces the title, for a cause that the title of its code would misname.
    pub fn with_title(mut self, title: impl Into<String>) -> Self {
        self.title = title.into();
        self
    }

    /// Creates a problem with the code's title, status and defaults, and no optional fields.
    pub fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        Self {
            type_uri: format!("/errors/{code}"),
            title: code.title().to_owned(),
            status: code.status(),
            detail: detail.into(),
            code: WireCode::Known(code),
            applied: code.applied(),
            retryable: code.default_retryable(),
            cause: None,
            pointer: None,
            retry_after_ms: None,
            replayable: None,
            holders: None,
            delay_remaining_ms: None,
            hold: None,
            stuck: None,
            reason: None,
            fencing_token: None,
            revision: None,
            resume: None,
            membership_log_id: None,
            hint: None,
            missing: None,
            quota: None,
            violation: None,
            request_id: None,
        }
    }

    /// Returns the error code.
    ///
    /// For a code that this version does not know, returns a generic code that says nothing about any key,
    /// lock or session: `outcome-unknown` if the request may have been applied, and otherwise
    /// `unauthenticated` for status 401, `forbidden` for 403, `overloaded` for 429 and 5xx, and
    /// `invalid-field` for the rest. Use [`known_code`](Self::known_code) to detect that case.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match (self.known_code(), self.applied, self.status) {
            (Some(code), _, _) => code,
            (None, Applied::Yes | Applied::Unknown, _) => ErrorCode::OutcomeUnknown,
            (None, Applied::No, 401) => ErrorCode::Unauthenticated,
            (None, Applied::No, 403) => ErrorCode::Forbidden,
            (None, Applied::No, 429 | 500..) => ErrorCode::Overloaded,
            (None, Applied::No, _) => ErrorCode::InvalidField,
        }
    }

    /// Returns the error code, or `None` if it comes from a newer server and this version does not know it.
    #[must_use]
    pub const fn known_code(&self) -> Option<ErrorCode> {
        match self.code {
            WireCode::Known(code) => Some(code),
            WireCode::Unknown(_) => None,
        }
    }

    /// Returns the error code as the server sent it, whether or not this version knows it.
    #[must_use]
    pub fn code_text(&self) -> &str {
        match &self.code {
            WireCode::Known(code) => code.as_str(),
            WireCode::Unknown(text) => text,
        }
    }

    /// Returns the HTTP status.
    #[must_use]
    pub const fn status(&self) -> u16 {
        self.status
    }

    /// Returns the `type` field: the path of the page that documents the code.
    #[must_use]
    pub fn type_uri(&self) -> &str {
        &self.type_uri
    }

    /// Returns the `title` field.
    #[must_use]
    pub fn title(&self) -> &str {
        &self.title
    }

    /// Sets the JSON pointer (RFC 6901) to the invalid body field.
    pub fn with_pointer(mut self, pointer: impl Into<String>) -> Self {
        self.pointer = Some(pointer.into());
        self
    }

    /// Sets the time to wait before retrying.
    pub const fn with_retry_after_ms(mut self, retry_after_ms: u64) -> Self {
        self.retry_after_ms = Some(retry_after_ms);
        self
    }

    /// Sets both `replayable` and `retryable`: after an unknown outcome, only an idempotent request is safe
    /// to retry.
    pub const fn with_replayable(mut self, replayable: bool) -> Self {
        self.replayable = Some(replayable);
        self.retryable = replayable;
        self
    }

    /// Sets the waits that form the deadlock cycle.
    pub fn with_stuck(mut self, stuck: Vec<StuckView>) -> Self {
        self.stuck = Some(stuck);
        self
    }

    /// Sets the current holders of the lock.
    pub fn with_holders(mut self, holders: Vec<HolderView>) -> Self {
        self.holders = Some(holders);
        self
    }

    /// Sets the remaining lock delay.
    pub const fn with_delay_remaining_ms(mut self, delay_remaining_ms: u64) -> Self {
        self.delay_remaining_ms = Some(delay_remaining_ms);
        self
    }

    /// Sets why the claim or session ended, and the claim's fencing token.
    pub const fn with_end(mut self, reason: EndReason, fencing_token: Option<u64>) -> Self {
        self.reason = Some(reason);
        self.fencing_token = fencing_token;
        self
    }

    /// Sets the event id from which a watch can resume.
    pub const fn with_resume(mut self, resume: EventId) -> Self {
        self.resume = Some(resume);
        self
    }

    /// Sets `revision`, whose meaning depends on the code.
    pub const fn with_revision(mut self, revision: u64) -> Self {
        self.revision = Some(revision);
        self
    }

    /// Sets the log id of the current membership.
    pub fn with_membership_log_id(mut self, membership_log_id: impl Into<String>) -> Self {
        self.membership_log_id = Some(membership_log_id.into());
        self
    }

    /// Sets the command or manifest that corrects the error.
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Sets `type` to the code's page under the path at which a proxy publishes the API, such as `/holdfast`.
    pub fn with_type_prefix(mut self, prefix: &str) -> Self {
        self.type_uri = format!("{prefix}/errors/{}", self.code_text());
        self
    }

    /// Sets the request id.
    pub fn with_request_id(mut self, request_id: impl Into<String>) -> Self {
        self.request_id = Some(request_id.into());
        self
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.title, self.code_text(), self.detail)
    }
}

impl std::error::Error for Problem {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_code_round_trips_through_text_and_json() {
        for code in ErrorCode::ALL {
            assert_eq!(code.as_str().parse(), Ok(code));
            let json = serde_json::to_string(&code).unwrap();
            assert_eq!(json, format!("\"{code}\""));
            assert_eq!(serde_json::from_str::<ErrorCode>(&json).unwrap(), code);
        }
        assert_eq!("no-such-code".parse::<ErrorCode>(), Err(UnknownErrorCode("no-such-code".to_owned())));
    }

    #[test]
    fn the_list_names_each_code_once_in_the_order_of_status() {
        let distinct: BTreeSet<_> = ErrorCode::ALL.into_iter().collect();
        assert_eq!(distinct.len(), ErrorCode::ALL.len());
        assert!(ErrorCode::ALL.is_sorted_by_key(|code| code.status()));
    }

    #[test]
    fn only_a_504_has_an_unknown_outcome() {
        for code in ErrorCode::ALL {
            let expected = if code.status() == 504 { Applied::Unknown } else { Applied::No };
            assert_eq!(code.applied(), expected, "{code}");
        }
    }

    #[test]
    fn every_429_and_503_may_be_tried_again() {
        for code in ErrorCode::ALL {
            if matches!(code.status(), 429 | 503) {
                assert!(code.default_retryable(), "{code}");
            }
        }
    }

    #[test]
    fn an_unknown_outcome_is_retryable_only_when_it_replays() {
        let problem = Problem::new(ErrorCode::OutcomeUnknown, "the leader went away");
        assert!(!problem.retryable);
        assert!(problem.clone().with_replayable(true).retryable);
        assert!(!problem.with_replayable(false).retryable);
    }

    #[test]
    fn fields_that_a_newer_server_adds_are_ignored() {
        let mut json = serde_json::to_value(Problem::new(ErrorCode::LockHeld, "held")).unwrap();
        json["something_else"] = serde_json::json!({"a": 1});
        let problem: Problem = serde_json::from_value(json).unwrap();
        assert_eq!(problem, Problem::new(ErrorCode::LockHeld, "held"));
    }
}
