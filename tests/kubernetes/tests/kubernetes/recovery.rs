//! Recovery from the loss of the quorum, as `docs/guides/recovery.md` shows it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_crds::HoldfastCluster;
use holdfast_crds::cluster::{RecoveryPhase, RecoveryStatus};
use k8s_openapi::api::core::v1::PersistentVolume;
use serde_json::json;

use crate::applications::{self, Application};
use crate::buckets;
use crate::cluster::{HOLDFAST, KubeCluster};
use crate::examples::{self, UserShell};
use crate::habits::{self, Git};
use crate::helm_release::{HelmRelease, chart, values_within};
use crate::nodes::NodeControl;
use crate::operator_killer::OperatorKiller;
use crate::pods;
use crate::retry::{TIMEOUT, eventually};
use crate::steps::RECOVERY_STEPS;
use crate::suite::Suite;

/// The TTL of a holder. It outlasts a recovery, so that only the quiet period can keep the next holder out.
const LEASE: Duration = Duration::from_secs(100);

pub(crate) async fn run_steps(suite: &Suite, nodes: Option<&NodeControl>) -> Result<()> {
    let kube = &suite.kube;
    let shell = UserShell::open(kube).await?;
    let installed = async {
        buckets::start_store(kube).await?;
        let release =
            HelmRelease::install(kube, "holdfast-recovery", &chart(), &values_within(kube.namespace()))
                .await?;
        habits::create_key(kube).await?;
        let mut spec = habits::spec();
        spec["security"] = json!({ "mode": "Enforced" });
        let cluster = KubeCluster::named(kube, "prod");
        let git = Git::new(&cluster, spec);
        git.apply().await?;
        cluster.settled().await?;
        let access = json!({ "clusterRef": "prod", "role": "user", "subjects": ["sa:recovery/default"] });
        applications::grant(kube, "applications", &access).await?;
        anyhow::Ok((release, cluster, git))
    };
    let (release, cluster, git) = suite.stage("an enforced cluster starts", installed).await?;
    let steps = async {
        let killed = killed_during(suite, &release, nodes, from_survivor(suite, &cluster, &shell));
        suite.step("two disks are lost, and the operator is killed at each step", killed).await?;
        suite
            .step("all disks are lost, and a scheduled backup is used", from_backup(suite, &cluster, &shell))
            .await?;
        let title = "two of three zones are lost";
        let Some(nodes) = nodes else {
            suite.skip(title, "control of the Kubernetes nodes");
            return Ok(());
        };
        suite.step(title, without_two_zones(suite, &cluster, &shell, &release, nodes)).await
    };
    git.during(steps).await?;
    release.uninstall().await
}

/// Runs a recovery, and kills the operator after each kind of its steps.
async fn killed_during(
    suite: &Suite,
    release: &HelmRelease,
    nodes: Option<&NodeControl>,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    let mut killer = OperatorKiller::new(release, nodes)?;
    killer.during(work).await?;
    suite.report(&format!("the operator was killed after {:?}", killer.killed_after()));
    for step in RECOVERY_STEPS {
        ensure!(killer.has_interrupted(step), "the step {step} was not interrupted");
    }
    Ok(())
}

/// Destroys the data of these members at once. Returns a time after which no lease was renewed.
async fn lose_disks(cluster: &KubeCluster, slots: &[u32]) -> Result<Instant> {
    let kube = &cluster.kube;
    // Otherwise the operator could replace the first member while the second still runs.
    cluster.edit(&json!({ "paused": true })).await?;
    kube.wait(&cluster.object(), "condition=Paused", TIMEOUT).await?;
    let objects = slots.iter().flat_map(|slot| [format!("pvc/data-prod-{slot}"), format!("pod/prod-{slot}")]);
    let objects = Vec::from_iter(objects);
    let mut delete = vec!["delete", "--wait=false"];
    delete.extend(objects.iter().map(String::as_str));
    kube.kubectl(&delete).await?;
    kube.wait(&cluster.object(), "condition=Available=False", TIMEOUT).await?;
    let lost = Instant::now();
    cluster.edit(&json!({ "paused": false })).await?;
    Ok(lost)
}

fn recovery_of(resource: &HoldfastCluster) -> Option<&RecoveryStatus> {
    resource.status.as_ref()?.recovery.as_ref()
}

