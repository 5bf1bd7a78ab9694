//! Holdfast on a real Kubernetes, used as people use it: by helm, by kubectl, and by REST from pods.
//!
//! ```text
//!   smoke     what CI runs: the beginning of the tour, growth to five voters, and the deletion of the leader's pod
//!   tour      one installation for all namespaces: the examples, refusals, changes and losses under load, helm
//!   life      an operator for one namespace: values, backups, and operators that are killed after each kind of step
//!   mishaps   another one: broken images, claims and status taken away by hand, quotas, two operators at once
//! ```
//!
//! The tour has the Kubernetes cluster for itself, because it also measures; then the last two share it. `make e2e` runs
//! the smoke suite, and `make e2e SUITES=tour,life` others; `STEPS=drain,rolling` selects steps by parts of their titles.
//! Without `make e2e` nothing is touched, whatever `KUBECONFIG` may say, and the test passes.

mod act;
mod changes;
mod claims;
mod clients;
mod cluster;
mod entries;
mod evictions;
mod examples;
mod images;
mod killer;
mod killings;
mod kube;
mod losses;
mod machines;
mod patience;
mod pods;
mod program;
mod release;
mod releases;
mod rivals;
mod stalls;
mod steps;
mod table;
mod tour;
mod upgrade;

use std::io::Write as _;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::soak;
use serde_json::json;

use crate::act::{Act, STEPS_ENV};
use crate::cluster::{Cluster, is};
use crate::images::Broken;
use crate::kube::Kube;
use crate::machines::Machines;
use crate::patience::PATIENCE;
use crate::release::{Release, chart, repository, values_within};

/// The acts to play, or `all`: every act but the smoke suite, which the tour includes.
const ACTS_ENV: &str = "HOLDFAST_E2E";
const SEED_DEFAULT: u64 = 20_260_601;
const ACTS: [&str; 5] = ["smoke", "upgrade", "tour", "life", "mishaps"];
/// What Holdfast defines.
const DEFINED: [&str; 3] = ["holdfastclusters", "holdfastconfigs", "holdfastbackups"];

/// The seed of all choices.
fn seed() -> Result<u64> {
    soak::seed(SEED_DEFAULT)
}

#[tokio::test]
async fn holdfast_keeps_its_promises_on_kubernetes() -> Result<()> {
    let Ok(wanted) = std::env::var(ACTS_ENV) else {
        // Not through `println!`, which the test runner keeps to itself.
        writeln!(std::io::stdout(), "kubernetes: not tried, because only `make e2e` asks for it")?;
        return Ok(());
    };
    let wanted: Vec<&str> = if wanted == "all" { ACTS[1..].to_vec() } else { wanted.split(',').collect() };
    let unknown: Vec<_> = wanted.iter().filter(|act| !ACTS.contains(act)).collect();
    ensure!(unknown.is_empty(), "{ACTS_ENV} names {unknown:?}, and there are {ACTS:?}");
    let kube = Kube::connect().await?;
    refuse_used(&kube).await?;
    let machines = Machines::find();
    let mut failed = Vec::new();
    let smoke = Act::new("smoke", &kube);
    ensure!(wanted == ["smoke"] || !wanted.contains(&"smoke"), "the smoke suite runs alone");
    failed.extend(smoke.play_if(wanted == ["smoke"], tour::smoke(&smoke)).await);
    let upgrade = Act::new("upgrade", &kube);
    failed.extend(upgrade.play_if(wanted.contains(&"upgrade"), upgrade::play(&upgrade)).await);
    upgrade::clean_up(&upgrade).await?;
    let tour = Act::new("tour", &kube);
    failed.extend(tour.play_if(wanted.contains(&"tour"), tour::play(&tour, machines.as_ref())).await);
    tour::clean_up(&tour).await?;
    definitions(&kube).await?;
    let acts = [Act::new("life", &kube), Act::new("mishaps", &kube)];
    let [one, other] = &acts;
    let (one, other) = tokio::join!(
        one.play_if(wanted.contains(&"life"), life(one, machines.as_ref())),
        other.play_if(wanted.contains(&"mishaps"), mishaps(other, machines.as_ref())),
    );
    failed.extend(one.into_iter().chain(other));
    ensure!(failed.is_empty(), "seed {}: failed: {failed:?}", seed()?);
    leave(&kube).await?;
    let has_steps = [&smoke, &upgrade, &tour].into_iter().chain(&acts).any(|act| act.has_steps.get());
    ensure!(has_steps, "{STEPS_ENV} selects no step of {wanted:?}");
    Ok(())
}

