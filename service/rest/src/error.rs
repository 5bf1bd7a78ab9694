//! Refusals and failures as problem documents: the one place that maps them to codes, and with them to statuses.

use axum::response::{IntoResponse, Response};
use holdfast_api::claims::EndReason as ApiEndReason;
use holdfast_api::error::StuckView;
use holdfast_api::locks::HolderView;
use holdfast_api::{ErrorCode, Problem, header};
use holdfast_core::domain::{EndReason, Holder, LockKind, Rejection, SessionState, StuckWait, Success};
use holdfast_core::{InvalidName, Revision};
use holdfast_node::auth::Denial;
use holdfast_node::leases::KeepaliveError;
use holdfast_raft::{ProposeError, ReadError};
use holdfast_runtime::drain::Drain;
use http::{HeaderValue, StatusCode};

use crate::contest::{contest_name, kind_and_name, share};

/// A request that was refused or failed, with the document to answer.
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

    /// Lets the caller add members to the problem.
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

/// What a 401 asks for (RFC 6750).
const CHALLENGE: &str = "Bearer realm=\"holdfast\"";

/// How long a client should wait before it tries again, in milliseconds: about one election.
const RETRY_AFTER_MS: u64 = 500;

/// The problem of who wants to administer without a valid token.
pub(crate) fn unauthenticated(denial: Denial) -> ApiError {
    let detail = match denial {
        Denial::NoToken => {
            "this operation requires an admin token: send `Authorization: Bearer <token>`; nothing was \
             changed"
        }
        Denial::WrongToken => "the admin token is not valid on this node; nothing was changed",
    };
    ApiError::new(ErrorCode::Unauthenticated, detail)
}

/// The problem of a 503: certainly not applied.
pub(crate) fn no_leader(detail: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::NoLeader, detail).map(|p| p.with_retry_after_ms(RETRY_AFTER_MS))
}

/// What a node says for ever once it was removed.
pub(crate) const REMOVED: &str = "this node was removed from its cluster and no longer serves requests; \
                                  nothing was changed; use another node";
/// What a node says while its state is known to be wrong.
const WITHDRAWN: &str = "this node is out of service because its state differs from the quorum's; \
                         nothing was changed; use another node";

/// The problem of a node that takes no requests. For whoever asks, one that is out of service is as gone as one that stops.
pub(crate) fn closed(drain: &Drain) -> ApiError {
    let why = match (drain.is_removed(), drain.is_withdrawn()) {
        (true, _) => REMOVED,
        (false, true) => WITHDRAWN,
        (false, false) => return shutting_down(),
    };
    ApiError::new(ErrorCode::ShuttingDown, why).map(|p| p.with_retry_after_ms(RETRY_AFTER_MS))
}

/// The problem of a node that is going down.
pub(crate) fn shutting_down() -> ApiError {
    ApiError::new(
        ErrorCode::ShuttingDown,
        "this node is shutting down; nothing was changed; retry on another node",
    )
    .map(|p| p.with_retry_after_ms(RETRY_AFTER_MS))
}

/// The problem of a node without a cluster.
pub(crate) fn not_bootstrapped() -> ApiError {
    ApiError::new(
        ErrorCode::NotBootstrapped,
        "this node does not belong to a cluster yet; bootstrap it or add it to one; nothing was changed",
    )
    .map(|p| p.with_retry_after_ms(RETRY_AFTER_MS))
}

/// The problem of a node that has too much to do.
pub(crate) fn overloaded(detail: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::Overloaded, detail).map(|p| p.with_retry_after_ms(RETRY_AFTER_MS))
}

/// The problem of a 504.
pub(crate) fn outcome_unknown(detail: impl Into<String>, replayable: bool) -> ApiError {
    ApiError::new(ErrorCode::OutcomeUnknown, detail).map(|p| p.with_replayable(replayable))
}

/// The problem of an outcome that a command never has: a bug, told as one.
pub(crate) fn unexpected_outcome(outcome: &Success) -> ApiError {
    tracing::error!(?outcome, "internal error: command returned an unexpected result type");
    outcome_unknown("internal error: the command returned an unexpected result type", false)
}

