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

use holdfast_types::NodeId;

use crate::failure_detector::FailureDetector;
use crate::limits::{DEAD_MS_MAX, PROBED_PER_ROUND_MAX};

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
pub(super) struct HealthTracker {
    /// The other nodes, sorted by id. They form a ring in this order.
    nodes: Vec<NodeId>,
    /// The state of each node, at the same index.
    peers: Vec<PeerHealth>,
}

/// Another node.
#[derive(Debug, Clone)]
struct PeerHealth {
    detector: FailureDetector,
    state: PeerState,
    since_ms: u64,
    heard_at: Option<SocketAddr>,
}

#[derive(Debug, Clone, Copy)]
enum PeerState {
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
pub(super) enum HealthAction {
    Changed(Status),
    /// It must be probed.
    Probe,
    /// It has been dead for so long that it must be forgotten.
    Expired,
}

impl HealthTracker {
    /// Adds a newly seen node as alive. The heartbeat interval grows with the number of nodes, so
    /// it is raised for all.
    pub(super) fn add(&mut self, node: NodeId, now_ms: u64, heartbeat_ms: u64) {
        for peer in &mut self.peers {
            peer.detector.raise_interval(heartbeat_ms);
        }
        let detector = FailureDetector::new(now_ms, heartbeat_ms);
        let peer = PeerHealth { detector, state: PeerState::Alive, since_ms: now_ms, heard_at: None };
        match self.index(node) {
            Ok(index) => self.peers[index] = peer,
            Err(index) => {
                self.nodes.insert(index, node);
                self.peers.insert(index, peer);
            }
        }
    }

    fn index(&self, node: NodeId) -> Result<usize, usize> {
        self.nodes.binary_search(&node)
    }

    fn get(&self, node: NodeId) -> Option<&PeerHealth> {
        self.peers.get(self.index(node).ok()?)
    }

    fn get_mut(&mut self, node: NodeId) -> Option<&mut PeerHealth> {
        let index = self.index(node).ok()?;
        self.peers.get_mut(index)
    }

    /// Records a newer statement of a node. Like the next two methods, returns the new status if it
    /// changed.
    pub(super) fn record_heartbeat(&mut self, node: NodeId, now_ms: u64) -> Option<Status> {
        let peer = self.get_mut(node)?;
        peer.detector.record_heartbeat(now_ms);
        match peer.state {
            PeerState::Alive => None,
            PeerState::Dead { beats } if beats + 1 < BEATS_TO_REVIVE => {
                peer.state = PeerState::Dead { beats: beats + 1 };
                None
            }
            PeerState::Suspect { .. } | PeerState::Dead { .. } => {
                Some(peer.set_state(PeerState::Alive, now_ms))
            }
        }
    }

    /// Records a restart of a node, and discards its heartbeat statistics.
    pub(super) fn restart(&mut self, node: NodeId, now_ms: u64, heartbeat_ms: u64) -> Option<Status> {
        let peer = self.get_mut(node)?;
        peer.detector = FailureDetector::new(now_ms, heartbeat_ms);
        peer.revive(now_ms)
    }

    /// Records a direct message from a node, with its source address if it was a datagram.
    pub(super) fn record_contact(
        &mut self,
        node: NodeId,
        at: Option<SocketAddr>,
        now_ms: u64,
    ) -> Option<Status> {
        let peer = self.get_mut(node)?;
        peer.heard_at = at.or(peer.heard_at);
        match peer.state {
            PeerState::Alive => None,
            PeerState::Suspect { .. } | PeerState::Dead { .. } => {
                peer.detector.record_heartbeat(now_ms);
                peer.revive(now_ms)
            }
        }
    }

    /// Checks all nodes. `is_leaving` returns whether a node announced its shutdown.
    pub(super) fn check(
        &mut self,
        now_ms: u64,
        is_leaving: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, HealthAction)> {
        let mut probed = 0;
        let mut found = Vec::new();
        for (node, peer) in self.nodes.iter().zip(&mut self.peers) {
            let finding = peer.check(now_ms, || is_leaving(*node), probed < PROBED_PER_ROUND_MAX);
            probed += usize::from(finding == Some(HealthAction::Probe));
            found.extend(finding.map(|finding| (*node, finding)));
        }
        found
    }

