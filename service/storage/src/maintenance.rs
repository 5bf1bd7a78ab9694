//! A database's background work: flushes and compactions. Both need disk space, and both can fail while the database
//! is idle.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use parking_lot::Mutex;
use rocksdb::properties::{self, PropName};
use rocksdb::{DB, WriteBatch};

use crate::sticky_error::{StickyError, StorageError};

/// The MANIFEST preallocates disk blocks in steps of this size, because the database stops if a write to it finds the
/// disk full.
pub(super) const MANIFEST_STEP_BYTES: usize = 1 << 20;

/// RocksDB starts a new MANIFEST at this size. It only ever appends to one, and every snapshot has a copy.
pub(super) const MANIFEST_BYTES_MAX: usize = 16 << 20;
/// The size of the files that a usual compaction writes.
pub const FILE_BYTES: u64 = 64 << 20;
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
    /// Compact at once, because the space of deleted data is needed.
    Eager,
    /// Disabled, because there is no space for new files.
    Paused,
}

impl Compactions {
    /// The options of RocksDB, by their names.
    const fn options(self) -> [(&'static str, &'static str); 3] {
        let (is_disabled, level_0_files, file_size) = match self {
            Self::Usual => ("false", "4", "64M"),
            Self::Reclaiming => ("false", "1", "64M"),
            // RocksDB preallocates each output file by the size of the inputs, deleted data included, up to this size. A
            // larger one could take every free block, and a write to the log would fail meanwhile.
            Self::Eager => ("false", "1", "2M"),
            Self::Undecided | Self::Paused => ("true", "4", "64M"),
        };
        [
            ("disable_auto_compactions", is_disabled),
            ("level0_file_num_compaction_trigger", level_0_files),
            ("target_file_size_base", file_size),
        ]
    }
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
        let number = |name: &PropName| self.db.property_int_value(name).ok().flatten().unwrap_or(0);
        let files = number(properties::LIVE_SST_FILES_SIZE);
        let live = self.live.map_or(files, |live| live.min(files));
        SpaceDemand { unflushed: number(properties::CUR_SIZE_ALL_MEM_TABLES) + self.buffered, files, live }
    }

    /// Returns the disk space that the running compaction has taken so far, if one runs.
    pub fn compaction_output(&self) -> Option<u64> {
        let number = |name: &PropName| self.db.property_int_value(name).ok().flatten();
        number(properties::NUM_RUNNING_COMPACTIONS).filter(|running| 0 < *running)?;
        let files = std::fs::read_dir(self.path).into_iter().flatten().flatten();
        let tables = files.filter(|file| file.path().extension().is_some_and(|kind| kind == "sst"));
        let allocated: u64 =
            tables.filter_map(|file| file.metadata().ok()).map(|file| file.blocks() * 512).sum();
        Some(allocated.saturating_sub(number(properties::TOTAL_SST_FILES_SIZE)?))
    }

    /// Returns the compaction policy.
    pub fn compactions(&self) -> Compactions {
        *self.compactions.lock()
    }

    /// Sets the compaction policy. A running compaction continues.
    pub fn set_compactions(&self, wanted: Compactions) {
        let mut current = self.compactions.lock();
        if *current == wanted {
            return;
        }
        *current = wanted;
        // The options take effect before RocksDB saves them to a file, which is never read.
        if let Err(error) = self.db.set_options(&wanted.options()) {
            tracing::debug!(%error, ?wanted, "failed to persist database options; they are still in effect");
        }
    }

    /// Sets the sticky error if a background flush or compaction has failed permanently. RocksDB reports that only to
    /// the next writer, which may come much later, so this makes an empty write. A compaction that ran out of space
    /// does not count: it is retried when there is space.
    pub fn check_background(&self) {
        let failures = self.db.property_int_value(properties::BACKGROUND_ERRORS);
        let checked = match failures {
            Ok(None | Some(0)) => Ok(()),
            Ok(Some(_)) => self.db.write_without_wal(WriteBatch::default()),
            Err(error) => Err(error),
        };
        if let Err(error) = checked {
            self.sticky_error.fail(StorageError::failed(
                "run a background flush or compaction",
                self.path,
                &error,
            ));
        }
    }
}
