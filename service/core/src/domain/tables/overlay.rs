//! The uncommitted writes of a batch, layered over the base tables. Reads see both, and the base is
//! not modified.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::domain::low_water_marks::{Index, LowWaterMarks};
use crate::domain::tables::record::{self, RecordEncoder};
use crate::domain::tables::table::is_range;
use crate::domain::{Changes, Fault, Row, RowVisitor, StateHash, Table, Tables};

/// Maximum number of rows per read of the base. Every scan has to skip the base rows that the batch
/// deleted, so a scan doubles its read size up to this limit.
const FETCH_ROWS_MAX: usize = 256;
/// The rows of an index that are read with its first one.
const READ_AHEAD_ROWS: usize = 128;
/// The memory of a changed row besides its key and value.
const ROW_BYTES: usize = 64;

/// The changes of one table: for each row its new value, or `None` if it is deleted.
type TableChanges = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Changes of one table, in one direction.
type Scan<'c> = Box<dyn Iterator<Item = (&'c Vec<u8>, &'c Option<Vec<u8>>)> + 'c>;

/// The base tables and the changes of a batch.
#[derive(Debug)]
pub(crate) struct Overlay<'a, T> {
    base: &'a T,
    changes: [TableChanges; Table::ALL.len()],
    encoder: RecordEncoder,
    hash: StateHash,
    low_water_marks: LowWaterMarks,
    written_bytes: usize,
    read_bytes: AtomicUsize,
}

impl<'a, T: Tables> Overlay<'a, T> {
    pub(crate) fn new(base: &'a T, low_water_marks: LowWaterMarks) -> Self {
        Self {
            base,
            changes: Table::ALL.map(|_| TableChanges::new()),
            encoder: RecordEncoder::default(),
            hash: StateHash::default(),
            low_water_marks,
            written_bytes: 0,
            read_bytes: AtomicUsize::new(0),
        }
    }

    /// Writes a row.
    pub(crate) fn put<R: Serialize>(&mut self, table: Table, key: Vec<u8>, record: &R) {
        let value = self.encoder.seal(table, &key, record);
        self.change(table, key, Some(value));
    }

    /// Writes the meta row, whose format byte is the cluster's level.
    pub(crate) fn put_meta(&mut self, meta: &crate::domain::Meta) {
        let key = crate::domain::tables::key::META;
        let value = self.encoder.seal_as(meta.level.format(), Table::Meta, key, meta);
        self.change(Table::Meta, key.to_vec(), Some(value));
    }

    /// Deletes a row.
    pub(crate) fn delete(&mut self, table: Table, key: Vec<u8>) {
        self.change(table, key, None);
    }

    /// Returns the contribution to the state hash of the writes that the batch itself overwrote.
    pub(crate) const fn hash(&self) -> StateHash {
        self.hash
    }

    /// See [`Batch::bytes`](crate::domain::Batch::bytes).
    pub(crate) fn bytes(&self) -> usize {
        self.written_bytes + self.read_bytes.load(Ordering::Relaxed)
    }

    /// Every change of replicated state goes through this function.
    fn change(&mut self, table: Table, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.low_water_marks.on_change(table, &key, value.is_none());
        self.written_bytes += ROW_BYTES + key.len() + value.as_ref().map_or(0, Vec::len);
        match self.changes[table.index()].entry(key) {
            Entry::Vacant(row) => {
                row.insert(value);
            }
            Entry::Occupied(mut row) => {
                // The overwritten write is not visible after this point, and the hash must not
                // depend on batch boundaries.
                let overwritten = row.insert(value);
                self.hash.account_for(table, row.key(), overwritten.as_deref());
            }
        }
    }

    pub(crate) fn read<R: DeserializeOwned>(&self, table: Table, key: &[u8]) -> Result<Option<R>, Fault> {
        let Some(changed) = self.changes[table.index()].get(key) else {
            let stored = self.base.get(table, key)?;
            return self.decode(table, key, stored.as_deref());
        };
        self.decode(table, key, changed.as_deref())
    }

