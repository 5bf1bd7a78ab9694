//! What a node counts. Each node has a registry of its own, so that several can live in one process. Labels are closed
//! sets, never names or keys.

mod access;
mod activity;
mod admission;
mod agreement;
mod arrival;
mod audit;
mod claims;
mod disk;
mod gossip;
mod identity;
mod level;
mod log;
mod process;
mod streams;
mod tls;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use holdfast_core::domain::{Fault, Tables, View};
use holdfast_core::limits::PAGE_ROWS_MAX;
use holdfast_peer::{Channel, PeerMetrics, RejectionReason};
use holdfast_raft::{RaftCounters, Role};
use holdfast_runtime::tls::Tls;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use crate::audit::Audit;
use crate::auth::{Authenticator, Denial};
use crate::gossip::GossipCounters;
use crate::metrics::access::AccessCounters;
use crate::metrics::admission::AdmissionGauges;
use crate::metrics::agreement::AgreementGauges;
use crate::metrics::arrival::ArrivalGauges;
use crate::metrics::disk::DiskGauges;
use crate::metrics::gossip::GossipMetrics;
use crate::metrics::level::LevelGauges;
use crate::metrics::streams::StreamGauges;
use crate::service::Service;

pub use activity::Activity;
pub(crate) use activity::ActivityMetrics;

/// A counter that is kept elsewhere and copied when somebody asks.
type CopiedCounter = Gauge<u64, AtomicU64>;

/// The labels of a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestLabels {
    method: String,
    route: String,
    code: u16,
}

impl RequestLabels {
    /// The labels of a request; `route` is the pattern that matched, never the path.
    pub fn new(method: &str, route: &str, code: u16) -> Self {
        // A client may invent methods; labels stay a closed set.
        let known = matches!(method, "GET" | "PUT" | "POST" | "DELETE" | "HEAD" | "OPTIONS" | "PATCH");
        let method = if known { method } else { "other" };
        Self { method: method.to_owned(), route: route.to_owned(), code }
    }
}

/// The metrics of one node.
pub struct Metrics {
    registry: Registry,
    requests: Family<RequestLabels, Histogram, fn() -> Histogram>,
    requests_in_flight: Gauge,
    activity: Arc<ActivityMetrics>,
    raft: RaftGauges,
    store: StoreGauges,
    streams: StreamGauges,
    admission: AdmissionGauges,
    access: AccessCounters,
    arrival: ArrivalGauges,
    disk: DiskGauges,
    agreement: AgreementGauges,
    level: LevelGauges,
    gossip: GossipMetrics,
    counters: Arc<RaftCounters>,
    peers: Arc<PeerMetrics>,
}

#[derive(Default)]
struct RaftGauges {
    has_leader: Gauge,
    is_leader: Gauge,
    term: CopiedCounter,
    last_log_index: CopiedCounter,
    committed_index: CopiedCounter,
    applied_index: CopiedCounter,
    snapshot_index: CopiedCounter,
    purged_index: CopiedCounter,
    quorum_ack_age_seconds: Gauge<f64, AtomicU64>,
    proposals_pending: Gauge,
    log_fsyncs: CopiedCounter,
    log_appends: CopiedCounter,
    snapshots_built: CopiedCounter,
    snapshots_installed: CopiedCounter,
    leader_changes: CopiedCounter,
    peers: PeerGauges,
}

#[derive(Default)]
struct PeerGauges {
    bytes: Family<TrafficLabels, CopiedCounter>,
    frames: Family<TrafficLabels, CopiedCounter>,
    connects: Family<ChannelLabels, CopiedCounter>,
    dial_failures: Family<ChannelLabels, CopiedCounter>,
    refusals: Family<RefusalLabels, CopiedCounter>,
    round_trips: CopiedCounter,
    round_trip_seconds: Gauge<f64, AtomicU64>,
    round_trip_last_seconds: Gauge<f64, AtomicU64>,
}

/// A connection to or from a peer, and the direction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TrafficLabels {
    channel: &'static str,
    direction: &'static str,
}

/// A connection to a peer.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ChannelLabels {
    channel: &'static str,
}

/// A refused handshake: who refused, and why.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RefusalLabels {
    by: &'static str,
    reason: &'static str,
}

