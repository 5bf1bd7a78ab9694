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

    /// Deletes the versions above the revision of a state that was just opened. The deletes are buffered, so this needs neither
    /// write access nor a key, and they are stored no later than the next revision.
    pub(super) fn delete_versions_ahead(&self) -> Result<(), StorageError> {
        let Some(first) = self.first_key_ahead()? else { return Ok(()) };
        let mut keys = Vec::new();
        let span = Span { start: &first, end: &LOG_END, is_back: false };
        iterate(self.db.raw_iterator_opt(bounded(span)), span, |key, _| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })
        .map_err(|error| self.fail("read the state", &error))?;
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_core::domain::Machine;
    use tempfile::TempDir;

    use super::{AHEAD_BYTES_MAX, FILE_BYTES_MIN, LOG_END, MemoryTables, StateDb, Table};
    use crate::LAST_LEVEL;
    use crate::maintenance::Compactions;
    use crate::state_db::KeyValue;
    use crate::testing::copy_dir;

    const LOG: u8 = Table::VersionLog.number();

    /// Returns real rows of metadata, by their revisions.
    fn meta_rows() -> BTreeMap<u64, KeyValue> {
        let mut tables = MemoryTables::default();
        let mut machine = Machine::load(&tables).unwrap();
        let mut rows = BTreeMap::new();
        for (leader, proposal) in holdfast_core::testing::history(1, 100) {
            let mut batch = machine.batch(&tables);
            let _ = batch.apply(leader, &proposal).unwrap();
            let changes = batch.finish();
            tables.write(changes);
            if let Some((Table::Meta, key, value)) = tables.rows().next() {
                let key = [&[Table::Meta.number()][..], key].concat();
                rows.insert(machine.meta().revision.as_u64(), (key, value.to_vec()));
            }
        }
        rows
    }

    fn new_state(dir: &TempDir) -> StateDb {
        StateDb::create(&dir.path().join("state")).unwrap();
        let state = StateDb::open(&dir.path().join("state")).unwrap();
        state.maintenance().set_compactions(Compactions::Usual);
        state
    }

    /// Writes a revision with a version of this size, or without one.
    fn write(state: &StateDb, revision: u64, bytes: Option<usize>) {
        let (key, meta) = &meta_rows()[&revision];
        let version = [&[LOG][..], &revision.to_be_bytes(), b"key"].concat();
        let written = state.write_behind(|add| {
            add(key, Some(meta));
            bytes.into_iter().for_each(|bytes| add(&version, Some(&vec![1; bytes])));
        });
        written.and_then(|()| state.write_back()).unwrap();
    }

    fn revisions(state: &StateDb) -> Vec<u8> {
        state.range(&[LOG], &LOG_END, usize::MAX).unwrap().iter().map(|(key, _)| key[8]).collect()
    }

    fn files_in(state: &StateDb, level: i32) -> usize {
        state.db.live_files().unwrap().iter().filter(|file| file.level == level).count()
    }

    #[test]
    fn a_crash_or_a_checkpoint_has_no_version_above_its_revision() {
        let dir = TempDir::new().unwrap();
        let state = new_state(&dir);
        write(&state, 1, Some(FILE_BYTES_MIN));
        state.flush().unwrap();
        write(&state, 2, Some(1));
        state.read(|before| {
            write(&state, 3, Some(FILE_BYTES_MIN));
            assert_eq!(before.range(&[LOG], &LOG_END, 9).unwrap().len(), 2);
        });
        assert_eq!(revisions(&state), [1, 2, 3]);
        assert_eq!(files_in(&state, LAST_LEVEL), 2);

        let crashed = dir.path().join("crashed");
        copy_dir(state.path(), &crashed);
        assert_eq!(revisions(&StateDb::open_checkpoint(&crashed).unwrap()), [1]);
        let reopened = StateDb::open(&crashed).unwrap();
        assert_eq!(revisions(&reopened), [1]);

        // After a repair of the log, the same revision can be another change.
        write(&reopened, 3, None);
        reopened.flush().unwrap();
        drop(reopened);
        assert_eq!(revisions(&StateDb::open(&crashed).unwrap()), [1]);
    }

    #[test]
    fn the_memtable_is_flushed_although_the_versions_do_not_fill_it() {
        let dir = TempDir::new().unwrap();
        let state = new_state(&dir);
        (1..=3).for_each(|revision| write(&state, revision, Some(AHEAD_BYTES_MAX / 2)));
        // This adds the second file.
        state.flush().unwrap();
        assert_eq!(files_in(&state, 0), 2);
    }
}
