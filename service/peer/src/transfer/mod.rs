//! File transfer between two nodes, on a dedicated connection.
//!
//! ```text
//!   sender                                     receiver
//!     │ TransferBegin {header, names, sizes}      │
//!     ├──────────────────────────────────────────►│ validate names and sizes; snapshot_begin picks a directory
//!     │                   TransferReady {offsets} │ measure the files that an earlier transfer left there
//!     │◄──────────────────────────────────────────┤
//!     │ TransferChunk … TransferFileEnd {crc}     │ for each incomplete file, from its offset:
//!     ├──────────────────────────────────────────►│ write, fsync periodically, verify the CRC
//!     │ TransferFinish                            │
//!     ├──────────────────────────────────────────►│ fsync the directory; snapshot_finish
//!     │        TransferWorking … TransferResponse │
//!     │◄──────────────────────────────────────────┤
//! ```
//!
//! The sender limits its rate ([`rate_limiter`]), and TCP flow control may slow it further. Either
//! side may abort by closing the connection; the receiver sends the reason in `TransferFailed` if
//! it can. Received data is kept, so the next transfer of the same files resumes.
//!
//! Payloads, with sizes in bytes:
//!
//! | Frame | Payload |
//! |---|---|
//! | begin | header (4 + n), number of files (4), and each file's name (2 + n) and size (8) |
//! | ready | each file's offset (8) in the same order, or empty if all are zero |
//! | chunk | file data |
//! | file end | CRC-32C of the file's data sent in this transfer (4) |
//! | response | opaque |
//! | failed | text (2 + n) |
//! | others | empty |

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

/// A transfer failure on the sender. The receiver keeps its data, and the next transfer of the same
/// files resumes. If the connection broke after all files were complete, they may have been
/// installed.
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
    /// A local file cannot be read.
    #[error("cannot read file {name:?}: {cause}")]
    ReadFile { name: String, cause: io::Error },
    /// A local file is shorter than announced.
    #[error("file {name:?} shrank while it was being sent")]
    FileShrank { name: String },
    /// A local file does not match its checksum.
    #[error("file {name:?} is damaged on the sending node")]
    SourceDamaged { name: String },
    /// The list of files is invalid.
    #[error("{0}")]
    InvalidFiles(#[from] InvalidFiles),
    /// The receiver aborted the transfer, with this reason.
    #[error("receiver aborted the transfer: {0}")]
    Refused(String),
    /// The connection broke or timed out.
    #[error("{0}")]
    Broken(#[from] FrameError),
}

impl TransferError {
    /// Returns whether the error shows that the local files are damaged.
    pub fn is_source_damaged(&self) -> bool {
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

/// The reason why either side rejects a list of files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFiles {
    /// Too many files.
    #[error("transfer of {count} files exceeds the limit of {TRANSFER_FILES_MAX} files")]
    TooMany { count: usize },
    /// Too many bytes.
    #[error("transfer exceeds the limit of {TRANSFER_BYTES_MAX} bytes")]
    TooLarge,
    /// A name that could escape the directory, or that is not portable across file systems.
    #[error("invalid file name {name:?} in transfer")]
    BadName { name: String },
    /// Two files with the same name.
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
    /// Checks all limits and names. The sender does so for a clear error, and the receiver because
    /// it does not trust its input.
    ///
    /// # Errors
    /// The first violation.
    pub(super) fn check(&self) -> Result<(), InvalidFiles> {
        if self.header.len() > TRANSFER_HEADER_BYTES_MAX {
            return Err(InvalidFiles::HeaderTooLarge { bytes: self.header.len() });
        }
        if self.files.len() > TRANSFER_FILES_MAX {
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

/// Encodes the payload of a ready frame: the offset at which each file resumes.
pub(super) fn encode_offsets(offsets: &[u64]) -> Bytes {
    let mut out = BytesMut::new();
    if offsets.iter().any(|bytes| *bytes != 0) {
        offsets.iter().for_each(|bytes| out.put_u64(*bytes));
    }
    out.freeze()
}

/// Decodes the payload of a ready frame for `files`.
///
/// # Errors
/// [`FrameError::Malformed`], also if an offset exceeds the size of its file.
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
