//! Maps errors to problem documents. This is the only place that chooses their codes, and thus their
//! statuses.

use axum::response::{IntoResponse, Response};
use holdfast_api::access::QuotaView;
use holdfast_api::claims::EndReason as ApiEndReason;
use holdfast_api::error::StuckView;
use holdfast_api::locks::HolderView;
use holdfast_api::{ErrorCode, Problem, header};
use holdfast_core::access::{self, QuotaExceeded};
use holdfast_core::domain::ReleaseRejection;
use holdfast_core::domain::SuccessionRejection;
use holdfast_core::domain::{EndReason, Holder, LockKind, Rejection, StuckWait, TreeRejection};
use holdfast_core::{InvalidName, Revision};
use holdfast_node::auth::Denial;
use holdfast_node::service::{ClusterRefusal, ServiceError, describe_quiet_period, hold_view};
use http::{HeaderValue, StatusCode};

use crate::access::rights;
use crate::cause;
use crate::lock_names::{api_mode, api_name, kind_and_name};

/// A rejected or failed request, with the problem document to send.
#[derive(Debug)]
pub(crate) struct ApiError(pub Box<Problem>);

impl ApiError {
    /// The problem of this code and detail.
    pub(crate) fn new(code: ErrorCode, detail: impl Into<String>) -> Self {
        Self(Box::new(Problem::new(code, detail)))
    }

    /// The code of the problem.
    pub(crate) fn code(&self) -> ErrorCode {
        self.0.code()
    }

    /// Lets the caller add fields to the problem.
    pub(crate) fn map(self, change: impl FnOnce(Problem) -> Problem) -> Self {
        Self(Box::new(change(*self.0)))
    }
}

impl From<Problem> for ApiError {
    fn from(problem: Problem) -> Self {
        Self(Box::new(problem))
    }
}

impl From<InvalidName> for ApiError {
    fn from(invalid: InvalidName) -> Self {
        Self::new(ErrorCode::InvalidName, invalid.to_string())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.status()).expect("codes have valid statuses");
        let body = serde_json::to_vec(&self.0).expect("a problem holds only plain data");
        let mut response = (status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static(header::PROBLEM_JSON));
        if let Some(ms) = self.0.retry_after_ms {
            headers.insert(http::header::RETRY_AFTER, HeaderValue::from(ms.div_ceil(1_000).max(1)));
        }
        if self.0.code() == ErrorCode::Unauthenticated {
            headers.insert(http::header::WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGE));
        }
        response
    }
}

/// The `WWW-Authenticate` challenge of a 401 (RFC 6750).
const CHALLENGE: &str = "Bearer realm=\"holdfast\"";

/// The delay before a client should retry, in milliseconds: about one election.
const RETRY_AFTER_MS: u64 = 500;
/// The longest delay before a retry in the quiet period, which an administrator can end early.
const QUIET_RETRY_AFTER_MS_MAX: u64 = 5_000;

impl ApiError {
    /// Names the cause of an error whose code has several.
    pub(crate) fn with_cause(mut self, cause: Option<&str>) -> Self {
        self.0.cause = cause.map(str::to_owned).or(self.0.cause);
        let title = cause.filter(|_| self.0.code() == ErrorCode::NoLeader).and_then(cause::title_with_leader);
        match title {
            Some(title) => (*self.0).with_title(title).into(),
            None => self,
        }
    }
}

