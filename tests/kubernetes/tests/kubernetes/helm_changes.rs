//! Uninstalls, reinstalls and upgrades the Helm release. None of this may disturb a running cluster.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::Scratch;
use serde_json::json;

use crate::cluster::KubeCluster;
use crate::examples::{self, follow};
use crate::helm_release::{HelmRelease, TAG, chart, values};
use crate::pods::PodRuns;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

/// A field that the simulated older CRD has under another name.
const FIELD: &str = "replacementsPerHourMax";
const OLDER_FIELD: &str = "replacementsPerDayMax";
/// The CRD whose deletion deletes all clusters.
const CLUSTER_CRD: &str = "customresourcedefinitions/holdfastclusters.holdfast.dev";

pub(crate) async fn run_steps(suite: &Suite, cluster: &KubeCluster, release: &HelmRelease) -> Result<()> {
    let adopted = adopted(cluster, release);
    suite.step("helm uninstall leaves the cluster alone, and an older chart adopts it", adopted).await?;
    suite.step("helm upgrade installs a newer CRD", crd_upgraded(cluster, release)).await?;
    suite.step("without crds.keep the CRDs are deleted, and the PVCs stay", removed(cluster, release)).await
}

/// Forces a reconcile with an edit that needs no restart, and checks that no pod has restarted.
pub(crate) async fn undisturbed(cluster: &KubeCluster, grace_seconds: u32, runs: &PodRuns) -> Result<()> {
    cluster.edit(&json!({ "repair": { "graceSeconds": grace_seconds } })).await?;
    cluster.settled().await?;
    let now = cluster.runs().await?;
    ensure!(now == *runs, "{runs:?} became {now:?}");
    Ok(())
}

async fn adopted(cluster: &KubeCluster, release: &HelmRelease) -> Result<()> {
    let runs = cluster.runs().await?;
    let kube = &cluster.kube;
    let config = "holdfastconfigs/color";
    follow(kube, examples::CONFIG).await?;
    kube.wait(config, "condition=Synced", TIMEOUT).await?;
    follow(kube, examples::UNINSTALL).await?;
    release.gone().await?;
    kube.kubectl(&["delete", config, "--wait=false"]).await?;
    follow(kube, examples::FINALIZERS).await?;
    let left = kube.kubectl(&["get", config, "--ignore-not-found", "-o", "name"]).await?;
    ensure!(left.is_empty(), "{left} is not deleted");
    let value = cluster.value("app/color").await?;
    ensure!(value.as_deref() == Some("green"), "without an operator the value is {value:?}");
    let older = older_chart()?;
    release.install_again(older.path(), &values(TAG)).await?;
    cluster.edit(&json!({ "repair": { FIELD: 4 } })).await?;
    ensure!(field(cluster).await?.is_empty(), "the older CRD has {FIELD}");
    undisturbed(cluster, 602, &runs).await
}

async fn crd_upgraded(cluster: &KubeCluster, release: &HelmRelease) -> Result<()> {
    let runs = cluster.runs().await?;
    release.upgrade(&chart(), &values(TAG)).await?;
    cluster.edit(&json!({ "repair": { FIELD: 4 } })).await?;
    let field = field(cluster).await?;
    ensure!(field == "4", "{FIELD} is {field:?} after the upgrade");
    undisturbed(cluster, 603, &runs).await
}

async fn field(cluster: &KubeCluster) -> Result<String> {
    let path = format!("jsonpath={{.spec.repair.{FIELD}}}");
    cluster.kube.kubectl(&["get", &cluster.object(), "-o", &path]).await
}

async fn removed(cluster: &KubeCluster, release: &HelmRelease) -> Result<()> {
    let pvcs = cluster.pvcs().await?;
    let mut values = values(TAG);
    values["crds"] = json!({ "keep": false });
    release.upgrade(&chart(), &values).await?;
    release.uninstall().await?;
    eventually("the CRDs to be deleted", TIMEOUT, async || {
        let left = cluster.kube.kubectl(&["get", CLUSTER_CRD, "--ignore-not-found", "-o", "name"]).await?;
        ensure!(left.is_empty(), "there is {left}");
        Ok(())
    })
    .await?;
    cluster.gone().await?;
    ensure!(cluster.pvcs().await? == pvcs, "PVCs were deleted with the CRDs");
    Ok(())
}

/// Returns a copy of the chart whose CRD has the field under its older name.
fn older_chart() -> Result<Scratch> {
    let scratch = Scratch::new()?;
    let is_older = copy_older(&chart(), scratch.path())?;
    ensure!(is_older, "no CRD in the chart has {FIELD}");
    Ok(scratch)
}

/// Copies a folder, renaming the field in CRDs. Returns whether it found one.
fn copy_older(from: &Path, to: &Path) -> Result<bool> {
    let mut is_older = false;
    for entry in fs::read_dir(from).with_context(|| format!("read {}", from.display()))? {
        let entry = entry?;
        let path = entry.path();
        let copy = to.join(entry.file_name());
        if path.is_dir() {
            fs::create_dir(&copy)?;
            is_older |= copy_older(&path, &copy)?;
            continue;
        }
        let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        let is_definition = text.contains("kind: CustomResourceDefinition") && text.contains(FIELD);
        is_older |= is_definition;
        fs::write(&copy, if is_definition { text.replace(FIELD, OLDER_FIELD) } else { text })?;
    }
    Ok(is_older)
}
