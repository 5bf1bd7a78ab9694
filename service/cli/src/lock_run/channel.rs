//! The channel between the main process and the guard: JSON lines on a Unix socket. End of file means that
//! the peer has exited.
//!
//! The socket is the guard's standard input, because that is the only descriptor that can be given to a child
//! without `unsafe`. The real standard input is passed over the socket, and from the guard to the command in
//! the same way.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, send, sendmsg,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};

use crate::lock_run::signals::ForwardedSignal;

/// A message from the main process to the guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "kebab-case")]
pub(super) enum GuardRequest {
    /// Start the command.
    Go {
        /// The process group that the terminal goes back to, if the command has it.
        terminal_home: Option<i32>,
    },
    /// The lease was renewed.
    Lease {
        /// The end of the lease, in milliseconds of `CLOCK_BOOTTIME`.
        end_ms: u64,
    },
    /// Forward a signal to the command.
    Signal { signal: ForwardedSignal },
    /// Continue the stopped command.
    Continue {
        /// The process group that the terminal goes back to, if the command has it.
        terminal_home: Option<i32>,
    },
    /// Kill the command, because the lock is lost.
    Kill,
}

/// A message from the guard to the main process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(super) enum GuardEvent {
    /// The command has been spawned and waits for `Go`.
    Started {
        /// Its process id, which is also that of its process group.
        pid: i32,
    },
    /// The command could not be started.
    Failed {
        /// The error message.
        reason: String,
    },
    /// The command was stopped.
    Stopped {
        /// The signal that stopped it.
        signal: i32,
    },
    /// The lease has nearly expired, so the command was sent SIGTERM.
    Terminating,
    /// Processes that outlived the command did not exit in time, and were sent SIGTERM.
    Leftovers,
    /// The command is dead.
    Ended {
        /// Its exit code, or 128 + n when signal n ended it.
        code: u8,
        /// Whether the guard ended it.
        forced: bool,
        /// Whether none of its descendants is left.
        all_gone: bool,
    },
}

/// One end of the socket.
#[derive(Debug)]
pub(super) struct GuardChannel {
    lines: Lines<BufReader<tokio::net::UnixStream>>,
    writer: UnixStream,
}

impl GuardChannel {
    /// Wraps the socket. Requires a Tokio runtime.
    pub(super) fn new(socket: UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let writer = socket.try_clone()?;
        let reader = tokio::net::UnixStream::from_std(socket)?;
        Ok(Self { lines: BufReader::new(reader).lines(), writer })
    }

    /// Returns the next message, or `None` if the peer has exited or sent an invalid one. Cancel-safe.
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> Option<T> {
        let line = self.lines.next_line().await.ok().flatten()?;
        serde_json::from_str(&line).ok()
    }

    /// Sends a message without blocking, because the peer may be stopped. The few messages of a run fit into
    /// the socket's buffer. A message is dropped if it does not fit or the peer has exited, and the closing
    /// of the socket then reports the failure.
    pub(super) fn send(&self, message: &impl Serialize) {
        let mut line = serde_json::to_vec(message).expect("messages hold only plain data");
        line.push(b'\n');
        let _: rustix::io::Result<usize> =
            send(&self.writer, &line, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }
}

/// Sends a descriptor with one byte.
pub(super) fn send_descriptor(socket: &UnixStream, descriptor: impl AsFd) -> io::Result<()> {
    let descriptors = [descriptor.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !control.push(SendAncillaryMessage::ScmRights(&descriptors)) {
        return Err(io::Error::other("control message buffer too small for a file descriptor"));
    }
    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Waits for one byte with a descriptor.
///
/// # Errors
/// When the other side is gone or sends something else.
pub(super) fn receive_descriptor(socket: impl AsFd) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    recvmsg(socket, &mut [IoSliceMut::new(&mut byte)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let descriptor = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        RecvAncillaryMessage::ScmCredentials(_) | _ => None,
    });
    descriptor.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek, SeekFrom, Write};

    use super::*;

    #[tokio::test]
    async fn messages_arrive_in_order_until_the_peer_closes() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let ours = GuardChannel::new(ours).unwrap();
        let mut theirs = GuardChannel::new(theirs).unwrap();
        let requests = [
            GuardRequest::Lease { end_ms: 1 },
            GuardRequest::Signal { signal: ForwardedSignal::Term },
            GuardRequest::Go { terminal_home: Some(7) },
            GuardRequest::Kill,
        ];
        for request in &requests {
            ours.send(request);
        }
        drop(ours);
        for request in requests {
            assert_eq!(theirs.next().await, Some(request));
        }
        assert_eq!(theirs.next::<GuardRequest>().await, None);
        theirs.send(&GuardEvent::Terminating);
    }

    #[test]
    fn a_descriptor_arrives_as_the_same_open_file() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let mut file = tempfile::tempfile().unwrap();
        send_descriptor(&ours, &file).unwrap();
        let mut received = std::fs::File::from(receive_descriptor(&theirs).unwrap());
        file.write_all(b"text").unwrap();
        received.seek(SeekFrom::Start(1)).unwrap();
        let mut rest = String::new();
        file.read_to_string(&mut rest).unwrap();
        assert_eq!(rest, "ext", "both share one position");
    }

    #[test]
    fn without_a_descriptor_there_is_an_error() {
        let (ours, theirs) = UnixStream::pair().unwrap();
        drop(ours);
        assert_eq!(receive_descriptor(&theirs).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
