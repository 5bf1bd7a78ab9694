//! On SIGTERM the leader transfers leadership, and users of the client library see no error.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_tests::harness::soak::amount;
use holdfast_tests::harness::{Cluster, Polled, poll};

use crate::durability::load::{AckCounts, Load, LoadOptions, LoadRouting};

/// The maximum time that a node may take to stop.
const STOP_MAX: Duration = Duration::from_secs(25);
/// Timeout for every writer to complete a write.
const WRITERS_TIMEOUT: Duration = Duration::from_secs(30);

const LOAD: LoadOptions =
    LoadOptions { route: LoadRouting::FailOver, writers: 64, lockers: 3, pace: Duration::from_millis(150) };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn no_client_sees_an_error_when_the_leader_gets_sigterm() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = stop_leaders(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn stop_leaders(cluster: &mut Cluster) -> Result<()> {
    let mut load = Load::start(&cluster.endpoints(), LOAD);
    let mut longest = Duration::ZERO;
    let runs = amount(2, 10);
    for run in 0..runs {
        wait_all_writers(&load).await?;
        load.advance(AckCounts { writes: 0, grants: 3 }).await?;
        let leader = cluster.wait_leader().await?;
        let before = load.done();
        let stop_sent = Instant::now();
        let status = cluster.node_mut(leader).stop().await?;
        let took = stop_sent.elapsed();
        ensure!(status.code() == Some(0), "run {run}: the leader ended with {status}");
        ensure!(took < STOP_MAX, "run {run}: the leader took {took:?} to end");
        longest = longest.max(took);
        ensure!(before.writes < load.done().writes, "run {run}: no write succeeded while the leader stopped");
        let successor = cluster.wait_leader().await?;
        ensure!(successor != leader, "run {run}: node {leader} still leads");
        wait_all_writers(&load).await?;
        cluster.node_mut(leader).start()?;
        cluster.wait_serving().await?;
    }
    let acks = load.finish().await?;
    // Not through `println!`, which the test runner captures.
    writeln!(
        std::io::stdout(),
        "leader transfer: {runs} leaders stopped under {} writers, {} writes acknowledged, {} errors, {} ms to stop at worst",
        LOAD.writers,
        acks.writes.len(),
        acks.errors.len(),
        longest.as_millis(),
    )?;
    ensure!(acks.errors.is_empty(), "clients saw {:?}", acks.errors);
    acks.check_tokens()?;
    acks.find_on_every_node(&cluster.endpoints()).await
}

/// Waits until every writer has had one more write acknowledged.
async fn wait_all_writers(load: &Load) -> Result<()> {
    let before = load.writes_by_worker();
    let writers = usize::try_from(LOAD.writers)?;
    poll("a write by every writer", WRITERS_TIMEOUT, async || {
        let after = load.writes_by_worker();
        let wrote = |index: &usize| {
            let earlier = before.get(*index).copied().unwrap_or_default();
            after.get(*index).is_some_and(|count| earlier < *count)
        };
        let idle: Vec<usize> = (0..writers).filter(|index| !wrote(index)).collect();
        if idle.is_empty() { Polled::Ready(()) } else { Polled::NotYet(format!("idle: {idle:?}")) }
    })
    .await
}
