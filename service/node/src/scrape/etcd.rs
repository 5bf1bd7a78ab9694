//! The series on which etcd's standard alerts and dashboards depend, under their names in etcd.

use std::sync::Arc;

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;

use super::process;
use crate::metrics::FsyncDurations;
use crate::metrics::sample::{counters, gauge, register};
use crate::service::Service;

impl Service {
    /// Returns this node's current metrics for the etcd port.
    #[must_use]
    pub fn etcd_metrics(&self) -> Registry {
        let Self { raft, metrics, .. } = self;
        let mut root = Registry::default();
        let status = raft.status();
        let bytes = raft.databases().1.size();
        let namespace = self
            .config
            .etcd
            .as_ref()
            .and_then(|etcd| raft.read(|view| view.namespace(&etcd.namespace)).ok()?);
        let members = status.membership.members.keys().filter(|node| **node != self.node_id);
        let failures =
            members.map(|node| ([format!("{:x}", node.as_u64())], metrics.peers.dial_failures_to(*node)));
        process::observe(&mut root);
        let registry = root.sub_registry_with_prefix("etcd");
        register! { registry,
            /// 1 if this node leads a quorum or hears from a leader, otherwise 0
            "server_has_leader" => gauge(self.has_leader() && !raft.has_lost_quorum()),
            /// 1 if this node is the leader, otherwise 0
            "server_is_leader" => gauge(status.leading.is_some()),
            /// 1 if this node does not vote, otherwise 0
            "server_is_learner" => gauge(!status.membership.is_voter(self.node_id)),
            /// Leader changes that this node has seen
            "server_leader_changes_seen" => ConstCounter::new(metrics.counters.leader_changes()),
            /// Highest Raft log index that this node knows to be committed
            "server_proposals_committed_total" => gauge(status.committed_index.unwrap_or(0)),
            /// Highest Raft log index that this node has applied
            "server_proposals_applied_total" => gauge(status.applied_index.unwrap_or(0)),
            /// Raft proposals on this node that wait for a result
            "server_proposals_pending" => gauge(raft.proposals_pending()),
            /// Size of the state database plus the free disk space
            "server_quota_backend_bytes" => gauge(bytes + self.data.space().free_bytes),
            /// Size of the state database
            "mvcc_db_total_size_in_bytes" => gauge(bytes),
            /// Size of the state database, which reclaims space by itself
            "mvcc_db_total_size_in_use_in_bytes" => gauge(bytes),
            /// Keys of the etcd namespace
            "debugging_mvcc_keys_total" => gauge(namespace.map_or(0, |namespace| namespace.keys)),
            /// Revision of the store on this node
            "debugging_mvcc_current_revision" => gauge(self.revision().as_u64()),
            /// Failed attempts to connect to each member
            "network_peer_sent_failures" => counters(["To"], failures),
            /// Round-trip time of heartbeats and other control requests, to all members together
            "network_peer_round_trip_time_seconds" => metrics.peers.control_rtt_histogram().clone(),
        }
        registry.register_collector(Box::new(FsyncDurations(
            "disk_wal_fsync_duration",
            Arc::clone(&metrics.counters),
        )));
        root
    }
}
