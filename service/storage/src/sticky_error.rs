//! The first storage failure, which is never cleared.
//!
//! After a failed fsync the kernel may have dropped the dirty pages, so a second fsync can succeed although the data
//! is gone. Nothing is retried: every operation after the first failure gets the same error, and the process exits.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use crate::failure;
use crate::record::{FailureKind, RecordError};

/// Why a database of this node can no longer be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageError {
    /// RocksDB or the file system refused.
    #[error("cannot {action} in {}: {detail}", path.display())]
    Failed {
        /// The operation.
        action: &'static str,
        /// The database's directory, or the file.
        path: PathBuf,
        /// The error of RocksDB or the operating system.
        detail: String,
        /// The meaning of that error for the data.
        kind: FailureKind,
        /// Whether a file was not found.
        is_file_missing: bool,
    },
    /// A file of the database is damaged.
    #[error("{detail}")]
    Damaged {
        /// The file, the offset and what is wrong there.
        detail: String,
    },
    /// A row is damaged or newer than this build.
    #[error("in {}: {source}", path.display())]
    Record {
        /// The database's directory.
        path: PathBuf,
        /// Which record.
        source: RecordError,
    },
    /// The log has no entry where one must be.
    #[error("in {}: log entry {index} is missing", path.display())]
    Missing {
        /// The database's directory.
        path: PathBuf,
        /// The index of the hole.
        index: u64,
    },
    /// The log lacks an entry that this node acknowledged to a leader.
    #[error(
        "in {}: log entry {index} is missing although this node acknowledged it: the disk was rolled back to \
         an older copy, or lost synced writes",
        path.display()
    )]
    Reverted {
        /// The database's directory.
        path: PathBuf,
        /// The last entry that was acknowledged.
        index: u64,
    },
    /// An append that would leave a hole or overwrite an entry.
    #[error("in {}: cannot append log entry {found}: the next index is {expected}", path.display())]
    NotNext {
        /// The database's directory.
        path: PathBuf,
        /// The index after the last one.
        expected: u64,
        /// The index of the first row to append.
        found: u64,
    },
    /// The thread that makes writes durable has ended.
    #[error("the log sync thread for {} has stopped", path.display())]
    Stopped {
        /// The database's directory.
        path: PathBuf,
    },
}

impl StorageError {
    /// Describes and classifies the error of an operation.
    pub fn failed(action: &'static str, path: &Path, error: &(dyn Error + 'static)) -> Self {
        Self::Failed {
            action,
            path: path.to_owned(),
            detail: error.to_string(),
            kind: failure::kind_of(error),
            is_file_missing: failure::is_file_missing(error),
        }
    }

    /// Describes an operation that has met the data of a newer build.
    pub fn newer(action: &'static str, path: &Path, detail: String) -> Self {
        Self::Failed {
            action,
            path: path.to_owned(),
            detail,
            kind: FailureKind::Newer,
            is_file_missing: false,
        }
    }

    /// Classifies the error at startup. [`failure::kind_of`] does so for a running node.
    pub fn failure_kind(&self) -> FailureKind {
        match self {
            // The directory existed a moment ago, so the disk is mounted and the missing file is lost.
            Self::Failed { is_file_missing: true, .. } => FailureKind::Damaged,
            Self::Failed { kind, .. } => *kind,
            Self::Record { source, .. } => source.failure_kind(),
            Self::Damaged { .. } | Self::Missing { .. } | Self::Reverted { .. } => FailureKind::Damaged,
            Self::NotNext { .. } | Self::Stopped { .. } => FailureKind::Nothing,
        }
    }
}

impl From<StorageError> for std::io::Error {
    fn from(error: StorageError) -> Self {
        Self::other(error)
    }
}

/// Holds the first [`StorageError`]; clones share it.
#[derive(Debug, Clone, Default)]
pub struct StickyError(Arc<OnceLock<StorageError>>);

impl StickyError {
    /// The failure, if there was one.
    pub fn error(&self) -> Option<&StorageError> {
        self.0.get()
    }

    /// Returns the failure as an error, if there was one.
    pub fn check(&self) -> Result<(), StorageError> {
        self.error().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Keeps `error` unless there was one before, and returns the first.
    pub fn fail(&self, error: StorageError) -> StorageError {
        self.0.get_or_init(|| error).clone()
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;
    use std::io;
    use std::path::Path;

    use super::{StickyError, StorageError};
    use crate::record::{FailureKind, RecordError};

    #[test]
    fn the_first_failure_stays() {
        let sticky_error = StickyError::default();
        assert_eq!(sticky_error.check(), Ok(()));
        let first = StorageError::failed("flush", Path::new("/log"), &io::Error::other("input/output error"));
        assert_eq!(sticky_error.fail(first.clone()), first);
        let second = StorageError::Stopped { path: "/log".into() };
        assert_eq!(sticky_error.fail(second), first);
        assert_eq!(sticky_error.check().unwrap_err().to_string(), "cannot flush in /log: input/output error");
    }

    #[test]
    fn only_missing_or_corrupt_data_counts_as_damage() {
        let failed = |error: &(dyn Error + 'static)| {
            StorageError::failed("open the state", Path::new("/state"), error)
        };
        let dir = tempfile::tempdir().unwrap();
        let open = || rocksdb::DB::open(&rocksdb::Options::default(), dir.path()).unwrap_err();
        let missing = open();
        std::fs::write(dir.path().join("CURRENT"), "cut short").unwrap();
        let corrupt = open();
        let record = |source| StorageError::Record { path: "/log".into(), source };
        for (error, failure_kind) in [
            (failed(&missing), FailureKind::Damaged),
            (failed(&corrupt), FailureKind::Damaged),
            (failed(&io::Error::from(io::ErrorKind::NotFound)), FailureKind::Damaged),
            (failed(&io::Error::from(io::ErrorKind::StorageFull)), FailureKind::Nothing),
            (record(RecordError::Damaged { what: "log entry", index: Some(7) }), FailureKind::Damaged),
            (record(RecordError::Newer { what: "log entry", found: 9, known: 1 }), FailureKind::Newer),
            (StorageError::Missing { path: "/log".into(), index: 7 }, FailureKind::Damaged),
            (StorageError::Stopped { path: "/log".into() }, FailureKind::Nothing),
        ] {
            assert_eq!(error.failure_kind(), failure_kind, "{error}");
        }
    }
}
