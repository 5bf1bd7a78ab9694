//! What a node counts of gossip.

use holdfast_api::gossip::NodeStatus;
use holdfast_core::gossip::Kind;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::gossip::DropReason;
use crate::metrics::Metrics;
use crate::service::Service;

#[derive(Default)]
pub(super) struct GossipCounters {
    messages: Family<MessageLabels, Counter>,
    dropped: Family<DroppedLabels, Counter>,
    nodes: Family<StatusLabels, Gauge>,
}

/// What a message says, and the direction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MessageLabels {
    kind: &'static str,
    direction: &'static str,
}

/// Why a message was not listened to.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DroppedLabels {
    reason: &'static str,
}

/// What nodes are held for.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StatusLabels {
    status: &'static str,
}

impl GossipCounters {
    pub(super) fn register(&self, registry: &mut Registry) {
        // All are there from the start, so that the first one shows as a change.
        for kind in Kind::ALL.map(Kind::name) {
            for direction in ["in", "out"] {
                drop(self.messages.get_or_create(&MessageLabels { kind, direction }));
            }
        }
        for reason in DropReason::ALL.map(DropReason::name) {
            drop(self.dropped.get_or_create(&DroppedLabels { reason }));
        }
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
        let gossip_snapshot = service.gossip_snapshot();
        for status in NodeStatus::ALL {
            let count = gossip_snapshot.view.nodes.iter().filter(|node| node.status == status).count();
            let labels = StatusLabels { status: status.as_str() };
            self.nodes.get_or_create(&labels).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}

impl Metrics {
    /// Counts a gossip message to another node.
    pub(crate) fn gossip_sent(&self, kind: Kind) {
        let labels = MessageLabels { kind: kind.name(), direction: "out" };
        self.gossip.messages.get_or_create(&labels).inc();
    }

    /// Counts a gossip message from another node.
    pub(crate) fn gossip_received(&self, kind: Kind) {
        let labels = MessageLabels { kind: kind.name(), direction: "in" };
        self.gossip.messages.get_or_create(&labels).inc();
    }

    /// Counts a message that was not listened to.
    pub(crate) fn gossip_dropped(&self, dropped: DropReason) {
        self.gossip.dropped.get_or_create(&DroppedLabels { reason: dropped.name() }).inc();
    }
}
