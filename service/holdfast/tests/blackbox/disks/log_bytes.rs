//! The Raft log stays within its limit in bytes whatever the other members do, and its disk space is freed.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Polled, poll};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

const MIB: usize = 1 << 20;
/// Twelve times `--raft-snapshot-bytes`, and the entries in flight.
const LOG_BYTES_MAX: f64 = (14 * MIB) as f64;
/// The entries, and up to 16 MiB of purged ones in each of the write-ahead log and the table files.
const DISK_BYTES_MAX: u64 = 40 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);
const LOG_BYTES: &str = "holdfast_disk_log_bytes";
const APPLIED: &str = "holdfast_raft_applied_index";
const LAST: &str = "holdfast_raft_last_log_index";
const PURGED: &str = "holdfast_raft_purged_index";
const INSTALLED: &str = "holdfast_raft_snapshots_installed";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of durability::catch_up::a_follower_behind_the_retained_log: make soak"]
async fn the_log_is_bounded_beside_a_dead_a_joining_and_a_slow_member() -> Result<()> {
    let args = "--raft-snapshot-bytes 1048576 --snapshot-mb-per-s 2 --found-history-bytes 1048576";
    let options = NodeOptions { args: args.split(' ').map(str::to_owned).collect(), env: Vec::new() };
    let mut cluster = Cluster::start_binary(&Binary::locate_seeded()?, 3, &options).await?;
    let result = run(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn run(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let follower = (leader + 1) % 3;
    let laggard = (leader + 2) % 3;
    let client = Client::new([cluster.nodes()[leader].api_url()])?;
    // A snapshot of these values takes a second to send. The others are compressed in the state, but not in the log.
    for number in 0..2 {
        let mut value = vec![0; MIB];
        StdRng::seed_from_u64(number).fill_bytes(&mut value);
        put(&client, &format!("random-{number}"), value).await?;
    }

    cluster.node_mut(laggard).kill()?;
    for _ in 0..56 {
        write(cluster, &client, MIB, &[leader, follower]).await?;
    }
    for node in [leader, follower] {
        wait_freed(cluster, node).await?;
    }
    cluster.node_mut(follower).restart()?;
    cluster.wait_node_serving(follower).await?;
    write(cluster, &client, MIB / 8, &[leader, follower]).await?;

    cluster.node_mut(laggard).set_env("HOLDFAST_SEEDED_BUG", "slow-disk");
    cluster.node_mut(laggard).start()?;
    join_under_load(cluster, &client, leader, laggard).await?;
    fall_behind(cluster, &client, leader, laggard).await
}

/// Unthrottled, the writer would exceed the log that is kept for a member before its snapshot has arrived.
async fn join_under_load(cluster: &Cluster, client: &Client, leader: usize, member: usize) -> Result<()> {
    let writing = async {
        loop {
            if let Err(error) = write(cluster, client, MIB / 8, &[leader]).await {
                break error;
            }
        }
    };
    let joining = async {
        cluster.wait_metric_above(member, INSTALLED, 0.0, TIMEOUT).await?;
        let snapshot = cluster.metric(member, "holdfast_raft_snapshot_index").await?;
        cluster.wait_metric_above(member, APPLIED, snapshot, TIMEOUT).await
    };
    tokio::select! {
        error = writing => bail!(error),
        joined = joining => joined?,
    };
    let applied = cluster.metric(leader, APPLIED).await?;
    cluster.wait_metric_above(member, APPLIED, applied - 1.0, TIMEOUT).await?;
    let installed = cluster.metric(member, INSTALLED).await?;
    ensure!(installed <= 2.0, "the member needed {installed} snapshots to catch up");
    Ok(())
}

/// A member that keeps acknowledging entries, but fewer than are written, must not block the purge.
async fn fall_behind(cluster: &mut Cluster, client: &Client, leader: usize, member: usize) -> Result<()> {
    let installed = cluster.metric(member, INSTALLED).await?;
    let nodes = [leader];
    for _ in 0..30 {
        let last = cluster.metric(member, LAST).await?;
        cluster.node_mut(member).pause()?;
        for _ in 0..6 {
            // If a snapshot transfer began just before the pause, writes are throttled until the member resumes.
            let writing = tokio::time::timeout(Duration::from_secs(1), write(cluster, client, MIB, &nodes));
            let Ok(written) = writing.await else { break };
            written?;
        }
        cluster.node_mut(member).resume()?;
        cluster.wait_metric_above(member, LAST, last, TIMEOUT).await?;
        let is_overtaken = cluster.metric(member, LAST).await? < cluster.metric(leader, PURGED).await?;
        if is_overtaken || installed < cluster.metric(member, INSTALLED).await? {
            return cluster.wait_metric_above(member, INSTALLED, installed, TIMEOUT).await.map(drop);
        }
    }
    bail!("the leader never purged entries that the slow member lacks")
}

async fn put(client: &Client, key: &str, value: Vec<u8>) -> Result<()> {
    client.put_config("default", key, value, "application/octet-stream", &WriteOptions::default()).await?;
    Ok(())
}

/// Writes one value, and checks the size of the log on `nodes`.
async fn write(cluster: &Cluster, client: &Client, value_bytes: usize, nodes: &[usize]) -> Result<()> {
    put(client, "large", vec![b'x'; value_bytes]).await?;
    for node in nodes {
        let bytes = cluster.metric(*node, LOG_BYTES).await?;
        ensure!(bytes <= LOG_BYTES_MAX, "node {node} has {bytes} bytes of log");
    }
    Ok(())
}

async fn wait_freed(cluster: &Cluster, node: usize) -> Result<()> {
    let files =
        |dir: &str| std::fs::read_dir(cluster.nodes()[node].data_dir().join(dir)).into_iter().flatten();
    poll("purged entries and old snapshots to leave the disk", TIMEOUT, async || {
        let bytes: u64 = files("log").filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum();
        let snapshots = files("snapshots").count();
        if bytes <= DISK_BYTES_MAX && snapshots == 1 {
            Polled::Ready(())
        } else {
            Polled::NotYet(format!("node {node} has {bytes} bytes of log files and {snapshots} snapshots"))
        }
    })
    .await
}
