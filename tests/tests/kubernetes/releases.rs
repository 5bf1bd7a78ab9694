//! The life of a release beside a cluster that runs all the time: no change of the operator may disturb it.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::Scratch;
use serde_json::json;

use crate::act::Act;
use crate::cluster::Cluster;
use crate::examples::{self, follow};
use crate::patience::{PATIENCE, insist};
use crate::pods::Runs;
use crate::release::{Release, TAG, chart, values};

/// A field that an older definition had under another name.
const FIELD: &str = "replacementsPerHourMax";
const OLDER_FIELD: &str = "replacementsPerDayMax";
/// The definition without which there is no cluster.
const DEFINITION: &str = "customresourcedefinitions/holdfastclusters.holdfast.dev";

pub(crate) async fn play(act: &Act, cluster: &Cluster, release: &Release) -> Result<()> {
    let adopted = adopted(cluster, release);
    act.step("helm uninstall leaves the cluster alone, and an older chart adopts it", adopted).await?;
    act.step("helm upgrade brings a newer definition", redefined(cluster, release)).await?;
    act.step("without crds.keep the definitions go, and the data stays", removed(cluster, release)).await
}

/// Changes something that needs no restart, so that the operator has to look, and compares who runs.
pub(crate) async fn undisturbed(cluster: &Cluster, grace_seconds: u32, runs: &Runs) -> Result<()> {
    cluster.edit(&json!({ "repair": { "graceSeconds": grace_seconds } })).await?;
    cluster.settled().await?;
    let now = cluster.runs().await?;
    ensure!(now == *runs, "{runs:?} became {now:?}");
    Ok(())
}

async fn adopted(cluster: &Cluster, release: &Release) -> Result<()> {
    let runs = cluster.runs().await?;
    let (kube, config) = (&cluster.kube, "holdfastconfigs/color");
    follow(kube, examples::CONFIG).await?;
    kube.wait(config, "condition=Synced", PATIENCE).await?;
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
    ensure!(field(cluster).await?.is_empty(), "the older definition has {FIELD}");
    undisturbed(cluster, 602, &runs).await
}

async fn redefined(cluster: &Cluster, release: &Release) -> Result<()> {
    let runs = cluster.runs().await?;
    release.upgrade(&chart(), &values(TAG)).await?;
    cluster.edit(&json!({ "repair": { FIELD: 4 } })).await?;
    let field = field(cluster).await?;
    ensure!(field == "4", "{FIELD} is {field:?} after the upgrade");
    undisturbed(cluster, 603, &runs).await
}

async fn field(cluster: &Cluster) -> Result<String> {
    let path = format!("jsonpath={{.spec.repair.{FIELD}}}");
    cluster.kube.kubectl(&["get", &cluster.object(), "-o", &path]).await
}

async fn removed(cluster: &Cluster, release: &Release) -> Result<()> {
    let claims = cluster.claims().await?;
    let mut values = values(TAG);
    values["crds"] = json!({ "keep": false });
    release.upgrade(&chart(), &values).await?;
    release.uninstall().await?;
    insist("the definitions to go", PATIENCE, async || {
        let left = cluster.kube.kubectl(&["get", DEFINITION, "--ignore-not-found", "-o", "name"]).await?;
        ensure!(left.is_empty(), "there is {left}");
        Ok(())
    })
    .await?;
    cluster.gone().await?;
    ensure!(cluster.claims().await? == claims, "the data went with the definitions");
    Ok(())
}

/// A copy of the chart whose definition has the field under its older name.
fn older_chart() -> Result<Scratch> {
    let scratch = Scratch::new()?;
    let is_older = copy_older(&chart(), scratch.path())?;
    ensure!(is_older, "no definition in the chart has {FIELD}");
    Ok(scratch)
}

/// Copies a folder, and says whether anything in it became older.
fn copy_older(from: &Path, to: &Path) -> Result<bool> {
    let mut is_older = false;
    for entry in fs::read_dir(from).with_context(|| format!("read {}", from.display()))? {
        let entry = entry?;
        let (path, copy) = (entry.path(), to.join(entry.file_name()));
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
