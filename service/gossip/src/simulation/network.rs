//! A simulated network with loss, latency and partitions, and the hosts on it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;

use holdfast_types::{NodeId, Random, Term};

use crate::{
    Address, Body, Digest, Gossip, Message, Output, ROUND_MS, Record, Role, Settings, Statement, Status,
};

/// The highest one-way latency in milliseconds, as between the zones of one region.
const LATENCY_MS_MAX: u64 = 10;
/// A stream takes this many one-way trips, because of the TCP handshake.
const STREAM_TRIPS: u64 = 3;
/// A lost packet of a stream is retransmitted after this delay (RFC 6298, with the timer that Linux
/// uses).
const RETRANSMISSION_MS: u64 = 200;
/// The gossip port of every host.
const PORT: u16 = 7702;
/// The first host's address, 10.0.0.0.
const FIRST_ADDRESS: u32 = 0x0a00_0000;

/// Simulated hosts, each with one node. A host is named by its number.
#[derive(Debug)]
pub struct Network {
    hosts: Vec<SimulatedHost>,
    /// The blocked directed links, as (from, to).
    cuts: BTreeSet<(usize, usize)>,
    settings: Settings,
    loss_percent: u64,
    random: Random,
    now_ms: u64,
    /// The scheduled events, by time and then by a sequence number.
    schedule: BTreeMap<(u64, u64), ScheduledEvent>,
    planned: u64,
}

#[derive(Debug)]
struct SimulatedHost {
    gossip: Gossip,
    is_up: bool,
    /// Number of restarts. Rounds scheduled by an earlier process are ignored.
    incarnation: u64,
}

#[derive(Debug)]
enum ScheduledEvent {
    Round { host: usize, incarnation: u64 },
    Arrival { from: usize, to: usize, message: Message, path: MessagePath },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MessagePath {
    Datagram,
    Stream,
}

/// An event that an observer of the network sees.
#[derive(Debug)]
pub enum Happening<'a> {
    /// A message left its sender, whether or not it will arrive.
    Sent {
        /// The sender.
        from: usize,
        /// The recipient.
        to: usize,
        message: &'a Message,
    },
    /// A message reached a running node.
    Arrived {
        /// The sender.
        from: usize,
        /// The recipient.
        to: usize,
        message: &'a Message,
    },
    /// A node's view of another node's status changed.
    Judged {
        /// The observing host.
        observer: usize,
        /// The observed host.
        subject: usize,
        status: Status,
    },
}

impl Network {
    /// Hosts whose nodes know only the first one's address.
    #[must_use]
    pub fn strangers(nodes: usize, settings: Settings, loss_percent: u64, seed: u64) -> Self {
        let random = Random::new(seed);
        let mut network = Self {
            hosts: Vec::new(),
            cuts: BTreeSet::new(),
            settings,
            loss_percent,
            random,
            now_ms: 0,
            schedule: BTreeMap::new(),
            planned: 0,
        };
        for host in 0..nodes {
            let gossip = network.new_node(host);
            network.hosts.push(SimulatedHost { gossip, is_up: true, incarnation: 0 });
            network.plan_first_round(host);
        }
        network
    }

    /// Hosts whose nodes know all others.
    #[must_use]
    pub fn acquainted(nodes: usize, settings: Settings, loss_percent: u64, seed: u64) -> Self {
        let mut network = Self::strangers(nodes, settings, loss_percent, seed);
        let known = (0..nodes).filter_map(|host| network.hosts[host].gossip.table.get(node(host)).cloned());
        let statements: Vec<Arc<Statement>> = known.collect();
        for (host, its) in network.hosts.iter_mut().enumerate() {
            let body = Body::Delta { statements: statements.clone(), wanted: Digest::default() };
            let from = node((host + 1) % nodes);
            // The node learns of all others, and has nothing to send.
            let _ = its.gossip.handle_stream(Message { from, to: Some(node(host)), body }, 0);
            its.gossip.set_seeds([]);
        }
        network
    }

    fn new_node(&mut self, host: usize) -> Gossip {
        let random = Random::new(self.random.next_u64());
        // A generation must be above 0, also at time 0.
        let generation = self.now_ms + 1;
        let record = record(host, Term(0));
        let mut gossip = Gossip::new(node(host), generation, record, self.settings, random, self.now_ms);
        gossip.set_seeds([address(0).to_string()]);
        gossip
    }

    /// The rounds of different hosts do not begin at the same time.
    fn plan_first_round(&mut self, host: usize) {
        let incarnation = self.hosts[host].incarnation;
        let delay_ms = self.random.below(ROUND_MS);
        self.plan(delay_ms, ScheduledEvent::Round { host, incarnation });
    }

    fn plan(&mut self, delay_ms: u64, event: ScheduledEvent) {
        self.planned += 1;
        self.schedule.insert((self.now_ms + delay_ms, self.planned), event);
    }

