//! The sender of files.

use std::io::SeekFrom;
use std::path::PathBuf;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncSeekExt, AsyncWrite};

use crate::frame::{FrameError, FrameReader, FrameType, FrameWriter, Link};
use crate::limits::{CHUNK_BYTES, FAILURE_LINGER};
use crate::transfer::{Begin, FileSpec, Pace, TransferError, decode_failure, decode_stock, encode_file_end};

/// A file to send. It must not change meanwhile.
#[derive(Debug, Clone)]
pub struct SourceFile {
    /// What is announced of it.
    pub spec: FileSpec,
    /// Where it is here.
    pub path: PathBuf,
    /// CRC-32C of its content.
    pub crc: u32,
}

/// How a transfer goes.
pub(crate) struct Conduct<'a> {
    /// How long nothing may move.
    pub(crate) idle_max: Duration,
    /// How fast the files go; without one as fast as the receiver takes them.
    pub pace: Option<&'a Pace>,
    /// Called at each sign that the receiver takes them.
    pub moved: &'a (dyn Fn() + Send + Sync),
}

/// Sends what the receiver lacks of `files` over a fresh link, and waits for its answer.
///
/// # Errors
/// See [`TransferError`].
pub(crate) async fn send<S>(
    mut link: Link<S>,
    header: &Bytes,
    files: &[SourceFile],
    conduct: &Conduct<'_>,
) -> Result<Bytes, TransferError>
where
    S: AsyncRead + AsyncWrite,
{
    let begin = Begin { header: header.clone(), files: files.iter().map(|file| file.spec.clone()).collect() };
    begin.check()?;
    link.writer.write(FrameType::TransferBegin, 0, &[], &begin.encode()).await?;
    link.writer.flush().await?;
    let stock = match hear_within(&mut link.reader, conduct).await? {
        Heard::Ready(stock) => decode_stock(stock, &begin.files)?,
        Heard::Answer(_) => {
            return Err(FrameError::Unexpected { kind: FrameType::TransferAnswer.code() }.into());
        }
    };
    // The receiver may give up while files are on the way: listen meanwhile, without a limit, because it has
    // nothing to say.
    let written = tokio::select! {
        written = write_files(&mut link.writer, files, &stock, conduct) => written,
        heard = hear(&mut link.reader) => return unexpected_while_writing(&heard?),
    };
    match written {
        Ok(()) => {}
        // The receiver's reason, if it is on its way, says more than a broken connection.
        Err(TransferError::Broken(error)) => {
            let reason = tokio::time::timeout(FAILURE_LINGER, hear(&mut link.reader)).await;
            return match reason {
                Ok(Err(TransferError::Refused(why))) => Err(TransferError::Refused(why)),
                Ok(_) | Err(_) => Err(error.into()),
            };
        }
        Err(error) => return Err(error),
    }
    match hear_within(&mut link.reader, conduct).await? {
        Heard::Answer(answer) => Ok(answer),
        Heard::Ready(_) => Err(FrameError::Unexpected { kind: FrameType::TransferReady.code() }.into()),
    }
}

fn unexpected_while_writing(heard: &Heard) -> Result<Bytes, TransferError> {
    let kind = match heard {
        Heard::Ready(_) => FrameType::TransferReady,
        Heard::Answer(_) => FrameType::TransferAnswer,
    };
    Err(FrameError::Unexpected { kind: kind.code() }.into())
}

async fn write_files<W: AsyncWrite + Unpin>(
    writer: &mut FrameWriter<W>,
    files: &[SourceFile],
    stock: &[u64],
    conduct: &Conduct<'_>,
) -> Result<(), TransferError> {
    let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
    for (file, there) in files.iter().zip(stock) {
        if *there < file.spec.bytes {
            write_file(writer, file, *there, &mut chunk, conduct).await?;
        }
    }
    writer.write(FrameType::TransferFinish, 0, &[], &[]).await?;
    writer.flush().await?;
    Ok(())
}

/// Sends a file from its byte `there` on.
async fn write_file<W: AsyncWrite + Unpin>(
    writer: &mut FrameWriter<W>,
    source: &SourceFile,
    there: u64,
    chunk: &mut BytesMut,
    conduct: &Conduct<'_>,
) -> Result<(), TransferError> {
    let name = &source.spec.name;
    let failed = |cause| TransferError::ReadFile { name: name.clone(), cause };
    let mut file = File::open(&source.path).await.map_err(failed)?;
    file.seek(SeekFrom::Start(there)).await.map_err(failed)?;
    let mut file = file.take(source.spec.bytes - there);
    let mut crc = 0;
    while 0 < file.limit() {
        chunk.clear();
        let whole = CHUNK_BYTES.min(usize::try_from(file.limit()).unwrap_or(usize::MAX));
        if let Some(pace) = conduct.pace {
            pace.wait_turn(whole).await;
        }
        while chunk.len() < whole {
            let mut rest = (&mut file).take((whole - chunk.len()) as u64);
            if rest.read_buf(chunk).await.map_err(failed)? == 0 {
                return Err(TransferError::FileShrank { name: name.clone() });
            }
        }
        crc = crc32c::crc32c_append(crc, chunk);
        writer.write(FrameType::TransferChunk, 0, &[], chunk).await?;
        (conduct.moved)();
    }
    // What was sent before is compared by the receiver, when it has all.
    if there == 0 && crc != source.crc {
        return Err(TransferError::SourceDamaged { name: name.clone() });
    }
    writer.write(FrameType::TransferFileEnd, 0, &[], &encode_file_end(crc)).await?;
    Ok(())
}

/// What a receiver says, apart from failures and signs of life.
enum Heard {
    /// How much of each file it has.
    Ready(Bytes),
    Answer(Bytes),
}

/// Waits for the receiver's word, with `idle_max` between its signs of life.
async fn hear_within<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
    conduct: &Conduct<'_>,
) -> Result<Heard, TransferError> {
    let after = conduct.idle_max;
    loop {
        let heard = tokio::time::timeout(after, hear_any(reader)).await;
        let heard = heard.map_err(|_| FrameError::Silent { after })??;
        (conduct.moved)();
        if let Some(heard) = heard {
            return Ok(heard);
        }
    }
}

async fn hear<R: AsyncRead + Unpin>(reader: &mut FrameReader<R>) -> Result<Heard, TransferError> {
    loop {
        if let Some(heard) = hear_any(reader).await? {
            return Ok(heard);
        }
    }
}

/// One frame; nothing for a sign of life.
async fn hear_any<R: AsyncRead + Unpin>(reader: &mut FrameReader<R>) -> Result<Option<Heard>, TransferError> {
    let frame = reader.next().await?;
    match frame.kind {
        FrameType::TransferWorking => Ok(None),
        FrameType::TransferReady => Ok(Some(Heard::Ready(frame.payload))),
        FrameType::TransferAnswer => Ok(Some(Heard::Answer(frame.payload))),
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
