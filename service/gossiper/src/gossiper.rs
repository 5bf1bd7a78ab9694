//! The task that drives the gossip protocol: it supplies the time and the node's state, and
//! executes the protocol's outputs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_config::NodeConfig;
use holdfast_core::gossip::{Address, Gossip, Message, Output, ROUND_MS, Settings, Status};
use holdfast_core::{NodeId, Random};
use holdfast_peer::address_book::{AddressBook, AddressSource};
use holdfast_raft::Handle;
use holdfast_runtime::drain::Drain;
use holdfast_runtime::keys::{KeyRing, Secret};
use holdfast_storage::data_dir::DataDir;
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::counters::GossipCounters;
use crate::gossip_snapshot::{self, GossipSnapshot};
use crate::own_record::OwnRecord;
use crate::sockets::Sockets;
use crate::transport::{GossipTransport, ReceivedMessage};

/// The dependencies of the gossip task.
pub struct GossiperParts {
    /// The keys that encrypt and authenticate messages.
    pub keys: Option<Secret<KeyRing>>,
    /// The source of the membership and of this node's Raft status.
    pub raft: Handle,
    /// The source of the node's identity and free disk space.
    pub data: Arc<DataDir>,
    /// The shutdown stage, which the node's record reports.
    pub drain: Drain,
    /// The message counters.
    pub counters: Arc<GossipCounters>,
    /// The addresses at which the other nodes were last seen; gossip reads them and adds its own.
    pub address_book: watch::Sender<AddressBook>,
}

type Connect = Box<dyn FnOnce(Option<Sockets>) -> Option<GossipTransport> + Send>;

/// The gossip task of a node.
pub struct Gossiper {
    gossip: Gossip,
    /// Makes the transport, once the node is a member.
    connect: Option<Connect>,
    transport: Option<GossipTransport>,
    own: OwnRecord,
    raft: Handle,
    data: Arc<DataDir>,
    seeds: Vec<String>,
    started: Instant,
    gossip_snapshot: watch::Sender<Arc<GossipSnapshot>>,
    address_book: watch::Sender<AddressBook>,
}

impl Gossiper {
    /// Creates the task and a receiver of its view. Until it has sockets, the view has only this node.
    pub fn new(config: &NodeConfig, parts: GossiperParts) -> (Self, watch::Receiver<Arc<GossipSnapshot>>) {
        let GossiperParts { keys, raft, data, drain, counters, address_book } = parts;
        let node = data.identity().node_id;
        // The generation must exceed that of every earlier process of this node. If the clock went
        // back, the protocol raises it once other nodes report the earlier one.
        let generation = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default().max(1);
        let address = config.gossip_addr;
        let connect = Box::new(move |sockets: Option<Sockets>| {
            if sockets.is_none() {
                tracing::warn!(
                    %address,
                    "gossip is disabled: a non-loopback gossip address requires a key; set the same \
                     --gossip-key-file on all nodes to enable health monitoring by gossip"
                );
            }
            sockets.map(|sockets| GossipTransport::new(node, generation, sockets, keys, counters))
        });
        let mut own = OwnRecord::new(config, raft.clone(), Arc::clone(&data), drain);
        let random = Random::new(rand::random());
        let gossip = Gossip::new(node, generation, own.now(), Settings::default(), random, 0);
        let (gossip_snapshot, snapshots) = watch::channel(Arc::new(GossipSnapshot::of(&gossip, 0)));
        let seeds = config.gossip_seeds.clone();
        let started = Instant::now();
        (
            Self {
                gossip,
                connect: Some(connect),
                transport: None,
                own,
                raft,
                data,
                seeds,
                started,
                gossip_snapshot,
                address_book,
            },
            snapshots,
        )
    }

