//! A disk that fails all writes: the node exits at the first failed sync, logs the reason, and does not retry.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Polled, poll};

const DISK_BYTES: u64 = 192 << 20;
/// Timeout from the first failed write to the node's exit.
const END_TIMEOUT: Duration = Duration::from_secs(30);
/// The exit code that is reserved for a failed disk.
const STORAGE_FAILED: i32 = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn a_node_whose_disk_fails_exits_with_storage_failed_and_the_others_continue() -> Result<()> {
    let mut cluster =
        Cluster::start_on_disks(&Binary::locate()?, 3, &NodeOptions::default(), DISK_BYTES).await?;
    for leads in [true, false] {
        let failed = fail_disk(&mut cluster, leads).await;
        failed.map_err(|error| cluster.explain(error))?;
    }
    Ok(())
}

/// Fails the disk of the leader or of a follower, and restores it once the node has exited.
async fn fail_disk(cluster: &mut Cluster, leads: bool) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let count = cluster.nodes().len();
    let (failing, asked) =
        if leads { (leader, (leader + 1) % count) } else { ((leader + 1) % count, leader) };
    write(cluster, asked, "before").await?;
    let revision = cluster.status(leader).await?.revision.context("a leader has a revision")?;
    // ext4 may report success for a sync that its shutdown interrupted. That would simulate a lying disk and not a
    // failing one, so wait until no sync is in flight. A node applies only entries that it has synced.
    let url = format!("{}/v1/namespaces/default/config/before", cluster.nodes()[failing].api_url());
    let applied =
        send(cluster.http().get(format!("{url}?consistency=stale&min_revision={revision}"))).await?;
    ensure!(applied.status.is_success(), "the node has not applied the write: {}", applied.text());
    cluster.nodes()[failing].disk()?.cut_power()?;
    // The write is sent to every node, and a quorum commits it without this one.
    write(cluster, asked, "after").await?;
    let ended = cluster.node_mut(failing).wait_exit(END_TIMEOUT).await?;
    ensure!(ended.code() == Some(STORAGE_FAILED), "the node ended with {ended}");
    let exit_line = "\"ending\":\"storage-failed\"";
    ensure!(cluster.nodes()[failing].log_tail().contains(exit_line), "the node did not log its exit reason");

    cluster.nodes()[failing].disk()?.restore_power()?;
    cluster.node_mut(failing).start()?;
    cluster.wait_serving().await?;
    for key in ["before", "after"] {
        let url = format!("{}/v1/namespaces/default/config/{key}", cluster.nodes()[failing].api_url());
        let read = send(cluster.http().get(url)).await?;
        ensure!(read.status.is_success(), "{key} reads as {}: {}", read.status, read.text());
    }
    Ok(())
}

async fn write(cluster: &Cluster, node: usize, key: &str) -> Result<()> {
    let url = format!("{}/v1/namespaces/default/config/{key}", cluster.nodes()[node].api_url());
    poll("a write to be acknowledged", END_TIMEOUT, async || {
        match send(cluster.http().put(&url).header("Content-Type", "text/plain").body("x")).await {
            Ok(response) if response.status.is_success() => Polled::Ready(()),
            Ok(response) => Polled::NotYet(format!("{}: {}", response.status, response.text())),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        }
    })
    .await
}
