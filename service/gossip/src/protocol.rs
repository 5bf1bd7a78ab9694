//! The gossip state machine of one node: its inputs, its rounds, and its outputs to the driver.

use std::cmp::Ordering;
use std::net::SocketAddr;
use std::sync::Arc;

use holdfast_types::{NodeId, Random};

use crate::health::{HealthAction, HealthTracker};
use crate::limits::{DATAGRAM_BYTES_MAX, DEAD_TOLD_MAX, SEEDS_MAX};
use crate::rumor_mongering::{RumorBatch, Rumors, ceil_log2, packets};
use crate::table::{MergeResult, Table};
use crate::{Address, Body, Digest, Message, Record, Stamp, Statement, Status};

/// The interval at which the driver calls [`Gossip::tick`].
pub const ROUND_MS: u64 = 200;
/// A tick that is late by this much means that this node was stalled, so the silence does not count
/// against the others.
const STALL_MS: u64 = 1_000;
/// The heartbeat interval is at least one round per this many nodes, which bounds each node's load.
/// It takes effect above a hundred nodes.
const HEARTBEAT_NODES_PER_ROUND: usize = 20;
/// Number of other nodes that probe a suspect indirectly.
const PROBE_HELPERS: usize = 3;

/// The parameters of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Number of nodes to which a rumor is sent each round; 0 disables rumors.
    pub fanout: usize,
    /// The direction of anti-entropy; `None` disables it.
    pub sync: Option<SyncMode>,
    /// Rounds from one sync to the next.
    pub sync_rounds: u64,
    /// Rounds from one heartbeat to the next, in clusters of up to a hundred nodes; `None` disables
    /// failure detection.
    pub heartbeat_rounds: Option<u64>,
}

/// The direction in which anti-entropy transfers statements, as seen by the initiator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncMode {
    /// To the other node.
    Push,
    /// From the other node.
    Pull,
    /// Both ways.
    PushPull,
}

impl Default for Settings {
    fn default() -> Self {
        Self { fanout: 3, sync: Some(SyncMode::PushPull), sync_rounds: 5, heartbeat_rounds: Some(5) }
    }
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send the message as one datagram.
    Datagram {
        /// The destination.
        to: Address,
        message: Message,
    },
    /// Send the message over a stream, because it is too long for a datagram.
    Stream {
        /// The destination.
        to: Address,
        message: Message,
    },
    /// A node was discovered, or its status changed.
    Status { node: NodeId, status: Status },
}

/// The gossip state machine of one node.
#[derive(Debug, Clone)]
pub struct Gossip {
    pub(super) node: NodeId,
    pub(super) settings: Settings,
    pub(super) table: Table,
    pub(super) health: HealthTracker,
    pub(super) random: Random,
    pub(super) seeds: Vec<String>,
    pub(super) started_ms: u64,
    /// The wall clock at `started_ms`.
    started_unix_ms: u64,
    rumors: Rumors,
    /// The last published record. Its measurements are sent with the next heartbeat.
    record: Record,
    /// The stamp of this node's newest statement.
    stamp: Stamp,
    round: u64,
    heartbeat_round: u64,
    sync_round: u64,
    last_active_ms: u64,
}

/// The destination of a message, and its node id if known.
#[derive(Debug, Clone)]
pub(super) struct Recipient {
    pub(super) node: Option<NodeId>,
    pub(super) at: Address,
}

impl Gossip {
    /// Creates the state machine. `generation` must exceed that of every earlier process of this
    /// node. Use the Unix time in milliseconds, which also synchronizes partner selection. If the
    /// clock went back, the node learns that from the others and raises its generation.
    #[must_use]
    pub fn new(
        node: NodeId,
        generation: u64,
        record: Record,
        settings: Settings,
        random: Random,
        now_ms: u64,
    ) -> Self {
        let mut gossip = Self {
            node,
            settings,
            table: Table::default(),
            health: HealthTracker::default(),
            random,
            seeds: Vec::new(),
            started_ms: now_ms,
            started_unix_ms: generation,
            rumors: Rumors::default(),
            record,
            stamp: Stamp { generation, version: 0 },
            round: 0,
            heartbeat_round: 0,
            sync_round: 0,
            last_active_ms: now_ms,
        };
        gossip.publish_statement();
        gossip
    }

    /// Returns the generation of this process. It rises if the node learns that its clock went
    /// back.
    #[must_use]
    pub const fn generation(&self) -> u64 {
        self.stamp.generation
    }