impl From<ServiceError> for ApiError {
    fn from(error: ServiceError) -> Self {
        let cause = cause::of_error(&error);
        let converted = match error {
            ServiceError::Rejected(rejection) => from_rejection(*rejection),
            ServiceError::RejectedUnderKey(rejection) => stored_under_key(from_rejection(*rejection)),
            ServiceError::Denied(denial) => unauthenticated(denial),
            ServiceError::Unauthenticated(detail) => unchanged(ErrorCode::Unauthenticated, &detail),
            ServiceError::NoLeader(detail) => no_leader(detail),
            ServiceError::DiskFull => no_leader(ServiceError::DISK_FULL),
            ServiceError::NeedsChoice(detail) => unchanged(ErrorCode::RevisionMismatch, &detail),
            ServiceError::Standby => no_leader(ServiceError::STANDBY),
            ServiceError::ShuttingDown(detail) => retry_later(ErrorCode::ShuttingDown, detail),
            ServiceError::NotBootstrapped => not_bootstrapped(),
            ServiceError::Overloaded(detail) => overloaded(detail),
            ServiceError::DiskReserve => Self::new(
                ErrorCode::DiskReserve,
                "disk reserve reached on the leader, or too few voters have free space to form a quorum; \
                 nothing was changed; reads and releases still work, and so do small deletes until \
                 the reserve is spent; deleted keys free their space when they leave the history",
            ),
            ServiceError::TooLarge(detail) => Self::new(ErrorCode::TooLarge, detail),
            ServiceError::OutcomeUnknown { detail, replayable } => outcome_unknown(detail, replayable),
            ServiceError::RevisionNotReached { wanted, revision } => {
                let detail =
                    format!("timed out waiting for revision {wanted}; this node is at revision {revision}");
                retry_later(ErrorCode::RevisionNotReached, detail)
                    .map(|problem| problem.with_revision(revision))
            }
            ServiceError::KeyNotFound(detail) => Self::new(ErrorCode::KeyNotFound, detail),
            ServiceError::SchemaNotFound(detail) => Self::new(ErrorCode::KeyNotFound, detail),
            ServiceError::InvalidSchema(detail) => unchanged(ErrorCode::InvalidField, &detail),
            ServiceError::SchemaViolation(violation) => {
                let mut error = unchanged(ErrorCode::InvalidField, &violation.to_string());
                error.0.violation = Some(Box::new(crate::schemas::violation(*violation)));
                error
            }
            ServiceError::WaitTimeout => Self::new(
                ErrorCode::WaitTimeout,
                "the lock was not acquired within wait_ms; the claim has ended and its id cannot be reused",
            ),
            ServiceError::HistoryChanged => Self::new(
                ErrorCode::HistoryChanged,
                "the store was restored from a backup after this event; restart the watch with initial=state",
            ),
            ServiceError::WatchCompacted(oldest) => watch_compacted(oldest),
            ServiceError::Cluster(refusal, detail) => from_cluster(refusal, detail),
            ServiceError::Unsupported => {
                no_leader("the leader runs an older version that lacks this operation; nothing was changed")
            }
            ServiceError::Relayed => {
                outcome_unknown("internal error: the leader sent an unknown error", false)
            }
        };
        converted.with_cause(cause)
    }
}

/// The state machine stores every rejection under the key, so the identical request cannot succeed later.
fn stored_under_key(rejection: ApiError) -> ApiError {
    if rejection.code() != ErrorCode::Overloaded {
        return rejection;
    }
    rejection.map(|mut problem| {
        problem.retryable = false;
        problem.retry_after_ms = None;
        problem
            .detail
            .push_str("; this response is stored under the Idempotency-Key, so retry with a new key");
        problem
    })
}

fn from_cluster(refusal: ClusterRefusal, detail: String) -> ApiError {
    let (code, pointer) = match refusal {
        ClusterRefusal::MembershipChanged(Some(actual)) => {
            return Problem::new(ErrorCode::MembershipChanged, detail).with_membership_log_id(actual).into();
        }
        ClusterRefusal::MembershipChanged(None) => (ErrorCode::MembershipChanged, None),
        ClusterRefusal::AlreadyBootstrapped => (ErrorCode::AlreadyBootstrapped, None),
        ClusterRefusal::WrongNode => (ErrorCode::InvalidField, Some("/node_id")),
        ClusterRefusal::InvalidClusterId => (ErrorCode::InvalidField, Some("/cluster_id")),
        ClusterRefusal::UnverifiedAddress => (ErrorCode::InvalidField, Some("/peer")),
        ClusterRefusal::NodeLacksLevel | ClusterRefusal::NodeLacksKey => {
            (ErrorCode::InvalidField, Some("/id"))
        }
        ClusterRefusal::ChangeInFlight => (ErrorCode::ChangeInFlight, None),
        ClusterRefusal::MemberNotFound => (ErrorCode::MemberNotFound, None),
        // A retry can never succeed for this node.
        ClusterRefusal::Observer => (ErrorCode::InvalidName, None),
        ClusterRefusal::InvalidSuccessor => (ErrorCode::InvalidField, Some("/successor")),
        ClusterRefusal::NotCaughtUp | ClusterRefusal::MembersLackLevel | ClusterRefusal::SwitchRefused => {
            (ErrorCode::NotCaughtUp, None)
        }
        ClusterRefusal::WouldLoseQuorum => (ErrorCode::WouldLoseQuorum, None),
        ClusterRefusal::LastVoter => (ErrorCode::LastVoter, None),
    };
    let mut problem = Problem::new(code, detail);
    problem.pointer = pointer.map(str::to_owned);
    problem.into()
}

