//! The results of `apply`: a success or a rejection, both plain data. A rejection changes nothing.

use crate::domain::{Erased, Hold, RetentionRules};
use serde::{Deserialize, Serialize};

use std::collections::BTreeMap;

use crate::access::{Denial, InvalidAccess, QuotaExceeded};
use crate::domain::{
    BatchLimit, BatchOutcome, ClaimRef, ConfigItem, EtcdLimit, EtcdOutcome, Event, LockKind, LockMode,
    SessionSpec,
};
use crate::{ConfigKey, FencingToken, LockName, LogTime, NamespaceName, Revision, SessionId};

/// The result of applying one entry.
#[must_use]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The result for the proposer of the entry.
    pub outcome: Outcome,
    /// The store's revision after the entry.
    pub revision: Revision,
    /// The events, in revision order, including those caused only by the passing of time.
    pub events: Vec<Event>,
}

/// The result of one entry. It is stored in idempotency records, so its encoding is a stored
/// format.
pub type Outcome = Result<Success, Rejection>;

/// The result of a successful command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Success {
    /// The store is bootstrapped, by this entry or an earlier one.
    Founded,
    /// The clock moved.
    Ticked,
    /// The namespace exists.
    Namespace {
        /// When it was created.
        create_revision: Revision,
        /// Whether this entry created it.
        created: bool,
    },
    /// The namespace is gone.
    NamespaceDeleted,
    /// The session exists.
    Session {
        /// When it was created.
        create_revision: Revision,
        /// Its parameters.
        spec: SessionSpec,
        /// Whether this entry created it.
        created: bool,
    },
    /// The session is ended, also if it had ended before or never existed.
    SessionEnded,
    /// The claim holds its lock.
    Held {
        /// The grant's token.
        token: FencingToken,
        /// The holder.
        session: SessionId,
        /// Whether this entry granted it, rather than an earlier one.
        granted: bool,
    },
    /// The claim waits.
    Queued {
        /// The revision that queued it.
        enqueued: Revision,
        /// The waiting session.
        session: SessionId,
        /// Claims before it in the queue, not counting holders.
        position: u64,
        /// The first few holders of the lock.
        holders: Vec<Holder>,
        /// Whether this entry queued it, rather than an earlier one.
        queued: bool,
    },
    /// The wait timed out before a grant, and the claim is ended.
    WaitTimedOut,
    /// The claim is ended, also if it had ended before or never existed.
    Released,
    /// The holder's claim was ended by force.
    ForceReleased {
        /// The claim that was ended.
        claim: ClaimRef,
        session: SessionId,
        /// The revision that ended it.
        revision: Revision,
    },
    /// The value is written.
    ConfigPut {
        /// The revision at which the key was last created.
        create_revision: Revision,
        /// This write.
        mod_revision: Revision,
        /// Writes since the key was created, this one included.
        version: u64,
    },
    /// The key is absent.
    ConfigDeleted {
        /// This delete; none when the key was absent before.
        revision: Option<Revision>,
    },
    /// The due sessions and waits that still existed were ended.
    Expired {
        /// Sessions ended.
        sessions: u64,
        /// Waits ended.
        waits: u64,
    },
    /// The proposer was not the leader of the entry, so nothing was ended.
    ExpireVoid,
    /// The transaction is done.
    Txn {
        /// Whether all conditions held, so that the `success` list ran.
        succeeded: bool,
        /// The revision of its writes; none when it wrote nothing.
        revision: Option<Revision>,
        /// The result of each operation.
        results: Vec<TxnResult>,
    },
    /// The set holds all its locks.
    SetHeld {
        /// The token of each lock's grant.
        tokens: BTreeMap<LockName, FencingToken>,
        /// The holder.
        session: SessionId,
        /// Whether this entry granted it, rather than an earlier one.
        granted: bool,
    },
    /// The set waits.
    SetQueued {
        /// The revision that queued it.
        enqueued: Revision,
        /// The waiting session.
        session: SessionId,
        /// Claims before it in the queue of each lock, not counting holders.
        positions: BTreeMap<LockName, u64>,
        /// Whether this entry queued it, rather than an earlier one.
        queued: bool,
    },
    /// The leader's value is published.
    Proclaimed {
        /// Since this revision.
        revision: Revision,
    },
    /// One batch was compacted.
    Compacted {
        /// Number of deleted rows.
        rows: u64,
        /// Config below this revision may be incomplete.
        compacted_revision: Revision,
        /// Whether the row limit left more to compact.
        more: bool,
    },
    /// The policy is as the change asked.
    AccessChanged {
        /// The revision of the change; none when it had no effect.
        revision: Option<Revision>,
        /// Whether the record or key set existed before.
        existed: bool,
    },
    /// The batch or the prefix rollback is done.
    Batch(BatchOutcome),
    /// The schema is bound or removed.
    SchemaSet {
        /// The revision that did so, which is an earlier one for an identical schema. None if there was nothing to remove.
        revision: Option<Revision>,
        /// Whether the prefix had a schema before.
        existed: bool,
    },
    /// The etcd transaction is done.
    EtcdTxn(EtcdOutcome),
    /// The retention is now this.
    Retention(RetentionRules),
    /// Superseded versions were deleted.
    Trimmed {
        versions: u64,
        /// The size of their keys and values.
        bytes: u64,
        /// Whether the limits of an entry left some.
        more: bool,
    },
    /// One step of an erasure is done.
    Erased(Erased),
    /// The release that the command concerned.
    Release(Box<crate::domain::Release>),
    /// The command has no further result.
    Done,
    /// A ZooKeeper session has a new connection, with this number.
    Connected { session: i64, connection: Revision },
    /// The outcome of each request of a ZooKeeper client.
    Znodes(Vec<crate::domain::ZnodeOutcome>),
    /// A step of this import is done. `more` means that its beginning must be repeated.
    Import { import: Revision, more: bool },
    /// The lock is closed for maintenance, since the time `now`.
    Closed { hold: Box<Hold>, now: LogTime },
    /// Like [`Self::ForceReleased`], and the lock opens after this time at the latest.
    Revoked { claim: ClaimRef, session: SessionId, revision: Revision, opens_in_ms: u64 },
    /// The session is ended, and its locks wait for its client for at most this time.
    SessionRevoked { opens_in_ms: u64 },
}

