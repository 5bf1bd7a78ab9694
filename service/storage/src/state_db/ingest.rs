//! Writes rows as table files, past the memtable: a very large batch, which would be copied twice in memory, and the rows of a
//! bulk load, which compactions would rewrite several times.

use std::path::Path;

use holdfast_core::domain::Table;
use parking_lot::MutexGuard;
use rocksdb::{IngestExternalFileOptions, LiveFile, SstFileWriter};

use super::buffer::{ChangedRow, Span};
use super::encryption::to_stored;
use super::{OPEN_FILES_MAX, StateDb, bounded, options};
use crate::durable;
use crate::maintenance::Compactions;
use crate::sticky_error::StorageError;

const ACTION: &str = "write the state";
/// The start of a file's name until RocksDB takes it over.
const FILE: &str = "ingest.tmp";
/// This many new keys in a buffer are a bulk load, and a table with this many rows gets a file of its own.
const TABLE_ROWS_MIN: usize = 2_000;
/// Rows among older ones go to level 0. RocksDB merges that with all of the next level once it has a twentieth of its size.
const NEW_PER_OLD_ROW_MIN: usize = 25;
/// Small files go to level 0, where RocksDB slows down writes at 20.
const LEVEL_0_FILES_MAX: usize = 12;

/// Removes what a crash has left. It may be a second name of a live file, which must not be truncated.
pub(super) fn remove_leftovers(dir: &Path) -> Result<(), StorageError> {
    let remove = |names: Vec<String>| {
        names
            .iter()
            .filter(|name| name.starts_with(FILE))
            .try_for_each(|name| std::fs::remove_file(dir.join(name)))
    };
    durable::names_in(dir).and_then(remove).map_err(|error| StorageError::failed(ACTION, dir, &error))
}

/// Detects a bulk load, with hysteresis: each switch between ingestion and the memtable costs a compaction.
#[derive(Default)]
pub(super) struct BulkLoad(u8);

impl BulkLoad {
    /// Counts a buffer, and returns whether to ingest it: from the third in a row on, and still after one exception.
    pub(super) fn continues(&mut self, fits: bool) -> bool {
        self.0 = if fits { 5.min(self.0 + 1) } else { self.0.saturating_sub(3) };
        self.0 >= 3
    }
}

impl StateDb {
    /// Like [`Self::write`], for at least one row, in strictly ascending order of their keys. Blocks until they are on disk.
    pub fn ingest(
        &self,
        rows: impl IntoIterator<Item = (Vec<u8>, Option<Vec<u8>>)>,
    ) -> Result<(), StorageError> {
        // Buffered rows are older. If they stayed, they would hide these rows and later overwrite them.
        self.write_back()?;
        self.ingest_files([rows])
    }

