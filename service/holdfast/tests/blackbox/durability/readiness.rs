//! The probes of a node that starts, waits for a cluster, loses its quorum, stops, or was paused.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::query::ReadQuery;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, poll};
use reqwest::StatusCode;

use crate::durability::load::NAMESPACE;

/// Timeout for a probe to change its result; a lost quorum is detected much earlier.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of a write through one given node.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// The responses of `/livez` and `/readyz`.
#[derive(Debug)]
struct ProbeResults {
    live: StatusCode,
    ready: StatusCode,
    reasons: String,
}

async fn probe(cluster: &Cluster, index: usize) -> Result<ProbeResults> {
    let url = cluster.nodes()[index].ops_url();
    let live = cluster.http().get(format!("{url}/livez")).send().await?.status();
    let response = cluster.http().get(format!("{url}/readyz")).send().await?;
    let ready = response.status();
    let reasons = response.text().await?;
    Ok(ProbeResults { live, ready, reasons })
}

/// Waits until `/readyz` returns `wanted`, and returns its body. `/livez` must return 200 throughout.
async fn wait_ready(cluster: &Cluster, index: usize, wanted: StatusCode) -> Result<String> {
    let what = format!("/readyz of node {index} to return {wanted}");
    poll(&what, PROBE_TIMEOUT, async || match probe(cluster, index).await {
        Ok(probes) if probes.live != StatusCode::OK => Polled::Ready(Err(probes)),
        Ok(probes) if probes.ready == wanted => Polled::Ready(Ok(probes.reasons)),
        Ok(probes) => Polled::NotYet(format!("{probes:?}")),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    })
    .await?
    .map_err(|probes| anyhow::anyhow!("the node is not live: {probes:?}"))
}

async fn wait_all_ready(cluster: &Cluster) -> Result<()> {
    for index in 0..cluster.nodes().len() {
        wait_ready(cluster, index, StatusCode::OK).await?;
    }
    Ok(())
}

