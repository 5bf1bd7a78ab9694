//! Tracks each other node as alive, suspect or dead.
//!
//! ```text
//!                φ ≥ 8, unless it announced that it is leaving
//!            ┌──────────────────────────▶ suspect ──┐ three failed probes, direct and indirect
//!          alive ◀── any sign of life ────────┘     ▼
//!            ▲                                     dead ──▶ forgotten after a day
//!            └── a direct message, a restart, or two newer statements (one alone may have been delayed)
//! ```
//!
//! A direct message from a node ends any suspicion. A newer statement relayed by others counts as
//! its heartbeat, so a node that only some can reach is alive for all.

use std::net::SocketAddr;

use crate::NodeId;
use crate::gossip::failure_detector::FailureDetector;
use crate::gossip::limits::{DEAD_MS_MAX, PROBED_PER_ROUND_MAX};

/// Interval between probes of a suspect, which is also the timeout of a probe.
const PROBE_MS: u64 = 500;
/// Number of failed probes after which a suspect is dead.
const PROBES_MAX: u32 = 3;
/// Newer statements that bring a dead node back.
const BEATS_TO_REVIVE: u32 = 2;

/// The health of a node, as another node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Status {
    /// Its heartbeats arrive.
    Alive,
    /// It has been silent for unusually long, and is being probed.
    Suspect,
    /// It does not respond to probes, and no other node relays its heartbeats.
    Dead,
}

/// This node's view of the health of all others.
#[derive(Debug, Clone, Default)]
pub(super) struct Health {
    /// The other nodes, sorted by id. They form a ring in this order.
    nodes: Vec<NodeId>,
    /// The state of each node, at the same index.
    peers: Vec<Peer>,
}

/// Another node.
#[derive(Debug, Clone)]
struct Peer {
    detector: FailureDetector,
    standing: Standing,
    since_ms: u64,
    heard_at: Option<SocketAddr>,
}

#[derive(Debug, Clone, Copy)]
enum Standing {
    Alive,
    Suspect {
        /// Number of probes sent.
        probes: u32,
        /// The time of the next probe, or of the timeout of the last.
        due_ms: u64,
    },
    Dead {
        /// Newer statements since then.
        beats: u32,
    },
}

/// The result of checking one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    /// Its status changed.
    Changed(Status),
    /// It must be probed.
    Doubted,
    /// It has been dead for so long that it must be forgotten.
    Expired,
}

impl Health {
    /// Adds a newly seen node as alive. The heartbeat interval grows with the number of nodes, so
    /// it is raised for all.
    pub(super) fn meet(&mut self, node: NodeId, now_ms: u64, heartbeat_ms: u64) {
        for peer in &mut self.peers {
            peer.detector.expect(heartbeat_ms);
        }
        let detector = FailureDetector::new(now_ms, heartbeat_ms);
        let peer = Peer { detector, standing: Standing::Alive, since_ms: now_ms, heard_at: None };
        match self.place(node) {
            Ok(place) => self.peers[place] = peer,
            Err(place) => {
                self.nodes.insert(place, node);
                self.peers.insert(place, peer);
            }
        }
    }

    fn place(&self, node: NodeId) -> Result<usize, usize> {
        self.nodes.binary_search(&node)
    }

    fn get(&self, node: NodeId) -> Option<&Peer> {
        self.peers.get(self.place(node).ok()?)
    }

    fn get_mut(&mut self, node: NodeId) -> Option<&mut Peer> {
        let place = self.place(node).ok()?;
        self.peers.get_mut(place)
    }

    /// Records a newer statement of a node. Like the next two methods, returns the new status if it
    /// changed.
    pub(super) fn beat(&mut self, node: NodeId, now_ms: u64) -> Option<Status> {
        let peer = self.get_mut(node)?;
        peer.detector.beat(now_ms);
        match peer.standing {
            Standing::Alive => None,
            Standing::Dead { beats } if beats + 1 < BEATS_TO_REVIVE => {
                peer.standing = Standing::Dead { beats: beats + 1 };
                None
            }
            Standing::Suspect { .. } | Standing::Dead { .. } => Some(peer.stand(Standing::Alive, now_ms)),
        }
    }

    /// Records a restart of a node, and discards its heartbeat statistics.
    pub(super) fn restart(&mut self, node: NodeId, now_ms: u64, heartbeat_ms: u64) -> Option<Status> {
        let peer = self.get_mut(node)?;
        peer.detector = FailureDetector::new(now_ms, heartbeat_ms);
        peer.revive(now_ms)
    }

    /// Records a direct message from a node, with its source address if it was a datagram.
    pub(super) fn hear(&mut self, node: NodeId, at: Option<SocketAddr>, now_ms: u64) -> Option<Status> {
        let peer = self.get_mut(node)?;
        peer.heard_at = at.or(peer.heard_at);
        match peer.standing {
            Standing::Alive => None,
            Standing::Suspect { .. } | Standing::Dead { .. } => {
                peer.detector.beat(now_ms);
                peer.revive(now_ms)
            }
        }
    }

