//! Bootstraps a cluster from the rows of a backup instead of a log.
//!
//! ```text
//!   rows ─▶ begin_lineage: the state after the first entry ─▶ bootstrap_restored: its node is the only voter ─▶ start
//!             holdfast restore                                  the first start, which knows the addresses
//! ```
//!
//! No log contains that first entry. The state records index 0, the index of a cluster's bootstrap entry, as applied.
//! Raft therefore starts from a snapshot, and joining members receive that snapshot instead of the start of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use holdfast_core::NamespaceName;
use holdfast_core::access::Policy;
use holdfast_core::domain::{
    Command, ConfigItem, Fault, LEVEL, Level, Lineage, Machine, OperatingCommand, Proposal, RestoreKind,
    SessionSpec, Succession, Tables, View,
};
use holdfast_core::{LeaderId, Member, NodeId, Revision, SessionId, Term};
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::state_db::{Compaction, StateDb};

use crate::start::StartError;
use crate::state_machine::{applied_row, load_machine, put_applied_row};
use crate::tables::{self, LiveReader};
use crate::types::{Membership, SnapshotMeta, StoredMembership, log_id};

/// Returns the revision of a state that no state machine is using. It needs no encryption key.
pub fn revision_of(state: &StateDb) -> io::Result<Revision> {
    Ok(View::new(&LiveReader::new(state)).meta().map_err(io::Error::other)?.revision)
}

/// Returns the predecessors and the successor of a state that no state machine is using.
pub fn stored_succession(state: &StateDb) -> io::Result<Arc<Succession>> {
    Ok(Arc::clone(load_machine(state)?.succession()))
}

/// Returns the access policy of a state that no state machine is using.
pub fn stored_policy(state: &StateDb) -> io::Result<Arc<Policy>> {
    Ok(Arc::clone(load_machine(state)?.policy()))
}

/// The level from which leaders record the longest lease.
const LEVEL_OF_LEASE_RECORD: Level = Level(7);

/// The leases that can outlive the cluster of a restored state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OldLeases {
    /// The longest TTL plus lock delay in milliseconds, of a live session or in the cluster's record, and the name of that session.
    pub longest: Option<(u64, String)>,
    /// Whether the cluster has kept that record.
    pub is_recorded: bool,
    /// The rest of that cluster's own quiet period, in milliseconds.
    pub quiet_ms: u64,
    /// That cluster's limit of leases, which also covers the sessions that the state lacks.
    pub lease_ms_max: Option<u64>,
}

impl OldLeases {
    /// Adds the leases of other data.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            longest: self.longest.max(other.longest),
            is_recorded: self.is_recorded,
            quiet_ms: self.quiet_ms.max(other.quiet_ms),
            lease_ms_max: self.lease_ms_max.max(other.lease_ms_max),
        }
    }

    /// Returns the length and the name of a session's lease.
    #[must_use]
    pub fn of_session(id: &SessionId, spec: &SessionSpec) -> (u64, String) {
        (spec.exclusion_ms(), if spec.name.is_empty() { id.to_string() } else { spec.name.clone() })
    }

    /// Returns the length of the longest lease.
    #[must_use]
    pub fn longest_ms(&self) -> u64 {
        self.longest.as_ref().map_or(0, |(ms, _)| *ms)
    }

    /// Returns the leases of a state. It reads all sessions.
    pub fn of(view: &View<'_, impl Tables>) -> Result<Self, Fault> {
        let live = view.longest_session()?.map(|(id, spec)| Self::of_session(&id, &spec));
        let recorded = view.longest_lease()?.map(|lease| (lease.lease_ms, lease.name));
        Ok(Self {
            longest: live.max(recorded),
            is_recorded: view.meta()?.level >= LEVEL_OF_LEASE_RECORD,
            quiet_ms: view.operating_state()?.quiet_until.ms_since(view.meta()?.time),
            lease_ms_max: view.succession()?.lease_ms_max,
        })
    }
}

/// Returns the leases of a state that no state machine is using.
pub fn old_leases(state: &StateDb) -> io::Result<OldLeases> {
    // This rejects the state of a newer build.
    load_machine(state)?;
    OldLeases::of(&View::new(&LiveReader::new(state))).map_err(io::Error::other)
}

/// Converts the restored rows to the state after the first entry of a new lineage.
///
/// # Errors
/// When they cannot be read or written. Then the state must not be used.
pub fn begin_lineage(state: &StateDb, kind: RestoreKind, lineage: &Lineage) -> io::Result<()> {
    let mut machine = load_machine(state)?;
    let mut more = true;
    while more {
        let reader = LiveReader::new(state);
        let mut batch = machine.batch(&reader);
        more = batch.restore_as(kind, lineage).map_err(io::Error::other)?;
        state.write(tables::rows(batch.finish()))?;
    }
    mark_first_entry(state, lineage)
}

