//! The outputs of the state machine: its applied position, and notices of state changes.

use std::sync::Arc;

use holdfast_core::domain::{Event, Level, Machine, OperatingState, Succession};
use holdfast_core::{LeaderId, LogTime, Revision};

/// The position up to which a node has applied the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AppliedPosition {
    /// The leadership of the last applied entry.
    pub leader: Option<LeaderId>,
    pub index: Option<u64>,
    /// The store's revision there.
    pub revision: Revision,
    /// The replicated clock there.
    pub time: LogTime,
    /// The cluster level there.
    pub level: Level,
    /// The retirement and the quiet period there.
    pub operating: OperatingState,
    /// Whether the next entry may delete expired ids.
    pub has_expired_ids: bool,
    /// When this node applied it, or loaded it from disk.
    pub at: Option<std::time::Instant>,
}

/// The identity of the cluster in a node's state, and its place among its predecessors and its successor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterLineage {
    /// `None` while the state is empty.
    pub cluster_id: Option<String>,
    pub history_id: u64,
    pub is_retired: bool,
    pub succession: Arc<Succession>,
}

impl ClusterLineage {
    /// Returns whether the cluster is retired, and may have a successor of which it has no record. Below the floor, a cluster recorded
    /// neither successors nor standbys, and a retired one records no standby later. So one with a standby was retired at the floor or above.
    #[must_use]
    pub fn may_have_unrecorded_successor(&self) -> bool {
        self.is_retired && self.succession.successor.is_none() && self.succession.standbys.is_empty()
    }

    pub(crate) fn of(machine: &Machine) -> Self {
        Self {
            cluster_id: machine.meta().cluster_id.clone(),
            history_id: machine.meta().history_id,
            is_retired: machine.operating_state().is_retired,
            succession: Arc::clone(machine.succession()),
        }
    }

    /// Returns whether it is that of `machine`, without copying anything. A change of either id also changes the succession,
    /// or comes with a new machine.
    pub(crate) fn is_of(&self, machine: &Machine) -> bool {
        Arc::ptr_eq(&self.succession, machine.succession())
            && self.is_retired == machine.operating_state().is_retired
            && self.cluster_id.is_some() == machine.meta().is_founded()
    }
}

/// The capacity of the notice channel: a few seconds of a busy store. When it is full, applying pauses, so a slow
/// consumer does not increase memory use.
pub(super) const NOTICES_MAX: usize = 4_096;

/// An applied entry that carried a command.
#[derive(Debug, Clone, Copy)]
pub struct AppliedEntry {
    /// The number of its events.
    pub events: usize,
    /// The replicated clock at the entry.
    pub time: LogTime,
    /// Whether this process proposed it. That is true on at most one node, and never in a replay.
    pub is_own: bool,
}

/// A change of the state. Notices are delivered in the order of the changes.
#[derive(Debug)]
pub enum Notice {
    /// Entries that moved the revision were applied and written.
    Applied {
        /// The events that they produced.
        events: Vec<Event>,
        /// The entries, in order, with the number of those events that each produced.
        entries: Vec<AppliedEntry>,
        /// The store's revision after them.
        revision: Revision,
    },
    /// The whole state was replaced by a snapshot, or has begun another history. Waiters must read it again.
    Replaced,
}