    /// Lets time pass.
    pub fn run(&mut self, ms: u64, observe: &mut impl FnMut(&Happening<'_>)) {
        let end_ms = self.now_ms + ms;
        while let Some(next) = self.schedule.first_entry() {
            let at_ms = next.key().0;
            if end_ms < at_ms {
                break;
            }
            let event = next.remove();
            self.now_ms = at_ms;
            self.happen(event, observe);
        }
        self.now_ms = end_ms;
    }

    fn happen(&mut self, event: ScheduledEvent, observe: &mut impl FnMut(&Happening<'_>)) {
        match event {
            ScheduledEvent::Round { host, incarnation } => {
                if self.hosts[host].is_up && self.hosts[host].incarnation == incarnation {
                    let outputs = self.hosts[host].gossip.tick(self.now_ms);
                    self.act(host, outputs, observe);
                    self.plan(ROUND_MS, ScheduledEvent::Round { host, incarnation });
                }
            }
            ScheduledEvent::Arrival { from, to, message, path } => {
                if self.hosts[to].is_up && !self.cuts.contains(&(from, to)) {
                    observe(&Happening::Arrived { from, to, message: &message });
                    let gossip = &mut self.hosts[to].gossip;
                    let outputs = match path {
                        MessagePath::Datagram => gossip.handle(message, address(from), self.now_ms),
                        MessagePath::Stream => gossip.handle_stream(message, self.now_ms),
                    };
                    self.act(to, outputs, observe);
                }
            }
        }
    }

    fn act(&mut self, host: usize, outputs: Vec<Output>, observe: &mut impl FnMut(&Happening<'_>)) {
        for output in outputs {
            let (to, message, path) = match output {
                Output::Datagram { to, message } => (to, message, MessagePath::Datagram),
                Output::Stream { to, message } => (to, message, MessagePath::Stream),
                Output::Status { node, status } => {
                    observe(&Happening::Judged { observer: host, subject: host_of(node), status });
                    continue;
                }
            };
            let to = host_at(&to);
            observe(&Happening::Sent { from: host, to, message: &message });
            if let Some(delay_ms) = self.delay_ms(path) {
                self.plan(delay_ms, ScheduledEvent::Arrival { from: host, to, message, path });
            }
        }
    }

    /// Returns the latency of a message, or `None` if it is lost.
    fn delay_ms(&mut self, path: MessagePath) -> Option<u64> {
        let latency_ms = 1 + self.random.below(LATENCY_MS_MAX);
        match path {
            MessagePath::Datagram => (!self.random.percent(self.loss_percent)).then_some(latency_ms),
            MessagePath::Stream => {
                let mut delay_ms = STREAM_TRIPS * latency_ms;
                while self.random.percent(self.loss_percent) {
                    delay_ms += RETRANSMISSION_MS;
                }
                Some(delay_ms)
            }
        }
    }

    /// Moves a node to a new term, which is an update for all others.
    pub fn enter_term(&mut self, host: usize, term: Term, observe: &mut impl FnMut(&Happening<'_>)) {
        let outputs = self.hosts[host].gossip.publish(record(host, term));
        self.act(host, outputs, observe);
    }

    /// Stops a host abruptly.
    pub fn stop(&mut self, host: usize) {
        self.hosts[host].is_up = false;
    }

    /// Starts a stopped host again. Its node remembers nothing.
    pub fn start(&mut self, host: usize) {
        let gossip = self.new_node(host);
        let incarnation = self.hosts[host].incarnation + 1;
        self.hosts[host] = SimulatedHost { gossip, is_up: true, incarnation };
        self.plan_first_round(host);
    }

    /// Blocks the directed links for which `is_cut(from, to)` holds.
    pub fn cut(&mut self, is_cut: impl Fn(usize, usize) -> bool) {
        let ways = self.hosts().flat_map(|from| self.hosts().map(move |to| (from, to)));
        self.cuts = ways.filter(|(from, to)| is_cut(*from, *to)).collect();
    }

    /// Unblocks all links.
    pub fn heal(&mut self) {
        self.cuts.clear();
    }

    /// The numbers of all hosts.
    #[must_use]
    pub fn hosts(&self) -> Range<usize> {
        0..self.hosts.len()
    }

    /// The time that has passed.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// A random host.
    pub fn any_host(&mut self) -> usize {
        self.random.index(self.hosts.len())
    }

    /// The node of a host.
    #[must_use]
    pub fn gossip(&self, host: usize) -> &Gossip {
        &self.hosts[host].gossip
    }

    /// Returns whether all other running hosts see `subject` with this status.
    #[must_use]
    pub fn all_say(&self, subject: usize, status: Status) -> bool {
        let mut observers = self.hosts.iter().enumerate().filter(|(host, its)| its.is_up && *host != subject);
        observers.all(|(_, its)| its.gossip.health.status(node(subject)) == Some(status))
    }

    /// Returns whether all nodes consider all others alive.
    #[must_use]
    pub fn all_are_alive(&self) -> bool {
        self.hosts().all(|host| self.all_say(host, Status::Alive))
    }
}

/// The node of a host.
#[must_use]
pub fn node(host: usize) -> NodeId {
    NodeId::new(host as u64 + 1).expect("there are few hosts")
}

fn host_of(node: NodeId) -> usize {
    usize::try_from(node.as_u64() - 1).expect("there are few hosts")
}

fn address(host: usize) -> SocketAddr {
    let number = u32::try_from(host).expect("there are few hosts");
    SocketAddr::new(IpAddr::V4(Ipv4Addr::from(FIRST_ADDRESS + number)), PORT)
}

fn host_at(address: &Address) -> usize {
    let socket = match address {
        Address::Socket(socket) => *socket,
        Address::Name(name) => name.parse().expect("all names are addresses"),
    };
    match socket.ip() {
        IpAddr::V4(ip) => (u32::from(ip) - FIRST_ADDRESS) as usize,
        IpAddr::V6(_) => unreachable!("no host has such an address"),
    }
}

fn record(host: usize, term: Term) -> Record {
    Record {
        name: format!("n{host}"),
        api: String::new(),
        peer: String::new(),
        gossip: address(host).to_string(),
        role: Role::Follower,
        term,
        applied_index: 0,
        lag: 0,
        fsync_p99_us: None,
        disk_free_bytes: None,
        quorum_ack_ms: None,
        software: String::new(),
        leaving: false,
    }
}
