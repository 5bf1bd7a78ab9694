//! The gossip status of a node that is killed and restarted, as the others see it.

use anyhow::{Context as _, Result, ensure};
use holdfast_api::gossip::NodeStatus::{Alive, Dead};
use holdfast_api::gossip::RaftRole;
use holdfast_tests::harness::{Cluster, Metrics, Node, Polled, Scratch, Shell, poll};
use serde_json::Value;

use super::{KEY, TIMEOUT, gossip_view, wait_gossip_status, with_key};

/// The statuses that node `by` has logged for node `name`, in order.
fn logged_statuses(by: &Node, name: &str) -> Result<Vec<String>> {
    let log = std::fs::read_to_string(by.log())?;
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let statuses =
        lines.filter(|line| line["message"] == "gossip status of a node changed" && line["name"] == name);
    Ok(statuses.filter_map(|line| line["status"].as_str().map(ToOwned::to_owned)).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn a_killed_node_is_suspected_then_dead_for_all_others_and_alive_once_it_is_back() -> Result<()> {
    // A node that is silent for seconds is suspected, so other load on the CPUs can disturb this test.
    let scratch = Scratch::new()?;
    let file = scratch.path().join("gossip.key");
    std::fs::write(&file, KEY)?;
    let mut cluster = Cluster::start_with(3, &with_key(&file)?).await?;
    let result = lose_one(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn lose_one(cluster: &mut Cluster) -> Result<()> {
    let all = [("n0", Alive), ("n1", Alive), ("n2", Alive)];
    for index in 0..3 {
        wait_gossip_status(cluster, index, &all).await?;
    }
    let leader = cluster.wait_leader().await?;
    let led = poll("all gossip views to show the leader", TIMEOUT, async || {
        for index in 0..3 {
            let view = gossip_view(cluster, index).await;
            let leads = view.as_ref().is_ok_and(|view| {
                let mut leaders = view.nodes.iter().filter(|node| node.record.role == RaftRole::Leader);
                leaders.next().is_some_and(|node| node.name == format!("n{leader}"))
                    && leaders.next().is_none()
            });
            if !leads {
                return Polled::NotYet(format!("n{index}: {view:?}"));
            }
        }
        Polled::Ready(())
    });
    led.await?;

    let gone = (leader + 1) % 3;
    let others = [leader, (leader + 2) % 3];
    let mut without = all;
    without[gone].1 = Dead;
    cluster.node_mut(gone).kill()?;
    for index in others {
        wait_gossip_status(cluster, index, &without).await?;
        // The view can show a status before its line has reached the log.
        let logged = poll("the log to show the death", TIMEOUT, async || {
            match logged_statuses(&cluster.nodes()[index], all[gone].0) {
                Ok(statuses) if statuses.last().is_some_and(|last| last == "dead") => Polled::Ready(statuses),
                other => Polled::NotYet(format!("n{index}: {other:?}")),
            }
        });
        let statuses = logged.await?;
        ensure!(statuses.ends_with(&["suspect".to_owned(), "dead".to_owned()]), "n{index}: {statuses:?}");
    }
    let agreed = poll("the others to know that they agree", TIMEOUT, async || {
        let view = gossip_view(cluster, leader).await;
        let counted = view.as_ref().ok().and_then(|view| view.nodes.iter().find(|node| node.status == Dead));
        match counted.map(|node| (node.dead_by, node.alive_by)) {
            Some((2, 0)) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    agreed.await?;
    let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[leader].ops_url()).await?;
    let dead = metrics.value("holdfast_gossip_nodes", &[("status", "dead")]).context("it is counted")?;
    ensure!(dead == 1.0, "{dead} are dead");

    cluster.node_mut(gone).start()?;
    for index in 0..3 {
        wait_gossip_status(cluster, index, &all).await?;
    }
    let table = Shell::at(&cluster.endpoints()[..1])?.text(&["cluster", "gossip"])?;
    ensure!(table.lines().filter(|line| line.contains(" alive ")).count() == 3, "{table}");
    Ok(())
}
