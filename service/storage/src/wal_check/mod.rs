//! Checks the MANIFEST and the write-ahead logs of a database before RocksDB opens it, and cuts off a torn last write.
//!
//! RocksDB cannot be left to decide. It takes some damage for the end of a file (a length that was flipped upwards, a type
//! that was flipped to a "recyclable" one) and drops acknowledged entries without a message. And it rejects a last write of
//! which only some sectors reached the disk.
//!
//! | Finding (`super::record_file`) | In the newest write-ahead log or the MANIFEST | Elsewhere |
//! |---|---|---|
//! | Torn | Cut off, with a warning | Damage |
//! | Anything else | Damage that `holdfast repair` cuts off on request | Damage |
//!
//! Older write-ahead logs cannot be torn, because each is synced before the next one is started. Nothing is cut off if the
//! log would then lack a write that is known to have been synced ([`MissingWrites`]).

mod missing;

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::{fmt, io};

pub use missing::MissingWrites;
pub(crate) use missing::batch_header;
use rocksdb::{WriteBatch, WriteBatchIterator};

use crate::durable;
use crate::log_db::{MetaRow, index_of};
use crate::record_file::{InvalidRecord, RecordFile, WriterGuarantees};
use crate::sticky_error::StorageError;

/// The log ends each write with a nonzero byte, and never syncs for the commit index alone.
const WAL: WriterGuarantees =
    WriterGuarantees { ends_nonzero: true, is_passive: |record| WalRows::of([record]).is_commit_index() };
const MANIFEST: WriterGuarantees = WriterGuarantees { ends_nonzero: false, is_passive: |_| false };

/// Tags of the fields of a MANIFEST edit (`db/version_edit.h` of RocksDB).
const NEXT_FILE_NUMBER: u32 = 3;
const LAST_SEQUENCE: u32 = 4;
/// The other fields that can precede those two: three numbers of write-ahead logs, and that of the last column family.
const OTHER_NUMBERS: [u32; 4] = [2, 9, 10, 203];

const REPAIR_ADVICE: &str = "; after a power failure this can be an incomplete write, and `holdfast repair` \
                             shows what cutting it off would lose";

/// One of the two databases of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Database {
    /// The Raft log.
    Log,
    /// The state, which writes nothing to its write-ahead log.
    State,
}

/// Why a database must not be opened.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// A file cannot be read or cut.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file is invalid in a way that a torn write does not explain, or not with certainty.
    #[error(
        "{} is damaged at offset {offset}: {reason}{}",
        path.display(),
        if *is_repairable { REPAIR_ADVICE } else { "" }
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where its first invalid fragment starts.
        offset: usize,
        /// The kind of damage.
        reason: &'static str,
        /// Whether `holdfast repair` can cut it off.
        is_repairable: bool,
    },
}

impl From<WalError> for StorageError {
    fn from(error: WalError) -> Self {
        match error {
            WalError::Io { action, path, source } => Self::failed(action, &path, &source),
            WalError::Damaged { .. } => Self::Damaged { detail: error.to_string() },
        }
    }
}

/// The end of a file, from its first invalid record on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidTail {
    /// The file.
    pub path: PathBuf,
    /// The length of the file without the tail.
    pub offset: usize,
    pub bytes: Vec<u8>,
    /// Where and why it does not count as a torn write; `None` if it does.
    pub damage: Option<(usize, &'static str)>,
    /// The content of a write-ahead log's tail. A MANIFEST lists files and contains no data.
    pub loss: Option<TailLoss>,
}

impl InvalidTail {
    fn new(path: PathBuf, bytes: &[u8], invalid: InvalidRecord, loss: Option<TailLoss>) -> Self {
        let damage = invalid.damage.map(|reason| (invalid.offset, reason));
        Self { path, offset: invalid.valid_len, bytes: bytes[invalid.valid_len..].to_vec(), damage, loss }
    }

    /// Removes the tail from its file, durably.
    pub(super) fn cut(&self) -> Result<(), WalError> {
        let cut = || {
            let file = OpenOptions::new().write(true).open(&self.path)?;
            file.set_len(self.offset as u64)?;
            file.sync_all()
        };
        cut().map_err(|source| io_error("truncate", &self.path, source))
    }
}

