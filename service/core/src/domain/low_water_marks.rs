//! Low-water marks for the indexes that are read and deleted from their first row on.
//!
//! A deleted row stays in the database as a deletion marker for a while, and a scan from the start
//! of an index has to skip all of these. The machine therefore remembers the lowest key that each
//! index can have. The marks are derived from the tables and can only be too low, so they never
//! affect a result.
//!
//! A scan costs far more than a row. So the first rows of an index are read ahead for those who take one at a time, and are kept
//! for as long as they are its first rows.

use std::ops::Range;
use std::sync::Arc;

use strum::VariantArray;

use crate::domain::sessions::tombstone::{CLASS_IDLE_LOCKS, CLASS_TOMBSTONES};
use crate::domain::tables::key::KeyRange;
use crate::domain::{Row, Table};

/// The mark of an index without rows. It is above every key.
const EMPTY: &[u8] = &[u8::MAX; 9];

/// An index whose rows are deleted in key order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray)]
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
    const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("same length");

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
pub(crate) struct LowWaterMarks {
    marks: [Vec<u8>; Index::ALL.len()],
    heads: [Option<Head>; Index::ALL.len()],
}

/// Rows that were read ahead. Invariant: those in `current` are exactly the first rows of their index, and there is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Head {
    /// Shared, because every batch copies the marks.
    rows: Arc<[Row]>,
    current: Range<usize>,
}

impl Head {
    /// Keeps only what a change of this row does not affect. Returns whether any row is left.
    fn on_change(&mut self, key: &[u8], is_deleted: bool) -> bool {
        let rows = &self.rows[self.current.clone()];
        if is_deleted && rows[0].0 == key {
            self.current.start += 1;
        } else {
            self.current.end = self.current.start + rows.partition_point(|(row, _)| row.as_slice() < key);
        }
        !self.current.is_empty()
    }
}

impl LowWaterMarks {
    /// Returns the range in which an index can have rows.
    pub(crate) fn range(&self, index: Index) -> KeyRange {
        KeyRange::prefix(index.prefix().to_vec()).not_before(&self.marks[index as usize])
    }

    /// Raises the mark to the first row of an index, or above all rows if it has none.
    pub(crate) fn raise(&mut self, index: Index, first: Option<&[u8]>) {
        self.marks[index as usize] = first.unwrap_or(EMPTY).to_vec();
    }

    /// Returns whether an index is known to have no row.
    pub(crate) fn is_empty(&self, index: Index) -> bool {
        self.marks[index as usize] == EMPTY
    }

    /// Returns whether a row of an index is known to be absent.
    pub(crate) fn excludes(&self, index: Index, key: &[u8]) -> bool {
        key < self.marks[index as usize].as_slice()
    }

    /// Returns the first row of an index, if it was read ahead.
    pub(crate) fn first(&self, index: Index) -> Option<&Row> {
        self.heads[index as usize].as_ref().map(|head| &head.rows[head.current.start])
    }

    /// Keeps the first rows of an index.
    pub(crate) fn keep(&mut self, index: Index, rows: Vec<Row>) {
        let current = 0..rows.len();
        self.heads[index as usize] = (!rows.is_empty()).then(|| Head { rows: rows.into(), current });
    }

    /// Follows a change of any row. A written row lowers the mark if it is the new first one.
    pub(crate) fn on_change(&mut self, table: Table, key: &[u8], is_deleted: bool) {
        for index in Index::ALL {
            if index.table() != table || !key.starts_with(index.prefix()) {
                continue;
            }
            let mark = &mut self.marks[index as usize];
            if !is_deleted && key < mark.as_slice() {
                *mark = key.to_vec();
            }
            self.heads[index as usize].take_if(|head| !head.on_change(key, is_deleted));
        }
    }
}
