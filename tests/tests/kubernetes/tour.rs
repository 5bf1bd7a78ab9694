//! The tour: one installation for all namespaces, from `helm install` to the day when it is taken away.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::act::Act;
use crate::cluster::{Cluster, voters};
use crate::examples::{self, Section, follow};
use crate::machines::Machines;
use crate::release::Release;
use crate::{changes, evictions, losses, pods, releases};

/// The namespace of the operator, the name of its release, and that of the cluster, as in the examples.
pub(crate) const SYSTEM: &str = "holdfast";
pub(crate) const RELEASE: &str = "holdfast";
pub(crate) const CLUSTER: &str = "prod";
/// So soon after the first command the cluster has to be ready.
const READY_WITHIN: Duration = Duration::from_secs(90);
/// This step transfers the leadership, which an idle operator reports only at its next periodic reconcile. It comes right
/// before a change, so that no step waits for that.
const PLUGIN: &str = "the examples of the kubectl plugin run";

/// Installs the operator as this section says, and creates and uses a first cluster.
async fn begin(act: &Act, install: Section) -> Result<(Release, Cluster)> {
    let cluster = Cluster::named(&act.kube, CLUSTER);
    let started = async {
        let began = Instant::now();
        follow(&act.kube, install).await?;
        follow(&act.kube, examples::CREATE).await?;
        act.bound("from helm install to the first lock", began.elapsed(), READY_WITHIN);
        let view = cluster.settled().await?;
        ensure!(voters(&view) == 3, "the suite goes on with three voters: {view:?}");
        Ok(())
    };
    act.scene("the examples install the operator, create a cluster and acquire a lock", started).await?;
    Ok((Release::named(&act.kube.within(SYSTEM), RELEASE), cluster))
}

pub(crate) async fn smoke(act: &Act) -> Result<()> {
    let (_, cluster) = begin(act, examples::README).await?;
    act.step(PLUGIN, plugin(&cluster)).await?;
    changes::smoke(act, &cluster).await?;
    follow(&act.kube, examples::DELETE).await?;
    cluster.gone().await
}

pub(crate) async fn play(act: &Act, machines: Option<&Machines>) -> Result<()> {
    let (release, cluster) = begin(act, examples::INSTALL).await?;
    act.step("four voters or none are refused with a reason", refused_sizes(&cluster)).await?;
    act.step("an eviction that would cost the quorum is refused", evictions::second_eviction(&cluster))
        .await?;
    act.step(PLUGIN, plugin(&cluster)).await?;
    changes::play(act, &cluster, &release, machines).await?;
    if let Some(machines) = machines {
        let drained = evictions::second_drain(&cluster, &release);
        act.step("all pods restart without an operator, and the second drain is refused", drained).await?;
        losses::play(act, &cluster, &release, machines).await?;
    } else {
        act.say("skipped on this Kubernetes: the steps that drain, partition, kill and wipe its nodes");
    }
    releases::play(act, &cluster, &release).await
}

/// Takes away what a tour that ended early left behind, so that no operator meddles with others' clusters.
pub(crate) async fn clean_up(act: &Act) -> Result<()> {
    let system = act.kube.within(SYSTEM);
    system.helm(&["uninstall", RELEASE, "--ignore-not-found"]).await?;
    let namespaces = [act.kube.namespace(), SYSTEM];
    let delete = ["delete", "namespaces", "--ignore-not-found", "--wait=false"];
    act.kube.kubectl(&[&delete[..], &namespaces].concat()).await.map(drop)
}

async fn plugin(cluster: &Cluster) -> Result<()> {
    let output = follow(&cluster.kube, examples::PLUGIN).await?;
    let names_all = cluster.pods().await?.iter().all(|pod| output.contains(pods::name(pod)));
    ensure!(names_all, "a member is missing in\n{output}");
    Ok(())
}

async fn refused_sizes(cluster: &Cluster) -> Result<()> {
    for replicas in [4, 0] {
        let reason = cluster.scale(replicas).await?.refusal()?;
        ensure!(reason.contains("replicas"), "{replicas} voters were refused because {reason:?}");
    }
    cluster.settled().await.map(drop)
}
