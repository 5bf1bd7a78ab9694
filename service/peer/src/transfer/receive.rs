//! The receiving side of a file transfer.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use holdfast_types::NodeId;
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use crate::frame::{Frame, FrameError, FrameReader, FrameType, FrameWriter, FramedStream};
use crate::limits::{CHUNK_BYTES, FAILURE_LINGER, SYNC_BYTES, TRANSFER_WORKING_EVERY};
use crate::service::PeerService;
use crate::transfer::{
    FileSpec, InvalidFiles, TransferManifest, decode_file_end, encode_failure, encode_offsets,
};

/// A transfer failure on the receiver.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error("{0}")]
    Broken(#[from] FrameError),
    #[error("{0}")]
    InvalidFiles(#[from] InvalidFiles),
    #[error("{0}")]
    Rejected(String),
    #[error("node is shutting down, or another transfer replaced this one")]
    Stopped,
    #[error("cannot read the transfer directory: {0}")]
    ReadDir(io::Error),
    #[error("cannot write file {name:?}: {cause}")]
    WriteFile { name: String, cause: io::Error },
    #[error("cannot fsync the transfer directory: {0}")]
    SyncDir(io::Error),
    #[error("file {name:?} is longer than announced")]
    FileTooLong { name: String },
    #[error("file {name:?} is {missing} bytes shorter than announced")]
    FileTooShort { name: String, missing: u64 },
    #[error("checksum mismatch in file {name:?}: computed {found:08x}, expected {expected:08x}")]
    FileChecksum { name: String, found: u32, expected: u32 },
}

impl ReceiveError {
    /// Returns whether the partial file is valid: every frame was verified, and only the rest is
    /// missing.
    fn keeps_partial_file(&self) -> bool {
        match self {
            Self::Broken(_) | Self::Stopped => true,
            Self::InvalidFiles(_)
            | Self::Rejected(_)
            | Self::ReadDir(_)
            | Self::WriteFile { .. }
            | Self::SyncDir(_)
            | Self::FileTooLong { .. }
            | Self::FileTooShort { .. }
            | Self::FileChecksum { .. } => false,
        }
    }
}

/// Receives one transfer. Reports a failure to the sender if possible.
pub(crate) async fn receive<P, S>(
    service: &P,
    from: NodeId,
    link: &mut FramedStream<S>,
    idle_max: Duration,
    stop: &CancellationToken,
) -> Result<(), ReceiveError>
where
    P: PeerService,
    S: AsyncRead + AsyncWrite,
{
    let received = receive_and_install(service, from, link, idle_max, stop).await;
    if let Err(error) = &received {
        report_failure(link, error).await;
    }
    received
}

async fn receive_and_install<P, S>(
    service: &P,
    from: NodeId,
    link: &mut FramedStream<S>,
    idle_max: Duration,
    stop: &CancellationToken,
) -> Result<(), ReceiveError>
where
    P: PeerService,
    S: AsyncRead + AsyncWrite,
{
    let stop = stop.child_token();
    let begin = stop.run_until_cancelled(read_begin(&mut link.reader, idle_max)).await;
    let TransferManifest { header, files } = match begin.ok_or(ReceiveError::Stopped)? {
        // A probe disconnects after the handshake.
        Err(ReceiveError::Broken(FrameError::Closed)) => return Ok(()),
        begin => begin?,
    };
    let begun = with_keepalives(&mut link.writer, service.snapshot_begin(from, &header, &files, &stop)).await;
    let dir = begun.map_err(ReceiveError::Rejected)?;
    if let Err(error) = receive_files(service, link, &files, &dir, idle_max, &stop).await {
        service.snapshot_abort(&dir).await;
        return Err(error);
    }
    // Never interrupted: a partial installation would be worse than one whose sender has gone.
    let response = with_keepalives(&mut link.writer, service.snapshot_finish(from, &header, &dir)).await;
    link.writer.write(FrameType::TransferResponse, 0, &[], &response).await?;
    link.writer.flush().await?;
    Ok(())
}

async fn read_begin<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
    idle_max: Duration,
) -> Result<TransferManifest, ReceiveError> {
    let frame = next(reader, idle_max).await?;
    if frame.kind != FrameType::TransferBegin {
        return Err(FrameError::Unexpected { kind: frame.kind.code() }.into());
    }
    let begin = TransferManifest::decode(frame.payload)?;
    begin.check()?;
    Ok(begin)
}

async fn receive_files<P, S>(
    service: &P,
    link: &mut FramedStream<S>,
    files: &[FileSpec],
    dir: &Path,
    idle_max: Duration,
    stop: &CancellationToken,
) -> Result<(), ReceiveError>
where
    P: PeerService,
    S: AsyncRead + AsyncWrite,
{
    let path = dir.to_owned();
    let announced = files.to_owned();
    let offsets = tokio::task::spawn_blocking(move || resume_offsets(&path, &announced)).await;
    let offsets =
        offsets.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(ReceiveError::ReadDir)?;
    link.writer.write(FrameType::TransferReady, 0, &[], &encode_offsets(&offsets)).await?;
    link.writer.flush().await?;
    let bytes_done: u64 = offsets.iter().sum();
    service.snapshot_progress(bytes_done);
    let mut receiver = FileReceiver { service, reader: &mut link.reader, dir, idle_max, stop, bytes_done };
    for (file, offset) in files.iter().zip(offsets) {
        if offset < file.bytes {
            receiver.receive_file(file, offset).await?;
        }
    }
    let frame = receiver.next().await?;
    if frame.kind != FrameType::TransferFinish {
        return Err(FrameError::Unexpected { kind: frame.kind.code() }.into());
    }
    let opened = File::open(dir).await.map_err(ReceiveError::SyncDir)?;
    opened.sync_all().await.map_err(ReceiveError::SyncDir)
}