    /// Sets the seed addresses, as `host:port`: the configured ones and those of the members. Seeds
    /// also reconnect two halves of a cluster that have forgotten each other.
    pub fn set_seeds(&mut self, seeds: impl IntoIterator<Item = String>) {
        self.seeds = seeds.into_iter().take(SEEDS_MAX).collect();
    }

    /// Updates this node's record. A new role, term or address is sent immediately, and other
    /// changes with the next heartbeat, so this may be called at any rate.
    #[must_use]
    pub fn publish(&mut self, record: Record) -> Vec<Output> {
        // Leaving cannot be revoked.
        let record = Record { leaving: record.leaving || self.record.leaving, ..record };
        let is_news = record.is_news_to(&self.record);
        self.record = record;
        let mut outputs = Vec::new();
        if is_news {
            self.publish_statement();
            self.spread_rumors(&mut outputs);
        }
        outputs
    }

    /// Announces that this node is shutting down. Keep ticking until the process exits, so that all
    /// nodes learn of it.
    #[must_use]
    pub fn leave(&mut self) -> Vec<Output> {
        self.publish(Record { leaving: true, ..self.record.clone() })
    }

    /// Removes a node that left the cluster permanently. Further statements about it are ignored.
    pub fn remove(&mut self, node: NodeId) {
        if node != self.node {
            self.table.remove(node);
            self.health.forget(node);
            self.rumors.end(node);
        }
    }

    /// Runs one round: heartbeat, failure detection, rumors and anti-entropy. Call it every
    /// [`ROUND_MS`].
    #[must_use]
    pub fn tick(&mut self, now_ms: u64) -> Vec<Output> {
        self.detect_stall(now_ms);
        self.round += 1;
        if self.heartbeat_round <= self.round {
            self.publish_statement();
        }
        let mut outputs = Vec::new();
        if self.settings.heartbeat_rounds.is_some() {
            self.check(now_ms, &mut outputs);
        }
        self.spread_rumors(&mut outputs);
        // A node that knows no others syncs every round.
        if self.sync_round <= self.round || self.health.len() == 0 {
            self.sync_round = self.round.saturating_add(self.settings.sync_rounds);
            self.sync(&mut outputs);
        }
        outputs
    }

    /// Handles a message that arrived as a datagram from this address, after [`Message::decode`].
    #[must_use]
    pub fn handle(&mut self, message: Message, from: SocketAddr, now_ms: u64) -> Vec<Output> {
        self.receive(message, Some(from), now_ms)
    }

    /// Handles a message that arrived over a stream, whose source address cannot be used for
    /// replies.
    #[must_use]
    pub fn handle_stream(&mut self, message: Message, now_ms: u64) -> Vec<Output> {
        self.receive(message, None, now_ms)
    }

    fn receive(&mut self, message: Message, at: Option<SocketAddr>, now_ms: u64) -> Vec<Output> {
        let Message { from, to, body } = message;
        let mut outputs = Vec::new();
        // A seed may be this node itself, and a removed node may not know yet that it is one.
        if from == self.node || self.table.is_removed(from) {
            return outputs;
        }
        self.detect_stall(now_ms);
        // An unaddressed request gets an unaddressed response, because that may be relayed too.
        let asker = to.map(|_| from);
        let sender = at.map(|at| Recipient { node: asker, at: Address::Socket(at) });
        let sender = sender.or_else(|| self.recipient(from));
        if let Some(past) = body.digest().and_then(|digest| digest.get(self.node)) {
            self.supersede(past);
        }
        match body {
            Body::Push(digest) => self.compare(SyncMode::Push, &digest, sender, &mut outputs),
            Body::Pull(digest) => self.compare(SyncMode::Pull, &digest, sender, &mut outputs),
            Body::PushPull(digest) => self.compare(SyncMode::PushPull, &digest, sender, &mut outputs),
            Body::Delta { statements, wanted } => {
                for statement in &statements {
                    // A joining node learns of all nodes at once. That is new only to itself, so it
                    // starts no rumors.
                    if self.learn(statement, from, now_ms, &mut outputs).is_newer() {
                        self.infect(statement.node, from);
                    }
                }
                self.give(&wanted, sender, &mut outputs);
            }
            Body::Rumors(statements) => {
                for statement in &statements {
                    let merged = self.learn(statement, from, now_ms, &mut outputs);
                    if merged.is_newer() || merged == MergeResult::Unknown {
                        self.infect(statement.node, from);
                    }
                }
            }
            Body::Probe { subject, asker } => self.handle_probe(subject, asker, from, sender, &mut outputs),
            Body::Answer { asker, statement } => {
                if self.learn(&statement, from, now_ms, &mut outputs).is_newer() {
                    self.infect(statement.node, from);
                }
                // Forward at most one hop, so that responses cannot loop.
                if asker != self.node && statement.node == from {
                    self.send(self.recipient(asker), Body::Answer { asker, statement }, &mut outputs);
                }
            }
        }
        // Done last, because this message may have introduced the sender.
        if to.is_some() {
            let status = self.health.record_contact(from, at, now_ms);
            outputs.extend(status.map(|status| Output::Status { node: from, status }));
        }
        outputs
    }

