//! Encryption at rest, as `docs/guides/encryption.md` shows it.

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_crds::{HoldfastBackup, HoldfastCluster};
use holdfast_runtime::keys::KeyRing;
use serde_json::json;

use crate::clients::LoadPod;
use crate::cluster::{KubeCluster, is, is_blocked_by};
use crate::examples::{self, UserShell};
use crate::helm_release::{HelmRelease, chart, values_within};
use crate::kube::Kube;
use crate::retry::TIMEOUT;
use crate::suite::Suite;

const SECRET: &str = "secret/prod-encryption";
const KEY: &str = "db/password";

pub(crate) async fn run_steps(suite: &Suite) -> Result<()> {
    let kube = &suite.kube;
    let installed = async {
        let release =
            HelmRelease::install(kube, "holdfast-encryption", &chart(), &values_within(kube.namespace()))
                .await?;
        let cluster = KubeCluster::create(
            kube,
            "prod",
            &json!({ "storage": { "size": "1Gi" }, "security": { "mode": "Open" } }),
        )
        .await?;
        cluster.settled().await?;
        cluster.put(KEY, "secret").await?;
        anyhow::Ok((release, cluster))
    };
    let (release, cluster) = suite.stage("a cluster starts without a key", installed).await?;
    let first = suite.stage("the guide turns encryption on under load", turn_on(suite, &cluster)).await?;
    suite.stage("a changed Secret rotates the key without a restart", rotate(&cluster, &first)).await?;
    suite
        .step("with a wrong Secret, no member is stopped and no PVC deleted", wrong_secret(&cluster))
        .await?;
    suite.step("a backup is restored with another key", restore(&cluster)).await?;
    release.uninstall().await
}

fn key(number: u8) -> String {
    STANDARD.encode([number; 32])
}

fn is_encrypted_with(resource: &HoldfastCluster, key: &str) -> bool {
    let in_use = resource.status.as_ref().and_then(|status| status.encryption.as_ref());
    let keys = key.parse::<KeyRing>().map(|keys| keys.fingerprints()).ok();
    is(resource, "Encrypted") && in_use.map(|status| status.keys_in_use.clone()) == keys
}

/// Changes the Secret, and annotates the pods, on which the kubelet updates their files at once.
async fn set_keys(kube: &Kube, keys: &[&str]) -> Result<()> {
    kube.patch(SECRET, &json!({ "stringData": { "keys": keys.join("\n") } })).await?;
    let annotation = format!("changed={}", rand::random::<u32>());
    kube.kubectl(&["annotate", "pods", "--selector=holdfast.dev/cluster=prod", "--overwrite", &annotation])
        .await?;
    Ok(())
}

/// Returns the key.
async fn turn_on(suite: &Suite, cluster: &KubeCluster) -> Result<String> {
    let kube = &cluster.kube;
    let clients = LoadPod::start(cluster, "encryption", None).await?;
    UserShell::open(kube).await?.run(&examples::ENCRYPTION.scripts()?.join("\n")).await?;
    cluster.settled().await?;
    clients.finish().await?.voluntary(suite, "turning encryption on");

    let removal =
        cluster.edit(&json!({ "encryption": null })).await.err().context("the field was removed")?;
    ensure!(format!("{removal:#}").contains("encryption cannot be removed"), "{removal:#}");
    let stored = kube.kubectl(&["get", SECRET, "-o", "jsonpath={.data.keys}"]).await?;
    let key = String::from_utf8(STANDARD.decode(stored)?)?;
    ensure!(is_encrypted_with(&cluster.read().await?, &key));
    Ok(key)
}

async fn rotate(cluster: &KubeCluster, first: &str) -> Result<()> {
    let runs = cluster.runs().await?;
    set_keys(&cluster.kube, &[&key(2), first]).await?;
    cluster.until("to use the new key", |resource| is_encrypted_with(resource, &key(2))).await?;
    ensure!(cluster.runs().await? == runs, "a member has restarted");
    Ok(())
}