/// The data that is lost with the tail of a write-ahead log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TailLoss {
    /// The last entry that the file has before the tail.
    last_kept: Option<u64>,
    readable: WalRows,
    unreadable_bytes: usize,
}

impl TailLoss {
    fn of(bytes: &[u8], offset: usize) -> Self {
        let kept = WalRows::of(RecordFile(&bytes[..offset]).records(0).map(|record| record.payload));
        let mut unreadable_bytes = bytes.len() - offset;
        let readable = WalRows::of(RecordFile(bytes).records(offset).map(|record| {
            unreadable_bytes -= record.span.len();
            record.payload
        }));
        Self { last_kept: kept.entries.map(|(_, last)| last), readable, unreadable_bytes }
    }
}

impl fmt::Display for TailLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.last_kept {
            Some(last) => write!(f, "everything written after log entry {last}: ")?,
            None => f.write_str("every log entry in this file: ")?,
        }
        if let Some((first, last)) = self.readable.entries {
            write!(f, "readable entries from {first} to {last}, ")?;
        }
        if self.readable.has_vote {
            f.write_str("a vote, ")?;
        }
        write!(f, "{} unreadable bytes that may hold entries or a vote", self.unreadable_bytes)
    }
}

/// A summary of the rows that some records of a write-ahead log write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct WalRows {
    /// The entries that were written first and last.
    entries: Option<(u64, u64)>,
    has_vote: bool,
    has_commit_index: bool,
}

impl WalRows {
    fn of(records: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut rows = Self::default();
        for record in records {
            WriteBatch::from_data(record.as_ref()).iterate(&mut rows);
        }
        rows
    }

    fn is_commit_index(self) -> bool {
        self == Self { has_commit_index: true, ..Self::default() }
    }
}

impl WriteBatchIterator for WalRows {
    fn put(&mut self, key: &[u8], _: &[u8]) {
        if let Some(index) = index_of(key) {
            self.entries.get_or_insert((index, index)).1 = index;
        }
        self.has_vote |= key == MetaRow::Vote.key();
        self.has_commit_index |= key == MetaRow::Committed.key();
    }

    fn delete(&mut self, _: &[u8]) {}
}

/// Checks the closed database in `dir`, and cuts off torn writes. Changes nothing if there is any damage.
///
/// # Errors
/// [`WalError::Damaged`] with file and offset; [`WalError::Io`].
pub(crate) fn check_and_cut(dir: &Path, database: Database) -> Result<Vec<InvalidTail>, WalError> {
    let tails = find_torn(dir, database)?;
    cut_torn(&tails)?;
    Ok(tails)
}

/// Finds the torn writes of the closed database in `dir`, and fails on any other invalid record. Changes nothing.
pub(crate) fn find_torn(dir: &Path, database: Database) -> Result<Vec<InvalidTail>, WalError> {
    let tails = find_tails(dir, database)?;
    for tail in &tails {
        if let Some((offset, reason)) = tail.damage {
            return Err(WalError::Damaged { path: tail.path.clone(), offset, reason, is_repairable: true });
        }
    }
    Ok(tails)
}

/// Cuts off what [`find_torn`] found.
pub(crate) fn cut_torn(tails: &[InvalidTail]) -> Result<(), WalError> {
    for tail in tails {
        tail.cut()?;
        tracing::warn!(
            path = %tail.path.display(),
            offset = tail.offset,
            bytes = tail.bytes.len(),
            discarded = tail.loss.map(tracing::field::display),
            "cut off an incomplete last write"
        );
    }
    Ok(())
}

/// Syncs what a killed process left in the write-ahead logs. Opening the database starts the next log, and a power failure must
/// then find the older ones complete.
pub(crate) fn sync_logs(dir: &Path) -> Result<(), WalError> {
    write_ahead_logs(dir)?
        .iter()
        .try_for_each(|(_, path)| durable::sync_file(path).map_err(|source| io_error("sync", path, source)))
}

