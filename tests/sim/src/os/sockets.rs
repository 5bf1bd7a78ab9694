//! The socket calls of a process, and edge-triggered epoll. Errors are values of `errno`.

use std::collections::{BTreeMap, VecDeque};
use std::io::Read;
use std::net::SocketAddrV4;
use std::time::Duration;

use rand::RngExt;

use super::links::Connection;
use super::scheduler::WaitKey;
use super::tcp::{Payload, Segment};
use super::{HostId, Kernel, ProcessId};

pub(super) type SocketId = usize;
pub(super) type Result<T> = std::result::Result<T, i32>;

/// The bytes that a sender may be ahead of the reading process.
const WINDOW_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SocketKind {
    #[default]
    Tcp,
    Listener,
    Udp,
    /// One end of a Unix socket pair. It is the only kind that blocks.
    Pair,
    EventFd,
}

#[derive(Default)]
pub(super) struct Socket {
    pub(super) kind: SocketKind,
    pub(super) host: HostId,
    pub(super) process: ProcessId,
    pub(super) local: Option<SocketAddrV4>,
    pub(super) remote: Option<SocketAddrV4>,
    pub(super) peer: Option<SocketId>,
    pub(super) connection: Option<Connection>,
    pub(super) backlog: VecDeque<SocketId>,
    pub(super) datagrams: VecDeque<(Vec<u8>, SocketAddrV4)>,
    pub(super) received: VecDeque<u8>,
    pub(super) unsent: VecDeque<Segment>,
    /// The bytes that were written here and not read at the other end.
    pub(super) unread_bytes: usize,
    /// The segments that arrived since the last one whose acknowledgement came back.
    pub(super) unacknowledged: u32,
    pub(super) is_eof: bool,
    pub(super) is_shut_down: bool,
    /// A closed socket stays until it has sent its data.
    pub(super) is_closed: bool,
    pub(super) error: Option<i32>,
    pub(super) has_keepalive: bool,
    pub(super) user_timeout: Duration,
    /// An epoll instance, and the socket's token there.
    pub(super) watcher: Option<(usize, u64)>,
}

impl Socket {
    fn readiness(&self) -> i32 {
        let flag = |is_set: bool, flags: i32| if is_set { flags } else { 0 };
        let has_input = !(self.received.is_empty() && self.backlog.is_empty() && self.datagrams.is_empty());
        let has_room =
            self.kind == SocketKind::Udp || (self.peer.is_some() && self.unread_bytes < WINDOW_BYTES);
        flag(has_input || self.kind == SocketKind::EventFd, libc::EPOLLIN)
            | flag(has_room, libc::EPOLLOUT)
            | flag(self.is_eof, libc::EPOLLIN | libc::EPOLLRDHUP)
            | flag(self.error.is_some(), libc::EPOLLIN | libc::EPOLLOUT | libc::EPOLLERR | libc::EPOLLHUP)
    }
}

#[derive(Default)]
pub(super) struct Sockets {
    pub(super) all: BTreeMap<SocketId, Socket>,
    pub(super) descriptors: BTreeMap<i32, SocketId>,
    /// The epoll instances, by the descriptors that they were created with.
    pub(super) epolls: BTreeMap<i32, usize>,
    /// For each epoll instance, the sockets that have changed since its last wait.
    pub(super) changed: Vec<Vec<SocketId>>,
    last_id: SocketId,
}

impl Sockets {
    pub(super) fn add(&mut self, socket: Socket) -> SocketId {
        self.last_id += 1;
        self.all.insert(self.last_id, socket);
        self.last_id
    }

    pub(super) fn get(&mut self, id: SocketId) -> Result<&mut Socket> {
        self.all.get_mut(&id).ok_or(libc::EBADF)
    }

    pub(super) fn bound_to(&self, address: SocketAddrV4, kind: SocketKind) -> Option<SocketId> {
        self.all
            .iter()
            .find(|(_, socket)| socket.kind == kind && socket.local == Some(address))
            .map(|(id, _)| *id)
    }
}

impl Kernel {
    pub(super) fn open_socket(&mut self, kind: SocketKind) -> SocketId {
        let socket = Socket { kind, host: self.host(), process: self.process(), ..Socket::default() };
        self.sockets.add(socket)
    }

