//! Two namespaces stand for two regions, as in `docs/guides/standby.md`.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use holdfast_crds::HoldfastCluster;
use serde_json::json;

use crate::cluster::{HOLDFAST, KubeCluster, fencing_token, is};
use crate::examples::{self, UserShell};
use crate::helm_release::{HelmRelease, chart, values_within};
use crate::kube::Kube;
use crate::nodes::NodeControl;
use crate::recovery::killed_during;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

/// The namespace of the second region. The first is that of the suite.
pub(crate) const FAR: &str = "standby-far";

pub(crate) async fn run_steps(suite: &Suite, nodes: Option<&NodeControl>) -> Result<()> {
    let near = &suite.kube;
    let far = &suite.kube.within(FAR);
    let installed = async {
        far.create_namespace().await?;
        let install = async |kube: &Kube| {
            let name = format!("holdfast-{}", kube.namespace());
            HelmRelease::install(kube, &name, &chart(), &values_within(kube.namespace())).await
        };
        let releases = tokio::try_join!(install(near), install(far))?;
        let spec = json!({ "replicas": 1, "storage": { "size": "1Gi" }, "security": { "mode": "Enforced" } });
        let primary = KubeCluster::create(near, "prod", &spec).await?;
        primary.settled().await?;
        primary.put("key", "first").await?;
        anyhow::Ok((releases, primary))
    };
    let ((near_release, far_release), primary) = suite.stage("an enforced primary starts", installed).await?;

    let standby = suite.stage("standbys follow it from another namespace", follow(&primary, far)).await?;
    let planned = killed_during(suite, &far_release, nodes, switch_by_plan(suite, &primary, &standby));
    suite.stage("a planned switch keeps a lock, while the operator is killed at each step", planned).await?;

    let turned = async {
        primary.delete().await?;
        near.kubectl(&["delete", "persistentvolumeclaims", "--all"]).await?;
        follow(&standby, near).await
    };
    let primary = suite.stage("the first region follows the second", turned).await?;
    let forced = killed_during(suite, &near_release, nodes, switch_by_force(suite, &standby, &primary));
    suite.step("a forced switch back retires the lost region when it returns", forced).await?;
    tokio::try_join!(near_release.uninstall(), far_release.uninstall()).map(drop)
}

/// Creates the guide's standby of a cluster in another namespace.
async fn follow(primary: &KubeCluster, kube: &Kube) -> Result<KubeCluster> {
    let shell = UserShell::open(kube).await?;
    let of_primary = format!("--namespace {}", primary.kube.namespace());
    let endpoint = format!("prod.{}.svc", primary.kube.namespace());
    let script = examples::STANDBY
        .scripts()?
        .join("\n")
        .replace("--context eu", &of_primary)
        .replace("prod.eu.example.org", &endpoint);
    // A token of the first region is still there when it follows the second.
    let script = script.replace("token create standby-us", &format!("token create {}", kube.namespace()));
    shell.run(&script.replace("spec:\n", "spec:\n  storage: {size: 1Gi}\n")).await?;

    let standby = KubeCluster::named(kube, "prod");
    standby.until("to follow", |resource| is(resource, "Ready") && is(resource, "Following")).await?;
    primary.put("replicated", kube.namespace()).await?;
    eventually("a stale read", TIMEOUT, async || {
        let value = standby.holdfast(&["config", "get", "--stale", "replicated"]).await?.text()?;
        ensure!(value == kube.namespace(), "it is {value}");
        Ok(())
    })
    .await?;
    let status = standby.read().await?.status.context("it has no status")?;
    ensure!(status.cluster_id.is_none() && status.standby.is_some_and(|it| it.complete_as_of.is_some()));
    Ok(standby)
}

/// Acquires a lock without keepalives, and returns its token.
async fn acquire(cluster: &KubeCluster, lock: &str) -> Result<u64> {
    cluster.holdfast(&["lock", "acquire", lock, "--ttl=10m"]).await?.text()?;
    fencing_token(&cluster.holdfast(&["lock", "get", lock, "-o", "json"]).await?.text()?)
}

async fn await_cluster(suite: &Suite, cluster: &KubeCluster, began: Instant) -> Result<()> {
    let has_leader =
        |resource: &HoldfastCluster| resource.status.as_ref().is_some_and(|status| status.leader.is_some());
    cluster.until("to have a leader", has_leader).await?;
    let served = began.elapsed();
    cluster.settled().await?;
    suite.report(&format!(
        "after the promotion was set: a leader in {served:.0?}, Ready in {:.0?}",
        began.elapsed()
    ));
    Ok(())
}

async fn switch_by_plan(suite: &Suite, old: &KubeCluster, new: &KubeCluster) -> Result<()> {
    let token = acquire(old, "kept").await?;
    old.put("key", "last").await?;
    let began = Instant::now();
    examples::follow(&new.kube, examples::SWITCH).await?;
    await_cluster(suite, new, began).await?;

    ensure!(new.value("key").await?.as_deref() == Some("last"), "a write was lost");
    let kept = fencing_token(&new.holdfast(&["lock", "get", "kept", "-o", "json"]).await?.text()?)?;
    ensure!(kept == token && token < new.token("other").await?, "the token {token} has become {kept}");
    ensure!(is(&new.read().await?, "PrimaryRetired"));
    old.kube.wait(&old.object(), "jsonpath={.status.phase}=Retired", TIMEOUT).await?;
    ensure!(
        old.holdfast(&["config", "put", "key", "late", "--timeout=1s"]).await?.failure()?.contains("retired")
    );
    Ok(())
}

async fn switch_by_force(suite: &Suite, old: &KubeCluster, new: &KubeCluster) -> Result<()> {
    let token = old.token("other").await?;
    old.edit(&json!({ "hibernate": true })).await?;
    old.kube.wait(&old.object(), "jsonpath={.status.phase}=Hibernated", TIMEOUT).await?;
    let began = Instant::now();
    let admin = json!({ "name": "prod-eu", "key": "admin-token" });
    new.edit(&json!({ "standby": { "promote": { "mode": "Forced", "adminTokenSecretRef": admin } } }))
        .await?;
    await_cluster(suite, new, began).await?;

    let resource = new.read().await?;
    let message =
        resource.status.as_ref().and_then(|status| status.recovery.as_ref()).map(|it| it.message.as_str());
    ensure!(
        message.is_some_and(|it| it.contains("may be lost")) && !is(&resource, "PrimaryRetired"),
        "{message:?}"
    );
    ensure!(new.value("key").await?.as_deref() == Some("last"), "a write was lost");
    // The copy has the session of ten minutes.
    let refused =
        new.holdfast(&["lock", "run", "other", "--wait=1s", "--", HOLDFAST, "whoami"]).await?.failure()?;
    ensure!(refused.contains("may still be working"), "{refused}");

    old.edit(&json!({ "hibernate": false })).await?;
    new.until("to retire its old primary", |resource| is(resource, "PrimaryRetired")).await?;
    old.kube.wait(&old.object(), "jsonpath={.status.phase}=Retired", TIMEOUT).await?;
    new.holdfast(&["cluster", "resume"]).await?.text()?;
    ensure!(token < new.token("other").await?, "the token has fallen");
    Ok(())
}
