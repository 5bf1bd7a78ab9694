//! What a node counts of the room that it has for requests.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::metrics::CopiedCounter;

#[derive(Default)]
pub(super) struct RoomGauges {
    connections: Gauge,
    waiting: Gauge,
    request_bytes: Gauge,
    answer_bytes: Gauge,
    refused: Family<RefusedLabels, CopiedCounter>,
}

/// What there was no room for.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RefusedLabels {
    scarce: &'static str,
}

impl RoomGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("http");
        registry.register("connections", "Number of open REST API connections", self.connections.clone());
        registry.register(
            "requests_waiting",
            "Number of requests that are waiting for a lock, for the rest of their body or for a leader",
            self.waiting.clone(),
        );
        registry.register(
            "request_bytes",
            "Bytes of large request bodies (over 8 KiB) that are being received or processed",
            self.request_bytes.clone(),
        );
        registry.register(
            "answer_bytes",
            "Bytes of large responses (over 8 KiB) that clients have not read yet",
            self.answer_bytes.clone(),
        );
        registry.register(
            "requests_refused",
            "Number of requests rejected by an admission limit since process start. `scarce` is the limit: \
             `places` (concurrent requests), `waits` (waiting requests), `bodies` (request bytes), `answers` \
             (response bytes), `connections` (open connections) or `backups` (concurrent backups)",
            self.refused.clone(),
        );
    }

    pub(super) fn observe(&self, load: &Load) {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.connections.set(number(load.connections));
        self.waiting.set(number(load.waiting));
        self.request_bytes.set(number(load.request_bytes));
        self.answer_bytes.set(number(load.response_bytes));
        for (scarce, refused) in load.refused {
            self.refused.get_or_create(&RefusedLabels { scarce }).set(refused);
        }
    }
}

/// The load that a front end has admitted.
pub struct Load {
    pub connections: usize,
    pub waiting: usize,
    pub request_bytes: usize,
    pub response_bytes: usize,
    pub refused: [(&'static str, u64); 6],
}
