//! The socket below the HTTP/2 library, which gets its input in small turns.
//!
//! The library buffers every frame that it can read before it hands over the first call. The limits apply only to calls, so
//! without turns a fast client could fill the whole window of its connection first.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::authority::Frames;

/// The input after which a turn ends.
const TURN_BYTES: usize = 16 << 10;

/// The bytes that a connection has read in its current turn.
#[derive(Default)]
pub(crate) struct Turn(AtomicUsize);

impl Turn {
    /// Starts the next turn. If the last one was cut short, the task continues after the others that are ready, among them
    /// the calls that it has brought data for.
    pub(crate) fn restart(&self, context: &Context<'_>) {
        if self.0.swap(0, Ordering::Relaxed) >= TURN_BYTES {
            context.waker().wake_by_ref();
        }
    }
}

/// The connection of an HTTP/2 client, from its first byte.
pub(crate) struct Http2Socket<'a, S> {
    stream: S,
    turn: &'a Turn,
    /// `None` once the connection is known to need no repair of its `:authority`.
    frames: Option<Frames>,
}

impl<'a, S> Http2Socket<'a, S> {
    pub(crate) fn new(stream: S, turn: &'a Turn) -> Self {
        Self { stream, turn, frames: Some(Frames::before_preface()) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Http2Socket<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.turn.0.load(Ordering::Relaxed) >= TURN_BYTES {
            // `Turn::restart` wakes the task.
            return Poll::Pending;
        }
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.turn.0.fetch_add(buffer.filled().len() - start, Ordering::Relaxed);
        self.frames.take_if(|frames| !frames.read(&mut buffer.filled_mut()[start..]));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Http2Socket<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
