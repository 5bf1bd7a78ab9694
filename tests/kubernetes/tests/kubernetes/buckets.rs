//! Scheduled, encrypted backups to an S3 server in the cluster, and a restore from them, as `docs/guides/backup.md` shows it.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use holdfast_crds::{HoldfastBackup, HoldfastBackupSchedule};
use serde_json::{Value, json};

use crate::cluster::KubeCluster;
use crate::examples::{self, Section, UserShell};
use crate::helm_release::{HelmRelease, chart, repository, values_within};
use crate::kube::{Kube, manifest};
use crate::program::run;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

const CRD: &str = "customresourcedefinitions/holdfastbackupschedules.holdfast.dev";
const SCHEDULE: &str = "holdfastbackupschedules/nightly";
const ENDPOINT: &str = "http://s3:8333";
const SECRET: &str = "the-secret-of-the-tests";
const LOCK: &str = "nightly";

pub(crate) async fn run_steps(suite: &Suite) -> Result<()> {
    let kube = &suite.kube;
    let shell = UserShell::open(&suite.kube).await?;
    let installed = async {
        start_store(kube).await?;
        kube.delete(CRD).await?;
        let release =
            HelmRelease::install(kube, "holdfast-backups", &chart(), &values_within(kube.namespace()))
                .await?;
        let spec = json!({ "replicas": 1, "storage": { "size": "1Gi" }, "security": { "mode": "Enforced" } });
        let cluster = KubeCluster::create(kube, "prod", &spec).await?;
        cluster.settled().await?;
        kube.apply(&std::fs::read_to_string(repository("crds/yaml/holdfastbackupschedules.yaml"))?).await?;
        // `kubectl wait` fails while the list of conditions is still null.
        eventually("the CRD", TIMEOUT, async || kube.wait(CRD, "condition=Established", TIMEOUT).await)
            .await?;
        anyhow::Ok((release, cluster))
    };
    let (release, cluster) =
        suite.stage("an operator works before the CRD of schedules exists", installed).await?;
    for (key, value) in [("app/color", "red"), ("app/color", "blue"), ("app/größe", "7")] {
        cluster.put(key, value).await?;
    }
    let standby = suite.stage("a standby follows", start_standby(&cluster, &shell)).await?;
    suite.stage("a schedule writes encrypted backups and prunes them", schedule(kube, &shell)).await?;
    suite.step("the status and the metric report an unreachable store", unreachable(kube, &release)).await?;
    let restored = restore(&cluster, &shell, &release);
    suite
        .step("the cluster is deleted, and is restored under its name, beside its standby", restored)
        .await?;
    standby.delete().await?;
    release.uninstall().await
}

pub(crate) async fn start_store(kube: &Kube) -> Result<()> {
    let flags = "server -dir=/tmp -ip=127.0.0.1 -master.telemetry=false -master.peers=none -volume.minFreeSpace=0 -s3 \
                 -s3.ip.bind=0.0.0.0 -s3.port.iceberg=0";
    // These variables define an administrator, whose first write creates the bucket.
    let env = json!([{ "name": "AWS_ACCESS_KEY_ID", "value": "admin" }, { "name": "AWS_SECRET_ACCESS_KEY", "value": SECRET }]);
    let container = json!({
        "name": "s3", "image": "local/seaweedfs:dev", "args": flags.split(' ').collect::<Vec<_>>(), "env": env,
        "volumeMounts": [{ "name": "data", "mountPath": "/tmp" }],
        "readinessProbe": { "tcpSocket": { "port": 8333 }, "periodSeconds": 1 },
    });
    kube.run_pod(
        "s3",
        container,
        json!({ "volumes": [{ "name": "data", "emptyDir": {} }], "enableServiceLinks": false }),
    )
    .await?;
    kube.kubectl(&["label", "pod/s3", "app=s3"]).await?;
    kube.apply(
        &manifest("Service", "s3", &json!({ "selector": { "app": "s3" }, "ports": [{ "port": 8333 }] }))
            .to_string(),
    )
    .await?;
    kube.wait("pod/s3", "condition=Ready", TIMEOUT).await
}

