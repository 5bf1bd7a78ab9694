//! The metrics of Raft, of the connections to peers, and of gossip.

use std::time::Duration;

use holdfast_api::gossip::NodeStatus;
use holdfast_core::gossip::Kind;
use holdfast_gossiper::{DropReason, GossipCounters};
use holdfast_peer::{Channel, PeerMetrics, RejectionReason};
use holdfast_raft::{RaftCounters, Role, supported_level};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::metrics::sample::{counters, gauge, gauges, register};
use crate::service::Service;

pub(super) fn raft(registry: &mut Registry, Service { raft, node_id, .. }: &Service, counted: &RaftCounters) {
    let status = raft.status();
    let incoming = counted.incoming_snapshot();
    let ack_age = Duration::from_millis(status.quorum_ack_ms().unwrap_or(0));
    let levels = raft.latest_level_reports().into_iter().filter(|_| status.leading.is_some()).map(|report| {
        // The encoder does not escape label values, and this one comes from a peer.
        let mut version = report.version.unwrap_or_default();
        version.retain(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+'));
        ([report.node.to_string(), version], report.supported.map_or(0, |level| level.0.into()))
    });
    register! { registry,
        /// 1 if this node knows the current leader, otherwise 0
        "raft_has_leader" => gauge(status.leader.is_some()),
        /// 1 if this node is the leader, otherwise 0
        "raft_is_leader" => gauge(status.role == Role::Leader),
        /// 1 while this node makes no progress in syncing, committing, receiving or applying entries; otherwise 0
        "raft_is_stalled" => gauge(raft.problems().iter().any(|problem| problem.node == *node_id)),
        /// Highest Raft term that this node has seen
        "raft_term" => gauge(status.term),
        /// Index of the last entry in this node's Raft log
        "raft_last_log_index" => gauge(status.last_log_index.unwrap_or(0)),
        /// Highest Raft log index that this node knows to be committed
        "raft_committed_index" => gauge(status.committed_index.unwrap_or(0)),
        /// Highest Raft log index that this node has applied
        "raft_applied_index" => gauge(status.applied_index.unwrap_or(0)),
        /// Last Raft log index included in this node's newest snapshot
        "raft_snapshot_index" => gauge(status.snapshot_index.unwrap_or(0)),
        /// Highest index purged from this node's Raft log
        "raft_purged_index" => gauge(status.purged_index.unwrap_or(0)),
        /// Seconds since a quorum last acknowledged this node as leader; 0 if it is not the leader
        "raft_quorum_ack_age_seconds" => ConstGauge::new(ack_age.as_secs_f64()),
        /// Number of Raft proposals on this node that are waiting for a result
        "raft_proposals_pending" => gauge(raft.proposals_pending()),
        /// Number of Raft log fsyncs since process start
        "raft_log_fsyncs" => gauge(counted.log_syncs()),
        /// Number of Raft log appends made durable since process start; one fsync can cover several
        "raft_log_appends" => gauge(counted.log_appends()),
        /// Number of snapshots that this node has built since process start
        "raft_snapshots_built" => gauge(counted.snapshots_built()),
        /// Number of snapshots that this node has received and installed since process start
        "raft_snapshots_installed" => gauge(counted.snapshots_installed()),
        /// Number of snapshot transfers to this node that resumed an interrupted transfer since process start
        "raft_snapshots_resumed" => gauge(counted.snapshots_resumed()),
        /// Number of leader changes that this node has seen since process start
        "raft_leader_changes" => gauge(counted.leader_changes()),
        /// Bytes received so far of the snapshot that this node is receiving or installing; 0 if there is none
        "raft_snapshot_arriving_done_bytes" => gauge(incoming.map_or(0, |bytes| bytes.done)),
        /// Total size in bytes of the snapshot that this node is receiving or installing; 0 if there is none
        "raft_snapshot_arriving_bytes" => gauge(incoming.map_or(0, |bytes| bytes.total)),
        /// Cluster level, as far as this node has applied the Raft log
        "cluster_level" => gauge(raft.cluster_level().0),
        /// Highest cluster level that this node supports
        "cluster_supported_level" => gauge(supported_level().0),
        /// Highest cluster level that each member supports, by node id and version; 0 if the member did not respond. Reported
        /// only by the leader
        "cluster_member_supported_level" => gauges(["member", "version"], levels),
    }
}

fn both_ways(name: &'static str, received: u64, sent: u64) -> [([&'static str; 2], u64); 2] {
    [([name, "in"], received), ([name, "out"], sent)]
}