    /// Checks all nodes. `is_leaving` returns whether a node announced its shutdown.
    pub(super) fn look(
        &mut self,
        now_ms: u64,
        is_leaving: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, Finding)> {
        let mut probed = 0;
        let mut found = Vec::new();
        for (node, peer) in self.nodes.iter().zip(&mut self.peers) {
            let finding = peer.look(now_ms, || is_leaving(*node), probed < PROBED_PER_ROUND_MAX);
            probed += usize::from(finding == Some(Finding::Doubted));
            found.extend(finding.map(|finding| (*node, finding)));
        }
        found
    }

    /// Discounts a period in which this node itself was stalled and received nothing.
    pub(super) fn forgive(&mut self, stall_ms: u64) {
        for peer in &mut self.peers {
            peer.detector.forgive(stall_ms);
            if let Standing::Suspect { due_ms, .. } = &mut peer.standing {
                *due_ms = due_ms.saturating_add(stall_ms);
            }
        }
    }

    /// Forgets a node.
    pub(super) fn forget(&mut self, node: NodeId) {
        if let Ok(place) = self.place(node) {
            self.nodes.remove(place);
            self.peers.remove(place);
        }
    }

    /// Returns the number of other nodes.
    pub(super) fn len(&self) -> usize {
        self.peers.len()
    }

    /// Returns the node at an index of the ring.
    pub(super) fn nth(&self, place: usize) -> Option<NodeId> {
        self.nodes.get(place).copied()
    }

    /// Returns the index of the first node with a higher id than `node`, which may be one past the
    /// end.
    pub(super) fn next_after(&self, node: NodeId) -> usize {
        self.nodes.partition_point(|other| *other <= node)
    }

    /// Returns the status of a node.
    pub(super) fn status(&self, node: NodeId) -> Option<Status> {
        self.get(node).map(|peer| peer.standing.status())
    }

    /// Returns the source address of a node's last datagram.
    pub(super) fn heard_at(&self, node: NodeId) -> Option<SocketAddr> {
        self.get(node)?.heard_at
    }

    /// Returns the φ of a node and the time of its last status change.
    pub(super) fn doubt(&self, node: NodeId, now_ms: u64) -> Option<(f64, u64)> {
        let peer = self.get(node)?;
        Some((peer.detector.phi(now_ms), peer.since_ms))
    }

    /// Iterates once around the ring from `index`, over the nodes that are not dead.
    pub(super) fn reachable_from(&self, place: usize) -> impl Iterator<Item = NodeId> {
        let circle = (place..self.nodes.len()).chain(0..place);
        circle
            .filter(|place| self.peers[*place].standing.status() != Status::Dead)
            .map(|place| self.nodes[place])
    }

    /// Returns the dead nodes.
    pub(super) fn dead(&self) -> impl Iterator<Item = NodeId> {
        self.dead_since().map(|(_, node)| node)
    }

    /// Returns the node that has been dead for longest, if any.
    pub(super) fn longest_dead(&self) -> Option<NodeId> {
        self.dead_since().min().map(|(_, node)| node)
    }

    fn dead_since(&self) -> impl Iterator<Item = (u64, NodeId)> {
        let peers = self.nodes.iter().zip(&self.peers);
        let dead = peers.filter(|(_, peer)| peer.standing.status() == Status::Dead);
        dead.map(|(node, peer)| (peer.since_ms, *node))
    }
}

impl Standing {
    const fn status(self) -> Status {
        match self {
            Self::Alive => Status::Alive,
            Self::Suspect { .. } => Status::Suspect,
            Self::Dead { .. } => Status::Dead,
        }
    }
}

impl Peer {
    fn stand(&mut self, standing: Standing, now_ms: u64) -> Status {
        self.standing = standing;
        self.since_ms = now_ms;
        standing.status()
    }

    fn revive(&mut self, now_ms: u64) -> Option<Status> {
        let was_alive = self.standing.status() == Status::Alive;
        (!was_alive).then(|| self.stand(Standing::Alive, now_ms))
    }

    fn look(&mut self, now_ms: u64, is_leaving: impl Fn() -> bool, may_probe: bool) -> Option<Finding> {
        match self.standing {
            Standing::Alive if !self.detector.is_suspicious(now_ms) => None,
            Standing::Alive if is_leaving() => {
                Some(Finding::Changed(self.stand(Standing::Dead { beats: 0 }, now_ms)))
            }
            Standing::Alive => {
                let doubt = Standing::Suspect { probes: 0, due_ms: now_ms };
                Some(Finding::Changed(self.stand(doubt, now_ms)))
            }
            Standing::Suspect { due_ms, .. } if now_ms < due_ms => None,
            Standing::Suspect { probes, .. } if probes < PROBES_MAX => may_probe.then(|| {
                self.standing = Standing::Suspect { probes: probes + 1, due_ms: now_ms + PROBE_MS };
                Finding::Doubted
            }),
            Standing::Suspect { .. } => {
                Some(Finding::Changed(self.stand(Standing::Dead { beats: 0 }, now_ms)))
            }
            Standing::Dead { .. } if now_ms < self.since_ms.saturating_add(DEAD_MS_MAX) => None,
            Standing::Dead { .. } => Some(Finding::Expired),
        }
    }
}
