//! Files from one node to another, on a connection of their own.
//!
//! ```text
//!   sender                                   receiver
//!     │ TransferBegin {header, names, sizes}    │
//!     ├────────────────────────────────────────►│ names and sizes are sane? snapshot_begin names a directory
//!     │          TransferReady {what is there}  │ and what an earlier transfer left there is measured
//!     │◄────────────────────────────────────────┤
//!     │ TransferChunk … TransferFileEnd {crc}   │ write, fsync now and then, compare; for each file that is not
//!     ├────────────────────────────────────────►│ there in full, from where it ends
//!     │ TransferFinish                          │ fsync the directory, snapshot_finish
//!     ├────────────────────────────────────────►│
//!     │          TransferWorking … TransferAnswer │
//!     │◄────────────────────────────────────────┤
//! ```
//!
//! The sender paces itself ([`rate_limiter`]), and TCP slows it down further. Either side may stop at any time by closing; the receiver
//! says why with `TransferFailed` when it can. What was received then stays, for the next transfer of the same files.
//!
//! Payloads: begin = header (4 + n), number of files (4), for each its name (2 + n) and size (8); ready = the bytes of each
//! file that are there (8), in the same order, or nothing when there are none; chunk = bytes; file end = CRC-32C of the bytes
//! that were sent of the file (4); answer = opaque; failed = text (2 + n); the others are empty.

mod rate_limiter;
mod receive;
mod send;

use std::collections::BTreeSet;
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
pub(super) use rate_limiter::RateLimiter;
pub(super) use receive::{ReceiveError, receive};
pub use send::SourceFile;
pub(super) use send::{SendOptions, send};

use crate::frame::FrameError;
use crate::handshake::{put_text, text};
use crate::limits::{
    FAILURE_TEXT_BYTES_MAX, FILE_NAME_BYTES_MAX, TRANSFER_BYTES_MAX, TRANSFER_FILES_MAX,
    TRANSFER_HEADER_BYTES_MAX,
};
use crate::pool::DialError;

/// A file of a transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileSpec {
    /// Its name in the receiver's directory: letters, digits, `.`, `_` and `-`; not `.` or `..`.
    pub name: String,
    /// Its size.
    pub bytes: u64,
}

/// How a transfer failed, seen by the sender. The receiver keeps what it has, and the next transfer of the same files goes on
/// there. When the connection broke after all files were complete, the installation may have happened.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// No connection could be made.
    #[error("{0}")]
    Unreachable(DialError),
    /// Another transfer to this peer is running.
    #[error("a snapshot transfer to this peer is already in progress")]
    InProgress,
    /// The caller or the closing pool ended it.
    #[error("snapshot transfer was cancelled")]
    Cancelled,
    /// A file here cannot be read.
    #[error("cannot read file {name:?}: {cause}")]
    ReadFile { name: String, cause: io::Error },
    /// A file here has fewer bytes than at the beginning.
    #[error("file {name:?} shrank while it was being sent")]
    FileShrank { name: String },
    /// A file here is not what it was when its checksum was made.
    #[error("file {name:?} is damaged on the sending node")]
    SourceDamaged { name: String },
    /// The receiver would not take these files.
    #[error("{0}")]
    InvalidFiles(#[from] InvalidFiles),
    /// The receiver gave up and says why.
    #[error("receiver aborted the transfer: {0}")]
    Refused(String),
    /// The connection broke, or stood still.
    #[error("{0}")]
    Broken(#[from] FrameError),
}

impl TransferError {
    /// Whether the files here can no longer be what they should be.
    pub fn is_damage_here(&self) -> bool {
        match self {
            Self::FileShrank { .. } | Self::SourceDamaged { .. } => true,
            Self::ReadFile { name: _, cause } => {
                cause.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
            }
            Self::Unreachable(_)
            | Self::InProgress
            | Self::Cancelled
            | Self::InvalidFiles(_)
            | Self::Refused(_)
            | Self::Broken(_) => false,
        }
    }
}

/// Why a list of files is not accepted, here and there.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFiles {
    /// Too many files.
    #[error("transfer of {count} files exceeds the limit of {TRANSFER_FILES_MAX} files")]
    TooMany { count: usize },
    /// Too many bytes.
    #[error("transfer exceeds the limit of {TRANSFER_BYTES_MAX} bytes")]
    TooLarge,
    /// A name that could leave the directory, or that not every file system has.
    #[error("invalid file name {name:?} in transfer")]
    BadName { name: String },
    /// Two files of one name.
    #[error("duplicate file name {name:?} in transfer")]
    Duplicate { name: String },
    /// The opaque header is too long.
    #[error("transfer header of {bytes} bytes exceeds the limit of {TRANSFER_HEADER_BYTES_MAX} bytes")]
    HeaderTooLarge { bytes: usize },
}

/// The announcement of a transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TransferManifest {
    pub(super) header: Bytes,
    pub(super) files: Vec<FileSpec>,
}

