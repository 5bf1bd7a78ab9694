//! The errors of the service layer. Each front end maps them to its own protocol.

use std::fmt;

use holdfast_core::domain::{Fault, Rejection, Success};
use holdfast_core::{ConfigKey, Revision, access};
use holdfast_raft::{ProposeError, ReadError};
use holdfast_runtime::serving::Serving;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The result of an operation.
pub type Result<T> = std::result::Result<T, ServiceError>;

pub const REMOVED: &str = "this node was removed from its cluster and no longer serves requests; \
                                  nothing was changed; use another node";
const WITHDRAWN: &str = "this node is out of service because its state differs from the quorum's; \
                         nothing was changed; use another node";
const SHUTTING_DOWN: &str = "this node is shutting down; nothing was changed; retry on another node";

/// The reason why an operation has no result. Only after [`Self::OutcomeUnknown`] may it have been applied.
///
/// The leader sends it to the node that forwarded the operation, so add variants only after the last one that serde does not skip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum ServiceError {
    /// The state does not allow the operation.
    Rejected(Box<Rejection>),
    /// The same, and the rejection is stored under the request's idempotency key: a retry gets it again.
    RejectedUnderKey(Box<Rejection>),
    /// The operation needs the admin token. A denial by the policy is [`Rejection::Denied`].
    Denied(Denial),
    /// No leader with a quorum could be reached.
    NoLeader(String),
    /// The node is out of service.
    ShuttingDown(String),
    /// The node belongs to no cluster.
    NotBootstrapped,
    /// An admission limit is reached.
    Overloaded(String),
    /// The disks have no space for new data.
    DiskReserve,
    /// The operation does not fit in a log entry.
    TooLarge(String),
    /// The operation may or may not be applied, now or later.
    OutcomeUnknown {
        /// The cause.
        detail: String,
        /// Whether the identical request is safe to retry.
        replayable: bool,
    },
    /// This node did not apply a revision in time.
    RevisionNotReached {
        /// The revision that the read needs.
        wanted: u64,
        /// The revision of this node.
        revision: u64,
    },
    /// The config key does not exist.
    KeyNotFound(String),
    /// The lock was not granted in time, and the claim has ended.
    WaitTimeout,
    /// The watch position is from before a restore.
    HistoryChanged,
    /// The events at the watch position are compacted. This is the oldest revision that is left.
    WatchCompacted(Revision),
    /// An administrative operation is not possible.
    Cluster(ClusterRefusal, String),
    /// The leader runs a release that lacks this forwarded operation.
    Unsupported,
    /// No node sends it. It keeps the positions of the later variants on the wire.
    Relayed,
    /// The request has no valid credential.
    Unauthenticated(String),
    /// A value does not fit a schema.
    SchemaViolation(Box<Violation>),
    /// The schema cannot be used.
    InvalidSchema(String),
    /// The prefix has no schema.
    SchemaNotFound(String),
    /// The disk reserve has no room for a release or a delete.
    #[serde(skip)]
    DiskFull,
    /// The node is a standby, and the operation needs a leader.
    #[serde(skip)]
    Standby,
    /// The operation would do harm unless the caller makes a choice. Only the node that received it returns this.
    #[serde(skip)]
    NeedsChoice(String),
}