#[derive(Default)]
struct StoreGauges {
    revision: CopiedCounter,
    sessions: CopiedCounter,
    claims: CopiedCounter,
    tombstones: CopiedCounter,
    idempotency_records: CopiedCounter,
    idempotency_bytes: CopiedCounter,
    namespaces: CopiedCounter,
    keys: CopiedCounter,
    waiting_requests: Gauge,
    compacted_revision: CopiedCounter,
    events_compacted_revision: CopiedCounter,
    superseded_versions: CopiedCounter,
    history_bytes: CopiedCounter,
    logged_events: CopiedCounter,
    compaction_slices: Counter,
    compaction_rows: Counter,
}

/// One request in flight; counted until it is dropped.
#[must_use]
pub struct RequestInFlight(Gauge);

impl Drop for RequestInFlight {
    fn drop(&mut self) {
        self.0.dec();
    }
}

fn request_buckets() -> Histogram {
    // 0.5 ms to 16 s.
    Histogram::new(exponential_buckets(0.000_5, 2.0, 16))
}

impl Metrics {
    /// The metrics of a node.
    pub(crate) fn new(
        node: &str,
        (activity, counters): (Arc<ActivityMetrics>, Arc<RaftCounters>),
        peers: Arc<PeerMetrics>,
        gossip: Arc<GossipCounters>,
        tls: Option<&Tls>,
        auth: &Authenticator,
        audit: &Audit,
    ) -> Self {
        let mut root = Registry::default();
        root.register_collector(Box::new(process::ProcessMetrics));
        let registry = root.sub_registry_with_prefix("holdfast");
        activity.register(registry);
        let requests =
            Family::<RequestLabels, Histogram, fn() -> Histogram>::new_with_constructor(request_buckets);
        let requests_in_flight = Gauge::default();
        registry.register_with_unit(
            "http_request_duration",
            "Time from receiving the headers of a REST API request until its response headers are ready. \
             `method` is the HTTP method (`other` if unrecognized), `route` is the matched route pattern \
             (`unmatched` if none) and `code` is the HTTP status code",
            Unit::Seconds,
            requests.clone(),
        );
        registry.register(
            "http_requests_in_flight",
            "Number of REST API requests that have been received and have no response yet",
            requests_in_flight.clone(),
        );
        let build = prometheus_client::metrics::info::Info::new(vec![
            ("version".to_owned(), env!("CARGO_PKG_VERSION").to_owned()),
            ("node".to_owned(), node.to_owned()),
        ]);
        registry.register(
            "build",
            "Build information, always 1. `version` is the Holdfast version and `node` is this node's ID",
            build,
        );
        registry.register_collector(Box::new(FsyncDurations(Arc::clone(&counters))));
        let raft = RaftGauges::default();
        raft.register(registry);
        let store = StoreGauges::default();
        store.register(registry);
        let streams = StreamGauges::default();
        streams.register(registry);
        let admission = AdmissionGauges::default();
        admission.register(registry);
        let access = AccessCounters::default();
        access.register(registry);
        tls::register(registry, tls);
        registry.register_collector(Box::new(identity::IdentityMetrics(auth.counters())));
        registry.register_collector(Box::new(audit::AuditMetrics(audit.counters())));
        let arrival = ArrivalGauges::default();
        arrival.register(registry);
        let disk = DiskGauges::default();
        disk.register(registry);
        registry.register_collector(Box::new(log::DroppedLogLines));
        let agreement = AgreementGauges::default();
        agreement.register(registry);
        let level = LevelGauges::default();
        level.register(registry);
        let gossip = GossipMetrics::new(gossip);
        gossip.register(registry);
        Self {
            registry: root,
            activity,
            requests,
            requests_in_flight,
            raft,
            store,
            streams,
            admission,
            access,
            arrival,
            disk,
            agreement,
            level,
            gossip,
            counters,
            peers,
        }
    }

    /// Counts a request until the returned value is dropped.
    pub fn request_began(&self) -> RequestInFlight {
        self.requests_in_flight.inc();
        RequestInFlight(self.requests_in_flight.clone())
    }

    /// Counts an answered request.
    pub fn request_ended(&self, labels: RequestLabels, took: Duration) {
        self.requests.get_or_create(&labels).observe(took.as_secs_f64());
    }