impl TransferManifest {
    /// Checks every bound and name. Both sides do: the sender for a clear error, the receiver because it
    /// trusts nobody.
    ///
    /// # Errors
    /// The first thing wrong.
    pub(super) fn check(&self) -> Result<(), InvalidFiles> {
        if TRANSFER_HEADER_BYTES_MAX < self.header.len() {
            return Err(InvalidFiles::HeaderTooLarge { bytes: self.header.len() });
        }
        if TRANSFER_FILES_MAX < self.files.len() {
            return Err(InvalidFiles::TooMany { count: self.files.len() });
        }
        let mut total = 0_u64;
        let mut names = BTreeSet::new();
        for FileSpec { name, bytes } in &self.files {
            if !is_file_name(name) {
                return Err(InvalidFiles::BadName { name: name.clone() });
            }
            if !names.insert(name) {
                return Err(InvalidFiles::Duplicate { name: name.clone() });
            }
            total = total.saturating_add(*bytes);
        }
        if total <= TRANSFER_BYTES_MAX { Ok(()) } else { Err(InvalidFiles::TooLarge) }
    }

    /// The payload of the begin frame. Only for what [`Self::check`] accepts.
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_count(&mut out, self.header.len());
        out.put_slice(&self.header);
        put_count(&mut out, self.files.len());
        for FileSpec { name, bytes } in &self.files {
            put_text(&mut out, name, FILE_NAME_BYTES_MAX);
            out.put_u64(*bytes);
        }
        out.freeze()
    }

    /// Reads a begin frame's payload, without [`Self::check`].
    ///
    /// # Errors
    /// [`FrameError::Malformed`].
    pub(super) fn decode(payload: Bytes) -> Result<Self, FrameError> {
        Self::read(payload).ok_or(FrameError::Malformed { what: "transfer start frame" })
    }

    fn read(mut payload: Bytes) -> Option<Self> {
        let header_bytes = count(&mut payload, TRANSFER_HEADER_BYTES_MAX)?;
        if payload.len() < header_bytes {
            return None;
        }
        let header = payload.split_to(header_bytes);
        let files = count(&mut payload, TRANSFER_FILES_MAX)?;
        let files = (0..files)
            .map(|_| {
                let name = text(&mut payload, FILE_NAME_BYTES_MAX)?;
                Some(FileSpec { name, bytes: payload.try_get_u64().ok()? })
            })
            .collect::<Option<Vec<_>>>()?;
        payload.is_empty().then_some(Self { header, files })
    }
}

fn is_file_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=FILE_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(plain) && name != "." && name != ".."
}

/// The payload of a ready frame: how much of each file is there.
pub(super) fn encode_offsets(offsets: &[u64]) -> Bytes {
    let mut out = BytesMut::new();
    if offsets.iter().any(|bytes| *bytes != 0) {
        offsets.iter().for_each(|bytes| out.put_u64(*bytes));
    }
    out.freeze()
}

/// Reads a ready frame's payload, for these files.
///
/// # Errors
/// [`FrameError::Malformed`], also when more of a file is there than it has.
pub(super) fn decode_offsets(mut payload: Bytes, files: &[FileSpec]) -> Result<Vec<u64>, FrameError> {
    if payload.is_empty() {
        return Ok(vec![0; files.len()]);
    }
    let offset = |file: &FileSpec| payload.try_get_u64().ok().filter(|offset| *offset <= file.bytes);
    let offsets = files.iter().map(offset).collect::<Option<Vec<_>>>();
    offsets.filter(|_| payload.is_empty()).ok_or(FrameError::Malformed { what: "transfer resume offsets" })
}

/// The payload of a failure frame.
pub(super) fn encode_failure(why: &str) -> Bytes {
    let mut out = BytesMut::new();
    put_text(&mut out, why, FAILURE_TEXT_BYTES_MAX);
    out.freeze()
}

fn decode_failure(mut payload: Bytes) -> Result<String, FrameError> {
    text(&mut payload, FAILURE_TEXT_BYTES_MAX).ok_or(FrameError::Malformed { what: "transfer failure frame" })
}

/// The payload of a file's last frame.
pub(super) fn encode_file_end(crc: u32) -> [u8; 4] {
    crc.to_be_bytes()
}

fn decode_file_end(payload: &[u8]) -> Result<u32, FrameError> {
    let bytes = payload.try_into().map_err(|_| FrameError::Malformed { what: "end-of-file frame" })?;
    Ok(u32::from_be_bytes(bytes))
}

fn put_count(out: &mut BytesMut, count: usize) {
    out.put_u32(u32::try_from(count).expect("checked against a bound far below 2^32"));
}

fn count(payload: &mut Bytes, max: usize) -> Option<usize> {
    usize::try_from(payload.try_get_u32().ok()?).ok().filter(|count| *count <= max)
}
