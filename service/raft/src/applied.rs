//! What a node has applied, and what happened in it: the only ways by which the state machine speaks to the rest.

use holdfast_core::domain::{Event, Level};
use holdfast_core::{LeaderId, LogTime, Revision};

/// How far a node has applied the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AppliedPosition {
    /// The leadership of the last applied entry.
    pub leader: Option<LeaderId>,
    /// Its index.
    pub index: Option<u64>,
    /// The store's revision there.
    pub revision: Revision,
    /// The replicated clock there.
    pub time: LogTime,
    /// The cluster level there.
    pub level: Level,
    /// When this node applied it, or loaded it from disk.
    pub at: Option<std::time::Instant>,
}

/// Notices that wait for who follows the state: some seconds of a busy store. When there are more, nothing is applied until some
/// are taken, so that a reader who falls behind costs no memory.
pub(super) const NOTICES_MAX: usize = 4_096;

/// One message about the state, in the order in which it changed.
#[derive(Debug)]
pub enum Notice {
    /// Entries were applied and written.
    Applied {
        /// What happened in them.
        events: Vec<Event>,
        /// The store's revision after them.
        revision: Revision,
    },
    /// The whole state was replaced by a snapshot: whoever waits must look again.
    Replaced,
}