/// The suite takes the definitions away, and with them every cluster that there is; and its namespaces, with all that is in
/// them. So there must be none of these.
async fn refuse_used(kube: &Kube) -> Result<()> {
    let objects = kube.kubectl(&["get", "customresourcedefinitions,namespaces", "-o", "name"]).await?;
    let is_taken_away = |object: &&str| {
        let namespace = object.strip_prefix("namespace/");
        let is_of_suite = |name: &str| name == tour::SYSTEM || ACTS.contains(&name);
        object.ends_with(".holdfast.dev") || namespace.is_some_and(is_of_suite)
    };
    let taken: Vec<&str> = objects.lines().filter(is_taken_away).collect();
    ensure!(taken.is_empty(), "the tests would take {taken:?} away from this Kubernetes: use another one");
    Ok(())
}

/// The release of an operator that looks after one namespace. What it makes for all of them has its name.
fn release_within(kube: &Kube) -> String {
    format!("holdfast-{}", kube.namespace())
}

/// Leaves the Kubernetes cluster as it was. Where something failed, all stays for those who look for the reason.
async fn leave(kube: &Kube) -> Result<()> {
    for act in ACTS {
        let kube = kube.within(act);
        kube.helm(&["uninstall", &release_within(&kube), "--ignore-not-found"]).await?;
    }
    let delete = ["delete", "namespaces", "--ignore-not-found", "--wait=false"];
    kube.kubectl(&[&delete[..], &ACTS].concat()).await?;
    for kind in DEFINED {
        let object = format!("customresourcedefinitions/{kind}.holdfast.dev");
        kube.kubectl(&["delete", &object]).await?;
    }
    Ok(())
}

/// Makes the definitions as those do who keep them out of the chart.
async fn definitions(kube: &Kube) -> Result<()> {
    for kind in DEFINED {
        let path = repository("crds/yaml").join(format!("{kind}.yaml"));
        let yaml = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        kube.apply(&yaml).await?;
        let object = format!("customresourcedefinitions/{kind}.holdfast.dev");
        kube.wait(&object, "condition=Established", PATIENCE).await?;
    }
    Ok(())
}

async fn life(act: &Act, machines: Option<&Machines>) -> Result<()> {
    let (chart, alone) = (chart(), values_within(act.kube.namespace()));
    let mut values = alone.clone();
    let spec = json!({ "replicas": 1, "storage": { "size": "1Gi" } });
    values["cluster"] = json!({ "enabled": true, "name": tour::CLUSTER, "spec": spec });
    let first = Cluster::named(&act.kube, tour::CLUSTER);
    let installed = async {
        let name = release_within(&act.kube);
        let release = Release::install(&act.kube, &name, &chart, &values).await?;
        let output = release.follow_notes().await?;
        ensure!(output.contains("helm-test"), "the notes ran no test of the chart: {output}");
        first.settled().await?;
        anyhow::Ok(release)
    };
    let release =
        act.scene("helm installs an operator and a first cluster, and its notes run", installed).await?;
    let backup = entries::play(act, &first).await?;
    let left_alone = async {
        release.upgrade(&chart, &alone).await?;
        first.delete().await
    };
    act.step("a first cluster that the chart no longer wants can be deleted", left_alone).await?;
    let killed = killings::play(act, &release, machines, &backup);
    act.step("operators are killed after every kind of step", killed).await
}

async fn mishaps(act: &Act, machines: Option<&Machines>) -> Result<()> {
    const HEALED: &str = "after all repair timers nothing of the stalled cluster is lost, and it heals";
    let release = Release::named(&act.kube, &release_within(&act.kube));
    let cluster = Cluster::named(&act.kube, "victim");
    let installed = async {
        let values = values_within(act.kube.namespace());
        release.install_as_subchart(&values, &cluster.name, &images::spec(3)).await?;
        ensure!(is(&cluster.read().await?, "Ready"), "helm returned before the cluster was ready");
        Ok(())
    };
    act.scene("helm installs the operator as a subchart, and waits for a cluster", installed).await?;
    let mut broken = None;
    if act.selects(HEALED) {
        let stalled = Broken::begin(&act.kube);
        broken = Some(act.scene("another cluster stalls over an image that is none", stalled).await?);
    }
    let grown = images::broken_growth(&cluster);
    act.step("three voters become five though the image was broken at first", grown).await?;
    claims::play(act, &cluster, &release).await?;
    rivals::play(act, &release).await?;
    act.scene("the chart's notes create a cluster and acquire a lock", release.follow_notes()).await?;
    stalls::play(act, &Cluster::named(&act.kube, tour::CLUSTER), machines).await?;
    let Some(broken) = broken else { return Ok(()) };
    act.scene(HEALED, broken.end()).await
}
