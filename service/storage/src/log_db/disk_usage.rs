//! The log's demand for disk space, and the means to reduce it.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;

use rocksdb::Range;

use super::{LogDb, MEMTABLE_BYTES_SWITCH, entry_key};
use crate::maintenance::Maintenance;
use crate::sticky_error::StorageError;

/// The smallest memtable size, however little space is free.
const MEMTABLE_BYTES_SWITCH_MIN: u64 = 4 << 20;

impl LogDb {
    /// Returns the bytes that opening the log in `path` flushes: the size of its write-ahead logs.
    pub fn bytes_to_open(path: &Path) -> u64 {
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        let logs =
            entries.filter(|entry| entry.path().extension().is_some_and(|extension| extension == "log"));
        logs.filter_map(|entry| entry.metadata().ok()).map(|log| log.len()).sum()
    }

    /// Returns the flush and compaction controls. Only entries that were not purged count as live data.
    pub fn maintenance(&self) -> Maintenance<'_> {
        let live: u64 = self.bounds().first.map_or(0, |first| {
            // Up to the end of each file. RocksDB leaves out the block in which a range ends, which can be a large entry.
            let (start, end) = (entry_key(first), [u8::MAX]);
            self.log.db.get_approximate_sizes(&[Range::new(&start, &end)]).iter().sum()
        });
        Maintenance {
            db: &self.log.db,
            path: &self.log.path,
            sticky_error: &self.log.sticky_error,
            compactions: &self.log.compactions,
            live: Some(live),
            buffered: 0,
        }
    }

    /// Limits the memtable to about `bytes`, all of which need disk space at the next flush.
    pub fn limit_memtable(&self, bytes: u64) {
        let bytes = bytes.clamp(MEMTABLE_BYTES_SWITCH_MIN, MEMTABLE_BYTES_SWITCH);
        self.log.switch_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Rewrites the files without the purged entries, and returns whether that succeeded. Blocks.
    #[must_use]
    pub fn rewrite_purged(&self) -> bool {
        // With a purge in its memtable, RocksDB would begin the next write-ahead log before this one is synced.
        let _purging = self.log.purging.lock();
        self.flush_memtable();
        let last = self.bounds().purged.map(entry_key).filter(|_| self.log.sticky_error.check().is_ok());
        last.is_some_and(|last| crate::state_db::rewrite::rewrite(&self.log.db, Some(&last)))
    }

    /// Flushes the memtable and waits for that, so that a later compaction sees the purges and does not copy purged
    /// entries. Blocks all writes for the duration of a sync.
    pub fn flush_memtable(&self) {
        let mut writer = self.log.writer();
        let synced = self.log.sticky_error.check().and_then(|()| self.log.flush_wal());
        let written = synced.and_then(|()| self.log.switch(&mut writer)).and_then(|()| {
            // The writer lock is held, so this only waits for the flush that `switch` started.
            let waited = self.log.db.flush();
            waited
                .map_err(|error| StorageError::failed("flush the Raft log memtable", &self.log.path, &error))
        });
        if let Err(error) = written {
            self.log.sticky_error.fail(error);
        }
    }
}
