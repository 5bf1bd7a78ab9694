//! The status reports what Kubernetes rejects or leaves unfinished, with Kubernetes' own reason, until the cause is gone.

use anyhow::{Result, ensure};
use holdfast_crds::names;
use serde_json::{Value, json};

use crate::cluster::KubeCluster;
use crate::kube::Kube;
use crate::nodes::NodeControl;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

/// Keeps the local Kubernetes from finishing the resize of a PVC.
const POOL_FULL: &str = "kube-local.test/pool-full";

pub(crate) async fn run_steps(
    suite: &Suite,
    cluster: &KubeCluster,
    nodes: Option<&NodeControl>,
) -> Result<()> {
    suite
        .step("a quota that forbids a member's pod and a backup's pod shows in their status", quota(cluster))
        .await?;
    if nodes.is_some_and(|nodes| !nodes.is_kind()) {
        suite.step("an unfinished resize shows in the status", resize(cluster)).await?;
    } else {
        suite.skip(
            "an unfinished resize shows in the status",
            "the volumes of tests/kubernetes/local-cluster",
        );
    }
    Ok(())
}

/// Waits until a condition of this type is False with `text` in its message, and returns the status.
async fn reported(kube: &Kube, object: &str, condition: &str, text: &str) -> Result<Value> {
    eventually(&format!("{condition} of {object} to report {text:?}"), TIMEOUT, async || {
        let status = kube.json::<Value>(&["get", object, "-o", "json"]).await?["status"].take();
        let is_reported = status["conditions"].as_array().into_iter().flatten().any(|found| {
            let has_text = found["message"].as_str().is_some_and(|message| message.contains(text));
            found["type"] == condition && found["status"] == "False" && has_text
        });
        ensure!(is_reported, "{status}");
        Ok(status)
    })
    .await
}

async fn quota(cluster: &KubeCluster) -> Result<()> {
    let kube = &cluster.kube;
    let quota = "resourcequotas/full";
    let backup = "holdfastbackups/forbidden";
    let pvc = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    kube.make("PersistentVolumeClaim", "backups", &pvc).await?;
    kube.make("ResourceQuota", "full", &json!({ "hard": { "pods": 0 } })).await?;
    kube.wait(quota, "jsonpath={.status.hard.pods}=0", TIMEOUT).await?;
    kube.delete(&format!("pods/{}", names::pod(&cluster.name, 2))).await?;
    let spec = json!({ "clusterRef": cluster.name, "claimName": "backups" });
    kube.make("HoldfastBackup", "forbidden", &spec).await?;
    reported(kube, &cluster.object(), "Ready", "exceeded quota").await?;
    let status = reported(kube, backup, "Ready", "exceeded quota").await?;
    ensure!(status["phase"] == "Pending", "a backup without a pod has the status {status}");
    kube.delete(quota).await?;
    kube.wait(backup, "condition=Ready", TIMEOUT).await?;
    cluster.settled().await.map(drop)
}

async fn resize(cluster: &KubeCluster) -> Result<()> {
    let kube = &cluster.kube;
    let object = cluster.object();
    let pvc = format!("persistentvolumeclaims/{}", names::claim(&cluster.name, 1));
    kube.kubectl(&["annotate", &pvc, &format!("{POOL_FULL}=true")]).await?;
    cluster.edit(&json!({ "storage": { "size": "20Gi" } })).await?;
    reported(kube, &object, "StorageReady", "not enough free space in the pool").await?;
    kube.kubectl(&["annotate", &pvc, &format!("{POOL_FULL}-")]).await?;
    kube.wait(&object, "condition=StorageReady", TIMEOUT).await?;
    let sizes = cluster.capacities().await?;
    ensure!(sizes == ["20Gi"; 3], "the storage is reported as ready with {sizes:?}");
    cluster.settled().await.map(drop)
}