async fn start_standby(primary: &KubeCluster, shell: &UserShell) -> Result<KubeCluster> {
    let create = ["access", "token", "create", "regions", "--role=admin", "--all-namespaces"];
    let token = primary.holdfast(&create).await?.text()?;
    let script = "kubectl get secret prod-tls -o 'jsonpath={.data.ca\\.crt}' | base64 -d > ca.crt\n\
                  kubectl create secret generic primary --from-file=ca.crt --from-literal=token=";
    shell.run(&format!("{script}{}", token.trim())).await?;
    let key = |key| json!({ "name": "primary", "key": key });
    let endpoint = format!("https://prod.{}.svc:7700", primary.kube.namespace());
    let spec = json!({
        "replicas": 1, "storage": { "size": "1Gi" }, "security": { "mode": "Enforced" },
        "standby": { "endpoints": [endpoint], "caSecretRef": key("ca.crt"), "tokenSecretRef": key("token") },
    });
    let standby = KubeCluster::create(&primary.kube, "spare", &spec).await?;
    primary.kube.wait(&standby.object(), "condition=Following", TIMEOUT).await?;
    Ok(standby)
}

/// Runs the examples of a section against the test's server, with further placeholders replaced.
async fn follow(shell: &UserShell, section: Section, replacements: &[(&str, &str)]) -> Result<String> {
    let age = run(&repository(".ci/tools/get-age").display().to_string(), &[], "").await?.text()?;
    let mut script = section.scripts()?.join("\n");
    for (placeholder, value) in [("https://s3.example.com", ENDPOINT)].iter().chain(replacements) {
        ensure!(script.contains(placeholder), "{section:?} lacks {placeholder}");
        script = script.replace(placeholder, value);
    }
    shell
        .run(&format!(
            "PATH={}:$PATH AWS_ACCESS_KEY_ID=admin AWS_SECRET_ACCESS_KEY={SECRET}\n{script}",
            age.trim()
        ))
        .await
}

/// Returns the URLs that `holdfast backup list` prints.
async fn list(kube: &Kube) -> Result<Vec<String>> {
    let container = json!({
        "name": "list", "image": "local/holdfast:dev", "args": ["backup", "list", "s3://backups/"],
        "envFrom": [{ "secretRef": { "name": "s3" } }],
        "env": [{ "name": "AWS_ENDPOINT_URL", "value": ENDPOINT }, { "name": "AWS_EC2_METADATA_DISABLED", "value": "true" }],
    });
    kube.run_pod("list", container, json!({})).await?;
    kube.wait("pod/list", "jsonpath={.status.phase}=Succeeded", TIMEOUT).await?;
    let table = kube.kubectl(&["logs", "pod/list"]).await?;
    kube.delete("pod/list").await?;
    Ok(table.lines().skip(1).filter_map(|row| row.split_whitespace().last()).map(str::to_owned).collect())
}

async fn read(kube: &Kube) -> Result<holdfast_crds::HoldfastBackupScheduleStatus> {
    kube.json::<HoldfastBackupSchedule>(&["get", SCHEDULE, "-o", "json"])
        .await?
        .status
        .context("it has no status")
}

async fn reaches(kube: &Kube, reason: &str) -> Result<()> {
    kube.wait(
        SCHEDULE,
        &format!("jsonpath={{.status.conditions[?(@.type==\"Ready\")].reason}}={reason}"),
        TIMEOUT,
    )
    .await
}

/// Suspends the schedule, and returns the URLs of its completed backups once none is running.
async fn suspend(kube: &Kube) -> Result<Vec<String>> {
    kube.patch(SCHEDULE, &json!({ "spec": { "suspend": true } })).await?;
    reaches(kube, "Suspended").await?;
    eventually("two completed backups to remain", TIMEOUT, async || {
        let backups: Vec<HoldfastBackup> = kube.list("holdfastbackups", "").await?;
        let urls: Option<Vec<String>> = backups.into_iter().map(|backup| backup.status?.file).collect();
        urls.filter(|urls| urls.len() == 2).context("one is running, or not yet deleted")
    })
    .await
}

/// Creates the guide's schedule, with a backup every ten seconds.
pub(crate) async fn start_schedule(shell: &UserShell) -> Result<()> {
    follow(shell, examples::SCHEDULE, &[("0 3 * * *", "*/10 * * * * *"), ("keep: 14", "keep: 2")])
        .await
        .map(drop)
}

async fn schedule(kube: &Kube, shell: &UserShell) -> Result<()> {
    start_schedule(shell).await?;
    let mut written = BTreeSet::new();
    eventually("three backups", TIMEOUT, async || {
        let status = read(kube).await?;
        written.extend(status.last_backup.as_ref().map(|backup| backup.url.clone()));
        ensure!(written.len() >= 3, "{status:?}");
        Ok(())
    })
    .await?;
    let kept = suspend(kube).await?;
    let stored = list(kube).await?;
    ensure!(
        stored == kept && written.first() < stored.first(),
        "of {written:?}, the bucket has {stored:?}, not {kept:?}"
    );
    let is_encrypted = |url: &String| url.starts_with("s3://backups/prod/nightly/") && url.ends_with(".age");
    ensure!(stored.iter().all(is_encrypted), "{stored:?}");
    Ok(())
}