/// Waits for a proposal, and checks that the command only shows it.
async fn proposal(cluster: &KubeCluster, shell: &UserShell, source: &str) -> Result<RecoveryStatus> {
    let is_proposed =
        |it: &RecoveryStatus| it.phase == RecoveryPhase::Proposed && it.message.contains(source);
    cluster.until("to propose a recovery", |resource| recovery_of(resource).is_some_and(is_proposed)).await?;
    let shown = shell.run("kubectl holdfast recover prod 2>&1 || echo exit $?").await?;
    ensure!(shown.contains(source) && shown.contains("are lost") && shown.contains("exit 4"), "{shown}");
    recovery_of(&cluster.read().await?)
        .filter(|it| is_proposed(it))
        .cloned()
        .context("it began without a confirmation")
}

/// Waits until the cluster is Ready, while a contender asks for the lock of `holder` again and again.
async fn check_new_cluster(
    suite: &Suite,
    cluster: &KubeCluster,
    (name, holder): (&str, Application),
    lost: Instant,
) -> Result<()> {
    let confirmed = Instant::now();
    let contender = async {
        let token = eventually("the lock", TIMEOUT + LEASE, async || cluster.token(name).await).await?;
        anyhow::Ok((token, lost.elapsed()))
    };
    let ready = async {
        let is_completed = |it: &RecoveryStatus| it.phase == RecoveryPhase::Completed;
        cluster
            .until("to complete its recovery", |resource| recovery_of(resource).is_some_and(is_completed))
            .await?;
        let served = confirmed.elapsed();
        cluster.settled().await?;
        suite.report(&format!(
            "after the confirmation: config in {served:.0?}, Ready in {:.0?}",
            confirmed.elapsed()
        ));
        Ok(())
    };
    let ((token, granted), ()) = tokio::try_join!(contender, ready)?;
    ensure!(LEASE <= granted, "the lock was granted {granted:?} into a lease of {LEASE:?}");
    ensure!(holder.token < token, "token {token} follows {}", holder.token);

    let write = ["config", "put", "after", name];
    let (is_written, log) =
        applications::run_once(&cluster.kube, cluster, &format!("after-{name}"), &write).await?;
    ensure!(is_written, "an application's credentials no longer work: {log}");
    holder.stop().await
}

async fn hold<'a>(cluster: &KubeCluster, name: &'a str) -> Result<(&'a str, Application)> {
    Ok((name, Application::start_with_ttl(&cluster.kube, cluster, name, true, LEASE.as_secs()).await?))
}

async fn from_survivor(suite: &Suite, cluster: &KubeCluster, shell: &UserShell) -> Result<()> {
    let holder = hold(cluster, "first").await?;
    let mut written = Vec::new();
    let writes = async {
        for number in 0_u32.. {
            let key = format!("written/{number}");
            if holder.1.holdfast(&["config", "put", &key, "yes"]).await?.text().is_ok() {
                written.push(key);
            }
        }
        anyhow::bail!("the numbers ran out")
    };
    let lost = tokio::select! {
        failed = writes => failed,
        lost = lose_disks(cluster, &[0, 2]) => lost,
    }?;
    let proposed = proposal(cluster, shell, "from prod-1").await?;
    let survivor = cluster.pod("prod-1").await?;
    let mut survived = Vec::new();
    for key in written {
        if cluster.holdfast_in(&survivor, &["config", "get", "--stale", &key]).await?.text().is_ok() {
            survived.push(key);
        }
    }
    ensure!(!survived.is_empty(), "the survivor has none of the writes");
    let pvc = cluster.pvcs().await?.remove("data-prod-1");

    let confirm = examples::LOST_QUORUM.block_with("--confirm")?;
    shell.run(&confirm.replace("r5d1f0c9a7b", &proposed.id)).await?;
    check_new_cluster(suite, cluster, holder, lost).await?;
    for key in survived {
        ensure!(cluster.value(&key).await?.as_deref() == Some("yes"), "{key} was lost");
    }
    ensure!(
        pvc.is_some() && cluster.pvcs().await?.remove("data-prod-1") == pvc,
        "the survivor's PVC was replaced"
    );
    Ok(())
}

