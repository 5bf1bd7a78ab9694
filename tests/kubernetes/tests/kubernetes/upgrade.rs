//! The upgrade suite: operator and members go back and forth between the last release and this build, under load.
//! It has an open cluster, which names no mode, and an enforced one.
//!
//! `HOLDFAST_RELEASE_DIR` has the release's chart, and `.ci/run-e2e` packs its image.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use holdfast_crds::names;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use crate::applications::add_credentials;
use crate::changes::replacements;
use crate::clients::LoadPod;
use crate::cluster::{KubeCluster, Members, fencing_token, ids};
use crate::examples;
use crate::helm_changes::undisturbed;
use crate::helm_release::{HelmRelease, REPOSITORY, TAG, chart, values};
use crate::kube::Kube;
use crate::pods;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;
use crate::tour::{CLUSTER, RELEASE, SYSTEM};
use crate::volumes;

const RELEASE_ENV: &str = "HOLDFAST_RELEASE_DIR";
/// The image tags.
const OLD: &str = "released";
const NEW: &str = TAG;
/// The highest level of the last release. Members of this build run at no lower one.
const RELEASED_LEVEL: u64 = 6;

/// The part of an installation that changes its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Component {
    Operator,
    Members,
}

/// Each operator takes over members of both versions. The new one rolls the upgrade and the downgrade.
const CHANGES: [(Component, &str); 5] = [
    (Component::Operator, NEW),
    (Component::Members, NEW),
    (Component::Operator, OLD),
    (Component::Operator, NEW),
    (Component::Members, OLD),
];

pub(crate) async fn run_steps(suite: &Suite) -> Result<()> {
    let release =
        HelmRelease::install(&suite.kube.within(SYSTEM), RELEASE, &chart_of(OLD)?, &values(OLD)).await?;
    let title = "operator and members upgrade from the last release, downgrade, and upgrade again";
    suite.step(title, upgrade(suite, &release)).await?;
    release.upgrade(&chart(), &values(NEW)).await?;
    suite.step("spec.level finalizes an upgrade", finalize(&suite.kube)).await?;
    for recorded in volumes::RELEASES {
        let title = format!("the PVCs of release {recorded} come up");
        suite.step(&title, volumes::come_up(&suite.kube, &release, recorded)).await?;
    }
    Ok(())
}

/// Removes the operator and the cluster, even after a failure. The CRDs stay, and the tour's release of the same name adopts them.
pub(crate) async fn clean_up(suite: &Suite) -> Result<()> {
    suite.kube.within(SYSTEM).helm(&["uninstall", RELEASE, "--ignore-not-found"]).await?;
    let delete = ["delete", "namespace", suite.kube.namespace(), "--ignore-not-found", "--wait=false"];
    suite.kube.kubectl(&delete).await.map(drop)
}

fn chart_of(tag: &str) -> Result<PathBuf> {
    if tag == NEW {
        return Ok(chart());
    }
    let release = std::env::var_os(RELEASE_ENV).with_context(|| format!("{RELEASE_ENV} is not set"))?;
    Ok(PathBuf::from(release).join("helm/holdfast"))
}