    /// Merges a statement received from another node.
    fn learn(
        &mut self,
        statement: &Arc<Statement>,
        from: NodeId,
        now_ms: u64,
        outputs: &mut Vec<Output>,
    ) -> MergeResult {
        let node = statement.node;
        if node == self.node {
            return self.merge_own(statement.stamp, from);
        }
        let mut merged = self.table.merge(statement);
        if merged == MergeResult::Full
            && let Some(dead) = self.health.longest_dead()
        {
            self.forget(dead, now_ms);
            merged = self.table.merge(statement);
        }
        let heartbeat_ms = self.heartbeat_rounds().saturating_mul(ROUND_MS);
        let status = match merged {
            MergeResult::Unknown => {
                self.health.add(node, now_ms, heartbeat_ms);
                Some(Status::Alive)
            }
            MergeResult::Newer => self.health.record_heartbeat(node, now_ms),
            MergeResult::Restarted => self.health.restart(node, now_ms, heartbeat_ms),
            MergeResult::Same => {
                self.rumors.is_known_to(node, from);
                None
            }
            MergeResult::Older | MergeResult::Tombstoned | MergeResult::Full => None,
        };
        outputs.extend(status.map(|status| Output::Status { node, status }));
        merged
    }

    /// Starts a rumor about a node whose statement just changed, however the change arrived.
    fn infect(&mut self, node: NodeId, from: NodeId) {
        self.rumors.begin(node, from, self.rumor_rounds());
    }

    /// Handles a statement about this node. A newer one than its own is from an earlier process
    /// whose clock was ahead.
    fn merge_own(&mut self, stamp: Stamp, from: NodeId) -> MergeResult {
        match stamp.cmp(&self.stamp) {
            Ordering::Less => MergeResult::Older,
            Ordering::Equal => {
                self.rumors.is_known_to(self.node, from);
                MergeResult::Same
            }
            Ordering::Greater => {
                self.supersede(stamp);
                MergeResult::Older
            }
        }
    }

    /// Moves to a generation above that of an earlier process, so that the next process learns of
    /// this one.
    fn supersede(&mut self, past: Stamp) {
        // The highest generation is reserved, whatever a message claims.
        if self.stamp < past && past.generation < Stamp::LAST.generation {
            self.stamp = past.next_generation();
            self.publish_statement();
        }
    }

    /// Publishes a new statement of this node's current record, which is its heartbeat.
    fn publish_statement(&mut self) {
        self.stamp = self.stamp.next();
        let statement = Statement {
            node: self.node,
            stamp: self.stamp,
            record: self.record.clone(),
            dead: self.health.dead().take(DEAD_TOLD_MAX).collect(),
            later: Vec::new(),
        };
        // It is newer than all before it, so the table takes it.
        let _ = self.table.merge(&Arc::new(statement));
        self.infect(self.node, self.node);
        self.heartbeat_round = self.round.saturating_add(self.heartbeat_rounds());
    }

    fn heartbeat_rounds(&self) -> u64 {
        let share = self.table.len() / HEARTBEAT_NODES_PER_ROUND;
        self.settings.heartbeat_rounds.map_or(u64::MAX, |rounds| rounds.max(share as u64))
    }

    /// Returns the number of rounds for which a rumor is spread: until it was sent to slightly more
    /// than log₂ n nodes, so that very few are missed. At least two, because a node that reaches
    /// all others at once needs another round to confirm receipt.
    fn rumor_rounds(&self) -> usize {
        let told = ceil_log2(self.table.len()) + 2;
        told.div_ceil(self.settings.fanout.max(1)).max(2)
    }

