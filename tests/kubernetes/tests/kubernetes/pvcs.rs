//! Recovery from manual deletion of a log file, PVCs, the StatefulSet and the status.

use anyhow::{Context, Result, ensure};
use holdfast_crds::names;
use serde_json::json;

use crate::clients::LoadPod;
use crate::cluster::{KubeCluster, Members, ids, is, is_blocked_by, voters};
use crate::helm_release::HelmRelease;
use crate::images::spec;
use crate::nodes::NodeControl;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

const KEY: &str = "kept/in-claims";

pub(crate) async fn run_steps(
    suite: &Suite,
    cluster: &KubeCluster,
    release: &HelmRelease,
    nodes: Option<&NodeControl>,
) -> Result<()> {
    cluster.put(KEY, "yes").await?;
    suite.step("a deleted StatefulSet is recreated, and no pod restarts", orphaned(cluster)).await?;
    suite
        .step("a voter whose disk is gone is replaced, even after an invalid edit", lost_disk(suite, cluster))
        .await?;
    if let Some(nodes) = nodes {
        suite.step("a voter that lost its write-ahead log is replaced", lost_log(cluster, nodes)).await?;
    }
    suite.step("a terminating PVC replaces only its own member", terminating(cluster)).await?;
    suite
        .step(
            "an erased status and an empty first slot bootstrap no second cluster",
            erased(cluster, release),
        )
        .await?;
    suite
        .step(
            "a cluster keeps its data through hibernation, and does not change while paused",
            hibernated(cluster),
        )
        .await?;
    suite.step("a new resource adopts existing PVCs only with adoptExisting", recreated(cluster)).await
}

async fn kept(cluster: &KubeCluster) -> Result<()> {
    let value = cluster.value(KEY).await?;
    ensure!(value.as_deref() == Some("yes"), "what was written is {value:?}");
    Ok(())
}

