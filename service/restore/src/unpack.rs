//! Decodes a backup and verifies every byte. Errors name the offset and the part.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Read};

use bytes::BytesMut;
use holdfast_core::domain::{Recount, Table};
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::format::{
    BODY_BYTES_MAX, BackupTrailer, FIRST_LINE, FORMAT, HEADER_BYTES, Manifest, PartHeader, PartKind,
};

/// The size of one read from a file.
const CHUNK_BYTES: usize = 256 << 10;

/// The reason why a backup cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// It does not start with the first line of a backup.
    #[error("not a Holdfast backup: the first line is not \"holdfast backup\"")]
    Foreign,
    /// It ends too early.
    #[error("backup is truncated after {at} bytes, in {position}")]
    CutOff {
        /// Its length.
        at: u64,
        /// The part in which it ends.
        position: PartPosition,
    },
    /// It is corrupt.
    #[error("backup is damaged at byte {at}, in {position}: {what}")]
    Damaged {
        /// The offset of the damaged section.
        at: u64,
        /// The damaged part.
        position: PartPosition,
        /// The kind of damage.
        what: &'static str,
    },
    /// It has data after its end.
    #[error("unexpected data after the end of the backup at byte {at}")]
    Trailing {
        /// Where the backup ends.
        at: u64,
    },
    /// A newer version made it.
    #[error(
        "backup was created by holdfast {version} and this version ({}) cannot read it; use holdfast \
         {version}",
        env!("CARGO_PKG_VERSION")
    )]
    Newer {
        /// The version that made it.
        version: String,
    },
    /// It is of a cluster level that this build does not support.
    #[error(
        "backup was created by holdfast {version} at cluster level {level}, and this build supports only level {}; use \
         holdfast {version} or later",
        holdfast_raft::supported_level().0
    )]
    Level {
        /// The version that made it.
        version: String,
        /// The level of its cluster.
        level: u32,
    },
    /// A version that is too old made it.
    #[error(
        "backup was created by holdfast {version}, a pre-release build whose format is no longer supported"
    )]
    Older {
        /// The version that made it.
        version: String,
    },
}

/// The position of a part. The manifest is number 1, and the first line is number 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartPosition {
    number: u64,
    /// None while it is not known.
    kind: Option<PartKind>,
}

impl fmt::Display for PartPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.number, self.kind) {
            (0, _) => f.write_str("the first line"),
            (number, None) => write!(f, "the header of part {number}"),
            (number, Some(kind)) => write!(f, "part {number} ({})", kind.name()),
        }
    }
}

/// An item of a backup, in file order.
#[derive(Debug)]
pub enum BackupItem<'a> {
    Manifest(&'a Manifest),
    /// The next keys and values.
    Rows(&'a [(&'a [u8], &'a [u8])]),
}

/// The summary of a verified backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSummary {
    pub manifest: Manifest,
    /// Its size in bytes.
    pub size: u64,
    /// Its checksum, as `sha256sum` prints it for the file.
    pub sha256: [u8; 32],
    /// The number of versions of config keys.
    versions: u64,
    /// How many rows each table has, by its number.
    rows: BTreeMap<u8, u64>,
}

impl BackupSummary {
    /// How many rows a table has in it.
    pub fn rows_of(&self, table: Table) -> u64 {
        self.rows.get(&table.number()).copied().unwrap_or(0)
    }

    /// Returns the number of versions of config keys.
    pub const fn versions(&self) -> u64 {
        self.versions
    }

    /// How many rows it has.
    pub fn rows(&self) -> u64 {
        self.rows.values().sum()
    }
}

/// A backup that is being read. Holds one part at a time.
#[derive(Default)]
pub struct Unpacker {
    /// Received bytes that are not decoded yet.
    buffered: BytesMut,
    /// Their offset in the file.
    at: u64,
    /// The part that they begin with.
    position: PartPosition,
    /// The checksum of all before it.
    hash: Sha256,
    manifest: Option<Manifest>,
    ended: bool,
    last_key: Vec<u8>,
    versions: u64,
    rows: BTreeMap<u8, u64>,
    bytes: u64,
}

