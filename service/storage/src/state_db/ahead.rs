//! Writes the new versions of a busy store as files of their own. Those overlap no other file, so no flush or compaction has to
//! write them again.
//!
//! They reach the disk before the other rows of their entries, which wait in the memtable. A crash or a checkpoint can therefore
//! leave versions above the revision of the state. Opening a state deletes them, which makes it a prefix of the log again.

use std::ops::{ControlFlow, Range};

use holdfast_core::domain::{MemoryTables, Table, View};
use rocksdb::FlushOptions;

use super::buffer::{ChangedRow, Span};
use super::{MEMTABLE_BYTES, StateDb, bounded, iterate};
use crate::sticky_error::StorageError;

/// Fewer bytes are not worth a file and its syncs. Test builds take less, so that tests with ordinary loads have such files.
const FILE_BYTES_MIN: usize = if cfg!(debug_assertions) { 32 << 10 } else { 512 << 10 };
/// The memtable is flushed after this many bytes have passed it. That bounds what a restart has to apply again.
const AHEAD_BYTES_MAX: usize = 2 * MEMTABLE_BYTES;
/// The first key after the version log.
const LOG_END: [u8; 1] = [Table::VersionLog.number() + 1];

impl StateDb {
    /// Writes the new versions among the sorted rows of a buffer, if they are many, and returns their positions. `passed` counts
    /// the bytes between calls.
    pub(super) fn write_ahead(
        &self,
        rows: &[ChangedRow<'_>],
        passed: &mut usize,
    ) -> Result<Range<usize>, StorageError> {
        let Some(first) = self.first_key_ahead()? else { return Ok(0..0) };
        let before = |key: &[u8]| rows.partition_point(|row| row.0 < key);
        let positions = before(&first)..before(&LOG_END);
        let versions = &rows[positions.clone()];
        let bytes: usize = versions.iter().filter_map(|row| row.1).map(<[u8]>::len).sum();
        if bytes < FILE_BYTES_MIN || self.lower_files_if_more_fit().is_none() {
            return Ok(0..0);
        }

        *passed += bytes;
        if *passed > AHEAD_BYTES_MAX {
            *passed = bytes;
            let mut in_background = FlushOptions::default();
            in_background.set_wait(false);
            self.db.flush_opt(&in_background).map_err(|error| self.fail("flush the state", &error))?;
        }
        self.add_files(&self.writing.lock(), [versions.iter().copied()])?;
        Ok(positions)
    }

    /// Deletes the versions above the revision of a state that was just opened. The deletes are buffered, so this needs no
    /// write access, and they are stored no later than the next revision.
    pub(super) fn delete_versions_ahead(&self) -> Result<(), StorageError> {
        let Some(first) = self.first_key_ahead()? else { return Ok(()) };
        let mut keys = Vec::new();
        self.scan(&first, &LOG_END, |key, _| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
        self.write_behind(|add| keys.iter().for_each(|key| add(key, None)))
    }

    /// Returns the start of the versions above the revision in the database, without the buffers. It is `None` if this build
    /// cannot decode the metadata, which the state machine reports.
    fn first_key_ahead(&self) -> Result<Option<Vec<u8>>, StorageError> {
        let span = Span { start: &[Table::Meta.number()], end: &[Table::Meta.number() + 1], is_back: false };
        let mut tables = MemoryTables::default();
        iterate(self.db.raw_iterator_opt(bounded(span)), span, |key, value| {
            tables.write([((Table::Meta, key[1..].to_vec()), Some(value.to_vec()))].into());
            ControlFlow::Break(())
        })
        .map_err(|error| self.fail("read the state", &error))?;
        let next = View::new(&tables).meta().ok().map(|meta| meta.revision.next().as_u64());
        Ok(next.map(|next| [&[Table::VersionLog.number()][..], &next.to_be_bytes()].concat()))
    }
}
