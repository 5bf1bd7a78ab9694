//! A change of the key and an erasure rewrite the whole state, also on a volume that has no room for a second copy.

use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::config::EraseRequest;
use holdfast_tests::harness::{Binary, Cluster, FileSystem, Polled, Shell, poll, soak};

use super::shapes::{Shape, Units};
use super::volumes::{Volume, with_args};
use crate::encryption::{KeyFile, files_with, fingerprint, random_text};

const TIMEOUT: Duration = Duration::from_secs(90);
const ROTATION_TIMEOUT: Duration = Duration::from_secs(300);
/// The default for these disks.
const RESERVE_BYTES: u64 = 32 << 20;

async fn put(cluster: &Cluster, key: &str, value: String) -> Result<()> {
    let url = format!("{}/v1/namespaces/default/config/{key}", cluster.nodes()[0].api_url());
    cluster.http().put(url).body(value).send().await?.error_for_status()?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn the_key_rotates_under_writes_on_a_volume_that_is_70_percent_full() -> Result<()> {
    for file_system in soak::amount(vec![FileSystem::Xfs], FileSystem::ALL.to_vec()) {
        let keys = KeyFile::with(&[1])?;
        let options = with_args(&format!("--disk-reserve-bytes {RESERVE_BYTES} {}", keys.flag()));
        let disk = file_system.of(soak::amount(400, 640) << 20);
        let cluster = Cluster::start_on_disks(&Binary::locate()?, soak::amount(1, 3), &options, disk).await?;
        let rotated = fill_and_rotate(&cluster, &keys).await.map_err(|error| cluster.explain(error))?;
        // Not through `println!`, which the test runner captures.
        writeln!(std::io::stdout(), "{file_system:?}: {rotated}")?;
    }
    Ok(())
}

async fn fill_and_rotate(cluster: &Cluster, keys: &KeyFile) -> Result<String> {
    let volume = rustix::fs::statvfs(cluster.nodes()[0].data_dir())?;
    let units = Units { shape: Shape::LargeValues, cluster, node: 0 };
    // The values and the file system's own blocks take that much. The log and the reserve come on top.
    let free = cluster.nodes()[0].disk()?.free_bytes()? + RESERVE_BYTES;
    let count = (free - volume.f_blocks * volume.f_frsize / 10 * 3) / (900 << 10) + 1;
    for number in 0..count {
        poll("room for a value", TIMEOUT, async || match units.write(number).await {
            Ok(()) => Polled::Ready(()),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        })
        .await?;
    }

    // Every write must succeed at its first attempt.
    let written = AtomicU64::new(0);
    let keep_writing = async || -> Result<()> {
        loop {
            let number = written.fetch_add(1, Ordering::Relaxed);
            put(cluster, &format!("live/{}", number % 100), random_text(100)).await?;
        }
    };
    let began = Instant::now();
    keys.write(&[2, 1])?;
    let client = Client::new(cluster.endpoints())?;
    let rotating =
        poll("the end of the rotation", ROTATION_TIMEOUT, async || match client.cluster_encryption().await {
            Ok(view) if view.value.complete && view.value.keys_in_use == [fingerprint(2)] => {
                Polled::Ready(())
            }
            other => Polled::NotYet(format!("{other:?}")),
        });
    tokio::select! {
        rotated = rotating => rotated?,
        result = keep_writing() => bail!("a write has failed: {result:?}"),
    }
    let took = began.elapsed();
    for node in 0..cluster.nodes().len() {
        for number in 0..count {
            Units { node, ..units }.check(number).await?;
        }
    }
    Ok(format!(
        "the key of {count} values of 900 KiB changed in {took:.0?}, beside {} writes",
        written.into_inner()
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn an_erasure_stays_pending_while_its_compaction_fails() -> Result<()> {
    for volume in Volume::in_turn().filter(|volume| !volume.is_encrypted).take(soak::amount(1, 2)) {
        volume
            .run(1, 256 << 20, &with_args("--disk-reserve-bytes 1048576").with_etcd(), erase_without_room)
            .await?;
    }
    Ok(())
}

async fn erase_without_room(cluster: &mut Cluster) -> Result<()> {
    let client = Client::new(cluster.endpoints())?;
    let secret = random_text(40);
    cluster.wait_etcd().await?;
    put(cluster, "password", secret.clone()).await?;
    for number in 0..14 {
        Units { shape: Shape::LargeValues, cluster, node: 0 }.write(number).await?;
    }
    client.put_config("default", "password", "changed", "text/plain", &WriteOptions::default()).await?;
    cluster.node_mut(0).stop().await?;
    cluster.node_mut(0).start()?;
    cluster.wait_serving().await?;

    // Small entries and flushes still fit.
    let dir = cluster.nodes()[0].data_dir();
    cluster.nodes()[0].keep_files()?;
    cluster.nodes()[0].disk()?.fill("filler", 2 << 20)?;

    ensure!(client.erase("default", &EraseRequest::key("password")).await?.value.erased == 1);
    cluster.wait_metric_above(0, "holdfast_disk_failed_compactions", 0.0, TIMEOUT).await?;
    let log = || std::fs::read_to_string(cluster.nodes()[0].log());
    poll("the erasure to report its failure", TIMEOUT, async || match log() {
        Ok(log) if log.contains("erased values are still in this node's files") => Polled::Ready(()),
        other => Polled::NotYet(format!("{:?}", other.map(|log| log.len()))),
    })
    .await?;
    ensure!(cluster.metric(0, "holdfast_erase_pending").await? == 1.0);
    ensure!(!log()?.contains("removed erased values"));
    ensure!(!files_with(&dir.join("state"), &secret)?.is_empty());
    let health = String::from_utf8(Shell::at(&cluster.endpoints())?.run(&["cluster", "health"])?.stdout)?;
    ensure!(health.contains("still has erased values in its files"), "{health}");
    let url = format!("http://{}/v3/maintenance/defragment", cluster.nodes()[0].etcd_address());
    let defragmented = cluster.http().post(url).body("{}").send().await?.text().await?;
    ensure!(defragmented.contains("still in this member's files"), "{defragmented}");

    std::fs::remove_dir_all(dir.join("kept"))?;
    cluster.nodes()[0].disk()?.remove_file("filler")?;
    poll("the erasure to end", TIMEOUT, async || match cluster.metric(0, "holdfast_erase_pending").await {
        Ok(0.0) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await?;
    ensure!(files_with(dir, &secret)?.is_empty());
    Ok(())
}