fn unauthenticated(denial: Denial) -> ApiError {
    let detail = match denial {
        Denial::NoToken => {
            "this operation requires an admin token: send `Authorization: Bearer <token>`; nothing was \
             changed"
        }
        Denial::WrongToken => "the admin token is not valid on this node; nothing was changed",
    };
    ApiError::new(ErrorCode::Unauthenticated, detail)
}

/// Returns an error whose detail ends by saying that the request had no effect.
fn unchanged(code: ErrorCode, cause: &str) -> ApiError {
    const UNCHANGED: &str = "; nothing was changed";
    ApiError::new(code, format!("{}{UNCHANGED}", cause.trim_end_matches(UNCHANGED)))
}

/// Converts a denial by the policy. The authentication middleware adds the hint.
fn denied(denial: &access::Denial) -> ApiError {
    if matches!(denial, access::Denial::ClaimTaken { .. }) {
        return from_rejection(Rejection::ClaimConflict);
    }
    let code = if denial.is_unauthenticated() { ErrorCode::Unauthenticated } else { ErrorCode::Forbidden };
    let mut error = unchanged(code, &denial.to_string());
    error.0.missing = denial.need().map(|need| Box::new(rights::right(need)));
    error
}

fn quota_exceeded(exceeded: &QuotaExceeded) -> ApiError {
    let QuotaExceeded { target, quota, limit, used } = exceeded;
    let mut error = unchanged(ErrorCode::Forbidden, &exceeded.to_string());
    let name = target.clone();
    let resource = quota.as_str().to_owned();
    error.0.quota = Some(Box::new(QuotaView { name, resource, used: Some(*used), limit: Some(*limit) }));
    error
}

fn retry_later(code: ErrorCode, detail: impl Into<String>) -> ApiError {
    ApiError::new(code, detail).map(|problem| problem.with_retry_after_ms(RETRY_AFTER_MS))
}

/// Returns a 503: the request was certainly not applied.
pub(crate) fn no_leader(detail: impl Into<String>) -> ApiError {
    retry_later(ErrorCode::NoLeader, detail)
}

fn not_bootstrapped() -> ApiError {
    let detail =
        "this node does not belong to a cluster yet; bootstrap it or add it to one; nothing was changed";
    retry_later(ErrorCode::NotBootstrapped, detail)
}

/// Returns a 429.
pub(crate) fn overloaded(detail: impl Into<String>) -> ApiError {
    retry_later(ErrorCode::Overloaded, detail)
}

/// Returns a 504: the request may have been applied.
pub(crate) fn outcome_unknown(detail: impl Into<String>, replayable: bool) -> ApiError {
    ApiError::new(ErrorCode::OutcomeUnknown, detail).map(|problem| problem.with_replayable(replayable))
}

/// Returns the error of a watch position that is compacted.
pub(crate) fn watch_compacted(oldest: Revision) -> ApiError {
    let detail = format!(
        "events before revision {oldest} have been compacted; watch from that revision, or restart the \
         watch with initial=state"
    );
    ApiError::new(ErrorCode::RevisionCompacted, detail).map(|p| p.with_revision(oldest.as_u64()))
}

/// The API's name of a reason.
pub(crate) fn end_reason(reason: EndReason) -> ApiEndReason {
    match reason {
        EndReason::Released => ApiEndReason::Released,
        EndReason::Expired => ApiEndReason::Expired,
        EndReason::TimedOut => ApiEndReason::TimedOut,
        EndReason::LeftQueue => ApiEndReason::LeftQueue,
        EndReason::DeletedUnseen => ApiEndReason::DeletedUnseen,
        EndReason::Forced => ApiEndReason::Forced,
    }
}

