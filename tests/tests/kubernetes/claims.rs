//! Claims, StatefulSets and status that somebody took away by hand.

use anyhow::{Context, Result, ensure};
use holdfast_crds::names;
use serde_json::json;

use crate::act::Act;
use crate::clients::Clients;
use crate::cluster::{Cluster, Members, ids, is, is_held_by, voters};
use crate::images::spec;
use crate::patience::{PATIENCE, insist};
use crate::release::Release;

const KEY: &str = "kept/in-claims";

pub(crate) async fn play(act: &Act, cluster: &Cluster, release: &Release) -> Result<()> {
    cluster.put(KEY, "yes").await?;
    act.step("a StatefulSet deleted by hand comes back, and no pod ends", orphaned(cluster)).await?;
    act.step("a voter whose disk is gone is replaced, even after an invalid edit", emptied(act, cluster))
        .await?;
    act.step("a claim that is being deleted costs its member and nothing else", terminating(cluster)).await?;
    act.step("an erased status and an empty first slot found no second cluster", erased(cluster, release))
        .await?;
    act.step("a cluster sleeps and wakes with its data, and stands still when paused", asleep(cluster))
        .await?;
    act.step("a new resource takes over old claims only when told to", recreated(cluster)).await
}

async fn kept(cluster: &Cluster) -> Result<()> {
    let value = cluster.value(KEY).await?;
    ensure!(value.as_deref() == Some("yes"), "what was written is {value:?}");
    Ok(())
}

async fn orphaned(cluster: &Cluster) -> Result<()> {
    let runs = cluster.runs().await?;
    let set = format!("statefulsets/{}", names::stateful_set(&cluster.name));
    let uid = ["get", &set, "-o", "jsonpath={.metadata.uid}"];
    let old = cluster.kube.kubectl(&uid).await?;
    cluster.kube.kubectl(&["delete", &set, "--cascade=orphan"]).await?;
    insist("another StatefulSet", PATIENCE, async || {
        let new = cluster.kube.kubectl(&uid).await?;
        ensure!(new != old, "it is the old one");
        Ok(())
    })
    .await?;
    cluster.settled().await?;
    let now = cluster.runs().await?;
    ensure!(now == runs, "{runs:?} became {now:?}");
    Ok(())
}

/// Deletes a slot's claim, and its pod as well if that is not to be left to the operator.
async fn take_claim(cluster: &Cluster, slot: u32, with_pod: bool) -> Result<()> {
    let claim = format!("persistentvolumeclaims/{}", names::claim(&cluster.name, slot));
    cluster.kube.kubectl(&["delete", &claim, "--wait=false"]).await?;
    if with_pod {
        let pod = format!("pods/{}", names::pod(&cluster.name, slot));
        cluster.kube.kubectl(&["delete", &pod, "--wait=false"]).await?;
    }
    Ok(())
}

/// Waits until another node votes under this name, the old one was removed for ever, and the others are who they were.
pub(crate) async fn replaced(cluster: &Cluster, name: &str, before: &Members) -> Result<()> {
    let old = before.get(name).with_context(|| format!("{name} was a member"))?;
    let what = format!("{old} to be removed");
    insist(&what, PATIENCE, async || {
        let view = cluster.view().await?;
        ensure!(view.removed.contains(old), "{view:?}");
        Ok(())
    })
    .await?;
    let after = ids(&cluster.settled().await?);
    for (member, id) in before {
        let is_same = after.get(member) == Some(id);
        ensure!(is_same != (member == name), "{before:?} became {after:?}");
    }
    ensure!(after.len() == before.len(), "{before:?} became {after:?}");
    Ok(())
}

