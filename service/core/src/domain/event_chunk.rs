//! The event log has one row for several revisions. A lock cycle would otherwise write two rows for its
//! events, and delete two.
//!
//! A row is deleted with its last event. Until then it keeps those that were dropped, and readers skip them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::event_log::LoggedEvent;
use crate::domain::machine::OldestTimes;
use crate::domain::tables::key::{self, KeyRange};
use crate::domain::{Fault, Table, Tables, tables::record};
use crate::{LogTime, Revision};

/// The revisions of one row. It is part of the stored format.
const CHUNK_REVISIONS: u64 = 16;
/// An entry drops no further chunk once it has dropped this many events. Apply depends on it.
const DROPPED_EVENTS: usize = 256;

/// The value of a row is a sequence of these. Appending and dropping need not decode the changes.
#[derive(Serialize, Deserialize)]
struct PackedEvent<'c> {
    revision: Revision,
    time: LogTime,
    #[serde(serialize_with = "as_bytes")]
    change: &'c [u8],
}

fn as_bytes<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

fn row_of(revision: Revision) -> Vec<u8> {
    key::revision_prefix(Revision::new(revision.as_u64() / CHUNK_REVISIONS * CHUNK_REVISIONS))
}

/// Returns the rows that can have events after a revision.
pub(crate) fn rows_after(revision: Revision) -> KeyRange {
    KeyRange::at_or_after(row_of(revision.next()))
}

fn damaged(row: &[u8]) -> Fault {
    Fault::damaged(Table::EventChunk, row, "cannot decode an event")
}

fn unpack<'c>(row: &[u8], value: &'c [u8], after: Revision) -> Result<Vec<PackedEvent<'c>>, Fault> {
    let mut rest: &[u8] =
        postcard::from_bytes(record::verify(Table::EventChunk, row, value)?).map_err(|_| damaged(row))?;
    let mut events = Vec::new();
    while !rest.is_empty() {
        let event: PackedEvent<'_>;
        (event, rest) = postcard::take_from_bytes(rest).map_err(|_| damaged(row))?;
        events.extend((event.revision > after).then_some(event));
    }
    Ok(events)
}

/// Decodes the events of a row that are after a revision.
pub(crate) fn decode(
    row: &[u8],
    value: &[u8],
    after: Revision,
) -> Result<Vec<(Revision, LoggedEvent)>, Fault> {
    let decode = |PackedEvent { revision, time, change }| {
        Ok((revision, LoggedEvent { time, change: postcard::from_bytes(change).map_err(|_| damaged(row))? }))
    };
    unpack(row, value, after)?.into_iter().map(decode).collect()
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Appends the entry's lock and session events.
    pub(crate) fn append_to_chunks(&mut self) -> Result<(), Fault> {
        const PLAIN: &str = "an event holds only plain data";
        let mut events = self.events.iter().filter(|event| event.change.is_logged()).peekable();
        let mut change = Vec::with_capacity(256);
        while let Some(first) = events.peek().map(|event| event.revision) {
            let row = row_of(first);
            let mut packed: Vec<u8> =
                self.rows.read::<Bytes>(Table::EventChunk, &row)?.unwrap_or_default().into();
            let chunk = first.as_u64() / CHUNK_REVISIONS;
            while let Some(event) = events.next_if(|event| event.revision.as_u64() / CHUNK_REVISIONS == chunk)
            {
                change.clear();
                postcard::to_io(&event.change, &mut change).expect(PLAIN);
                let event = PackedEvent { revision: event.revision, time: self.meta.time, change: &change };
                postcard::to_io(&event, &mut packed).expect(PLAIN);
            }
            self.rows.put(Table::EventChunk, row, &Bytes::from(packed));
        }
        Ok(())
    }

    /// Drops the events of the oldest revisions, while there are more than `kept` or they are too old.
    pub(crate) fn drop_from_chunks(&mut self, kept: u64) -> Result<(), Fault> {
        let compacted = self.meta.events_compacted_revision;
        let mut chunks = Vec::new();
        let mut events = 0;
        record::scan(self.rows, Table::EventChunk, &rows_after(compacted), |row, value| {
            let stamps: Vec<_> =
                unpack(row, value, compacted)?.iter().map(|event| (event.revision, event.time)).collect();
            events += stamps.len();
            let may_go = stamps.last().is_some_and(|(_, time)| self.is_event_droppable(*time, kept));
            chunks.push((row.to_vec(), stamps));
            Ok::<_, Fault>(may_go && events < DROPPED_EVENTS)
        })?;
        self.oldest.event = OldestTimes::NEVER;
        for (row, stamps) in chunks {
            for of_revision in stamps.chunk_by(PartialEq::eq) {
                let (revision, time) = of_revision[0];
                self.oldest.event = time;
                if !self.is_event_droppable(time, kept) {
                    return Ok(());
                }
                self.meta.counters.events -= of_revision.len() as u64;
                self.meta.events_compacted_revision = revision;
            }
            self.rows.delete(Table::EventChunk, row);
        }
        Ok(())
    }
}
