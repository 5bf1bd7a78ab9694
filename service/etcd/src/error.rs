//! Errors, as gRPC status codes with etcd's texts. Clients compare these texts.

use std::borrow::Cow;
use std::fmt;

use holdfast_core::access::Denial;
use holdfast_core::domain::Rejection;
use holdfast_node::service::{ClusterRefusal, ServiceError, describe_quiet_period};

pub(crate) type Result<T> = std::result::Result<T, Status>;

/// A gRPC status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

impl Code {
    /// Returns the HTTP status of the JSON gateway.
    pub(crate) const fn http(self) -> u16 {
        match self {
            Self::InvalidArgument | Self::FailedPrecondition | Self::OutOfRange => 400,
            Self::Unauthenticated => 401,
            Self::PermissionDenied => 403,
            Self::NotFound => 404,
            Self::ResourceExhausted => 429,
            Self::Unknown | Self::Internal => 500,
            Self::Unimplemented => 501,
            Self::Unavailable => 503,
            Self::DeadlineExceeded => 504,
        }
    }
}

/// The error of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) code: Code,
    pub(crate) message: Cow<'static, str>,
}

macro_rules! etcd_errors {
    ($($name:ident = $code:ident $text:literal,)*) => {
        impl Status {
            $(pub(crate) const $name: Self = Self { code: Code::$code, message: Cow::Borrowed($text) };)*
        }
    };
}

etcd_errors! {
    EMPTY_KEY = InvalidArgument "etcdserver: key is not provided",
    KEY_NOT_FOUND = InvalidArgument "etcdserver: key not found",
    VALUE_PROVIDED = InvalidArgument "etcdserver: value is provided",
    LEASE_PROVIDED = InvalidArgument "etcdserver: lease is provided",
    TOO_MANY_OPS = InvalidArgument "etcdserver: too many operations in txn request",
    DUPLICATE_KEY = InvalidArgument "etcdserver: duplicate key given in txn request",
    INVALID_SORT = InvalidArgument "etcdserver: invalid sort option",
    TOO_LARGE = InvalidArgument "etcdserver: request is too large",
    NO_CREDENTIAL = InvalidArgument "etcdserver: user name is empty",
    AUTH_FAILED = InvalidArgument "etcdserver: authentication failed, invalid user ID or password",
    DEADLINE_EXCEEDED = DeadlineExceeded "context deadline exceeded",
    LEASE_NOT_FOUND = NotFound "etcdserver: requested lease not found",
    DENIED = PermissionDenied "etcdserver: permission denied",
    INVALID_TOKEN = Unauthenticated "etcdserver: invalid auth token",
    TOO_MANY_REQUESTS = ResourceExhausted "etcdserver: too many requests",
    NO_SPACE = ResourceExhausted "etcdserver: mvcc: database space exceeded",
    LEASE_EXISTS = FailedPrecondition "etcdserver: lease already exists",
    AUTH_NOT_ENABLED = FailedPrecondition "etcdserver: authentication is not enabled",
    NOT_CAPABLE = FailedPrecondition "etcdserver: not capable",
    BAD_TRANSFEREE = FailedPrecondition "etcdserver: bad leader transferee",
    COMPACTED = OutOfRange "etcdserver: mvcc: required revision has been compacted",
    FUTURE_REVISION = OutOfRange "etcdserver: mvcc: required revision is a future revision",
    TTL_TOO_LARGE = OutOfRange "etcdserver: too large lease TTL",
    NO_LEADER = Unavailable "etcdserver: no leader",
    // The Go client of etcd repeats even a write at its next endpoint after this text, which says that nothing was applied.
    ELSEWHERE = Unavailable "there is no connection available",
    STOPPED = Unavailable "etcdserver: server stopped",
    TIMED_OUT = Unavailable "etcdserver: request timed out",
    NO_ELECTION_LEADER = Unknown "election: no leader",
    NOT_ELECTION_LEADER = Unknown "election: not leader",
    SESSION_EXPIRED = Unknown "mutex: session is expired",
    NO_LEADER_KEY = Unknown "\"leader\" field must be provided",
}

impl Status {
    /// Returns an error that etcd does not have.
    pub(crate) fn new(code: Code, message: impl fmt::Display) -> Self {
        Self { code, message: format!("holdfast: {message}").into() }
    }