    fn decode<R: DeserializeOwned>(
        &self,
        table: Table,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<R>, Fault> {
        debug_assert!(table != Table::Meta, "the meta row lags during a batch: use `Entry::view`");
        self.read_bytes.fetch_add(value.map_or(0, <[u8]>::len), Ordering::Relaxed);
        value.map(|value| record::open(table, key, value)).transpose()
    }

    /// The first rows of an index. `limit` must not be 0.
    pub(crate) fn oldest(&mut self, index: Index, limit: usize) -> Result<Vec<Row>, Fault> {
        if self.low_water_marks.is_empty(index) {
            return Ok(Vec::new());
        }
        let rows = record::rows(self, index.table(), &self.low_water_marks.range(index), limit)?;
        self.low_water_marks.raise(index, rows.first().map(|(first, _)| first.as_slice()));
        Ok(rows)
    }

    /// The first row of an index, for callers that delete one after the other.
    pub(crate) fn first(&mut self, index: Index) -> Result<Option<Row>, Fault> {
        if self.low_water_marks.first(index).is_none() {
            let rows = self.oldest(index, READ_AHEAD_ROWS)?;
            self.low_water_marks.keep(index, rows);
        }
        let first = self.low_water_marks.first(index).cloned();
        self.low_water_marks.raise(index, first.as_ref().map(|(key, _)| key.as_slice()));
        Ok(first)
    }

    /// Like [`Self::read`], for a row that is often below the first one of its index.
    pub(crate) fn read_indexed<R: DeserializeOwned>(
        &self,
        index: Index,
        key: &[u8],
    ) -> Result<Option<R>, Fault> {
        if self.low_water_marks.excludes(index, key) {
            debug_assert_eq!(self.get(index.table(), key)?, None);
            return Ok(None);
        }
        self.read(index.table(), key)
    }

    /// Returns the low-water marks that hold once the changes are written.
    pub(crate) const fn low_water_marks(&self) -> &LowWaterMarks {
        &self.low_water_marks
    }

    pub(crate) fn into_changes(self) -> Changes {
        let tables = Table::ALL.into_iter().zip(self.changes);
        tables
            .flat_map(|(table, rows)| rows.into_iter().map(move |(key, value)| ((table, key), value)))
            .collect()
    }

    /// Scans a range in one direction. The overlay's rows shadow those of the base.
    fn merged(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
        direction: ScanDirection,
    ) -> Result<Vec<Row>, Fault> {
        let mut found = Vec::new();
        if limit == 0 || !is_range(from, to) {
            return Ok(found);
        }
        let mut own = direction.over(&self.changes[table.index()], from, to).peekable();
        let mut from = from.map(<[u8]>::to_vec);
        let mut to = to.map(<[u8]>::to_vec);
        let mut fetch = limit.min(FETCH_ROWS_MAX);
        loop {
            let start = from.as_ref().map(Vec::as_slice);
            let end = to.as_ref().map(Vec::as_slice);
            let below = match direction {
                _ if !is_range(start, end) => Vec::new(),
                ScanDirection::Forward => self.base.range(table, start, end, fetch)?,
                ScanDirection::Back => self.base.range_back(table, start, end, fetch)?,
            };
            let exhausted = below.len() < fetch;
            if let Some((key, _)) = below.last() {
                match direction {
                    ScanDirection::Forward => from = Bound::Excluded(key.clone()),
                    ScanDirection::Back => to = Bound::Excluded(key.clone()),
                }
            }
            for row in below {
                while let Some((key, value)) = own.next_if(|(key, _)| direction.before(key, &row.0)) {
                    found.extend(value.as_ref().map(|value| (key.clone(), value.clone())));
                    if found.len() == limit {
                        return Ok(found);
                    }
                }
                match own.next_if(|(key, _)| **key == row.0) {
                    Some((key, value)) => {
                        found.extend(value.as_ref().map(|value| (key.clone(), value.clone())));
                    }
                    None => found.push(row),
                }
                if found.len() == limit {
                    return Ok(found);
                }
            }
            if exhausted {
                let left = own.filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
                found.extend(left.take(limit - found.len()));
                return Ok(found);
            }
            fetch = (fetch * 2).min(FETCH_ROWS_MAX);
        }
    }
}

/// The direction of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ScanDirection {
    Forward,
    Back,
}

impl ScanDirection {
    fn before(self, key: &[u8], other: &[u8]) -> bool {
        match self {
            Self::Forward => key < other,
            Self::Back => other < key,
        }
    }

    fn over<'c>(self, changes: &'c TableChanges, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan<'c> {
        let range = changes.range::<[u8], _>((from, to));
        match self {
            Self::Forward => Box::new(range),
            Self::Back => Box::new(range.rev()),
        }
    }
}

