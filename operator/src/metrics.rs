//! The operator's Prometheus metrics. Label values are closed sets or the names of resources.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_crds::HoldfastClusterStatus;
use holdfast_crds::cluster::{BlockedBy, MemberState, PlanStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use crate::backup::metrics::ScheduleMetrics;
use crate::cluster::conditions::SECURED;
use crate::cluster::plan::Guard;

/// How long a cluster's metrics are exported after its last reconcile. It may have been deleted.
const STATUS_TTL: Duration = Duration::from_secs(900);

/// The result of a reconcile or a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReconcileResult {
    /// It succeeded.
    Ok,
    /// The API server or the leader rejected it for now.
    Blocked,
    /// Its objects changed concurrently.
    Stale,
    /// It failed.
    Error,
}

impl ReconcileResult {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Blocked => "held",
            Self::Stale => "stale",
            Self::Error => "error",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResultLabel {
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StepLabels {
    step: &'static str,
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GuardLabel {
    guard: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct ClusterLabels {
    namespace: String,
    cluster: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MemberLabels {
    namespace: String,
    cluster: String,
    state: &'static str,
}

/// The last status of one cluster.
struct CachedStatus {
    at: Instant,
    status: HoldfastClusterStatus,
}

/// The metrics of one operator replica.
pub(crate) struct OperatorMetrics {
    registry: Registry,
    leading: Gauge,
    reconciles: Family<ResultLabel, Counter>,
    reconcile_duration: Histogram,
    steps: Family<StepLabels, Counter>,
    holds: Family<GuardLabel, Gauge>,
    margin: Family<ClusterLabels, Gauge>,
    voters: Family<ClusterLabels, Gauge>,
    members: Family<MemberLabels, Gauge>,
    step_age: Family<ClusterLabels, Gauge>,
    secured: Family<ClusterLabels, Gauge>,
    clusters: Mutex<BTreeMap<ClusterLabels, CachedStatus>>,
    pub(crate) schedules: ScheduleMetrics,
}

impl OperatorMetrics {
    pub(crate) fn new() -> Self {
        let metrics = Self {
            registry: Registry::with_prefix("holdfast"),
            leading: Gauge::default(),
            reconciles: Family::default(),
            // 1 ms to 32 s.
            reconcile_duration: Histogram::new(exponential_buckets(0.001, 2.0, 16)),
            steps: Family::default(),
            holds: Family::default(),
            margin: Family::default(),
            voters: Family::default(),
            members: Family::default(),
            step_age: Family::default(),
            secured: Family::default(),
            clusters: Mutex::default(),
            schedules: ScheduleMetrics::default(),
        };
        metrics.registered()
    }

    fn registered(mut self) -> Self {
        let registry = &mut self.registry;
        registry.register_collector(Box::new(crate::telemetry::DroppedLogLines));
        registry.register(
            "operator_leading",
            "1 if this operator replica holds the leader election Lease, otherwise 0",
            self.leading.clone(),
        );
        registry.register(
            "operator_reconciles",
            "Reconciles of HoldfastCluster resources, by result",
            self.reconciles.clone(),
        );
        registry.register_with_unit(
            "operator_reconcile_duration",
            "Duration of a HoldfastCluster reconcile, including the step it executes",
            Unit::Seconds,
            self.reconcile_duration.clone(),
        );
        registry.register(
            "operator_steps",
            "Steps that the operator attempted, by step and result",
            self.steps.clone(),
        );
        registry.register(
            "operator_holds",
            "Reasons that currently block a cluster's next step, summed over all clusters, by guard",
            self.holds.clone(),
        );
        registry.register(
            "cluster_quorum_margin",
            "Number of additional voters that can fail without losing quorum; negative if quorum is lost",
            self.margin.clone(),
        );
        registry.register("cluster_voters", "Number of voters of the cluster", self.voters.clone());
        registry.register(
            "cluster_members",
            "Number of members of the cluster, by state",
            self.members.clone(),
        );
        registry.register_with_unit(
            "cluster_step_age",
            "Time since the cluster's current step started",
            Unit::Seconds,
            self.step_age.clone(),
        );
        registry.register(
            "cluster_secured",
            "1 if the cluster's Secured condition is True, 0 if it is False",
            self.secured.clone(),
        );
        self.schedules.register(registry);
        self
    }

    /// Records whether this replica holds the Lease, and clears the cluster metrics, which only the holder
    /// exports.
    pub(crate) fn set_leading(&self, is_leading: bool) {
        self.leading.set(i64::from(is_leading));
        self.clusters.lock().clear();
        self.schedules.clear();
    }

    /// Counts a reconcile.
    pub(crate) fn record_reconcile(&self, result: ReconcileResult, took: Duration) {
        self.reconciles.get_or_create(&ResultLabel { result: result.as_str() }).inc();
        self.reconcile_duration.observe(took.as_secs_f64());
    }

    /// Counts a step.
    pub(crate) fn record_step(&self, step: &'static str, result: ReconcileResult) {
        self.steps.get_or_create(&StepLabels { step, result: result.as_str() }).inc();
    }

    /// Records the latest status of a cluster.
    pub(crate) fn record_status(&self, namespace: &str, cluster: &str, status: HoldfastClusterStatus) {
        let labels = ClusterLabels { namespace: namespace.to_owned(), cluster: cluster.to_owned() };
        let cached = CachedStatus { at: Instant::now(), status };
        self.clusters.lock().insert(labels, cached);
    }

    /// Records that a guard keeps the operator from managing a cluster, and drops the cluster's other
    /// metrics.
    pub(crate) fn record_unmanaged(&self, namespace: &str, cluster: &str, guard: Guard) {
        let guard = guard.name().to_owned();
        let since = Time(Timestamp::now());
        let blocked_by = vec![BlockedBy { guard, reason: String::new(), since }];
        let plan = PlanStatus { next_step: String::new(), blocked_by };
        self.record_status(
            namespace,
            cluster,
            HoldfastClusterStatus { plan, ..HoldfastClusterStatus::default() },
        );
    }

    /// Encodes all metrics in the OpenMetrics text format.
    pub(crate) fn encode(&self, now: Timestamp) -> String {
        // Hold the lock until the text is complete: a concurrent scrape would count every cluster twice.
        let mut clusters = self.clusters.lock();
        clusters.retain(|_, cached| cached.at.elapsed() < STATUS_TTL);
        self.update_gauges(&clusters, now);
        self.schedules.update(now);
        let mut text = String::new();
        text::encode(&mut text, &self.registry).expect("a string takes any text");
        text
    }

    fn update_gauges(&self, clusters: &BTreeMap<ClusterLabels, CachedStatus>, now: Timestamp) {
        let Self { holds, margin, voters, members, step_age, secured, .. } = self;
        holds.clear();
        margin.clear();
        voters.clear();
        members.clear();
        step_age.clear();
        secured.clear();
        for (labels, CachedStatus { status, .. }) in clusters {
            if let Some(quorum) = &status.quorum {
                margin.get_or_create(labels).set(i64::from(quorum.margin));
                voters.get_or_create(labels).set(i64::from(quorum.voters));
            }
            if let Some(intent) = &status.intent {
                step_age.get_or_create(labels).set(now.duration_since(intent.since.0).as_secs());
            }
            if let Some(known) =
                status.conditions.iter().find(|one| one.type_ == SECURED && one.status != "Unknown")
            {
                secured.get_or_create(labels).set(i64::from(known.status == "True"));
            }
            for blocked in &status.plan.blocked_by {
                holds.get_or_create(&GuardLabel { guard: blocked.guard.clone() }).inc();
            }
            for member in &status.members {
                let ClusterLabels { namespace, cluster } = labels.clone();
                members.get_or_create(&MemberLabels { namespace, cluster, state: state(member.state) }).inc();
            }
        }
    }
}

const fn state(state: MemberState) -> &'static str {
    match state {
        MemberState::Alive => "alive",
        MemberState::Suspect => "suspect",
        MemberState::Down => "down",
        MemberState::DataLost => "data-lost",
        MemberState::Unknown => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;
    use std::time::Duration;

    use holdfast_crds::HoldfastClusterStatus;
    use holdfast_crds::cluster::{BlockedBy, PlanStatus, QuorumStatus};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::{OperatorMetrics, ReconcileResult};
    use crate::cluster::plan::Guard;
    use crate::condition::{ConditionStatus, ConditionValue, set_condition};
    use crate::fixtures::at;

    /// Returns the names of the samples that Prometheus' Python parser finds in a page.
    fn parsed_by_prometheus(text: &str) -> String {
        let page = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&page, text).unwrap();
        let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or(env!("CARGO_MANIFEST_DIR").into());
        let root = Path::new(&package).join("..");
        let mut parser = Command::new(root.join(".ci/consumer-python"));
        let output =
            parser.arg(root.join("tests/consumers/parse_metrics.py")).arg(page.path()).output().unwrap();
        assert!(output.status.success(), "{}{text}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    #[ignore = "needs an outside program: make test-ecosystem"]
    fn cluster_metrics_are_exported_only_while_this_replica_leads() {
        let metrics = OperatorMetrics::new();
        metrics.set_leading(true);
        metrics.record_reconcile(ReconcileResult::Ok, Duration::from_millis(5));
        metrics.record_step("AddMember", ReconcileResult::Blocked);
        let waits = BlockedBy { guard: "CatchingUp".to_owned(), reason: String::new(), since: Time(at(0)) };
        let mut conditions = Vec::new();
        let open = ConditionValue {
            status: ConditionStatus::False,
            reason: "ClientsOpen".into(),
            message: String::new(),
        };
        set_condition(&mut conditions, "Secured", open, None, at(0));
        let status = HoldfastClusterStatus {
            quorum: Some(QuorumStatus { voters: 3, size: 2, healthy_voters: 2, margin: 0 }),
            plan: PlanStatus { next_step: String::new(), blocked_by: vec![waits] },
            conditions,
            ..HoldfastClusterStatus::default()
        };
        metrics.record_status("apps", "prod", status);
        metrics.record_unmanaged("apps", "test", Guard::InvalidSpec);
        let text = metrics.encode(at(10));
        for line in [
            "holdfast_operator_leading 1\n",
            "holdfast_cluster_secured{namespace=\"apps\",cluster=\"prod\"} 0\n",
            "holdfast_operator_reconciles_total{result=\"ok\"} 1\n",
            "holdfast_operator_steps_total{step=\"AddMember\",result=\"held\"} 1\n",
            "holdfast_operator_holds{guard=\"CatchingUp\"} 1\n",
            "holdfast_operator_holds{guard=\"InvalidSpec\"} 1\n",
            "holdfast_cluster_voters{namespace=\"apps\",cluster=\"prod\"} 3\n",
            "holdfast_cluster_quorum_margin{namespace=\"apps\",cluster=\"prod\"} 0\n",
        ] {
            assert!(text.contains(line), "{line}{text}");
        }
        assert!(
            parsed_by_prometheus(&text).contains("holdfast_operator_reconcile_duration_seconds_bucket\n")
        );
        metrics.set_leading(false);
        assert!(!metrics.encode(at(10)).contains("apps"));
    }
}
