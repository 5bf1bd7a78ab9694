//! The sending side of a file transfer.

use std::io::SeekFrom;
use std::path::PathBuf;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeekExt, AsyncWrite};

use crate::frame::{FrameError, FrameReader, FrameType, FrameWriter, FramedStream};
use crate::limits::{CHUNK_BYTES, FAILURE_LINGER};
use crate::transfer::{
    FileSpec, RateLimiter, TransferError, TransferManifest, decode_failure, decode_offsets, encode_file_end,
};

/// A file to send. It must not change meanwhile.
#[derive(Debug, Clone)]
pub struct SourceFile {
    /// The name and size announced to the receiver.
    pub spec: FileSpec,
    /// The local path.
    pub path: PathBuf,
    /// CRC-32C of its content.
    pub crc: u32,
}

/// The options of an outgoing transfer.
pub(crate) struct SendOptions<'a> {
    /// The idle timeout.
    pub(crate) idle_max: Duration,
    /// The rate limit, if any.
    pub rate_limiter: Option<&'a RateLimiter>,
    /// Called whenever the receiver shows progress.
    pub on_progress: &'a (dyn Fn() + Send + Sync),
}

/// Sends the parts of `files` that the receiver lacks over a new connection, and waits for its
/// response.
pub(crate) async fn send<S>(
    mut link: FramedStream<S>,
    header: &Bytes,
    files: &[SourceFile],
    options: &SendOptions<'_>,
) -> Result<Bytes, TransferError>
where
    S: AsyncRead + AsyncWrite,
{
    let begin = TransferManifest {
        header: header.clone(),
        files: files.iter().map(|file| file.spec.clone()).collect(),
    };
    begin.check()?;
    link.writer.write(FrameType::TransferBegin, 0, &[], &begin.encode()).await?;
    link.writer.flush().await?;
    let offsets = match read_message_with_timeout(&mut link.reader, options).await? {
        ReceiverMessage::Ready(offsets) => decode_offsets(offsets, &begin.files)?,
        ReceiverMessage::Response(_) => {
            return Err(FrameError::Unexpected { kind: FrameType::TransferResponse.code() }.into());
        }
    };
    // The receiver may abort while files are being sent, so read concurrently. This read has no
    // timeout, because the receiver is normally silent.
    let written = tokio::select! {
        written = write_files(&mut link.writer, files, &offsets, options) => written,
        message = read_message(&mut link.reader) => return unexpected_while_writing(&message?),
    };
    match written {
        Ok(()) => {}
        // Prefer the receiver's reason, if one arrives, to the error of the broken connection.
        Err(TransferError::Broken(error)) => {
            let reason = tokio::time::timeout(FAILURE_LINGER, read_message(&mut link.reader)).await;
            return match reason {
                Ok(Err(TransferError::Refused(why))) => Err(TransferError::Refused(why)),
                Ok(_) | Err(_) => Err(error.into()),
            };
        }
        Err(error) => return Err(error),
    }
    match read_message_with_timeout(&mut link.reader, options).await? {
        ReceiverMessage::Response(response) => Ok(response),
        ReceiverMessage::Ready(_) => {
            Err(FrameError::Unexpected { kind: FrameType::TransferReady.code() }.into())
        }
    }
}

fn unexpected_while_writing(message: &ReceiverMessage) -> Result<Bytes, TransferError> {
    let kind = match message {
        ReceiverMessage::Ready(_) => FrameType::TransferReady,
        ReceiverMessage::Response(_) => FrameType::TransferResponse,
    };
    Err(FrameError::Unexpected { kind: kind.code() }.into())
}

async fn write_files<W: AsyncWrite + Unpin>(
    writer: &mut FrameWriter<W>,
    files: &[SourceFile],
    offsets: &[u64],
    options: &SendOptions<'_>,
) -> Result<(), TransferError> {
    let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
    for (file, offset) in files.iter().zip(offsets) {
        if *offset < file.spec.bytes {
            write_file(writer, file, *offset, &mut chunk, options).await?;
        }
    }
    writer.write(FrameType::TransferFinish, 0, &[], &[]).await?;
    writer.flush().await?;
    Ok(())
}

/// Sends a file, starting at `offset`.
async fn write_file<W: AsyncWrite + Unpin>(
    writer: &mut FrameWriter<W>,
    source: &SourceFile,
    offset: u64,
    chunk: &mut BytesMut,
    options: &SendOptions<'_>,
) -> Result<(), TransferError> {
    let name = &source.spec.name;
    let failed = |cause| TransferError::ReadFile { name: name.clone(), cause };
    let mut file = File::open(&source.path).await.map_err(failed)?;
    file.seek(SeekFrom::Start(offset)).await.map_err(failed)?;
    let mut file = file.take(source.spec.bytes - offset);
    let mut crc = 0;
    while file.limit() > 0 {
        chunk.clear();
        let whole = CHUNK_BYTES.min(usize::try_from(file.limit()).unwrap_or(usize::MAX));
        if let Some(rate_limiter) = options.rate_limiter {
            rate_limiter.acquire(whole).await;
        }
        while chunk.len() < whole {
            let mut rest = (&mut file).take((whole - chunk.len()) as u64);
            if rest.read_buf(chunk).await.map_err(failed)? == 0 {
                return Err(TransferError::FileShrank { name: name.clone() });
            }
        }
        crc = crc32c::crc32c_append(crc, chunk);
        writer.write(FrameType::TransferChunk, 0, &[], chunk).await?;
        (options.on_progress)();
    }
    // A resumed file is verified by the receiver once it is complete.
    if offset == 0 && crc != source.crc {
        return Err(TransferError::SourceDamaged { name: name.clone() });
    }
    writer.write(FrameType::TransferFileEnd, 0, &[], &encode_file_end(crc)).await?;
    Ok(())
}

/// A message from the receiver, other than a failure or a keepalive.
enum ReceiverMessage {
    /// The encoded resume offsets.
    Ready(Bytes),
    Response(Bytes),
}

/// Waits for the receiver's next message. Each keepalive restarts the idle timeout.
async fn read_message_with_timeout<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
    options: &SendOptions<'_>,
) -> Result<ReceiverMessage, TransferError> {
    let after = options.idle_max;
    loop {
        let message = tokio::time::timeout(after, read_frame(reader)).await;
        let message = message.map_err(|_| FrameError::Silent { after })??;
        (options.on_progress)();
        if let Some(message) = message {
            return Ok(message);
        }
    }
}

async fn read_message<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
) -> Result<ReceiverMessage, TransferError> {
    loop {
        if let Some(message) = read_frame(reader).await? {
            return Ok(message);
        }
    }
}

/// Reads one frame. Returns `None` for a keepalive.
async fn read_frame<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
) -> Result<Option<ReceiverMessage>, TransferError> {
    let frame = reader.next().await?;
    match frame.kind {
        FrameType::TransferWorking => Ok(None),
        FrameType::TransferReady => Ok(Some(ReceiverMessage::Ready(frame.payload))),
        FrameType::TransferResponse => Ok(Some(ReceiverMessage::Response(frame.payload))),
        FrameType::TransferFailed => Err(TransferError::Refused(decode_failure(frame.payload)?)),
        FrameType::Hello
        | FrameType::HelloAck
        | FrameType::HelloRefused
        | FrameType::HelloChallenge
        | FrameType::HelloProof
        | FrameType::Request
        | FrameType::Response
        | FrameType::TransferBegin
        | FrameType::TransferChunk
        | FrameType::TransferFileEnd
        | FrameType::TransferFinish => Err(FrameError::Unexpected { kind: frame.kind.code() }.into()),
    }
}
