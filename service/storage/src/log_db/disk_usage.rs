//! The log's demand for disk space, and the means to reduce it.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;

use holdfast_rocksdb::{Output, compact_files};
use rocksdb::{Range, properties};

use super::{LogDb, MEMTABLE_BYTES_SWITCH, entry_key};
use crate::maintenance::{Maintenance, POLL_PERIOD, number};
use crate::space::table_file_bytes;
use crate::{LAST_LEVEL, volume};

/// The smallest memtable size, however little space is free.
const MEMTABLE_BYTES_SWITCH_MIN: u64 = 4 << 20;

/// Returns the size of the files with an extension.
pub(super) fn file_bytes(dir: &Path, extension: &str) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let files = entries.filter(|entry| entry.path().extension().is_some_and(|found| found == extension));
    files.filter_map(|entry| entry.metadata().ok()).map(|file| file.len()).sum()
}

impl LogDb {
    /// Returns the flush and compaction controls. Only entries that were not purged count as live data.
    pub fn maintenance(&self) -> Maintenance<'_> {
        let live: u64 = self.bounds().first.map_or(0, |first| {
            // Up to the end of each file. RocksDB leaves out the block in which a range ends, which can be a large entry.
            let start = entry_key(first);
            let end = [u8::MAX];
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

    /// Returns the size of the entries that were purged since the last [`Self::rewrite_purged`].
    pub fn stale_bytes(&self) -> u64 {
        self.log.stale_bytes.load(Ordering::Relaxed)
    }

    /// Rewrites the files without the purged entries, and returns whether that succeeded. It needs room for the others. Blocks.
    #[must_use]
    pub fn rewrite_purged(&self) -> bool {
        let live = self.sizes().bytes_after(None);
        if !volume::has_room(self.path(), live) {
            return false;
        }
        let stale = self.log.stale_bytes.swap(0, Ordering::Relaxed);
        self.flush_memtable();
        let compact = || {
            self.maintenance().wait_for_compactions();
            let Ok(files) = self.log.db.live_files() else { return false };
            let names: Vec<_> = files.iter().map(|file| file.name.as_str()).collect();
            compact_files(&self.log.db, &names, Output::at(LAST_LEVEL, table_file_bytes(self.path()))).is_ok()
        };
        // The flush may have scheduled a compaction of the same files, which then fails the first attempt.
        let is_done = self.log.sticky_error.check().is_ok() && (0..2).any(|_| compact());
        if !is_done {
            self.log.stale_bytes.fetch_add(stale, Ordering::Relaxed);
        }
        is_done
    }

    /// Flushes the memtable and waits for that, so that a later compaction sees the purges and does not copy purged entries. A
    /// failure is sticky.
    pub fn flush_memtable(&self) {
        let log = &self.log;
        let mut memtable = log.memtable.lock();
        if let Err(error) = log.flush_wal(&mut memtable).and_then(|()| log.switch(&mut memtable)) {
            log.sticky_error.fail(error);
        }
        // Writes go on while the flush runs, or waits for space.
        drop(memtable);
        while number(&log.db, properties::NUM_IMMUTABLE_MEM_TABLE)
            + number(&log.db, properties::NUM_RUNNING_FLUSHES)
            > 0
            && log.sticky_error.check().is_ok()
        {
            std::thread::sleep(POLL_PERIOD);
            self.maintenance().check_background();
        }
    }
}
