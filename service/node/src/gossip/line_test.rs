//! Lines between nodes on one machine: what is taken, and what is counted and dropped.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::NodeId;
use holdfast_core::gossip::{Address, Body, Digest, Message, Stamp};
use holdfast_runtime::keys::Secret;
use tokio::net::UdpSocket;

use crate::gossip::line::{Heard, Line};
use crate::gossip::sockets::Sockets;
use crate::metrics::Metrics;

const ONES: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const TWOS: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";

/// How long a message may take on a loaded machine.
const PATIENCE: Duration = Duration::from_secs(30);

struct End {
    node: NodeId,
    line: Line,
    address: SocketAddr,
    metrics: Arc<Metrics>,
}

impl End {
    fn new(id: u64, generation: u64, keys: Option<&str>) -> Self {
        let node = NodeId::new(id).unwrap();
        let metrics = Arc::new(Metrics::new("n", Arc::default(), Arc::default()));
        let sockets = Sockets::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = sockets.datagrams.local_addr().unwrap();
        let keys = keys.map(|keys| Secret::fixed(keys.parse().unwrap()));
        let mut line = Line::new(node, generation, sockets, keys, Arc::clone(&metrics));
        assert!(line.is_outside());
        line.enter("c".to_owned());
        Self { node, line, address, metrics }
    }

    /// Asks whoever hears it whether the node with this id lives.
    fn probe(&self, subject: u64) -> Message {
        let body = Body::Probe { subject: NodeId::new(subject).unwrap(), asker: self.node };
        Message { from: self.node, to: None, body }
    }

    async fn say(&mut self, to: SocketAddr, message: &Message) {
        // The runtime has to learn first that a new socket takes what is sent.
        self.line.wait_writable().await.unwrap();
        self.line.send_datagram(&Address::Socket(to), message);
    }

    async fn hear(&mut self) -> Heard {
        tokio::time::timeout(PATIENCE, self.line.receive()).await.unwrap()
    }

    /// How many messages were dropped for this reason.
    fn dropped(&self, reason: &str) -> u64 {
        let line = format!("holdfast_gossip_dropped_total{{reason=\"{reason}\"}} ");
        let text = self.metrics.encode();
        text.lines().find_map(|counted| counted.strip_prefix(&line)).unwrap().parse().unwrap()
    }
}

#[tokio::test]
async fn a_node_hears_who_has_one_of_its_keys_and_counts_the_others() {
    let both = format!("{TWOS}\n{ONES}");
    let mut ear = End::new(1, 10, Some(&both));
    let mut friend = End::new(2, 10, Some(ONES));
    for (stranger, dropped) in [(Some("AwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwM="), 1), (None, 2)] {
        let mut stranger = End::new(3, 10, stranger);
        let (unheard, heard) = (stranger.probe(3), friend.probe(2));
        stranger.say(ear.address, &unheard).await;
        friend.say(ear.address, &heard).await;
        assert_eq!(ear.hear().await, (heard, Some(friend.address)));
        assert_eq!(ear.dropped("wrong-key"), dropped);
    }
    // Without keys a node does not hear those that have some.
    let mut open = End::new(4, 10, None);
    let mut other = End::new(5, 10, None);
    let (unheard, heard) = (friend.probe(2), other.probe(5));
    friend.say(open.address, &unheard).await;
    other.say(open.address, &heard).await;
    assert_eq!(open.hear().await, (heard, Some(other.address)));
    assert_eq!(open.dropped("wrong-key"), 1);
}

#[tokio::test]
async fn what_is_played_back_is_not_heard_again() {
    let mut ear = End::new(1, 10, Some(ONES));
    let mut friend = End::new(2, 10, Some(ONES));
    let eavesdropper = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (first, second) = (friend.probe(1), friend.probe(2));
    friend.say(eavesdropper.local_addr().unwrap(), &first).await;
    let mut packet = [0; 2_048];
    let length = eavesdropper.recv(&mut packet).await.unwrap();
    for _ in 0..3 {
        eavesdropper.send_to(&packet[..length], ear.address).await.unwrap();
    }
    friend.say(ear.address, &second).await;
    // The ear cannot tell the first copy from the message itself.
    assert_eq!(ear.hear().await.0, first);
    assert_eq!(ear.hear().await, (second, Some(friend.address)));
    assert_eq!(ear.dropped("replay"), 2);
}

#[tokio::test]
async fn a_long_message_comes_whole_over_a_connection() {
    let mut ear = End::new(1, 10, Some(ONES));
    let mut friend = End::new(2, 10, Some(ONES));
    let stamp = Stamp { generation: 1, version: 1 };
    let known = (1..=1_000).map(|id| (NodeId::new(id).unwrap(), stamp)).collect();
    let message = Message { from: friend.node, to: None, body: Body::Push(Digest::new(known).unwrap()) };
    friend.line.send_stream(&Address::Socket(ear.address), &message);
    assert_eq!(ear.hear().await, (message, None));
}

#[tokio::test]
async fn what_is_for_another_node_is_not_heard_whoever_passes_it_on() {
    for keys in [Some(ONES), None] {
        let mut ear = End::new(1, 10, keys);
        let mut friend = End::new(2, 10, keys);
        let to = |id| Some(NodeId::new(id).unwrap());
        let (other, own) =
            (Message { to: to(3), ..friend.probe(1) }, Message { to: to(1), ..friend.probe(1) });
        friend.say(ear.address, &other).await;
        friend.say(ear.address, &own).await;
        assert_eq!(ear.hear().await, (own, Some(friend.address)));
        assert_eq!(ear.dropped("other-node"), 1);
    }
}

#[tokio::test]
async fn what_is_for_nobody_is_for_this_node_only_when_it_comes_from_a_seed_that_it_asked() {
    let mut ear = End::new(1, 10, Some(ONES));
    let mut seed = End::new(2, 10, Some(ONES));
    let mut other = End::new(3, 10, Some(ONES));
    let question = ear.probe(1);
    // To be answered makes nobody a seed.
    ear.say(other.address, &question).await;
    ear.line.send_datagram(&Address::Name(seed.address.to_string()), &question);
    for (end, to) in [(&mut other, None), (&mut seed, Some(ear.node))] {
        let answer = end.probe(1);
        end.say(ear.address, &answer).await;
        assert_eq!(ear.hear().await, (Message { to, ..answer }, Some(end.address)));
    }
}

#[tokio::test]
async fn a_node_whose_clock_went_back_is_heard_in_the_generation_after_its_past() {
    let mut ear = End::new(1, 10, Some(ONES));
    let mut before = End::new(2, 10, Some(ONES));
    let message = before.probe(1);
    before.say(ear.address, &message).await;
    assert_eq!(ear.hear().await.0, message);

    let mut after = End::new(2, 9, Some(ONES));
    after.say(ear.address, &message).await;
    // An earlier one changes nothing.
    for generation in [11, 8] {
        after.line.enter_generation(generation);
        after.say(ear.address, &message).await;
        assert_eq!(ear.hear().await, (message.clone(), Some(after.address)));
    }
    assert_eq!(ear.dropped("too-old"), 1);
}
