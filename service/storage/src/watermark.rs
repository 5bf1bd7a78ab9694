//! The watermark: how far the Raft log was synced, in a file beside its database.
//!
//! A write-ahead log that lost its end looks like a shorter one, so the evidence has to be elsewhere. RocksDB numbers all
//! writes (entries, votes, truncations and purges) in one rising sequence. After each sync, and before anything is
//! acknowledged, the last synced number is written to this file.
//!
//! Every value that the file ever had stays a true lower bound. So the file needs no sync of its own, and it may be stale or
//! absent, as after a power failure or under a release that does not know it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::record::RecordKind;
use crate::{durable, volume};

const RECORD: RecordKind = RecordKind { what: "log watermark", version: 1 };
const KEY: &[u8] = b"watermark";

/// The open watermark file of a log.
#[derive(Debug)]
pub(crate) struct Watermark {
    path: PathBuf,
    file: File,
    sequence: u64,
}

impl Watermark {
    /// Returns the file of the log in `dir`. It is outside that directory, so that an older copy of it is detected too.
    pub(crate) fn path(dir: &Path) -> PathBuf {
        dir.with_extension("synced")
    }

    /// Reads the watermark of the log in `dir`. A missing or invalid file proves nothing, and counts as 0.
    pub(crate) fn read(dir: &Path) -> io::Result<u64> {
        let path = Self::path(dir);
        let record = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(0),
            record => record?,
        };
        let payload = RECORD.open(KEY, &record.into()).ok();
        let sequence = payload.and_then(|payload| payload.as_ref().try_into().ok()).map(u64::from_le_bytes);
        if sequence.is_none() {
            tracing::warn!(path = %path.display(), "ignoring an invalid log watermark");
        }
        Ok(sequence.unwrap_or(0))
    }

    /// Durably sets the watermark of the log in `dir` to `sequence`, whatever it was.
    pub(crate) fn create(dir: &Path, sequence: u64) -> io::Result<Self> {
        let path = Self::path(dir);
        let record = encode(sequence);
        let file =
            volume::retry(&path, || OpenOptions::new().write(true).create(true).truncate(false).open(&path))?;
        volume::retry(&path, || file.write_all_at(&record, 0))?;
        file.set_len(record.len() as u64)?;
        file.sync_all()?;
        durable::sync_dir(&dir.join(".."))?;
        Ok(Self { path, file, sequence })
    }

    /// Returns the number of the last synced write.
    pub(crate) const fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Records that the log is synced up to `sequence`. Overwrites part of one sector, and does not wait for the disk.
    pub(crate) fn raise(&mut self, sequence: u64) -> io::Result<()> {
        if self.sequence < sequence {
            // On a copy-on-write file system, even this needs space.
            volume::retry(&self.path, || self.file.write_all_at(&encode(sequence), 0))?;
            self.sequence = sequence;
        }
        Ok(())
    }

    /// Creates the file again if it was deleted.
    pub(crate) fn recreate_if_deleted(&mut self, dir: &Path) -> io::Result<()> {
        if !Self::path(dir).try_exists()? {
            *self = Self::create(dir, self.sequence)?;
        }
        Ok(())
    }
}

fn encode(sequence: u64) -> Vec<u8> {
    RECORD.seal(KEY, |out| out.extend_from_slice(&sequence.to_le_bytes()))
}
