//! The commands of the replicated log. `apply` reads nothing but the command and the state.

use crate::domain::{HistoryCommand, KeyFingerprint, LockCommand, OperatingCommand};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use crate::access::{AccessChange, Requester};
use crate::domain::{EtcdCommand, Level, RollbackPrefix, SetSchema, Settings, TreeCommand, WriteBatch};
use crate::{
    ClaimId, ConfigKey, FencingToken, LeaderId, LockName, LogTime, NamespaceName, Revision, SessionId,
};

/// The payload that a leader appends to the log for one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The cluster level needed to apply it. It is the first field in every format, so any build can read it.
    pub level: Level,
    /// The leader's reading of the replicated clock. Apply takes the larger of this and its own.
    pub time: LogTime,
    /// Present when the request can be replayed by its `Idempotency-Key`.
    pub replay: Option<ReplayKey>,
    /// The command to apply.
    pub command: Command,
}

/// The identity of a replayable request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplayKey {
    /// SHA-256 of (identity, namespace, method, path, key).
    pub scope: [u8; 32],
    /// SHA-256 of the request's query, relevant headers and body.
    pub fingerprint: [u8; 32],
}

/// A command of the state machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Bootstraps a store with its identity and settings. It is the first entry; a second one has
    /// no effect.
    Found {
        cluster_id: String,
        /// The history id, which a restore changes.
        history_id: u64,
        /// The initial limits and retention.
        settings: Settings,
    },
    /// Advances the replicated clock, so that due work is done.
    Tick,
    /// Creates a namespace unless it exists.
    CreateNamespace { name: NamespaceName },
    /// Deletes an empty namespace.
    DeleteNamespace { name: NamespaceName },
    /// Creates an explicit session, or replays its creation.
    CreateSession {
        /// The client's id; never a reserved one.
        id: SessionId,
        /// The session's parameters.
        spec: SessionSpec,
    },
    /// Ends a session and everything it owns. This is voluntary, so no lock delay applies.
    EndSession { id: SessionId },
    /// Acquires a lock or queues for it. Idempotent by claim id.
    Acquire(Acquire),
    /// Ends a wait that timed out, unless the claim was granted first.
    CancelWait(WaitRef),
    /// Releases a held claim, or takes a queued one out of its queue.
    Release { claim: ClaimRef },
    /// Ends the holder's claim with this token, and lifts the hold or the revocation with it; lock delay applies.
    ForceRelease {
        lock: LockRef,
        /// The token of the claim to end.
        token: FencingToken,
        /// The reason, for the audit log.
        reason: String,
    },
    /// Writes a config value.
    PutConfig(PutConfig),
    /// Deletes a config value.
    DeleteConfig(DeleteConfig),
    /// Ends sessions and waits whose deadline passed on the leader that proposes this.
    Expire(Expire),
    /// Writes a value that a key had at an earlier revision as a new version.
    RollbackConfig(RollbackConfig),
    /// Evaluates conditions and atomically runs one of two lists of operations.
    Txn(Txn),
    /// Deletes one bounded batch of the changes that can no longer be watched.
    Compact(Compact),
    /// Acquires several locks atomically or queues for all of them. Idempotent by claim id.
    AcquireSet(AcquireSet),
    /// Publishes the value of an election's leader.
    Proclaim(Proclaim),
    /// Runs a command for a requester, who becomes the owner of the sessions that it creates. If the policy is enforced
    /// for the requester, its rights and quotas are checked first. A command that is not wrapped is never checked.
    As {
        /// The sender of the request.
        requester: Requester,
        command: Box<Self>,
    },
    /// Changes the policy.
    Access(AccessChange),
    /// Puts and deletes many keys in one revision.
    WriteBatch(WriteBatch),
    /// Restores the keys under a prefix in one revision.
    RollbackPrefix(RollbackPrefix),
    /// Binds a schema to a prefix, or removes it.
    SetSchema(SetSchema),
    /// Runs a write of config keys with an annotation. [`Command::As`] goes around it, not inside.
    Annotated {
        annotation: Annotation,
        /// The write.
        command: Box<Self>,
    },
    /// A command of the etcd API.
    Etcd(EtcdCommand),
    /// Changes the history, or its retention.
    History(HistoryCommand),
    /// Sets the minimum hold of a held claim.
    HoldLock { claim: ClaimRef, min_hold_ms: u64 },
    /// A command of the ZooKeeper API.
    Tree(TreeCommand),
    /// A command for holds, downgrades or lost sessions.
    Lock(LockCommand),
    /// Makes the members encrypt their files with this key. It takes no revision, and changes the result of no read.
    SetEncryptionKey { fingerprint: KeyFingerprint },
    /// Retires or resumes the cluster, sets its quiet period, or raises its revision.
    Operate(OperatingCommand),
    /// Runs an acquire whose wait keeps only these claims of its session from being released. Any other wait keeps them all.
    /// [`Command::As`] goes around it, not inside.
    Holding {
        claims: BTreeSet<ClaimId>,
        /// The acquire.
        command: Box<Self>,
    },
    /// Names the cluster's successor, or makes the state that of a successor.
    Succession(crate::domain::SuccessionCommand),
    /// Records a lease, if it is the longest of its day. Only the leader proposes it, and it takes no revision.
    NoteLease(crate::domain::LeaseRecord),
}

