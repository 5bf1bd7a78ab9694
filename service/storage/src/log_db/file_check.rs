//! Detects that another program has deleted or changed a file of the open log. RocksDB would not notice, and would keep
//! writing to a file that no later start can read.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use rocksdb::WriteBatch;
use rustix::io::Errno;

use super::LogDb;
use crate::sticky_error::StorageError;
use crate::wal_check::{self, WalError};

/// A key that no row has.
const UNUSED_KEY: &[u8] = b"m";

impl LogDb {
    /// Sets the sticky error if a file of the log was deleted or cut short. The rows of a lost write-ahead log are still
    /// in memory, and are first saved in a table file. Blocks.
    pub fn check_files(&self) {
        let log = &self.log;
        // A compaction or a new MANIFEST also removes files, but then the database no longer refers to them.
        if let Some(path) = self.lost_file().filter(|path| self.lost_file().as_ref() == Some(path)) {
            let detail = format!("{} was deleted or cut short while the node was running", path.display());
            log.sticky_error.fail(StorageError::Damaged { detail });
            return;
        }
        if let Err(error) = log.watermark().recreate_if_deleted(&log.path) {
            tracing::warn!(%error, "failed to check the log watermark");
        }
        if self.is_wal_whole() {
            return;
        }
        let memtable = log.memtable.lock();
        // The lock rules out a switch to the next file during the listing.
        if self.is_wal_whole() {
            return;
        }
        // RocksDB does not flush an empty memtable, and would start no new write-ahead log.
        let mut batch = WriteBatch::default();
        batch.delete(UNUSED_KEY);
        let written = log.write(&mut log.writer(), batch);
        drop(memtable);
        if written.is_ok() {
            self.flush_memtable();
        }
        let detail = "another program deleted, changed or replaced its write-ahead log (*.log); the content was \
                      saved from memory; keep log rotation and cleanup jobs out of the data directory, then \
                      restart the node";
        log.sticky_error.fail(StorageError::failed(
            "keep writing the Raft log",
            &log.path,
            &io::Error::other(detail),
        ));
    }

    /// Like [`Self::check_files`], but also reads the records that have passed an earlier check.
    pub fn recheck_files(&self) {
        self.log.seen_wal.lock().request_reread();
        self.check_files();
    }

    /// Returns whether the newest write-ahead log has all that was synced to it. One that cannot be read has not.
    ///
    /// A lack of descriptors says nothing about the file, so the next check goes on where the last one ended.
    pub(super) fn is_wal_whole(&self) -> bool {
        self.follow_wal().unwrap_or_else(|error| {
            matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
        })
    }

    fn follow_wal(&self) -> io::Result<bool> {
        let log = &self.log;
        let mut seen = log.seen_wal.lock();
        // In this order, so that a concurrent switch to the next file only lowers what is expected.
        let synced = log.watermark().sequence();
        let mut logs = match wal_check::write_ahead_logs(&log.path) {
            Ok(logs) => logs,
            Err(WalError::Io { source, .. }) => return Err(source),
            Err(WalError::Damaged { .. }) => return Ok(false),
        };
        let start = log.wal_start.load(Ordering::SeqCst);
        let Some((number, path)) = logs.pop() else { return Ok(false) };
        seen.follow(number, File::open(path)?, start, synced)
    }

    /// Returns a file that cannot be recreated from memory, and that is missing or shorter than RocksDB wrote it.
    fn lost_file(&self) -> Option<PathBuf> {
        let manifest = match wal_check::manifest_path(&self.log.path) {
            Ok(path) => path,
            Err(WalError::Io { path, source, .. }) => {
                return (source.kind() == ErrorKind::NotFound).then_some(path);
            }
            Err(WalError::Damaged { path, .. }) => return Some(path),
        };
        let tables = self.log.db.live_files().unwrap_or_default().into_iter();
        let tables =
            tables.map(|file| (self.log.path.join(file.name.trim_start_matches('/')), file.size as u64));
        let is_lost = |(path, len): &(PathBuf, u64)| match fs::metadata(path) {
            Ok(found) => found.len() < *len,
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        tables.chain([(manifest, 1)]).find(is_lost).map(|(path, _)| path)
    }
}
