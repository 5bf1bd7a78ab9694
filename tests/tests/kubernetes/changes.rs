//! Changes that somebody wants, under a steady load: no client may be kept from writing for long.

use anyhow::{Context, Result, bail, ensure};
use holdfast_crds::names;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::act::Act;
use crate::clients::Clients;
use crate::cluster::{Cluster, Members, ids, leader, voters};
use crate::examples::{self, follow};
use crate::machines::Machines;
use crate::patience::{PATIENCE, insist};
use crate::pods;
use crate::release::Release;
use crate::steps::{Steps, steps_of};

const DELETED_LEADER: &str = "the leader's pod is deleted, and leads no more before it ends";

pub(crate) async fn play(
    act: &Act,
    cluster: &Cluster,
    release: &Release,
    machines: Option<&Machines>,
) -> Result<()> {
    let scaling = async {
        let before = grow(act, cluster).await?;
        shrink(act, cluster, release, machines, &before).await
    };
    act.step("three voters become five, and three again with the operator killed", scaling).await?;
    let rolling = rolling(act, cluster);
    act.step("a rolling change restarts one pod after the other, the leader's last", rolling).await?;
    act.step(DELETED_LEADER, deleted_leader(act, cluster)).await
}

pub(crate) async fn smoke(act: &Act, cluster: &Cluster) -> Result<()> {
    act.step("three voters become five", async { grow(act, cluster).await.map(drop) }).await?;
    act.step(DELETED_LEADER, deleted_leader(act, cluster)).await
}

/// Scales to five voters, and returns the members that there were before.
async fn grow(act: &Act, cluster: &Cluster) -> Result<Members> {
    let before = ids(&cluster.view().await?);
    let clients = Clients::start(cluster, "growth", None).await?;
    follow(&cluster.kube, examples::CHANGE).await?;
    let grown = cluster.settled().await?;
    clients.finish().await?.voluntary(act, "scaling from 3 to 5");
    let is_kept = before.iter().all(|(name, id)| ids(&grown).get(name) == Some(id));
    ensure!(voters(&grown) == 5 && is_kept, "{before:?} became {:?}", ids(&grown));
    Ok(before)
}

/// Scales to three voters. The clients are new, so that some are connected to the members that leave.
async fn shrink(
    act: &Act,
    cluster: &Cluster,
    release: &Release,
    machines: Option<&Machines>,
    before: &Members,
) -> Result<()> {
    let clients = Clients::start(cluster, "shrinking", None).await?;
    match machines {
        Some(machines) => shrink_and_kill_operator(cluster, release, machines).await?,
        None => drop(cluster.scale(3).await?.text()?),
    }
    let shrunk = ids(&cluster.settled().await?);
    ensure!(shrunk == *before, "{before:?} became {shrunk:?}");
    claims_are(cluster, 3).await?;
    clients.finish().await?.voluntary(act, "scaling from 5 to 3");
    Ok(())
}

/// Kills the operator after its first `RemoveMember`. The next one starts only when the pod of the removed member, which
/// keeps running, has failed its readiness probe.
async fn shrink_and_kill_operator(cluster: &Cluster, release: &Release, machines: &Machines) -> Result<()> {
    let operators = release.operators("Running").await?;
    let operator = pods::name(operators.first().context("no operator runs")?);
    let operator = machines.target(release.kube.namespace(), operator).await?;
    let (mut steps, began) = (Steps::follow(&cluster.kube)?, Timestamp::now());
    let stopped = async {
        loop {
            let taken = steps.next().await?;
            if taken.step == "RemoveMember" && began < taken.at {
                // Killed at once, it would be restarted by the kubelet.
                return operator.stop();
            }
        }
    };
    let stopped = async { tokio::time::timeout(PATIENCE, stopped).await.context("no member was removed")? };
    tokio::try_join!(stopped, async { cluster.scale(3).await?.text() })?;
    release.scale_to_zero().await?;
    operator.kill();
    release.gone().await?;
    let removed = names::pod(&cluster.name, 4);
    insist("the removed member to leave the Service", PATIENCE, async || {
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

/// Waits until there are so many claims: those of nodes that left for ever go as well.
pub(crate) async fn claims_are(cluster: &Cluster, count: usize) -> Result<()> {
    insist("the claims of removed nodes to go", PATIENCE, async || {
        let claims = cluster.claims().await?;
        ensure!(claims.len() == count, "{claims:?}");
        Ok(())
    })
    .await
}

async fn rolling(act: &Act, cluster: &Cluster) -> Result<()> {
    let before = cluster.settled().await?;
    let old = cluster.pods().await?;
    let earlier = steps_of(cluster).await?.last().map(|step| step.at);
    let clients = Clients::start(cluster, "rolling", None).await?;
    // A request above the default limit, and a quantity that is a number with a fraction.
    let resources = json!({ "requests": { "memory": "2Gi", "cpu": 0.5 } });
    cluster.edit(&json!({ "resources": resources })).await?;
    let order = replacements(cluster, &old).await?;
    let after = cluster.settled().await?;
    clients.finish().await?.voluntary(act, "rolling change");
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
    let are_told = deletions.iter().zip(&order).all(|(at, pod)| steps[*at].note.contains(pod));
    ensure!(deletions.len() == order.len() && are_told, "{order:?} were restarted, and told was {steps:?}");
    let [.., next_to_last, last] = deletions[..] else { bail!("{} pods were restarted", deletions.len()) };
    let is_handed_over = steps[next_to_last..last].iter().any(|step| step.step == "TransferLeader");
    ensure!(is_handed_over, "the leader was restarted without a transfer: {steps:?}");
    Ok(())
}

/// Waits until all of these pods were replaced, and tells in which order. Two may not be away at once.
pub(crate) async fn replacements(cluster: &Cluster, old: &[Pod]) -> Result<Vec<String>> {
    let mut order: Vec<String> = Vec::new();
    let together = insist("all pods to be replaced", PATIENCE, async || {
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
            // An old pod that is not ready for a moment is nobody's doing.
            if !is_old && !present.is_some_and(pods::is_ready) {
                away.push(name.to_owned());
            }
        }
        ensure!(1 < away.len() || (away.is_empty() && order.len() == old.len()), "{order:?} so far");
        Ok(away)
    })
    .await?;
    ensure!(together.is_empty(), "{together:?} were away at once");
    Ok(order)
}

async fn deleted_leader(act: &Act, cluster: &Cluster) -> Result<()> {
    let before = cluster.settled().await?;
    let pod = cluster.pod(leader(&before)).await?;
    let clients = Clients::start(cluster, "deletion", None).await?;
    cluster.kube.kubectl(&["delete", "pod", pods::name(&pod), "--wait=false"]).await?;
    cluster.replaced(&pod).await?;
    let after = cluster.settled().await?;
    clients.finish().await?.voluntary(act, "deletion of the leader's pod");
    ensure!(ids(&after) == ids(&before), "{:?} became {:?}", ids(&before), ids(&after));
    Ok(())
}
