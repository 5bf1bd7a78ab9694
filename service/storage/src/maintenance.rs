//! What a database does beside its owner's reads and writes: it writes out what it has in memory, and merges its files. Both
//! need room on the disk, and both can fail while nobody asks the database for anything.

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rocksdb::properties::{self, PropName};
use rocksdb::{DB, WriteBatch};

use crate::sticky_error::{StickyError, StorageError};

/// The file that lists the others takes the disk's blocks in steps of this size, ahead of what is written: it must not find the
/// disk full, or the database stops.
pub(super) const MANIFEST_STEP_BYTES: usize = 1 << 20;

/// RocksDB starts a new MANIFEST at this size. It only ever appends to one, and every snapshot has a copy.
pub(super) const MANIFEST_BYTES_MAX: usize = 16 << 20;
/// Less deleted data than this is not worth an extra flush or compaction.
pub const RECLAIM_BYTES_MIN: u64 = 16 << 20;

/// When the files of a database are merged. New files are written beside the old ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compactions {
    /// Not before somebody has looked whether there is room: a database that is opened would begin at once.
    Undecided,
    /// When some have come together.
    Usual,
    /// At once, because at least half of their content is deleted.
    Reclaiming,
    /// At once: what was deleted from them takes room that is needed.
    Eager,
    /// Never, because there is no room for new ones.
    Paused,
}

impl Compactions {
    /// The options of RocksDB, by their names.
    const fn options(self) -> [(&'static str, &'static str); 2] {
        const DISABLED: &str = "disable_auto_compactions";
        const FILES: &str = "level0_file_num_compaction_trigger";
        match self {
            Self::Usual => [(DISABLED, "false"), (FILES, "4")],
            Self::Reclaiming | Self::Eager => [(DISABLED, "false"), (FILES, "1")],
            Self::Undecided | Self::Paused => [(DISABLED, "true"), (FILES, "4")],
        }
    }
}

/// What one database needs of the disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpaceDemand {
    /// Bytes that are in memory and go to new files sooner or later.
    pub owed: u64,
    /// Bytes of its files.
    pub files: u64,
    /// Bytes that would be left of them, were they merged.
    pub live: u64,
}

/// The upkeep of one database. Each call takes the lock of the database for a moment; a change also writes to the disk.
pub struct Maintenance<'a> {
    pub(super) db: &'a DB,
    pub(super) path: &'a Path,
    pub(super) sticky_error: &'a StickyError,
    /// How its files are merged at present.
    pub(super) compactions: &'a Mutex<Compactions>,
    /// What its owner knows to be left of its files.
    pub(super) live: Option<u64>,
}

impl Maintenance<'_> {
    /// What the database needs.
    pub fn space_demand(&self) -> SpaceDemand {
        let number = |name: &PropName| self.db.property_int_value(name).ok().flatten().unwrap_or(0);
        let files = number(properties::LIVE_SST_FILES_SIZE);
        let live = self.live.map_or(files, |live| live.min(files));
        SpaceDemand { owed: number(properties::CUR_SIZE_ALL_MEM_TABLES), files, live }
    }

    fn current(&self) -> MutexGuard<'_, Compactions> {
        self.compactions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// When its files are merged.
    pub fn compactions(&self) -> Compactions {
        *self.current()
    }

    /// Merges its files in another way from here on. A merge that is under way goes on.
    pub fn set_compactions(&self, wanted: Compactions) {
        let mut current = self.current();
        if *current == wanted {
            return;
        }
        *current = wanted;
        // They are in force before RocksDB notes them in a file, which nobody reads.
        if let Err(error) = self.db.set_options(&wanted.options()) {
            tracing::debug!(%error, ?wanted, "failed to persist database options; they are still in effect");
        }
    }

    /// Fails the database if its work in the background has failed for good. RocksDB tells that to the next one who writes,
    /// which may be long after; this asks by a write of nothing. A merge for which there was no room does not count: it is
    /// tried again when there is.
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