    /// Returns the error of a read, which is too large by its result and not by its request.
    pub(crate) fn of_read(error: ServiceError) -> Self {
        if let ServiceError::TooLarge(limit) = error {
            Self::new(Code::ResourceExhausted, limit)
        } else {
            error.into()
        }
    }
}

/// The form in which Go's gRPC prints a status, which etcd's client looks for in the reason of a canceled watch.
impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rpc error: code = {:?} desc = {}", self.code, self.message)
    }
}

impl From<ServiceError> for Status {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the operations of this API cause no other error")]
    fn from(error: ServiceError) -> Self {
        tracing::debug!(?error, "etcd call failed");
        match error {
            ServiceError::Rejected(rejection) => (*rejection).into(),
            ServiceError::Denied(_) => Self::DENIED,
            ServiceError::Unauthenticated(_) => Self::INVALID_TOKEN,
            ServiceError::DiskFull => Self::NO_SPACE,
            ServiceError::NoLeader(_) | ServiceError::NotBootstrapped => Self::NO_LEADER,
            ServiceError::Standby => Self::ELSEWHERE,
            ServiceError::ShuttingDown(_) => Self::STOPPED,
            ServiceError::Overloaded(_) => Self::TOO_MANY_REQUESTS,
            ServiceError::DiskReserve => Self::NO_SPACE,
            ServiceError::TooLarge(_) => Self::TOO_LARGE,
            ServiceError::OutcomeUnknown { .. } | ServiceError::RevisionNotReached { .. } => Self::TIMED_OUT,
            ServiceError::WatchCompacted(_) => Self::COMPACTED,
            ServiceError::Unsupported | ServiceError::Cluster(ClusterRefusal::MembersLackLevel, _) => {
                Self::NOT_CAPABLE
            }
            ServiceError::NeedsChoice(detail) => Self::new(Code::FailedPrecondition, detail),
            ServiceError::Cluster(..) => Self::BAD_TRANSFEREE,
            ServiceError::SchemaViolation(violation) => Self::new(Code::InvalidArgument, violation),
            other => Self::new(Code::Internal, format_args!("unexpected error: {other:?}")),
        }
    }
}

impl From<Rejection> for Status {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the operations of this API cause no other rejection")]
    fn from(rejection: Rejection) -> Self {
        let exhausted = |message: &dyn fmt::Display| Self::new(Code::ResourceExhausted, message);
        match rejection {
            Rejection::NotFounded => Self::NO_LEADER,
            Rejection::Retired => Self::ELSEWHERE,
            Rejection::Succession(_) => Self::TTL_TOO_LARGE,
            Rejection::Quiet { remaining_ms } => {
                Self::new(Code::Unavailable, describe_quiet_period(remaining_ms))
            }
            Rejection::NamespaceNotFound => Self::new(
                Code::FailedPrecondition,
                "the namespace of --etcd-namespace does not exist; create it with `holdfast namespace create`",
            ),
            Rejection::Tree(why) => Self::new(Code::FailedPrecondition, why),
            Rejection::KeyNotFound => Self::KEY_NOT_FOUND,
            Rejection::SessionNotFound | Rejection::SessionExpired { .. } => Self::LEASE_NOT_FOUND,
            Rejection::SessionExists => Self::LEASE_EXISTS,
            Rejection::RevisionCompacted { .. } => Self::COMPACTED,
            Rejection::FutureRevision { .. } => Self::FUTURE_REVISION,
            Rejection::Denied(denial) if *denial == Denial::Revoked => Self::INVALID_TOKEN,
            Rejection::Denied(denial) if matches!(*denial, Denial::Secret { .. }) => {
                Self::new(Code::PermissionDenied, denial)
            }
            Rejection::Denied(_) => Self::DENIED,
            Rejection::NotValidated => Self::TOO_MANY_REQUESTS,
            Rejection::QuotaExceeded(quota) => exhausted(&quota),
            Rejection::EtcdTooLarge(limit) => exhausted(&limit),
            Rejection::TooManySessions { max } => {
                exhausted(&format_args!("the cluster has its maximum of {max} sessions and leases"))
            }
            Rejection::SessionOwnsTooMuch { max } => {
                exhausted(&format_args!("a lease can have at most {max} keys"))
            }
            other => Self::new(Code::Internal, format_args!("unexpected rejection: {other:?}")),
        }
    }
}
