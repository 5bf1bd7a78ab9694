//! The framing of all messages on a peer connection.
//!
//! ```text
//!  0        4         5      6             14        18
//!  ├────────┼─────────┼──────┼─────────────┼─────────┼──────────┤
//!  │ u32    │ u8      │ u8   │ u64         │ u32     │ payload  │
//!  │ length │ version │ type │ request id  │ crc32c  │          │
//! ```
//!
//! `length` counts everything after itself. The CRC-32C covers bytes 0–13 and the payload. All
//! numbers are big-endian. Length and version are checked first, because another version may have
//! another layout. No other field is trusted before the CRC is verified.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use strum::VariantArray;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter, ReadHalf, WriteHalf};

use crate::limits::{FRAME_BYTES_MAX, HELLO_FRAME_BYTES_MAX};
use crate::metrics::ChannelMetrics;

/// The only protocol version. Handshake frames will always carry version 1, so that any two nodes
/// can exchange a readable rejection.
pub const PROTOCOL_VERSION: u8 = 1;

/// Bytes before the payload.
pub(super) const HEADER_BYTES: usize = 18;

/// The bytes before the CRC field, which it covers.
const CHECKED_BYTES: usize = 14;

/// Bytes of the length field.
const LENGTH_BYTES: usize = 4;

/// Small frames are gathered into writes of this size.
const WRITE_BUFFER_BYTES: usize = 64 << 10;

/// Buffer space reserved for a read when the size of the next frame is unknown.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// The type of a frame. The numbers are on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray)]
#[repr(u8)]
pub(super) enum FrameType {
    /// The dialer names both nodes.
    Hello = 1,
    /// The acceptor accepts the connection.
    HelloAck = 2,
    /// The acceptor rejects the connection.
    HelloRefused = 3,
    /// A call: its kind, then its payload.
    Request = 4,
    /// The response to the request with the same id.
    Response = 5,
    /// The header and the list of files of a transfer.
    TransferBegin = 6,
    /// The receiver is ready for the first file.
    TransferReady = 7,
    /// The next bytes of the current file.
    TransferChunk = 8,
    /// The current file is complete; its CRC.
    TransferFileEnd = 9,
    /// All files are complete.
    TransferFinish = 10,
    /// A keepalive from a receiver that is still working.
    TransferWorking = 11,
    /// The result of the installation.
    TransferResponse = 12,
    /// The receiver aborted the transfer; the reason.
    TransferFailed = 13,
    /// The acceptor wants a proof that the dialer knows the key.
    HelloChallenge = 16,
    /// The dialer's proof.
    HelloProof = 17,
}

impl FrameType {
    const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("same length");

    /// The number on the wire.
    pub(super) const fn code(self) -> u8 {
        self as u8
    }

    fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

/// A frame with a verified CRC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) kind: FrameType,
    pub(super) id: u64,
    pub(super) payload: Bytes,
}