async fn wrong_secret(cluster: &KubeCluster) -> Result<()> {
    let kube = &cluster.kube;
    let runs = cluster.runs().await?;
    let pvcs = cluster.pvcs().await?;
    set_keys(kube, &[&key(3)]).await?;
    cluster.edit(&json!({ "snapshotMegabytesPerSecond": 50 })).await?;
    let is_held = |resource: &HoldfastCluster| {
        is_blocked_by(resource, "EncryptionKeyMissing")
            && resource.status.as_ref().is_some_and(|status| status.plan.next_step.contains("stop a member"))
    };
    cluster.until("to hold its rolling update back", is_held).await?;
    ensure!(
        cluster.runs().await? == runs && !is(&cluster.read().await?, "Encrypted"),
        "a member was stopped"
    );

    kube.kubectl(&["delete", "pods", "--selector=holdfast.dev/cluster=prod"]).await?;
    let names_key = |resource: &HoldfastCluster| {
        let mut reasons = resource.status.iter().flat_map(|status| &status.plan.blocked_by);
        reasons.any(|blocked| blocked.reason.contains("the data needs the encryption key"))
    };
    cluster.until("to quote the members' error", names_key).await?;

    set_keys(kube, &[&key(2)]).await?;
    cluster.settled().await?;
    ensure!(cluster.pvcs().await? == pvcs && cluster.value(KEY).await?.as_deref() == Some("secret"));
    Ok(())
}

async fn restore(cluster: &KubeCluster) -> Result<()> {
    let kube = &cluster.kube;
    let pvc = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    kube.make("PersistentVolumeClaim", "plain", &pvc).await?;
    let mut spec = json!({ "clusterRef": "prod", "claimName": "plain" });
    kube.make("HoldfastBackup", "refused", &spec).await?;
    let has_reason =
        |reason: &str| format!("jsonpath={{.status.conditions[?(@.type==\"Ready\")].reason}}={reason}");
    kube.wait("holdfastbackups/refused", &has_reason("PlaintextRefused"), TIMEOUT).await?;
    let schedule =
        json!({ "clusterRef": "prod", "schedule": "0 3 29 2 *", "s3": { "url": "s3://backups/" } });
    kube.make("HoldfastBackupSchedule", "rarely", &schedule).await?;
    kube.wait("holdfastbackupschedules/rarely", &has_reason("InvalidSpec"), TIMEOUT).await?;
    kube.patch("holdfastbackupschedules/rarely", &json!({ "spec": { "plaintext": true } })).await?;
    kube.wait("holdfastbackupschedules/rarely", "condition=Ready", TIMEOUT).await?;
    kube.kubectl(&["delete", "holdfastbackupschedules/rarely"]).await?;
    spec["plaintext"] = json!(true);
    kube.make("HoldfastBackup", "plain", &spec).await?;
    kube.wait("holdfastbackups/plain", "jsonpath={.status.phase}=Completed", TIMEOUT).await?;
    let backup: HoldfastBackup = kube.json(&["get", "holdfastbackups/plain", "-o", "json"]).await?;
    let file = backup.status.and_then(|status| status.file).context("the backup has no file")?;
    cluster.delete().await?;

    kube.kubectl(&["create", "secret", "generic", "other", &format!("--from-literal=keys={}", key(4))])
        .await?;
    let spec = json!({
        "replicas": 1,
        "storage": { "size": "1Gi" },
        "security": { "mode": "Open" },
        "bootstrap": { "fromBackup": { "claimName": "plain", "file": file } },
        "encryption": { "secretRef": { "name": "other", "key": "keys" } },
    });
    let restored = KubeCluster::create(kube, "restored", &spec).await?;
    restored.settled().await?;
    restored.until("to use its own key", |resource| is_encrypted_with(resource, &key(4))).await?;
    ensure!(restored.value(KEY).await?.as_deref() == Some("secret"), "the value was lost");
    restored.delete().await
}
