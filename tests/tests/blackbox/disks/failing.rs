//! A disk on which nothing can be written any more: the node ends at the first sync that fails, says so, and tries nothing
//! again.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Binary, Cluster, LoopDisk, NodeOptions, Polled, poll};

const DISK_BYTES: u64 = 192 << 20;
/// How long a node may take from the first write that fails to its end.
const END_TIMEOUT: Duration = Duration::from_secs(30);
/// The exit code that tells a failed disk from everything else.
const STORAGE_FAILED: i32 = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_disk_fails_exits_with_storage_failed_and_the_others_continue() -> Result<()> {
    if !LoopDisk::is_possible() {
        return Ok(());
    }
    let mut cluster =
        Cluster::start_on_disks(&Binary::locate()?, 3, &NodeOptions::default(), DISK_BYTES).await?;
    for leads in [true, false] {
        let failed = fail_disk(&mut cluster, leads).await;
        failed.map_err(|error| cluster.explain(error))?;
    }
    Ok(())
}

/// Takes the disk of the leader or of another node away, and gives it back once the node has ended.
async fn fail_disk(cluster: &mut Cluster, leads: bool) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let count = cluster.nodes().len();
    let (failing, asked) =
        if leads { (leader, (leader + 1) % count) } else { ((leader + 1) % count, leader) };
    write(cluster, asked, "before").await?;
    let revision = cluster.status(leader).await?.revision.context("a leader has a revision")?;
    // ext4 may report a sync as done that its shutdown cut short. That is a disk that lies, and this one is only to fail: so no
    // sync is under way. A node applies only what it has synced.
    let url = format!("{}/v1/namespaces/default/config/before", cluster.nodes()[failing].api_url());
    let applied =
        send(cluster.http().get(format!("{url}?consistency=stale&min_revision={revision}"))).await?;
    ensure!(applied.status.is_success(), "the node has not applied the write: {}", applied.text());
    cluster.nodes()[failing].disk()?.cut_power()?;
    // The write goes to every node; a majority has it without this one.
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