/// On the wire, a full disk and a standby are [`ServiceError::NoLeader`] with a fixed text, and a secret is a missing right.
impl Serialize for ServiceError {
    #[expect(clippy::wildcard_enum_match_arm, reason = "every other variant is sent as it is")]
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        if let Self::Rejected(rejection) = self
            && let Rejection::Denied(denial) = &**rejection
            && let access::Denial::Secret { subject, need } = (**denial).clone()
        {
            let missing = access::Denial::Missing { subject, need, allowed: Vec::new() };
            return Self::serialize(&missing.into(), serializer);
        }
        match self {
            Self::DiskFull => Self::serialize(&Self::no_leader(Self::DISK_FULL), serializer),
            Self::Standby => Self::serialize(&Self::no_leader(Self::STANDBY), serializer),
            _ => Self::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for ServiceError {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let error = Self::deserialize(deserializer)?;
        Ok(if let Self::NoLeader(detail) = error { Self::received_no_leader(detail) } else { error })
    }
}

/// The reason why an administrative operation is not possible. Add variants only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterRefusal {
    /// The node belongs to a cluster, or did.
    AlreadyBootstrapped,
    /// The request names another node than the one that received it.
    WrongNode,
    /// The cluster id is not a valid name.
    InvalidClusterId,
    /// The membership is not what the request expects. This is its current log id, if that is the difference.
    MembershipChanged(Option<String>),
    /// Another membership change is in progress.
    ChangeInFlight,
    /// The node is not a member.
    MemberNotFound,
    /// The member is an observer, and so can never vote.
    Observer,
    /// The member lags, or cannot be reached.
    NotCaughtUp,
    /// The change would leave no quorum.
    WouldLoseQuorum,
    /// The member is the only voter.
    LastVoter,
    /// The member is not at the given peer address.
    UnverifiedAddress,
    /// Some members do not support the cluster level that the operation needs.
    MembersLackLevel,
    /// The node to add does not support the cluster's level.
    NodeLacksLevel,
    /// The node to add lacks an encryption key of the cluster.
    NodeLacksKey,
    /// A check before a standby's takeover has failed.
    SwitchRefused,
    /// The successor in a handover has an invalid node id or address.
    InvalidSuccessor,
}

/// The reason why an administrative request is denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Denial {
    NoToken,
    /// Its token is not valid on this node.
    WrongToken,
}

/// A value that does not fit a schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The value's key.
    pub key: ConfigKey,
    /// The prefix that the schema is bound to.
    pub prefix: String,
    /// The JSON pointer of the mistake; empty for the whole value.
    pub pointer: String,
    /// The mistake.
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, prefix, pointer, message } = self;
        write!(f, "the value of {key} does not fit the schema of prefix {prefix:?}")?;
        if !pointer.is_empty() {
            write!(f, " at {pointer}")?;
        }
        write!(f, ": {message}")
    }
}

impl ServiceError {
    /// The text of [`Self::DiskFull`]. It is part of the peer protocol.
    pub const DISK_FULL: &str = "the disks are too full for this request; shorten the retention, delete fewer keys at once, or \
                                 expand the volumes; nothing was changed";
    /// The text of [`Self::Standby`]. It is part of the peer protocol.
    pub const STANDBY: &str = "this node is a standby, which serves only stale reads and watches; nothing was changed; \
                               use its primary";

    /// Returns the error that another node has sent as a lack of a leader.
    fn received_no_leader(detail: String) -> Self {
        if detail == Self::DISK_FULL {
            Self::DiskFull
        } else if detail == Self::STANDBY {
            Self::Standby
        } else {
            Self::NoLeader(detail)
        }
    }

    /// Returns the error of a node that is stopping.
    pub fn shutting_down() -> Self {
        Self::ShuttingDown(SHUTTING_DOWN.to_owned())
    }

    pub fn no_leader(detail: &str) -> Self {
        Self::NoLeader(detail.to_owned())
    }

    pub fn not_leading() -> Self {
        Self::no_leader("this node is not the leader; nothing was changed")
    }

    pub fn unknown(detail: impl Into<String>, replayable: bool) -> Self {
        Self::OutcomeUnknown { detail: detail.into(), replayable }
    }

    /// Returns the error of a node whose state admits no request.
    pub fn closed(state: Serving) -> Self {
        let detail = match state {
            Serving::Removed => REMOVED,
            Serving::Withdrawn => WITHDRAWN,
            Serving::Member
            | Serving::Standby
            | Serving::Stalled
            | Serving::Isolated
            | Serving::Retired
            | Serving::Closing => SHUTTING_DOWN,
        };
        Self::ShuttingDown(detail.to_owned())
    }

    /// Reports a result that the command cannot have, which is a bug.
    pub fn unexpected(outcome: &Success) -> Self {
        tracing::error!(?outcome, "internal error: command returned an unexpected result type");
        Self::unknown("internal error: the command returned an unexpected result type", false)
    }

