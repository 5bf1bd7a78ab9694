//! The tour: one cluster-wide operator, from `helm install` to `helm uninstall`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;

use crate::cluster::{KubeCluster, is, voters};
use crate::examples::{self, follow};
use crate::helm_release::HelmRelease;
use crate::nodes::NodeControl;
use crate::retry::TIMEOUT;
use crate::suite::Suite;
use crate::{changes, evictions, helm_changes, node_failures, pods};

/// The namespace of the operator, the name of its release, and that of the cluster, as in the examples.
pub(crate) const SYSTEM: &str = "holdfast";
pub(crate) const RELEASE: &str = "holdfast";
pub(crate) const CLUSTER: &str = "prod";
/// The namespace of the README's cluster.
pub(crate) const HOME: &str = "data";
const FIRST_LOCK: &str = "from helm install to the first lock";
/// The longest time from `helm install` to the first lock.
const READY_WITHIN: Duration = Duration::from_secs(90);
/// This step transfers the leadership, which an idle operator reports only at its next periodic reconcile. It comes right
/// before a change, so that no step waits for that.
const PLUGIN: &str = "the examples of the kubectl plugin run";

/// Follows the README, which installs the operator, creates an enforced cluster and acquires a lock from a pod.
pub(crate) async fn follow_readme(suite: &Suite) -> Result<KubeCluster> {
    let cluster = KubeCluster::named(&suite.kube, CLUSTER);
    let started = async {
        let began = Instant::now();
        let output = follow(&suite.kube, examples::README).await?;
        suite.bound(FIRST_LOCK, began.elapsed(), READY_WITHIN);
        ensure!(
            output.contains(&format!("sa:{HOME}/default")),
            "the pod is not its ServiceAccount: {output}"
        );
        ensure!(output.contains("\"fencing_token\":"), "curl acquired no lock: {output}");
        follow(&suite.kube, examples::CREATE).await?;
        ensure!(is(&cluster.read().await?, "Secured"), "the cluster is not secured");
        has_three_voters(&cluster).await
    };
    suite
        .stage("the README installs the operator, and a pod acquires locks as its ServiceAccount, also with curl", started)
        .await?;
    Ok(cluster)
}

/// Installs the operator as the guide says, and creates and uses an open cluster.
async fn begin(suite: &Suite) -> Result<(HelmRelease, KubeCluster)> {
    let started = async {
        let began = Instant::now();
        follow(&suite.kube, examples::INSTALL).await?;
        let cluster = KubeCluster::create(
            &suite.kube,
            CLUSTER,
            &json!({ "storage": { "size": "10Gi" }, "security": { "mode": "Open" } }),
        )
        .await?;
        suite.kube.wait(&cluster.object(), "condition=Ready", TIMEOUT).await?;
        cluster.token("report").await?;
        suite.bound(FIRST_LOCK, began.elapsed(), READY_WITHIN);
        has_three_voters(&cluster).await?;
        Ok(cluster)
    };
    let cluster =
        suite.stage("the example installs the operator, and an open cluster grants a lock", started).await?;
    Ok((HelmRelease::named(&suite.kube.within(SYSTEM), RELEASE), cluster))
}

async fn has_three_voters(cluster: &KubeCluster) -> Result<()> {
    let view = cluster.settled().await?;
    ensure!(voters(&view) == 3, "the suite goes on with three voters: {view:?}");
    Ok(())
}

pub(crate) async fn smoke(suite: &Suite) -> Result<()> {
    smoke_steps(suite, &follow_readme(suite).await?).await
}

/// Uses, changes and deletes the README's cluster.
pub(crate) async fn smoke_steps(suite: &Suite, cluster: &KubeCluster) -> Result<()> {
    suite.step(PLUGIN, plugin(cluster)).await?;
    changes::smoke(suite, cluster).await?;
    follow(&suite.kube, examples::DELETE).await?;
    cluster.gone().await
}

pub(crate) async fn run_steps(suite: &Suite, nodes: Option<&NodeControl>) -> Result<()> {
    let (release, cluster) = begin(suite).await?;
    suite.step("four voters or none are refused with a reason", refused_sizes(&cluster)).await?;
    suite
        .step("an eviction that would cost the quorum is refused", evictions::second_eviction(&cluster))
        .await?;
    suite.step(PLUGIN, plugin(&cluster)).await?;
    changes::run_steps(suite, &cluster, &release, nodes.and_then(NodeControl::with_signals)).await?;
    if let Some(nodes) = nodes {
        let drained = evictions::second_drain(&cluster, &release);
        suite.step("all pods restart without an operator, and the second drain is refused", drained).await?;
        node_failures::run_steps(suite, &cluster, &release, nodes).await?;
    } else {
        suite.skip("nodes are drained, partitioned, killed and wiped", "control of the nodes");
    }
    helm_changes::run_steps(suite, &cluster, &release).await
}

/// Removes what a failed tour left behind, so that its operator does not manage the clusters of other suites.
pub(crate) async fn clean_up(suite: &Suite) -> Result<()> {
    let system = suite.kube.within(SYSTEM);
    system.helm(&["uninstall", RELEASE, "--ignore-not-found"]).await?;
    let namespaces = [suite.kube.namespace(), SYSTEM];
    let delete = ["delete", "namespaces", "--ignore-not-found", "--wait=false"];
    suite.kube.kubectl(&[&delete[..], &namespaces].concat()).await.map(drop)
}

async fn plugin(cluster: &KubeCluster) -> Result<()> {
    let output = follow(&cluster.kube, examples::PLUGIN).await?;
    let names_all = cluster.pods().await?.iter().all(|pod| output.contains(pods::name(pod)));
    ensure!(names_all, "a member is missing in\n{output}");
    Ok(())
}

async fn refused_sizes(cluster: &KubeCluster) -> Result<()> {
    for replicas in [4, 0] {
        let reason = cluster.scale(replicas).await?.failure()?;
        ensure!(reason.contains("replicas"), "{replicas} voters were refused because {reason:?}");
    }
    cluster.settled().await.map(drop)
}
