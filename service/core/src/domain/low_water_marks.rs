//! Low-water marks for the indexes that are read and deleted from their first row on.
//!
//! A deleted row stays in the database as a deletion marker for a while, and a scan from the start
//! of an index has to skip all of these. The machine therefore remembers the lowest key that each
//! index can have. The marks are derived from the tables and can only be too low, so they never
//! affect a result.

use crate::domain::Table;
use crate::domain::sessions::tombstone::{CLASS_IDLE_LOCKS, CLASS_TOMBSTONES};
use crate::domain::tables::key::KeyRange;

/// The mark of an index without rows. It is above every key.
const EMPTY: &[u8] = &[u8::MAX; 9];

/// An index whose rows are deleted in key order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Index {
    /// Tombstones by age.
    Tombstones,
    /// Idle locks by age.
    IdleLocks,
    /// Running lock delays by their end.
    LockDelays,
    /// Idempotency records by age.
    Replays,
    /// Superseded versions by age.
    Superseded,
    /// Superseded versions that are retained only by age.
    Prunable,
    /// The notes of revisions.
    Notes,
    /// The events from below level 5.
    Events,
}

impl Index {
    const ALL: [Self; 8] = [
        Self::Tombstones,
        Self::IdleLocks,
        Self::LockDelays,
        Self::Replays,
        Self::Superseded,
        Self::Prunable,
        Self::Notes,
        Self::Events,
    ];

    pub(crate) const fn table(self) -> Table {
        match self {
            Self::Tombstones | Self::IdleLocks => Table::Age,
            Self::LockDelays => Table::LockDelay,
            Self::Replays => Table::ReplayAge,
            Self::Superseded => Table::Superseded,
            Self::Prunable => Table::Prunable,
            Self::Notes => Table::Note,
            Self::Events => Table::Event,
        }
    }

    /// Returns the key prefix of an index that shares its table.
    const fn prefix(self) -> &'static [u8] {
        match self {
            Self::Tombstones => &[CLASS_TOMBSTONES],
            Self::IdleLocks => &[CLASS_IDLE_LOCKS],
            Self::LockDelays
            | Self::Replays
            | Self::Superseded
            | Self::Prunable
            | Self::Notes
            | Self::Events => &[],
        }
    }
}

/// For each index, a key below which it has no row.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LowWaterMarks([Vec<u8>; Index::ALL.len()]);

impl LowWaterMarks {
    /// Returns the range in which an index can have rows.
    pub(crate) fn range(&self, index: Index) -> KeyRange {
        KeyRange::prefix(index.prefix().to_vec()).not_before(&self.0[index as usize])
    }

    /// Raises the mark to the first row of an index, or above all rows if it has none.
    pub(crate) fn raise(&mut self, index: Index, first: Option<&[u8]>) {
        self.0[index as usize] = first.unwrap_or(EMPTY).to_vec();
    }

    /// Returns whether an index is known to have no row.
    pub(crate) fn is_empty(&self, index: Index) -> bool {
        self.0[index as usize] == EMPTY
    }

    /// Returns whether a row of an index is known to be absent.
    pub(crate) fn excludes(&self, index: Index, key: &[u8]) -> bool {
        key < self.0[index as usize].as_slice()
    }

    /// Lowers the mark if a written row is the new first one.
    pub(crate) fn lower_to(&mut self, table: Table, key: &[u8]) {
        for index in Index::ALL {
            let mark = &mut self.0[index as usize];
            if index.table() == table && key < mark.as_slice() && key.starts_with(index.prefix()) {
                *mark = key.to_vec();
            }
        }
    }
}
