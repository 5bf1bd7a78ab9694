//! Delivers the segments of connections in order, and datagrams in any order.
//!
//! A lost segment is retransmitted with a growing pause until the socket's timeout. The host of a dead process resets its
//! connections, while a host without power is silent.

use std::net::SocketAddrV4;
use std::time::Duration;

use rand::RngExt;

use super::links::{Connection, LinkEffect};
use super::scheduler::Event;
use super::sockets::{Result, Socket, SocketId, SocketKind};
use super::{HostId, Kernel, ms, secs};

const KEEPALIVE_PERIOD: Duration = secs(10);
/// The timeout of a socket without `TCP_USER_TIMEOUT`.
const RETRANSMISSION_TIMEOUT: Duration = secs(120);
/// The segments that are sent without any acknowledgement.
const CONGESTION_WINDOW: u32 = 10;

#[derive(PartialEq, Eq)]
pub(super) enum Payload {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Keepalive,
    Fin,
    Reset,
}

pub(super) struct Segment {
    payload: Payload,
    due: Duration,
    first_lost: Option<Duration>,
}

pub(super) enum NetworkEvent {
    /// The first unsent segment of this socket is due.
    Segment(SocketId),
    Keepalive(SocketId),
    Datagram {
        from: SocketAddrV4,
        to: SocketAddrV4,
        bytes: Vec<u8>,
    },
}

/// The combined effect of a link's faults on one packet.
#[derive(Default)]
struct Passage {
    delay: Duration,
    is_lost: bool,
    bytes_max: Option<usize>,
    is_held: bool,
    is_reset: bool,
}

impl Kernel {
    fn passage(&mut self, from: HostId, to: Option<HostId>, connection: Option<Connection>) -> Passage {
        let mut passage = Passage {
            delay: self.draw(self.links.latency.clone()),
            is_lost: to.is_none(),
            ..Passage::default()
        };
        if to == Some(from) {
            passage.delay = self.hosts[from].validation_delay;
        }
        for effect in to.map(|to| self.links.effects(from, to, connection)).unwrap_or_default() {
            match effect {
                LinkEffect::Loss { percent } => passage.is_lost |= self.rng.random_ratio(percent, 100),
                LinkEffect::Delay(delay) => passage.delay += self.draw(delay),
                LinkEffect::BlackHole { bytes } => {
                    passage.bytes_max = connection.filter(|it| it.dialer == from).and(Some(bytes))
                }
                LinkEffect::Hold => passage.is_held = true,
                LinkEffect::Reset => passage.is_reset = true,
            }
        }
        passage
    }

    fn route(&self, id: SocketId) -> Option<(HostId, Option<HostId>, Option<Connection>)> {
        let socket = self.sockets.all.get(&id).filter(|socket| socket.error.is_none())?;
        let to = socket.remote.map_or(Some(socket.host), |remote| self.host_at(*remote.ip()));
        Some((socket.host, to, socket.connection))
    }

    pub(super) fn transmit(&mut self, id: SocketId, payload: Payload) {
        let Some((from, to, connection)) = self.route(id) else { return };
        let Passage { delay, .. } = self.passage(from, to, connection);
        if matches!(payload, Payload::Syn | Payload::SynAck) {
            self.schedule(KEEPALIVE_PERIOD, Event::Network(NetworkEvent::Keepalive(id)));
        }
        let unsent = &mut self.sockets.get(id).expect("it has a route").unsent;
        unsent.push_back(Segment { payload, due: self.now + delay, first_lost: None });
        if unsent.len() == 1 {
            self.schedule(delay, Event::Network(NetworkEvent::Segment(id)));
        }
    }

    pub(super) fn send_datagram(&mut self, id: SocketId, to: SocketAddrV4, bytes: &[u8]) -> Result<usize> {
        let from = self.sockets.get(id)?.local.ok_or(libc::EINVAL)?;
        let passage = self.passage(self.host(), self.host_at(*to.ip()), None);
        if !passage.is_lost && !passage.is_held {
            self.schedule(
                passage.delay,
                Event::Network(NetworkEvent::Datagram { from, to, bytes: bytes.to_vec() }),
            );
        }
        Ok(bytes.len())
    }

    pub(super) fn on_network_event(&mut self, event: NetworkEvent) {
        match event {
            NetworkEvent::Segment(id) => match self.send_segment(id) {
                Ok(Some(delay)) => drop(self.schedule(delay, Event::Network(NetworkEvent::Segment(id)))),
                Ok(None) => {}
                Err(error) => self.abort(id, error),
            },
            NetworkEvent::Keepalive(id) => {
                let Ok(socket) = self.sockets.get(id) else { return };
                if socket.has_keepalive && socket.unsent.is_empty() && socket.peer.is_some() {
                    self.transmit(id, Payload::Keepalive);
                }
                self.schedule(KEEPALIVE_PERIOD, Event::Network(event));
            }
            NetworkEvent::Datagram { from, to, bytes } => {
                let Some(id) = self.sockets.bound_to(to, SocketKind::Udp) else { return };
                self.trace((id, bytes.len()));
                self.sockets.get(id).expect("it is bound").datagrams.push_back((bytes, from));
                self.notify(id);
            }
        }
    }

