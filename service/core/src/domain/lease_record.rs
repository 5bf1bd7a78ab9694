//! The longest lease of each recent day. A cluster that replaces this one waits that long before it grants a lock.

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::tables::key::{self, KeyRange};
use crate::domain::tables::record;
use crate::domain::{Fault, Outcome, Success, Table, Tables, View};

/// A record deletes those of the days that lie more than this before its own.
const KEPT_DAYS: u32 = 30;

/// A lease that a session had on some day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRecord {
    /// The days since the Unix epoch, by the leader's clock.
    pub day: u32,
    /// The session's TTL plus its lock delay.
    pub lease_ms: u64,
    /// The session's name, or else its id.
    pub name: String,
}

impl<T: Tables> View<'_, T> {
    /// Returns the longest recorded lease, and of several equal ones the newest.
    pub fn longest_lease(&self) -> Result<Option<LeaseRecord>, Fault> {
        Ok(self.lease_records()?.into_iter().max_by_key(|lease| lease.lease_ms))
    }

    /// Returns the longest recorded lease of a day.
    pub fn lease_of_day(&self, day: u32) -> Result<Option<LeaseRecord>, Fault> {
        record::read(self.tables(), Table::LongestLease, &key::day(day))
    }

    fn lease_records(&self) -> Result<Vec<LeaseRecord>, Fault> {
        let mut records = Vec::new();
        record::scan::<Fault>(self.tables(), Table::LongestLease, &KeyRange::all(), |row, value| {
            records.push(record::open(Table::LongestLease, row, value)?);
            Ok(true)
        })?;
        Ok(records)
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn note_lease(&mut self, lease: &LeaseRecord) -> Result<Outcome, Fault> {
        if self.view().lease_of_day(lease.day)?.is_none_or(|known| known.lease_ms < lease.lease_ms) {
            self.rows.put(Table::LongestLease, key::day(lease.day), lease);
        }
        let records = self.view().lease_records()?;
        for old in records.iter().filter(|old| old.day < lease.day.saturating_sub(KEPT_DAYS)) {
            self.rows.delete(Table::LongestLease, key::day(old.day));
        }
        Ok(Ok(Success::Done))
    }
}
