//! The event log for watches of locks and sessions. It retains the newest `events_max` events, for
//! at most `events_ms`.
//!
//! Config changes are not stored here; they are derived from the versions that they wrote.

use serde::{Deserialize, Serialize};

use crate::domain::earlier;
use crate::domain::entry::Entry;
use crate::domain::low_water_marks::Index;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{Change, Fault, Table, Tables, event_chunk, tables::key, tables::record};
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

/// Returns the tables of the log, the older one first, each with its rows that can have events after a revision.
pub(crate) fn rows_after(revision: Revision) -> [(Table, KeyRange); 2] {
    let single = KeyRange::at_or_after(key::revision_prefix(revision.next()));
    [(Table::Event, single), (Table::EventChunk, event_chunk::rows_after(revision))]
}

/// Decodes one of the [`rows_after`] a revision.
pub(crate) fn decode(
    table: Table,
    row: &[u8],
    value: &[u8],
    after: Revision,
) -> Result<Vec<(Revision, LoggedEvent)>, Fault> {
    if table == Table::EventChunk {
        return event_chunk::decode(row, value, after);
    }
    Ok(vec![(KeyReader::new(table, row).revision()?, record::open(table, row, value)?)])
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Stores the entry's lock and session events.
    pub(crate) fn log_events(&mut self) -> Result<(), Fault> {
        let time = self.meta.time;
        let count = self.events.iter().filter(|event| event.change.is_logged()).count();
        if count == 0 {
            return Ok(());
        }
        self.meta.counters.events += count as u64;
        self.oldest.event = self.oldest.event.min(time);
        if !earlier::writes_single_events(self.meta.level) {
            return self.append_to_chunks();
        }
        let mut ordinal = 0;
        let mut last = None;
        for event in self.events.iter().filter(|event| event.change.is_logged()) {
            ordinal = if last == Some(event.revision) { ordinal + 1 } else { 0 };
            last = Some(event.revision);
            let logged = LoggedEvent { time, change: event.change.clone() };
            self.rows.put(Table::Event, key::event(event.revision, ordinal), &logged);
        }
        Ok(())
    }

    /// Deletes a bounded number of the oldest events while there are too many or they are too old.
    pub(crate) fn drop_events(&mut self) -> Result<(), Fault> {
        let kept = kept_of(self.meta.counters.events, self.meta.settings.events_max);
        if !self.is_event_droppable(self.oldest.event, kept) {
            return Ok(());
        }
        let rows = self.rows.oldest(Index::Events, DROPPED_PER_ENTRY_MAX)?;
        let is_last_page = rows.len() < DROPPED_PER_ENTRY_MAX;
        for (row, value) in rows {
            let LoggedEvent { time, change: _ } = record::open(Table::Event, &row, &value)?;
            self.oldest.event = time;
            if !self.is_event_droppable(time, kept) {
                return Ok(());
            }
            let revision = KeyReader::new(Table::Event, &row).revision()?;
            self.rows.delete(Table::Event, row);
            self.meta.counters.events -= 1;
            self.note_dropped(revision);
        }
        // The chunks are newer than all single rows.
        if is_last_page { self.drop_from_chunks(kept) } else { Ok(()) }
    }

    fn note_dropped(&mut self, revision: Revision) {
        let compacted = &mut self.meta.events_compacted_revision;
        *compacted = (*compacted).max(revision);
    }

    pub(crate) fn is_event_droppable(&self, time: LogTime, kept: u64) -> bool {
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
