//! The first entries of each recent leadership, in a row of the state.
//!
//! A snapshot has no log, so its last entry alone cannot show whether it descends from a node's own state. These entries can: a
//! cluster that was rolled back has elected a leader in place of the entries that it lost. It has lost its votes too, so that leader
//! can have the same term, and its entries the same ids. Only their stamps differ then.

use std::fmt;

use bytes::{BufMut, Bytes};
use holdfast_core::LogTime;
use holdfast_storage::record::RecordKind;

use crate::codec::{self, Encoded, Malformed, PayloadReader};
use crate::membership::{log_id_text, parse_log_id};
use crate::tables::RAFT_ROWS;
use crate::types::LogId;
use crate::{Handle, ReadError};

pub(crate) const MILESTONES_KEY: [u8; 2] = [RAFT_ROWS, b'm'];
/// The entries that are kept of one leadership, and of all.
const PER_LEADERSHIP: usize = 8;
const MILESTONES_MAX: usize = 1_024;

/// An entry of a state's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Milestone {
    pub(crate) id: LogId,
    /// The time and the size of its command, or 0 if it has none. A checksum would keep a trace of an erased value.
    stamp: u64,
}

impl Milestone {
    /// Returns one for an entry with a command of this time and this size, or with none.
    pub(crate) fn new(id: LogId, command: Option<(LogTime, usize)>) -> Self {
        let stamp = |(time, bytes): (LogTime, usize)| time.ms_since(LogTime::default()) << 24 ^ bytes as u64;
        Self { id, stamp: command.map_or(0, stamp) }
    }

    /// The inverse of its `Display`.
    pub fn parse(text: &str) -> Option<Self> {
        let (id, stamp) = text.split_once('/')?;
        Some(Self { id: parse_log_id(id)?, stamp: stamp.parse().ok()? })
    }
}

impl fmt::Display for Milestone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", log_id_text(&self.id), self.stamp)
    }
}

/// Entries of a state's history, the oldest first. There can be gaps, because none was stored below level 6.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Milestones(pub(crate) Vec<Milestone>);

impl Milestones {
    /// Decodes the row. Without a readable one, nothing is known.
    pub(crate) fn of(row: Option<Vec<u8>>) -> Self {
        row.and_then(|row| codec::decode(&MILESTONES_KEY, &Bytes::from(row)).ok()).unwrap_or_default()
    }

    /// Records an applied entry if it is among the first of its leadership. Returns whether it is.
    pub(crate) fn record(&mut self, entry: Milestone) -> bool {
        if self.0.iter().nth_back(PER_LEADERSHIP - 1).is_some_and(|it| it.id.leader_id == entry.id.leader_id)
        {
            return false;
        }
        if self.0.len() == MILESTONES_MAX {
            self.0.remove(0);
        }
        self.0.push(entry);
        true
    }

    /// Returns whether a history with these entries cannot have one with this id. In one log, ids rise with their indexes.
    pub(crate) fn exclude_id(&self, other: LogId) -> bool {
        self.0.iter().any(|own| own.id.index.cmp(&other.index) != own.id.cmp(&other))
    }

    /// Returns whether a history with these entries cannot have `other`.
    pub(crate) fn exclude(&self, other: &Milestone) -> bool {
        self.exclude_id(other.id) || self.0.iter().any(|own| own.id == other.id && own != other)
    }
}

impl Handle {
    pub(crate) fn milestones(&self) -> Result<Milestones, ReadError> {
        let row = self.inner.state.current().get(&MILESTONES_KEY);
        row.map(Milestones::of).map_err(|error| ReadError::Failed { reason: error.to_string() })
    }

    /// Returns the newest milestone that has a command. A standby sends it to its primary, whose history must have it too.
    pub fn last_milestone(&self) -> Option<Milestone> {
        // A failed read stops the node.
        self.milestones().ok()?.0.into_iter().rfind(|milestone| milestone.stamp != 0)
    }
}

impl Encoded for Milestones {
    const KIND: RecordKind = RecordKind { what: "milestones", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        codec::put_len(out, self.0.len());
        for Milestone { id, stamp } in &self.0 {
            id.write(out);
            out.put_u64_le(*stamp);
        }
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let count = input.u32()?;
        let read = |_| Ok(Milestone { id: LogId::read(input)?, stamp: input.u64()? });
        (0..count).map(read).collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::NodeId;

    use super::*;
    use crate::types::log_id;

    fn entry(term: u64, index: u64, bytes: usize) -> Milestone {
        Milestone::new(log_id(term, NodeId::new(1).unwrap(), index), Some((LogTime::default(), bytes)))
    }

    #[test]
    fn they_exclude_an_entry_that_a_later_leader_has_replaced() {
        let mut milestones = Milestones::default();
        let history = (1..50).map(|index| entry(1, index, 9)).chain([entry(3, 50, 9)]);
        assert_eq!(history.filter(|entry| milestones.record(*entry)).count(), PER_LEADERSHIP + 1);
        let milestones = Milestones::of(Some(codec::encode(&MILESTONES_KEY, &milestones).to_vec()));

        for (other, is_excluded) in [
            (entry(1, 49, 9), false),
            (entry(3, 50, 9), false),
            (entry(3, 900, 9), false),
            (entry(1, 50, 9), true),
            (entry(2, 70, 9), true),
            (entry(4, 20, 9), true),
            (entry(3, 50, 10), true),
        ] {
            assert_eq!(Milestone::parse(&other.to_string()), Some(other));
            assert_eq!(milestones.exclude(&other), is_excluded, "{other}");
        }
    }
}
