//! Tests over loopback of which messages the transport accepts, and which it drops and counts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::NodeId;
use holdfast_core::gossip::{Address, Body, Digest, Kind, Message, Stamp};
use holdfast_runtime::keys::Secret;
use tokio::net::UdpSocket;

use crate::counters::GossipCounters;
use crate::drop_reason::DropReason;
use crate::sockets::Sockets;
use crate::transport::{GossipTransport, ReceivedMessage};

const ONES: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const TWOS: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";

/// Time limit for one message, generous for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(30);

struct GossipEndpoint {
    node: NodeId,
    transport: GossipTransport,
    address: SocketAddr,
    counters: Arc<GossipCounters>,
}

impl GossipEndpoint {
    fn new(id: u64, generation: u64, keys: Option<&str>) -> Self {
        let node = NodeId::new(id).unwrap();
        let counters = Arc::new(GossipCounters::default());
        let sockets = Sockets::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = sockets.datagrams.local_addr().unwrap();
        let keys = keys.map(|keys| Secret::fixed(keys.parse().unwrap()));
        let mut transport = GossipTransport::new(node, generation, sockets, keys, Arc::clone(&counters));
        assert!(transport.has_no_cluster());
        transport.set_cluster("c".to_owned());
        Self { node, transport, address, counters }
    }

    /// Returns an unaddressed probe of the node `subject`.
    fn probe(&self, subject: u64) -> Message {
        let body = Body::Probe { subject: NodeId::new(subject).unwrap(), asker: self.node };
        Message { from: self.node, to: None, body }
    }

    async fn send(&mut self, to: SocketAddr, message: &Message) {
        // `try_send_to` fails until the runtime has seen that a new socket is writable.
        self.transport.wait_writable().await.unwrap();
        self.transport.send_datagram(&Address::Socket(to), message);
    }

    async fn receive(&mut self) -> ReceivedMessage {
        tokio::time::timeout(TIMEOUT, self.transport.receive()).await.unwrap()
    }
}

#[tokio::test]
async fn messages_without_a_shared_key_are_dropped_and_counted() {
    let both = format!("{TWOS}\n{ONES}");
    let mut receiver = GossipEndpoint::new(1, 10, Some(&both));
    let mut sender = GossipEndpoint::new(2, 10, Some(ONES));
    for (outsider, dropped) in [(Some("AwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwM="), 1), (None, 2)] {
        let mut outsider = GossipEndpoint::new(3, 10, outsider);
        let rejected = outsider.probe(3);
        let accepted = sender.probe(2);
        outsider.send(receiver.address, &rejected).await;
        sender.send(receiver.address, &accepted).await;
        assert_eq!(receiver.receive().await, (accepted, Some(sender.address)));
        assert_eq!(receiver.counters.dropped(DropReason::WrongKey), dropped);
    }
    // A node without keys drops encrypted messages.
    let mut open = GossipEndpoint::new(4, 10, None);
    let mut other = GossipEndpoint::new(5, 10, None);
    let rejected = sender.probe(2);
    let accepted = other.probe(5);
    sender.send(open.address, &rejected).await;
    other.send(open.address, &accepted).await;
    assert_eq!(open.receive().await, (accepted, Some(other.address)));
    assert_eq!(open.counters.dropped(DropReason::WrongKey), 1);
}

#[tokio::test]
async fn replayed_messages_are_dropped() {
    let mut receiver = GossipEndpoint::new(1, 10, Some(ONES));
    let mut sender = GossipEndpoint::new(2, 10, Some(ONES));
    let eavesdropper = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let first = sender.probe(1);
    let second = sender.probe(2);
    sender.send(eavesdropper.local_addr().unwrap(), &first).await;
    let mut packet = [0; 2_048];
    let length = eavesdropper.recv(&mut packet).await.unwrap();
    for _ in 0..3 {
        eavesdropper.send_to(&packet[..length], receiver.address).await.unwrap();
    }
    sender.send(receiver.address, &second).await;
    // The receiver cannot distinguish the first copy from the original.
    assert_eq!(receiver.receive().await.0, first);
    assert_eq!(receiver.receive().await, (second, Some(sender.address)));
    assert_eq!(receiver.counters.dropped(DropReason::Replay), 2);
}

#[tokio::test]
async fn a_large_message_is_delivered_over_tcp() {
    let mut receiver = GossipEndpoint::new(1, 10, Some(ONES));
    let mut sender = GossipEndpoint::new(2, 10, Some(ONES));
    let stamp = Stamp { generation: 1, version: 1 };
    let known = (1..=1_000).map(|id| (NodeId::new(id).unwrap(), stamp)).collect();
    let message = Message { from: sender.node, to: None, body: Body::Push(Digest::new(known).unwrap()) };
    sender.transport.send_stream(&Address::Socket(receiver.address), &message);
    assert_eq!(receiver.receive().await, (message, None));
    for kind in Kind::ALL {
        let count = u64::from(kind == Kind::Push);
        assert_eq!(
            (sender.counters.sent(kind), receiver.counters.received(kind)),
            (count, count),
            "{kind:?}"
        );
    }
}

#[tokio::test]
async fn messages_for_another_node_are_dropped() {
    for keys in [Some(ONES), None] {
        let mut receiver = GossipEndpoint::new(1, 10, keys);
        let mut sender = GossipEndpoint::new(2, 10, keys);
        let to = |id| Some(NodeId::new(id).unwrap());
        let other = Message { to: to(3), ..sender.probe(1) };
        let own = Message { to: to(1), ..sender.probe(1) };
        sender.send(receiver.address, &other).await;
        sender.send(receiver.address, &own).await;
        assert_eq!(receiver.receive().await, (own, Some(sender.address)));
        assert_eq!(receiver.counters.dropped(DropReason::OtherNode), 1);
    }
}

#[tokio::test]
async fn an_unaddressed_message_counts_as_addressed_only_if_it_comes_from_a_queried_seed() {
    let mut receiver = GossipEndpoint::new(1, 10, Some(ONES));
    let mut seed = GossipEndpoint::new(2, 10, Some(ONES));
    let mut other = GossipEndpoint::new(3, 10, Some(ONES));
    let query = receiver.probe(1);
    // A message to a socket address is a reply, and does not make its recipient a seed.
    receiver.send(other.address, &query).await;
    receiver.transport.send_datagram(&Address::Name(seed.address.to_string()), &query);
    for (endpoint, to) in [(&mut other, None), (&mut seed, Some(receiver.node))] {
        let response = endpoint.probe(1);
        endpoint.send(receiver.address, &response).await;
        assert_eq!(receiver.receive().await, (Message { to, ..response }, Some(endpoint.address)));
    }
}

#[tokio::test]
async fn a_node_whose_clock_went_back_is_accepted_after_it_advances_its_generation() {
    let mut receiver = GossipEndpoint::new(1, 10, Some(ONES));
    let mut before = GossipEndpoint::new(2, 10, Some(ONES));
    let message = before.probe(1);
    before.send(receiver.address, &message).await;
    assert_eq!(receiver.receive().await.0, message);

    let mut after = GossipEndpoint::new(2, 9, Some(ONES));
    after.send(receiver.address, &message).await;
    // A lower generation is ignored.
    for generation in [11, 8] {
        after.transport.advance_generation(generation);
        after.send(receiver.address, &message).await;
        assert_eq!(receiver.receive().await, (message.clone(), Some(after.address)));
    }
    assert_eq!(receiver.counters.dropped(DropReason::TooOld), 1);
}