async fn emptied(act: &Act, cluster: &Cluster) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    let clients = Clients::start(cluster, "emptied", None).await?;
    // The API server accepts this label, and the operator does not.
    cluster.edit(&json!({ "podTemplate": { "labels": { "team": "not valid!" } } })).await?;
    cluster.until("to reject the edit", |resource| is_held_by(resource, "InvalidSpec")).await?;
    take_claim(cluster, 1, true).await?;
    let old = before.get(&names::pod(&cluster.name, 1)).context("slot 1 has a member")?;
    insist("the replacement while the spec is invalid", PATIENCE, async || {
        let view = cluster.view().await?;
        ensure!(view.removed.contains(old) && voters(&view) == before.len(), "{view:?}");
        Ok(())
    })
    .await?;
    cluster.checked().await?;
    ensure!(is(&cluster.read().await?, "Stalled"), "the invalid edit is not reported");
    cluster.edit(&json!({ "podTemplate": { "labels": null } })).await?;
    replaced(cluster, &names::pod(&cluster.name, 1), &before).await?;
    kept(cluster).await?;
    act.say(&clients.finish().await?.to_string());
    Ok(())
}

async fn terminating(cluster: &Cluster) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    let claims = cluster.claims().await?;
    take_claim(cluster, 2, false).await?;
    replaced(cluster, &names::pod(&cluster.name, 2), &before).await?;
    kept(cluster).await?;
    let after = cluster.claims().await?;
    let changed: Vec<&String> = claims.keys().filter(|name| claims.get(*name) != after.get(*name)).collect();
    ensure!(changed == [&names::claim(&cluster.name, 2)], "{changed:?} were replaced");
    Ok(())
}

/// Nobody is there to remember while the status goes, so that the next operator knows only what it finds.
async fn erased(cluster: &Cluster, release: &Release) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    let lineage = cluster.view().await?.cluster_id;
    release.stop().await?;
    let (object, nothing) = (cluster.object(), r#"[{"op":"remove","path":"/status"}]"#);
    let erase = ["patch", &object, "--subresource=status", "--type=json", "--patch", nothing];
    cluster.kube.kubectl(&erase).await?;
    ensure!(cluster.read().await?.status.is_none_or(|status| status.cluster_id.is_none()), "it has a status");
    let pod = cluster.pod(&names::pod(&cluster.name, 0)).await?;
    take_claim(cluster, 0, true).await?;
    cluster.ended(&pod).await?;
    release.start().await?;
    replaced(cluster, &names::pod(&cluster.name, 0), &before).await?;
    kept(cluster).await?;
    let now = cluster.view().await?.cluster_id;
    ensure!(now == lineage, "cluster {lineage:?} became {now:?}");
    Ok(())
}

async fn asleep(cluster: &Cluster) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    cluster.edit(&json!({ "hibernate": true })).await?;
    cluster.gone().await?;
    cluster.edit(&json!({ "hibernate": false })).await?;
    let after = ids(&cluster.settled().await?);
    ensure!(after == before, "{before:?} woke as {after:?}");
    kept(cluster).await?;

    let runs = cluster.runs().await?;
    cluster.edit(&json!({ "paused": true, "log": { "level": "debug" } })).await?;
    cluster.until("to be held by the pause", |resource| is_held_by(resource, "Paused")).await?;
    ensure!(cluster.runs().await? == runs, "a pod was restarted in a pause");
    cluster.edit(&json!({ "paused": false, "log": { "level": "info" } })).await?;
    cluster.settled().await?;
    ensure!(cluster.runs().await? == runs, "a pod was restarted for an edit that was taken back");
    Ok(())
}

async fn recreated(cluster: &Cluster) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    cluster.delete().await?;
    let replicas = u32::try_from(before.len())?;
    let again = Cluster::create(&cluster.kube, &cluster.name, &spec(replicas)).await?;
    again.until("to find foreign data", |resource| is_held_by(resource, "ForeignData")).await?;
    again.edit(&json!({ "storage": { "adoptExisting": true } })).await?;
    let after = ids(&again.settled().await?);
    ensure!(after == before, "{before:?} became {after:?}");
    kept(&again).await
}
