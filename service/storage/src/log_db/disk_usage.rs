//! What the log needs of the disk, and how it makes do with less.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;

use rocksdb::Range;

use super::{ENTRY_PREFIX, LogDb, MEMTABLE_BYTES_SWITCH, entry_key};
use crate::maintenance::Maintenance;
use crate::sticky_error::StorageError;

/// The log keeps at least so much in memory, however little room there is for what is written out.
const MEMTABLE_BYTES_SWITCH_MIN: u64 = 4 << 20;

impl LogDb {
    /// Bytes that are written out when the log in `path` is opened: all of its write-ahead logs.
    pub fn bytes_to_open(path: &Path) -> u64 {
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        let logs =
            entries.filter(|entry| entry.path().extension().is_some_and(|extension| extension == "log"));
        logs.filter_map(|entry| entry.metadata().ok()).map(|log| log.len()).sum()
    }

    /// The upkeep of the database. Of its files, the entries that were not purged are left.
    pub fn maintenance(&self) -> Maintenance<'_> {
        let live: u64 = self.bounds().first.map_or(0, |first| {
            let (start, end) = (entry_key(first), [ENTRY_PREFIX + 1]);
            self.log.db.get_approximate_sizes(&[Range::new(&start, &end)]).iter().sum()
        });
        Maintenance {
            db: &self.log.db,
            path: &self.log.path,
            sticky_error: &self.log.sticky_error,
            compactions: &self.log.compactions,
            live: Some(live),
        }
    }

    /// Keeps no more in memory than about so many bytes, all of which take room on the disk when they are written out.
    pub fn keep_in_memory(&self, bytes: u64) {
        let bytes = bytes.clamp(MEMTABLE_BYTES_SWITCH_MIN, MEMTABLE_BYTES_SWITCH);
        self.log.switch_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Writes out what is in memory, and returns when it is in files: a merge from then on sees what was purged, and does not
    /// copy it. Blocks for a sync, and all writes with it.
    pub fn write_out(&self) {
        let mut writer = self.log.writer();
        let synced = self.log.sticky_error.check().and_then(|()| self.log.flush_wal());
        let written = synced.and_then(|()| self.log.switch(&mut writer)).and_then(|()| {
            // Nobody writes meanwhile, so this only waits.
            let waited = self.log.db.flush();
            waited
                .map_err(|error| StorageError::failed("flush the Raft log memtable", &self.log.path, &error))
        });
        if let Err(error) = written {
            self.log.sticky_error.fail(error);
        }
    }
}
