//! A field takes effect or a condition says why not, and the steps in a condition work as written.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};

use crate::cluster::KubeCluster;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;
use crate::tenants::SHOP;

/// Well below the interval at which the operator reconciles without a change.
const AT_ONCE: Duration = Duration::from_secs(10);

pub(crate) async fn run_steps(suite: &Suite) -> Result<()> {
    suite.kube.within(SHOP).create_namespace().await?;
    let spec = json!({
        "storage": { "size": "1Gi" },
        "resources": { "requests": { "cpu": "50m" } },
        "security": { "mode": "Enforced", "tenants": ["*"] },
        "etcd": { "enabled": true, "namespace": SHOP },
        "zookeeper": { "enabled": true, "allowPlaintext": true },
        "retention": { "versions": 7 },
    });
    let cluster = KubeCluster::create(&suite.kube, "second", &spec).await?;
    suite
        .stage("an API without its namespace is a stall, and no tenant gets that", create_namespace(&cluster))
        .await?;
    suite.step("fields take effect or are refused", edit(&cluster)).await?;
    suite.step("deleted objects return at once", delete_children(&cluster)).await?;
    suite.step("a HoldfastConfig outlasts a rotation of the admin token", rotate_token(&cluster)).await?;
    suite
        .step("a quorum that is lost for good is reported, with steps that work", lose_quorum(&cluster))
        .await
}

/// Waits until a condition has this reason, and returns its message.
async fn message(cluster: &KubeCluster, kind: &str, reason: &str) -> Result<String> {
    let check = async || {
        let conditions = cluster.read().await?.status.unwrap_or_default().conditions;
        let found =
            conditions.into_iter().find(|condition| condition.type_ == kind).context("it is absent")?;
        ensure!(found.reason == reason, "{found:?}");
        Ok(found.message)
    };
    eventually(&format!("{kind} to have the reason {reason}"), TIMEOUT, check).await
}

async fn create_namespace(cluster: &KubeCluster) -> Result<()> {
    let stall = message(cluster, "Stalled", "ApiUnavailable").await?;
    let remedy = stall.split('`').nth(1).with_context(|| format!("no command in {stall}"))?;
    cluster.holdfast(&Vec::from_iter(remedy.split(' ').skip(1))).await?.text()?;
    cluster.settled().await?;
    let bindings = cluster.holdfast(&["access", "binding", "list"]).await?.text()?;
    ensure!(bindings.contains("sa:kube-system/*") && !bindings.contains("sa:shop/*"), "{bindings}");
    Ok(())
}

async fn versions_kept(cluster: &KubeCluster) -> Result<Value> {
    let text = cluster.holdfast(&["config", "retention", "--cluster", "-o", "json"]).await?.text()?;
    Ok(serde_json::from_str::<Value>(&text)?["versions"].take())
}

async fn edit(cluster: &KubeCluster) -> Result<()> {
    message(cluster, "Secured", "ZookeeperPlaintext").await?;
    ensure!(versions_kept(cluster).await? == 7);
    let runs = cluster.runs().await?;
    cluster.edit(&json!({ "zookeeper": { "namespace": "other" } })).await?;
    ensure!(message(cluster, "Stalled", "InvalidSpec").await?.contains("spec.zookeeper.namespace"));
    cluster
        .edit(&json!({ "zookeeper": { "namespace": "zookeeper" }, "retention": { "versions": 3 } }))
        .await?;
    cluster.settled().await?;
    ensure!(versions_kept(cluster).await? == 3 && cluster.runs().await? == runs);
    Ok(())
}

async fn delete_children(cluster: &KubeCluster) -> Result<()> {
    for object in ["service/second", "poddisruptionbudget/second", "secret/second-tls", "service/second"] {
        cluster.kube.kubectl(&["delete", object, "--wait=false"]).await?;
        eventually(object, AT_ONCE, async || cluster.kube.kubectl(&["get", object]).await).await?;
    }
    cluster.settled().await.map(drop)
}

async fn rotate_token(cluster: &KubeCluster) -> Result<()> {
    const NEW: &str = "the-admin-token-after-its-rotation";
    let kube = &cluster.kube;
    let set = async |value: &str| {
        kube.make(
            "HoldfastConfig",
            "color",
            &json!({ "clusterRef": cluster.name, "key": "color", "value": value }),
        )
        .await?;
        let is_set = async || {
            ensure!(cluster.value("color").await?.as_deref() == Some(value), "it has another value");
            Ok(())
        };
        eventually("the key to be written", TIMEOUT, is_set).await
    };
    set("red").await?;
    let keys: Secret = kube.json(&["get", "secret", "second-keys", "-o", "json"]).await?;
    let old = String::from_utf8(keys.data.unwrap_or_default().remove("admin-token").context("no token")?.0)?;
    for (step, tokens) in [format!("{}\n{NEW}\n", old.trim()), NEW.to_owned()].iter().enumerate() {
        kube.patch("secret/second-keys", &json!({ "stringData": { "admin-token": tokens } })).await?;
        for pod in ["second-0", "second-1", "second-2"] {
            let has_reloaded = async || {
                let log = kube.kubectl(&["logs", pod]).await?;
                let reloads =
                    log.lines().filter(|line| line.contains("reloaded") && line.contains("admin-token"));
                ensure!(step < reloads.count(), "{pod} has not reloaded it");
                Ok(())
            };
            // This makes the kubelet update the volume now.
            kube.kubectl(&["annotate", "--overwrite", "pod", pod, &format!("step={step}")]).await?;
            eventually("the new tokens", TIMEOUT, has_reloaded).await?;
        }
    }
    set("green").await?;
    kube.delete("holdfastconfig/color").await?;
    ensure!(cluster.value("color").await?.is_none());
    Ok(())
}

async fn lose_quorum(cluster: &KubeCluster) -> Result<()> {
    let kube = &cluster.kube;
    cluster.put("kept", "yes").await?;
    cluster.edit(&json!({ "paused": true })).await?;
    message(cluster, "Paused", "BySpec").await?;
    kube.kubectl(&[
        "delete",
        "pvc/data-second-0",
        "pvc/data-second-2",
        "pod/second-0",
        "pod/second-2",
        "--wait=false",
    ])
    .await?;
    kube.wait(&cluster.object(), "condition=Available=False", TIMEOUT).await?;
    cluster.edit(&json!({ "paused": false })).await?;
    ensure!(message(cluster, "Stalled", "QuorumLost").await?.contains("have lost their data"));

    ensure!(message(cluster, "Available", "QuorumLost").await?.contains("kubectl holdfast recover second"));
    let backup = &json!({ "clusterRef": "second", "claimName": "rescue", "staleSlot": 1 });
    let mut source = json!({ "claimName": "rescue" });
    let pvc = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    kube.make("PersistentVolumeClaim", "rescue", &pvc).await?;
    kube.make("HoldfastBackup", "rescue", backup).await?;
    kube.wait("holdfastbackup/rescue", "condition=Ready", TIMEOUT).await?;
    source["file"] =
        kube.kubectl(&["get", "holdfastbackup/rescue", "-o", "jsonpath={.status.file}"]).await?.into();
    cluster.delete().await?;
    let spec = json!({ "replicas": 1, "storage": { "size": "1Gi" }, "security": { "mode": "Enforced" }, "bootstrap": { "fromBackup": source }, "retention": { "versions": 5 } });
    let rescued = KubeCluster::create(kube, "rescued", &spec).await?;
    rescued.settled().await?;
    ensure!(rescued.value("kept").await?.as_deref() == Some("yes") && versions_kept(&rescued).await? == 5);
    rescued.delete().await
}