/// An error that ends a connection.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The other side closed between two frames.
    #[error("connection closed by peer")]
    Closed,
    /// The other side closed inside a frame.
    #[error("connection closed in the middle of a frame")]
    Truncated,
    /// The length exceeds this side's limit.
    #[error("frame of {bytes} bytes exceeds the limit of {bytes_max} bytes")]
    TooLong { bytes: usize, bytes_max: usize },
    /// The length is less than that of a header.
    #[error("frame of {bytes} bytes is shorter than a frame header")]
    TooShort { bytes: usize },
    /// The frame has a newer protocol version than this build.
    #[error(
        "peer protocol version {version} is newer than {PROTOCOL_VERSION}, the newest that this node \
         supports"
    )]
    NewerVersion { version: u8 },
    /// The version is invalid.
    #[error("invalid peer protocol version {version}")]
    NoSuchVersion { version: u8 },
    /// The frame was corrupted in transit, or is not from a Holdfast node.
    #[error("frame checksum mismatch: received {found:08x}, computed {computed:08x}")]
    Checksum { found: u32, computed: u32 },
    /// A type of frame that this protocol version does not have.
    #[error("unknown frame type {code}")]
    NoSuchType { code: u8 },
    /// The frame is intact, but its type is not allowed at this point.
    #[error("unexpected frame of type {kind}")]
    Unexpected { kind: u8 },
    /// The frame is intact, but its payload cannot be decoded.
    #[error("malformed {what}")]
    Malformed { what: &'static str },
    /// The other side accepts no data.
    #[error("write to peer stalled for {} s", .after.as_secs())]
    Stalled { after: Duration },
    /// The other side sends nothing although a frame is due.
    #[error("no data received from peer for {} ms", .after.as_millis())]
    Silent { after: Duration },
    /// The socket failed.
    #[error("connection failed: {0}")]
    Io(#[from] io::Error),
}

impl FrameError {
    /// Returns whether the received bytes cannot come from a healthy node. That deserves a warning,
    /// unlike a broken connection.
    pub(super) const fn is_protocol_violation(&self) -> bool {
        match self {
            Self::TooLong { .. }
            | Self::TooShort { .. }
            | Self::NewerVersion { .. }
            | Self::NoSuchVersion { .. }
            | Self::Checksum { .. }
            | Self::NoSuchType { .. }
            | Self::Unexpected { .. }
            | Self::Malformed { .. } => true,
            Self::Closed | Self::Truncated | Self::Stalled { .. } | Self::Silent { .. } | Self::Io(_) => {
                false
            }
        }
    }
}

/// The header of a frame whose payload is `prefix` followed by `payload`.
///
/// # Errors
/// [`FrameError::TooLong`]: the sender refuses what the receiver would refuse.
pub(super) fn header(
    kind: FrameType,
    id: u64,
    prefix: &[u8],
    payload: &[u8],
) -> Result<[u8; HEADER_BYTES], FrameError> {
    let bytes = HEADER_BYTES - LENGTH_BYTES + prefix.len() + payload.len();
    let too_long = FrameError::TooLong { bytes, bytes_max: FRAME_BYTES_MAX };
    let Ok(length) = u32::try_from(bytes) else { return Err(too_long) };
    if bytes > FRAME_BYTES_MAX {
        return Err(too_long);
    }
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&length.to_be_bytes());
    header[4] = PROTOCOL_VERSION;
    header[5] = kind.code();
    header[6..14].copy_from_slice(&id.to_be_bytes());
    let mut crc = crc32c::crc32c(&header[..CHECKED_BYTES]);
    crc = crc32c::crc32c_append(crc, prefix);
    crc = crc32c::crc32c_append(crc, payload);
    header[14..].copy_from_slice(&crc.to_be_bytes());
    Ok(header)
}

