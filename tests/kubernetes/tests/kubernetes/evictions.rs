//! The PodDisruptionBudget keeps the quorum, with and without the operator.

use anyhow::{Result, bail, ensure};
use holdfast_crds::names;

use crate::cluster::{KubeCluster, ids};
use crate::helm_release::HelmRelease;
use crate::pods;
use crate::program::CommandOutput;
use crate::retry::{TIMEOUT, eventually};

/// The API server's reason for refusing an eviction.
const REFUSED: &str = "disruption budget";

pub(crate) async fn second_eviction(cluster: &KubeCluster) -> Result<()> {
    let pods = cluster.pods().await?;
    let [first, second, ..] = &pods[..] else { bail!("there are too few pods") };
    // The budget is recomputed after each change of the pods, so the first attempts may fail.
    eventually("the eviction of one pod", TIMEOUT, async || {
        cluster.kube.evict(pods::name(first)).await?.text()
    })
    .await?;
    let reason = cluster.kube.evict(pods::name(second)).await?.failure()?;
    ensure!(reason.contains(REFUSED), "refused because {reason:?}");
    cluster.replaced(first).await?;
    cluster.settled().await.map(drop)
}

/// Needs each member on a Kubernetes node of its own.
pub(crate) async fn second_drain(cluster: &KubeCluster, release: &HelmRelease) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    release.stop().await?;
    let mut nodes = Vec::new();
    for pod in cluster.pods().await? {
        cluster.kube.kubectl(&["delete", "pod", pods::name(&pod), "--wait=false"]).await?;
        nodes.push(pods::node(&cluster.replaced(&pod).await?).to_owned());
    }
    let [first, second, ..] = &nodes[..] else { bail!("there are too few pods") };
    let drained = async {
        drain(cluster, first, "--timeout=120s").await?.text()?;
        let reason = drain(cluster, second, "--timeout=3s").await?.failure()?;
        ensure!(reason.contains(REFUSED), "refused because {reason:?}");
        cluster.put("written/while-drained", "yes").await?;
        release.start().await?;
        cluster.kube.wait(&cluster.object(), "jsonpath={.status.phase}=PodsBlocked", TIMEOUT).await
    };
    let drained = drained.await;
    // Even after a failure: the other suites need the nodes.
    cluster.kube.kubectl(&["uncordon", first, second]).await?;
    drained?;
    let after = ids(&cluster.settled().await?);
    ensure!(after == before, "{before:?} became {after:?}");
    Ok(())
}

async fn drain(cluster: &KubeCluster, node: &str, timeout: &str) -> Result<CommandOutput> {
    let members = format!("--pod-selector={}={}", names::LABEL_CLUSTER, cluster.name);
    cluster.kube.try_kubectl(&["drain", node, &members, timeout]).await
}