    /// Resets the clients' connections that past faults have broken or left in a long pause, as their timeouts would soon.
    pub fn reset_stale_connections(&mut self) {
        let is_stale = |socket: &Socket| {
            socket.unsent.front().is_some_and(|segment| segment.first_lost.is_some())
                || socket.peer.is_some_and(|peer| !self.sockets.all.contains_key(&peer))
        };
        let stale =
            self.sockets.all.iter().filter(|(_, socket)| socket.host == super::CLIENTS && is_stale(socket));
        stale
            .map(|(id, _)| *id)
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|id| self.abort(id, libc::ECONNRESET));
    }

    fn abort(&mut self, id: SocketId, error: i32) {
        let Ok(socket) = self.sockets.get(id) else { return };
        socket.error.get_or_insert(error);
        if socket.is_closed {
            self.sockets.all.remove(&id);
        }
        self.notify(id);
    }

    /// Tries to deliver a socket's first segment. Returns the time until the next attempt or segment.
    fn send_segment(&mut self, id: SocketId) -> Result<Option<Duration>> {
        let Some((from, to, connection)) = self.route(id) else { return Ok(None) };
        let now = self.now;
        let forth = self.passage(from, to, connection);
        let is_ack_lost = to.is_some_and(|to| self.passage(to, Some(from), connection).is_lost);
        let socket = self.sockets.get(id)?;
        let peer = socket.peer;
        let segment = &mut socket.unsent[0];
        let needs_ack = socket.unacknowledged >= CONGESTION_WINDOW
            || matches!(segment.payload, Payload::Syn | Payload::Keepalive);
        let is_too_large = matches!((&segment.payload, forth.bytes_max), (Payload::Data(bytes), Some(max)) if max < bytes.len());
        if forth.is_lost || is_too_large || (is_ack_lost && needs_ack) {
            let waited = now - *segment.first_lost.get_or_insert(now);
            let timeout =
                if socket.user_timeout.is_zero() { RETRANSMISSION_TIMEOUT } else { socket.user_timeout };
            let pause = waited + if segment.payload == Payload::Syn { secs(1) } else { ms(200) };
            return if waited < timeout {
                Ok(Some(pause.min(timeout - waited)))
            } else {
                Err(libc::ETIMEDOUT)
            };
        }
        if forth.is_held {
            return Ok(Some(ms(50) + forth.delay));
        }
        socket.unacknowledged = if is_ack_lost { socket.unacknowledged + 1 } else { 0 };
        let payload = socket.unsent.pop_front().expect("an event stands for a segment").payload;
        let next = socket.unsent.front().map(|next| next.due.saturating_sub(now));
        if socket.is_closed && next.is_none() {
            self.sockets.all.remove(&id);
        }
        // Without the bytes, because RocksDB puts IDs from the hardware's random generator into the files of snapshots.
        self.trace(id);
        match peer {
            None if forth.is_reset => return Err(libc::ECONNREFUSED),
            None => self.accept_syn(id)?,
            Some(peer) => self.deliver(id, peer, if forth.is_reset { Payload::Reset } else { payload })?,
        }
        Ok(next)
    }

    fn accept_syn(&mut self, dialer: SocketId) -> Result<()> {
        let Socket { local: remote, remote: local, connection, .. } = *self.sockets.get(dialer)?;
        let listener = local
            .and_then(|local| self.sockets.bound_to(local, SocketKind::Listener))
            .ok_or(libc::ECONNREFUSED)?;
        let Socket { host, process, .. } = *self.sockets.get(listener)?;
        let id = self.sockets.add(Socket {
            host,
            process,
            local,
            remote,
            connection,
            peer: Some(dialer),
            ..Socket::default()
        });
        self.sockets.get(listener)?.backlog.push_back(id);
        self.notify(listener);
        self.transmit(id, Payload::SynAck);
        Ok(())
    }

    /// Returns the error for the sender, if any.
    fn deliver(&mut self, from: SocketId, to: SocketId, payload: Payload) -> Result<()> {
        let receiver =
            self.sockets.all.get_mut(&to).filter(|socket| socket.error.is_none()).ok_or(libc::ECONNRESET)?;
        match payload {
            Payload::Syn | Payload::Keepalive => return Ok(()),
            Payload::SynAck => receiver.peer = Some(from),
            Payload::Data(bytes) => receiver.received.extend(bytes),
            Payload::Fin => receiver.is_eof = true,
            Payload::Reset => {
                self.abort(to, libc::ECONNRESET);
                return Err(libc::ECONNRESET);
            }
        }
        self.notify(to);
        Ok(())
    }
}
