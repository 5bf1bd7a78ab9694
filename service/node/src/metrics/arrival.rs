//! The snapshot that a node gets from another one. The bytes on the wire are those of the peers' channel `snapshot`.

use holdfast_raft::RaftCounters;
use prometheus_client::registry::Registry;

use crate::metrics::CopiedCounter;

#[derive(Default)]
pub(super) struct ArrivalGauges {
    resumed: CopiedCounter,
    bytes_done: CopiedCounter,
    bytes_total: CopiedCounter,
}

impl ArrivalGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("raft");
        registry.register(
            "snapshots_resumed",
            "Number of snapshot transfers to this node that resumed an interrupted transfer since process \
             start",
            self.resumed.clone(),
        );
        registry.register(
            "snapshot_arriving_done_bytes",
            "Bytes received so far of the snapshot that this node is receiving or installing; 0 if there is \
             none",
            self.bytes_done.clone(),
        );
        registry.register(
            "snapshot_arriving_bytes",
            "Total size in bytes of the snapshot that this node is receiving or installing; 0 if there is \
             none",
            self.bytes_total.clone(),
        );
    }

    pub(super) fn observe(&self, counters: &RaftCounters) {
        let incoming_snapshot = counters.incoming_snapshot();
        self.resumed.set(counters.snapshots_resumed());
        self.bytes_done.set(incoming_snapshot.map_or(0, |bytes| bytes.done));
        self.bytes_total.set(incoming_snapshot.map_or(0, |bytes| bytes.total));
    }
}