/// The message of a config write, and the proof of its validation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotation {
    /// The message for the history; may be empty.
    pub message: String,
    /// The revision whose schemas the leader validated the values against. If a key has a newer schema, the write is
    /// rejected.
    pub validated_at: Option<Revision>,
}

impl Command {
    /// Returns the command with an annotation, or as it is if the annotation is empty.
    #[must_use]
    pub fn annotated(self, annotation: Annotation) -> Self {
        if annotation == Annotation::default() {
            return self;
        }
        Self::Annotated { annotation, command: Box::new(self) }
    }

    /// Returns the annotation, if there is one.
    #[must_use]
    pub fn annotation(&self) -> Option<&Annotation> {
        if let Self::As { command, .. } = self {
            return command.annotation();
        }
        if let Self::Annotated { annotation, .. } = self { Some(annotation) } else { None }
    }

    /// Returns the claims of a [`Command::Holding`].
    #[must_use]
    pub fn holding(&self) -> Option<&BTreeSet<ClaimId>> {
        if let Self::As { command, .. } = self {
            return command.holding();
        }
        if let Self::Holding { claims, .. } = self { Some(claims) } else { None }
    }
}

/// A lock in its namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LockRef {
    pub namespace: NamespaceName,
    pub lock: LockName,
}

/// A claim of a lock.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClaimRef {
    pub lock: LockRef,
    pub claim: ClaimId,
}

impl ClaimRef {
    /// Returns the claim of a lock set as a whole. Its parts are claims with the same id, one on
    /// each lock.
    #[must_use]
    pub fn lock_set(namespace: NamespaceName, claim: ClaimId) -> Self {
        Self { lock: LockRef { namespace, lock: LockName::lock_sets() }, claim }
    }

    /// Returns the claim with the same id on another lock of the namespace.
    #[must_use]
    pub fn of_lock(&self, lock: &LockName) -> Self {
        let lock = LockRef { namespace: self.lock.namespace.clone(), lock: lock.clone() };
        Self { lock, claim: self.claim.clone() }
    }
}

/// One particular wait: an id can be queued only once, and the revision says which entry queued it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WaitRef {
    pub claim: ClaimRef,
    /// The revision that queued it.
    pub enqueued: Revision,
}

/// The parameters of a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionSpec {
    /// Time to live in milliseconds.
    pub ttl_ms: u64,
    /// A human-readable name.
    pub name: String,
    /// Labels for display and filtering.
    pub labels: BTreeMap<String, String>,
    /// The time for which a lock is not granted after this session lost it, in milliseconds.
    pub lock_delay_ms: u64,
}

/// The owner of a claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimOwner {
    /// A session that exists.
    Session(SessionId),
    /// An implicit session that is created and ended with the claim.
    OwnSession {
        /// Time to live in milliseconds.
        ttl_ms: u64,
    },
}