/// Writes through one node and reads it back there.
async fn serves(cluster: &Cluster, index: usize, value: &str) -> Result<()> {
    let client = Client::builder([cluster.nodes()[index].api_url()]).deadline(WRITE_TIMEOUT).build()?;
    let options = WriteOptions::default();
    client.put_config(NAMESPACE, "probe", value.to_owned(), "text/plain", &options).await?;
    let read = client.get_config(NAMESPACE, "probe", &ReadQuery::default()).await?;
    ensure!(read.value.bytes == value.as_bytes(), "{value} reads as {read:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_belongs_to_no_cluster_is_live_and_not_ready() -> Result<()> {
    let cluster = Cluster::launch(1, &NodeOptions::default()).await?;
    let reasons = wait_ready(&cluster, 0, StatusCode::SERVICE_UNAVAILABLE).await?;
    ensure!(reasons.contains("not joined a cluster"), "{reasons}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_still_opens_its_data_is_live_and_not_ready() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let result = open_slowly(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn open_slowly(cluster: &mut Cluster) -> Result<()> {
    cluster.node_mut(0).stop().await?;
    let identity = cluster.nodes()[0].data_dir().join("identity");
    let bytes = std::fs::read(&identity)?;
    // A read of a FIFO blocks until there is a writer, which simulates an arbitrarily slow disk.
    std::fs::remove_file(&identity)?;
    ensure!(Command::new("mkfifo").arg(&identity).status()?.success(), "mkfifo failed");
    cluster.node_mut(0).start()?;
    let reasons = wait_ready(cluster, 0, StatusCode::SERVICE_UNAVAILABLE).await?;
    ensure!(reasons.contains("starting"), "{reasons}");
    // On a detached thread, because the write blocks forever if the node has exited.
    drop(std::thread::spawn(move || std::fs::write(identity, bytes)));
    wait_ready(cluster, 0, StatusCode::OK).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readiness_follows_the_quorum_and_liveness_does_not() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = lose_quorum(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn lose_quorum(cluster: &mut Cluster) -> Result<()> {
    wait_all_ready(cluster).await?;
    let leader = cluster.wait_leader().await?;
    let second = (leader + 1) % 3;
    let third = (leader + 2) % 3;

    for paused in [second, third] {
        cluster.node_mut(paused).pause()?;
    }
    wait_ready(cluster, leader, StatusCode::SERVICE_UNAVAILABLE).await.context("a leader on its own")?;
    for paused in [second, third] {
        cluster.node_mut(paused).resume()?;
    }
    wait_all_ready(cluster).await.context("after the followers' pause")?;
    for node in [second, third, leader] {
        serves(cluster, node, &format!("after the followers' pause {node}")).await?;
    }

    let leader = cluster.wait_leader().await?;
    let second = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    cluster.node_mut(leader).pause()?;
    cluster.node_mut(second).kill()?;
    wait_ready(cluster, third, StatusCode::SERVICE_UNAVAILABLE).await.context("a follower on its own")?;
    cluster.node_mut(leader).resume()?;
    wait_ready(cluster, third, StatusCode::OK).await.context("with the resumed leader")?;
    wait_ready(cluster, leader, StatusCode::OK).await.context("the resumed leader")?;
    serves(cluster, leader, "after the leader's pause").await?;
    cluster.node_mut(second).start()?;
    wait_all_ready(cluster).await.context("with all nodes")?;
    serves(cluster, second, "with all nodes").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_leader_is_replaced_and_serves_again_when_it_is_resumed() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = pause_leader(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn pause_leader(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let term = cluster.status(leader).await?.term;
    cluster.node_mut(leader).pause()?;
    let other = (leader + 1) % 3;
    serves(cluster, other, "while the leader is paused").await?;
    ensure!(term < cluster.status(other).await?.term, "no new leader was elected");
    cluster.node_mut(leader).resume()?;
    // The first read after the pause must not return a stale value.
    let client = Client::builder([cluster.nodes()[leader].api_url()]).deadline(WRITE_TIMEOUT).build()?;
    let read = client.get_config(NAMESPACE, "probe", &ReadQuery::default()).await?;
    ensure!(read.value.bytes == "while the leader is paused".as_bytes(), "{read:?}");
    wait_ready(cluster, leader, StatusCode::OK).await?;
    serves(cluster, leader, "after the pause").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_of_all_nodes_that_outlasts_the_lease_causes_no_election() -> Result<()> {
    // Long timeouts leave a second between the end of the leader's lease and the first campaign.
    let args = ["--raft-election-ms-min=2000", "--raft-election-ms-max=2100"].map(String::from).into();
    let options = NodeOptions { args, env: Vec::new() };
    let mut cluster = Cluster::start_with(3, &options).await?;
    let leader = cluster.wait_leader().await?;
    let term = cluster.status(leader).await?.term;
    (0..3).try_for_each(|node| cluster.node_mut(node).pause())?;
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    (0..3).try_for_each(|node| cluster.node_mut(node).resume())?;
    serves(&cluster, leader, "after the stall").await?;
    ensure!(cluster.status(leader).await?.term == term, "there was an election");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draining_node_is_live_and_not_ready_until_it_exits() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = drain(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn drain(cluster: &mut Cluster) -> Result<()> {
    wait_all_ready(cluster).await?;
    let leader = cluster.wait_leader().await?;
    cluster.node_mut(leader).terminate()?;
    let reasons = wait_ready(cluster, leader, StatusCode::SERVICE_UNAVAILABLE).await?;
    ensure!(reasons.contains("shutting down"), "{reasons}");
    // The node still accepts requests while it drains. That lasts only two seconds, so test it first.
    serves(cluster, leader, "while it stops").await?;
    for other in (0..3).filter(|index| *index != leader) {
        wait_ready(cluster, other, StatusCode::OK).await?;
    }
    match cluster.node_mut(leader).wait_exit(Duration::from_secs(25)).await?.code() {
        Some(0) => Ok(()),
        code => bail!("ended with {code:?}"),
    }
}