/// The API's view of a holder.
pub(crate) fn holder_view(holder: &Holder) -> HolderView {
    let Holder { claim, session, session_name, mode, label, token, held_ms } = holder;
    let (mode, permits) = api_mode(*mode);
    HolderView {
        mode,
        permits,
        claim: claim.clone(),
        session: session.as_str().to_owned(),
        session_name: Some(session_name.clone()).filter(|name| !name.is_empty()),
        label: Some(label.clone()).filter(|label| !label.is_empty()),
        fencing_token: token.as_u64(),
        held_ms: *held_ms,
    }
}

/// Converts a rejection by the state machine.
pub(crate) fn from_rejection(rejection: Rejection) -> ApiError {
    let cause = cause::of_rejection(&rejection);
    describe(rejection).with_cause(cause)
}

fn describe(rejection: Rejection) -> ApiError {
    use ErrorCode as Code;
    match rejection {
        Rejection::NotFounded => not_bootstrapped(),
        Rejection::NamespaceNotFound => ApiError::new(
            Code::NamespaceNotFound,
            "the namespace does not exist; create it with PUT /v1/namespaces/{name}",
        ),
        Rejection::NamespaceNotEmpty => ApiError::new(
            Code::NamespaceNotEmpty,
            "the namespace still has keys, releases, claims, holds or active lock delays, or is the default namespace",
        ),
        Rejection::TooManyNamespaces { max } => bound("namespaces", max),
        Rejection::SessionNotFound => {
            ApiError::new(Code::SessionNotFound, "the session does not exist; create it first")
        }
        Rejection::SessionExpired { reason } => ApiError::new(
            Code::SessionExpired,
            "the session has ended and its id cannot be reused; create a session with a new id",
        )
        .map(|p| p.with_end(end_reason(reason), None)),
        Rejection::SessionExists => ApiError::new(
            Code::SessionExists,
            "a session with this id already exists with different settings, or with another owner",
        ),
        Rejection::TooManySessions { max } => bound("sessions", max),
        Rejection::SessionOwnsTooMuch { max } => bound("claims and ephemeral keys per session", max),
        Rejection::TooManyTombstones { max } => bound("retained ids of ended sessions and claims", max),
        Rejection::LockHeld { holders, queued, delay_remaining_ms } => {
            lock_held("the lock", &holders, queued, delay_remaining_ms)
        }
        Rejection::SetHeld { lock, holders, queued, delay_remaining_ms } => {
            lock_held(&format!("lock {lock}"), &holders, queued, delay_remaining_ms)
        }
        Rejection::LockClosed { lock, holders, delay_remaining_ms, hold, now } => {
            let hold = hold_view(*hold, now);
            let held = holders.first().map(|holder| format!("is held by session {}, and ", holder.session));
            let mut problem =
                Problem::new(Code::LockHeld, format!("lock {lock} {}has a {hold}", held.unwrap_or_default()))
                    .with_holders(holders.iter().map(holder_view).collect())
                    .with_delay_remaining_ms(delay_remaining_ms);
            problem.hold = Some(Box::new(hold));
            problem.into()
        }
        Rejection::CannotDowngrade => unchanged(
            Code::LockModeConflict,
            "only a held exclusive lock can be downgraded, and not a queued claim, permits or a part of a lock set",
        ),
        Rejection::Quiet { remaining_ms } => {
            let problem = Problem::new(Code::NoLeader, describe_quiet_period(remaining_ms))
                .with_delay_remaining_ms(remaining_ms)
                .with_retry_after_ms(remaining_ms.min(QUIET_RETRY_AFTER_MS_MAX));
            problem.into()
        }
        Rejection::Retired => no_leader("this cluster is retired; use its successor; nothing was changed"),
        Rejection::Succession(why @ SuccessionRejection::LeaseTooLong(_)) => {
            unchanged(Code::OutOfRange, &why.to_string())
        }
        Rejection::Succession(why) => unchanged(Code::MembershipChanged, &why.to_string()),
        Rejection::ImpossiblePermits { permits, of } => ApiError::new(
            Code::OutOfRange,
            format!("permits must be between 1 and the semaphore size {of}, got {permits}"),
        ),
        Rejection::LockSetSize { max } => {
            ApiError::new(Code::OutOfRange, format!("a lock set must have between 1 and {max} locks"))
        }
        Rejection::LockModeConflict { lock, kind } => {
            let used = match kind {
                LockKind::Exclusion => "with exclusive or shared claims".to_owned(),
                LockKind::Permits { of } => format!("as a semaphore with {of} permits"),
            };
            let (_, name) = kind_and_name(&lock);
            ApiError::new(
                Code::LockModeConflict,
                format!(
                    "{name} is in use {used}; its mode can change only when it has no holders or waiters"
                ),
            )
        }
        Rejection::WouldDeadlock { stuck } => would_deadlock(stuck, 0),
        Rejection::WouldDeadlockWithHidden { stuck, hidden } => would_deadlock(stuck, hidden),
        Rejection::Denied(denial) => denied(&denial),
        Rejection::QuotaExceeded(exceeded) => quota_exceeded(&exceeded),
        Rejection::InvalidAccess(invalid) => ApiError::new(Code::InvalidField, invalid.to_string()),
        Rejection::ClaimConflict => ApiError::new(
            Code::ClaimConflict,
            "a claim with this id already exists with different parameters",
        ),
        Rejection::ClaimEnded { reason, token } => ApiError::new(
            Code::ClaimEnded,
            "the claim has ended and its id cannot be reused; retry with a new claim id",
        )
        .map(|p| p.with_end(end_reason(reason), token.map(|t| t.as_u64()))),
        Rejection::ClaimNotFound => ApiError::new(Code::ClaimNotFound, "the claim does not exist"),
        Rejection::QueueFull { max } => ApiError::new(
            Code::QueueFull,
            format!("the lock has reached its limit of {max} held and queued claims"),
        )
        .map(|p| p.with_retry_after_ms(RETRY_AFTER_MS)),
        Rejection::TokenMismatch { held } => {
            let held: Vec<String> = held.iter().map(ToString::to_string).collect();
            let detail = if held.is_empty() {
                "the lock is not held".to_owned()
            } else {
                format!("the lock is held with fencing token {}", held.join(", "))
            };
            ApiError::new(Code::TokenMismatch, detail)
        }
        Rejection::StaleToken { held } => {
            let problem = ApiError::new(
                Code::StaleToken,
                "the lock named in Holdfast-Guard is not held with that fencing token",
            );
            match held {
                Some(token) => problem.map(|mut p| {
                    p.fencing_token = Some(token.as_u64());
                    p
                }),
                None => problem,
            }
        }
        Rejection::RevisionMismatch { current } => match current {
            Some(revision) => {
                ApiError::new(Code::RevisionMismatch, format!("the key is at revision {revision}"))
                    .map(|p| p.with_revision(revision.as_u64()))
            }
            None => {
                ApiError::new(Code::RevisionMismatch, "the key does not exist").map(|p| p.with_revision(0))
            }
        },
        Rejection::KeyNotFound => ApiError::new(Code::KeyNotFound, "the key did not exist at that revision"),
        Rejection::RevisionCompacted { oldest } => revision_compacted(oldest),
        Rejection::FutureRevision { revision } => future_revision(revision),
        Rejection::TxnAnswerTooLarge { bytes_max } => ApiError::new(
            Code::TooLarge,
            format!(
                "the values read by the transaction exceed {bytes_max} bytes in total; nothing was changed"
            ),
        ),
        Rejection::BatchTooLarge(limit) => unchanged(Code::TooLarge, &limit.to_string()),
        Rejection::PrefixChanged { key, revision } => unchanged(
            Code::RevisionMismatch,
            &format!("the prefix has changed: key {key} at revision {revision}"),
        )
        .map(|p| p.with_revision(revision.as_u64())),
        Rejection::TooManySchemas { max } => bound("schemas per namespace", max),
        Rejection::EtcdTooLarge(limit) => unchanged(Code::TooLarge, &limit.to_string()),
        Rejection::Release(why @ (ReleaseRejection::NotFound | ReleaseRejection::EmptyPrefix(_))) => {
            unchanged(Code::KeyNotFound, &why.to_string())
        }
        Rejection::Release(why @ (ReleaseRejection::TooLarge | ReleaseRejection::NamespaceFull)) => {
            unchanged(Code::TooLarge, &why.to_string())
        }
        Rejection::Release(why) => unchanged(Code::RevisionMismatch, &why.to_string()),
        Rejection::TooManySecretPrefixes => unchanged(
            Code::TooLarge,
            &format!(
                "a namespace can have at most {} secret prefixes",
                holdfast_core::limits::SECRET_PREFIXES_MAX
            ),
        ),
        Rejection::Tree(
            why @ (TreeRejection::InvalidZnode { .. } | TreeRejection::ZxidTooHigh | TreeRejection::OtherKey),
        ) => unchanged(Code::InvalidField, &why.to_string()),
        Rejection::Tree(why) => unchanged(Code::NamespaceNotEmpty, &why.to_string()),
        Rejection::LeaseCannotClaim => unchanged(
            Code::InvalidField,
            "the session is an etcd lease or a ZooKeeper session, which cannot acquire locks",
        ),
        Rejection::NotValidated => {
            overloaded("the schemas changed while the write was validated; nothing was changed")
        }
        Rejection::ReplayKeyReused => ApiError::new(
            Code::IdempotencyKeyReused,
            "this Idempotency-Key was already used for a different request; use a new key for each \
             logical write",
        ),
        Rejection::ReplayAnswerNotKept => outcome_unknown(
            "the original request with this Idempotency-Key was applied, but its response was too large \
             to store; read the current state instead",
            false,
        ),
    }
}