/// The mode in which a claim holds its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockMode {
    /// One holder, and no shared ones.
    Exclusive,
    /// Any number of shared holders, and no exclusive one.
    Shared,
    /// Permits of a semaphore.
    Permits {
        /// The number of permits requested.
        permits: u32,
        /// The size of the semaphore, which all concurrent claims of the lock must agree on.
        of: u32,
    },
}

/// The kind of a lock while it has holders or waiters. Claims of another kind are rejected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockKind {
    /// One exclusive holder, or any number of shared ones.
    #[default]
    Exclusion,
    /// A semaphore.
    Permits {
        /// The size of the semaphore.
        of: u32,
    },
}

impl LockKind {
    /// Returns the capacity in units. A shared holder takes one of more units than there can be
    /// holders, and an exclusive one takes all, so one addition decides compatibility for every
    /// kind.
    pub(crate) const fn units(self) -> u64 {
        match self {
            Self::Exclusion => u32::MAX as u64,
            Self::Permits { of } => of as u64,
        }
    }
}

impl LockMode {
    /// The kind of lock that it needs.
    #[must_use]
    pub const fn kind(self) -> LockKind {
        match self {
            Self::Exclusive | Self::Shared => LockKind::Exclusion,
            Self::Permits { permits: _, of } => LockKind::Permits { of },
        }
    }

    /// Returns the number of units that a holder in this mode takes.
    pub(crate) const fn units(self) -> u64 {
        match self {
            Self::Exclusive => LockKind::Exclusion.units(),
            Self::Shared => 1,
            Self::Permits { permits, of: _ } => permits as u64,
        }
    }

    /// Returns whether it could ever be granted: it needs at least one permit, and at most the size
    /// of the semaphore.
    #[must_use]
    pub const fn is_possible(self) -> bool {
        match self {
            Self::Exclusive | Self::Shared => true,
            Self::Permits { permits, of } => 0 < permits && permits <= of,
        }
    }
}

/// The behaviour when the lock is not available.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum IfHeld {
    /// Reject the claim without leaving any state.
    Refuse,
    Queue {
        /// How long a request waits, in milliseconds.
        wait_ms: u64,
        /// Whether the claim stays queued when no request waits for it.
        keep_waiting: bool,
    },
}

/// Acquires a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// The claim: its lock and the id that the client chose.
    pub claim: ClaimRef,
    pub owner: ClaimOwner,
    pub mode: LockMode,
    /// The behaviour when the lock is not available.
    pub if_held: IfHeld,
    /// A human-readable label.
    pub label: String,
}

/// Acquires several locks of one namespace, all or none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcquireSet {
    pub namespace: NamespaceName,
    /// The id that the client chose; each of its locks gets a claim of that id.
    pub claim: ClaimId,
    /// The session that holds it.
    pub session: SessionId,
    /// The locks, each with its mode.
    pub locks: BTreeMap<LockName, LockMode>,
    /// The behaviour when not all locks are available.
    pub if_held: IfHeld,
    /// A human-readable label.
    pub label: String,
}

/// Publishes a value as the leader of an election. The value lasts until that leadership ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proclaim {
    pub election: LockRef,
    /// The leader's token.
    pub token: FencingToken,
    pub value: Bytes,
    /// Their media type.
    pub content_type: String,
}

/// A condition on a key that must hold for a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    /// No condition.
    None,
    /// The key exists at exactly this `mod_revision` (`If-Match: "<n>"`).
    ModRevision(Revision),
    /// The key exists (`If-Match: *`).
    Exists,
    /// The key does not exist (`If-None-Match: *`).
    Absent,
}

/// A fence: holds only while a claim of that lock with exactly that token is held.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    /// The lock, in the namespace of the write.
    pub lock: LockName,
    /// The token of the held claim.
    pub token: FencingToken,
}

/// Writes a config value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutConfig {
    pub namespace: NamespaceName,
    pub key: ConfigKey,
    pub value: Bytes,
    /// Their media type.
    pub content_type: String,
    /// The session whose end deletes the key; none for a key that stays.
    pub session: Option<SessionId>,
    /// The manager of the key; empty if it has none.
    pub managed_by: String,
    /// The condition on the key.
    pub precondition: Precondition,
    /// The fence on a lock, if any.
    pub guard: Option<Guard>,
}

