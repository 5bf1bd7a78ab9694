//! A database's background work: flushes and compactions. Both need disk space, and both can fail while the database
//! is idle.

use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use rocksdb::properties::{self, PropName};
use rocksdb::{DB, ErrorKind, WriteBatch, WriteOptions};

use crate::durable;
use crate::space::table_file_bytes;
use crate::sticky_error::{StickyError, StorageError};

/// The interval at which a thread looks whether background work has ended.
pub(crate) const POLL_PERIOD: Duration = Duration::from_millis(5);
/// Less deleted data than this is not worth an extra flush or compaction.
pub const RECLAIM_BYTES_MIN: u64 = 16 << 20;

/// The compaction policy of a database. A compaction writes its new files before it removes the old ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compactions {
    /// Disabled until the free space has been checked. Otherwise a database would compact as soon as it is opened.
    Undecided,
    /// Compact when several files have accumulated.
    Usual,
    /// Compact at once, because at least half of the files' content is deleted.
    Reclaiming,
    /// Disabled, because RocksDB's own compactions may not fit. The owner compacts in small steps instead.
    Stepwise,
}

/// A database's demand for disk space.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpaceDemand {
    /// Bytes in memory, which a flush will write to new files.
    pub unflushed: u64,
    /// Bytes of its files.
    pub files: u64,
    /// Bytes that would remain after a full compaction.
    pub live: u64,
}

/// The flush and compaction controls of one database. Each call briefly holds the database's mutex, and a change also
/// writes to the disk.
pub struct Maintenance<'a> {
    pub(super) db: &'a DB,
    pub(super) path: &'a Path,
    pub(super) sticky_error: &'a StickyError,
    /// The current policy.
    pub(super) compactions: &'a Mutex<Compactions>,
    /// The live bytes of its files, if its owner knows them.
    pub(super) live: Option<u64>,
    /// The bytes that its owner has yet to write to it.
    pub(super) buffered: u64,
}

impl Maintenance<'_> {
    /// Returns the database's demand for disk space.
    pub fn space_demand(&self) -> SpaceDemand {
        let number = |name: &PropName| number(self.db, name);
        let files = number(properties::LIVE_SST_FILES_SIZE);
        let live = self.live.map_or(files, |live| live.min(files));
        SpaceDemand { unflushed: number(properties::CUR_SIZE_ALL_MEM_TABLES) + self.buffered, files, live }
    }

    /// Waits until none of RocksDB's own compactions runs, because their files cannot be part of another.
    pub(crate) fn wait_for_compactions(&self) {
        while number(self.db, properties::NUM_RUNNING_COMPACTIONS) > 0 {
            std::thread::sleep(POLL_PERIOD);
        }
    }

    /// Sets the compaction policy. A running compaction continues.
    pub fn set_compactions(&self, wanted: Compactions) {
        if std::mem::replace(&mut *self.compactions.lock(), wanted) == wanted {
            return;
        }
        let is_disabled = matches!(wanted, Compactions::Undecided | Compactions::Stepwise).to_string();
        let file_bytes = table_file_bytes(self.path).to_string();
        let options = [
            ("disable_auto_compactions", is_disabled.as_str()),
            ("level0_file_num_compaction_trigger", if wanted == Compactions::Reclaiming { "1" } else { "4" }),
            ("target_file_size_base", &file_bytes),
        ];
        // The options take effect before RocksDB saves them to a file, which is never read.
        if let Err(error) = self.db.set_options(&options) {
            tracing::debug!(%error, ?wanted, "failed to persist database options; they are still in effect");
        }
    }

    /// Sets the sticky error if a background flush or compaction has failed permanently. RocksDB reports that only to
    /// the next writer, which may come much later, so this makes an empty write. A compaction that ran out of space
    /// does not count: it is retried when there is space.
    pub fn check_background(&self) {
        if number(self.db, properties::BACKGROUND_ERRORS) == 0 {
            return;
        }
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        // Writes are stalled while a flush waits for space.
        options.set_no_slowdown(true);
        if let Err(error) = self.db.write_opt(WriteBatch::default(), &options)
            && error.kind() != ErrorKind::Incomplete
        {
            self.sticky_error.fail(StorageError::failed(
                "run a background flush or compaction",
                self.path,
                &error,
            ));
        }
    }
}

/// Reads a property of a database.
pub(crate) fn number(db: &DB, name: &PropName) -> u64 {
    db.property_int_value(name).ok().flatten().unwrap_or(0)
}

/// Removes the table files that a crash has left unfinished, from a database that is open for reading only. RocksDB does so only
/// at the end of a regular opening, which may need their space.
pub(crate) fn remove_unfinished_tables(db: &DB) {
    let Ok(live) = db.live_files() else { return };
    for name in durable::names_in(db.path()).unwrap_or_default() {
        if name.ends_with(".sst") && live.iter().all(|file| file.name.trim_start_matches('/') != name) {
            // RocksDB tries again.
            let _ = std::fs::remove_file(db.path().join(name));
        }
    }
}
