//! Rumor mongering: an update spreads quickly, and each node stops forwarding it after a few
//! rounds.
//!
//! In epidemic terms (SIR: susceptible, infective, removed), a node that learns an update is
//! infected. It sends the update to `fanout` others each round, and is removed after its rounds.
//! Rumors reach nearly all nodes within O(log n) rounds, and anti-entropy covers the rest.
//!
//! In a small cluster all nodes are reached quickly, so no node is left to repeat a lost message. A
//! node that runs out of recipients early therefore uses its next round to ask those that have not
//! sent it the same update whether they lack it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_types::NodeId;

use crate::Statement;
use crate::codec::RUMORS_HEADER_BYTES;
use crate::limits::DATAGRAM_BYTES_MAX;

/// The hot rumors of a node: at most one for each node that it knows, because a newer statement replaces an older one.
#[derive(Debug, Clone, Default)]
pub(super) struct Rumors {
    hot: BTreeMap<NodeId, Rumor>,
}

/// A statement that is still being spread.
#[derive(Debug, Clone)]
struct Rumor {
    /// The nodes that certainly have it: its subject, and those that sent it here.
    known_to: BTreeSet<NodeId>,
    /// The nodes to which this node sent it. The messages may have been lost.
    told: BTreeSet<NodeId>,
    rounds_left: usize,
}

impl Rumor {
    /// A rumor is never sent twice to a node, or back to one that has it.
    fn is_for(&self, node: NodeId) -> bool {
        !self.known_to.contains(&node) && !self.told.contains(&node)
    }
}

/// The rumors for one recipient in one round, each identified by its subject, in id order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RumorBatch {
    /// The rumors to send.
    pub(super) news: Vec<NodeId>,
    /// Rumors sent earlier whose receipt is to be confirmed.
    pub(super) asked: Vec<NodeId>,
}

impl Rumors {
    /// Starts a rumor about `subject`. `from` is its sender, or this node for its own statement.
    pub(super) fn begin(&mut self, subject: NodeId, from: NodeId, rounds: usize) {
        let known_to = BTreeSet::from([subject, from]);
        self.hot.insert(subject, Rumor { known_to, told: BTreeSet::new(), rounds_left: rounds });
    }

    /// Records that `node` has the rumor, because it sent the same statement.
    pub(super) fn is_known_to(&mut self, subject: NodeId, node: NodeId) {
        if let Some(rumor) = self.hot.get_mut(&subject) {
            rumor.known_to.insert(node);
        }
    }

    /// Forgets a rumor.
    pub(super) fn end(&mut self, subject: NodeId) {
        self.hot.remove(&subject);
    }

    /// Returns whether there are no hot rumors.
    pub(super) fn is_empty(&self) -> bool {
        self.hot.is_empty()
    }

    /// Runs one round and returns the rumors for each recipient.
    ///
    /// From each start index, a rumor goes to the first node on the ring that should get it. All
    /// rumors use the same start indexes, so many of them share a packet.
    pub(super) fn round<C: Iterator<Item = NodeId>>(
        &mut self,
        starts: &[usize],
        circle_from: impl Fn(usize) -> C,
    ) -> BTreeMap<NodeId, RumorBatch> {
        let mut batches: BTreeMap<NodeId, RumorBatch> = BTreeMap::new();
        self.hot.retain(|subject, rumor| {
            let told_before = rumor.told.len();
            for start in starts {
                let Some(node) = circle_from(*start).find(|node| rumor.is_for(*node)) else { break };
                batches.entry(node).or_default().news.push(*subject);
                rumor.told.insert(node);
            }
            rumor.rounds_left = rumor.rounds_left.saturating_sub(1);
            if told_before < rumor.told.len() {
                return rumor.rounds_left > 0;
            }
            for node in rumor.told.difference(&rumor.known_to) {
                batches.entry(*node).or_default().asked.push(*subject);
            }
            false
        });
        batches
    }
}

/// Divides statements into messages that fit a datagram. One that does not fit alone is a message of its own.
pub(super) fn packets(statements: impl Iterator<Item = Arc<Statement>>) -> Vec<Vec<Arc<Statement>>> {
    let mut packets: Vec<Vec<Arc<Statement>>> = Vec::new();
    let mut room = 0;
    for statement in statements {
        let bytes = statement.encoded_bytes();
        match packets.last_mut() {
            Some(packet) if bytes <= room => packet.push(statement),
            Some(_) | None => {
                packets.push(vec![statement]);
                room = DATAGRAM_BYTES_MAX - RUMORS_HEADER_BYTES;
            }
        }
        room = room.saturating_sub(bytes);
    }
    packets
}

/// Returns the minimum number of rounds in which a rumor reaches `nodes` nodes at a fanout of 1.
pub(super) const fn ceil_log2(nodes: usize) -> usize {
    match nodes {
        0 | 1 => 0,
        _ => (nodes - 1).ilog2() as usize + 1,
    }
}