    /// Discounts a period in which this node itself was stalled and received nothing.
    pub(super) fn discount_stall(&mut self, stall_ms: u64) {
        for peer in &mut self.peers {
            peer.detector.discount_stall(stall_ms);
            if let PeerState::Suspect { due_ms, .. } = &mut peer.state {
                *due_ms = due_ms.saturating_add(stall_ms);
            }
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        if let Ok(index) = self.index(node) {
            self.nodes.remove(index);
            self.peers.remove(index);
        }
    }

    /// Returns the number of other nodes.
    pub(super) fn len(&self) -> usize {
        self.peers.len()
    }

    /// Returns the node at an index of the ring.
    pub(super) fn nth(&self, index: usize) -> Option<NodeId> {
        self.nodes.get(index).copied()
    }

    /// Returns the index of the first node with a higher id than `node`, which may be one past the
    /// end.
    pub(super) fn next_after(&self, node: NodeId) -> usize {
        self.nodes.partition_point(|other| *other <= node)
    }

    pub(super) fn status(&self, node: NodeId) -> Option<Status> {
        self.get(node).map(|peer| peer.state.status())
    }

    /// Returns the source address of a node's last datagram.
    pub(super) fn heard_at(&self, node: NodeId) -> Option<SocketAddr> {
        self.get(node)?.heard_at
    }

    /// Returns the φ of a node and the time of its last status change.
    pub(super) fn suspicion(&self, node: NodeId, now_ms: u64) -> Option<(f64, u64)> {
        let peer = self.get(node)?;
        Some((peer.detector.phi(now_ms), peer.since_ms))
    }

    /// Iterates once around the ring from `index`, over the nodes that are not dead.
    pub(super) fn reachable_from(&self, index: usize) -> impl Iterator<Item = NodeId> {
        let circle = (index..self.nodes.len()).chain(0..index);
        circle
            .filter(|index| self.peers[*index].state.status() != Status::Dead)
            .map(|index| self.nodes[index])
    }

    pub(super) fn dead(&self) -> impl Iterator<Item = NodeId> {
        self.dead_since().map(|(_, node)| node)
    }

    /// Returns the node that has been dead for longest, if any.
    pub(super) fn longest_dead(&self) -> Option<NodeId> {
        self.dead_since().min().map(|(_, node)| node)
    }

    fn dead_since(&self) -> impl Iterator<Item = (u64, NodeId)> {
        let peers = self.nodes.iter().zip(&self.peers);
        let dead = peers.filter(|(_, peer)| peer.state.status() == Status::Dead);
        dead.map(|(node, peer)| (peer.since_ms, *node))
    }
}

impl PeerState {
    const fn status(self) -> Status {
        match self {
            Self::Alive => Status::Alive,
            Self::Suspect { .. } => Status::Suspect,
            Self::Dead { .. } => Status::Dead,
        }
    }
}

impl PeerHealth {
    fn set_state(&mut self, state: PeerState, now_ms: u64) -> Status {
        self.state = state;
        self.since_ms = now_ms;
        state.status()
    }

    fn revive(&mut self, now_ms: u64) -> Option<Status> {
        let was_alive = self.state.status() == Status::Alive;
        (!was_alive).then(|| self.set_state(PeerState::Alive, now_ms))
    }

    fn check(&mut self, now_ms: u64, is_leaving: impl Fn() -> bool, may_probe: bool) -> Option<HealthAction> {
        match self.state {
            PeerState::Alive if !self.detector.is_suspicious(now_ms) => None,
            PeerState::Alive if is_leaving() => {
                Some(HealthAction::Changed(self.set_state(PeerState::Dead { beats: 0 }, now_ms)))
            }
            PeerState::Alive => {
                let suspicion = PeerState::Suspect { probes: 0, due_ms: now_ms };
                Some(HealthAction::Changed(self.set_state(suspicion, now_ms)))
            }
            PeerState::Suspect { due_ms, .. } if now_ms < due_ms => None,
            PeerState::Suspect { probes, .. } if probes < PROBES_MAX => may_probe.then(|| {
                self.state = PeerState::Suspect { probes: probes + 1, due_ms: now_ms + PROBE_MS };
                HealthAction::Probe
            }),
            PeerState::Suspect { .. } => {
                Some(HealthAction::Changed(self.set_state(PeerState::Dead { beats: 0 }, now_ms)))
            }
            PeerState::Dead { .. } if now_ms < self.since_ms.saturating_add(DEAD_MS_MAX) => None,
            PeerState::Dead { .. } => Some(HealthAction::Expired),
        }
    }
}
