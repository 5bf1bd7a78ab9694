//! Changes that somebody wants, under a steady load: no client may be kept from writing for long.

use anyhow::{Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use crate::act::Act;
use crate::clients::Clients;
use crate::cluster::{Cluster, Members, ids, leader, voters};
use crate::patience::{PATIENCE, insist};
use crate::pods;
use crate::release::TAGS;
use crate::steps::steps_of;

pub(crate) async fn play(act: &Act, cluster: &Cluster) -> Result<()> {
    act.scene("three voters become five and three again", scaling(act, cluster)).await?;
    let rolling = rolling(act, cluster);
    act.scene("another image restarts one pod after the other, the leader's last", rolling).await?;
    act.scene("the leader's pod is deleted, and leads no more before it ends", deleted_leader(act, cluster))
        .await
}

pub(crate) async fn smoke(act: &Act, cluster: &Cluster) -> Result<()> {
    let growth = async {
        let clients = Clients::start(cluster, "growth", None).await?;
        grow(cluster).await?;
        act.say(&clients.finish().await?.voluntary()?.to_string());
        Ok(())
    };
    act.scene("three voters become five", growth).await?;
    act.scene("the leader's pod is deleted, and leads no more before it ends", deleted_leader(act, cluster))
        .await
}

/// Scales to five voters, and returns the members that there were before.
async fn grow(cluster: &Cluster) -> Result<Members> {
    let before = ids(&cluster.settled().await?);
    cluster.scale(5).await?.text()?;
    let grown = cluster.settled().await?;
    let is_kept = before.iter().all(|(name, id)| ids(&grown).get(name) == Some(id));
    ensure!(voters(&grown) == 5 && is_kept, "{before:?} became {:?}", ids(&grown));
    Ok(before)
}

async fn scaling(act: &Act, cluster: &Cluster) -> Result<()> {
    cluster.settled().await?;
    let clients = Clients::start(cluster, "scaling", None).await?;
    let before = grow(cluster).await?;
    cluster.scale(3).await?.text()?;
    let shrunk = ids(&cluster.settled().await?);
    ensure!(shrunk == before, "{before:?} became {shrunk:?}");
    claims_are(cluster, 3).await?;
    act.say(&clients.finish().await?.voluntary()?.to_string());
    Ok(())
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
    cluster.edit(&json!({ "image": { "tag": TAGS[1] } })).await?;
    let order = replacements(cluster, &old).await?;
    let after = cluster.settled().await?;
    act.say(&clients.finish().await?.voluntary()?.to_string());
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
async fn replacements(cluster: &Cluster, old: &[Pod]) -> Result<Vec<String>> {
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
    act.say(&clients.finish().await?.voluntary()?.to_string());
    ensure!(ids(&after) == ids(&before), "{:?} became {:?}", ids(&before), ids(&after));
    Ok(())
}