/// Creates the directory if needed and the empty files, and returns the number of bytes that each
/// file already has. The service verifies their contents once all files are complete.
fn resume_offsets(dir: &Path, files: &[FileSpec]) -> io::Result<Vec<u64>> {
    match std::fs::create_dir(dir) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let measure = |file: &FileSpec| {
        let path = dir.join(&file.name);
        if file.bytes == 0 {
            return std::fs::File::create(&path).map(|_| 0);
        }
        match std::fs::metadata(&path) {
            Ok(found) if found.len() <= file.bytes => Ok(found.len()),
            Ok(_) => std::fs::remove_file(&path).map(|()| 0),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    };
    files.iter().map(measure).collect()
}

/// Writes the files of one transfer to a directory.
struct FileReceiver<'a, P, R> {
    service: &'a P,
    reader: &'a mut FrameReader<R>,
    dir: &'a Path,
    idle_max: Duration,
    stop: &'a CancellationToken,
    /// Bytes received over all files.
    bytes_done: u64,
}

impl<P: PeerService, R: AsyncRead + Unpin> FileReceiver<'_, P, R> {
    /// Reads the next frame. Cancellation interrupts only this read, never a write.
    async fn next(&mut self) -> Result<Frame, ReceiveError> {
        let next = self.stop.run_until_cancelled(next(self.reader, self.idle_max)).await;
        Ok(next.ok_or(ReceiveError::Stopped)??)
    }

    /// Receives a file, starting at `offset`.
    async fn receive_file(&mut self, file: &FileSpec, offset: u64) -> Result<(), ReceiveError> {
        let path = self.dir.join(&file.name);
        let failed = |cause| ReceiveError::WriteFile { name: file.name.clone(), cause };
        let mut out = File::options().create(true).append(true).open(&path).await.map_err(failed)?;
        let received = self.append(file, offset, &mut out).await;
        // Writes complete in the background. They must finish before the next transfer measures the
        // file.
        let written = out.flush().await.map_err(failed);
        let Err(error) = received.and(written) else { return Ok(()) };
        if !error.keeps_partial_file() {
            // If the removal fails, the final verification detects the damaged file.
            let _ = tokio::fs::remove_file(&path).await;
        }
        Err(error)
    }

    async fn append(&mut self, file: &FileSpec, offset: u64, out: &mut File) -> Result<(), ReceiveError> {
        let name = || file.name.clone();
        let failed = |cause| ReceiveError::WriteFile { name: name(), cause };
        let mut missing = file.bytes - offset;
        let mut found = 0;
        let mut unsynced = 0;
        loop {
            let frame = self.next().await?;
            if frame.kind == FrameType::TransferFileEnd {
                let expected = decode_file_end(&frame.payload)?;
                if missing > 0 {
                    return Err(ReceiveError::FileTooShort { name: name(), missing });
                }
                if found != expected {
                    return Err(ReceiveError::FileChecksum { name: name(), found, expected });
                }
                break;
            }
            let bytes = frame.payload.len();
            if frame.kind != FrameType::TransferChunk || bytes == 0 || bytes > CHUNK_BYTES {
                return Err(FrameError::Unexpected { kind: frame.kind.code() }.into());
            }
            missing = missing
                .checked_sub(bytes as u64)
                .ok_or_else(|| ReceiveError::FileTooLong { name: name() })?;
            found = crc32c::crc32c_append(found, &frame.payload);
            out.write_all(&frame.payload).await.map_err(failed)?;
            unsynced += bytes;
            if unsynced >= SYNC_BYTES {
                out.flush().await.map_err(failed)?;
                out.sync_data().await.map_err(failed)?;
                unsynced = 0;
            }
            self.bytes_done += bytes as u64;
            self.service.snapshot_progress(self.bytes_done);
        }
        // The flush reports a write that failed in the background; the fsync alone would not.
        out.flush().await.map_err(failed)?;
        out.sync_all().await.map_err(failed)
    }
}

async fn next<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
    idle_max: Duration,
) -> Result<Frame, FrameError> {
    let next = tokio::time::timeout(idle_max, reader.next()).await;
    next.map_err(|_| FrameError::Silent { after: idle_max })?
}

/// Runs `work` to completion, and sends the sender a keepalive every few seconds.
async fn with_keepalives<W: AsyncWrite + Unpin, F: Future>(
    writer: &mut FrameWriter<W>,
    work: F,
) -> F::Output {
    let mut work = pin!(work);
    let mut is_connected = true;
    loop {
        let Ok(done) = tokio::time::timeout(TRANSFER_WORKING_EVERY, &mut work).await else {
            is_connected = is_connected && send_keepalive(writer).await.is_ok();
            continue;
        };
        return done;
    }
}

async fn send_keepalive<W: AsyncWrite + Unpin>(writer: &mut FrameWriter<W>) -> Result<(), FrameError> {
    writer.write(FrameType::TransferWorking, 0, &[], &[]).await?;
    writer.flush().await
}

/// Sends the error to the sender, best effort, and keeps reading until the sender closes.
async fn report_failure<S: AsyncRead + AsyncWrite>(link: &mut FramedStream<S>, error: &ReceiveError) {
    let failure = encode_failure(&error.to_string());
    let sent = link.writer.write(FrameType::TransferFailed, 0, &[], &failure).await;
    if sent.is_ok() && link.writer.finish().await.is_ok() {
        // The connection closes either way.
        let _ = tokio::time::timeout(FAILURE_LINGER, link.reader.drain()).await;
    }
}
