//! Disks that are filled completely, by the nodes themselves and by another process.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::ErrorCode;
use holdfast_api::claims::{ClaimRequest, ClaimView};
use holdfast_api::client::{Client, ClientError, WriteOptions};
use holdfast_api::locks::ForceReleaseRequest;
use holdfast_api::query::{Consistency, HistoryQuery, ReadQuery};
use holdfast_api::sessions::SessionRequest;
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, Shell, poll, soak};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::volumes::{Volume, with_args};

const NAMESPACE: &str = "default";
const DISK_BYTES: u64 = 512 << 20;
/// The default reserve for a disk of this size.
const RESERVE: &str = "33554432";
/// The minimum space, reserve included, that a node keeps after another process has filled its disk.
const OWN_BYTES_MIN: u64 = 16 << 20;
/// The space that the other process leaves on each disk for the nodes to fill.
const LEFT_BYTES: u64 = 120 << 20;
/// The size of each incompressible value.
const VALUE_BYTES: usize = 256 << 10;
/// Fewer acknowledged values would not have filled anything.
const VALUES_MIN: usize = 50;
/// The disks count as full after this long without an acknowledged write. Full leaders transfer leadership meanwhile.
const FULL_AFTER: Duration = Duration::from_secs(3);
/// Timeout for steps that take seconds.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than the test.
const SESSION_TTL_MS: u64 = 3_600_000;
const SESSION: &str = "worker";
const TYPE: &str = "application/octet-stream";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of disks::refill::volumes_full_of_keys, and the other tests of disks::full: make soak"]
async fn full_disks_lose_nothing_and_accept_writes_once_space_is_freed() -> Result<()> {
    // Deleted keys are compacted at once.
    let args = ["--disk-reserve-bytes", RESERVE, "--compaction-period-ms", "100", "--found-history-ms", "1"];
    let options = NodeOptions { args: args.map(str::to_owned).to_vec(), env: vec![] };
    for volume in Volume::each() {
        volume.run(3, DISK_BYTES, &options, fill_and_recover).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn flushes_and_compactions_of_a_burst_never_take_the_last_space() -> Result<()> {
    let options =
        NodeOptions { args: ["--disk-reserve-bytes", RESERVE].map(str::to_owned).to_vec(), env: vec![] };
    let sizes = soak::amount(vec![400], (280..480).step_by(20).collect());
    for (free_mib, volume) in sizes.into_iter().zip(Volume::in_turn()) {
        volume
            .run(1, 2 * DISK_BYTES, &options, async |cluster| fill_in_a_burst(cluster, free_mib).await)
            .await?;
    }
    Ok(())
}

async fn fill_in_a_burst(cluster: &Cluster, free_mib: u64) -> Result<()> {
    let large: bytes::Bytes = (0..4).flat_map(value).collect();
    let client = Client::new(cluster.endpoints())?;
    let disk = cluster.nodes()[0].disk()?;
    disk.take("others", disk.free_bytes()? - (free_mib << 20))?;
    let write = async |number| loop {
        let url = cluster.nodes()[0].api_url() + &holdfast_api::path::config_key(NAMESPACE, &key(number));
        let response = cluster.http().put(url).body(large.clone()).send().await?;
        match response.status().as_u16() {
            200 | 201 | 429 => {}
            507 => return Ok(()),
            other => bail!("status {other} with {free_mib} MiB: {}", response.text().await?),
        }
    };
    futures_util::future::try_join_all((0..16).map(write)).await?;
    client.get_config(NAMESPACE, &key(0), &ReadQuery::default()).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn a_used_reserve_grows_again_although_less_than_its_size_is_free() -> Result<()> {
    const WHOLE: u64 = 256 << 20;
    let options = with_args(&format!("--disk-reserve-bytes {WHOLE}"));
    let scenario = async |cluster: &mut Cluster| {
        let client = Client::new(cluster.endpoints())?;
        cluster.node_mut(0).stop().await?;
        let reserve =
            std::fs::OpenOptions::new().write(true).open(cluster.nodes()[0].data_dir().join("reserve"))?;
        reserve.set_len(WHOLE - (8 << 20))?;
        cluster.nodes()[0].disk()?.fill("filler", WHOLE / 2)?;
        cluster.node_mut(0).start()?;
        cluster.wait_serving().await?;
        cluster.wait_metric_above(0, "holdfast_disk_reserve_bytes", (WHOLE - 1) as f64, TIMEOUT).await?;
        ensure!(!is_write_rejected(&client).await?);
        Ok(())
    };
    for volume in Volume::each() {
        volume.run(1, 2 * DISK_BYTES, &options, scenario).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn a_full_member_that_lacks_few_entries_is_not_shown_as_healthy() -> Result<()> {
    let scenario = async |cluster: &mut Cluster| {
        let leader = cluster.wait_leader().await?;
        let full = &cluster.nodes()[(leader + 1) % 3];
        full.disk()?.exhaust("filler")?;
        let client = Client::new([cluster.nodes()[leader].api_url()])?;
        for number in 0..8 {
            put(&client, number).await?;
        }
        let shell = Shell::at(&[cluster.nodes()[leader].api_url()])?;
        let is_shown = |text: &str| {
            let has = |word: &str| text.lines().any(|line| line.contains(full.name()) && line.contains(word));
            has("lagging") && has("nearly full disk")
        };
        poll("the status to show it", TIMEOUT, async || match shell.text(&["cluster", "status"]) {
            Ok(text) if is_shown(&text) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        })
        .await?;
        ensure!(shell.run(&["cluster", "health"])?.status.code() == Some(1));
        Ok(())
    };
    for volume in Volume::each() {
        volume.run(3, 128 << 20, &NodeOptions::default(), scenario).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn a_node_without_a_free_block_serves_reads_and_resumes_by_itself() -> Result<()> {
    for volume in Volume::each() {
        // With a reserve of 1 MiB.
        volume.run(1, 128 << 20, &NodeOptions::default(), exhaust_and_resume).await?;
    }
    Ok(())
}

async fn exhaust_and_resume(cluster: &mut Cluster) -> Result<()> {
    let client = Client::new(cluster.endpoints())?;
    client
        .put_session(SESSION, &SessionRequest { ttl_ms: Some(SESSION_TTL_MS), ..SessionRequest::default() })
        .await?;
    // Their write-ahead log is larger than the reserve.
    for number in 0..16 {
        put(&client, number).await?;
    }
    let wait_until_rejected = async |expected| {
        poll("writes to follow the space", TIMEOUT, async || match is_write_rejected(&client).await {
            Ok(is_rejected) if is_rejected == expected => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        })
        .await
    };
    cluster.nodes()[0].disk()?.exhaust("filler")?;
    for _ in 0..2 {
        wait_until_rejected(true).await?;
        client.keepalive(SESSION).await?;
        ensure!(
            client.get_config(NAMESPACE, &key(15), &ReadQuery::default()).await?.value.bytes == value(15)
        );
        ensure!(cluster.node_mut(0).stop().await?.success());
        cluster.node_mut(0).start()?;
    }
    cluster.nodes()[0].disk()?.remove_file("filler")?;
    wait_until_rejected(false).await?;
    find(cluster, &Vec::from_iter(0..16)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn a_leader_without_a_free_block_gives_way_to_voters_that_can_still_release() -> Result<()> {
    for volume in Volume::each() {
        volume
            .run(3, 128 << 20, &NodeOptions::default(), async |cluster| exhaust_the_leader(cluster).await)
            .await?;
    }
    Ok(())
}

async fn exhaust_the_leader(cluster: &Cluster) -> Result<()> {
    let client = Client::new(cluster.endpoints())?;
    let session = SessionRequest { ttl_ms: Some(SESSION_TTL_MS), ..SessionRequest::default() };
    client.put_session(SESSION, &session).await?;
    acquire(&client, "lock").await?;
    let leader = cluster.wait_leader().await?;
    for node in [(leader + 1) % 3, (leader + 2) % 3] {
        cluster.nodes()[node].disk()?.fill("filler", 6 << 20)?;
        cluster.wait_metric_above(node, "holdfast_disk_is_full", 0.0, TIMEOUT).await?;
    }
    cluster.nodes()[leader].disk()?.exhaust("filler")?;
    let moved = poll("another leader", TIMEOUT, async || match cluster.leader().await {
        Ok(Some(new)) if new != leader => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    });
    moved.await?;
    let url = cluster.nodes()[(leader + 1) % 3].api_url() + "/v1/namespaces/default/locks/lock/claims/mine";
    let released = poll("a release", TIMEOUT, async || match cluster.http().delete(&url).send().await {
        Ok(response) if response.status().is_success() => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    });
    released.await?;
    // A claim that never existed would only leave a tombstone.
    let problem: serde_json::Value = cluster.http().delete(url + "-unknown").send().await?.json().await?;
    ensure!(problem["status"] == 503 && problem["cause"] == "disk-full", "{problem}");
    ensure!(problem["title"] == "Disk full", "{problem}");
    Ok(())
}

async fn fill_and_recover(cluster: &mut Cluster) -> Result<()> {
    let client = Client::new(cluster.endpoints())?;
    let session = SessionRequest { ttl_ms: Some(SESSION_TTL_MS), ..SessionRequest::default() };
    client.put_session(SESSION, &session).await.context("open a session")?;
    for lock in ["released", "forced"] {
        acquire(&client, lock).await?;
    }
    let written = client.put_config(NAMESPACE, "deleted", "x", TYPE, &WriteOptions::default()).await;
    written.context("write what is to be deleted")?;
    for node in cluster.nodes() {
        let disk = node.disk()?;
        disk.take("others", disk.free_bytes()?.saturating_sub(LEFT_BYTES))?;
    }
    let values = write_until_full(&client).await?;
    for node in cluster.nodes() {
        let reserved =
            std::fs::metadata(node.data_dir().join("reserve")).context("stat the reserve file")?.len();
        node.disk()?.fill("filler", OWN_BYTES_MIN.saturating_sub(reserved))?;
    }
    check_allowed_operations(&client, values[0]).await?;

    // Nodes also start on a full disk, with all their data. They may or may not accept writes, because each frees log
    // space again.
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.wait_serving().await?;
    find(cluster, &values).await?;

    for node in cluster.nodes() {
        node.disk()?.remove_file("others")?;
        node.disk()?.remove_file("filler")?;
    }
    let begun = Instant::now();
    poll("writes to be accepted again", TIMEOUT, async || match is_write_rejected(&client).await {
        Ok(false) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await?;
    // Not through `println!`, which the test runner captures.
    writeln!(
        std::io::stdout(),
        "full disks: {} values of {VALUE_BYTES} bytes acknowledged, 0 lost; writes accepted again {} ms after space was freed",
        values.len(),
        begun.elapsed().as_millis(),
    )?;
    find(cluster, &values).await
}

async fn acquire(client: &Client, lock: &str) -> Result<u64> {
    let request = ClaimRequest { session: Some(SESSION.to_owned()), ..ClaimRequest::default() };
    match client.put_claim(NAMESPACE, lock, "mine", &request).await.context("acquire a lock")?.value {
        ClaimView::Held(held) => Ok(held.fencing_token),
        other @ (ClaimView::Queued(_) | ClaimView::Released(_) | ClaimView::Lost(_)) => {
            bail!("a claim of a free lock returned {other:?}")
        }
    }
}

/// The value of a key, generated from its number.
fn value(number: u64) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    StdRng::seed_from_u64(number).fill_bytes(&mut value);
    value
}

fn key(number: u64) -> String {
    format!("large/{number}")
}

async fn put(client: &Client, number: u64) -> Result<(), ClientError> {
    let options = WriteOptions::default();
    let written = client.put_config(NAMESPACE, &key(number), value(number), TYPE, &options).await;
    written.map(drop)
}

/// Whether a write that adds data is rejected for lack of space. It uses a key that the test does not verify.
async fn is_write_rejected(client: &Client) -> Result<bool> {
    let options = WriteOptions::default();
    match client.put_config(NAMESPACE, "probe", "x", TYPE, &options).await {
        Ok(_) => Ok(false),
        Err(ClientError::Problem(problem)) if problem.code() == ErrorCode::DiskReserve => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Writes values until no disk accepts more, and returns the numbers of the acknowledged ones.
async fn write_until_full(client: &Client) -> Result<Vec<u64>> {
    let mut acknowledged = Vec::new();
    let mut last = Instant::now();
    for number in 0.. {
        match put(client, number).await {
            Ok(()) => {
                acknowledged.push(number);
                last = Instant::now();
            }
            Err(ClientError::Problem(problem)) if problem.code() == ErrorCode::DiskReserve => {
                if last.elapsed() > FULL_AFTER {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            // A leader transfer, or a nearly full disk that was slow. This write is not counted, and may have taken all
            // of `TIMEOUT`.
            Err(error) => ensure!(last.elapsed() < 2 * TIMEOUT, "no value for {:?}: {error}", last.elapsed()),
        }
    }
    ensure!(acknowledged.len() >= VALUES_MIN, "{} values filled the disks", acknowledged.len());
    Ok(acknowledged)
}

/// Checks that reads, keepalives, releases, forced releases, deletes and compaction work, and that new data is
/// rejected.
async fn check_allowed_operations(client: &Client, number: u64) -> Result<()> {
    let read = client.get_config(NAMESPACE, &key(number), &ReadQuery::default()).await.context("read")?;
    ensure!(read.value.bytes == value(number), "another value is read");
    let kept = client.keepalive(SESSION).await.context("keep a session alive")?.value;
    ensure!(kept.claims.len() == 2, "the session holds {:?}", kept.claims);
    client.delete_claim(NAMESPACE, "released", "mine").await.context("release")?;
    let token = acquire(client, "forced").await.context("repeat a claim")?;
    let force =
        ForceReleaseRequest { fencing_token: token, reason: "the disk is full".to_owned(), now: false };
    client.force_release(NAMESPACE, "forced", &force).await.context("release by force")?;
    client.delete_config(NAMESPACE, "deleted", &WriteOptions::default()).await.context("delete")?;
    let compacted = poll("the compaction of what was deleted", TIMEOUT, async || {
        match client.config_history(NAMESPACE, "deleted", &HistoryQuery::default()).await {
            Err(error) if error.code() == Some(ErrorCode::KeyNotFound) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    compacted.await?;
    ensure!(is_write_rejected(client).await?, "writes are accepted on full disks");
    Ok(())
}

/// Checks that the local state of every node has all acknowledged values.
async fn find(cluster: &Cluster, numbers: &[u64]) -> Result<()> {
    let newest = cluster.status(cluster.wait_leader().await?).await?.revision;
    let query =
        ReadQuery { consistency: Some(Consistency::Stale), min_revision: newest, ..ReadQuery::default() };
    for endpoint in cluster.endpoints() {
        let client = Client::new([&endpoint])?;
        for number in numbers {
            let read = client.get_config(NAMESPACE, &key(*number), &query).await;
            let read = read.with_context(|| format!("read {} from {endpoint}", key(*number)))?;
            ensure!(read.value.bytes == value(*number), "{} is another value on {endpoint}", key(*number));
        }
    }
    Ok(())
}
