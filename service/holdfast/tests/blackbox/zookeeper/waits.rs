//! A wait that the node causes costs a client neither its session nor an event.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::{AccessMode, Cluster};
use holdfast_zookeeper_wire::{Client, Code, ConnectRequest, Op, Request, flags};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::access::{connect_tls, start_secured};
use super::{TIMEOUT, connect, expect_logged, start};
use crate::access::routes::Api;

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_session_outlives_its_timeout_while_its_writes_wait_for_the_quota() -> Result<()> {
    let cluster = start_secured(1, AccessMode::Enforced, &[]).await?;
    cluster.bind("cn:app", "user", Some("zookeeper")).await?;
    let quota = json!({ "account": "cn:app", "write_bytes_per_second": 100_000 });
    Api::admin(&cluster, 0)?.put("/v1/access/quotas/slow", &quota).await?.expect(200)?;
    let mut client = connect_tls(&cluster, 0, Some("app"), ConnectRequest::new(4_000)).await?;
    client.run(Request::create("/lock", "", flags::EPHEMERAL)).await?;

    // The first writes use up the burst. The client never pings.
    while cluster.metric(0, "holdfast_quota_wait_seconds_total").await? < 5.0 {
        let response = timeout(TIMEOUT, client.call(Request::set("/lock", vec![0; 700_000]))).await??;
        ensure!(response.error == Code::OK);
    }
    ensure!(client.heartbeats >= 2, "a real client would have given up its connection");
    ensure!(cluster.metric(0, "holdfast_quota_waits_total").await? >= 1.0);
    expect_logged(&cluster, 0, &["writes wait for their account's quota", "cn:app"]).await
}

#[tokio::test]
async fn an_account_over_its_quota_still_releases_its_lock() -> Result<()> {
    let cluster = start_secured(1, AccessMode::Enforced, &[]).await?;
    cluster.bind("cn:app", "user", Some("zookeeper")).await?;
    let mut client = connect_tls(&cluster, 0, Some("app"), ConnectRequest::new(40_000)).await?;
    let quota = json!({ "account": "cn:app", "write_bytes_per_second": 1 });
    Api::admin(&cluster, 0)?.put("/v1/access/quotas/slow", &quota).await?.expect(200)?;
    // This uses up the rate for minutes, and the share of locks in it too.
    client.run(Request::create("/lock", vec![0; 200], flags::EPHEMERAL)).await?;
    timeout(TIMEOUT, client.run(Request::new(Op::Delete, "/lock"))).await??;
    ensure!(client.call(Request::new(Op::Exists, "/lock")).await?.error == Code::NO_NODE);
    Ok(())
}

#[tokio::test]
async fn an_event_does_not_wait_for_a_ping() -> Result<()> {
    let (_cluster, servers) = start(1).await?;
    let mut writer = connect(servers[0]).await?;
    let mut watcher = Client::connect(servers[0], ConnectRequest::new(7_500)).await?;
    watcher.run(Request::watching(Op::Exists, "/")).await?;
    // The last renewal, which follows the request by a second, is then older than a third of the timeout.
    sleep(Duration::from_secs(4)).await;
    writer.run(Request::set("/", "")).await?;
    ensure!(timeout(TIMEOUT, watcher.event()).await??.path == "/");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn a_large_request_that_replicates_slowly_keeps_its_leader() -> Result<()> {
    let (cluster, relays) = Cluster::start_relayed(3, 3, &super::largest_requests()).await?;
    let leader = cluster.wait_leader().await?;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    let term = cluster.status(leader).await?.term;
    let servers = cluster.wait_zookeeper().await?;
    // The first is slow on its way to the followers, and the second on its way to the leader.
    for (path, node, receivers) in
        [("/slow-append", leader, &followers[..]), ("/slow-upload", followers[0], &[leader])]
    {
        let mut client = connect(servers[node]).await?;
        let holds: Vec<_> = receivers.iter().map(|to| relays.peers[*to].hold(path, usize::MAX)).collect();
        client.send(&[Request::create(path, vec![7; 15 << 20], 0)]).await?;
        holds[0].wait_held(TIMEOUT).await?;
        // That is 25 Mbit/s.
        sleep(Duration::from_secs(5)).await;
        drop(holds);
        ensure!(timeout(TIMEOUT, client.receive()).await??.error == Code::OK);
    }
    ensure!(cluster.status(leader).await?.term == term, "the leader was replaced");
    for node in followers {
        ensure!(!std::fs::read_to_string(cluster.nodes()[node].log())?.contains("trying to replace"));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn an_entry_that_takes_long_to_reach_a_follower_is_not_sent_again() -> Result<()> {
    let (cluster, relays) = Cluster::start_relayed(3, 3, &super::largest_requests()).await?;
    let leader = cluster.wait_leader().await?;
    let follower = (leader + 1) % 3;
    let servers = cluster.wait_zookeeper().await?;
    let hold = relays.peers[follower].hold("/slow-link", usize::MAX);
    connect(servers[leader]).await?.run(Request::create("/slow-link", vec![7; 1_000_000], 0)).await?;
    hold.wait_held(TIMEOUT).await?;
    // That is 1 Mbit/s.
    sleep(Duration::from_secs(8)).await;
    drop(hold);
    let applied = cluster.metric(leader, "holdfast_raft_applied_index").await?;
    cluster.wait_metric_above(follower, "holdfast_raft_applied_index", applied - 1.0, TIMEOUT).await?;
    let log = std::fs::read_to_string(cluster.nodes()[leader].log())?;
    ensure!(!log.contains("lost connection to peer"), "{log}");
    Ok(())
}