async fn upgrade(suite: &Suite, release: &HelmRelease) -> Result<()> {
    let mut spec = json!({ "replicas": 3, "storage": { "size": "1Gi" } });
    let open = KubeCluster::create(&suite.kube, CLUSTER, &spec).await?;
    spec["security"] = json!({ "mode": "Enforced" });
    let enforced = KubeCluster::create(&suite.kube, "enforced", &spec).await?;
    let (open, enforced) =
        tokio::try_join!(Box::pin(InUse::start(open, false)), Box::pin(InUse::start(enforced, true)))?;
    let both = [&open, &enforced];
    let clients = LoadPod::start(&open.cluster, "upgrade", None).await?;
    let unprepared = async {
        let runs = [open.cluster.runs().await?, enforced.cluster.runs().await?];
        release.upgrade(&chart_of(OLD)?, &values(NEW)).await?;
        undisturbed(&open.cluster, 599, &runs[0]).await?;
        undisturbed(&enforced.cluster, 599, &runs[1]).await
    };
    suite
        .stage("the new operator works with the CRDs and permissions of the last release", unprepared)
        .await?;
    let mut operator_tag = OLD;
    let mut members_tag = OLD;
    for (grace_seconds, (component, tag)) in (601..).zip(CHANGES) {
        let title = format!("{component:?} to image {tag}");
        let changed = async {
            match component {
                Component::Operator => {
                    operator_tag = tag;
                    let runs = [open.cluster.runs().await?, enforced.cluster.runs().await?];
                    release.upgrade(&chart_of(tag)?, &values(tag)).await?;
                    undisturbed(&open.cluster, grace_seconds, &runs[0]).await?;
                    undisturbed(&enforced.cluster, grace_seconds, &runs[1]).await?;
                }
                Component::Members => {
                    members_tag = tag;
                    tokio::try_join!(Box::pin(open.roll(tag)), Box::pin(enforced.roll(tag)))?;
                }
            }
            all_run(&release.operators("Running").await?, operator_tag)?;
            for used in both {
                used.is_intact(members_tag).await?;
                if operator_tag == NEW {
                    status_shows_versions(&used.cluster, RELEASED_LEVEL).await?;
                }
            }
            Ok(())
        };
        suite.stage(&title, changed).await?;
    }
    let overtaken = async {
        let runs = open.cluster.runs().await?;
        release.upgrade(&chart_of(OLD)?, &values(OLD)).await?;
        undisturbed(&open.cluster, 598, &runs).await?;
        let pods = open.cluster.pods().await?;
        // It passes no mode, so the first open member exits and the rollout stops.
        open.cluster.edit(&json!({ "image": { "tag": NEW } })).await?;
        enforced.roll(NEW).await?;
        release.upgrade(&chart(), &values(NEW)).await?;
        for pod in &pods {
            open.cluster.replaced(pod).await?;
        }
        open.is_intact(NEW).await?;
        enforced.is_intact(NEW).await
    };
    suite
        .stage(
            "the last release's operator gets the new image first, and the new one completes that",
            overtaken,
        )
        .await?;
    suite.report(&clients.finish().await?.to_string());
    enforced.cluster.delete().await?;
    let InUse { cluster, members, .. } = open;
    let restarted = async {
        examples::follow(&suite.kube, examples::RESTART_ALL).await?;
        let now = ids(&cluster.settled().await?);
        ensure!(now == members, "{members:?} became {now:?}");
        Ok(())
    };
    suite.stage("the guide's restart of all members keeps them", restarted).await?;
    cluster.delete().await
}

/// A cluster in which a client of each version holds a lock.
struct InUse {
    cluster: KubeCluster,
    is_enforced: bool,
    members: Members,
    holders: [HolderPod; 2],
}

impl InUse {
    async fn start(cluster: KubeCluster, is_enforced: bool) -> Result<Self> {
        let members = ids(&cluster.settled().await?);
        let holders = [HolderPod::start(&cluster, OLD).await?, HolderPod::start(&cluster, NEW).await?];
        Ok(Self { cluster, is_enforced, members, holders })
    }

    async fn roll(&self, tag: &str) -> Result<()> {
        let pods = self.cluster.pods().await?;
        self.cluster.edit(&json!({ "image": { "tag": tag } })).await?;
        replacements(&self.cluster, &pods).await?;
        self.is_intact(tag).await
    }

    /// Checks that it runs the image with this tag, and has kept its members, its mode and its locks.
    async fn is_intact(&self, tag: &str) -> Result<()> {
        let Self { cluster, is_enforced, members, holders } = self;
        let now = ids(&cluster.settled().await?);
        ensure!(now == *members, "{members:?} became {now:?}");
        all_run(&cluster.pods().await?, tag)?;
        let is_open = cluster.view_of(&names::pod(&cluster.name, 0)).await.is_ok();
        ensure!(is_open != *is_enforced, "{} serves an anonymous caller: {is_open}", cluster.name);
        for holder in holders {
            holder.still_holds(cluster).await?;
        }
        Ok(())
    }
}

