//! Classifies errors by their types. The result decides a node's exit code, and so whether the operator replaces its volume.

use std::error::Error;
use std::io;

pub use holdfast_core::domain::FailureKind;
use holdfast_core::domain::{Fault, ProposalError};

use crate::encryption::EncryptionError;
use crate::record::RecordError;
use crate::sticky_error::StorageError;

/// Classifies an error of a running node. Only a failed checksum of RocksDB or a wrong authentication tag proves damage there.
/// Other missing or malformed data may be the result of a bug that all members share, so the next start judges it.
pub fn kind_of(error: &(dyn Error + 'static)) -> FailureKind {
    causes(error).find_map(own_kind).unwrap_or(FailureKind::Nothing)
}

/// Returns whether RocksDB or the operating system did not find a file.
pub(crate) fn is_file_missing(error: &(dyn Error + 'static)) -> bool {
    causes(error).any(|cause| {
        cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::NotFound)
            || cause.downcast_ref::<rocksdb::Error>().is_some_and(|error| names_missing_file(error.as_ref()))
    })
}

/// Returns an error and all that it wraps. `#[error(transparent)]` would hide one, so errors on the way here do not use it.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| -> Option<&(dyn Error + 'static)> {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            Some(error.get_ref()?)
        } else {
            error.source()
        }
    })
}

fn own_kind(error: &(dyn Error + 'static)) -> Option<FailureKind> {
    if let Some(error) = error.downcast_ref::<rocksdb::Error>() {
        return names_corruption(error.as_ref()).then_some(FailureKind::Damaged);
    }
    if let Some(error) = error.downcast_ref() {
        return Some(match error {
            EncryptionError::KeyMissing { .. } | EncryptionError::KeyUnlisted(_) => FailureKind::KeyMissing,
            EncryptionError::Damaged => FailureKind::Damaged,
        });
    }
    if let Some(StorageError::Failed { kind, .. }) = error.downcast_ref() {
        return Some(*kind);
    }
    if let Some(Fault::Read { kind, .. }) = error.downcast_ref() {
        return Some(*kind);
    }
    let is_newer = matches!(error.downcast_ref(), Some(RecordError::Newer { .. }))
        || matches!(error.downcast_ref(), Some(Fault::NewerFormat { .. } | Fault::LevelTooHigh { .. }))
        || matches!(error.downcast_ref(), Some(ProposalError::NewerFormat { .. }));
    is_newer.then_some(FailureKind::Newer)
}

/// RocksDB's C API has only the text of a status, which starts with its code. It also reports corruption when the operating system
/// denied it a file, and then appends that I/O error.
fn names_corruption(status: &str) -> bool {
    status.starts_with("Corruption: ") && !status.contains("IO error: ")
}

/// The text of the error number begins an I/O error or ends the status. A path, which may contain any words, is in between.
fn names_missing_file(status: &str) -> bool {
    const NOT_FOUND: &str = "No such file or directory";
    status.split_once("IO error: ").is_some_and(|(_, error)| error.starts_with(NOT_FOUND))
        || status.ends_with(NOT_FOUND)
        || status.ends_with("does not exist (create_if_missing is false)")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use holdfast_core::domain::Table;

    use super::*;
    use crate::snapshot_store::SnapshotError;

    #[test]
    fn the_statuses_of_rocksdb_are_told_apart() {
        for (status, expected) in [
            ("Corruption: block checksum mismatch in 000007.sst", (true, false)),
            ("Corruption: Can't access /000007.sst: IO error: Input/output error", (false, false)),
            ("Corruption: IO error: No such file or directory: /000007.sst", (false, true)),
            ("Invalid argument: /CURRENT: does not exist (create_if_missing is false)", (false, true)),
            (
                "IO error: While open a file for lock: /No such file or directory/LOCK: Is a directory",
                (false, false),
            ),
            ("IO error: No space left on device: While appending to file", (false, false)),
        ] {
            assert_eq!((names_corruption(status), names_missing_file(status)), expected, "{status}");
        }
    }

    #[test]
    fn every_newer_format_error_keeps_its_kind_within_others() {
        for error in [
            io::Error::other(RecordError::Newer { what: "log entry", found: 2, known: 1 }),
            io::Error::other(Fault::NewerFormat { table: Table::Lock, found: 2, known: 1 }),
            io::Error::other(Fault::LevelTooHigh { needed: 2, known: 1 }),
            io::Error::other(ProposalError::NewerFormat { found: 2 }),
            io::Error::other(Fault::Proposal(ProposalError::NewerFormat { found: 2 })),
        ] {
            let wrapped = SnapshotError::State(StorageError::failed("read", Path::new("/state"), &error));
            assert_eq!(kind_of(&io::Error::other(wrapped)), FailureKind::Newer, "{error}");
        }
    }

    #[test]
    fn the_words_in_a_path_or_a_key_decide_nothing() {
        for words in [
            "Corruption: a",
            "a is newer than b",
            "the data needs the encryption key",
            "No such file or directory",
        ] {
            let fault = Fault::Damaged { table: Table::Lock, key: words.to_owned(), what: "its encoding" };
            let error = StorageError::failed("read", Path::new(words), &fault);
            assert_eq!([kind_of(&error), error.failure_kind()], [FailureKind::Nothing; 2], "{error}");
        }
    }
}