/// Applies a command to a restored state, with the cluster level that it needs, as part of the first entry.
pub fn apply_to_restored(state: &StateDb, member: NodeId, command: Command) -> io::Result<()> {
    apply_at_level(state, member, command.level(), command)
}

fn apply_at_level(state: &StateDb, member: NodeId, level: Level, command: Command) -> io::Result<()> {
    let mut machine = load_machine(state)?;
    let proposal = Proposal { level, time: machine.meta().time, replay: None, command };
    let reader = LiveReader::new(state);
    let mut batch = machine.batch(&reader);
    let applied =
        batch.apply(LeaderId { term: Term(0), node: member }, &proposal).map_err(io::Error::other)?;
    applied.outcome.map_err(|rejection| io::Error::other(format!("{rejection:?}")))?;
    Ok(state.write(tables::rows(batch.finish()))?)
}

/// Loads the keys of an etcd snapshot into an empty state, as the first entry of a new lineage.
pub struct EtcdImport<'a> {
    state: &'a StateDb,
    namespace: &'a NamespaceName,
    member: NodeId,
    machine: Machine,
    items: Vec<ConfigItem>,
    bytes: usize,
}

impl<'a> EtcdImport<'a> {
    /// The memory of the keys that are written at a time.
    const BATCH_BYTES: usize = 4 << 20;

    /// Begins with the leases, which have these TTLs in milliseconds.
    pub fn begin(
        state: &'a StateDb,
        lineage: &Lineage,
        namespace: &'a NamespaceName,
        leases: &BTreeMap<i64, u64>,
    ) -> io::Result<Self> {
        let mut machine = load_machine(state)?;
        let reader = LiveReader::new(state);
        let mut batch = machine.batch(&reader);
        batch.begin_etcd_import(lineage, namespace, leases).map_err(io::Error::other)?;
        state.write(tables::rows(batch.finish()))?;
        mark_first_entry(state, lineage)?;
        Ok(Self { state, namespace, member: lineage.member, machine, items: Vec::new(), bytes: 0 })
    }

    /// Adds a key, at most once.
    pub fn add(&mut self, item: ConfigItem) -> io::Result<()> {
        self.bytes += size_of::<ConfigItem>() + item.key.as_bytes().len() + item.value.len();
        self.items.push(item);
        if self.bytes < Self::BATCH_BYTES { Ok(()) } else { self.write() }
    }

    fn write(&mut self) -> io::Result<()> {
        let reader = LiveReader::new(self.state);
        let mut batch = self.machine.batch(&reader);
        self.bytes = 0;
        self.items
            .drain(..)
            .try_for_each(|item| batch.import_etcd_key(self.namespace, item))
            .map_err(io::Error::other)?;
        Ok(self.state.write(tables::rows(batch.finish()))?)
    }

    /// Writes the last keys, and sorts the files, which would otherwise stall the node's first writes.
    pub fn finish(mut self) -> io::Result<()> {
        self.write()?;
        // The rows have the layout of an earlier level, which the leader converts. The cluster is new, so it has every feature.
        apply_at_level(self.state, self.member, LEVEL, Command::Tick)?;
        self.state.compact(&Compaction::everything(), || ()).map_err(io::Error::other)
    }
}

fn mark_first_entry(state: &StateDb, lineage: &Lineage) -> io::Result<()> {
    let contained = SnapshotMeta {
        last_log_id: Some(log_id(0, lineage.member, 0)),
        last_membership: StoredMembership::default(),
    };
    Ok(put_applied_row(state, &contained)?)
}

/// Makes the node of a restored, never started data directory the only voter of its cluster, as `member`. It begins this many
/// revisions above its first one. Does nothing in any other directory.
pub fn bootstrap_restored(data: &DataDir, member: Member, skipped: u64) -> Result<(), StartError> {
    let Some(restored) = data.restored()? else { return Ok(()) };
    let node = data.identity().node_id;
    let state = StateDb::open(&data.current_state_dir()?)?.unlock(data.keys())?;
    if skipped > 0 {
        let revision = Revision::new(restored.revision + skipped);
        apply_to_restored(&state, node, Command::Operate(OperatingCommand::RaiseRevision { revision }))
            .map_err(StartError::Load)?;
    }
    let last_log_id = applied_row(|key| state.get(key))?.last_log_id;
    let membership = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, member)]))
        .map_err(|error| StartError::Consensus(crate::ClassifiedError::of(&error)))?;
    let last_membership = StoredMembership::new(last_log_id, membership);
    put_applied_row(&state, &SnapshotMeta { last_log_id, last_membership })?;
    state.flush()?;
    drop(state);
    Ok(data.forget_restore()?)
}
