//! The tour: one installation for all namespaces, from `helm install` to the day when it is taken away.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::act::Act;
use crate::cluster::{Cluster, fencing_token, voters};
use crate::machines::Machines;
use crate::patience::{PATIENCE, insist};
use crate::program::run;
use crate::release::{REPOSITORY, Release, TAGS, chart, repository, values};
use crate::{changes, losses, pods, releases};

/// The namespace of the operator, and the name of its release.
pub(crate) const SYSTEM: &str = "holdfast-system";
const RELEASE: &str = "holdfast";
/// Where the README shows the example.
const HEADING: &str = "On Kubernetes";
/// So soon its cluster has to be ready.
const READY_WITHIN: Duration = Duration::from_secs(90);

/// Installs the operator and uses a first cluster, as the README says.
async fn begin(act: &Act) -> Result<(Release, Cluster)> {
    let system = act.kube.within(SYSTEM);
    let (chart, values) = (chart(), values(TAGS[0]));
    let installed = Release::install(&system, RELEASE, &chart, &values);
    let release = act.scene("helm installs the operator", installed).await?;
    let founded = founded_from_the_readme(act);
    let cluster = act.scene("the README's example is ready within 90 s", founded).await?;
    act.scene("a pod takes a lock through the Service", lock_from_a_pod(&cluster)).await?;
    act.scene("`kubectl holdfast` tells how the cluster does", plugin(&cluster)).await?;
    Ok((release, cluster))
}

pub(crate) async fn smoke(act: &Act) -> Result<()> {
    let (_, cluster) = begin(act).await?;
    changes::smoke(act, &cluster).await?;
    cluster.delete().await
}

pub(crate) async fn play(act: &Act, machines: Option<&Machines>) -> Result<()> {
    let (release, cluster) = begin(act).await?;
    act.scene("four voters or none are refused with a reason", refused_sizes(&cluster)).await?;
    act.scene("an eviction that would cost the quorum is refused", evictions(&cluster)).await?;
    let upgraded = releases::upgraded(&cluster, &release);
    act.scene("a new operator takes over and restarts no pod", upgraded).await?;
    changes::play(act, &cluster).await?;
    match machines {
        Some(machines) => losses::play(act, &cluster, &release, machines).await?,
        None => act.say(
            "left out, as the suite has no power over machines: they are silent, cut off, killed and wiped",
        ),
    }
    releases::play(act, &cluster, &release).await
}

/// Takes away what a tour that ended early left behind, so that no operator meddles with others' clusters.
pub(crate) async fn clean_up(act: &Act) -> Result<()> {
    let system = act.kube.within(SYSTEM);
    system.helm(&["uninstall", RELEASE, "--ignore-not-found"]).await?;
    let namespaces = [act.kube.namespace(), SYSTEM];
    let delete = ["delete", "namespaces", "--ignore-not-found", "--wait=false"];
    act.kube.kubectl(&[&delete[..], &namespaces].concat()).await.map(drop)
}

async fn founded_from_the_readme(act: &Act) -> Result<Cluster> {
    let readme = std::fs::read_to_string(repository("README.md")).context("read README.md")?;
    let example = example(&readme)?;
    let resource: Value = serde_yaml::from_str(example).context("read the example")?;
    let name = resource["metadata"]["name"].as_str().context("the example has a name")?;
    let cluster = Cluster::named(&act.kube, name);
    act.kube.apply(example).await?;
    act.kube.wait(&cluster.object(), "condition=Ready", READY_WITHIN).await?;
    let view = cluster.settled().await?;
    ensure!(voters(&view) == 3, "the suite goes on with three voters: {view:?}");
    Ok(cluster)
}

/// The first cluster that the README shows under its heading about Kubernetes.
fn example(readme: &str) -> Result<&str> {
    let is_heading = |line: &&str| line.starts_with('#') && line.contains(HEADING);
    let heading = readme.lines().find(is_heading);
    let heading = heading.with_context(|| format!("README.md has no heading {HEADING:?}"))?;
    let section = readme.split_once(heading).map_or("", |(_, section)| section);
    let mut blocks = section.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
    let example = blocks.find(|block| block.contains("kind: HoldfastCluster"));
    example.with_context(|| format!("README.md shows no HoldfastCluster under {heading:?}"))
}

async fn lock_from_a_pod(cluster: &Cluster) -> Result<()> {
    let kube = &cluster.kube;
    let image = format!("--image={REPOSITORY}:{}", TAGS[0]);
    let endpoint = format!("--env=HOLDFAST_ENDPOINT=http://{}.{}.svc:7700", cluster.name, kube.namespace());
    let holdfast = "/usr/local/bin/holdfast";
    let pod = ["run", "taker", &image, "--image-pull-policy=IfNotPresent", "--restart=Never", &endpoint];
    let take = ["--command", "--", holdfast, "lock", "run", "nightly", "--"];
    let look = [holdfast, "lock", "get", "nightly", "-o", "json"];
    kube.kubectl(&[&pod[..], &take, &look].concat()).await?;
    kube.wait("pod/taker", "jsonpath={.status.phase}=Succeeded", PATIENCE).await?;
    let token = fencing_token(&kube.kubectl(&["logs", "taker"]).await?)?;
    ensure!(0 < token, "a grant has a token");
    kube.kubectl(&["delete", "pod", "taker"]).await.map(drop)
}

async fn plugin(cluster: &Cluster) -> Result<()> {
    let pods = cluster.pods().await?;
    for command in ["status", "why", "locks"] {
        let args = ["holdfast", command, &cluster.name, "--namespace", cluster.kube.namespace()];
        let told = run("kubectl", &args, "").await?.text()?;
        let names_all = pods.iter().all(|pod| told.contains(pods::name(pod)));
        ensure!(command != "status" || names_all, "a member is missing in\n{told}");
    }
    Ok(())
}

async fn refused_sizes(cluster: &Cluster) -> Result<()> {
    for replicas in [4, 0] {
        let reason = cluster.scale(replicas).await?.refusal()?;
        ensure!(reason.contains("replicas"), "{replicas} voters were refused because {reason:?}");
    }
    cluster.settled().await.map(drop)
}

async fn evictions(cluster: &Cluster) -> Result<()> {
    let pods = cluster.pods().await?;
    let [first, second, ..] = &pods[..] else { bail!("there are too few pods") };
    // The budget is counted anew after each change of the pods.
    insist("the eviction of one pod", PATIENCE, async || cluster.kube.evict(pods::name(first)).await?.text())
        .await?;
    let reason = cluster.kube.evict(pods::name(second)).await?.refusal()?;
    ensure!(reason.contains("disruption budget"), "refused because {reason:?}");
    cluster.replaced(first).await?;
    cluster.settled().await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::example;

    #[test]
    fn the_example_is_the_first_cluster_below_the_heading() {
        let cluster = "kind: HoldfastCluster\n";
        let readme = format!(
            "```yaml\n{cluster}a: 0\n```\n## On Kubernetes\n```yaml\nkind: Pod\n```\n```yaml\n{cluster}a: 1\n```\n"
        );
        assert_eq!(example(&readme).unwrap(), format!("{cluster}a: 1\n"));
        assert!(example("## On Kubernetes\n").unwrap_err().to_string().contains("shows no HoldfastCluster"));
        assert!(example(cluster).unwrap_err().to_string().contains("no heading"));
    }
}