/// Returns the error for a config revision that has been compacted.
fn revision_compacted(oldest: Revision) -> ApiError {
    let detail =
        format!("the requested revision has been compacted; the oldest readable revision is {oldest}");
    ApiError::new(ErrorCode::RevisionCompacted, detail).map(|p| p.with_revision(oldest.as_u64()))
}

/// The problem of a revision that the store has not reached.
fn future_revision(newest: Revision) -> ApiError {
    let detail = format!("the requested revision does not exist yet; the current revision is {newest}");
    ApiError::new(ErrorCode::FutureRevision, detail).map(|p| p.with_revision(newest.as_u64()))
}

fn bound(what: &str, max: u64) -> ApiError {
    overloaded(format!("limit of {max} {what} reached; nothing was changed"))
}

/// Returns the error for a wait that would deadlock, with the waits of the cycle that the caller may read.
fn would_deadlock(stuck: Vec<StuckWait>, hidden: u64) -> ApiError {
    let wait = |StuckWait { session, session_name, lock, namespace }| StuckView {
        session: String::from(session),
        session_name: Some(session_name).filter(|name| !name.is_empty()),
        namespace: String::from(namespace),
        waits_for: api_name(&lock),
    };
    let stuck: Vec<_> = stuck.into_iter().map(wait).collect();
    let ways =
        stuck.iter().map(|wait| format!("session {} waits for {}", wait.session, wait.waits_for.as_str()));
    let ways = ways
        .chain((hidden != 0).then(|| format!("and {hidden} waits on locks that the caller may not read")));
    let detail = format!("waiting would cause a deadlock: {}", ways.collect::<Vec<_>>().join(", "));
    ApiError::new(ErrorCode::WouldDeadlock, detail).map(|problem| problem.with_stuck(stuck))
}

fn lock_held(what: &str, holders: &[Holder], queued: u64, delay_remaining_ms: u64) -> ApiError {
    let detail = match holders.first() {
        Some(holder) if queued == 0 => format!("{what} is held by session {}", holder.session),
        Some(holder) => {
            format!("{what} is held by session {}, with {queued} waiting in the queue", holder.session)
        }
        None if delay_remaining_ms != 0 => {
            format!(
                "{what} is unavailable for another {delay_remaining_ms} ms: its lock delay is active \
                 after the loss of a holder"
            )
        }
        None => format!("{what} is reserved for the {queued} waiting in the queue"),
    };
    ApiError::new(ErrorCode::LockHeld, detail).map(|problem| {
        let problem = problem.with_holders(holders.iter().map(holder_view).collect());
        if delay_remaining_ms == 0 { problem } else { problem.with_delay_remaining_ms(delay_remaining_ms) }
    })
}
