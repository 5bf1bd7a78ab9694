//! The health view that a node reports to administrators and programs.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdfast_types::{LeaderId, NodeId};

use crate::{Gossip, Record, Status, leader};

/// One node as another one sees it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct NodeHealth<'a> {
    pub node: NodeId,
    /// Its status on this node.
    pub status: Status,
    /// The suspicion level, from 0 to 100.
    pub phi: f64,
    /// Number of nodes that consider it dead, including this one. Only nodes that are alive here
    /// count.
    pub dead_by: usize,
    /// Number of those nodes that do not. A node does not count for itself.
    pub alive_by: usize,
    /// Milliseconds since its status last changed.
    pub since_ms: u64,
    /// Its newest record.
    pub record: &'a Record,
}

impl Gossip {
    /// Every node that is known, this one included, in the order of their ids.
    #[must_use]
    pub fn view(&self, now_ms: u64) -> Vec<NodeHealth<'_>> {
        let observers: Vec<NodeId> = self.alive().collect();
        let dead_by = self.counted_dead(&observers);
        let nodes = self.table.iter().map(|statement| {
            let node = statement.node;
            let status = self.status(node);
            let (phi, since_ms) = self.health.suspicion(node, now_ms).unwrap_or((0.0, self.started_ms));
            let dead_by = dead_by.get(&node).copied().unwrap_or(0);
            let others = observers.len() - usize::from(status == Status::Alive);
            NodeHealth {
                node,
                status,
                phi,
                dead_by,
                alive_by: others.saturating_sub(dead_by),
                since_ms: now_ms.saturating_sub(since_ms),
                record: &statement.record,
            }
        });
        nodes.collect()
    }

    /// Returns the newest record of a node, if it is known.
    #[must_use]
    pub fn record(&self, node: NodeId) -> Option<&Record> {
        self.table.get(node).map(|statement| &statement.record)
    }

    /// Returns the source address of each node's last datagram to this one. Omits dead nodes and
    /// those that never sent one.
    pub fn heard_at(&self) -> impl Iterator<Item = (NodeId, SocketAddr)> {
        let living = self.health.reachable_from(0);
        living.filter_map(|node| Some((node, self.health.heard_at(node)?)))
    }

    /// Returns the leader according to the nodes that are not considered dead. It is only a hint.
    #[must_use]
    pub fn leader(&self) -> Option<LeaderId> {
        let heard = self.table.iter().filter(|statement| self.status(statement.node) != Status::Dead);
        leader(heard.map(|statement| (statement.node, &statement.record)))
    }

    /// A node is alive to itself.
    fn status(&self, node: NodeId) -> Status {
        self.health.status(node).unwrap_or(Status::Alive)
    }

    fn alive(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.table.iter().map(|statement| statement.node);
        nodes.filter(|node| self.status(*node) == Status::Alive)
    }

    /// Counts for each node how many of `observers` consider it dead.
    fn counted_dead(&self, observers: &[NodeId]) -> BTreeMap<NodeId, usize> {
        let mut counted = BTreeMap::new();
        // For this node, use its current view instead of its last statement.
        let told =
            observers.iter().filter(|node| **node != self.node).filter_map(|node| self.table.get(*node));
        let named = told.flat_map(|statement| statement.dead.iter().copied());
        for node in named.chain(self.health.dead()) {
            *counted.entry(node).or_insert(0) += 1;
        }
        counted
    }
}