    /// Splits the sorted rows of a buffer into files, if they add many keys in ranges that no file covers. No compaction has
    /// to merge those, whereas the file of a memtable spans all tables.
    pub(super) fn files_of_bulk_load<'a>(
        &self,
        rows: &'a [ChangedRow<'a>],
    ) -> Option<Vec<&'a [ChangedRow<'a>]>> {
        let before = |table: u8| rows.partition_point(|row| *row.0 < [table][..]);
        let keys = before(Table::ConfigHead.number() + 1) - before(Table::ConfigHead.number());
        if keys < TABLE_ROWS_MIN {
            return None;
        }
        let lower = self.lower_files_if_more_fit()?;

        let mut files = Vec::new();
        let mut taken = 0;
        let mut at = 0;
        for table in rows.chunk_by(|one, next| one.0.first() == next.0.first()) {
            if table.len() >= TABLE_ROWS_MIN {
                // Concurrent writers overlap with the end of the previous buffer.
                let last = table.last()?.0;
                let mut existing =
                    self.db.raw_iterator_opt(bounded(Span { start: table[0].0, end: last, is_back: false }));
                existing.seek_to_last();
                let (among_old, new) =
                    table.split_at(table.partition_point(|row| Some(row.0) <= existing.key()));
                let is_covered = lower
                    .iter()
                    .any(|file| (file.start_key.as_deref()..=file.end_key.as_deref()).contains(&Some(last)));
                if is_covered || new.len() < among_old.len() * NEW_PER_OLD_ROW_MIN {
                    return None;
                }
                files.extend([&rows[taken..at], among_old, new]);
                taken = at + table.len();
            }
            at += table.len();
        }
        files.push(&rows[taken..]);
        files.retain(|file| !file.is_empty());
        Some(files)
    }

    /// Returns the files below level 0, unless further files would be too many.
    pub(super) fn lower_files_if_more_fit(&self) -> Option<Vec<LiveFile>> {
        // Any other policy means that disk space may be short.
        if *self.compactions.lock() != Compactions::Usual {
            return None;
        }
        let (newest, lower): (Vec<_>, Vec<_>) =
            self.db.live_files().ok()?.into_iter().partition(|file| file.level == 0);
        let fits =
            newest.len() < LEVEL_0_FILES_MAX && i32::try_from(lower.len()).ok()? < OPEN_FILES_MAX * 3 / 4;
        fits.then_some(lower)
    }

    /// Adds files whose ranges do not overlap, all or none.
    pub(super) fn ingest_files<K: AsRef<[u8]>>(
        &self,
        files: impl IntoIterator<Item: IntoIterator<Item = (K, Option<K>)>>,
    ) -> Result<(), StorageError> {
        let writing = self.writing.lock();
        // The state on disk must stay a prefix of the applied entries.
        self.db.flush().map_err(|error| self.fail(ACTION, &error))?;
        self.add_files(&writing, files)
    }

    /// Like [`Self::ingest_files`], but earlier rows stay in the memtable.
    pub(super) fn add_files<K: AsRef<[u8]>>(
        &self,
        _writing: &MutexGuard<'_, ()>,
        files: impl IntoIterator<Item: IntoIterator<Item = (K, Option<K>)>>,
    ) -> Result<(), StorageError> {
        // While a snapshot exists, the files get a new sequence number, as the caches expect.
        let before = self.db.snapshot();
        let options = options();
        let sequence = before.sequence_number() + 1;
        let mut paths = Vec::new();
        let mut encryptor = self.keys.encryptor().map_err(|error| self.fail(ACTION, &error))?;

        let ingest = || {
            for rows in files {
                let mut file = SstFileWriter::create(&options);
                let path = self.path().join(format!("{FILE}{}", paths.len()));
                file.open(&path)?;
                for (key, value) in rows {
                    // `None` only evicts the row. It does not record it as absent.
                    self.cache.write(key.as_ref(), None, sequence);
                    self.ranges.write(key.as_ref(), value.as_ref().map(K::as_ref), sequence);
                    match value {
                        Some(value) => {
                            file.put(&key, to_stored(&mut encryptor, key.as_ref(), value.as_ref()))?
                        }
                        None => file.delete(key)?,
                    }
                }
                file.finish()?;
                paths.push(path);
            }
            let mut moving = IngestExternalFileOptions::default();
            moving.set_move_files(true);
            self.db.ingest_external_file_opts(&moving, paths)
        };

        remove_leftovers(self.path()).map_err(|error| self.sticky_error.fail(error))?;
        ingest().map_err(|error| self.fail(ACTION, &error))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::domain::Table;
    use tempfile::TempDir;

    use super::{Compactions, FILE, StateDb};
    use crate::testing::copy_dir;

    #[test]
    fn new_ranges_become_files_and_overwrites_do_not() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("state");
        let crashed = dir.path().join("crashed");
        StateDb::create(&path).unwrap();
        let state = StateDb::open(&path).unwrap();
        state.maintenance().set_compactions(Compactions::Usual);
        assert_eq!(
            [true; 3].map(|fits| state.writing_back.lock().bulk_load.continues(fits)),
            [false, false, true]
        );
        let head = Table::ConfigHead.number();
        let key = |table: u8, name: u16| [&[table][..], &name.to_be_bytes()].concat();
        let load = |value: u8| {
            let keys = [(1, 1), (2, 1), (head, 5_000), (head + 1, 5_000), (0xf0, 1)]
                .into_iter()
                .flat_map(|(table, rows)| (0..rows).map(move |name| key(table, name)));
            state.write_behind(|add| keys.for_each(|key| add(&key, Some(&[value; 1_000])))).unwrap();
            state.write_back().unwrap();
            state.db.live_files().unwrap().len()
        };
        let read = |state: &StateDb| {
            let listed = state.range(&[head], &[head, 0xff], usize::MAX).unwrap().len();
            (listed, [2, head, 0xf0].map(|table| state.get(&key(table, 0)).unwrap().map(|value| value[0])))
        };
        // This fills both caches.
        assert_eq!(read(&state), (0, [None; 3]));
        assert_eq!((load(1), read(&state)), (4, (5_000, [Some(1); 3])));
        assert_eq!((load(2), read(&state)), (4, (5_000, [Some(2); 3])));
        copy_dir(&path, &crashed);
        assert_eq!(read(&StateDb::open(&crashed).unwrap()), (5_000, [Some(1); 3]));
    }

    #[test]
    fn ingested_rows_are_hidden_from_older_views_and_survive_a_crash_with_all_earlier_ones() {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("state");
        let crashed = dir.path().join("crashed");
        StateDb::create(&path).unwrap();
        let state = StateDb::open(&path).unwrap();
        // The rows of this table are cached.
        let key = |name: u8| vec![Table::ConfigHead.number(), name];
        let read = |state: &StateDb| [1, 2, 3].map(|name| state.get(&key(name)).unwrap());
        state.write([1, 2, 3].map(|name| (key(name), Some([0])))).unwrap();
        state.read(|before| {
            state.ingest([(key(2), Some(vec![1])), (key(3), None)]).unwrap();
            assert_eq!([2, 3].map(|name| before.get(&key(name)).unwrap()), [Some(vec![0]), Some(vec![0])]);
        });
        assert_eq!(read(&state), [Some(vec![0]), Some(vec![1]), None]);

        let files = std::fs::read_dir(&path).unwrap().map(|file| file.unwrap().path());
        let newest = files.filter(|file| file.extension().is_some_and(|end| end == "sst")).max().unwrap();
        std::fs::hard_link(newest, path.join(format!("{FILE}0"))).unwrap();
        state.ingest([(key(3), Some(vec![2]))]).unwrap();
        copy_dir(&path, &crashed);
        assert_eq!(read(&StateDb::open(&crashed).unwrap()), [Some(vec![0]), Some(vec![1]), Some(vec![2])]);
    }
}
