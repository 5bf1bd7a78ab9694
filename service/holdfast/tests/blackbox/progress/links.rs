//! Links that carry heartbeats, but no entries.

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Cluster, NodeOptions, Shell};

use super::{expect_end, open_watch, wait_health, wait_logged, wait_readyz, wait_write, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_follower_without_entries_is_not_ready_and_a_leader_without_commits_is_replaced() -> Result<()> {
    let (cluster, relays) = Cluster::start_relayed(3, 3, &NodeOptions::default().with_workers()).await?;
    let result = async {
        let leader = cluster.wait_leader().await?;
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        wait_write(&cluster, followers[0]).await?;
        let watch = open_watch(&cluster, followers[0]).await?;
        let hold = relays.peers[followers[0]].hold("first-entry", usize::MAX);
        ensure!(write(&cluster, leader, "first-entry").await == 201);
        wait_readyz(&cluster, followers[0], "but not the committed entries").await?;
        expect_end(watch).await?;
        let shell = Shell::at(&[cluster.nodes()[followers[0]].api_url()])?;
        wait_health(&shell, "degraded", followers[0], "but not the committed entries").await?;
        drop(hold);
        wait_readyz(&cluster, followers[0], "ok").await?;
        ensure!(cluster.wait_leader().await? == leader, "one follower caused an election");

        let _holds = followers.map(|node| relays.peers[node].hold("second-entry", usize::MAX));
        ensure!(write(&cluster, leader, "second-entry").await == 0);
        wait_write(&cluster, followers[0]).await?;
        ensure!(cluster.wait_leader().await? != leader);
        wait_logged(&cluster, leader, "commit").await
    };
    result.await.map_err(|error| cluster.explain(error))
}
