//! A Helm release of the operator's chart.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use holdfast_tests::harness::Scratch;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::examples::UserShell;
use crate::kube::{Kube, manifest};
use crate::pods;
use crate::retry::{TIMEOUT, eventually};

/// The repository of the test images. There is no registry: they are loaded into every node.
pub(crate) const REPOSITORY: &str = "local/holdfast";
/// The tag of this build's image.
pub(crate) const TAG: &str = "dev";

/// A release of the chart.
#[derive(Clone, Debug)]
pub(crate) struct HelmRelease {
    pub(crate) kube: Kube,
    name: String,
}

/// A file of the repository, by its path from the root.
pub(crate) fn repository(path: &str) -> PathBuf {
    holdfast_tests::harness::in_checkout(path)
}

/// The chart.
pub(crate) fn chart() -> PathBuf {
    repository("helm/holdfast")
}

/// Values that select the test image with this tag.
pub(crate) fn values(tag: &str) -> Value {
    json!({ "image": { "repository": REPOSITORY, "tag": tag, "pullPolicy": "IfNotPresent" } })
}

/// Values for an operator that manages one namespace and does not install the CRDs.
pub(crate) fn values_within(namespace: &str) -> Value {
    let mut values = values(TAG);
    values["watchNamespaces"] = json!([namespace]);
    values["crds"] = json!({ "enabled": false });
    // Automatic replacement needs read access to nodes and volumes.
    values["rbac"] = json!({ "clusterReader": true });
    values
}

impl HelmRelease {
    /// Returns a handle. The release need not be installed yet.
    pub(crate) fn named(kube: &Kube, name: &str) -> Self {
        Self { kube: kube.clone(), name: name.to_owned() }
    }

