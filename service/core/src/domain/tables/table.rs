//! The ordered tables that hold the state, behind a trait with two implementations: in memory and RocksDB.

use std::collections::BTreeMap;
use std::ops::Bound;

use strum::VariantArray;

use crate::domain::tables::record::carried_checksum;

/// One table. The number is the first byte of a row's key on disk, so it is a format: never renumber.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, VariantArray)]
#[repr(u8)]
pub enum Table {
    /// One row: revision, clock, level, settings, identity, counters.
    Meta = 0x01,
    /// Namespace name → namespace.
    Namespace = 0x02,
    /// Session id → live session.
    Session = 0x03,
    /// (session, group) → claims of a live session that are not inline in its row.
    SessionClaim = 0x04,
    /// Session id → ended session.
    SessionTombstone = 0x05,
    /// (namespace, lock) → lock that is in use or was recently.
    Lock = 0x06,
    /// (namespace, lock, token) → claim: holders that are not inline in the lock's row.
    Holder = 0x07,
    /// (namespace, lock, enqueue revision) → claim: waiters, in order.
    Queue = 0x08,
    /// (namespace, lock, claim) → live or ended claim.
    Claim = 0x09,
    /// (namespace, election) → the leader's published value.
    ElectionValue = 0x0a,
    /// (session, revision, namespace, lock, claim) → (): tombstones that live as long as their explicit session.
    SessionClaimTombstone = 0x0b,
    /// (class, time, revision, kind, key) → (): tombstones by age, then idle locks by age.
    Age = 0x0c,
    /// (due time, namespace, lock) → (): running lock delays.
    LockDelay = 0x0d,
    /// (namespace, key) → the newest version's metadata, absent when deleted.
    ConfigHead = 0x0e,
    /// (namespace, key, revision) → the revisions of several versions, or one whole version from below level 5.
    ConfigVersion = 0x0f,
    /// Scope → idempotency record.
    Replay = 0x10,
    /// Sequence number → scope: idempotency records by age.
    ReplayAge = 0x11,
    /// Node id → permanently removed node.
    RemovedNode = 0x12,
    /// (revision, namespace, key) → (): the changes that create a key, and all from below level 5, for watches.
    ConfigChange = 0x13,
    /// (revision, namespace, key) → the version that this revision superseded, while that is kept.
    Superseded = 0x14,
    /// (revision, namespace, key) → (): superseded versions that are retained only by age.
    Prunable = 0x15,
    /// (session, namespace, key) → (): the config keys that a live session owns.
    SessionKey = 0x16,
    /// (revision, ordinal) → a lock or session event from below level 5, for watches.
    Event = 0x17,
    /// (class, name) → the policy's revision, a record, or the keys of an issuer.
    Policy = 0x18,
    /// Session id → the subject that owns the live or ended session.
    SessionOwner = 0x19,
    /// (subject, session) → (): live sessions by owner.
    OwnedSession = 0x1a,
    /// Account → its numbers of sessions and idempotency records.
    AccountUsage = 0x1b,
    /// Namespace name → the size of its current keys and values.
    NamespaceBytes = 0x1c,
    /// (account, sequence number) → scope: idempotency records by account and age.
    AccountReplay = 0x1d,
    /// Sequence number → the account of an idempotency record.
    ReplayAccount = 0x1e,
    /// Revision → the caller and message of a config change.
    Note = 0x1f,
    /// Namespace name → its prefixes that have a schema, if there are any.
    Schemas = 0x20,
    /// (namespace, prefix) → a schema.
    SchemaDocument = 0x21,
    /// Namespace name → the revision of the last compaction by an etcd client.
    EtcdFloor = 0x22,
    /// Node id → the URL at which the member serves etcd clients.
    EtcdMember = 0x23,
    /// Namespace name → its retention, and one row for the cluster.
    Retention = 0x24,
    /// Namespace name → its compacted revision. Like the history, it outlives the namespace.
    Compacted = 0x25,
    /// (namespace, depth, hash) → the compacted revision of the folders with that hash.
    CompactedFolder = 0x26,
    /// (namespace, prefix) → its releases.
    Releases = 0x27,
    /// Revision → the items of a release.
    ReleaseItems = 0x28,
    /// Namespace name → its prefixes that have releases, and one row with the revision of their last change.
    ReleasedPrefixes = 0x29,
    /// (namespace, prefix) → the same, while a rollout is in progress.
    Rollout = 0x2a,
    /// Namespace name → its secret prefixes.
    SecretPrefixes = 0x2b,
    /// Namespace name → its ZooKeeper tree.
    Tree = 0x2c,
    /// (namespace, parent, name) → a znode without its data.
    Znode = 0x2d,
    /// (namespace, path) → the names of a znode's children, if they are few.
    ZnodeChildren = 0x2e,
    /// (namespace, due time, path) → (): containers that have become empty.
    DueContainer = 0x2f,
    /// The id of a ZooKeeper session → its password and its connection.
    TreeSession = 0x30,
    /// (namespace, lock) → the holds of a closed lock.
    Hold = 0x31,
    /// (namespace, lock, claim) → the minimum hold that a queued claim has asked for.
    QueuedHold = 0x32,
    /// The id of a ZooKeeper session → what its token has proved.
    TreeCredential = 0x33,
    /// (namespace, prefix) → the deadline and the consumers of the rollout in progress.
    RolloutProgress = 0x34,
    /// (namespace, prefix) → the starts and ends of its last rollouts.
    RolloutHistory = 0x35,
    /// (revision, namespace, key) → a version or a delete, with its bytes.
    VersionLog = 0x36,
    /// One row: how far the versions of the earlier levels have been moved to the version log.
    Conversion = 0x37,
    /// First revision → the lock and session events of several revisions.
    EventChunk = 0x38,
    /// One row: the fingerprint of the key that encrypts the files of the members.
    Encryption = 0x39,
    /// One row, unless the cluster is active: its retirement and its quiet period.
    OperatingState = 0x3a,
    /// One row: the cluster's predecessors and successor.
    Succession = 0x3b,
    /// (namespace, prefix) → the options of the rollout in progress, if it has any.
    RolloutOptions = 0x3c,
    /// One row: the namespace that the members serve to etcd clients.
    EtcdNamespace = 0x3d,
    /// (namespace, parent, name) → the lifetime of a znode that has a TTL.
    ZnodeTtl = 0x3e,
    /// Day → the longest lease of that day.
    LongestLease = 0x3f,
    /// (namespace, lock, token) → a revoked grant that keeps its lock closed.
    Revocation = 0x40,
    /// (session, namespace, claim, lock) → the same.
    SessionRevocation = 0x41,
    /// (namespace, lock, claim) → (): claims that were queued provisionally, and are not confirmed.
    ProvisionalClaim = 0x42,
}