async fn orphaned(cluster: &KubeCluster) -> Result<()> {
    let runs = cluster.runs().await?;
    let set = format!("statefulsets/{}", names::stateful_set(&cluster.name));
    let uid = ["get", &set, "-o", "jsonpath={.metadata.uid}"];
    let old = cluster.kube.kubectl(&uid).await?;
    cluster.kube.kubectl(&["delete", &set, "--cascade=orphan"]).await?;
    eventually("another StatefulSet", TIMEOUT, async || {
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

/// Deletes a slot's PVC. Unless `with_pod`, the operator has to delete the pod.
async fn delete_pvc(cluster: &KubeCluster, slot: u32, with_pod: bool) -> Result<()> {
    let pvc = format!("persistentvolumeclaims/{}", names::claim(&cluster.name, slot));
    cluster.kube.kubectl(&["delete", &pvc, "--wait=false"]).await?;
    if with_pod {
        let pod = format!("pods/{}", names::pod(&cluster.name, slot));
        cluster.kube.kubectl(&["delete", &pod, "--wait=false"]).await?;
    }
    Ok(())
}

/// Waits until the member with this name is removed and a new voter has its name. The others must keep their ids.
pub(crate) async fn replaced(cluster: &KubeCluster, name: &str, before: &Members) -> Result<()> {
    let old = before.get(name).with_context(|| format!("{name} was a member"))?;
    let what = format!("{old} to be removed");
    eventually(&what, TIMEOUT, async || {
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

async fn lost_log(cluster: &KubeCluster, nodes: &NodeControl) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    let namespace = cluster.kube.namespace();
    let pod = names::pod(&cluster.name, 2);
    let root = nodes.pod_root(namespace, &pod).await?;
    let processes = nodes.pod_processes(namespace, &pod).await?;
    // A running node would notice, and save the content from its memory.
    processes.stop()?;
    for file in std::fs::read_dir(root.join("var/lib/holdfast/data/log"))? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            std::fs::remove_file(path)?;
        }
    }
    processes.kill();
    replaced(cluster, &pod, &before).await?;
    kept(cluster).await
}

async fn lost_disk(suite: &Suite, cluster: &KubeCluster) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    let clients = LoadPod::start(cluster, "emptied", None).await?;
    // The API server accepts this label, and the operator does not.
    cluster.edit(&json!({ "podTemplate": { "labels": { "team": "not valid!" } } })).await?;
    cluster.until("to reject the edit", |resource| is_blocked_by(resource, "InvalidSpec")).await?;
    delete_pvc(cluster, 1, true).await?;
    let old = before.get(&names::pod(&cluster.name, 1)).context("slot 1 has a member")?;
    eventually("the replacement while the spec is invalid", TIMEOUT, async || {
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
    suite.report(&clients.finish().await?.to_string());
    Ok(())
}

async fn terminating(cluster: &KubeCluster) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    let pvcs = cluster.pvcs().await?;
    delete_pvc(cluster, 2, false).await?;
    replaced(cluster, &names::pod(&cluster.name, 2), &before).await?;
    kept(cluster).await?;
    let after = cluster.pvcs().await?;
    let changed: Vec<&String> = pvcs.keys().filter(|name| pvcs.get(*name) != after.get(*name)).collect();
    ensure!(changed == [&names::claim(&cluster.name, 2)], "{changed:?} were replaced");
    Ok(())
}

/// The status is erased while no operator runs, so the next one can rely only on what it observes.
async fn erased(cluster: &KubeCluster, release: &HelmRelease) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    let cluster_id = cluster.view().await?.cluster_id;
    release.stop().await?;
    let object = cluster.object();
    let nothing = r#"[{"op":"remove","path":"/status"}]"#;
    let erase = ["patch", &object, "--subresource=status", "--type=json", "--patch", nothing];
    cluster.kube.kubectl(&erase).await?;
    ensure!(cluster.read().await?.status.is_none_or(|status| status.cluster_id.is_none()), "it has a status");
    let pod = cluster.pod(&names::pod(&cluster.name, 0)).await?;
    delete_pvc(cluster, 0, true).await?;
    cluster.ended(&pod).await?;
    release.start().await?;
    replaced(cluster, &names::pod(&cluster.name, 0), &before).await?;
    kept(cluster).await?;
    let now = cluster.view().await?.cluster_id;
    ensure!(now == cluster_id, "cluster {cluster_id:?} became {now:?}");
    Ok(())
}

async fn hibernated(cluster: &KubeCluster) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    cluster.edit(&json!({ "hibernate": true })).await?;
    cluster.gone().await?;
    cluster.edit(&json!({ "hibernate": false })).await?;
    let after = ids(&cluster.settled().await?);
    ensure!(after == before, "{before:?} woke as {after:?}");
    kept(cluster).await?;

    let runs = cluster.runs().await?;
    cluster.edit(&json!({ "paused": true, "log": { "level": "debug" } })).await?;
    cluster.until("to be blocked by the pause", |resource| is_blocked_by(resource, "Paused")).await?;
    ensure!(cluster.runs().await? == runs, "a pod was restarted in a pause");
    cluster.edit(&json!({ "paused": false, "log": { "level": "info" } })).await?;
    cluster.settled().await?;
    ensure!(cluster.runs().await? == runs, "a pod was restarted for a reverted edit");
    Ok(())
}

async fn recreated(cluster: &KubeCluster) -> Result<()> {
    let before = ids(&cluster.settled().await?);
    cluster.delete().await?;
    let replicas = u32::try_from(before.len())?;
    let again = KubeCluster::create(&cluster.kube, &cluster.name, &spec(replicas)).await?;
    again.until("to find foreign data", |resource| is_blocked_by(resource, "ForeignData")).await?;
    again.edit(&json!({ "storage": { "adoptExisting": true } })).await?;
    let after = ids(&again.settled().await?);
    ensure!(after == before, "{before:?} became {after:?}");
    kept(&again).await
}
