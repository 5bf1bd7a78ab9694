//! Runs the workload from a pod, through the cluster's Service, and checks its history.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_crds::names;
use holdfast_tests::harness::{OperationCounts, save_recording};
use holdfast_tests::history::{Budget, Recording, check, longest_outage};
use holdfast_tests::load;
use serde_json::json;

use crate::applications::{add_credentials, grant, push};
use crate::cluster::KubeCluster;
use crate::kube::Kube;
use crate::retry::{TIMEOUT, eventually};
use crate::seed;
use crate::suite::Suite;

const IMAGE: &str = "local/holdfast-load:dev";
const PROGRAM: &str = "/usr/local/bin/holdfast-load";
/// The longest gap between a client's acknowledged writes that a voluntary change may cause.
const VOLUNTARY_GAP_MAX: Duration = Duration::from_secs(2);
/// The timeout of calls while a Kubernetes node is silent: nothing else moves a client off its connection to that node.
const SILENCE_TIMEOUT_SECONDS: u64 = 3;
/// The minimum load for a meaningful history.
const WRITES_MIN: usize = 100;
const GRANTS_MIN: usize = 5;

/// A pod that runs `holdfast-load`.
#[derive(Debug)]
pub(crate) struct LoadPod {
    kube: Kube,
    pod: String,
    scope: String,
}

/// Figures of a history that passed the checkers.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub(crate) struct LoadReport {
    counts: OperationCounts,
    /// The longest time for which a client could not write.
    outage: Duration,
}

impl LoadPod {
    /// Starts the load, on `node` if given, and waits until it runs. Its names begin with `scope`.
    pub(crate) async fn start(cluster: &KubeCluster, scope: &str, node: Option<&str>) -> Result<Self> {
        Self::with_timeout(cluster, scope, node, load::TIMEOUT_SECONDS).await
    }

    /// Like [`Self::start`], for a step in which another Kubernetes node goes silent.
    pub(crate) async fn start_for_silence(cluster: &KubeCluster, scope: &str, node: &str) -> Result<Self> {
        Self::with_timeout(cluster, scope, Some(node), SILENCE_TIMEOUT_SECONDS).await
    }

    async fn with_timeout(
        cluster: &KubeCluster,
        scope: &str,
        node: Option<&str>,
        seconds: u64,
    ) -> Result<Self> {
        let kube = cluster.kube.clone();
        let pod = format!("clients-{scope}");
        let service = names::client_service(&cluster.name);
        let endpoint = format!("http://{service}.{}.svc:7700", kube.namespace());
        let seed = seed()?.to_string();
        let timeout = seconds.to_string();
        let mut container = json!({
            "name": "clients",
            "image": IMAGE,
            "command": [PROGRAM, "run", "--scope", scope, "--seed", seed, "--timeout", timeout],
            // Responses are validated against the OpenAPI document, which the harness finds relative to this path.
            "env": [{ "name": "CARGO_MANIFEST_DIR", "value": "/tests" }],
            "volumeMounts": [{ "name": "load", "mountPath": "/load" }],
        });
        let mut spec = json!({ "volumes": [{ "name": "load", "emptyDir": {} }] });
        if cluster.is_secured().await? {
            // The load reads the membership, to connect to every member.
            let subjects = [format!("sa:{}/default", kube.namespace())];
            grant(
                &kube,
                &pod,
                &json!({ "clusterRef": cluster.name, "role": "monitor", "subjects": subjects }),
            )
            .await?;
            add_credentials(cluster, &mut container, &mut spec);
        } else {
            push(&mut container["command"], json!(format!("--endpoint={endpoint}")));
        }
        if let Some(node) = node {
            spec["nodeSelector"] = json!({ "kubernetes.io/hostname": node });
        }
        kube.run_pod(&pod, container, spec).await?;
        eventually("the load to start", TIMEOUT, async || {
            let log = kube.kubectl(&["logs", &pod]).await?;
            ensure!(log.contains(load::WORKING), "its log is {log:?}");
            Ok(())
        })
        .await?;
        Ok(Self { kube, pod, scope: scope.to_owned() })
    }

    /// Stops the load and checks its history.
    pub(crate) async fn finish(self) -> Result<LoadReport> {
        let recording = eventually("the whole history", TIMEOUT, async || self.history().await).await?;
        self.kube.kubectl(&["delete", "pod", &self.pod, "--wait=false"]).await?;
        // The check is CPU-bound, and must not block a suite that runs concurrently.
        let judged = tokio::task::spawn_blocking(move || {
            let report = check(&recording, Budget::default());
            (recording, report)
        });
        let (recording, report) = judged.await.context("check the history")?;
        let history = &recording.history;
        if !report.is_clean() {
            let kept = save_recording(&recording)
                .map_or_else(|error| format!("{error:#}"), |path| path.display().to_string());
            bail!("the history is rejected; kept: {kept}\n{}", report.explain(&history.operations));
        }
        let writers = load::workload(seed()?, &self.scope).writer_ids();
        let outage = longest_outage(history, &writers).context("no client wrote")?;
        let counts = OperationCounts::of(history);
        ensure!(counts.writes >= WRITES_MIN && counts.grants >= GRANTS_MIN, "too little load: {counts:?}");
        Ok(LoadReport { counts, outage })
    }

    async fn history(&self) -> Result<Recording> {
        let printed = match self.kube.kubectl(&["exec", &self.pod, "--", PROGRAM, "finish"]).await {
            Ok(printed) => printed,
            // A client that got an invalid response has exited, and logged it.
            Err(error) => return Err(error.context(self.kube.kubectl(&["logs", &self.pod]).await?)),
        };
        let recording = Recording::read(printed.as_bytes())?;
        // A broken connection may truncate the output between two lines.
        let count = format!("{} operations", recording.history.operations.len());
        ensure!(recording.header.about == count, "got {count} of {}", recording.header.about);
        Ok(recording)
    }
}

impl LoadReport {
    /// Reports the figures, and fails the suite if the gap is too long for a voluntary change.
    pub(crate) fn voluntary(self, suite: &Suite, change: &str) {
        self.within(suite, change, VOLUNTARY_GAP_MAX);
    }

    /// The same with another limit.
    pub(crate) fn within(self, suite: &Suite, change: &str, gap_max: Duration) {
        suite.report(&self.to_string());
        suite.bound(&format!("longest write gap, {change}"), self.outage, gap_max);
    }
}

impl fmt::Display for LoadReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let OperationCounts { operations, writes, grants, refused, unknown } = self.counts;
        write!(
            f,
            "{operations} operations in order, {writes} writes and {grants} grants acknowledged, {refused} refusals, \
             {unknown} unknown; no client went without a write for longer than {} ms",
            self.outage.as_millis()
        )
    }
}