    fn spread_rumors(&mut self, outputs: &mut Vec<Output>) {
        if self.rumors.is_empty() {
            return;
        }
        let starts: Vec<usize> = self.partners(ROUND_MS).take(self.settings.fanout).collect();
        let batches = self.rumors.round(&starts, |place| self.health.reachable_from(place));
        for (node, RumorBatch { news, asked }) in batches {
            let statements = news.into_iter().filter_map(|subject| self.table.get(subject)).cloned();
            for statements in packets(statements) {
                self.send(self.recipient(node), Body::Rumors(statements), outputs);
            }
            if !asked.is_empty() {
                let known = asked.into_iter().filter_map(|subject| self.table.get(subject));
                let digest = Digest::new(known.map(|known| (known.node, known.stamp)).collect());
                let digest = digest.expect("rumors are in the order of the nodes");
                self.send(self.recipient(node), Body::Push(digest), outputs);
            }
        }
    }

    /// Returns the wall clock at process start plus the monotonic time since.
    pub(super) fn time_ms(&self) -> u64 {
        self.started_unix_ms.saturating_add(self.last_active_ms.saturating_sub(self.started_ms))
    }

    fn check(&mut self, now_ms: u64, outputs: &mut Vec<Output>) {
        let table = &self.table;
        let is_leaving = |node| table.get(node).is_some_and(|statement| statement.record.leaving);
        for (node, finding) in self.health.check(now_ms, is_leaving) {
            match finding {
                HealthAction::Changed(status) => outputs.push(Output::Status { node, status }),
                HealthAction::Probe => self.probe_suspect(node, outputs),
                HealthAction::Expired => self.forget(node, now_ms),
            }
        }
    }

    /// Probes a suspect directly and through some other nodes, because the path from this node may
    /// be the broken part (Das, Gupta and Motivala, "SWIM", DSN 2002).
    fn probe_suspect(&mut self, subject: NodeId, outputs: &mut Vec<Output>) {
        let probe = Body::Probe { subject, asker: self.node };
        self.send(self.recipient(subject), probe.clone(), outputs);
        let start = self.random.index(self.health.len());
        let helpers = self.health.reachable_from(start).filter(|node| *node != subject);
        for helper in helpers.take(PROBE_HELPERS) {
            self.send(self.recipient(helper), probe.clone(), outputs);
        }
    }

    /// Handles a probe: responds if this node is the subject, and forwards it to the subject
    /// otherwise.
    fn handle_probe(
        &self,
        subject: NodeId,
        asker: NodeId,
        from: NodeId,
        sender: Option<Recipient>,
        outputs: &mut Vec<Output>,
    ) {
        if subject != self.node {
            // Forward at most one hop, so that probes cannot loop.
            if asker == from {
                self.send(self.recipient(subject), Body::Probe { subject, asker }, outputs);
            }
        } else if let Some(statement) = self.table.get(self.node).cloned() {
            self.send(sender, Body::Answer { asker, statement }, outputs);
        }
    }

    fn forget(&mut self, node: NodeId, now_ms: u64) {
        self.table.forget(node, now_ms);
        self.health.forget(node);
        self.rumors.end(node);
    }

    /// Detects that this node was stalled, for example on a suspended machine.
    fn detect_stall(&mut self, now_ms: u64) {
        let late_ms = now_ms.saturating_sub(self.last_active_ms.saturating_add(ROUND_MS));
        if late_ms >= STALL_MS {
            self.health.discount_stall(late_ms);
        }
        self.last_active_ms = self.last_active_ms.max(now_ms);
    }

    /// Returns the destination for a node: the source of its last datagram, or else its advertised
    /// address.
    pub(super) fn recipient(&self, node: NodeId) -> Option<Recipient> {
        let heard_at = self.health.heard_at(node).map(Address::Socket);
        let at = heard_at.or_else(|| Some(Address::Name(self.table.get(node)?.record.gossip.clone())))?;
        Some(Recipient { node: Some(node), at })
    }

    /// Sends a message as a datagram or over a stream, depending on its size. Does nothing without
    /// a destination.
    pub(super) fn send(&self, to: Option<Recipient>, body: Body, outputs: &mut Vec<Output>) {
        let Some(Recipient { node, at: to }) = to else { return };
        let message = Message { from: self.node, to: node, body };
        let is_short = message.encoded_bytes() <= DATAGRAM_BYTES_MAX;
        outputs.push(if is_short {
            Output::Datagram { to, message }
        } else {
            Output::Stream { to, message }
        });
    }
}
