//! Metrics of the disk, and of stalls.

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::metrics::CopiedCounter;
use crate::service::Service;

#[derive(Default)]
pub(super) struct DiskGauges {
    free_bytes: CopiedCounter,
    reserve_bytes: CopiedCounter,
    log_bytes: CopiedCounter,
    state_bytes: CopiedCounter,
    is_full: Gauge,
    is_stalled: Gauge,
}

impl DiskGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "raft_is_stalled",
            "1 while this node makes no progress in syncing, committing, receiving or applying entries; otherwise 0",
            self.is_stalled.clone(),
        );
        let registry = registry.sub_registry_with_prefix("disk");
        registry.register(
            "log_bytes",
            "Size in bytes of the entries in this node's Raft log",
            self.log_bytes.clone(),
        );
        registry.register(
            "state_bytes",
            "Size in bytes of this node's state database: its table files, and the memory allocated for writes that are not flushed yet",
            self.state_bytes.clone(),
        );
        registry.register(
            "free_bytes",
            "Free bytes on the file system of the data directory, excluding the disk reserve",
            self.free_bytes.clone(),
        );
        registry.register(
            "reserve_bytes",
            "Size in bytes of the disk reserve: space set aside so that releases, deletes and expiry \
             continue when the disk is full",
            self.reserve_bytes.clone(),
        );
        registry.register(
            "is_full",
            "1 if this node rejects writes that add data, or would as the leader, because its own disk or \
             the disks of too many voters are full; otherwise 0",
            self.is_full.clone(),
        );
    }

    pub(super) fn observe(&self, service: &Service) {
        let space = service.data.space();
        self.free_bytes.set(space.free_bytes);
        self.reserve_bytes.set(space.reserve_bytes);
        self.log_bytes.set(service.raft.log_bytes());
        self.state_bytes.set(service.raft.databases().1.size());
        self.is_stalled
            .set(service.raft.problems().iter().any(|problem| problem.node == service.node_id).into());
        self.is_full.set(i64::from(service.raft.is_full()));
    }
}
