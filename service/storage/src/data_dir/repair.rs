//! Cuts off, on request, the invalid end of a file that a starting node rejects as possible damage, and gives up writes
//! that are missing from the end of the log.

use std::fs;
use std::path::{Path, PathBuf};

use super::{
    DirLock, IDENTITY, LOG, OpenError, STATE, StandbyMarker, io_error, lock, names_in, read_identity,
    read_pointer,
};
use crate::durable;
use crate::wal_check::{self, Database, InvalidTail, MissingWrites, WalError};

/// The directory that keeps what was cut off, in one numbered directory for each cut.
const REPAIR: &str = "repair";

/// Why a data directory cannot be repaired.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// There is no node's data.
    #[error("{} is not a data directory: it has no identity file", .0.display())]
    NoData(PathBuf),
    /// The directory is in use, unwritable, or damaged outside its databases.
    #[error(transparent)]
    Directory(#[from] OpenError),
    /// A database is unreadable, or damaged beyond what a cut repairs.
    #[error(transparent)]
    Database(#[from] WalError),
}

/// The cuts that a data directory needs. Holds its lock.
pub struct Repair {
    root: PathBuf,
    tails: Vec<InvalidTail>,
    missing: Option<MissingWrites>,
    _lock: DirLock,
}

impl Repair {
    /// Checks both databases of the data directory `root`. Changes nothing.
    ///
    /// # Errors
    /// [`RepairError`], with the path that it is about.
    pub fn plan(root: &Path) -> Result<Self, RepairError> {
        if matches!(root.join(IDENTITY).try_exists(), Ok(false)) {
            return Err(RepairError::NoData(root.to_owned()));
        }
        let lock = lock(root)?;
        // Rejects a format that this build does not know.
        read_identity(root)?;
        let mut tails = wal_check::find_tails(&root.join(LOG), Database::Log)?;
        let missing = MissingWrites::find(&root.join(LOG), &tails)?;
        tails.extend(wal_check::find_tails(&root.join(STATE).join(read_pointer(root)?), Database::State)?);
        Ok(Self { root: root.to_owned(), tails, missing, _lock: lock })
    }

    /// What has to be cut off.
    pub fn tails(&self) -> &[InvalidTail] {
        &self.tails
    }

    /// The synced writes that the log lacks once the tails are cut off.
    pub const fn missing(&self) -> Option<&MissingWrites> {
        self.missing.as_ref()
    }

    /// Lets the node start without the [`Self::missing`] writes.
    ///
    /// # Errors
    /// When the data directory cannot be written.
    pub fn accept_missing(&self) -> Result<(), RepairError> {
        let Some(missing) = &self.missing else { return Ok(()) };
        StandbyMarker::forget_time(&self.root)?;
        Ok(missing.accept()?)
    }

    /// Makes a durable copy of one of the [`Self::tails`], then cuts it off. Returns the path of the copy.
    ///
    /// # Errors
    /// When the copy or the cut fails. Nothing is cut without a copy.
    pub fn cut(&self, tail: &InvalidTail) -> Result<PathBuf, RepairError> {
        let copies = self.root.join(REPAIR);
        fs::create_dir_all(&copies).map_err(|source| io_error("create", &copies, source))?;
        super::make_private(&copies);
        let last = names_in(&copies)?.iter().filter_map(|name| durable::number_of(name)).max();
        let dir = copies.join(durable::numbered(last.map_or(1, |last| last + 1)));
        let name = format!("{}.from-{}", tail.path.file_name().unwrap_or_default().display(), tail.offset);
        let copy = || {
            fs::create_dir(&dir)?;
            durable::replace_file(&dir, &name, &tail.bytes)?;
            durable::sync_dir(&copies)?;
            durable::sync_dir(&self.root)
        };
        copy().map_err(|source| io_error("write", &dir, source))?;
        StandbyMarker::forget_time(&self.root)?;
        tail.cut()?;
        Ok(dir.join(name))
    }
}
