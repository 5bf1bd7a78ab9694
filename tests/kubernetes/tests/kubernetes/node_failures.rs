//! Infrastructure failures: an API server outage, a partition between two Kubernetes nodes, power loss with and without the
//! disk, loss of a quorum, and a deleted node.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_crds::HoldfastCluster;
use serde_json::json;

use crate::changes::wait_for_pvc_count;
use crate::clients::LoadPod;
use crate::cluster::{KubeCluster, ids, is, leader};
use crate::helm_release::HelmRelease;
use crate::nodes::NodeControl;
use crate::pods;
use crate::program::run;
use crate::pvcs::replaced;
use crate::retry::{TIMEOUT, eventually};
use crate::suite::Suite;

/// Longer than the operator keeps acting without the API server, so it has to start over.
const API_SERVER_OUTAGE: Duration = Duration::from_secs(20);
/// The time that the operator gets to do so. It retries every few seconds.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time for which the member on a silent Kubernetes node may stay in the Service.
const IN_SERVICE_MAX: Duration = Duration::from_secs(10);
/// The longest gap in a client's writes while two members cannot reach each other. It is below the default TTL.
const PARTITION_GAP_MAX: Duration = Duration::from_secs(8);

/// The Kubernetes nodes that may fail, and the one that runs the operator and the load.
struct NodeLayout<'a> {
    cluster: &'a KubeCluster,
    nodes: &'a NodeControl,
    /// Nodes with one member each: the node's name and the member's.
    expendable: Vec<(String, String)>,
    home: String,
}

pub(crate) async fn run_steps(
    suite: &Suite,
    cluster: &KubeCluster,
    release: &HelmRelease,
    nodes: &NodeControl,
) -> Result<()> {
    let api_server_outage = api_server_outage(suite, cluster, release, nodes);
    suite
        .step("an API server outage affects no client, and the operator recovers", api_server_outage)
        .await?;
    let layout = NodeLayout::choose(cluster, release, nodes).await?;
    suite.step("two nodes are partitioned, and no member is replaced", partitioned(suite, &layout)).await?;
    let leader_power_loss = leader_power_loss(suite, &layout);
    suite
        .step("the leader's node loses power, and its member returns with its data", leader_power_loss)
        .await?;
    suite
        .step("a node loses its disks, and its member is replaced under a new id", wiped(suite, &layout))
        .await?;
    suite.step("a quorum loses power, and the operator only reports it", quorum_loss(&layout)).await?;
    suite
        .step("a Node is deleted, and the member with a local volume on it is replaced", deleted(&layout))
        .await
}

impl<'a> NodeLayout<'a> {
    async fn choose(cluster: &'a KubeCluster, release: &HelmRelease, nodes: &'a NodeControl) -> Result<Self> {
        let homes = release.nodes().await?;
        let home = homes.first().context("the operator runs somewhere")?.clone();
        let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for pod in cluster.pods().await? {
            members.entry(pods::node(&pod).to_owned()).or_default().push(pods::name(&pod).to_owned());
        }
        let alone = members.iter().filter(|(node, on_it)| on_it.len() == 1 && !homes.contains(node));
        let expendable: Vec<_> = alone.map(|(node, on_it)| (node.clone(), on_it.concat())).collect();
        ensure!(expendable.len() == 2, "two nodes other than {home} need one member each: {members:?}");
        Ok(Self { cluster, nodes, expendable, home })
    }

    /// Makes a member the leader.
    async fn lead(&self, member: &str) -> Result<()> {
        let Self { cluster, .. } = self;
        eventually(&format!("{member} to lead"), TIMEOUT, async || {
            if leader(&cluster.view().await?) != member {
                let namespace = cluster.kube.namespace();
                let args = ["holdfast", "transfer-leader", &cluster.name, "--to", member, "-n", namespace];
                run("kubectl", &args, "").await?.text()?;
            }
            Ok(())
        })
        .await
    }