    /// Installs a parent chart with this chart as its dependency and a cluster of its own, with `--wait`.
    pub(crate) async fn install_as_subchart(
        &self,
        values: &Value,
        cluster: &str,
        spec: &Value,
    ) -> Result<()> {
        let parent = Scratch::new()?;
        let dependency = json!({ "name": "holdfast", "version": "*", "condition": "holdfast.enabled" });
        let about =
            json!({ "apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency] });
        fs::write(parent.path().join("Chart.yaml"), about.to_string())?;
        fs::create_dir(parent.path().join("charts"))?;
        std::os::unix::fs::symlink(chart(), parent.path().join("charts/holdfast"))?;
        fs::create_dir(parent.path().join("templates"))?;
        let manifest = serde_yaml::to_string(&manifest("HoldfastCluster", cluster, spec))?;
        fs::write(parent.path().join("templates/cluster.yaml"), manifest)?;
        let mut values = json!({ "global": { "team": "a" }, "holdfast": values });
        values["holdfast"]["enabled"] = json!(true);
        let parent = parent.path().to_str().context("the chart has a path in UTF-8")?;
        let install = ["install", &self.name, parent, "--wait", "--timeout=4m", "--render-subchart-notes"];
        self.kube.helm_with(&install, &values).await
    }

    /// Installs a chart, and waits until the operator runs.
    pub(crate) async fn install(kube: &Kube, name: &str, chart: &Path, values: &Value) -> Result<Self> {
        let release = Self::named(kube, name);
        release.install_again(chart, values).await?;
        Ok(release)
    }

    /// Installs the release, for the first time or after an uninstall.
    pub(crate) async fn install_again(&self, chart: &Path, values: &Value) -> Result<()> {
        self.put("install", chart, values).await
    }

    /// Changes the release to this chart and these values, and waits until the new operator runs alone.
    pub(crate) async fn upgrade(&self, chart: &Path, values: &Value) -> Result<()> {
        self.put("upgrade", chart, values).await
    }

    async fn put(&self, action: &str, chart: &Path, values: &Value) -> Result<()> {
        let chart = chart.to_str().context("the chart has a path in UTF-8")?;
        let mut args = vec![action, self.name.as_str(), chart];
        if action == "install" {
            args.push("--create-namespace");
        }
        self.kube.helm_with(&args, values).await?;
        self.ready().await
    }

    /// Scales the operator to zero, and waits until its pod is gone.
    pub(crate) async fn stop(&self) -> Result<()> {
        self.scale_to_zero().await?;
        self.gone().await
    }

    /// Scales the operator to zero, without waiting.
    pub(crate) async fn scale_to_zero(&self) -> Result<()> {
        self.scale("--replicas=0").await
    }

    /// Starts the operator again.
    pub(crate) async fn start(&self) -> Result<()> {
        self.scale("--replicas=1").await?;
        self.ready().await
    }

    async fn scale(&self, replicas: &str) -> Result<()> {
        let name = self.deployment().await?.metadata.name.context("a deployment has a name")?;
        self.kube.kubectl(&["scale", "deployment", &name, replicas]).await.map(drop)
    }

    /// Uninstalls the release, and waits until the operator is gone.
    pub(crate) async fn uninstall(&self) -> Result<()> {
        self.kube.helm(&["uninstall", &self.name]).await?;
        self.gone().await
    }

    /// Waits until no operator pod is left, not even a terminating one.
    pub(crate) async fn gone(&self) -> Result<()> {
        eventually("the operator to end", TIMEOUT, async || {
            let left = self.operators("").await?.len();
            ensure!(left == 0, "{left} pods are left");
            Ok(())
        })
        .await
    }

    /// Runs the commands of the release's notes, which are the indented lines, and returns their output.
    pub(crate) async fn follow_notes(&self) -> Result<String> {
        let notes = self.kube.helm(&["get", "notes", &self.name]).await?;
        let commands: Vec<&str> = notes.lines().filter(|line| line.starts_with("  ")).collect();
        ensure!(!commands.is_empty(), "the notes have no command:\n{notes}");
        // From another namespace: the notes must name their own.
        UserShell::open(&self.kube.within("default")).await?.run(&commands.join("\n")).await
    }

    /// The Deployment of the operator.
    pub(crate) async fn deployment(&self) -> Result<Deployment> {
        let selector = format!("app.kubernetes.io/instance={}", self.name);
        let found: Vec<Deployment> = self.kube.list("deployments", &selector).await?;
        let count = found.len();
        let Ok([deployment]) = <[Deployment; 1]>::try_from(found) else {
            bail!("release {} has {count} deployments", self.name)
        };
        Ok(deployment)
    }

    /// Waits until the Deployment's rollout is complete.
    async fn ready(&self) -> Result<()> {
        eventually("the operator to run", TIMEOUT, async || {
            let deployment = self.deployment().await?;
            let wanted = deployment.spec.replicas;
            let status = deployment.status.context("it has no status")?;
            let is_current = deployment.metadata.generation == status.observed_generation;
            let counts = [status.replicas, status.updated_replicas, status.available_replicas];
            ensure!(is_current && counts == [wanted; 3], "{counts:?} of {wanted:?}, current: {is_current}");
            Ok(())
        })
        .await
    }

    /// The operator's pods in a phase, or all of them if `phase` is empty.
    pub(crate) async fn operators(&self, phase: &str) -> Result<Vec<Pod>> {
        let selector = format!("app.kubernetes.io/instance={}", self.name);
        let mut found: Vec<Pod> = self.kube.list("pods", &selector).await?;
        let is_in_phase = |pod: &Pod| {
            let found = pod.status.as_ref().and_then(|status| status.phase.as_deref());
            phase.is_empty() || found == Some(phase)
        };
        // Excludes the pods of the chart's tests.
        let is_of_deployment = |pod: &Pod| {
            let mut owners = pod.metadata.owner_references.iter().flatten();
            owners.any(|owner| owner.kind == "ReplicaSet")
        };
        found.retain(|pod| is_in_phase(pod) && is_of_deployment(pod));
        Ok(found)
    }

    /// The Kubernetes nodes that run the operator's pods.
    pub(crate) async fn nodes(&self) -> Result<Vec<String>> {
        Ok(self.operators("Running").await?.iter().map(|pod| pods::node(pod).to_owned()).collect())
    }
}