impl Unpacker {
    /// Decodes the next bytes of a backup, and passes each completed item to `take`.
    ///
    /// # Errors
    /// A [`BackupError`], which does not invalidate earlier items, or the error of `take`.
    pub fn push<E: From<BackupError>>(
        &mut self,
        bytes: &[u8],
        mut take: impl FnMut(BackupItem<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.buffered.extend_from_slice(bytes);
        while let Some(header) = self.next_header()? {
            let whole = HEADER_BYTES + header.length as usize;
            if self.buffered.len() < whole {
                break;
            }
            let part = self.buffered.split_to(whole);
            self.read(header, &part[HEADER_BYTES..], &mut take)?;
            self.consume(&part);
        }
        Ok(())
    }

    /// Returns the summary, if the backup was complete.
    ///
    /// # Errors
    /// [`BackupError::CutOff`].
    pub fn finish(self) -> Result<BackupSummary, BackupError> {
        match self.manifest {
            Some(manifest) if self.ended => Ok(BackupSummary {
                manifest,
                size: self.at,
                sha256: self.hash.finalize().into(),
                versions: self.versions,
                rows: self.rows,
            }),
            Some(_) | None => {
                Err(BackupError::CutOff { at: self.at + self.buffered.len() as u64, position: self.position })
            }
        }
    }

    /// Returns the header of the next part, once it is buffered.
    fn next_header(&mut self) -> Result<Option<PartHeader>, BackupError> {
        if self.position.number == 0 && !self.consume_first_line()? {
            return Ok(None);
        }
        if self.ended && !self.buffered.is_empty() {
            return Err(BackupError::Trailing { at: self.at });
        }
        let Some(header) = self.buffered.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let Some(header) = PartHeader::read(self.at, header) else {
            return Err(self.damaged(0, "checksum mismatch"));
        };
        self.position.kind = Some(header.kind);
        if (header.kind == PartKind::Manifest) != self.manifest.is_none() {
            return Err(self.damaged(0, "unexpected part type"));
        }
        if header.length as usize > BODY_BYTES_MAX {
            return Err(self.damaged(0, "part exceeds the size limit"));
        }
        Ok(Some(header))
    }

    /// Checks the buffered start of the first line, and returns whether the line is complete.
    fn consume_first_line(&mut self) -> Result<bool, BackupError> {
        let there = self.buffered.len().min(FIRST_LINE.len());
        if self.buffered[..there] != FIRST_LINE[..there] {
            return Err(BackupError::Foreign);
        }
        let all = there == FIRST_LINE.len();
        if all {
            let line = self.buffered.split_to(there);
            self.consume(&line);
        }
        Ok(all)
    }

    /// Advances past a decoded part.
    fn consume(&mut self, read: &[u8]) {
        self.hash.update(read);
        self.at += read.len() as u64;
        self.position = PartPosition { number: self.position.number + 1, kind: None };
    }

    fn read<E: From<BackupError>>(
        &mut self,
        header: PartHeader,
        body: &[u8],
        take: &mut impl FnMut(BackupItem<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if crc32c::crc32c(body) != header.checksum {
            return Err(self.damaged(HEADER_BYTES, "checksum mismatch").into());
        }
        match header.kind {
            PartKind::Manifest => {
                let manifest = self.read_manifest(body)?;
                take(BackupItem::Manifest(&manifest))?;
                self.manifest = Some(manifest);
            }
            PartKind::Rows => {
                let rows = rows_of(body).ok_or_else(|| self.damaged(HEADER_BYTES, "incomplete row"))?;
                self.check_rows(&rows)?;
                take(BackupItem::Rows(&rows))?;
            }
            PartKind::End => self.read_end(body)?,
        }
        Ok(())
    }

    fn read_manifest(&self, body: &[u8]) -> Result<Manifest, BackupError> {
        /// The manifest fields that every format has.
        #[derive(Deserialize)]
        struct Origin {
            format: u32,
            version: String,
        }
        let malformed = |_| self.damaged(HEADER_BYTES, "invalid manifest");
        let Origin { format, version } = serde_json::from_slice(body).map_err(malformed)?;
        if format > FORMAT {
            return Err(BackupError::Newer { version });
        }
        serde_json::from_slice(body).map_err(malformed)
    }

    /// Counts rows, and checks their order and checksums.
    fn check_rows(&mut self, rows: &[(&[u8], &[u8])]) -> Result<(), BackupError> {
        let mut recount = Recount::default();
        for (key, value) in rows {
            let Some((table, row_key)) = key.split_first().filter(|_| self.last_key.as_slice() < *key) else {
                return Err(self.damaged(HEADER_BYTES, "rows are out of order"));
            };
            recount.add(*table, row_key, value);
            *self.rows.entry(*table).or_default() += 1;
            self.versions += u64::from(holdfast_core::domain::is_version_row(*table, value));
            self.bytes += (key.len() + value.len()) as u64;
            self.last_key.clear();
            self.last_key.extend_from_slice(key);
        }
        // This build cannot judge the rows of a backup that it cannot restore.
        let Some(manifest) = self.manifest.as_ref().filter(|manifest| manifest.check_readable().is_ok())
        else {
            return Ok(());
        };
        if recount.is_newer() {
            return Err(BackupError::Newer { version: manifest.version.clone() });
        }
        if recount.is_damaged() {
            return Err(self.damaged(HEADER_BYTES, "a row was already damaged when the backup was created"));
        }
        Ok(())
    }

    fn read_end(&mut self, body: &[u8]) -> Result<(), BackupError> {
        let end: BackupTrailer =
            serde_json::from_slice(body).map_err(|_| self.damaged(HEADER_BYTES, "invalid end record"))?;
        let sha256 = hex::encode(self.hash.clone().finalize());
        if end != (BackupTrailer { rows: self.rows.values().sum(), bytes: self.bytes, sha256 }) {
            return Err(self.damaged(HEADER_BYTES, "end record does not match the contents of the backup"));
        }
        self.ended = true;
        Ok(())
    }

    /// Returns the error for damage at `after` bytes into the current part.
    fn damaged(&self, after: usize, what: &'static str) -> BackupError {
        BackupError::Damaged { at: self.at + after as u64, position: self.position, what }
    }
}

/// Splits a body into rows, or returns `None` if it ends within one.
fn rows_of(body: &[u8]) -> Option<Vec<(&[u8], &[u8])>> {
    let mut rows = Vec::new();
    let mut rest = body;
    while !rest.is_empty() {
        let (key_bytes, after) = rest.split_first_chunk::<4>()?;
        let (value_bytes, after) = after.split_first_chunk::<4>()?;
        let (key, after) = after.split_at_checked(u32::from_le_bytes(*key_bytes) as usize)?;
        let (value, after) = after.split_at_checked(u32::from_le_bytes(*value_bytes) as usize)?;
        rows.push((key, value));
        rest = after;
    }
    Some(rows)
}

/// Reads a whole backup. `take` receives its items, and `progress` the number of bytes read.
///
/// # Errors
/// A [`BackupError`], or the error of `from` or `take`.
pub fn read<E: From<BackupError> + From<io::Error>>(
    mut from: impl Read,
    mut progress: impl FnMut(u64),
    mut take: impl FnMut(BackupItem<'_>) -> Result<(), E>,
) -> Result<BackupSummary, E> {
    let mut unpacker = Unpacker::default();
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut total = 0;
    loop {
        let count = match from.read(&mut chunk) {
            Ok(0) => return Ok(unpacker.finish()?),
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(error.into()),
        };
        unpacker.push(&chunk[..count], &mut take)?;
        total += count as u64;
        progress(total);
    }
}
