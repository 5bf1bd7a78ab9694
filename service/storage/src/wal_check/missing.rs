//! Detects that the Raft log's files, valid as they are, lack writes that were synced.
//!
//! The MANIFEST names the last write that is in a table file, and each record of a write-ahead log has the sequence numbers
//! of its writes. Together they must reach the [watermark](crate::watermark) without a gap. This is checked before RocksDB
//! opens the database: afterwards it would ignore a file that is put back.

use std::fmt;
use std::path::{Path, PathBuf};

use super::{
    InvalidTail, LAST_SEQUENCE, NEXT_FILE_NUMBER, WalError, highest_in_manifest, io_error, manifest_path,
    read, write_ahead_logs,
};
use crate::durable;
use crate::record_file::RecordFile;
use crate::watermark::Watermark;

/// Synced writes that are missing from the end of the Raft log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingWrites {
    dir: PathBuf,
    /// The newest write-ahead log, if there is any.
    wal: Option<PathBuf>,
    /// The sequence number of the last write that is present.
    reached: u64,
    watermark: u64,
    next_file_number: u64,
}

impl MissingWrites {
    /// Checks the closed log in `dir`, as it would be without `tails`. Changes nothing.
    ///
    /// # Errors
    /// [`WalError::Damaged`] if later writes follow the missing ones; [`WalError::Io`].
    pub(crate) fn find(dir: &Path, tails: &[InvalidTail]) -> Result<Option<Self>, WalError> {
        let read_valid = |path: &Path| {
            let mut bytes = read(path)?;
            bytes
                .truncate(tails.iter().find(|tail| tail.path == path).map_or(usize::MAX, |tail| tail.offset));
            Ok::<_, WalError>(bytes)
        };
        let watermark =
            Watermark::read(dir).map_err(|source| io_error("read", &Watermark::path(dir), source))?;
        let manifest = read_valid(&manifest_path(dir)?)?;
        let mut reached = highest_in_manifest(&manifest, LAST_SEQUENCE).unwrap_or(0);
        let mut wal = None;
        for (_, path) in write_ahead_logs(dir)? {
            let bytes = read_valid(&path)?;
            for record in RecordFile(&bytes).records(0) {
                let Some((first, count)) = batch_header(&record.payload) else { continue };
                if reached < watermark && reached + 1 < first {
                    let reason = "synced writes before this record are missing: an earlier write-ahead log or the \
                                  MANIFEST is missing, cut short or an older copy";
                    let offset = record.span.start;
                    return Err(WalError::Damaged { path, offset, reason, is_repairable: false });
                }
                reached = reached.max(first.saturating_add(count).saturating_sub(1));
            }
            wal = Some(path);
        }
        // RocksDB creates the next write-ahead log before it deletes one, so none at all is a loss even without a watermark.
        let is_complete = wal.is_some() && watermark <= reached;
        let next_file_number = highest_in_manifest(&manifest, NEXT_FILE_NUMBER).unwrap_or(0);
        Ok((!is_complete).then(|| Self { dir: dir.to_owned(), wal, reached, watermark, next_file_number }))
    }

    /// Durably gives up the missing writes, so that the log opens without them.
    pub(crate) fn accept(&self) -> Result<(), WalError> {
        let accept = || {
            if self.wal.is_none() {
                durable::replace_file(&self.dir, &format!("{:06}.log", self.next_file_number), &[])?;
            }
            Watermark::create(&self.dir, self.reached).map(drop)
        };
        accept().map_err(|source| io_error("write", &self.dir, source))
    }
}

impl fmt::Display for MissingWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { dir, reached, watermark, .. } = self;
        match &self.wal {
            None => write!(f, "the write-ahead log {} is missing", dir.join("*.log").display())?,
            Some(wal) => write!(
                f,
                "the Raft log was synced up to write {watermark} but ends at write {reached}, so {} or the \
                 MANIFEST was cut short, zeroed or replaced by an older copy",
                wal.display()
            )?,
        }
        f.write_str("; entries or a vote that this node acknowledged may be lost")
    }
}

/// Returns the sequence number of the first write in a record, and the number of writes (`db/write_batch.cc` of RocksDB).
pub(crate) fn batch_header(record: &[u8]) -> Option<(u64, u64)> {
    let (first, rest) = record.split_first_chunk()?;
    Some((u64::from_le_bytes(*first), u32::from_le_bytes(*rest.first_chunk()?).into()))
}