/// The result of one operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnResult {
    /// The value is written.
    Put {
        key: ConfigKey,
        /// The revision at which the key was last created.
        create_revision: Revision,
        /// This write.
        mod_revision: Revision,
        /// Writes since it was created, this one included.
        version: u64,
    },
    /// The key is absent.
    Deleted {
        key: ConfigKey,
        /// Whether it existed.
        deleted: bool,
    },
    /// The key's item before the transaction.
    Got {
        key: ConfigKey,
        /// Its value; none when it did not exist.
        item: Option<ConfigItem>,
    },
}

/// A holder of a lock, as reported in responses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The claim's id.
    pub claim: String,
    pub session: SessionId,
    pub session_name: String,
    pub mode: LockMode,
    /// The claim's label.
    pub label: String,
    /// The token of the grant.
    pub token: FencingToken,
    /// The time since the grant, in replicated milliseconds.
    pub held_ms: u64,
}

/// A wait that is part of a deadlock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckWait {
    pub session: SessionId,
    pub session_name: String,
    pub lock: LockName,
    /// The namespace of the lock.
    pub namespace: NamespaceName,
}

/// The reason why a claim or session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EndReason {
    /// Its client ended it.
    Released,
    /// Its session's time to live ended.
    Expired,
    /// Its wait timed out.
    TimedOut,
    /// Its client took it out of the queue.
    LeftQueue,
    /// It was deleted before it was created.
    DeletedUnseen,
    /// An administrator ended it.
    Forced,
}

