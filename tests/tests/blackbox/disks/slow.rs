//! A leader whose disk has become slow transfers leadership by itself, once.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Polled, cpu, poll};
use serde_json::json;
use tokio::task::JoinSet;

/// Election timeouts with which a node whose syncs take 400 ms can win. A disk counts as slow at half the minimum.
const TIMING: [&str; 4] = ["--raft-election-ms-min", "600", "--raft-election-ms-max", "1200"];
/// A leader stays for at least 10 s, and detection needs five in which the disk that all nodes share is not slow
/// itself.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(90);
/// Long enough for another transfer, if leadership were flapping.
const QUIET: Duration = Duration::from_secs(3);
/// Pause between two writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_slow_disk_transfers_leadership() -> Result<()> {
    let _cpu = cpu::half().await;
    let options = NodeOptions { args: TIMING.map(str::to_owned).to_vec(), env: vec![] };
    let mut cluster = Cluster::start_binary(&Binary::locate_seeded()?, 3, &options).await?;
    let result = transfer_from_slow_leader(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn transfer_from_slow_leader(cluster: &mut Cluster) -> Result<()> {
    let slow = (cluster.wait_leader().await? + 1) % 3;
    let node = cluster.node_mut(slow);
    node.set_env("HOLDFAST_SEEDED_BUG", "slow-disk");
    node.restart()?;
    cluster.wait_serving().await?;
    make_lead(cluster, slow).await?;

    // Only writes reveal the latency of a disk.
    let mut writers = JoinSet::new();
    let (http, url) = (cluster.http().clone(), cluster.nodes()[slow].api_url());
    writers.spawn(async move {
        loop {
            let put = http.put(format!("{url}/v1/namespaces/default/config/busy"));
            // The response does not matter; the writes only exercise the disk.
            let _ = send(put.header("Content-Type", "text/plain").body("x")).await;
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
    });
    let begun = Instant::now();
    let successor = poll("another node to lead", TRANSFER_TIMEOUT, async || match cluster.leader().await {
        Ok(Some(leader)) if leader != slow => Polled::Ready(leader),
        other => Polled::NotYet(format!("{other:?}")),
    });
    let successor = successor.await?;
    let took = begun.elapsed();
    let log = std::fs::read_to_string(cluster.nodes()[slow].log())?;
    ensure!(log.contains("leader's disk is slow"), "after {took:?} it was for another reason");
    tokio::time::sleep(QUIET).await;
    ensure!(cluster.leader().await? == Some(successor), "the leadership moved again");
    Ok(())
}

async fn make_lead(cluster: &Cluster, node: usize) -> Result<()> {
    let id = cluster.status(node).await?.this.id;
    poll("the node to lead", TRANSFER_TIMEOUT, async || {
        let step = async {
            let leader = cluster.leader().await?.context("no leader")?;
            if leader == node {
                return Ok(true);
            }
            let url = format!("{}/v1/cluster/transfer-leader", cluster.nodes()[leader].api_url());
            send(cluster.http().post(url).json(&json!({ "to": id }))).await?;
            anyhow::Ok(false)
        };
        match step.await {
            Ok(true) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await
}
