//! The parts of a running node that front ends work with.

use std::sync::Arc;

use holdfast_core::NodeId;
use holdfast_peer::address_book::AddressBook;
use holdfast_raft::Handle;
use holdfast_runtime::drain::Drain;
use holdfast_storage::data_dir::DataDir;
use tokio::sync::watch::Receiver;

use crate::auth::Policy;
use crate::config::NodeConfig;
use crate::gossip::GossipSnapshot;
use crate::leases::Leases;
use crate::metrics::Metrics;
use crate::waits::Waits;
use crate::watch::Feed;

/// One node.
pub struct Service {
    /// This node.
    pub node_id: NodeId,
    /// Its settings.
    pub config: NodeConfig,
    /// Its data directory, for the identities in it.
    pub data: Arc<DataDir>,
    /// The consensus.
    pub raft: Handle,
    /// The leader's deadlines.
    pub leases: Leases,
    /// Who waits for claims here.
    pub waits: Waits,
    /// What streams of events are fed from.
    pub feed: Feed,
    /// The way out.
    pub drain: Drain,
    /// Who may do what.
    pub policy: Policy,
    /// What is counted.
    pub metrics: Arc<Metrics>,
    /// What gossip knows of all nodes.
    pub gossip_snapshot: Receiver<Arc<GossipSnapshot>>,
    /// Where gossip last heard them.
    pub address_book: Receiver<AddressBook>,
    /// How peers reach this node's cluster.
    pub peers: holdfast_peer::PeerPool,
}

impl Service {
    /// What gossip knows at this moment.
    pub fn gossip_snapshot(&self) -> Arc<GossipSnapshot> {
        Arc::clone(&self.gossip_snapshot.borrow())
    }
}