/// Deletes a config value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteConfig {
    pub namespace: NamespaceName,
    pub key: ConfigKey,
    /// The condition on the key.
    pub precondition: Precondition,
    /// The fence on a lock, if any.
    pub guard: Option<Guard>,
}

/// The sessions and waits whose deadlines passed on the leader. It has no effect unless the same
/// leadership appended the entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expire {
    /// The leadership that kept the deadlines.
    pub leader: LeaderId,
    /// The sessions to end. Each has its create revision, so that a later session with the same id
    /// is not affected.
    pub sessions: Vec<SessionRef>,
    /// Waits to end.
    pub waits: Vec<WaitRef>,
}

/// One particular session.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionRef {
    pub id: SessionId,
    /// The revision that created it.
    pub create_revision: Revision,
}

/// Writes a value that a key had at an earlier revision as a new version, which no session owns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackConfig {
    pub namespace: NamespaceName,
    pub key: ConfigKey,
    /// The revision whose value is written again.
    pub to: Revision,
    /// The manager of the key; empty if it has none.
    pub managed_by: String,
    /// The condition on the key.
    pub precondition: Precondition,
    /// The fence on a lock, if any.
    pub guard: Option<Guard>,
}

/// A transaction on the keys of one namespace: all of its writes share one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    pub namespace: NamespaceName,
    /// The fence on a lock, if any. If it fails, neither list runs.
    pub guard: Option<Guard>,
    /// The conditions. If all hold, `success` runs; otherwise `failure`.
    pub compare: Vec<Compare>,
    /// The operations to run if all conditions hold. Each key appears at most once.
    pub success: Vec<TxnOp>,
    /// The operations to run otherwise. Each key appears at most once.
    pub failure: Vec<TxnOp>,
}

/// One condition of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compare {
    /// A condition on a key. An absent key has revisions and version 0.
    Key { key: ConfigKey, test: KeyTest },
    /// A claim of a lock with exactly this token is held.
    Lock {
        /// The lock, in the namespace of the transaction.
        lock: LockName,
        /// The required claim id; `None` accepts any.
        claim: Option<ClaimId>,
        token: FencingToken,
    },
}

/// A test of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyTest {
    /// Compares the revision of its last write.
    ModRevision(Comparison, u64),
    /// Compares the revision at which it was last created.
    CreateRevision(Comparison, u64),
    /// Compares the number of writes since it was created.
    Version(Comparison, u64),
    /// Compares its value lexicographically. Always false for an absent key, as in etcd.
    Value(Comparison, Bytes),
    Exists(bool),
}

/// A comparison operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    /// The same.
    Equal,
    /// Not the same.
    NotEqual,
    /// The key's side is smaller than the operand.
    Less,
    /// The key's side is larger than the operand.
    Greater,
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOp {
    /// Writes a value.
    Put {
        key: ConfigKey,
        value: Bytes,
        /// Their media type.
        content_type: String,
        /// The session whose end deletes the key; none for a key that stays.
        session: Option<SessionId>,
        /// The manager of the key; empty if it has none.
        managed_by: String,
    },
    /// Deletes a value.
    Delete { key: ConfigKey },
    /// Reads a value.
    Get { key: ConfigKey },
}

impl TxnOp {
    /// Returns the key of the operation.
    #[must_use]
    pub const fn key(&self) -> &ConfigKey {
        match self {
            Self::Put { key, .. } | Self::Delete { key } | Self::Get { key } => key,
        }
    }
}

impl Comparison {
    pub(crate) fn holds<V: Ord + ?Sized>(self, of_key: &V, given: &V) -> bool {
        match self {
            Self::Equal => of_key == given,
            Self::NotEqual => of_key != given,
            Self::Less => of_key < given,
            Self::Greater => given < of_key,
        }
    }
}

/// The limits of one compaction batch. Those of versions apply only to log entries below level 4.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compact {
    /// Versions beyond the per-key count are deleted if they were superseded before this time.
    pub superseded_before: LogTime,
    /// While the superseded versions exceed this total size, the oldest are deleted regardless of
    /// count and age.
    pub history_bytes: u64,
    /// Maximum number of rows to delete. The next batch continues with the rest.
    pub rows: u64,
}
