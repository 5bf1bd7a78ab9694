//! The first entry of each recent leadership, in a row of the state.
//!
//! A snapshot has no log, so its last entry alone cannot show whether it descends from a node's own state. These entries can: a
//! cluster that was rolled back has elected a leader in place of the entries that it lost.

use bytes::Bytes;
use holdfast_storage::record::RecordKind;

use crate::codec::{self, Encoded, Malformed, PayloadReader};
use crate::tables::RAFT_ROWS;
use crate::types::LogId;

pub(crate) const MILESTONES_KEY: [u8; 2] = [RAFT_ROWS, b'm'];
/// The leaderships that are kept.
const MILESTONES_MAX: usize = 1_024;

/// Entries of a state's history, the oldest first. There can be gaps, because earlier releases add none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Milestones(pub(crate) Vec<LogId>);

impl Milestones {
    /// Decodes the row. Without a readable one, nothing is known.
    pub(crate) fn of(row: Option<Vec<u8>>) -> Self {
        row.and_then(|row| codec::decode(&MILESTONES_KEY, &Bytes::from(row)).ok()).unwrap_or_default()
    }

    /// Records an applied entry. Returns whether it is the first of its leadership.
    pub(crate) fn record(&mut self, id: LogId) -> bool {
        if self.0.last().is_some_and(|last| last.leader_id == id.leader_id) {
            return false;
        }
        if self.0.len() == MILESTONES_MAX {
            self.0.remove(0);
        }
        self.0.push(id);
        true
    }

    /// Returns whether a history with these entries cannot have `other`. In one log, ids rise with their indexes.
    pub(crate) fn exclude(&self, other: LogId) -> bool {
        self.0.iter().any(|own| own.index.cmp(&other.index) != own.cmp(&other))
    }
}

impl Encoded for Milestones {
    const KIND: RecordKind = RecordKind { what: "milestones", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        codec::put_len(out, self.0.len());
        self.0.iter().for_each(|id| id.write(out));
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        (0..input.u32()?).map(|_| LogId::read(input)).collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::NodeId;

    use super::*;
    use crate::types::log_id;

    #[test]
    fn they_exclude_an_entry_that_a_later_leader_has_replaced() {
        let id = |term, index| log_id(term, NodeId::new(1).unwrap(), index);
        let mut milestones = Milestones::default();
        let recorded = [id(1, 1), id(1, 2), id(3, 50), id(3, 51)].map(|id| milestones.record(id));
        assert_eq!(recorded, [true, false, true, false]);
        let milestones = Milestones::of(Some(codec::encode(&MILESTONES_KEY, &milestones).to_vec()));

        for (other, is_excluded) in [
            (id(1, 49), false),
            (id(3, 50), false),
            (id(3, 900), false),
            (id(1, 50), true),
            (id(2, 70), true),
            (id(4, 20), true),
        ] {
            assert_eq!(milestones.exclude(other), is_excluded, "{other}");
        }
    }
}
