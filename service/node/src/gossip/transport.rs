//! The way to other nodes and from them: names become addresses, messages are sealed, opened and counted, and what cannot be
//! sent is lost without regret.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_core::NodeId;
use holdfast_core::gossip::limits::PACKET_BYTES_MAX;
use holdfast_core::gossip::{Address, ClusterTag, Message};
use holdfast_runtime::keys::{Keys, Secret};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::gossip::DropReason;
use crate::gossip::dns_cache::DnsCache;
use crate::gossip::replay_filter::ReplayFilter;
use crate::gossip::seal::{self, SequenceNumber};
use crate::gossip::sockets::{self, Sockets};
use crate::metrics::Metrics;

/// Long messages that are sent at a time; others are lost.
const OUTGOING_STREAMS_MAX: usize = 8;
/// Questions to seeds whose answers are waited for. A node asks one a round at most, so each has three seconds or more.
const SEED_QUERIES_MAX: usize = 16;
/// Pause after a failed read of the socket, which would fail again at once.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);

/// Another node's message, and where it came from if that is where to answer to.
pub(super) type ReceivedMessage = (Message, Option<SocketAddr>);

/// A node's line to the others of its cluster.
pub(super) struct GossipTransport {
    node: NodeId,
    /// None while the node belongs to no cluster: then it says nothing, and nothing is for it.
    cluster: Option<ClusterIdentity>,
    keys: Option<Secret<Keys>>,
    /// The place of the next message.
    next: SequenceNumber,
    replay_filter: ReplayFilter,
    dns_cache: DnsCache,
    /// Where the last questions to seeds went, the newest first.
    queried_seeds: VecDeque<SocketAddr>,
    datagrams: UdpSocket,
    has_ipv6: bool,
    buffer: Vec<u8>,
    streams: mpsc::Receiver<Vec<u8>>,
    /// What receives them. It ends with this value.
    _receiving: JoinSet<()>,
    sending: JoinSet<()>,
    metrics: Arc<Metrics>,
}

struct ClusterIdentity {
    id: String,
    tag: ClusterTag,
}

impl GossipTransport {
    /// The line of a node whose process has this generation; without keys nothing is sealed.
    pub(super) fn new(
        node: NodeId,
        generation: u64,
        sockets: Sockets,
        keys: Option<Secret<Keys>>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let Sockets { datagrams, streams, has_ipv6 } = sockets;
        // Whoever sends a long message waits until it is taken.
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
            // One byte more than any packet has, to tell one that is too long.
            buffer: vec![0; PACKET_BYTES_MAX + 1],
            streams: arriving,
            _receiving: receiving,
            sending: JoinSet::new(),
            metrics,
        }
    }

    /// Whether the node still has to be told its cluster.
    pub(super) const fn has_no_cluster(&self) -> bool {
        self.cluster.is_none()
    }

    /// Tells the node its cluster.
    pub(super) fn set_cluster(&mut self, id: String) {
        self.cluster = Some(ClusterIdentity { tag: ClusterTag::of(&id), id });
    }

    /// Goes on in this generation, if it is a later one: what is said in it is newer than all that the node said before.
    pub(super) fn advance_generation(&mut self, generation: u64) {
        if self.next.generation < generation {
            self.next = SequenceNumber { generation, number: 1 };
        }
    }

    /// Sends a message in one packet, or loses it.
    pub(super) fn send_datagram(&mut self, to: &Address, message: &Message) {
        let Some((to, bytes)) = self.prepare(to, message) else { return };
        match self.datagrams.try_send_to(&bytes, to) {
            Ok(_) => self.metrics.gossip_sent(message.body.kind()),
            Err(error) => tracing::trace!(%to, %error, "failed to send gossip datagram"),
        }
    }

    /// Sends a message that is too long for a packet, or loses it.
    pub(super) fn send_stream(&mut self, to: &Address, message: &Message) {
        while self.sending.try_join_next().is_some() {}
        if OUTGOING_STREAMS_MAX <= self.sending.len() {
            return;
        }
        let Some((to, bytes)) = self.prepare(to, message) else { return };
        self.sending.spawn(sockets::send_stream(to, bytes));
        self.metrics.gossip_sent(message.body.kind());
    }

    /// Waits until the system takes another packet.
    #[cfg(test)]
    pub(super) async fn wait_writable(&self) -> std::io::Result<()> {
        self.datagrams.writable().await
    }

    /// Where a message goes, and its bytes.
    fn prepare(&mut self, to: &Address, message: &Message) -> Option<(SocketAddr, Vec<u8>)> {
        let ClusterIdentity { id, tag } = self.cluster.as_ref()?;
        let is_for_seed = message.to.is_none() && matches!(to, Address::Name(_));
        let to = match to {
            Address::Socket(address) => *address,
            Address::Name(name) => self.dns_cache.address(name)?,
        };
        let to = match to {
            // A socket for IPv6 knows IPv4 addresses as mapped ones (RFC 4291, 2.5.5.2).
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

    /// Waits for a message that another node of the cluster really said. What else comes is counted.
    pub(super) async fn receive(&mut self) -> ReceivedMessage {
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
            let is_too_long = from.is_some() && PACKET_BYTES_MAX < bytes.len();
            let read = if is_too_long { Err(DropReason::Malformed) } else { self.read(&bytes) };
            match read {
                Ok(mut message) => {
                    // A seed cannot tell whether a question was passed on, and answers nobody in particular. But this node chose
                    // that address itself: who speaks from there is there. Else nodes that all moved would never meet.
                    if from.is_some_and(|from| self.queried_seeds.contains(&from)) {
                        message.to = Some(self.node);
                    }
                    self.metrics.gossip_received(message.body.kind());
                    return (message, from);
                }
                Err(dropped) => self.metrics.gossip_dropped(dropped),
            }
        }
    }

    /// What is for another node may have been passed on by anybody.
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
