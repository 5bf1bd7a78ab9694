//! Runs clusters from creation to deletion while the operator is killed after each kind of step. Its successor must go on.

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use crate::changes::wait_for_pvc_count;
use crate::clients::LoadPod;
use crate::cluster::{KubeCluster, voters};
use crate::helm_release::HelmRelease;
use crate::kube::Kube;
use crate::nodes::NodeControl;
use crate::operator_killer::OperatorKiller;
use crate::resources::BackupFile;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

/// A step that occurs once per cluster may be missed while no operator is ready to be killed, so several rounds may be needed.
const ROUNDS_MAX: u32 = 4;

pub(crate) async fn run_steps(
    suite: &Suite,
    release: &HelmRelease,
    nodes: Option<&NodeControl>,
    backup: &BackupFile,
) -> Result<()> {
    let mut killer = OperatorKiller::new(release, nodes)?;
    for round in 1..=ROUNDS_MAX {
        let bootstrapped = killer.during(bootstrapped(&suite.kube, round));
        suite.stage("a cluster is bootstrapped and deleted while operators are killed", bootstrapped).await?;
        let restored_and_changed = killer.during(restored_and_changed(suite, round, backup));
        suite
            .stage(
                "a cluster is restored, changed and deleted while operators are killed",
                restored_and_changed,
            )
            .await?;
        let killed = killer.killed_after();
        suite.report(&format!("{} operators were killed so far, after {killed:?}", killed.len()));
        if killer.missing().is_empty() {
            return Ok(());
        }
    }
    bail!("no operator was killed after {:?} in {ROUNDS_MAX} rounds", killer.missing())
}

/// Returns a storage spec whose PVCs are deleted with the resource.
fn storage(size: &str) -> Value {
    json!({ "size": size, "onClusterDelete": "Delete" })
}

async fn bootstrapped(kube: &Kube, round: u32) -> Result<()> {
    let spec = json!({ "replicas": 1, "storage": storage("1Gi"), "security": { "mode": "Open" } });
    let cluster = KubeCluster::create(kube, &format!("new-{round}"), &spec).await?;
    cluster.settled().await?;
    cluster.delete().await?;
    wait_for_pvc_count(&cluster, 0).await
}

async fn restored_and_changed(suite: &Suite, round: u32, backup: &BackupFile) -> Result<()> {
    let spec = json!({ "replicas": 3, "storage": storage("1Gi"), "security": { "mode": "Open" }, "bootstrap": backup.bootstrap() });
    let cluster = KubeCluster::create(&suite.kube, &format!("restored-{round}"), &spec).await?;
    cluster.settled().await?;
    backup.is_in(&cluster).await?;

    let clients = LoadPod::start(&cluster, &format!("round-{round}"), None).await?;
    cluster.edit(&json!({ "log": { "level": "warn" } })).await?;
    cluster.settled().await?;
    cluster.edit(&json!({ "storage": storage("2Gi") })).await?;
    grown(&cluster, "2Gi").await?;
    cluster.settled().await?;
    cluster.scale(1).await?.text()?;
    let view = cluster.settled().await?;
    ensure!(voters(&view) == 1, "{view:?}");
    suite.report(&clients.finish().await?.to_string());

    backup.is_in(&cluster).await?;
    cluster.delete().await?;
    wait_for_pvc_count(&cluster, 0).await
}

/// Waits until every volume and the StatefulSet's PVC template have this size.
async fn grown(cluster: &KubeCluster, size: &str) -> Result<()> {
    let template = "jsonpath={.spec.volumeClaimTemplates[0].spec.resources.requests.storage}";
    let set = format!("statefulsets/{}", cluster.name);
    eventually("the volumes to grow", TIMEOUT, async || {
        let sizes = cluster.capacities().await?;
        ensure!(sizes.iter().all(|found| found == size), "they have {sizes:?}");
        let template = cluster.kube.kubectl(&["get", &set, "-o", template]).await?;
        ensure!(template == size, "new ones would have {template:?}");
        Ok(())
    })
    .await
}