async fn from_backup(suite: &Suite, cluster: &KubeCluster, shell: &UserShell) -> Result<()> {
    // Without it, the quiet period after a backup is ten minutes.
    cluster.holdfast(&["cluster", "max-ttl", &format!("{}s", LEASE.as_secs() + 1)]).await?.text()?;
    let holder = hold(cluster, "second").await?;
    cluster.put("saved", "yes").await?;
    cluster.holdfast(&["access", "token", "create", "leaked", "--role=user"]).await?.text()?;
    buckets::start_schedule(shell).await?;
    let completed = "jsonpath={.status.lastBackup.url}";
    cluster.kube.wait("holdfastbackupschedules/nightly", completed, TIMEOUT).await?;
    cluster.kube.patch("holdfastbackupschedules/nightly", &json!({ "spec": { "suspend": true } })).await?;
    cluster.holdfast(&["access", "token", "delete", "leaked"]).await?.text()?;

    let lost = lose_disks(cluster, &[0, 1, 2]).await?;
    let proposed = proposal(cluster, shell, "from HoldfastBackup nightly-").await?;
    shell.run("kubectl create secret generic backup-key --from-file=key.txt").await?;
    let identity = json!({ "name": "backup-key", "key": "key.txt" });
    cluster.edit(&json!({ "recovery": { "confirm": proposed.id, "identitySecretRef": identity } })).await?;
    check_new_cluster(suite, cluster, holder, lost).await?;
    ensure!(cluster.value("saved").await?.as_deref() == Some("yes"), "the value was lost");
    let tokens = cluster.holdfast(&["access", "token", "list"]).await?.text()?;
    let is_suspended = tokens.lines().any(|line| line.contains("leaked") && line.contains("suspended"));
    ensure!(is_suspended, "a deleted token is valid again: {tokens}");
    Ok(())
}

/// The Node objects stay, as those of a zone that is cut off do.
async fn without_two_zones(
    suite: &Suite,
    cluster: &KubeCluster,
    shell: &UserShell,
    release: &HelmRelease,
    nodes: &NodeControl,
) -> Result<()> {
    let kube = &cluster.kube;
    cluster.put("zonal", "yes").await?;
    let token = cluster.token("zonal").await?;
    let volumes = async || {
        let all: Vec<PersistentVolume> = kube.list("persistentvolumes", "").await?;
        let is_own =
            |volume: &PersistentVolume| json!(volume.spec)["claimRef"]["namespace"] == kube.namespace();
        anyhow::Ok(Vec::from_iter(all.into_iter().filter(is_own).filter_map(|volume| volume.metadata.name)))
    };
    let before = volumes().await?;
    let home =
        pods::node(release.operators("Running").await?.first().context("an operator runs")?).to_owned();
    let (survivors, lost): (Vec<_>, Vec<_>) =
        cluster.pods().await?.into_iter().partition(|pod| pods::node(pod) == home);
    let [survivor] = &survivors[..] else { anyhow::bail!("the members are not spread over the zones") };
    for pod in &lost {
        nodes.kill(pods::node(pod)).await?;
    }

    let service = format!("--endpoint=https://prod.{}.svc:7700", kube.namespace());
    let reads = async {
        loop {
            let read = ["config", "get", "--stale", "zonal", "--timeout=30s", &service];
            ensure!(cluster.holdfast_in(survivor, &read).await?.text()? == "yes");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let proposed = tokio::select! {
        failed = reads => failed,
        proposed = proposal(cluster, shell, "confirm only if that is off") => proposed,
    }?;
    let confirmed = Instant::now();
    shell.run(&format!("kubectl holdfast recover prod --confirm {} --quiet-period 0s", proposed.id)).await?;
    let is_completed = |it: &RecoveryStatus| it.id == proposed.id && it.phase == RecoveryPhase::Completed;
    cluster
        .until("to complete its recovery", |resource| recovery_of(resource).is_some_and(is_completed))
        .await?;
    let served = confirmed.elapsed();
    cluster.settled().await?;
    suite.report(&format!(
        "after the confirmation: config in {served:.0?}, Ready in {:.0?}",
        confirmed.elapsed()
    ));

    ensure!(cluster.value("zonal").await?.as_deref() == Some("yes") && token < cluster.token("zonal").await?);
    let after = volumes().await?;
    ensure!(
        before.iter().all(|volume| after.contains(volume)),
        "of the volumes {before:?}, {after:?} are left"
    );
    let pruned =
        cluster.kube.kubectl(&["exec", pods::name(survivor), "--", HOLDFAST, "prune", "--yes"]).await?;
    ensure!(pruned.contains("deleted") && cluster.value("zonal").await?.is_some(), "{pruned}");
    for pod in &lost {
        nodes.start(pods::node(pod)).await?;
    }
    Ok(())
}