    /// Runs for the life of the node.
    pub async fn run(mut self, mut sockets: tokio::sync::oneshot::Receiver<Option<Sockets>>) {
        let period = Duration::from_millis(ROUND_MS);
        let mut rounds = tokio::time::interval_at(holdfast_runtime::scheduling::next_tick(period), period);
        self.round();
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = rounds.tick() => self.round(),
                bound = &mut sockets, if self.connect.is_some() => {
                    self.transport = self.connect.take().and_then(|connect| connect(bound.ok()?));
                    self.round();
                }
                (message, from) = receive(&mut self.transport) => {
                    let now_ms = self.now_ms();
                    let outputs = match from {
                        Some(from) => self.gossip.handle(message, from, now_ms),
                        None => self.gossip.handle_stream(message, now_ms),
                    };
                    self.execute(outputs);
                }
            }
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn round(&mut self) {
        let now_ms = self.now_ms();
        self.sync_membership(now_ms);
        let record = self.own.now();
        // A changed record is sent immediately. Published before the tick, it would be sent twice
        // at the same moment, and both copies would likely be lost together.
        let mut outputs = self.gossip.tick(now_ms);
        outputs.extend(self.gossip.publish(record));
        self.execute(outputs);
        self.gossip_snapshot.send_replace(Arc::new(GossipSnapshot::of(&self.gossip, now_ms)));
        for (node, at) in self.gossip.heard_at() {
            self.address_book.send_if_modified(|known| known.note(node, AddressSource::Gossip, at));
        }
    }

    /// Passes the membership to the protocol. Members serve as seeds, so gossip recovers even when
    /// all records were forgotten. Removed nodes are ignored permanently.
    fn sync_membership(&mut self, now_ms: u64) {
        let is_removed = self.raft.is_removed();
        if is_removed {
            self.transport = None;
        }
        if let Some(transport) = self.transport.as_mut().filter(|transport| transport.has_no_cluster())
            && let Some(cluster_id) = self.data.cluster_id()
        {
            transport.set_cluster(cluster_id);
        }
        let status = self.raft.status();
        let members = &status.membership.members;
        let others = members.iter().filter(|(node, _)| **node != status.node);
        let addresses = others.map(|(node, member)| self.locate(*node, &member.gossip));
        let addresses: Vec<String> = addresses.collect();
        self.gossip.set_seeds(self.seeds.iter().cloned().chain(addresses));

        let is_gone = |node: &NodeId| {
            let was_removed = || self.raft.read(|view| view.is_removed(*node)).unwrap_or(false);
            is_removed || (!members.contains_key(node) && was_removed())
        };
        let gone: Vec<NodeId> =
            self.gossip.view(now_ms).iter().map(|health| health.node).filter(is_gone).collect();
        for node in gone {
            self.gossip.remove(node);
        }
    }

    fn execute(&mut self, outputs: Vec<Output>) {
        if let Some(transport) = &mut self.transport {
            transport.advance_generation(self.gossip.generation());
        }
        for output in outputs {
            match output {
                Output::Datagram { to, message } => {
                    let to = self.route(to, &message);
                    if let Some(transport) = &mut self.transport {
                        transport.send_datagram(&to, &message);
                    }
                }
                Output::Stream { to, message } => {
                    let to = self.route(to, &message);
                    if let Some(transport) = &mut self.transport {
                        transport.send_stream(&to, &message);
                    }
                }
                Output::Status { node, status } => self.log_status(node, status),
            }
        }
    }

    /// Replaces the DNS name of a message's recipient by the address at which that node was last seen.
    fn route(&self, to: Address, message: &Message) -> Address {
        match (&to, message.to) {
            (Address::Name(name), Some(node)) => Address::Name(self.locate(node, name)),
            (Address::Name(_), None) | (Address::Socket(_), _) => to,
        }
    }

    fn locate(&self, node: NodeId, address: &str) -> String {
        self.address_book.borrow().find(node, address).map_or_else(|| address.to_owned(), |at| at.to_string())
    }

    fn log_status(&self, node: NodeId, status: Status) {
        let name = self.gossip.record(node).map_or("?", |record| &record.name);
        tracing::info!(
            %node,
            %name,
            status = gossip_snapshot::status(status).as_str(),
            "gossip status of a node changed"
        );
    }
}

/// Waits for the next message from another node. Never returns without a transport.
async fn receive(transport: &mut Option<GossipTransport>) -> ReceivedMessage {
    match transport {
        Some(transport) => transport.receive().await,
        None => std::future::pending().await,
    }
}
