//! The metrics of the admission limits.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::metrics::CopiedCounter;
use crate::service::{Admission, Limit};

#[derive(Default)]
pub(super) struct AdmissionGauges {
    connections: Gauge,
    waiting: Gauge,
    request_bytes: Gauge,
    answer_bytes: Gauge,
    refused: Family<RefusedLabels, CopiedCounter>,
}

/// The limit that rejected a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RefusedLabels {
    scarce: &'static str,
}

impl AdmissionGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("http");
        registry.register("connections", "Number of open REST API connections", self.connections.clone());
        registry.register(
            "requests_waiting",
            "Number of requests that are waiting for capacity, for a lock, for the rest of their body or for a leader",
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

    pub(super) fn observe(&self, admission: &Admission, connections: usize) {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.connections.set(number(connections));
        self.waiting.set(number(admission.waiting()));
        self.request_bytes.set(number(admission.body_bytes()));
        self.answer_bytes.set(number(admission.response_bytes()));
        for limit in Limit::ALL {
            self.refused
                .get_or_create(&RefusedLabels { scarce: limit.label() })
                .set(admission.rejected(limit));
        }
    }
}