    /// Measures how long the member on the first expendable node stays in the Service after `loss`. Then starts the
    /// node, and waits until the Service has all members again.
    async fn silence(&self, suite: &Suite, role: &str, loss: impl Future<Output = Result<()>>) -> Result<()> {
        let Self { cluster, .. } = self;
        let lost = &self.expendable[..1];
        let began = Instant::now();
        let member = &lost[0].1;
        let left = eventually("the member to leave the Service", TIMEOUT, async || {
            let serving = cluster.in_service().await?;
            ensure!(serving.len() == 2 && !serving.contains(member), "{serving:?} are in it");
            Ok(began.elapsed())
        });
        let loss = async {
            loss.await?;
            let asked = Instant::now();
            run("kubectl", &["holdfast", "status", &cluster.name, "-n", cluster.kube.namespace()], "")
                .await?
                .text()?;
            suite.bound("the plugin showed the status", asked.elapsed(), Duration::from_secs(5));
            anyhow::Ok(())
        };
        let (loss, left) = tokio::join!(loss, left);
        self.noticed_and_started(lost, is_short_of_a_voter).await?;
        loss?;
        suite.bound(&format!("a silent {role} stayed in the Service"), left?, IN_SERVICE_MAX);
        cluster.settled().await?;
        eventually("the member to return to the Service", TIMEOUT, async || {
            let serving = cluster.in_service().await?;
            ensure!(serving.len() == 3, "{serving:?} are in it");
            Ok(())
        })
        .await
    }

    /// Waits until the status reports the loss. Starts the nodes even after a failure: the other suites need them.
    async fn noticed_and_started(&self, lost: &[(String, String)], is_noticed: StatusCheck) -> Result<()> {
        let seen = self.cluster.until("to report the lost members", is_noticed).await;
        for (node, _) in lost {
            self.nodes.start(node).await?;
        }
        seen
    }
}

type StatusCheck = fn(&HoldfastCluster) -> bool;

fn is_short_of_a_voter(resource: &HoldfastCluster) -> bool {
    let quorum = resource.status.as_ref().and_then(|status| status.quorum.as_ref());
    quorum.is_some_and(|quorum| quorum.healthy_voters < quorum.voters)
}

async fn api_server_outage(
    suite: &Suite,
    cluster: &KubeCluster,
    release: &HelmRelease,
    nodes: &NodeControl,
) -> Result<()> {
    cluster.settled().await?;
    let runs = async || anyhow::Ok((cluster.runs().await?, pods::runs(&release.operators("").await?)));
    let before = runs().await?;
    let clients = LoadPod::start(cluster, "unanswered", None).await?;
    nodes.freeze(API_SERVER_OUTAGE).await?;
    cluster.scale(5).await?.text()?;
    eventually("the operator to reconcile", RECOVERY_TIMEOUT, async || {
        let resource = cluster.read().await?;
        let seen = resource.status.and_then(|status| status.observed_generation);
        ensure!(seen == resource.metadata.generation, "it has seen generation {seen:?}");
        Ok(())
    })
    .await?;
    cluster.settled().await?;
    clients.finish().await?.voluntary(suite, "silent API server");
    cluster.scale(3).await?.text()?;
    cluster.settled().await?;
    wait_for_pvc_count(cluster, 3).await?;
    let after = runs().await?;
    ensure!(after == before, "{before:?} became {after:?}");
    Ok(())
}

