//! Controls the nodes of a test cluster, through the scripts in `tests/kubernetes/kind-cluster` or `tests/kubernetes/local-cluster`.

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::program::{run, run_for};

/// Names the folder of those scripts. Without it, the steps that need them are skipped.
const SCRIPTS_ENV: &str = "HOLDFAST_E2E_NODE_SCRIPTS";

/// Injects faults into Kubernetes nodes and the control plane.
#[derive(Clone, Debug)]
pub(crate) struct NodeControl {
    scripts: PathBuf,
    /// Whether it is for the second cluster of `tests/kubernetes/local-cluster`.
    is_far: bool,
}

/// The processes of a pod, found in advance so that they can be killed without delay. They are held as pidfds, because the
/// id of an exited process may be reused.
#[derive(Debug)]
pub(crate) struct PodProcesses {
    processes: Vec<OwnedFd>,
}

impl NodeControl {
    /// Returns `None` unless the tests have started the cluster.
    pub(crate) fn find() -> Option<Self> {
        std::env::var_os(SCRIPTS_ENV).map(|scripts| Self { scripts: PathBuf::from(scripts), is_far: false })
    }

    /// Returns the control of the second cluster.
    pub(crate) fn far(&self) -> Self {
        Self { is_far: true, ..self.clone() }
    }

    pub(crate) fn is_kind(&self) -> bool {
        self.scripts.ends_with("kind")
    }

    /// Returns itself if this process may also signal the processes of pods.
    pub(crate) fn with_signals(&self) -> Option<&Self> {
        rustix::process::geteuid().is_root().then_some(self)
    }

    /// Cuts the power of a node. No connection to it is reset.
    pub(crate) async fn kill(&self, node: &str) -> Result<()> {
        self.node("kill", node).await
    }

    /// Cuts the power of a node and empties its volumes.
    pub(crate) async fn wipe(&self, node: &str) -> Result<()> {
        self.node("wipe", node).await
    }

    /// Boots a node with its existing volumes.
    pub(crate) async fn start(&self, node: &str) -> Result<()> {
        self.node("start", node).await
    }

    async fn node(&self, action: &str, node: &str) -> Result<()> {
        self.script("node", &[action, node]).await.map(drop)
    }

    /// Kills or starts one of the Holdfast nodes that replace etcd.
    pub(crate) async fn store(&self, action: &str, name: &str) -> Result<()> {
        self.script("store", &[action, name]).await.map(drop)
    }

    /// Starts the API server on the store at these URLs.
    pub(crate) async fn start_api_server(&self, store: &str) -> Result<()> {
        self.script("apiserver", &[store]).await.map(drop)
    }

    /// Partitions the pods of two nodes from each other.
    pub(crate) async fn cut(&self, one: &str, other: &str) -> Result<()> {
        self.script("node", &["cut", one, other]).await.map(drop)
    }

    /// Heals the partition between two nodes.
    pub(crate) async fn heal(&self, one: &str, other: &str) -> Result<()> {
        self.script("node", &["heal", one, other]).await.map(drop)
    }

    /// Pauses the API server and the controllers for this long, and waits until they work again.
    pub(crate) async fn freeze(&self, time: Duration) -> Result<()> {
        let path = self.scripts.join("freeze");
        let path = path.to_str().context("the scripts have a path in UTF-8")?;
        run_for(path, &[&time.as_secs().to_string()], time).await?.text().map(drop)
    }

    /// Finds the processes of a pod.
    pub(crate) async fn pod_processes(&self, namespace: &str, pod: &str) -> Result<PodProcesses> {
        let found = self.script("processes", &[namespace, pod]).await?;
        let ids = found.split_whitespace().map(|id| {
            let id = id.parse::<i32>().with_context(|| format!("read process id {id:?}"))?;
            let pid = Pid::from_raw(id).context("0 is no process")?;
            pidfd_open(pid, PidfdFlags::empty()).with_context(|| format!("hold process {id}"))
        });
        Ok(PodProcesses { processes: ids.collect::<Result<_>>()? })
    }

    /// Returns the root of a running pod's file system, as this machine sees it.
    pub(crate) async fn pod_root(&self, namespace: &str, pod: &str) -> Result<PathBuf> {
        let found = self.script("processes", &[namespace, pod]).await?;
        let id = found.split_whitespace().next().with_context(|| format!("{pod} has no process"))?;
        Ok(format!("/proc/{id}/root").into())
    }

    async fn script(&self, name: &str, args: &[&str]) -> Result<String> {
        let (name, args) =
            if self.is_far { ("far", [&[name], args].concat()) } else { (name, args.to_vec()) };
        let path = self.scripts.join(name);
        run(path.to_str().context("the scripts have a path in UTF-8")?, &args, "").await?.text()
    }
}

impl PodProcesses {
    /// Whether there is nothing to kill.
    pub(crate) fn is_empty(&self) -> bool {
        self.processes.is_empty()
    }

    /// Stops them at once (SIGSTOP).
    pub(crate) fn stop(&self) -> Result<()> {
        let stopped = self.processes.iter().try_for_each(|process| pidfd_send_signal(process, Signal::STOP));
        stopped.context("stop a process")
    }

    /// Kills them at once (SIGKILL). Ignores those that have exited.
    pub(crate) fn kill(&self) {
        for process in &self.processes {
            let _ = pidfd_send_signal(process, Signal::KILL);
        }
    }
}
