//! The `HoldfastConfig` and `HoldfastBackup` resources.

use anyhow::{Context, Result, ensure};
use holdfast_crds::HoldfastBackup;
use serde_json::{Value, json};

use crate::cluster::KubeCluster;
use crate::examples::{self, UserShell, follow};
use crate::kube::Kube;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

/// The PVC to which the example writes its backup.
const PVC: &str = "backups";
/// The placeholder for the file name in the restore example.
const FILE: &str = "FILE";
const KEY: &str = "kept/through-backup";
const LOCK: &str = "nightly";

/// A backup, and the facts to check in a cluster restored from it.
#[derive(Clone, Debug)]
pub(crate) struct BackupFile {
    file: String,
    /// The last fencing token of the old cluster.
    last_token: u64,
}

pub(crate) async fn run_steps(suite: &Suite, cluster: &KubeCluster) -> Result<BackupFile> {
    suite.step("a key follows its HoldfastConfig, and drift is reverted", value(cluster)).await?;
    suite.step("a value from a Secret is marked as secret", secret_value(cluster)).await?;
    suite.step("the example reads the admin token", token(&suite.kube)).await?;
    suite.stage("the examples take a backup and restore it", backup(cluster)).await
}

impl BackupFile {
    /// Returns the `spec.bootstrap` that restores it.
    pub(crate) fn bootstrap(&self) -> Value {
        json!({ "fromBackup": { "claimName": PVC, "file": self.file, "copy": true } })
    }

    /// Checks that a restored cluster has the data, and reissues no fencing token.
    pub(crate) async fn is_in(&self, cluster: &KubeCluster) -> Result<()> {
        let value = cluster.value(KEY).await?;
        ensure!(value.as_deref() == Some("yes"), "the value came back as {value:?}");
        let token = cluster.token(LOCK).await?;
        ensure!(self.last_token < token, "token {token} was issued after {}", self.last_token);
        Ok(())
    }
}

async fn value(cluster: &KubeCluster) -> Result<()> {
    let kube = &cluster.kube;
    let key = "app/color";
    let object = "holdfastconfigs/color";
    follow(kube, examples::CONFIG).await?;
    kube.wait(object, "condition=Synced", TIMEOUT).await?;
    becomes(cluster, key, Some("green")).await?;
    cluster.put(key, "red").await?;
    becomes(cluster, key, Some("green")).await?;
    kube.patch(object, &json!({ "spec": { "value": "blue" } })).await?;
    becomes(cluster, key, Some("blue")).await?;
    kube.delete(object).await?;
    becomes(cluster, key, None).await?;

    let spec = json!({ "clusterRef": cluster.name, "key": key, "value": "grey", "deletionPolicy": "Retain" });
    kube.make("HoldfastConfig", "color", &spec).await?;
    kube.wait(object, "condition=Synced", TIMEOUT).await?;
    kube.delete(object).await?;
    becomes(cluster, key, Some("grey")).await
}

async fn secret_value(cluster: &KubeCluster) -> Result<()> {
    let kube = &cluster.kube;
    let key = "db/password";
    let value = "planted-in-a-secret";
    let object = "holdfastconfigs/password";
    kube.kubectl(&["create", "secret", "generic", "db", &format!("--from-literal=password={value}")]).await?;
    let source = json!({ "secretKeyRef": { "name": "db", "key": "password" } });
    let spec = json!({ "clusterRef": cluster.name, "key": key, "valueFrom": source });
    kube.make("HoldfastConfig", "password", &spec).await?;
    kube.wait(object, "condition=Synced", TIMEOUT).await?;
    let is_marked = async || {
        let marks = cluster.holdfast(&["config", "secret", "list"]).await?.text()?;
        ensure!(marks.contains(key), "the marks are {marks:?}");
        Ok(())
    };
    is_marked().await?;
    becomes(cluster, key, Some(value)).await?;
    // This is the state in which an earlier operator leaves such a key.
    cluster.holdfast(&["config", "secret", "rm", key]).await?.text()?;
    kube.patch(object, &json!({ "spec": { "driftPolicy": "Report" } })).await?;
    eventually("a key that is in sync to be marked", TIMEOUT, is_marked).await?;
    kube.delete(object).await
}

async fn becomes(cluster: &KubeCluster, key: &str, wanted: Option<&str>) -> Result<()> {
    eventually(&format!("{key} to become {wanted:?}"), TIMEOUT, async || {
        let value = cluster.value(key).await?;
        ensure!(value.as_deref() == wanted, "it is {value:?}");
        Ok(())
    })
    .await
}

async fn token(kube: &Kube) -> Result<()> {
    let export = examples::TOKEN.scripts()?.into_iter().find(|script| script.contains("HOLDFAST_TOKEN"));
    let script = format!("{}\necho ${{#HOLDFAST_TOKEN}}", export.context("no example reads the token")?);
    let length: usize = UserShell::open(kube).await?.run(&script).await?.trim().parse()?;
    ensure!(length >= 16, "the token has {length} characters");
    Ok(())
}

async fn backup(cluster: &KubeCluster) -> Result<BackupFile> {
    let kube = &cluster.kube;
    cluster.put(KEY, "yes").await?;
    let before = cluster.token(LOCK).await?;
    let terminal = UserShell::open(kube).await?;
    let scripts = examples::BACKUP.scripts()?;
    let at = scripts.iter().position(|script| script.contains(FILE)).context("no example restores")?;
    let (take, restore) = scripts.split_at(at);
    terminal.run(&take.join("\n")).await?;
    let event: HoldfastBackup = kube.json(&["get", "holdfastbackups/monday", "-o", "json"]).await?;
    let status = event.status.context("it has a status")?;
    let file = status.file.context("it names its file")?;
    ensure!(status.cluster_id == cluster.view().await?.cluster_id, "it is of {:?}", status.cluster_id);
    // A token issued after the backup must not be reissued either.
    let last_token = cluster.token(LOCK).await?;
    ensure!(before < last_token, "token {last_token} was issued after {before}");
    for script in restore {
        terminal.run(&script.replace(FILE, &file)).await?;
    }
    let backup = BackupFile { file, last_token };
    let restored = KubeCluster::named(kube, "again");
    restored.settled().await?;
    backup.is_in(&restored).await?;
    restored.delete().await?;
    Ok(backup)
}
