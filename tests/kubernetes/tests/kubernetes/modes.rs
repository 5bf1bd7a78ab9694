//! The mode of a cluster whose resource names none, and the way from enforced to open and back.

use anyhow::{Result, ensure};
use holdfast_crds::access::trust_config_map;
use holdfast_crds::{HoldfastCluster, names};
use serde_json::json;

use crate::cluster::{KubeCluster, is, is_blocked_by};
use crate::helm_release::{HelmRelease, TAG, chart, values};
use crate::kube::Kube;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;
use crate::tour::{RELEASE, SYSTEM};

/// The tenant of the chart's cluster. Those of the examples accept only the README's.
pub(crate) const TENANT: &str = "reports";

pub(crate) async fn run_steps(suite: &Suite) -> Result<()> {
    let system = suite.kube.within(SYSTEM);
    let cluster = KubeCluster::named(&system, "first");
    suite.stage("the chart's first cluster is enforced", first_cluster(&cluster)).await?;
    let title = "security cannot be removed, and a tenant keeps its namespace when the mode is Open and Enforced again";
    suite.step(title, opened(&cluster)).await?;
    cluster.delete().await?;
    suite.step("a restore waits for a mode", restore_waits(&suite.kube)).await
}

async fn first_cluster(cluster: &KubeCluster) -> Result<()> {
    let mut values = values(TAG);
    let spec = json!({ "replicas": 1, "storage": { "size": "1Gi" } });
    values["cluster"] = json!({ "enabled": true, "name": cluster.name, "spec": spec });
    let release = HelmRelease::named(&cluster.kube, RELEASE);
    release.upgrade(&chart(), &values).await?;
    let output = release.follow_notes().await?;
    ensure!(output.contains("helm-test"), "the notes ran no test of the chart: {output}");
    is_enforced(cluster).await
}

async fn is_enforced(cluster: &KubeCluster) -> Result<()> {
    cluster.until("to be secured", |resource| is(resource, "Secured")).await?;
    cluster.settled().await?;
    let anonymous = cluster.view_of(&names::pod(&cluster.name, 0)).await;
    ensure!(anonymous.is_err(), "an anonymous caller got {anonymous:?}");
    Ok(())
}

async fn opened(cluster: &KubeCluster) -> Result<()> {
    cluster.kube.within(TENANT).create_namespace().await?;
    cluster.edit(&json!({ "security": { "mode": "Enforced", "tenants": [TENANT] } })).await?;
    names_own_namespace(cluster).await?;
    let removal = cluster.edit(&json!({ "security": null })).await;
    let is_refused = removal.as_ref().is_err_and(|error| format!("{error:#}").contains("cannot be removed"));
    ensure!(is_refused, "removing the field gave {removal:?}");

    // The member of a stopped cluster must run as permissive too, or its data would refuse the open mode.
    cluster.edit(&json!({ "hibernate": true })).await?;
    cluster.gone().await?;
    cluster.edit(&json!({ "security": { "mode": "Open" } })).await?;
    cluster.edit(&json!({ "hibernate": false })).await?;
    let is_open =
        |resource: &HoldfastCluster| resource.status.as_ref().is_some_and(|it| it.security.is_none());
    cluster.until("to be open", is_open).await?;
    cluster.settled().await?;
    cluster.view_of(&names::pod(&cluster.name, 0)).await?;
    let as_admin = ["--token-file=/etc/holdfast/keys/admin-token", "cluster", "status"];
    cluster.holdfast(&as_admin).await?.text()?;

    cluster.edit(&json!({ "security": { "mode": "Enforced" } })).await?;
    is_enforced(cluster).await?;
    names_own_namespace(cluster).await
}

/// Waits for the tenant's ConfigMap, which must give its pods the Holdfast namespace of its name.
async fn names_own_namespace(cluster: &KubeCluster) -> Result<()> {
    let tenant = cluster.kube.within(TENANT);
    let trust = trust_config_map(&cluster.name, cluster.kube.namespace());
    let read =
        async || tenant.kubectl(&["get", "configmap", &trust, "-o", "jsonpath={.data.namespace}"]).await;
    let namespace = eventually("the tenant's ConfigMap", TIMEOUT, read).await?;
    ensure!(namespace == TENANT, "the tenant's pods get the namespace {namespace:?}");
    Ok(())
}

async fn restore_waits(kube: &Kube) -> Result<()> {
    let spec = json!({ "bootstrap": { "fromBackup": { "claimName": "backups", "file": "monday" } } });
    let cluster = KubeCluster::create(kube, "unnamed", &spec).await?;
    cluster
        .until("to stall", |resource| is(resource, "Stalled") && is_blocked_by(resource, "InvalidSpec"))
        .await?;
    ensure!(cluster.pvcs().await?.is_empty(), "the restore has begun");
    cluster.delete().await
}
