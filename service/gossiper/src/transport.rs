//! Sends and receives gossip messages: resolves addresses, encrypts, decrypts and counts. Delivery
//! is best effort, so a message that cannot be sent is dropped.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_core::NodeId;
use holdfast_core::gossip::limits::PACKET_BYTES_MAX;
use holdfast_core::gossip::{Address, ClusterTag, Message};
use holdfast_runtime::keys::{KeyRing, Secret};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::DropReason;
use crate::counters::GossipCounters;
use crate::dns_cache::DnsCache;
use crate::replay_filter::ReplayFilter;
use crate::seal::{self, SequenceNumber};
use crate::sockets::{self, Sockets};

/// Maximum number of TCP messages sent concurrently. Further ones are dropped.
const OUTGOING_STREAMS_MAX: usize = 8;
/// Number of recent queries to seeds whose responses are recognized. A node sends at most one per
/// round, so each seed has at least three seconds to respond.
const SEED_QUERIES_MAX: usize = 16;
/// Pause after a failed socket read, which would otherwise fail again immediately.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);

/// A message from another node, with the address to reply to if it came over UDP.
pub(crate) type ReceivedMessage = (Message, Option<SocketAddr>);

/// The gossip transport of one node.
pub(crate) struct GossipTransport {
    node: NodeId,
    /// `None` until the node belongs to a cluster. Until then it neither sends nor accepts
    /// messages.
    cluster: Option<ClusterIdentity>,
    keys: Option<Secret<KeyRing>>,
    /// The sequence number of the next message.
    next: SequenceNumber,
    replay_filter: ReplayFilter,
    dns_cache: DnsCache,
    /// The addresses of the latest queries to seeds, newest first.
    queried_seeds: VecDeque<SocketAddr>,
    datagrams: UdpSocket,
    has_ipv6: bool,
    buffer: Vec<u8>,
    streams: mpsc::Receiver<Vec<u8>>,
    /// The task that feeds `streams`. It is aborted when the transport is dropped.
    _receiving: JoinSet<()>,
    sending: JoinSet<()>,
    counters: Arc<GossipCounters>,
}

struct ClusterIdentity {
    id: String,
    tag: ClusterTag,
}

impl GossipTransport {
    /// Creates the transport for the process with this `generation`. Without `keys`, messages are
    /// neither encrypted nor authenticated.
    pub(crate) fn new(
        node: NodeId,
        generation: u64,
        sockets: Sockets,
        keys: Option<Secret<KeyRing>>,
        counters: Arc<GossipCounters>,
    ) -> Self {
        let Sockets { datagrams, streams, has_ipv6 } = sockets;
        // Backpressure: a TCP message holds its connection slot until it is consumed.
        let (arrived, arriving) = mpsc::channel(1);
        let mut receiving = JoinSet::new();
        receiving.spawn(sockets::receive_streams(streams, arrived));
        Self {
            node,
            cluster: None,
            keys,
            next: SequenceNumber { generation, number: 1 },
            replay_filter: ReplayFilter::default(),
            dns_cache: DnsCache::new(has_ipv6),
            queried_seeds: VecDeque::new(),
            datagrams,
            has_ipv6,
            // One extra byte, to detect oversized packets.
            buffer: vec![0; PACKET_BYTES_MAX + 1],
            streams: arriving,
            _receiving: receiving,
            sending: JoinSet::new(),
            counters,
        }
    }

    /// Returns whether the cluster id is still unset.
    pub(crate) const fn has_no_cluster(&self) -> bool {
        self.cluster.is_none()
    }

    pub(crate) fn set_cluster(&mut self, id: String) {
        self.cluster = Some(ClusterIdentity { tag: ClusterTag::of(&id), id });
    }

    /// Switches to `generation` if it is higher. Its messages are newer than all earlier ones of
    /// this node.
    pub(crate) fn advance_generation(&mut self, generation: u64) {
        if self.next.generation < generation {
            self.next = SequenceNumber { generation, number: 1 };
        }
    }

    /// Sends a message in one UDP packet, best effort.
    pub(crate) fn send_datagram(&mut self, to: &Address, message: &Message) {
        let Some((to, bytes)) = self.prepare(to, message) else { return };
        match self.datagrams.try_send_to(&bytes, to) {
            Ok(_) => self.counters.count_sent(message.body.kind()),
            Err(error) => tracing::trace!(%to, %error, "failed to send gossip datagram"),
        }
    }