/// Consumes one frame from the front of `buffer`. Returns `None` while it is incomplete.
///
/// # Errors
/// A [`FrameError`] for invalid bytes. The connection is then unusable, because the start of the
/// next frame is unknown.
pub(super) fn decode(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<Frame>, FrameError> {
    let Some(total) = total_bytes(buffer, bytes_max)? else { return Ok(None) };
    if let Some(&version) = buffer.get(LENGTH_BYTES) {
        check_version(version)?;
    }
    if buffer.len() < total {
        return Ok(None);
    }
    let mut frame = buffer.split_to(total);
    let mut crc = crc32c::crc32c(&frame[..CHECKED_BYTES]);
    crc = crc32c::crc32c_append(crc, &frame[HEADER_BYTES..]);
    frame.advance(LENGTH_BYTES + 1);
    let code = frame.get_u8();
    let id = frame.get_u64();
    let found = frame.get_u32();
    if found != crc {
        return Err(FrameError::Checksum { found, computed: crc });
    }
    let Some(kind) = FrameType::from_code(code) else { return Err(FrameError::NoSuchType { code }) };
    Ok(Some(Frame { kind, id, payload: frame.freeze() }))
}

/// Returns the size of the first frame including its length field, once that field is buffered.
fn total_bytes(buffer: &[u8], bytes_max: usize) -> Result<Option<usize>, FrameError> {
    let Some(length) = buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let bytes = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
    if bytes > bytes_max {
        return Err(FrameError::TooLong { bytes, bytes_max });
    }
    if bytes < HEADER_BYTES - LENGTH_BYTES {
        return Err(FrameError::TooShort { bytes });
    }
    Ok(Some(LENGTH_BYTES + bytes))
}

const fn check_version(version: u8) -> Result<(), FrameError> {
    match version {
        PROTOCOL_VERSION => Ok(()),
        0 => Err(FrameError::NoSuchVersion { version }),
        _ => Err(FrameError::NewerVersion { version }),
    }
}

/// Both directions of one connection.
#[derive(Debug)]
pub(super) struct FramedStream<S> {
    pub(super) reader: FrameReader<ReadHalf<S>>,
    pub(super) writer: FrameWriter<WriteHalf<S>>,
}

impl<S: AsyncRead + AsyncWrite> FramedStream<S> {
    /// Wraps a stream. It accepts only frames of handshake size until [`Self::opened`] is called.
    pub(super) fn new(stream: S, write_stall: Duration) -> Self {
        let (read, write) = tokio::io::split(stream);
        Self { reader: FrameReader::new(read), writer: FrameWriter::new(write, write_stall) }
    }

    /// Marks the handshake as complete: frames of full size are accepted, and counted in `metrics`.
    pub(super) fn opened(&mut self, metrics: &Arc<ChannelMetrics>) {
        self.reader.bytes_max = FRAME_BYTES_MAX;
        self.reader.metrics = Some(Arc::clone(metrics));
        self.writer.metrics = Some(Arc::clone(metrics));
    }
}

/// Reads frames from a stream.
#[derive(Debug)]
pub(super) struct FrameReader<R> {
    stream: R,
    buffer: BytesMut,
    bytes_max: usize,
    metrics: Option<Arc<ChannelMetrics>>,
}

impl<R> FrameReader<R> {
    /// Creates a reader that accepts only frames of handshake size.
    pub(super) fn new(stream: R) -> Self {
        Self { stream, buffer: BytesMut::new(), bytes_max: HELLO_FRAME_BYTES_MAX, metrics: None }
    }
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Reads the next frame. Cancel safe.
    ///
    /// # Errors
    /// A [`FrameError`], after which the reader is unusable.
    pub(super) async fn next(&mut self) -> Result<Frame, FrameError> {
        loop {
            let total = total_bytes(&self.buffer, self.bytes_max)?;
            if let Some(frame) = decode(&mut self.buffer, self.bytes_max)? {
                if let Some(metrics) = &self.metrics {
                    metrics.received(HEADER_BYTES + frame.payload.len());
                }
                return Ok(frame);
            }
            let room = total.map_or(0, |total| total.saturating_sub(self.buffer.len()));
            // Earlier frames may still share the buffer, so reserving can allocate a new one.
            if self.buffer.capacity() - self.buffer.len() < room.max(READ_BUFFER_BYTES / 8) {
                self.buffer.reserve(room.max(READ_BUFFER_BYTES));
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(if self.buffer.is_empty() { FrameError::Closed } else { FrameError::Truncated });
            }
        }
    }

    /// Discards input until the other side closes.
    pub(super) async fn drain(&mut self) {
        loop {
            self.buffer.clear();
            self.buffer.reserve(READ_BUFFER_BYTES);
            // The connection is already abandoned, so errors do not matter.
            let Ok(1..) = self.stream.read_buf(&mut self.buffer).await else { return };
        }
    }
}

/// Writes frames to a stream.
#[derive(Debug)]
pub(super) struct FrameWriter<W> {
    stream: BufWriter<W>,
    stall: Duration,
    metrics: Option<Arc<ChannelMetrics>>,
}

impl<W: AsyncWrite> FrameWriter<W> {
    /// Creates a writer that fails when the other side accepts no data for `stall`.
    pub(super) fn new(stream: W, stall: Duration) -> Self {
        Self { stream: BufWriter::with_capacity(WRITE_BUFFER_BYTES, stream), stall, metrics: None }
    }
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    /// Writes one frame whose payload is `prefix` then `payload`. Small frames stay in the buffer until
    /// [`Self::flush`]. Dropping the future leaves half a frame: the connection must then be closed.
    ///
    /// # Errors
    /// [`FrameError::TooLong`] before anything is written; else the connection is broken.
    pub(super) async fn write(
        &mut self,
        kind: FrameType,
        id: u64,
        prefix: &[u8],
        payload: &[u8],
    ) -> Result<(), FrameError> {
        let header = header(kind, id, prefix, payload)?;
        self.write_all(&header).await?;
        self.write_all(prefix).await?;
        self.write_all(payload).await?;
        if let Some(metrics) = &self.metrics {
            metrics.sent(HEADER_BYTES + prefix.len() + payload.len());
        }
        Ok(())
    }

    /// Hands everything that is buffered to the kernel.
    pub(super) async fn flush(&mut self) -> Result<(), FrameError> {
        let after = self.stall;
        let flushed = tokio::time::timeout(after, self.stream.flush()).await;
        flushed.map_err(|_| FrameError::Stalled { after })??;
        Ok(())
    }

    /// Flushes and shuts down the write side.
    pub(super) async fn finish(&mut self) -> Result<(), FrameError> {
        self.flush().await?;
        self.stream.shutdown().await?;
        Ok(())
    }

    /// The stall timeout restarts at each partial write, because a large frame may take long.
    async fn write_all(&mut self, mut bytes: &[u8]) -> Result<(), FrameError> {
        while !bytes.is_empty() {
            let after = self.stall;
            let written = tokio::time::timeout(after, self.stream.write(bytes)).await;
            let count = written.map_err(|_| FrameError::Stalled { after })??;
            if count == 0 {
                return Err(FrameError::Io(io::ErrorKind::WriteZero.into()));
            }
            bytes.advance(count);
        }
        Ok(())
    }
}