impl Table {
    /// All tables, in the order of their numbers.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("same length");

    /// The table's number on disk.
    #[must_use]
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// The table that has this number on disk.
    pub fn of_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }

    /// The table's index in [`Table::ALL`].
    #[must_use]
    pub(crate) const fn index(self) -> usize {
        self as usize - 1
    }
}

/// A row: its key within the table, and its sealed value.
pub type Row = (Vec<u8>, Vec<u8>);

/// Takes the key and the value of a row, and returns whether to continue.
pub type RowVisitor<'v> = dyn FnMut(&[u8], &[u8]) -> bool + 'v;

/// Reads of the tables at one moment.
pub trait Tables {
    /// Reads the value of a row.
    ///
    /// # Errors
    /// [`Fault`] if the storage fails. The node then stops.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault>;

    /// Like [`Self::get`], during a scan that keeps few of the values. A reader's memory budget does not count it.
    fn inspect(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.get(table, key)
    }

    /// Reads the checksum stored in a row, without verifying it.
    fn checksum(&self, table: Table, key: &[u8]) -> Result<Option<u32>, Fault> {
        Ok(self.get(table, key)?.map(|value| carried_checksum(&value)))
    }

    /// The first `limit` rows of a range, in the order of keys.
    fn range(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault>;

    /// Visits the rows of a range in order. `visit` must not read another range, except of the version log, which is never cached.
    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        visit: &mut RowVisitor<'_>,
    ) -> Result<(), Fault> {
        let mut next = self.range(table, from, to, 1)?.pop();
        while let Some((key, _)) = next.filter(|(key, value)| visit(key, value)) {
            next = self.range(table, Bound::Excluded(&key), to, 1)?.pop();
        }
        Ok(())
    }

