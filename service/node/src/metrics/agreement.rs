//! What a node counts of its state: whether it is the one that the others have, and what knowing that costs.

use std::sync::atomic::AtomicU64;

use holdfast_core::agreement::Standing;
use holdfast_raft::RaftCounters;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::metrics::CopiedCounter;
use crate::service::Service;

#[derive(Default)]
pub(super) struct AgreementGauges {
    differs: Gauge,
    disputed: Gauge,
    counts: CopiedCounter,
    apply_seconds: Gauge<f64, AtomicU64>,
    hash_seconds: Gauge<f64, AtomicU64>,
}

impl AgreementGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("state");
        registry.register(
            "differs",
            "1 if the consistency check found that this node's state differs from that of a quorum, which \
             takes the node out of service; otherwise 0",
            self.differs.clone(),
        );
        registry.register(
            "disputed",
            "1 if this node's state is damaged or differs from another member's and no quorum agrees on the \
             correct state, otherwise 0",
            self.disputed.clone(),
        );
        registry.register(
            "counts",
            "Number of completed integrity scans of all rows of this node's state since process start",
            self.counts.clone(),
        );
        registry.register(
            "apply_seconds",
            "Total seconds spent applying Raft log entries since process start",
            self.apply_seconds.clone(),
        );
        registry.register(
            "hash_seconds",
            "Total seconds spent updating the state hash since process start; included in \
             `holdfast_state_apply_seconds`",
            self.hash_seconds.clone(),
        );
    }

    pub(super) fn observe(&self, service: &Service, counters: &RaftCounters) {
        self.differs.set(i64::from(service.raft.is_withdrawn()));
        let is_disputed = service.raft.consistency_of(service.node_id) == Some(Standing::Disputed);
        self.disputed.set(i64::from(is_disputed));
        self.counts.set(counters.integrity_scans());
        self.apply_seconds.set(counters.apply_seconds());
        self.hash_seconds.set(counters.hash_seconds());
    }
}