    /// Counts a request that nobody may send without a valid token.
    pub(crate) fn denied(&self, denial: Denial) {
        self.access.count(denial);
    }

    /// Counts a slice of a compaction that this node proposed.
    pub fn compacted(&self, rows: u64) {
        self.store.compaction_slices.inc();
        self.store.compaction_rows.inc_by(rows);
    }

    /// Returns the activity of the cluster. It does no I/O, and works on any node.
    pub fn activity(&self) -> Activity {
        self.activity.activity()
    }

    /// Copies what is counted elsewhere.
    pub(crate) fn observe(&self, service: &Service, connections: usize) {
        let status = service.raft.status();
        let raft = &self.raft;
        raft.has_leader.set(i64::from(status.leader.is_some()));
        raft.is_leader.set(i64::from(status.role == Role::Leader));
        raft.term.set(status.term);
        raft.last_log_index.set(status.last_log_index.unwrap_or(0));
        raft.committed_index.set(status.committed_index.unwrap_or(0));
        raft.applied_index.set(status.applied_index.unwrap_or(0));
        raft.snapshot_index.set(status.snapshot_index.unwrap_or(0));
        raft.purged_index.set(status.purged_index.unwrap_or(0));
        raft.quorum_ack_age_seconds
            .set(status.quorum_ack_ms().map_or(0.0, |ms| Duration::from_millis(ms).as_secs_f64()));
        raft.proposals_pending.set(i64::try_from(service.raft.proposals_pending()).unwrap_or(i64::MAX));
        raft.log_fsyncs.set(self.counters.log_syncs());
        raft.log_appends.set(self.counters.log_appends());
        raft.snapshots_built.set(self.counters.snapshots_built());
        raft.snapshots_installed.set(self.counters.snapshots_installed());
        raft.leader_changes.set(self.counters.leader_changes());
        raft.peers.observe(&self.peers);
        self.activity.observe();
        self.streams.observe(&service.feed);
        self.admission.observe(&service.admission, connections);
        self.arrival.observe(&self.counters);
        self.disk.observe(service);
        self.agreement.observe(service, &self.counters);
        self.level.observe(service);
        self.gossip.observe(service);
        self.store.waiting_requests.set(i64::try_from(service.waits.count()).unwrap_or(i64::MAX));
        if let Ok((meta, keys)) = service.raft.read(|view| Ok((view.meta()?, count_keys(view)?))) {
            self.store.keys.set(keys);
            let counters = &meta.counters;
            self.store.revision.set(meta.revision.as_u64());
            self.store.sessions.set(counters.sessions);
            self.store.claims.set(counters.claims);
            self.store.tombstones.set(counters.tombstones);
            self.store.idempotency_records.set(counters.replay_records);
            self.store.idempotency_bytes.set(counters.replay_bytes);
            self.store.namespaces.set(counters.namespaces);
            self.store.compacted_revision.set(meta.compacted_revision.as_u64());
            self.store.events_compacted_revision.set(meta.events_compacted_revision.as_u64());
            self.store.superseded_versions.set(counters.superseded);
            self.store.history_bytes.set(counters.history_bytes);
            self.store.logged_events.set(counters.events);
        }
    }

    /// The metrics as OpenMetrics text.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry)
            .expect("writing to a string cannot fail");
        text
    }
}

/// Sums the key counts that the namespaces store. It reads no key.
fn count_keys(view: &View<'_, impl Tables>) -> Result<u64, Fault> {
    let (mut keys, mut after) = (0, None);
    loop {
        let page = view.namespaces(after.as_ref(), PAGE_ROWS_MAX)?;
        keys += page.items.iter().map(|namespace| namespace.keys).sum::<u64>();
        after = page.next;
        if after.is_none() {
            return Ok(keys);
        }
    }
}

/// The durations of the log's syncs, which the storage counts in buckets of its own.
#[derive(Debug)]
struct FsyncDurations(Arc<RaftCounters>);

impl Collector for FsyncDurations {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let durations = self.0.log_sync_durations();
        let mut metric = encoder.encode_descriptor(
            "raft_log_fsync_duration",
            "Duration of each fsync of the Raft log.",
            Some(&Unit::Seconds),
            MetricType::Histogram,
        )?;
        metric.encode_histogram::<NoLabelSet>(
            durations.sum_seconds,
            durations.count,
            &durations.buckets,
            None,
        )
    }
}

