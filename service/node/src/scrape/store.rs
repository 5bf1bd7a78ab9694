//! The metrics of the replicated state and of its disk.

use holdfast_core::agreement::Standing;
use holdfast_core::domain::{Fault, Tables, View};
use holdfast_core::limits::PAGE_ROWS_MAX;
use holdfast_raft::RaftCounters;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::metrics::sample::{gauge, register};
use crate::service::Service;

pub(super) fn observe(registry: &mut Registry, service: &Service, counted: &RaftCounters) {
    let raft = &service.raft;
    let space = service.data.space();
    let keys = raft.key_report();
    register! { registry,
        /// Size in bytes of the entries in this node's Raft log
        "disk_log_bytes" => gauge(raft.log_bytes()),
        /// Size in bytes of this node's state database: its table files, and the memory allocated for writes that are not flushed
        /// yet
        "disk_state_bytes" => gauge(raft.databases().1.size()),
        /// Free bytes on the file system of the data directory, excluding the disk reserve
        "disk_free_bytes" => gauge(space.free_bytes),
        /// Size in bytes of the disk reserve: space set aside so that releases, deletes and expiry continue when the disk is full
        "disk_reserve_bytes" => gauge(space.reserve_bytes),
        /// 1 if this node rejects writes that add data, or would as the leader, because its own disk or the disks of too many
        /// voters are full; otherwise 0
        "disk_is_full" => gauge(raft.is_full()),
        /// Number of compactions of the state that did not complete since process start, usually for lack of disk space
        "disk_failed_compactions" => gauge(counted.failed_compactions()),
        /// 1 after an upgrade until the config history has been converted to the current layout, otherwise 0
        "history_conversion_pending" => gauge(raft.read(|view| view.is_conversion_due()) == Ok(true)),
        /// 1 from an erasure until this node has removed the erased values from its files, otherwise 0
        "erase_pending" => gauge(raft.is_scrub_due()),
        /// 1 if this node is a standby, otherwise 0
        "is_standby" => gauge(raft.is_standby()),
        /// On a standby, whole seconds since the time before which it has every acknowledged write of its primary, otherwise 0
        "standby_lag_seconds" => gauge(service.standby_view().map_or(0, |view| view.lag_ms / 1_000)),
        /// 1 if the cluster is retired, otherwise 0
        "retired" => gauge(raft.is_retired()),
        /// Seconds until a restored cluster grants sessions and locks, otherwise 0
        "quiet_period_remaining_seconds" => gauge(service.operating_view().quiet_remaining_ms.div_ceil(1_000)),
        /// 1 if the cluster has an encryption key, otherwise 0
        "encryption_enabled" => gauge(keys.key.is_some()),
        /// 1 from a change of the cluster's encryption key until this node has converted all its files, otherwise 0
        "encryption_pending" => gauge(keys.is_converting()),
        /// 1 while the first key of this node's encryption key file is not the cluster's key, so that the cluster stores
        /// plaintext or goes on with another key; otherwise 0
        "encryption_key_unused" => gauge(keys.awaits_change()),
        /// 1 while this node's encryption key file lacks a key that its data needs, so that it cannot restart; otherwise 0
        "encryption_key_missing" => gauge(!keys.missing().is_empty()),
        /// 1 if the consistency check found that this node's state differs from that of a quorum, which takes the node out of
        /// service; otherwise 0
        "state_differs" => gauge(raft.is_withdrawn()),
        /// 1 if this node's state is damaged or differs from another member's and no quorum agrees on the correct state,
        /// otherwise 0
        "state_disputed" => gauge(raft.consistency_of(service.node_id) == Some(Standing::Disputed)),
        /// Number of completed integrity scans of all rows of this node's state since process start
        "state_counts" => gauge(counted.integrity_scans()),
        /// Total seconds spent applying Raft log entries since process start
        "state_apply_seconds" => ConstGauge::new(counted.apply_seconds()),
        /// Total seconds spent updating the state hash since process start; included in `holdfast_state_apply_seconds`
        "state_hash_seconds" => ConstGauge::new(counted.hash_seconds()),
    }
    let Ok((meta, keys, compacted)) =
        raft.read(|view| Ok((view.meta()?, count_keys(view)?, view.highest_compacted_revision()?)))
    else {
        return;
    };
    register! { registry,
        /// Current revision of the store on this node
        "store_revision" => gauge(meta.revision.as_u64()),
        /// Number of config keys in all namespaces
        "config_keys" => gauge(keys),
        /// Highest revision up to which the config history of a namespace is compacted: older versions may be missing, and changes up to it can no longer be
        /// watched
        "config_compacted_revision" => gauge(compacted.as_u64()),
        /// Revision up to which lock and session events are compacted and can no longer be watched
        "events_compacted_revision" => gauge(meta.events_compacted_revision.as_u64()),
        /// Number of live sessions
        "sessions" => gauge(meta.counters.sessions),
        /// Number of lock claims, held or queued
        "claims" => gauge(meta.counters.claims),
        /// Number of ended session and claim IDs retained as tombstones, excluding those that a live session retains
        "tombstones" => gauge(meta.counters.tombstones),
        /// Number of namespaces
        "namespaces" => gauge(meta.counters.namespaces),
        /// Number of stored idempotency records
        "idempotency_records" => gauge(meta.counters.replay_records),
        /// Bytes of responses stored in idempotency records
        "idempotency_bytes" => gauge(meta.counters.replay_bytes),
        /// Number of superseded versions of config keys retained in the history
        "config_superseded_versions" => gauge(meta.counters.superseded),
        /// Bytes of keys and values in the superseded config versions retained in the history
        "config_history_bytes" => gauge(meta.counters.history_bytes),
        /// Number of lock and session events retained for watches
        "logged_events" => gauge(meta.counters.events),
    }
}

/// Sums the key counts that the namespaces store. It reads no key.
fn count_keys(view: &View<'_, impl Tables>) -> Result<u64, Fault> {
    let mut keys = 0;
    let mut after = None;
    loop {
        let page = view.namespaces(after.as_ref(), PAGE_ROWS_MAX)?;
        keys += page.items.iter().map(|namespace| namespace.keys).sum::<u64>();
        after = page.next;
        if after.is_none() {
            return Ok(keys);
        }
    }
}