impl<T: Tables> Tables for Overlay<'_, T> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        debug_assert!(table != Table::Meta, "the meta row lags during a batch: use `Entry::view`");
        let value = match self.changes[table.index()].get(key) {
            Some(value) => value.clone(),
            None => self.base.get(table, key)?,
        };
        self.read_bytes.fetch_add(value.as_ref().map_or(0, Vec::len), Ordering::Relaxed);
        Ok(value)
    }

    fn range(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        self.merged(table, from, to, limit, ScanDirection::Forward)
    }

    fn scan(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        visit: &mut RowVisitor<'_>,
    ) -> Result<(), Fault> {
        if !is_range(from, to) {
            return Ok(());
        }
        let mut own = self.changes[table.index()].range::<[u8], _>((from, to)).peekable();
        let mut goes_on = true;
        self.base.scan(table, from, to, &mut |key, value| {
            while let Some((changed, new)) = own.next_if(|(changed, _)| changed.as_slice() <= key) {
                goes_on = new.as_ref().is_none_or(|new| visit(changed, new));
                // The change hides the row below, also if it is a delete.
                if !goes_on || changed == key {
                    return goes_on;
                }
            }
            goes_on = visit(key, value);
            goes_on
        })?;
        while goes_on && let Some((changed, new)) = own.next() {
            goes_on = new.as_ref().is_none_or(|new| visit(changed, new));
        }
        Ok(())
    }

    fn range_back(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>, Fault> {
        self.merged(table, from, to, limit, ScanDirection::Back)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use std::ops::Bound;

    use super::{FETCH_ROWS_MAX, Overlay};
    use crate::domain::low_water_marks::LowWaterMarks;
    use crate::domain::{MemoryTables, Table, Tables};

    const TABLE: Table = Table::Queue;

    fn bounds() -> impl Strategy<Value = Bound<Vec<u8>>> {
        let key = prop::collection::vec(0_u8..6, 1..3);
        prop_oneof![
            Just(Bound::Unbounded),
            key.clone().prop_map(Bound::Included),
            key.prop_map(Bound::Excluded),
        ]
    }

    fn table_of(keys: &[Vec<u8>], value: u8) -> MemoryTables {
        let mut tables = MemoryTables::default();
        tables.write(keys.iter().map(|key| ((TABLE, key.clone()), Some(vec![value]))).collect());
        tables
    }

    proptest! {
        #![proptest_config(crate::domain::tests::property(2_000))]

        #[test]
        fn reads_see_what_the_tables_hold_once_the_changes_are_written(
            base in prop::collection::vec(prop::collection::vec(0_u8..6, 1..3), 0..30),
            changes in prop::collection::vec((prop::collection::vec(0_u8..6, 1..3), any::<bool>()), 0..30),
            (from, to) in (bounds(), bounds()),
            limit in 0_usize..12,
        ) {
            let base = table_of(&base, 1);
            let mut overlay = Overlay::new(&base, LowWaterMarks::default());
            for (key, puts) in changes {
                overlay.change(TABLE, key, puts.then(|| vec![2]));
            }
            let start = from.as_ref().map(Vec::as_slice);
            let end = to.as_ref().map(Vec::as_slice);
            let forward = overlay.range(TABLE, start, end, limit).unwrap();
            let back = overlay.range_back(TABLE, start, end, limit).unwrap();
            let mut scanned = Vec::new();
            overlay.scan(TABLE, start, end, &mut |key, value| {
                scanned.push((key.to_vec(), value.to_vec()));
                scanned.len() <= limit
            }).unwrap();
            let first = overlay.get(TABLE, &[3]).unwrap();
            let mut written = base.clone();
            written.write(overlay.into_changes());
            prop_assert_eq!(forward, written.range(TABLE, start, end, limit).unwrap());
            prop_assert_eq!(back, written.range_back(TABLE, start, end, limit).unwrap());
            prop_assert_eq!(scanned, written.range(TABLE, start, end, limit + 1).unwrap());
            prop_assert_eq!(first, written.get(TABLE, &[3]).unwrap());
        }
    }

    #[test]
    fn a_scan_passes_more_deleted_rows_than_it_fetches_at_once() {
        let keys: Vec<Vec<u8>> = (0..3 * FETCH_ROWS_MAX as u64).map(|n| n.to_be_bytes().to_vec()).collect();
        let base = table_of(&keys, 1);
        let mut overlay = Overlay::new(&base, LowWaterMarks::default());
        let (last, deleted) = keys.split_last().unwrap();
        for key in deleted {
            overlay.delete(TABLE, key.clone());
        }
        let found = overlay.range(TABLE, Bound::Unbounded, Bound::Unbounded, 1).unwrap();
        assert_eq!(found, [(last.clone(), vec![1])]);
    }
}
