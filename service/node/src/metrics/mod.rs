//! What a node counts. Each node has a registry of its own, so that several can live in one process. Labels are closed
//! sets, never names or keys.

mod activity;
mod claims;
pub(crate) mod sample;
mod tls;

use std::sync::Arc;
use std::time::Duration;

use holdfast_auth::audit::Audit;
use holdfast_auth::{AuthCounters, Denial};
use holdfast_gossiper::GossipCounters;
use holdfast_peer::PeerMetrics;
use holdfast_raft::RaftCounters;
use holdfast_runtime::tls::Tls;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};

use self::activity::Labeled;
use self::sample::register;
pub use activity::Activity;
pub(crate) use activity::ActivityMetrics;

/// The labels of a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestLabels {
    method: &'static str,
    route: String,
    code: u16,
}

impl RequestLabels {
    /// The labels of a request; `route` is the pattern that matched, never the path.
    pub fn new(method: &str, route: &str, code: u16) -> Self {
        // A client may invent methods; labels stay a closed set.
        let known = ["GET", "PUT", "POST", "DELETE", "HEAD", "OPTIONS", "PATCH"];
        let method = known.into_iter().find(|known| *known == method).unwrap_or("other");
        Self { method, route: route.to_owned(), code }
    }
}

/// The metrics of one node.
pub struct Metrics {
    pub(crate) registry: Registry,
    requests: Family<RequestLabels, Histogram, fn() -> Histogram>,
    requests_in_flight: Gauge,
    pub(crate) activity: Arc<ActivityMetrics>,
    denied: Labeled<2>,
    compactions: [Counter; 2],
    pub(crate) gossip: Arc<GossipCounters>,
    pub(crate) counters: Arc<RaftCounters>,
    pub(crate) peers: Arc<PeerMetrics>,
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
        auth: &AuthCounters,
        audit: &Audit,
    ) -> Self {
        let mut root = Registry::default();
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
        let denied = Labeled::new("token", ["missing", "wrong"]);
        let compactions = <[Counter; 2]>::default();
        register! { registry,
            /// Number of REST API requests that have been received and have no response yet
            "http_requests_in_flight" => requests_in_flight.clone(),
            /// Build information, always 1. `version` is the Holdfast version and `node` is this node's ID
            "build" => Info::new([("version", env!("CARGO_PKG_VERSION").to_owned()), ("node", node.to_owned())]),
            /// Number of admin requests rejected for lack of a valid admin token since process start. `token` is `missing` (none
            /// was sent) or `wrong` (it is not a configured token)
            "admin_requests_denied" => denied.family.clone(),
            /// Number of requests without a valid credential since process start. `reason` is `missing`, `invalid`, `expired` or
            /// `revoked`. In permissive mode these requests are served as anonymous
            "authentication_failures" => auth.failures.clone(),
            /// Number of times since process start that this node, as the leader, failed to fetch the signing keys of the
            /// Kubernetes API server or of an OIDC issuer
            "issuer_fetch_failures" => auth.fetch_failures.clone(),
            /// Number of audit log lines dropped since process start because the audit file or standard output was blocked, too
            /// slow or failing
            "audit_lines_dropped" => audit.counters().dropped.clone(),
            /// Number of compaction batches that this node has successfully proposed since process start
            "compaction_slices" => compactions[0].clone(),
            /// Number of rows deleted by compaction batches that this node has proposed since process start
            "compaction_rows" => compactions[1].clone(),
        }
        registry
            .register_collector(Box::new(FsyncDurations("raft_log_fsync_duration", Arc::clone(&counters))));
        tls::register(registry, tls);
        Self {
            registry: root,
            requests,
            requests_in_flight,
            activity,
            denied,
            compactions,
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
        self.denied.counters[usize::from(matches!(denial, Denial::WrongToken))].inc();
    }

    /// Counts a slice of a compaction that this node proposed.
    pub fn compacted(&self, rows: u64) {
        self.compactions[0].inc();
        self.compactions[1].inc_by(rows);
    }

    /// Returns the activity of the cluster. It does no I/O, and works on any node.
    pub fn activity(&self) -> Activity {
        self.activity.activity()
    }
}

/// The durations of the log's syncs, which the storage counts in buckets of its own.
#[derive(Debug)]
pub(crate) struct FsyncDurations(pub(crate) &'static str, pub(crate) Arc<RaftCounters>);

impl Collector for FsyncDurations {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let durations = self.1.log_sync_durations();
        let mut metric = encoder.encode_descriptor(
            self.0,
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