async fn partitioned(suite: &Suite, layout: &NodeLayout<'_>) -> Result<()> {
    let NodeLayout { cluster, nodes, .. } = layout;
    let runs = cluster.runs().await?;
    let pvcs = cluster.pvcs().await?;
    let clients = LoadPod::start(cluster, "parted", Some(&layout.home)).await?;
    let view = cluster.settled().await?;
    let leading = cluster.pod(leader(&view)).await?;
    let one = pods::node(&leading);
    let other = layout.expendable.iter().find(|(node, _)| node != one);
    let (other, _) = other.context("there is no other node")?;
    nodes.cut(one, other).await?;
    let went_on = async {
        cluster.until("to report the unreachable member", is_short_of_a_voter).await?;
        eventually("a write meanwhile", TIMEOUT, async || cluster.put("written/apart", "yes").await).await
    };
    let went_on = went_on.await;
    // Even after a failure: the other suites need the network.
    nodes.heal(one, other).await?;
    went_on?;
    let healed = cluster.settled().await?;
    clients.finish().await?.within(suite, "partial partition", PARTITION_GAP_MAX);
    ensure!(ids(&healed) == ids(&view), "{:?} became {:?}", ids(&view), ids(&healed));
    let now = cluster.runs().await?;
    ensure!(now == runs, "{runs:?} became {now:?}");
    ensure!(cluster.pvcs().await? == pvcs, "a PVC was replaced though nothing was lost");
    Ok(())
}

async fn leader_power_loss(suite: &Suite, layout: &NodeLayout<'_>) -> Result<()> {
    let NodeLayout { cluster, nodes, .. } = layout;
    let before = ids(&cluster.settled().await?);
    let pvcs = cluster.pvcs().await?;
    let (node, member) = &layout.expendable[0];
    layout.lead(member).await?;
    let clients = LoadPod::start_for_silence(cluster, "power", &layout.home).await?;
    layout.silence(suite, "leader", nodes.kill(node)).await?;
    let after = ids(&cluster.settled().await?);
    suite.report(&clients.finish().await?.to_string());
    ensure!(after == before, "{before:?} became {after:?}");
    ensure!(cluster.pvcs().await? == pvcs, "a PVC was replaced though no data was lost");
    Ok(())
}

async fn wiped(suite: &Suite, layout: &NodeLayout<'_>) -> Result<()> {
    let NodeLayout { cluster, nodes, .. } = layout;
    let before = ids(&cluster.settled().await?);
    let pvcs = cluster.pvcs().await?;
    let (node, member) = &layout.expendable[0];
    layout.lead(&layout.expendable[1].1).await?;
    let clients = LoadPod::start_for_silence(cluster, "wiped", &layout.home).await?;
    layout.silence(suite, "follower", nodes.wipe(node)).await?;
    let view = cluster.settled().await?;
    suite.report(&clients.finish().await?.to_string());
    let old = before.get(member).with_context(|| format!("{member} was a member"))?;
    let mut after = ids(&view);
    let new = after.insert(member.clone(), *old);
    ensure!(new != Some(*old) && view.removed.contains(old), "{member} was {old} in {before:?}: {view:?}");
    // The other members keep their ids, and the emptied volume keeps its PVC.
    ensure!(after == before, "{before:?} became {after:?}");
    ensure!(cluster.pvcs().await? == pvcs, "a PVC was replaced though its volume was there");
    Ok(())
}

async fn quorum_loss(layout: &NodeLayout<'_>) -> Result<()> {
    let NodeLayout { cluster, nodes, expendable, .. } = layout;
    let before = ids(&cluster.settled().await?);
    let pvcs = cluster.pvcs().await?;
    for (node, _) in expendable {
        nodes.kill(node).await?;
    }
    layout.noticed_and_started(expendable, |resource| !is(resource, "Available")).await?;
    let after = ids(&cluster.settled().await?);
    ensure!(after == before, "{before:?} became {after:?}");
    ensure!(cluster.pvcs().await? == pvcs, "a PVC was replaced without a quorum");
    Ok(())
}

/// Leaves two members on one Kubernetes node.
async fn deleted(layout: &NodeLayout<'_>) -> Result<()> {
    let NodeLayout { cluster, nodes, expendable, .. } = layout;
    let (node, member) = &expendable[1];
    cluster.edit(&json!({ "repair": { "graceSeconds": 60 } })).await?;
    let before = ids(&cluster.settled().await?);
    nodes.kill(node).await?;
    let replaced = async {
        cluster.kube.delete(&format!("nodes/{node}")).await?;
        replaced(cluster, member, &before).await
    };
    let replaced = replaced.await;
    // Even after a failure: the other suites need the node.
    nodes.start(node).await?;
    replaced
}