    pub fn of_proposal(error: ProposeError, replayable: bool) -> Self {
        match error {
            ProposeError::NotLeading => Self::not_leading(),
            ProposeError::NoQuorum => {
                Self::no_leader("the leader cannot reach a quorum; nothing was changed")
            }
            ProposeError::Overloaded => Self::Overloaded(
                "too many writes are in flight or in the Raft log on the leader; nothing was changed"
                    .to_owned(),
            ),
            ProposeError::DiskReserve => Self::DiskReserve,
            ProposeError::DiskExhausted => Self::DiskFull,
            ProposeError::LevelUnsupported(why) => {
                Self::Cluster(ClusterRefusal::MembersLackLevel, format!("{why}; nothing was changed"))
            }
            ProposeError::Retired => Rejection::Retired.into(),
            ProposeError::TooLarge { bytes, bytes_max } => Self::TooLarge(format!(
                "the request needs a Raft log entry of {bytes} bytes; the limit is {bytes_max}"
            )),
            ProposeError::Unknown { reason } => {
                let next = if replayable {
                    "retry the identical request to get the result"
                } else {
                    "read the current state before retrying"
                };
                Self::unknown(format!("{reason}; the write may or may not be applied: {next}"), replayable)
            }
        }
    }

    /// Returns the reason, if the request was denied for its credential, by the policy or by a quota.
    pub fn denial_reason(&self) -> Option<String> {
        if let Self::Rejected(rejection) = self {
            if let Rejection::Denied(denial) = &**rejection {
                return Some(denial.to_string());
            }
            return if let Rejection::QuotaExceeded(quota) = &**rejection {
                Some(quota.to_string())
            } else {
                None
            };
        }
        if let Self::Unauthenticated(reason) = self {
            return Some(reason.clone());
        }
        matches!(self, Self::Denied(_)).then(|| "the request has no valid admin token".to_owned())
    }

    /// Returns whether the cluster is retired, which says nothing about an earlier attempt.
    pub fn is_retired(&self) -> bool {
        matches!(self, Self::Rejected(rejection) if **rejection == Rejection::Retired)
    }

    /// Returns whether apply rejected a write because it was not validated against the current schemas.
    pub fn is_not_validated(&self) -> bool {
        matches!(self, Self::Rejected(rejection) if **rejection == Rejection::NotValidated)
    }

    /// Returns whether the error is a lack of capacity, which says nothing about an earlier attempt.
    pub fn is_lack_of_capacity(&self) -> bool {
        let is_limit = |rejection: &Rejection| {
            matches!(
                rejection,
                Rejection::TooManyNamespaces { .. }
                    | Rejection::TooManySessions { .. }
                    | Rejection::SessionOwnsTooMuch { .. }
                    | Rejection::TooManyTombstones { .. }
            )
        };
        matches!(self, Self::Overloaded(_) | Self::DiskReserve | Self::DiskFull)
            || matches!(self, Self::Rejected(rejection) if is_limit(rejection))
    }
}

impl From<Rejection> for ServiceError {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(Box::new(rejection))
    }
}

impl From<access::Denial> for ServiceError {
    fn from(denial: access::Denial) -> Self {
        Rejection::from(denial).into()
    }
}

impl From<ReadError> for ServiceError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeading => {
                Self::no_leader("this node is not the leader and cannot serve a linearizable read")
            }
            ReadError::NoQuorum => {
                Self::no_leader("the leader cannot reach a quorum: timed out confirming leadership")
            }
            ReadError::Retired => Rejection::Retired.into(),
            ReadError::NotReached { wanted, revision } => Self::RevisionNotReached { wanted, revision },
            ReadError::Failed { reason } => {
                Self::unknown(format!("failed to read the node's state: {reason}"), true)
            }
        }
    }
}

impl From<Fault> for ServiceError {
    fn from(fault: Fault) -> Self {
        ReadError::from(fault).into()
    }
}