impl RaftGauges {
    fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("raft");
        registry.register(
            "has_leader",
            "1 if this node knows the current leader, otherwise 0",
            self.has_leader.clone(),
        );
        registry.register("is_leader", "1 if this node is the leader, otherwise 0", self.is_leader.clone());
        registry.register("term", "Highest Raft term that this node has seen", self.term.clone());
        registry.register(
            "last_log_index",
            "Index of the last entry in this node's Raft log",
            self.last_log_index.clone(),
        );
        registry.register(
            "committed_index",
            "Highest Raft log index that this node knows to be committed",
            self.committed_index.clone(),
        );
        registry.register(
            "applied_index",
            "Highest Raft log index that this node has applied",
            self.applied_index.clone(),
        );
        registry.register(
            "snapshot_index",
            "Last Raft log index included in this node's newest snapshot",
            self.snapshot_index.clone(),
        );
        registry.register(
            "purged_index",
            "Highest index purged from this node's Raft log",
            self.purged_index.clone(),
        );
        registry.register(
            "quorum_ack_age_seconds",
            "Seconds since a quorum last acknowledged this node as leader; 0 if it is not the leader",
            self.quorum_ack_age_seconds.clone(),
        );
        registry.register(
            "proposals_pending",
            "Number of Raft proposals on this node that are waiting for a result",
            self.proposals_pending.clone(),
        );
        registry.register(
            "log_fsyncs",
            "Number of Raft log fsyncs since process start",
            self.log_fsyncs.clone(),
        );
        registry.register(
            "log_appends",
            "Number of Raft log appends made durable since process start; one fsync can cover several",
            self.log_appends.clone(),
        );
        registry.register(
            "snapshots_built",
            "Number of snapshots that this node has built since process start",
            self.snapshots_built.clone(),
        );
        registry.register(
            "snapshots_installed",
            "Number of snapshots that this node has received and installed since process start",
            self.snapshots_installed.clone(),
        );
        registry.register(
            "leader_changes",
            "Number of leader changes that this node has seen since process start",
            self.leader_changes.clone(),
        );
        self.peers.register(registry);
    }
}

impl PeerGauges {
    fn register(&self, registry: &mut Registry) {
        registry.register(
            "peer_bytes",
            "Bytes exchanged with peers since process start, including frame headers and excluding \
             handshakes. `channel` is `append` (log entries, forwarded requests), `control` (votes, heartbeats, leadership \
             transfer) or `snapshot`; `direction` is `in` (received) or `out` (sent)",
            self.bytes.clone(),
        );
        registry.register(
            "peer_frames",
            "Number of frames exchanged with peers since process start, excluding handshakes. `channel` is \
             `append` (log entries, forwarded requests), `control` (votes, heartbeats, leadership transfer) or `snapshot`; \
             `direction` is `in` (received) or `out` (sent)",
            self.frames.clone(),
        );
        registry.register(
            "peer_connects",
            "Number of connections that this node has opened to peers since process start. `channel` is \
             `append` (log entries, forwarded requests), `control` (votes, heartbeats, leadership transfer) or `snapshot`",
            self.connects.clone(),
        );
        registry.register(
            "peer_dial_failures",
            "Number of failed attempts to connect to a peer since process start, including rejected \
             handshakes. `channel` is `append` (log entries, forwarded requests), `control` (votes, heartbeats, leadership \
             transfer) or `snapshot`",
            self.dial_failures.clone(),
        );
        registry.register(
            "peer_refusals",
            "Number of rejected peer handshakes since process start. `by` is the side that rejected: `here` \
             (this node) or `there` (the peer). `reason` is `wrong-node` (another node is at the address), \
             `wrong-cluster` (cluster IDs differ), `unsupported-version` (no common protocol version), \
             `removed` (the connecting node was removed), `not-accepting` (the accepting node is stopping or \
             cannot participate), `busy` (too many connections), `key-required` (the connecting node has no \
             peer key), `no-key` (the accepting node has no peer key) or `wrong-key` (peer keys differ)",
            self.refusals.clone(),
        );
        registry.register(
            "peer_round_trips",
            "Number of completed requests to peers on the control channel since process start",
            self.round_trips.clone(),
        );
        registry.register(
            "peer_round_trip_seconds",
            "Total round-trip time in seconds of completed requests to peers on the control channel since \
             process start",
            self.round_trip_seconds.clone(),
        );
        registry.register(
            "peer_round_trip_last_seconds",
            "Round-trip time in seconds of the last completed request to a peer on the control channel",
            self.round_trip_last_seconds.clone(),
        );
    }

