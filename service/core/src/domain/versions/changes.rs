//! The changes of config keys, in the order of their revisions.
//!
//! A change that supersedes a version needs no row in `ConfigChange`: its row in `Superseded` has the same key.
//! That row is deleted only when the compacted revision reaches it, and then the change cannot be watched anyway.

use crate::domain::tables::key::KeyRange;
use crate::domain::{Fault, Row, Table, Tables, View, tables::record};

/// The tables whose keys are the changes. A change can be in both.
pub(crate) const CHANGE_TABLES: [Table; 2] = [Table::Superseded, Table::ConfigChange];

impl<T: Tables> View<'_, T> {
    /// Returns the first changes of a range. Only the keys of the rows have a meaning.
    pub(crate) fn changes(&self, range: &KeyRange, limit: usize) -> Result<Vec<Row>, Fault> {
        let mut range = range.clone();
        let mut found = Vec::new();
        for table in CHANGE_TABLES {
            let rows = record::rows(self.tables(), table, &range, limit)?;
            if let Some((last, _)) = rows.last().filter(|_| rows.len() == limit) {
                range = range.up_to(last.clone());
            }
            merge(&mut found, table, rows)?;
        }
        found.truncate(limit);
        Ok(found)
    }

    /// Like [`Self::changes`], from the end of the range.
    pub(crate) fn changes_back(&self, range: &KeyRange, limit: usize) -> Result<Vec<Row>, Fault> {
        let mut range = range.clone();
        let mut found = Vec::new();
        for table in CHANGE_TABLES {
            let rows = self.tables().range_back(table, range.from(), range.to(), limit)?;
            if let Some((last, _)) = rows.last().filter(|_| rows.len() == limit) {
                range = range.starting_at(last.clone());
            }
            merge(&mut found, table, rows)?;
        }
        found.reverse();
        found.truncate(limit);
        Ok(found)
    }
}

/// Verifies rows, and adds them in ascending order.
fn merge(found: &mut Vec<Row>, table: Table, rows: Vec<Row>) -> Result<(), Fault> {
    for (row, value) in &rows {
        record::verify(table, row, value)?;
    }
    found.extend(rows);
    found.sort_by(|one, other| one.0.cmp(&other.0));
    found.dedup_by(|one, other| one.0 == other.0);
    Ok(())
}
