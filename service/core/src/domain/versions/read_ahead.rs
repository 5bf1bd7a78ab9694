//! Reads the versions of ascending keys from the version log. Those that one revision wrote are neighbors there, and one scan of
//! them costs less than a lookup of each.

use crate::domain::keys::config::ConfigVersion;
use crate::domain::tables::key::{self, KeyRange};
use crate::domain::{Fault, Row, Table, Tables, View, tables::record};
use crate::{ConfigKey, NamespaceName, Revision};

/// The rows of the first scan of a revision, and of the later ones.
const FIRST_ROWS: usize = 24;
const LATER_ROWS: usize = 128;
/// A scan ends at a larger value.
const SMALL_BYTES: usize = 2 << 10;

#[derive(Default)]
pub(crate) struct ReadAhead {
    revision: Revision,
    /// The reads of that revision in a row.
    reads: usize,
    /// Whether its last scan has found nothing more.
    is_exhausted: bool,
    /// The next row is the last.
    rows: Vec<Row>,
}

impl ReadAhead {
    /// Returns a version if a scan has it. Otherwise the caller looks it up.
    pub(crate) fn get(
        &mut self,
        view: &View<'_, impl Tables>,
        namespace: &NamespaceName,
        key: &ConfigKey,
        revision: Revision,
    ) -> Result<Option<ConfigVersion>, Fault> {
        if self.revision != revision {
            *self = Self { revision, ..Self::default() };
            return Ok(None);
        }
        self.reads += 1;
        let wanted = key::config_by_revision(revision, namespace, key);
        self.rows.truncate(self.rows.partition_point(|(row, _)| *row >= wanted));
        if self.rows.is_empty() && !self.is_exhausted {
            let limit = if self.reads < FIRST_ROWS { FIRST_ROWS } else { LATER_ROWS };
            let range = KeyRange::prefix(key::revision_prefix(revision)).starting_at(wanted.clone());
            record::scan(view.tables(), Table::VersionLog, &range, |row, value| {
                let is_small = value.len() <= SMALL_BYTES;
                self.rows.extend(is_small.then(|| (row.to_vec(), value.to_vec())));
                Ok::<_, Fault>(is_small && self.rows.len() < limit)
            })?;
            self.is_exhausted = self.rows.len() < limit;
            self.rows.reverse();
        }
        let found = self.rows.pop_if(|(row, _)| *row == wanted);
        found.map(|(row, value)| record::open(Table::VersionLog, &row, &value)).transpose()
    }
}
