//! Writes a very large batch as one table file. An ordinary write would copy it twice in memory: into a write batch, and into
//! the memtable.

use std::io::ErrorKind;

use rocksdb::{IngestExternalFileOptions, SstFileWriter};

use super::{StateDb, options};
use crate::sticky_error::StorageError;

const ACTION: &str = "write the state";
/// The name of the file until RocksDB takes it over.
const FILE: &str = "ingest.tmp";

impl StateDb {
    /// Like [`Self::write`], for at least one row, in strictly ascending order of their keys. Blocks until they are on disk.
    pub fn ingest(
        &self,
        rows: impl IntoIterator<Item = (Vec<u8>, Option<Vec<u8>>)>,
    ) -> Result<(), StorageError> {
        // The state on disk must stay a prefix of the applied entries.
        self.flush()?;
        let path = self.path().join(FILE);
        // What a crash left may be a second name of a live file, which must not be truncated.
        if let Err(error) = std::fs::remove_file(&path)
            && error.kind() != ErrorKind::NotFound
        {
            return Err(self.sticky_error.fail(StorageError::failed(ACTION, &path, &error)));
        }
        let _writing = self.writing.lock();
        let (sequence, options) = (self.db.latest_sequence_number() + 1, options());
        let ingest = || {
            let mut file = SstFileWriter::create(&options);
            file.open(&path)?;
            for (key, value) in rows {
                self.cache.write(&key, value.as_deref(), sequence);
                self.ranges.write(&key, value.as_deref(), sequence);
                match value {
                    Some(value) => file.put(key, value)?,
                    None => file.delete(key)?,
                }
            }
            file.finish()?;
            let mut moving = IngestExternalFileOptions::default();
            moving.set_move_files(true);
            self.db.ingest_external_file_opts(&moving, vec![&path])
        };
        ingest().map_err(|error| self.fail(ACTION, &error))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::domain::Table;
    use tempfile::TempDir;

    use super::{FILE, StateDb};
    use crate::testing::copy_dir;

    #[test]
    fn ingested_rows_are_hidden_from_older_views_and_survive_a_crash_with_all_earlier_ones() {
        let dir = TempDir::new().unwrap();
        let (path, crashed) = (dir.path().join("state"), dir.path().join("crashed"));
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
        std::fs::hard_link(newest, path.join(FILE)).unwrap();
        state.ingest([(key(3), Some(vec![2]))]).unwrap();
        copy_dir(&path, &crashed);
        assert_eq!(read(&StateDb::open(&crashed).unwrap()), [Some(vec![0]), Some(vec![1]), Some(vec![2])]);
    }
}