    /// The last `limit` rows of a range, the last one first.
    fn range_back(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault>;
}

/// A fatal error: the store's data is corrupt, has an unknown format, or cannot be read. Unlike a
/// rejection it stops the node, and nothing of the batch is written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The storage failed.
    #[error("failed to read table {table:?}: {reason}")]
    Read {
        table: Table,
        /// The storage error.
        reason: String,
        /// Its meaning for the data.
        kind: FailureKind,
    },
    /// A row's checksum or encoding is wrong.
    #[error("row {key} of table {table:?} is damaged: {what}")]
    Damaged {
        table: Table,
        /// The row's key, escaped.
        key: String,
        /// The defect.
        what: &'static str,
    },
    /// A row is written in a newer format.
    #[error("table {table:?} format {found} is newer than {known}, the newest this build reads")]
    NewerFormat {
        table: Table,
        /// The format found.
        found: u8,
        /// The newest known.
        known: u8,
    },
    /// A proposal is damaged or written in a newer format.
    #[error("cannot decode the proposal in a Raft log entry: {0}")]
    Proposal(#[from] crate::domain::ProposalError),
    /// The entry or the state is of a cluster level that this build does not support.
    #[error("cluster level {needed} is newer than {known}, the highest level that this build supports")]
    LevelTooHigh {
        /// The required level.
        needed: u32,
        /// The highest level of this build.
        known: u32,
    },
}

/// The meaning of a storage failure for the data. Only damage justifies giving up a disk, and the operator replaces
/// members on that basis.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum FailureKind {
    /// The data is corrupt or missing.
    Damaged,
    /// A newer build wrote it.
    Newer,
    /// The data is encrypted with a key that the node lacks.
    KeyMissing,
    /// The data may be intact. The disk may be full, deny access, or be temporarily unavailable.
    Nothing,
}

/// The writes of a batch: for each row its new value, or `None` if it is deleted.
pub type Changes = Vec<((Table, Vec<u8>), Option<Vec<u8>>)>;

/// The tables in memory: for the model, simulation and tests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemoryTables {
    rows: [BTreeMap<Vec<u8>, Vec<u8>>; Table::ALL.len()],
}

impl Default for MemoryTables {
    fn default() -> Self {
        Self { rows: Table::ALL.map(|_| BTreeMap::new()) }
    }
}

impl MemoryTables {
    /// Writes a batch.
    pub fn write(&mut self, changes: Changes) {
        for ((table, key), value) in changes {
            let rows = &mut self.rows[table.index()];
            match value {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
    }

    /// All rows, in order.
    pub fn rows(&self) -> impl Iterator<Item = (Table, &[u8], &[u8])> {
        Table::ALL.into_iter().flat_map(|table| {
            self.rows[table.index()].iter().map(move |(key, value)| (table, key.as_slice(), value.as_slice()))
        })
    }
}

/// Whether a range can hold anything. `BTreeMap::range` panics on a range that ends before it starts.
pub(crate) fn is_range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => true,
        (Bound::Included(from), Bound::Included(to)) => from <= to,
        (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) => {
            from < to
        }
    }
}

impl Tables for MemoryTables {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        Ok(self.rows[table.index()].get(key).cloned())
    }

    fn range(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        if !is_range(from, to) {
            return Ok(Vec::new());
        }
        let rows = self.rows[table.index()].range::<[u8], _>((from, to));
        Ok(rows.take(limit).map(|(k, v)| (k.clone(), v.clone())).collect())
    }

    fn range_back(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        if !is_range(from, to) {
            return Ok(Vec::new());
        }
        let rows = self.rows[table.index()].range::<[u8], _>((from, to));
        Ok(rows.rev().take(limit).map(|(k, v)| (k.clone(), v.clone())).collect())
    }
}
