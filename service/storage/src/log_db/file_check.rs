//! Detects that another program has deleted or truncated a file of the open log. RocksDB would not notice, and would keep
//! writing to a file that no later start can read.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use rocksdb::WriteBatch;

use super::LogDb;
use crate::sticky_error::StorageError;
use crate::wal_check::{self, WalError};

/// How many of the last bytes of the write-ahead log are compared. Its length alone hides a truncation, because the next
/// write extends the file again.
const END_BYTES: usize = 16;
/// A key that no row has.
const UNUSED_KEY: &[u8] = b"m";

/// The newest write-ahead log at the previous check.
#[derive(Debug, Default)]
pub(super) struct SeenWal {
    number: u64,
    inode: u64,
    end_offset: u64,
    end: Vec<u8>,
}

impl SeenWal {
    /// Returns whether the write-ahead log in `dir` has only grown or been succeeded by another, and if so remembers it.
    /// An I/O error proves nothing.
    pub(super) fn follow(&mut self, dir: &Path) -> bool {
        let Ok(mut logs) = wal_check::write_ahead_logs(dir) else { return true };
        let Some((number, path)) = logs.pop() else { return false };
        self.number <= number && self.follow_file(number, &path).unwrap_or(true)
    }

    fn follow_file(&mut self, number: u64, path: &Path) -> io::Result<bool> {
        let file = File::open(path)?;
        let read_at = |offset: u64, len: usize| {
            let mut bytes = vec![0; len];
            file.read_at(&mut bytes, offset).map(|read| bytes[..read].to_vec())
        };
        let found = file.metadata()?;
        if number == self.number
            && (found.ino() != self.inode || read_at(self.end_offset, self.end.len())? != self.end)
        {
            return Ok(false);
        }
        let end_offset = found.len().saturating_sub(END_BYTES as u64);
        let end = read_at(end_offset, END_BYTES)?;
        // The previous check may have seen no bytes, or only zeros. But a write after a truncation leaves a hole where the
        // header of the first record was.
        if end != [0; END_BYTES] && read_at(0, END_BYTES)? == [0; END_BYTES] {
            return Ok(false);
        }
        *self = Self { number, inode: found.ino(), end_offset, end };
        Ok(true)
    }
}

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
        let mut seen = log.seen_wal.lock();
        if seen.follow(&log.path) {
            return;
        }
        let memtable = log.memtable.lock();
        // The lock rules out a switch to the next file during the listing.
        if seen.follow(&log.path) {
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
        let detail = "another program deleted, truncated or replaced its write-ahead log (*.log); the content was \
                      saved from memory; keep log rotation and cleanup jobs out of the data directory, then \
                      restart the node";
        log.sticky_error.fail(StorageError::failed(
            "keep writing the Raft log",
            &log.path,
            &std::io::Error::other(detail),
        ));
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
