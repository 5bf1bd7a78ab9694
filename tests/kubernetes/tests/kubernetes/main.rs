//! End-to-end tests on a real Kubernetes, through helm, kubectl, and REST from pods.
//!
//! ```text
//!   smoke      run by CI: the README's enforced cluster, scaling to five voters, and deletion of the leader's pod
//!   upgrade    operator and members go from the last release to this build, back, and forward again; recorded PVCs come up
//!   security   tenants and grants; an open cluster becomes enforced and changes its CA under load; default modes; a short outage
//!   tour       a cluster-wide operator and an open cluster: rejections, changes and node failures under load, Helm
//!   lifecycle  a namespaced operator: config and backup resources, and a crash after each kind of step
//!   faults     another one: missing images, deleted PVCs and status, quotas, two operators at once, overrides, observers
//!   platform   the smoke scenario on IPv6 alone, with user IDs that are assigned as on OpenShift
//!   backups    a schedule writes encrypted backups to S3 and prunes them; an outage of the store; a restore from the bucket
//!   encryption a cluster under load gets a key and rotates it; a wrong Secret; a restore with another key
//!   recovery   two of three disks are lost, then all, and then two zones, while the operator is killed
//!   standby    two Kubernetes clusters switch there and back by plan, and then by force
//!   outage     a lock outlasts an outage of the API server that is longer than its holder's token lives
//!   consumers  Curator, kazoo and etcdctl keep locks on an enforced cluster; the operator reports what it cannot do
//!   store      Kubernetes runs on Holdfast in place of etcd, and rolls a Deployment out while the leader is killed
//! ```
//!
//! The upgrade suite runs alone because it changes the CRDs, and the tour because it measures times. Lifecycle and faults run together.
//! `make e2e` runs the smoke suite, and `SUITES=tour,lifecycle` others; `STEPS=drain,rolling` selects steps by parts of their titles.
//! Without `make e2e` the test is ignored and touches no cluster, even if `KUBECONFIG` is set.

mod applications;
mod buckets;
mod changes;
mod clients;
mod cluster;
mod consumers;
mod diagnoses;
mod encryption;
mod evictions;
mod examples;
mod habits;
mod helm_changes;
mod helm_release;
mod images;
mod kube;
mod migration;
mod modes;
mod node_failures;
mod nodes;
mod operator_crashes;
mod operator_killer;
mod outage;
mod overrides;
mod platform;
mod pods;
mod program;
mod pvcs;
mod recovery;
mod releases;
mod resources;
mod retry;
mod security;
mod sidecar;
mod split_brain;
mod stalls;
mod standby;
mod steps;
mod store;
mod store_move;
mod suite;
mod table;
mod tenants;
mod tour;
mod upgrade;
mod volumes;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::soak;
use serde_json::json;

use crate::cluster::{KubeCluster, is};
use crate::helm_release::{HelmRelease, chart, repository, values_within};
use crate::images::StalledCluster;
use crate::kube::Kube;
use crate::nodes::NodeControl;
use crate::retry::TIMEOUT;
use crate::suite::{STEPS_ENV, Suite};

/// The suites to run, or `all`: every suite but smoke, outage, platform, store and consumers, which run alone.
const SUITES_ENV: &str = "HOLDFAST_E2E";
const SEED_DEFAULT: u64 = 20_260_601;
const SUITES: [&str; 14] = [
    "smoke",
    "outage",
    "platform",
    "store",
    "consumers",
    "upgrade",
    "security",
    "tour",
    "lifecycle",
    "faults",
    "backups",
    "encryption",
    "recovery",
    "standby",
];
/// The namespaces of the suites.
const NAMESPACES: [&str; 15] = [
    tour::HOME,
    tenants::BILLING,
    tenants::SHOP,
    modes::TENANT,
    "store",
    "upgrade",
    "tour",
    "lifecycle",
    "faults",
    "backups",
    "encryption",
    "recovery",
    "standby",
    standby::SHOP,
    standby::ONLY_EU,
];
/// The plural names of Holdfast's CRDs.
const CRDS: [&str; 5] =
    ["holdfastclusters", "holdfastconfigs", "holdfastbackups", "holdfastaccesses", "holdfastbackupschedules"];