pub(super) fn peers(registry: &mut Registry, peers: &PeerMetrics) {
    let channels = Channel::ALL.map(|channel| (channel.name(), peers.channel(channel)));
    let bytes = channels.map(|(name, it)| both_ways(name, it.bytes_in(), it.bytes_out()));
    let frames = channels.map(|(name, it)| both_ways(name, it.frames_in(), it.frames_out()));
    let refusals = RejectionReason::ALL.map(|why| {
        [
            (["here", why.name()], peers.rejections_sent(why)),
            (["there", why.name()], peers.rejections_received(why)),
        ]
    });
    let seconds = |micros| ConstGauge::new(Duration::from_micros(micros).as_secs_f64());
    let (round_trips, micros) = peers.control_rtt_micros();
    register! { registry,
        /// Bytes exchanged with peers since process start, including frame headers and excluding handshakes. `channel` is
        /// `append` (log entries, forwarded requests), `control` (votes, heartbeats, leadership transfer, repeated renewals) or `snapshot`;
        /// `direction` is `in` (received) or `out` (sent)
        "raft_peer_bytes" => gauges(["channel", "direction"], bytes.concat()),
        /// Number of frames exchanged with peers since process start, excluding handshakes. `channel` is `append` (log entries,
        /// forwarded requests), `control` (votes, heartbeats, leadership transfer, repeated renewals) or `snapshot`; `direction` is `in` (received)
        /// or `out` (sent)
        "raft_peer_frames" => gauges(["channel", "direction"], frames.concat()),
        /// Number of connections that this node has opened to peers since process start. `channel` is `append` (log entries,
        /// forwarded requests), `control` (votes, heartbeats, leadership transfer, repeated renewals) or `snapshot`
        "raft_peer_connects" => gauges(["channel"], channels.map(|(name, it)| ([name], it.connects()))),
        /// Number of failed attempts to connect to a peer since process start, including rejected handshakes. `channel` is
        /// `append` (log entries, forwarded requests), `control` (votes, heartbeats, leadership transfer, repeated renewals) or `snapshot`
        "raft_peer_dial_failures" => gauges(["channel"], channels.map(|(name, it)| ([name], it.dial_failures()))),
        /// Number of rejected peer handshakes since process start. `by` is the side that rejected: `here` (this node) or `there`
        /// (the peer). `reason` is `wrong-node` (another node is at the address), `wrong-cluster` (cluster IDs differ),
        /// `unsupported-version` (no common protocol version), `removed` (the connecting node was removed), `not-accepting` (the
        /// accepting node is stopping or cannot participate), `busy` (too many connections), `key-required` (the connecting node
        /// has no peer key), `no-key` (the accepting node has no peer key) or `wrong-key` (peer keys differ)
        "raft_peer_refusals" => gauges(["by", "reason"], refusals.concat()),
        /// Number of completed requests to peers on the control channel since process start
        "raft_peer_round_trips" => gauge(round_trips),
        /// Total round-trip time in seconds of completed requests to peers on the control channel since process start
        "raft_peer_round_trip_seconds" => seconds(micros),
        /// Round-trip time in seconds of the last completed request to a peer on the control channel
        "raft_peer_round_trip_last_seconds" => seconds(peers.control_rtt_micros_last()),
    }
}

pub(super) fn gossip(registry: &mut Registry, service: &Service, counted: &GossipCounters) {
    let messages = Kind::ALL.map(|kind| both_ways(kind.name(), counted.received(kind), counted.sent(kind)));
    let known = service.gossip_snapshot();
    let nodes = |status| known.view.nodes.iter().filter(|node| node.status == status).count() as u64;
    register! { registry,
        /// Number of gossip messages exchanged with other nodes since process start. `kind` is `push`, `pull`, `push-pull` or
        /// `delta` (anti-entropy), `rumors` (rumor mongering), `probe` (liveness probe) or `answer` (response to a probe);
        /// `direction` is `in` (received) or `out` (sent)
        "gossip_messages" => counters(["kind", "direction"], messages.concat()),
        /// Number of received gossip messages discarded since process start. `reason` is `wrong-key` (gossip keys differ, or only
        /// one side has a key), `replay` (duplicate), `too-old` (outside the replay window, or from an earlier process of the
        /// sender), `other-cluster` (for another cluster, or this node has none yet), `other-node` (for another node),
        /// `other-version` (different message format version) or `malformed` (cannot be decoded)
        "gossip_dropped" => counters(["reason"], DropReason::ALL.map(|why| ([why.name()], counted.dropped(why)))),
        /// Number of nodes known through gossip, including this one. `status` is `alive`, `suspect` (heartbeats are overdue and
        /// the node is being probed) or `dead` (no node can reach it)
        "gossip_nodes" => gauges(["status"], NodeStatus::ALL.map(|status| ([status.as_str()], nodes(status)))),
    }
}
