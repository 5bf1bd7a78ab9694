//! The event log for watches of locks and sessions. It retains the newest `events_max` events, for
//! at most `events_ms`.
//!
//! Config changes are not stored here; they are derived from the versions that they wrote.

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::machine::OldestTimes;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{Change, Fault, Table, Tables, tables::key, tables::record};
use crate::limits::DROPPED_PER_ENTRY_MAX;
use crate::{LogTime, Revision};

/// When the log exceeds its limit, the limit divided by this is deleted in one go.
const TRIM_DIVISOR: u64 = 64;

/// A stored event. Its key is its revision and its ordinal within that revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoggedEvent {
    /// When it happened.
    pub(crate) time: LogTime,
    pub(crate) change: Change,
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Stores the entry's lock and session events.
    pub(crate) fn log_events(&mut self) {
        let time = self.meta.time;
        let mut ordinal = 0;
        let mut last = None;
        for event in self.events.iter().filter(|event| event.change.is_logged()) {
            ordinal = if last == Some(event.revision) { ordinal + 1 } else { 0 };
            last = Some(event.revision);
            let logged = LoggedEvent { time, change: event.change.clone() };
            self.rows.put(Table::Event, key::event(event.revision, ordinal), &logged);
            self.meta.counters.events += 1;
        }
        if last.is_some() {
            self.oldest.event = self.oldest.event.min(time);
        }
    }

    /// Deletes a bounded number of the oldest events while there are too many or they are too old.
    pub(crate) fn drop_events(&mut self) -> Result<(), Fault> {
        let kept = kept_of(self.meta.counters.events, self.meta.settings.events_max);
        if !self.is_event_droppable(self.oldest.event, kept) {
            return Ok(());
        }
        // Start after the rows that are already deleted, which a scan would have to skip one by
        // one.
        let from = KeyRange::at_or_after(key::revision_prefix(self.meta.events_compacted_revision));
        let rows = record::rows(self.rows, Table::Event, &from, DROPPED_PER_ENTRY_MAX)?;
        if rows.is_empty() {
            self.oldest.event = OldestTimes::NEVER;
        }
        for (row, value) in rows {
            let LoggedEvent { time, change: _ } = record::open(Table::Event, &row, &value)?;
            self.oldest.event = time;
            if !self.is_event_droppable(time, kept) {
                break;
            }
            let revision = KeyReader::new(Table::Event, &row).revision()?;
            self.rows.delete(Table::Event, row);
            self.meta.counters.events -= 1;
            self.note_dropped(revision);
        }
        Ok(())
    }

    fn note_dropped(&mut self, revision: Revision) {
        let compacted = &mut self.meta.events_compacted_revision;
        *compacted = (*compacted).max(revision);
    }

    fn is_event_droppable(&self, time: LogTime, kept: u64) -> bool {
        let settings = &self.meta.settings;
        let counters = &self.meta.counters;
        let too_many = kept < counters.events;
        counters.events > 0 && (too_many || settings.events_ms <= self.meta.time.ms_since(time))
    }
}

/// Returns the number of events to retain. Above the limit, several are deleted together so that
/// not every entry has to find the oldest one.
const fn kept_of(events: u64, events_max: u64) -> u64 {
    if events_max < events { events_max - events_max / TRIM_DIVISOR } else { events_max }
}