/// The problem of a proposal that has no outcome.
pub(crate) fn from_propose(error: ProposeError, replayable: bool) -> ApiError {
    match error {
        ProposeError::NotLeading => no_leader("this node is not the leader; nothing was changed"),
        ProposeError::NoQuorum => no_leader("the leader cannot reach a quorum; nothing was changed"),
        ProposeError::Overloaded => {
            overloaded("too many writes are in flight or in the Raft log on the leader; nothing was changed")
        }
        ProposeError::DiskReserve => ApiError::new(
            ErrorCode::DiskReserve,
            "disk reserve reached on the leader, or too few voters have free space to form a quorum; \
             nothing was changed; reads, releases and deletes still work",
        ),
        ProposeError::LevelUnsupported(why) => {
            ApiError::new(ErrorCode::NotCaughtUp, format!("{why}; nothing was changed"))
        }
        ProposeError::TooLarge { bytes, bytes_max } => ApiError::new(
            ErrorCode::TooLarge,
            format!("the request needs a Raft log entry of {bytes} bytes; the limit is {bytes_max}"),
        ),
        ProposeError::Unknown { reason } => {
            let next = if replayable {
                "retry the identical request to get the result"
            } else {
                "read the current state before retrying"
            };
            outcome_unknown(format!("{reason}; the write may or may not be applied: {next}"), replayable)
        }
    }
}

/// The problem of a read that could not be made.
pub(crate) fn from_read(error: ReadError) -> ApiError {
    match error {
        ReadError::NotLeading => {
            no_leader("this node is not the leader and cannot serve a linearizable read")
        }
        ReadError::NoQuorum => no_leader("the leader cannot reach a quorum: timed out confirming leadership"),
        ReadError::NotReached { wanted, revision } => ApiError::new(
            ErrorCode::RevisionNotReached,
            format!("timed out waiting for revision {wanted}; this node is at revision {revision}"),
        )
        .map(|p| p.with_revision(revision).with_retry_after_ms(RETRY_AFTER_MS)),
        ReadError::Failed { reason } => {
            outcome_unknown(format!("failed to read the node's state: {reason}"), true)
        }
    }
}

/// The problem of a keepalive that is not acknowledged.
pub(crate) fn from_keepalive(failure: KeepaliveError) -> ApiError {
    match failure {
        KeepaliveError::Gone(Some(SessionState::Ended { reason, .. })) => {
            from_rejection(Rejection::SessionExpired { reason })
        }
        KeepaliveError::Gone(Some(SessionState::Live(_)) | None) => {
            from_rejection(Rejection::SessionNotFound)
        }
        KeepaliveError::Read(failure) => from_read(failure),
    }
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
    let (mode, permits) = share(*mode);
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

/// The problem of a refusal.
pub(crate) fn from_rejection(rejection: Rejection) -> ApiError {
    use ErrorCode as Code;
    match rejection {
        Rejection::NotFounded => not_bootstrapped(),
        Rejection::NamespaceNotFound => ApiError::new(
            Code::NamespaceNotFound,
            "the namespace does not exist; create it with PUT /v1/namespaces/{name}",
        ),
        Rejection::NamespaceNotEmpty => ApiError::new(
            Code::NamespaceNotEmpty,
            "the namespace still has keys, claims or active lock delays, or is the default namespace",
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
            "a session with this id already exists with different settings",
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
        Rejection::WouldDeadlock { stuck } => would_deadlock(stuck),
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

/// The problem of a revision at which config is not complete any more.
pub(crate) fn revision_compacted(oldest: Revision) -> ApiError {
    let detail =
        format!("the requested revision has been compacted; the oldest readable revision is {oldest}");
    ApiError::new(ErrorCode::RevisionCompacted, detail).map(|p| p.with_revision(oldest.as_u64()))
}

/// The problem of a revision that the store has not reached.
pub(crate) fn future_revision(newest: Revision) -> ApiError {
    let detail = format!("the requested revision does not exist yet; the current revision is {newest}");
    ApiError::new(ErrorCode::FutureRevision, detail).map(|p| p.with_revision(newest.as_u64()))
}

fn bound(what: &str, max: u64) -> ApiError {
    overloaded(format!("limit of {max} {what} reached; nothing was changed"))
}

/// The problem of a wait that would never end, with the circle of those who wait.
fn would_deadlock(stuck: Vec<StuckWait>) -> ApiError {
    let wait = |StuckWait { session, session_name, lock, namespace }| StuckView {
        session: String::from(session),
        session_name: Some(session_name).filter(|name| !name.is_empty()),
        namespace: String::from(namespace),
        waits_for: contest_name(&lock),
    };
    let stuck: Vec<_> = stuck.into_iter().map(wait).collect();
    let ways =
        stuck.iter().map(|wait| format!("session {} waits for {}", wait.session, wait.waits_for.as_str()));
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
