//! The id of a log entry, without openraft's types.

use std::fmt;

use holdfast_core::LeaderId;

use crate::Handle;
use crate::membership::{log_id_text, parse_log_id};
use crate::state_machine::{applied_row, leader_of};
use crate::types::{LogId, log_id};

/// The id of a log entry. Of two logs, the one whose last entry has the greater id is the newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct EntryId {
    pub leader: LeaderId,
    pub index: u64,
}

impl EntryId {
    pub(crate) fn of(id: LogId) -> Self {
        Self { leader: leader_of(&id), index: id.index }
    }

    pub(crate) fn log_id(self) -> LogId {
        log_id(self.leader.term.0, self.leader.node, self.index)
    }

    /// The inverse of its `Display`.
    pub fn parse(text: &str) -> Option<Self> {
        parse_log_id(text).map(Self::of)
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&log_id_text(&self.log_id()))
    }
}

impl Handle {
    /// Returns the last entry that this node has, in its log or in its state.
    pub fn last_entry(&self) -> Option<EntryId> {
        self.last_log_id().map(EntryId::of)
    }

    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        let state = self.inner.state.current();
        // A failed read stops the node.
        let applied = applied_row(|key| state.get(key)).ok()?.last_log_id;
        self.inner.log.last().ok()?.max(applied)
    }
}
