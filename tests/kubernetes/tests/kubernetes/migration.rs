//! A running open cluster becomes enforced and changes its CA, while its clients notice nothing.

use anyhow::{Context, Result, ensure};
use holdfast_crds::HoldfastCluster;
use holdfast_crds::cluster::SecurityStatus;
use serde_json::json;

use crate::applications::Application;
use crate::clients::LoadPod;
use crate::cluster::{KubeCluster, fencing_token, ids, is};
use crate::retry::TIMEOUT;
use crate::suite::Suite;

fn security(resource: &HoldfastCluster) -> Option<&SecurityStatus> {
    resource.status.as_ref()?.security.as_ref()
}

pub(crate) async fn run_steps(suite: &Suite) -> Result<()> {
    let kube = &suite.kube;
    let cluster = KubeCluster::create(
        kube,
        "legacy",
        &json!({ "storage": { "size": "1Gi" }, "security": { "mode": "Open" } }),
    )
    .await?;
    let members = ids(&cluster.settled().await?);
    let plain = Box::pin(Application::start(kube, &cluster, "plain", false)).await?;

    let permissive = async {
        let load = LoadPod::start(&cluster, "plain", None).await?;
        let calls = plain.calls_during(async {
            cluster.edit(&json!({ "security": { "mode": "Permissive" } })).await?;
            let serves_tls =
                |resource: &HoldfastCluster| security(resource).is_some_and(|found| found.serves_tls);
            cluster.until("to serve TLS", serves_tls).await?;
            cluster.settled().await.map(drop)
        });
        let calls = Box::pin(calls).await?;
        suite.report(&format!("{calls} plain calls succeeded; {}", load.finish().await?));
        Ok(())
    };
    suite.stage("an open cluster becomes permissive under load", permissive).await?;

    let secured = Box::pin(Application::start(kube, &cluster, "secured", true)).await?;
    // Old and new pods of an application must contend for the same locks.
    fencing_token(&secured.holdfast(&["lock", "get", "plain", "-o", "json"]).await?.text()?)?;
    plain.stop().await?;
    let load = LoadPod::start(&cluster, "secured", None).await?;
    let enforced = secured.calls_during(async {
        cluster.edit(&json!({ "security": { "mode": "Enforced" } })).await?;
        cluster.until("to be secured", |resource| is(resource, "Secured")).await?;
        cluster.settled().await.map(drop)
    });
    let calls = suite.stage("it becomes enforced under load", enforced).await?;
    let plain_call = format!("/api/v1/namespaces/{}/pods/legacy-0:7700/proxy/v1/cluster", kube.namespace());
    let error = kube.try_kubectl(&["get", "--raw", &plain_call]).await?.failure()?;
    ensure!(error.contains("Forbidden"), "plain HTTP failed with {error}");

    let calls =
        calls + suite.stage("its CA is rotated under load", secured.calls_during(rotate(&cluster))).await?;
    suite.report(&format!("{calls} calls over TLS succeeded; {}", load.finish().await?));
    ensure!(ids(&cluster.settled().await?) == members, "the members changed");
    secured.stop().await?;
    cluster.delete().await?;
    kube.wait(&format!("configmaps/legacy.{}.holdfast", kube.namespace()), "delete", TIMEOUT).await
}

async fn rotate(cluster: &KubeCluster) -> Result<()> {
    let runs = cluster.runs().await?;
    let old = security(&cluster.read().await?).context("it has no security status")?.ca_fingerprints.clone();
    // kubectl finds a plugin only if its name comes first.
    let rotate = ["holdfast", "rotate-ca", &cluster.name, "--namespace", cluster.kube.namespace()];
    crate::program::run("kubectl", &rotate, "").await?.text()?;
    cluster.edit(&json!({ "security": { "tls": { "caOverlapHours": 0 } } })).await?;
    let is_rotated = |resource: &HoldfastCluster| {
        security(resource).is_some_and(|found| {
            found.ca_rotation.is_none() && found.ca_fingerprints.len() == 1 && found.ca_fingerprints != old
        })
    };
    cluster.until("to trust only a new CA", is_rotated).await?;
    ensure!(cluster.runs().await? == runs, "the rotation restarted a member");
    Ok(())
}