/// Returns the seed of all random choices.
fn seed() -> Result<u64> {
    soak::seed(SEED_DEFAULT)
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e"]
async fn the_selected_suites_pass_on_kubernetes() -> Result<()> {
    let wanted = std::env::var(SUITES_ENV).context("run this test with `make e2e`")?;
    let wanted: Vec<&str> = if wanted == "all" { SUITES[5..].to_vec() } else { wanted.split(',').collect() };
    let unknown: Vec<_> = wanted.iter().filter(|suite| !SUITES.contains(suite)).collect();
    ensure!(unknown.is_empty(), "{SUITES_ENV} names {unknown:?}, and there are {SUITES:?}");
    let kube = Kube::connect().await?;
    reject_used_cluster(&kube).await?;
    let nodes = NodeControl::find();
    let signals = nodes.as_ref().and_then(NodeControl::with_signals);
    let mut failed = Vec::new();
    let is_alone = |suite: &&str| wanted == [*suite] || !wanted.contains(suite);
    ensure!(SUITES[..5].iter().all(is_alone), "the suites {:?} run alone", &SUITES[..5]);
    let smoke = Suite::within("smoke", tour::HOME, &kube);
    failed.extend(smoke.run_if(wanted == ["smoke"], tour::smoke(&smoke)).await);
    let outage = Suite::within("outage", tour::HOME, &kube);
    failed.extend(outage.run_if(wanted == ["outage"], outage::run_steps(&outage, signals)).await);
    let platform = Suite::within("platform", tour::HOME, &kube);
    failed.extend(platform.run_if(wanted == ["platform"], platform::run_steps(&platform)).await);
    let store = Suite::new("store", &kube);
    failed.extend(store.run_if(wanted == ["store"], store::run_steps(&store, nodes.as_ref())).await);
    let consumers = Suite::within("consumers", tour::HOME, &kube);
    failed.extend(consumers.run_if(wanted == ["consumers"], consumers::run_steps(&consumers)).await);
    let upgrade = Suite::new("upgrade", &kube);
    failed.extend(upgrade.run_if(wanted.contains(&"upgrade"), upgrade::run_steps(&upgrade)).await);
    upgrade::clean_up(&upgrade).await?;
    let security = Suite::within("security", tour::HOME, &kube);
    let steps = security::run_steps(&security, signals);
    failed.extend(security.run_if(wanted.contains(&"security"), steps).await);
    upgrade::clean_up(&security).await?;
    let tour = Suite::new("tour", &kube);
    failed.extend(tour.run_if(wanted.contains(&"tour"), tour::run_steps(&tour, nodes.as_ref())).await);
    tour::clean_up(&tour).await?;
    install_crds(&kube).await?;
    let suites = [Suite::new("lifecycle", &kube), Suite::new("faults", &kube)];
    let [one, other] = &suites;
    let (one, other) = tokio::join!(
        one.run_if(wanted.contains(&"lifecycle"), lifecycle(one, signals)),
        other.run_if(wanted.contains(&"faults"), faults(other, signals)),
    );
    failed.extend(one.into_iter().chain(other));
    let backups = Suite::new("backups", &kube);
    failed.extend(backups.run_if(wanted.contains(&"backups"), buckets::run_steps(&backups)).await);
    let encryption = Suite::new("encryption", &kube);
    failed
        .extend(encryption.run_if(wanted.contains(&"encryption"), encryption::run_steps(&encryption)).await);
    let recovery = Suite::new("recovery", &kube);
    failed
        .extend(recovery.run_if(wanted.contains(&"recovery"), recovery::run_steps(&recovery, signals)).await);
    let standby = Suite::new("standby", &kube);
    failed.extend(standby.run_if(wanted.contains(&"standby"), standby::run_steps(&standby, signals)).await);
    ensure!(failed.is_empty(), "seed {}: failed: {failed:?}", seed()?);
    clean_up(&kube).await?;
    let has_steps =
        [&smoke, &outage, &platform, &store, &consumers, &upgrade, &security, &tour, &backups, &encryption]
            .into_iter()
            .chain([&recovery, &standby])
            .chain(&suites)
            .any(|suite| suite.has_steps.get());
    ensure!(has_steps, "{STEPS_ENV} selects no step of {wanted:?}");
    Ok(())
}

/// Fails if Holdfast's CRDs or the suites' namespaces exist. The tests delete both, and with them every `HoldfastCluster` and
/// everything in those namespaces.
async fn reject_used_cluster(kube: &Kube) -> Result<()> {
    let objects = kube.kubectl(&["get", "customresourcedefinitions,namespaces", "-o", "name"]).await?;
    let is_deleted = |object: &&str| {
        let namespace = object.strip_prefix("namespace/");
        let is_of_suite = |name: &str| name == tour::SYSTEM || NAMESPACES.contains(&name);
        object.ends_with(".holdfast.dev") || namespace.is_some_and(is_of_suite)
    };
    let existing: Vec<&str> = objects.lines().filter(is_deleted).collect();
    ensure!(existing.is_empty(), "the tests would delete {existing:?} from this Kubernetes: use another one");
    Ok(())
}

/// The release name of a namespaced operator. It must be unique, because cluster-scoped objects are named after it.
fn release_within(kube: &Kube) -> String {
    format!("holdfast-{}", kube.namespace())
}

/// Removes everything that the suites installed. Not called after a failure, so that the state can be inspected.
async fn clean_up(kube: &Kube) -> Result<()> {
    for suite in ["store", "lifecycle", "faults"] {
        let kube = kube.within(suite);
        kube.helm(&["uninstall", &release_within(&kube), "--ignore-not-found"]).await?;
    }
    let delete = ["delete", "namespaces", "--ignore-not-found", "--wait=false"];
    kube.kubectl(&[&delete[..], &NAMESPACES].concat()).await?;
    for kind in CRDS {
        let object = format!("customresourcedefinitions/{kind}.holdfast.dev");
        kube.kubectl(&["delete", &object]).await?;
    }
    Ok(())
}

/// Installs the CRDs with kubectl, like a user who manages them outside the chart.
async fn install_crds(kube: &Kube) -> Result<()> {
    for kind in CRDS {
        let path = repository("crds/yaml").join(format!("{kind}.yaml"));
        let yaml = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        kube.apply(&yaml).await?;
        let object = format!("customresourcedefinitions/{kind}.holdfast.dev");
        // kubectl fails at once if the CRD has no conditions yet.
        let established = async || kube.wait(&object, "condition=Established", TIMEOUT).await;
        retry::eventually("the CRD to be established", TIMEOUT, established).await?;
    }
    Ok(())
}

async fn lifecycle(suite: &Suite, nodes: Option<&NodeControl>) -> Result<()> {
    let chart = chart();
    let alone = values_within(suite.kube.namespace());
    let mut values = alone.clone();
    let spec = json!({ "replicas": 1, "storage": { "size": "1Gi" }, "security": { "mode": "Open" } });
    values["cluster"] = json!({ "enabled": true, "name": tour::CLUSTER, "spec": spec });
    let first = KubeCluster::named(&suite.kube, tour::CLUSTER);
    let installed = async {
        let name = release_within(&suite.kube);
        let release = HelmRelease::install(&suite.kube, &name, &chart, &values).await?;
        let output = release.follow_notes().await?;
        ensure!(output.contains("helm-test"), "the notes ran no test of the chart: {output}");
        first.settled().await?;
        anyhow::Ok(release)
    };
    let release =
        suite.stage("helm installs an operator and a first cluster, and its notes run", installed).await?;
    suite
        .step("a sidecar reloads a program after a HoldfastConfig changes", sidecar::reloads(&suite.kube))
        .await?;
    let backup = resources::run_steps(suite, &first).await?;
    suite
        .step(
            "bad releases are withdrawn, and a good one outlasts the leader and all pods",
            releases::roll_out(&suite.kube, &first, nodes),
        )
        .await?;
    let left_alone = async {
        release.upgrade(&chart, &alone).await?;
        first.delete().await
    };
    suite.step("a first cluster that was removed from the values can be deleted", left_alone).await?;
    let title = "operators are killed after every kind of step";
    if NodeControl::find().is_some_and(|nodes| nodes.is_kind()) {
        suite.skip(title, "volumes that can grow");
        return Ok(());
    }
    let killed = operator_crashes::run_steps(suite, &release, nodes, &backup);
    suite.step(title, killed).await
}

async fn faults(suite: &Suite, nodes: Option<&NodeControl>) -> Result<()> {
    const HEALED: &str = "the stalled cluster outlasts the repair timers, and recovers";
    let release = HelmRelease::named(&suite.kube, &release_within(&suite.kube));
    let cluster = KubeCluster::named(&suite.kube, "victim");
    let installed = async {
        let values = values_within(suite.kube.namespace());
        release.install_as_subchart(&values, &cluster.name, &images::spec(3)).await?;
        ensure!(is(&cluster.read().await?, "Ready"), "helm returned before the cluster was ready");
        Ok(())
    };
    suite.stage("helm installs the operator as a subchart, and waits for a cluster", installed).await?;
    let mut broken = None;
    if suite.selects(HEALED) {
        let stalled = StalledCluster::begin(&suite.kube);
        broken = Some(suite.stage("another cluster stalls on a missing image", stalled).await?);
    }
    let grown = images::broken_growth(&cluster);
    suite.step("three voters become five though the image was broken at first", grown).await?;
    pvcs::run_steps(suite, &cluster, &release, nodes).await?;
    split_brain::run_steps(suite, &release).await?;
    suite.stage("the chart's notes create a cluster and acquire a lock", release.follow_notes()).await?;
    stalls::run_steps(suite, &KubeCluster::named(&suite.kube, tour::CLUSTER), nodes).await?;
    overrides::run_steps(suite, &KubeCluster::named(&suite.kube, tour::CLUSTER)).await?;
    let Some(broken) = broken else { return Ok(()) };
    suite.stage(HEALED, broken.end()).await
}
