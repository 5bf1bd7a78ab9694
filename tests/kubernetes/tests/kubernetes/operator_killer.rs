//! Repeatedly kills the operator right after it reports a step, while other work runs.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_crds::HoldfastCluster;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::helm_release::HelmRelease;
use crate::nodes::{NodeControl, PodProcesses};
use crate::pods;
use crate::retry::{TIMEOUT, eventually};
use crate::seed;
use crate::steps::{STEPS, StepWatch};

/// Older events are ignored: the operator has executed further steps since.
const EVENT_AGE_MAX: SignedDuration = SignedDuration::from_millis(700);
/// The kill follows the step by a random delay up to this, so that some kills interrupt the next step.
const KILL_DELAY_MS_MAX: u64 = 120;
/// The probability of a kill after a kind of step that has had one already.
const REPEAT_PROBABILITY: f64 = 0.1;
/// The probability that the Lease is kept, so that the next operator has to wait for its expiry.
const KEEP_LEASE_PROBABILITY: f64 = 0.2;

/// Kills operators, never members.
#[derive(Debug)]
pub(crate) struct OperatorKiller<'a> {
    release: &'a HelmRelease,
    nodes: Option<&'a NodeControl>,
    steps: StepWatch,
    rng: StdRng,
    /// The steps after which an operator was killed, in order.
    killed_after: Vec<String>,
    /// The intents that the killed operators left behind.
    unfinished: Vec<String>,
    last_kill: Option<Timestamp>,
}

/// A running operator, ready to be killed.
struct OperatorPod {
    pod: String,
    /// Its processes. Without [`NodeControl`] the pod is only deleted, and the operator can shut down gracefully.
    pod_processes: Option<PodProcesses>,
}

impl<'a> OperatorKiller<'a> {
    /// Watches the steps of all clusters in the namespace of the release.
    pub(crate) fn new(release: &'a HelmRelease, nodes: Option<&'a NodeControl>) -> Result<Self> {
        let steps = StepWatch::follow(&release.kube)?;
        let rng = StdRng::seed_from_u64(seed()?);
        Ok(Self {
            release,
            nodes,
            steps,
            rng,
            killed_after: Vec::new(),
            unfinished: Vec::new(),
            last_kill: None,
        })
    }

    /// Kills operators until `work` completes.
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let work = Box::pin(work);
        tokio::select! {
            worked = work => worked,
            ended = Box::pin(self.kill_repeatedly()) => match ended {
                Ok(never) => match never {},
                Err(error) => Err(error.context("kill operators")),
            },
        }
    }

    /// The steps after which an operator was killed.
    pub(crate) fn killed_after(&self) -> &[String] {
        &self.killed_after
    }

    /// Whether an operator was killed after this kind of step, or during it. A step has no event if the kill came just before that.
    pub(crate) fn has_interrupted(&self, step: &str) -> bool {
        self.killed_after.iter().chain(&self.unfinished).any(|interrupted| interrupted == step)
    }

    /// The kinds of steps after which none was killed yet.
    pub(crate) fn missing(&self) -> Vec<&'static str> {
        STEPS.into_iter().filter(|step| !self.killed_after.iter().any(|after| after == step)).collect()
    }

    async fn kill_repeatedly(&mut self) -> Result<Infallible> {
        let mut victim = self.victim().await?;
        loop {
            let step = self.next_fatal_step().await?;
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(0..=KILL_DELAY_MS_MAX))).await;
            if let Some(pod_processes) = &victim.pod_processes {
                pod_processes.kill();
            }
            self.last_kill = Some(Timestamp::now());
            self.killed_after.push(step);
            let kube = &self.release.kube;
            // The kubelet would restart the container with a growing backoff; a new pod starts at once.
            kube.kubectl(&["delete", "pod", &victim.pod, "--grace-period=0", "--force", "--wait=false"])
                .await?;
            let clusters: Vec<HoldfastCluster> = kube.list("holdfastclusters", "").await?;
            self.unfinished
                .extend(clusters.into_iter().filter_map(|cluster| Some(cluster.status?.intent?.step)));
            // The old Lease holds the next operator back until it is known, or its first steps would pass without a kill.
            victim = self.victim().await?;
            // One that was not killed has released the Lease.
            if !self.rng.random_bool(KEEP_LEASE_PROBABILITY) && victim.pod_processes.is_some() {
                kube.kubectl(&["delete", "leases", "--all"]).await?;
            }
        }
    }

    /// Waits for a running operator.
    async fn victim(&self) -> Result<OperatorPod> {
        eventually("an operator to kill", TIMEOUT, async || {
            let running = self.release.operators("Running").await?;
            let pod = running.iter().find(|pod| pod.metadata.deletion_timestamp.is_none());
            let pod = pods::name(pod.context("none runs")?).to_owned();
            let pod_processes = match self.nodes {
                Some(nodes) => Some(nodes.pod_processes(self.release.kube.namespace(), &pod).await?),
                None => None,
            };
            ensure!(!pod_processes.as_ref().is_some_and(PodProcesses::is_empty), "{pod} has no process");
            Ok(OperatorPod { pod, pod_processes })
        })
        .await
    }

    /// Waits for a step after which the operator should be killed.
    async fn next_fatal_step(&mut self) -> Result<String> {
        loop {
            let event = self.steps.next().await?;
            let is_fresh = Timestamp::now().duration_since(event.at) <= EVENT_AGE_MAX;
            let is_new = !self.killed_after.contains(&event.step);
            if is_fresh && (is_new || self.rng.random_bool(REPEAT_PROBABILITY)) {
                return Ok(event.step);
            }
            // The victim can complete another step during the delay. The kill then came right after that one.
            let is_right_after = |kill: Timestamp| {
                (SignedDuration::ZERO..=EVENT_AGE_MAX).contains(&kill.duration_since(event.at))
            };
            if is_new && self.last_kill.is_some_and(is_right_after) {
                self.killed_after.push(event.step);
            }
        }
    }
}
