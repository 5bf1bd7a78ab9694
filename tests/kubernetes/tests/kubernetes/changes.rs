//! Voluntary changes under steady load: no client may be unable to write for long.

use anyhow::{Context, Result, bail, ensure};
use holdfast_crds::names;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::clients::LoadPod;
use crate::cluster::{KubeCluster, Members, ids, leader, voters};
use crate::examples::{self, follow};
use crate::helm_release::HelmRelease;
use crate::nodes::NodeControl;
use crate::pods;
use crate::retry::{TIMEOUT, eventually};
use crate::steps::{StepWatch, steps_of};
use crate::suite::Suite;

const DELETED_LEADER: &str = "the leader's pod is deleted, and transfers leadership before it exits";

pub(crate) async fn run_steps(
    suite: &Suite,
    cluster: &KubeCluster,
    release: &HelmRelease,
    nodes: Option<&NodeControl>,
) -> Result<()> {
    let scaling = async {
        let before = grow(suite, cluster).await?;
        shrink(suite, cluster, release, nodes, &before).await
    };
    suite.step("three voters become five, and three again with the operator killed", scaling).await?;
    let rolling = rolling(suite, cluster);
    suite.step("a rolling change restarts one pod at a time, the leader's last", rolling).await?;
    suite.step(DELETED_LEADER, deleted_leader(suite, cluster)).await
}

pub(crate) async fn smoke(suite: &Suite, cluster: &KubeCluster) -> Result<()> {
    suite.step("three voters become five", async { grow(suite, cluster).await.map(drop) }).await?;
    suite.step(DELETED_LEADER, deleted_leader(suite, cluster)).await
}

/// Scales to five voters, and returns the previous members.
async fn grow(suite: &Suite, cluster: &KubeCluster) -> Result<Members> {
    let before = ids(&cluster.view().await?);
    let clients = LoadPod::start(cluster, "growth", None).await?;
    follow(&cluster.kube, examples::CHANGE).await?;
    let grown = cluster.settled().await?;
    clients.finish().await?.voluntary(suite, "scaling from 3 to 5");
    let is_kept = before.iter().all(|(name, id)| ids(&grown).get(name) == Some(id));
    ensure!(voters(&grown) == 5 && is_kept, "{before:?} became {:?}", ids(&grown));
    Ok(before)
}

/// Scales to three voters. The clients are new, so that some are connected to the members that leave.
async fn shrink(
    suite: &Suite,
    cluster: &KubeCluster,
    release: &HelmRelease,
    nodes: Option<&NodeControl>,
    before: &Members,
) -> Result<()> {
    let clients = LoadPod::start(cluster, "shrinking", None).await?;
    match nodes {
        Some(nodes) => shrink_and_kill_operator(cluster, release, nodes).await?,
        None => drop(cluster.scale(3).await?.text()?),
    }
    let shrunk = ids(&cluster.settled().await?);
    ensure!(shrunk == *before, "{before:?} became {shrunk:?}");
    wait_for_pvc_count(cluster, 3).await?;
    clients.finish().await?.voluntary(suite, "scaling from 5 to 3");
    Ok(())
}

/// Kills the operator after its first `RemoveMember`. The next one starts only when the pod of the removed member, which
/// keeps running, has failed its readiness probe.
async fn shrink_and_kill_operator(
    cluster: &KubeCluster,
    release: &HelmRelease,
    nodes: &NodeControl,
) -> Result<()> {
    let operators = release.operators("Running").await?;
    let operator = pods::name(operators.first().context("no operator runs")?);
    let operator = nodes.pod_processes(release.kube.namespace(), operator).await?;
    let mut steps = StepWatch::follow(&cluster.kube)?;
    let began = Timestamp::now();
    let stopped = async {
        loop {
            let event = steps.next().await?;
            if event.step == "RemoveMember" && began < event.at {
                // If it were killed at once, the kubelet would restart it.
                return operator.stop();
            }
        }
    };
    let stopped = async { tokio::time::timeout(TIMEOUT, stopped).await.context("no member was removed")? };
    tokio::try_join!(stopped, async { cluster.scale(3).await?.text() })?;
    release.scale_to_zero().await?;
    operator.kill();
    release.gone().await?;
    let removed = names::pod(&cluster.name, 4);
    eventually("the removed member to leave the Service", TIMEOUT, async || {
        let serving = cluster.in_service().await?;
        ensure!(!serving.contains(&removed), "{serving:?} are in it");
        Ok(())
    })
    .await?;
    let is_left = cluster.pod(&removed).await.is_ok_and(|pod| pod.metadata.deletion_timestamp.is_none());
    ensure!(is_left, "the operator was killed too late: {removed} is deleted");
    // The next operator need not wait for the lease to expire.
    release.kube.kubectl(&["delete", "leases", "--all"]).await?;
    release.start().await
}

