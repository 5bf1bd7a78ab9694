//! The tour: one cluster-wide operator, from `helm install` to `helm uninstall`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::cluster::{KubeCluster, voters};
use crate::examples::{self, Section, follow};
use crate::helm_release::HelmRelease;
use crate::nodes::NodeControl;
use crate::suite::Suite;
use crate::{changes, evictions, helm_changes, node_failures, pods};

/// The namespace of the operator, the name of its release, and that of the cluster, as in the examples.
pub(crate) const SYSTEM: &str = "holdfast";
pub(crate) const RELEASE: &str = "holdfast";
pub(crate) const CLUSTER: &str = "prod";
/// The longest time from `helm install` to the first lock.
const READY_WITHIN: Duration = Duration::from_secs(90);
/// This step transfers the leadership, which an idle operator reports only at its next periodic reconcile. It comes right
/// before a change, so that no step waits for that.
const PLUGIN: &str = "the examples of the kubectl plugin run";

/// Installs the operator as this section says, and creates and uses a first cluster.
async fn begin(suite: &Suite, install: Section) -> Result<(HelmRelease, KubeCluster)> {
    let cluster = KubeCluster::named(&suite.kube, CLUSTER);
    let started = async {
        let began = Instant::now();
        follow(&suite.kube, install).await?;
        follow(&suite.kube, examples::CREATE).await?;
        suite.bound("from helm install to the first lock", began.elapsed(), READY_WITHIN);
        let view = cluster.settled().await?;
        ensure!(voters(&view) == 3, "the suite goes on with three voters: {view:?}");
        Ok(())
    };
    suite.stage("the examples install the operator, create a cluster and acquire a lock", started).await?;
    Ok((HelmRelease::named(&suite.kube.within(SYSTEM), RELEASE), cluster))
}

pub(crate) async fn smoke(suite: &Suite) -> Result<()> {
    let (_, cluster) = begin(suite, examples::README).await?;
    suite.step(PLUGIN, plugin(&cluster)).await?;
    changes::smoke(suite, &cluster).await?;
    follow(&suite.kube, examples::DELETE).await?;
    cluster.gone().await
}

pub(crate) async fn run_steps(suite: &Suite, nodes: Option<&NodeControl>) -> Result<()> {
    let (release, cluster) = begin(suite, examples::INSTALL).await?;
    suite.step("four voters or none are refused with a reason", refused_sizes(&cluster)).await?;
    suite
        .step("an eviction that would cost the quorum is refused", evictions::second_eviction(&cluster))
        .await?;
    suite.step(PLUGIN, plugin(&cluster)).await?;
    changes::run_steps(suite, &cluster, &release, nodes).await?;
    if let Some(nodes) = nodes {
        let drained = evictions::second_drain(&cluster, &release);
        suite.step("all pods restart without an operator, and the second drain is refused", drained).await?;
        node_failures::run_steps(suite, &cluster, &release, nodes).await?;
    } else {
        suite.report("skipped on this Kubernetes: the steps that drain, partition, kill and wipe its nodes");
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