/// The reason why a command was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The store is not bootstrapped.
    NotFounded,
    /// No such namespace.
    NamespaceNotFound,
    /// The namespace holds keys, claims or running lock delays.
    NamespaceNotEmpty,
    /// The store has the maximum number of namespaces.
    TooManyNamespaces {
        /// The bound.
        max: u64,
    },
    /// The session does not exist and has no tombstone.
    SessionNotFound,
    /// The session has ended.
    SessionExpired { reason: EndReason },
    /// The id is taken by a session with another body.
    SessionExists,
    /// The store has the maximum number of sessions.
    TooManySessions {
        /// The bound.
        max: u64,
    },
    /// The session owns the maximum number of claims and keys.
    SessionOwnsTooMuch {
        /// The bound.
        max: u64,
    },
    /// The store has the maximum number of tombstones, and none is old enough to delete.
    TooManyTombstones {
        /// The bound.
        max: u64,
    },
    /// The lock is held, or closed by a lock delay.
    LockHeld {
        /// The first few holders.
        holders: Vec<Holder>,
        /// Number of waiters, which take precedence.
        queued: u64,
        /// The remaining lock delay, in replicated milliseconds; 0 without one.
        delay_remaining_ms: u64,
    },
    /// A lock of the set is not available.
    SetHeld {
        /// The first such lock by name.
        lock: LockName,
        /// The first few holders.
        holders: Vec<Holder>,
        /// Number of waiters, which take precedence.
        queued: u64,
        /// The remaining lock delay, in replicated milliseconds; 0 without one.
        delay_remaining_ms: u64,
    },
    /// The claim requests no permit, or more than the semaphore has.
    ImpossiblePermits {
        /// The requested permits.
        permits: u32,
        /// The size of the semaphore.
        of: u32,
    },
    /// A set has no locks, or too many.
    LockSetSize {
        /// The bound.
        max: u64,
    },
    /// The lock has holders or waiters, and is of another kind than the claim needs.
    LockModeConflict {
        lock: LockName,
        /// The kind that it has now.
        kind: LockKind,
    },
    /// The claim would wait forever, for sessions that wait for its own session.
    WouldDeadlock {
        /// The first few waits of the cycle, starting with that of the rejected claim.
        stuck: Vec<StuckWait>,
    },
    /// The id is taken by a claim with another body.
    ClaimConflict,
    ClaimEnded {
        reason: EndReason,
        /// The token it had, if it was ever held.
        token: Option<FencingToken>,
    },
    /// The claim does not exist and has no tombstone.
    ClaimNotFound,
    /// The lock has the maximum number of claims.
    QueueFull {
        /// The bound.
        max: u64,
    },
    /// The lock's holder has another token, or there is none.
    TokenMismatch {
        /// The tokens of the holders.
        held: Vec<FencingToken>,
    },
    /// The guard's claim is not held.
    StaleToken {
        /// The token held now, if any.
        held: Option<FencingToken>,
    },
    /// The key does not meet the precondition.
    RevisionMismatch {
        /// The key's `mod_revision`; none when it does not exist.
        current: Option<Revision>,
    },
    /// The key did not exist at the revision.
    KeyNotFound,
    /// The key's value at the revision is compacted.
    RevisionCompacted {
        /// The oldest revision at which config is complete.
        oldest: Revision,
    },
    /// The store has not reached the revision.
    FutureRevision {
        /// The store's revision.
        revision: Revision,
    },
    /// The values that the transaction reads are too large together.
    TxnAnswerTooLarge {
        /// The bound in bytes.
        bytes_max: u64,
    },
    /// The idempotency key was used for another request.
    ReplayKeyReused,
    /// The response to the first request with this key was too large to store. The client must read
    /// the state instead.
    ReplayAnswerNotKept,
    /// The requester is not authorized. Never stored in an idempotency record.
    Denied(Box<Denial>),
    /// The command would exceed a quota. Never stored in an idempotency record.
    QuotaExceeded(Box<QuotaExceeded>),
    /// The change of the policy is invalid.
    InvalidAccess(InvalidAccess),
    /// Like [`Rejection::WouldDeadlock`], but the requester may not read all locks of the cycle.
    WouldDeadlockWithHidden {
        /// The waits on locks that it may read.
        stuck: Vec<StuckWait>,
        /// The number of the other waits.
        hidden: u64,
    },
    /// The batch or the prefix rollback exceeds a limit.
    BatchTooLarge(BatchLimit),
    /// A key under the prefix changed after the revision of the condition.
    PrefixChanged {
        /// The first such key.
        key: ConfigKey,
        /// Its newest change.
        revision: Revision,
    },
    /// The namespace has the maximum number of schemas.
    TooManySchemas {
        /// The bound.
        max: u64,
    },
    /// A value was not validated against the current schemas. Never stored in an idempotency record.
    NotValidated,
    /// The etcd request exceeds a limit.
    EtcdTooLarge(EtcdLimit),
    /// The session is an etcd lease or a ZooKeeper session, which owns only keys.
    LeaseCannotClaim,
    /// The releases of the prefix do not allow it.
    Release(crate::domain::ReleaseRejection),
    /// The namespace has the maximum number of secret prefixes.
    TooManySecretPrefixes,
    /// The ZooKeeper tree does not allow it.
    Tree(crate::domain::TreeRejection),
    /// The lock has a hold.
    LockClosed {
        lock: LockName,
        /// The first few holders.
        holders: Vec<Holder>,
        /// The time until all its holds and its lock delay have ended.
        delay_remaining_ms: u64,
        hold: Box<Hold>,
        /// The time of the entry.
        now: LogTime,
    },
    /// The claim is queued, or is not for a single read-write lock.
    CannotDowngrade,
    /// The cluster creates no session yet, because leases of the cluster that it replaces may still run.
    Quiet {
        /// The rest of the quiet period, in replicated milliseconds.
        remaining_ms: u64,
    },
    /// The cluster is retired. Never stored in an idempotency record, and says nothing about an earlier attempt.
    Retired,
    /// The rules of succession do not allow it.
    Succession(crate::domain::SuccessionRejection),
}