/// Waits until the cluster has this many PVCs. Those of removed members must be deleted.
pub(crate) async fn wait_for_pvc_count(cluster: &KubeCluster, count: usize) -> Result<()> {
    eventually("the PVCs of removed members to be deleted", TIMEOUT, async || {
        let pvcs = cluster.pvcs().await?;
        ensure!(pvcs.len() == count, "{pvcs:?}");
        Ok(())
    })
    .await
}

async fn rolling(suite: &Suite, cluster: &KubeCluster) -> Result<()> {
    let before = cluster.settled().await?;
    let old = cluster.pods().await?;
    let earlier = steps_of(cluster).await?.last().map(|step| step.at);
    let clients = LoadPod::start(cluster, "rolling", None).await?;
    // A request above the default limit, and a quantity that is a number with a fraction.
    let resources = json!({ "requests": { "memory": "2Gi", "cpu": 0.5 } });
    cluster.edit(&json!({ "resources": resources })).await?;
    let order = replacements(cluster, &old).await?;
    let after = cluster.settled().await?;
    clients.finish().await?.voluntary(suite, "rolling change");
    let pod: Value = serde_json::to_value(cluster.pod(leader(&after)).await?)?;
    let resources = &pod["spec"]["containers"][0]["resources"];
    ensure!(resources["requests"] == json!({ "memory": "2Gi", "cpu": "500m" }), "a pod has {resources}");
    ensure!(ids(&after) == ids(&before), "{:?} became {:?}", ids(&before), ids(&after));
    ensure!(
        order.last().map(String::as_str) == Some(leader(&before)),
        "{order:?}, led by {}",
        leader(&before)
    );

    let mut steps = steps_of(cluster).await?;
    steps.retain(|step| earlier < Some(step.at));
    let deletions: Vec<usize> = (0..steps.len()).filter(|at| steps[*at].step == "DeletePod").collect();
    let are_reported = deletions.iter().zip(&order).all(|(at, pod)| steps[*at].note.contains(pod));
    ensure!(
        deletions.len() == order.len() && are_reported,
        "{order:?} were restarted, and the steps were {steps:?}"
    );
    let [.., next_to_last, last] = deletions[..] else { bail!("{} pods were restarted", deletions.len()) };
    let is_transferred = steps[next_to_last..last].iter().any(|step| step.step == "TransferLeader");
    ensure!(is_transferred, "the leader was restarted without a transfer: {steps:?}");
    Ok(())
}

/// Waits until all of these pods are replaced, and returns the order. Fails if two are down at once.
pub(crate) async fn replacements(cluster: &KubeCluster, old: &[Pod]) -> Result<Vec<String>> {
    let mut order: Vec<String> = Vec::new();
    let together = eventually("all pods to be replaced", TIMEOUT, async || {
        let now = cluster.pods().await?;
        let mut away = Vec::new();
        for pod in old {
            let name = pods::name(pod);
            let present = now.iter().find(|present| pods::name(present) == name);
            let is_old = present.is_some_and(|present| {
                pods::uid(present) == pods::uid(pod) && present.metadata.deletion_timestamp.is_none()
            });
            if !is_old && !order.iter().any(|replaced| replaced == name) {
                order.push(name.to_owned());
            }
            // An old pod that is briefly not Ready is not part of the rollout.
            if !is_old && !present.is_some_and(pods::is_ready) {
                away.push(name.to_owned());
            }
        }
        ensure!(away.len() > 1 || (away.is_empty() && order.len() == old.len()), "{order:?} so far");
        Ok(away)
    })
    .await?;
    ensure!(together.is_empty(), "{together:?} were down at once");
    Ok(order)
}

async fn deleted_leader(suite: &Suite, cluster: &KubeCluster) -> Result<()> {
    let before = cluster.settled().await?;
    let pod = cluster.pod(leader(&before)).await?;
    let clients = LoadPod::start(cluster, "deletion", None).await?;
    cluster.kube.kubectl(&["delete", "pod", pods::name(&pod), "--wait=false"]).await?;
    cluster.replaced(&pod).await?;
    let after = cluster.settled().await?;
    clients.finish().await?.voluntary(suite, "deletion of the leader's pod");
    ensure!(ids(&after) == ids(&before), "{:?} became {:?}", ids(&before), ids(&after));
    Ok(())
}