/// Raises the level of the last release's members once a condition says that it is due, which must restart none of them.
async fn finalize(kube: &Kube) -> Result<()> {
    let limit = json!({ "name": "HOLDFAST_MAX_CLUSTER_LEVEL", "value": (RELEASED_LEVEL - 1).to_string() });
    let spec = json!({
        "replicas": 3,
        "storage": { "size": "1Gi" },
        "image": { "tag": OLD },
        // A level that the cluster has passed is harmless.
        "level": 1,
        "podTemplate": { "spec": { "containers": [{ "name": names::CONTAINER, "env": [limit] }] } },
    });
    let cluster = &KubeCluster::create(kube, "limited", &spec).await?;
    cluster.settled().await?;
    status_shows_versions(cluster, RELEASED_LEVEL - 1).await?;
    let wait_due = async |expected: bool| {
        eventually("the condition LevelAvailable", TIMEOUT, async || {
            let status = cluster.read().await?.status.context("a status")?;
            let is_due = status.conditions.iter().any(|condition| condition.type_ == "LevelAvailable");
            ensure!(is_due == expected, "{:?}", status.conditions);
            Ok(())
        })
        .await
    };
    wait_due(true).await?;
    let runs = cluster.runs().await?;
    cluster.edit(&json!({ "level": RELEASED_LEVEL })).await?;
    status_shows_versions(cluster, RELEASED_LEVEL).await?;
    wait_due(false).await?;
    ensure!(cluster.runs().await? == runs, "a member has restarted");
    cluster.delete().await
}

/// Checks that there are pods, and that all have the image with this tag and never restarted. Ignores terminating pods.
fn all_run(pods: &[Pod], tag: &str) -> Result<()> {
    let live: Vec<Pod> =
        pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()).cloned().collect();
    let containers = live.iter().flat_map(|pod| &pod.spec).flat_map(|spec| &spec.containers);
    let images: Vec<_> = containers.map(|container| container.image.as_deref()).collect();
    let wanted = format!("{REPOSITORY}:{tag}");
    ensure!(
        !images.is_empty() && images.iter().all(|image| *image == Some(&wanted)),
        "{images:?}, not {wanted}"
    );
    let runs = pods::runs(&live);
    ensure!(runs.values().all(|(_, restarts)| *restarts == 0), "a container restarted: {runs:?}");
    Ok(())
}

/// Waits until the resource's status has the version that each member reports for itself, and the levels.
async fn status_shows_versions(cluster: &KubeCluster, level: u64) -> Result<()> {
    eventually("the status to show versions and levels", TIMEOUT, async || {
        let status = serde_json::to_value(cluster.read().await?.status)?;
        ensure!(status["level"] == level, "{status}");
        for slot in 0..3 {
            let name = names::pod(&cluster.name, u32::try_from(slot)?);
            let shown = &status["members"][slot];
            let version = cluster
                .view_in(&cluster.pod(&name).await?)
                .await?
                .version
                .context("a member reports its version")?;
            ensure!(shown["name"] == name && shown["version"] == version, "{name} runs {version}: {status}");
            ensure!(
                Some(RELEASED_LEVEL) <= shown["supportedLevel"].as_u64(),
                "{name} shows no level: {status}"
            );
        }
        Ok(())
    })
    .await
}

/// A pod in which the CLI of one version holds a lock. It would exit if it lost its lease.
struct HolderPod {
    /// The name of the pod, and of the lock.
    name: String,
    token: u64,
}

impl HolderPod {
    async fn start(cluster: &KubeCluster, tag: &str) -> Result<Self> {
        let name = format!("{}-holder-{tag}", cluster.name);
        let endpoint = format!("http://{}:7700", names::client_service(&cluster.name));
        let mut container = json!({
            "name": "holder",
            "image": format!("{REPOSITORY}:{tag}"),
            // The image has no other program that keeps running.
            "args": ["lock", "run", name, "--", "holdfast", "config", "watch", "unused/"],
        });
        let mut spec = json!({});
        if cluster.is_secured().await? {
            add_credentials(cluster, &mut container, &mut spec);
        } else {
            container["env"] = json!([{ "name": "HOLDFAST_ENDPOINT", "value": endpoint }]);
        }
        cluster.kube.run_pod(&name, container, spec).await?;
        let token =
            eventually("the lock to be held", TIMEOUT, async || Self::token(cluster, &name).await).await?;
        Ok(Self { name, token })
    }

    async fn token(cluster: &KubeCluster, lock: &str) -> Result<u64> {
        fencing_token(&cluster.holdfast(&["lock", "get", lock, "-o", "json"]).await?.text()?)
    }

    async fn still_holds(&self, cluster: &KubeCluster) -> Result<()> {
        let Self { name, token } = self;
        let pod: Pod = cluster.kube.json(&["get", "pod", name, "-o", "json"]).await?;
        ensure!(pods::is_ready(&pod), "{name} has ended: {}", cluster.kube.kubectl(&["logs", name]).await?);
        let now = Self::token(cluster, name).await?;
        ensure!(now == *token, "the token of {name} changed from {token} to {now}");
        Ok(())
    }
}
