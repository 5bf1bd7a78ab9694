//! Gossip metrics: message counters and the health of the known nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use holdfast_api::gossip::NodeStatus;
use holdfast_core::gossip::Kind;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::gossip::{DropReason, GossipCounters};
use crate::service::Service;

pub(super) struct GossipMetrics {
    counters: Arc<GossipCounters>,
    messages: Family<MessageLabels, Counter>,
    dropped: Family<DroppedLabels, Counter>,
    nodes: Family<StatusLabels, Gauge>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MessageLabels {
    kind: &'static str,
    direction: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DroppedLabels {
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StatusLabels {
    status: &'static str,
}

impl GossipMetrics {
    pub(super) fn new(counters: Arc<GossipCounters>) -> Self {
        Self { counters, messages: Family::default(), dropped: Family::default(), nodes: Family::default() }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("gossip");
        registry.register(
            "messages",
            "Number of gossip messages exchanged with other nodes since process start. `kind` is `push`, \
             `pull`, `push-pull` or `delta` (anti-entropy), `rumors` (rumor mongering), `probe` (liveness \
             probe) or `answer` (response to a probe); `direction` is `in` (received) or `out` (sent)",
            self.messages.clone(),
        );
        registry.register(
            "dropped",
            "Number of received gossip messages discarded since process start. `reason` is `wrong-key` \
             (gossip keys differ, or only one side has a key), `replay` (duplicate), `too-old` (outside the \
             replay window, or from an earlier process of the sender), `other-cluster` (for another cluster, \
             or this node has none yet), `other-node` (for another node), `other-version` (different message \
             format version) or `malformed` (cannot be decoded)",
            self.dropped.clone(),
        );
        registry.register(
            "nodes",
            "Number of nodes known through gossip, including this one. `status` is `alive`, `suspect` \
             (heartbeats are overdue and the node is being probed) or `dead` (no node can reach it)",
            self.nodes.clone(),
        );
    }

    pub(super) fn observe(&self, service: &Service) {
        for kind in Kind::ALL {
            for (direction, count) in
                [("in", self.counters.received(kind)), ("out", self.counters.sent(kind))]
            {
                advance(&self.messages.get_or_create(&MessageLabels { kind: kind.name(), direction }), count);
            }
        }
        for reason in DropReason::ALL {
            let labels = DroppedLabels { reason: reason.name() };
            advance(&self.dropped.get_or_create(&labels), self.counters.dropped(reason));
        }
        let gossip_snapshot = service.gossip_snapshot();
        for status in NodeStatus::ALL {
            let count = gossip_snapshot.view.nodes.iter().filter(|node| node.status == status).count();
            let labels = StatusLabels { status: status.as_str() };
            self.nodes.get_or_create(&labels).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}

/// Raises a counter to `count`. It never decreases, even if two scrapes overlap.
fn advance(counter: &Counter, count: u64) {
    counter.inner().fetch_max(count, Ordering::Relaxed);
}
