//! A voter loses its disk and restarts with its old name and addresses, but a new id. While the old id is still a
//! voter, the new node receives all messages meant for it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::cluster::{ClusterView, NodeId, Phase};
use holdfast_api::gossip::{GossipView, NodeStatus};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, Metrics, Polled, poll};

use crate::membership::admin::{MembershipAdmin, TargetRole};

/// Timeout for steps that take seconds, generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// This many rejected connections are several rounds of votes or heartbeats.
const REJECTIONS: f64 = 3.0;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn a_wiped_voter_never_acts_as_its_old_id_and_can_rejoin() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = wipe_one(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn wipe_one(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let wiped = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    let admin = MembershipAdmin::of(cluster);
    let lost = admin.view(wiped).await?;
    // Gossip can declare a node dead only if it has seen it before.
    wait_gossip_status(&admin, leader, lost.node_id, NodeStatus::Alive).await?;
    let node = cluster.node_mut(wiped);
    node.kill()?;
    node.wipe()?;
    node.start()?;
    let new = waiting(&admin, wiped).await?;
    ensure!(new.node_id != lost.node_id, "a wiped node came back as itself");
    wait_more_rejections(cluster, wiped).await.context("heartbeats and entries for the old node")?;
    // The old id is declared dead although another node listens at its address.
    wait_gossip_status(&admin, leader, lost.node_id, NodeStatus::Dead).await?;

    // Two of three voters are gone. If the new node acknowledged or voted in place of the old one, there would be a
    // quorum.
    cluster.node_mut(third).kill()?;
    let alone = poll("the leader to lose its quorum", TIMEOUT, async || match admin.view(leader).await {
        Ok(view) if view.phase != Phase::Serving => Polled::Ready(()),
        view => Polled::NotYet(format!("{view:?}")),
    });
    alone.await?;
    wait_more_rejections(cluster, wiped).await.context("votes of the old node")?;
    let url = format!("{}/v1/namespaces/default/config/alone", cluster.endpoints()[leader]);
    let written = send(cluster.http().put(url).header("Content-Type", "text/plain").body("x")).await;
    ensure!(!written.is_ok_and(|response| response.status.is_success()), "one of three wrote alone");
    ensure!(admin.leader().await.is_err(), "one of three leads alone");
    let still = waiting(&admin, wiped).await?;
    ensure!((still.node_id, still.term) == (new.node_id, new.term), "it was {new:?} and is {still:?}");

    cluster.node_mut(third).start()?;
    cluster.wait_leader().await?;
    admin.converge(&lost, TargetRole::Removed).await?;
    admin.make(wiped, TargetRole::Voter).await?;
    let settled = admin.wait_settled(3).await?;
    ensure!(settled.removed == [lost.node_id], "{settled:?}");
    Ok(())
}

/// Waits until a node responds, and checks that it belongs to no cluster.
async fn waiting(admin: &MembershipAdmin, index: usize) -> Result<ClusterView> {
    let view = poll("the node to respond", TIMEOUT, async || match admin.view(index).await {
        Ok(view) => Polled::Ready(view),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    });
    let view = view.await?;
    ensure!(view.phase == Phase::Waiting && view.cluster_id.is_none(), "{view:?}");
    Ok(view)
}

/// Waits until a node has rejected more connections that were meant for another id.
async fn wait_more_rejections(cluster: &Cluster, index: usize) -> Result<()> {
    let before = rejected(cluster, index).await?;
    poll("more peers to mean another node", TIMEOUT, async || match rejected(cluster, index).await {
        Ok(rejected) if before + REJECTIONS <= rejected => Polled::Ready(()),
        rejected => Polled::NotYet(format!("{rejected:?} after {before}")),
    })
    .await
}

async fn rejected(cluster: &Cluster, index: usize) -> Result<f64> {
    let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[index].ops_url()).await?;
    let labels = [("by", "here"), ("reason", "wrong-node")];
    metrics.value("holdfast_raft_peer_refusals", &labels).context("the metric is there")
}

/// Waits until the gossip view of `observer` has this status for `node`.
async fn wait_gossip_status(
    admin: &MembershipAdmin,
    observer: usize,
    node: NodeId,
    wanted: NodeStatus,
) -> Result<()> {
    poll(&format!("the old node to be {wanted:?}"), TIMEOUT, async || {
        let gossip_view = async {
            let response = admin.send_to(observer, |http, url| http.get(format!("{url}/gossip"))).await?;
            let view: GossipView = serde_json::from_slice(&response.body)?;
            let status = view.nodes.iter().find(|known| known.id == node).map(|known| known.status);
            anyhow::Ok(status)
        };
        match gossip_view.await {
            Ok(Some(status)) if status == wanted => Polled::Ready(()),
            gossip_view => Polled::NotYet(format!("{gossip_view:?}")),
        }
    })
    .await
}