/// Waits until the operator exports this sample of the metric behind the alert, or none.
async fn exports(kube: &Kube, release: &HelmRelease, sample: Option<&str>) -> Result<()> {
    let metric =
        "holdfast_backup_schedule_failing{namespace=\"backups\",cluster=\"prod\",schedule=\"nightly\",";
    eventually("the metric", TIMEOUT, async || {
        let mut text = String::new();
        for pod in release.operators("Running").await? {
            let path = format!(
                "/api/v1/namespaces/backups/pods/{}:8080/proxy/metrics",
                pod.metadata.name.unwrap_or_default()
            );
            text += &kube.kubectl(&["get", "--raw", &path]).await?;
        }
        let found = text.lines().find_map(|line| line.strip_prefix(metric));
        ensure!(found == sample && text.contains("holdfast_operator_leading 1"), "it is {found:?}");
        Ok(())
    })
    .await
}

async fn unreachable(kube: &Kube, release: &HelmRelease) -> Result<()> {
    kube.kubectl(&["label", "pod/s3", "app-"]).await?;
    kube.patch(SCHEDULE, &json!({ "spec": { "suspend": false } })).await?;
    reaches(kube, "StoreUnreachable").await?;
    let status = read(kube).await?;
    let ready = status.conditions.iter().find(|one| one.type_ == "Ready").context("a condition")?;
    ensure!(
        ready.status == "False" && ready.message.contains("the object store is unreachable"),
        "{ready:?}"
    );
    exports(kube, release, Some("reason=\"StoreUnreachable\"} 1")).await?;
    kube.kubectl(&["label", "pod/s3", "app=s3"]).await?;
    exports(kube, release, Some("reason=\"Scheduled\"} 0")).await
}

async fn restore(cluster: &KubeCluster, shell: &UserShell, release: &HelmRelease) -> Result<()> {
    let kube = &cluster.kube;
    let kept = suspend(kube).await?;
    let last = eventually("the status to name the last backup", TIMEOUT, async || {
        read(kube)
            .await?
            .last_backup
            .filter(|last| Some(&last.url) == kept.last())
            .context("it names another")
    });
    let last = last.await?;
    // A token that is issued after the backup must not be reissued either.
    let keys_before = keys(cluster).await?;
    let token_before = cluster.token(LOCK).await?;
    kube.delete(SCHEDULE).await?;
    cluster.delete().await?;
    kube.delete("persistentvolumeclaims/data-prod-0").await?;
    kube.delete("configmap/prod-succession").await?;
    exports(kube, release, None).await?;
    let stored = list(kube).await?;
    ensure!(stored == kept, "the bucket has {stored:?}, not {kept:?}");

    follow(
        shell,
        examples::RECOVER,
        &[("url: URL", &format!("url: {}", last.url)), ("SHA256", &last.sha256), ("recovered", "prod")],
    )
    .await?;
    let restored = KubeCluster::named(kube, "prod");
    let id = restored.settled().await?.cluster_id.context("it has no ID")?;
    let keys_after = keys(&restored).await?;
    let status = restored.holdfast(&["cluster", "status", "-o", "json"]).await?.text()?;
    let quiet_ms = serde_json::from_str::<Value>(&status)?["operating"]["quiet_remaining_ms"].as_u64();
    ensure!(quiet_ms > Some(300_000), "the quiet period is too short: {status}");
    restored.holdfast(&["cluster", "resume", "--cluster-id", &id]).await?.text()?;
    let token_after = restored.token(LOCK).await?;
    ensure!(
        keys_after == keys_before && keys_after.as_array().map(Vec::len) == Some(2),
        "{keys_before} became {keys_after}"
    );
    ensure!(restored.value("app/color").await?.as_deref() == Some("blue"), "the value was lost");
    ensure!(token_before < token_after, "token {token_after} was issued after {token_before}");
    restored.delete().await
}

async fn keys(cluster: &KubeCluster) -> Result<Value> {
    let list = cluster.holdfast(&["config", "list", "-o", "json"]).await?.text()?;
    Ok(serde_json::from_str::<Value>(&list)?["items"].take())
}
