//! What a node counts of the room that it has for requests.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::http::{App, Scarce};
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

    pub(super) fn observe(&self, app: &App) {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.connections.set(number(app.connections.open()));
        self.waiting.set(number(app.admission.waiting()));
        self.request_bytes.set(number(app.admission.body_bytes()));
        self.answer_bytes.set(number(app.admission.answer_bytes()));
        for scarce in Scarce::ALL {
            let labels = RefusedLabels { scarce: scarce.name() };
            self.refused.get_or_create(&labels).set(app.admission.refused(scarce));
        }
    }
}