    /// Wakes whatever waits for a socket.
    pub(super) fn notify(&mut self, id: SocketId) {
        self.wake(WaitKey::Socket(id), usize::MAX);
        if let Some((epoll, _)) = self.sockets.all.get(&id).and_then(|socket| socket.watcher)
            && !self.sockets.changed[epoll].contains(&id)
        {
            self.sockets.changed[epoll].push(id);
            self.wake(WaitKey::Epoll(epoll), 1);
        }
    }

    /// Returns the readiness and the token of changed sockets.
    pub(super) fn take_ready(&mut self, epoll: usize, limit: usize) -> Vec<(i32, u64)> {
        let Sockets { all, changed, .. } = &mut self.sockets;
        let count = changed[epoll].len().min(limit);
        let sockets = changed[epoll].drain(..count).filter_map(|id| all.get(&id));
        sockets
            .filter_map(|socket| Some((socket.readiness(), socket.watcher?.1)))
            .filter(|(flags, _)| *flags != 0)
            .collect()
    }

    pub(super) fn connect(&mut self, id: SocketId, remote: SocketAddrV4) -> Result<usize> {
        let connection = Connection { id, dialer: self.host(), opened: self.now };
        let local = SocketAddrV4::new(self.address(self.host()), (20_000 + id % 40_000) as u16);
        let socket = self.sockets.get(id)?;
        socket.local = Some(local);
        socket.remote = Some(remote);
        socket.connection = Some(connection);
        self.transmit(id, Payload::Syn);
        Err(libc::EINPROGRESS)
    }

    pub(super) fn send(&mut self, id: SocketId, mut bytes: Vec<u8>) -> Result<usize> {
        let socket = self.sockets.get(id)?;
        if socket.kind == SocketKind::EventFd {
            self.notify(id);
            return Ok(bytes.len());
        }
        if let Some(error) = socket.error.or(socket.is_shut_down.then_some(libc::EPIPE)) {
            return Err(error);
        }
        if socket.peer.is_none() || socket.unread_bytes >= WINDOW_BYTES {
            return Err(libc::EAGAIN);
        }
        let length = bytes.len();
        socket.unread_bytes += length;
        if self.rng.random_ratio(1, 32) {
            let rest = bytes.split_off((length as f64 * self.rng.random::<f64>()) as usize);
            self.transmit(id, Payload::Data(std::mem::replace(&mut bytes, rest)));
        }
        self.transmit(id, Payload::Data(bytes));
        Ok(length)
    }

    pub(super) fn receive(&mut self, id: SocketId, buffer: &mut [u8], is_peek: bool) -> Result<usize> {
        let socket = self.sockets.get(id)?;
        if socket.received.is_empty() {
            return if socket.is_eof { Ok(0) } else { Err(socket.error.unwrap_or(libc::EAGAIN)) };
        }
        let length = (&*socket.received.make_contiguous()).read(buffer).unwrap_or(0);
        if is_peek {
            return Ok(length);
        }
        socket.received.drain(..length);
        if let Some(peer) = socket.peer
            && let Ok(sender) = self.sockets.get(peer)
        {
            sender.unread_bytes -= length;
            if sender.unread_bytes + length >= WINDOW_BYTES {
                self.notify(peer);
            }
        }
        Ok(length)
    }

    pub(super) fn shut_down(&mut self, id: SocketId) -> Result<usize> {
        if !std::mem::replace(&mut self.sockets.get(id)?.is_shut_down, true) {
            self.transmit(id, Payload::Fin);
        }
        Ok(0)
    }

    pub(super) fn close(&mut self, id: SocketId) {
        let Some(socket) = self.sockets.all.get_mut(&id).filter(|socket| !socket.is_closed) else { return };
        socket.is_closed = true;
        socket.watcher = None;
        if socket.peer.is_some() && socket.error.is_none() {
            let end = if socket.received.is_empty() { Payload::Fin } else { Payload::Reset };
            self.transmit(id, end);
        } else if let Some(socket) = self.sockets.all.remove(&id) {
            socket.backlog.into_iter().for_each(|accepted| self.close(accepted));
        }
    }

    pub(super) fn close_sockets_of(&mut self, process: ProcessId) {
        let owned = self.sockets.all.iter().filter(|(_, socket)| socket.process == process);
        owned.map(|(id, _)| *id).collect::<Vec<_>>().into_iter().for_each(|id| self.close(id));
    }

    pub(super) fn forget_sockets_of(&mut self, host: HostId) {
        self.sockets.all.retain(|_, socket| socket.host != host);
    }
}