    fn observe(&self, peers: &PeerMetrics) {
        for kind in Channel::ALL {
            let (channel, counted) = (kind.name(), peers.channel(kind));
            let labels = |direction| TrafficLabels { channel, direction };
            self.bytes.get_or_create(&labels("out")).set(counted.bytes_out());
            self.bytes.get_or_create(&labels("in")).set(counted.bytes_in());
            self.frames.get_or_create(&labels("out")).set(counted.frames_out());
            self.frames.get_or_create(&labels("in")).set(counted.frames_in());
            self.connects.get_or_create(&ChannelLabels { channel }).set(counted.connects());
            self.dial_failures.get_or_create(&ChannelLabels { channel }).set(counted.dial_failures());
        }
        for refusal in RejectionReason::ALL {
            let reason = refusal.name();
            self.refusals
                .get_or_create(&RefusalLabels { by: "here", reason })
                .set(peers.rejections_sent(refusal));
            self.refusals
                .get_or_create(&RefusalLabels { by: "there", reason })
                .set(peers.rejections_received(refusal));
        }
        let (count, micros) = peers.control_rtt_micros();
        self.round_trips.set(count);
        self.round_trip_seconds.set(Duration::from_micros(micros).as_secs_f64());
        let last = Duration::from_micros(peers.control_rtt_micros_last());
        self.round_trip_last_seconds.set(last.as_secs_f64());
    }
}

impl StoreGauges {
    fn register(&self, registry: &mut Registry) {
        registry.register(
            "store_revision",
            "Current revision of the store on this node",
            self.revision.clone(),
        );
        registry.register("sessions", "Number of live sessions", self.sessions.clone());
        registry.register("claims", "Number of lock claims, held or queued", self.claims.clone());
        registry.register(
            "tombstones",
            "Number of ended session and claim IDs retained as tombstones, excluding those that a live \
             session retains",
            self.tombstones.clone(),
        );
        registry.register(
            "idempotency_records",
            "Number of stored idempotency records",
            self.idempotency_records.clone(),
        );
        registry.register(
            "idempotency_bytes",
            "Bytes of responses stored in idempotency records",
            self.idempotency_bytes.clone(),
        );
        registry.register("config_keys", "Number of config keys in all namespaces", self.keys.clone());
        registry.register("namespaces", "Number of namespaces", self.namespaces.clone());
        registry.register(
            "lock_waiting_requests",
            "Number of requests on this node that are waiting for a lock",
            self.waiting_requests.clone(),
        );
        self.register_past(registry);
    }

    fn register_past(&self, registry: &mut Registry) {
        registry.register(
            "config_compacted_revision",
            "Revision up to which config history is compacted: older versions may be missing, and changes up \
             to it can no longer be watched",
            self.compacted_revision.clone(),
        );
        registry.register(
            "events_compacted_revision",
            "Revision up to which lock and session events are compacted and can no longer be watched",
            self.events_compacted_revision.clone(),
        );
        registry.register(
            "config_superseded_versions",
            "Number of superseded versions of config keys retained in the history",
            self.superseded_versions.clone(),
        );
        registry.register(
            "config_history_bytes",
            "Bytes of keys and values in the superseded config versions retained in the history",
            self.history_bytes.clone(),
        );
        registry.register(
            "logged_events",
            "Number of lock and session events retained for watches",
            self.logged_events.clone(),
        );
        registry.register(
            "compaction_slices",
            "Number of compaction batches that this node has successfully proposed since process start",
            self.compaction_slices.clone(),
        );
        registry.register(
            "compaction_rows",
            "Number of rows deleted by compaction batches that this node has proposed since process start",
            self.compaction_rows.clone(),
        );
    }
}
