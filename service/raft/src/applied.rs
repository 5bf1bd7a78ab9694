//! The outputs of the state machine: its applied position, and notices of state changes.

use holdfast_core::domain::{Event, Level, OperatingState};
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
    /// When this node applied it, or loaded it from disk.
    pub at: Option<std::time::Instant>,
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
    /// The whole state was replaced by a snapshot. Waiters must read it again.
    Replaced,
}
