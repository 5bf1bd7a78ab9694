//! A power cut exposes a node that acknowledges a write before its fsync. This also shows that the simulated power cut
//! really drops unsynced data.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Binary, Cluster, LoopDisk, NodeOptions};
use reqwest::StatusCode;

const DISK_BYTES: u64 = 192 << 20;
/// Attempts. On a busy machine a cut may come after the fsync, which the seeded bug delays by half a second.
const CUTS: usize = 5;
/// Longer than that delay, because the fsync of an earlier entry would persist the next one too.
const QUIET: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_detects_an_acknowledgement_before_the_fsync() -> Result<()> {
    if !LoopDisk::is_possible() {
        return Ok(());
    }
    let env = vec![("HOLDFAST_SEEDED_BUG".to_owned(), "answer-before-fsync".to_owned())];
    let options = NodeOptions { args: vec![], env };
    let mut cluster = Cluster::start_on_disks(&Binary::locate_seeded()?, 3, &options, DISK_BYTES).await?;
    for number in 0..CUTS {
        let lost = loses_a_write(&mut cluster, number).await;
        if lost.map_err(|error| cluster.explain(error))? {
            return Ok(());
        }
    }
    bail!("{CUTS} power cuts lost no write that was acknowledged before its fsync")
}

/// Cuts the power of all nodes right after a write was acknowledged, and returns whether the write is lost.
async fn loses_a_write(cluster: &mut Cluster, number: usize) -> Result<bool> {
    let leader = cluster.wait_leader().await?;
    let url = format!("{}/v1/namespaces/default/config/early-{number}", cluster.nodes()[leader].api_url());
    tokio::time::sleep(QUIET).await;
    let written = send(cluster.http().put(&url).header("Content-Type", "text/plain").body("x")).await?;
    ensure!(written.status.is_success(), "a write returned {}: {}", written.status, written.text());
    cluster.cut_power(&[0, 1, 2])?;
    cluster.wait_serving().await?;
    let read = send(cluster.http().get(&url)).await?;
    ensure!(
        read.status.is_success() || read.status == StatusCode::NOT_FOUND,
        "a read returned {}: {}",
        read.status,
        read.text()
    );
    Ok(read.status == StatusCode::NOT_FOUND)
}