    /// Sends a message that does not fit a packet over TCP, best effort.
    pub(crate) fn send_stream(&mut self, to: &Address, message: &Message) {
        while self.sending.try_join_next().is_some() {}
        if self.sending.len() >= OUTGOING_STREAMS_MAX {
            return;
        }
        let Some((to, bytes)) = self.prepare(to, message) else { return };
        self.sending.spawn(sockets::send_stream(to, bytes));
        self.counters.count_sent(message.body.kind());
    }

    /// Waits until the UDP socket is writable.
    #[cfg(test)]
    pub(crate) async fn wait_writable(&self) -> std::io::Result<()> {
        self.datagrams.writable().await
    }

    /// Resolves the destination, and encodes and encrypts the message.
    fn prepare(&mut self, to: &Address, message: &Message) -> Option<(SocketAddr, Vec<u8>)> {
        let ClusterIdentity { id, tag } = self.cluster.as_ref()?;
        let is_for_seed = message.to.is_none() && matches!(to, Address::Name(_));
        let to = match to {
            Address::Socket(address) => *address,
            Address::Name(name) => self.dns_cache.address(name)?,
        };
        let to = match to {
            // An IPv6 socket reaches IPv4 hosts through mapped addresses (RFC 4291, 2.5.5.2).
            SocketAddr::V4(v4) if self.has_ipv6 => SocketAddr::from((v4.ip().to_ipv6_mapped(), v4.port())),
            SocketAddr::V4(_) | SocketAddr::V6(_) => to,
        };
        if is_for_seed {
            self.queried_seeds.push_front(to);
            self.queried_seeds.truncate(SEED_QUERIES_MAX);
        }
        let bytes = message.encode(*tag);
        let Some(keys) = &self.keys else { return Some((to, bytes)) };
        let sequence = self.next;
        self.next.number += 1;
        Some((to, seal::seal(&keys.current(), id, sequence, &bytes)))
    }

    /// Waits for a valid message from another node of the cluster. Others are counted and dropped.
    pub(crate) async fn receive(&mut self) -> ReceivedMessage {
        loop {
            let (bytes, from) = tokio::select! {
                received = self.datagrams.recv_from(&mut self.buffer) => match received {
                    Ok((length, from)) => (self.buffer[..length].to_vec(), Some(from)),
                    Err(error) => {
                        tracing::debug!(%error, "failed to receive gossip datagram");
                        tokio::time::sleep(FAILURE_PAUSE).await;
                        continue;
                    }
                },
                Some(bytes) = self.streams.recv() => (bytes, None),
            };
            let is_too_long = from.is_some() && bytes.len() > PACKET_BYTES_MAX;
            let read = if is_too_long { Err(DropReason::Malformed) } else { self.read(&bytes) };
            match read {
                Ok(mut message) => {
                    // A seed cannot tell whether a query was relayed, so its response names no
                    // recipient. This node chose the seed's address itself, so it can trust that
                    // the sender is there. Otherwise nodes that all changed their addresses would
                    // never find each other.
                    if from.is_some_and(|from| self.queried_seeds.contains(&from)) {
                        message.to = Some(self.node);
                    }
                    self.counters.count_received(message.body.kind());
                    return (message, from);
                }
                Err(reason) => self.counters.count_dropped(reason),
            }
        }
    }

    /// Rejects a message that is addressed to another node, because anyone could have relayed it.
    fn for_this_node(&self, message: Message) -> Result<Message, DropReason> {
        if message.to.is_none_or(|to| to == self.node) { Ok(message) } else { Err(DropReason::OtherNode) }
    }

    fn read(&mut self, bytes: &[u8]) -> Result<Message, DropReason> {
        let Some(ClusterIdentity { id, tag }) = &self.cluster else { return Err(DropReason::OtherCluster) };
        let Some(keys) = &self.keys else {
            if seal::is_sealed(bytes) {
                return Err(DropReason::WrongKey);
            }
            return self.for_this_node(Message::decode(*tag, bytes)?);
        };
        let (sequence, text) = seal::open(&keys.current(), id, bytes).ok_or(DropReason::WrongKey)?;
        let message = self.for_this_node(Message::decode(*tag, &text)?)?;
        self.replay_filter.check(message.from, sequence, Instant::now())?;
        Ok(message)
    }
}
