//! Moves the versions that were written below cluster level 5 to the version log, in the order of their keys.
//!
//! The position is part of the state, so a step is atomic, and any leader can propose the next one. No whole row can appear behind
//! the position, because the first step comes after the last entry that writes one.

use serde::{Deserialize, Serialize};

use super::{PAGE_REVISIONS, Revisions, is_page, split_row};
use crate::domain::entry::Entry;
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::{Fault, Row, Success, Table, Tables, View, tables::record};
use crate::limits::{CONVERT_BYTES_MAX, CONVERT_ROWS_MAX};

/// The row of [`Table::Conversion`]. It is absent before the first step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Conversion {
    /// `ConfigVersion` has no whole row up to this one.
    Reached(Vec<u8>),
    Done,
}

impl<T: Tables> View<'_, T> {
    /// Returns whether some versions may not be in the version log yet.
    pub fn is_conversion_due(&self) -> Result<bool, Fault> {
        Ok(self.unconverted()?.is_some())
    }

    fn unconverted(&self) -> Result<Option<KeyRange>, Fault> {
        Ok(match record::read(self.tables(), Table::Conversion, key::CONVERSION)? {
            None => Some(KeyRange::all()),
            Some(Conversion::Reached(row)) => Some(KeyRange::all().after(row)),
            Some(Conversion::Done) => None,
        })
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn convert(&mut self, limit: u64) -> Result<Success, Fault> {
        let Some(range) = self.view().unconverted()? else { return Ok(Success::Done) };
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut position = Conversion::Done;
        record::scan(self.rows, Table::ConfigVersion, &range, |row, value| {
            rows.push((row.to_vec(), value.to_vec()));
            bytes += row.len() + value.len();
            if rows.len() as u64 >= limit.min(CONVERT_ROWS_MAX) || bytes >= CONVERT_BYTES_MAX {
                position = Conversion::Reached(row.to_vec());
            }
            Ok::<_, Fault>(position == Conversion::Done)
        })?;
        // The whole rows of a key are consecutive: earlier pages come from the conversion, and later ones from writes.
        rows.retain(|(_, value)| !is_page(value));
        for of_key in rows.chunk_by(|one, next| head_of(one) == head_of(next)) {
            for run in of_key.chunks(PAGE_REVISIONS) {
                self.convert_run(run)?;
            }
        }
        self.rows.put(Table::Conversion, key::CONVERSION.to_vec(), &position);
        Ok(Success::Done)
    }

    /// Replaces whole rows of one key by a list.
    fn convert_run(&mut self, rows: &[Row]) -> Result<(), Fault> {
        let (namespace, key) = KeyReader::new(Table::ConfigVersion, &rows[0].0).config()?;
        let mut list = Revisions::default();
        for (row, value) in rows {
            let (_, revision) = split_row(row)?;
            let version: ConfigVersion = record::open(Table::ConfigVersion, row, value)?;
            self.rows.delete(Table::ConfigVersion, row.clone());
            self.rows.put(Table::VersionLog, key::config_by_revision(revision, &namespace, &key), &version);
            list.0.push(revision);
        }
        let row = key::config(&namespace, &key);
        match self.config_head(&namespace, &key)? {
            Some(head) if list.0.last() == Some(&head.mod_revision) => {
                // The version will be deleted like any in the version log, which has this row only if it created its key.
                if head.version > 1 {
                    self.remove_change(&namespace, &key, head.mod_revision, true)?;
                }
                self.rows.put(Table::ConfigHead, row, &ConfigHead { recent: list, ..head });
            }
            Some(_) | None => self.put_page(&row, &mut list),
        }
        Ok(())
    }
}

fn head_of((row, _): &Row) -> Result<&[u8], Fault> {
    Ok(split_row(row)?.0)
}