/// Finds what would have to be cut off for the closed database in `dir` to open. Changes nothing.
///
/// # Errors
/// [`WalError::Damaged`] for damage that no cut repairs; [`WalError::Io`].
pub(super) fn find_tails(dir: &Path, database: Database) -> Result<Vec<InvalidTail>, WalError> {
    let logs = if database == Database::Log { write_ahead_logs(dir)? } else { Vec::new() };
    let mut tails = Vec::from_iter(manifest_tail(dir, logs.first().map(|(number, _)| *number))?);
    let newest = logs.last().map(|(number, _)| *number);
    for (number, path) in logs {
        let bytes = read(&path)?;
        let Some(invalid) = RecordFile(&bytes).first_invalid(WAL) else { continue };
        if Some(number) != newest {
            return Err(damaged(
                path,
                invalid,
                "incomplete record in a write-ahead log that is not the newest",
            ));
        }
        tails.push(InvalidTail::new(path, &bytes, invalid, Some(TailLoss::of(&bytes, invalid.valid_len))));
    }
    Ok(tails)
}

/// Returns the write-ahead logs in `dir` with their numbers, oldest first.
pub(crate) fn write_ahead_logs(dir: &Path) -> Result<Vec<(u64, PathBuf)>, WalError> {
    let names = durable::names_in(dir).map_err(|source| io_error("list", dir, source))?;
    let numbered = |name: &String| Some((name.strip_suffix(".log")?.parse().ok()?, dir.join(name)));
    let mut logs: Vec<_> = names.iter().filter_map(numbered).collect();
    logs.sort_unstable();
    Ok(logs)
}

/// Returns the MANIFEST that the database in `dir` uses.
pub(crate) fn manifest_path(dir: &Path) -> Result<PathBuf, WalError> {
    let current = dir.join("CURRENT");
    let name = String::from_utf8_lossy(&read(&current)?).into_owned();
    let named = name.strip_suffix('\n').filter(|name| name.starts_with("MANIFEST-") && !name.contains('/'));
    let Some(name) = named else {
        let reason = "invalid MANIFEST file name";
        return Err(WalError::Damaged { path: current, offset: 0, reason, is_repairable: false });
    };
    Ok(dir.join(name))
}

/// RocksDB deletes a write-ahead log only after the edit that replaces it is synced. So if the valid edits are older than
/// even the oldest write-ahead log, a synced edit is missing, and with it the entries of a deleted log.
fn manifest_tail(dir: &Path, oldest_log: Option<u64>) -> Result<Option<InvalidTail>, WalError> {
    let path = manifest_path(dir)?;
    let bytes = read(&path)?;
    let Some(invalid) = RecordFile(&bytes).first_invalid(MANIFEST) else { return Ok(None) };
    if highest_in_manifest(&bytes[..invalid.valid_len], NEXT_FILE_NUMBER) <= oldest_log {
        return Err(damaged(path, invalid, "a record that had been synced is incomplete"));
    }
    Ok(Some(InvalidTail::new(path, &bytes, invalid, None)))
}

/// Returns the highest value that the edits of a MANIFEST have for the field `wanted`. An edit is a series of tagged fields
/// (`db/version_edit.cc` of RocksDB), and that of a flush or compaction begins with the numbers.
fn highest_in_manifest(manifest: &[u8], wanted: u32) -> Option<u64> {
    let field = |mut edit: &[u8]| loop {
        // RocksDB and postcard encode variable-length integers alike.
        let ((tag, number), rest) = postcard::take_from_bytes::<(u32, u64)>(edit).ok()?;
        if tag == wanted {
            return Some(number);
        }
        if tag != NEXT_FILE_NUMBER && !OTHER_NUMBERS.contains(&tag) {
            return None;
        }
        edit = rest;
    };
    RecordFile(manifest).records(0).filter_map(|edit| field(&edit.payload)).max()
}

fn read(path: &Path) -> Result<Vec<u8>, WalError> {
    fs::read(path).map_err(|source| io_error("read", path, source))
}

/// Damage that no cut repairs. `if_torn` is the reason for a flaw that would otherwise count as torn.
fn damaged(path: PathBuf, invalid: InvalidRecord, if_torn: &'static str) -> WalError {
    WalError::Damaged {
        path,
        offset: invalid.offset,
        reason: invalid.damage.unwrap_or(if_torn),
        is_repairable: false,
    }
}

fn io_error(action: &'static str, path: &Path, source: io::Error) -> WalError {
    WalError::Io { action, path: path.to_owned(), source }
}

#[cfg(test)]
mod missing_test;
#[cfg(test)]
mod wal_check_test;
