//! SIGKILL to leaders under load.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::Cluster;
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::soak::{amount, is_too_slow};
use tokio::task::JoinSet;

use crate::durability::load::{AckCounts, Load, LoadOptions, LoadRouting, NAMESPACE};

/// The average progress per kill that a conclusive run needs.
const GOAL_PER_KILL: AckCounts = AckCounts { writes: 250, grants: 50 };
/// The progress between two kills, so that each kill hits a busy cluster.
const BETWEEN_KILLS: AckCounts = AckCounts { writes: 50, grants: 10 };
/// The longest allowed time without a serving leader.
const OUTAGE_MAX: Duration = Duration::from_millis(2_500);
/// Timeout of the probes. A longer outage is reported as a failure to recover, not as a slow failover.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause of a probe after a rejected write.
const PROBE_PAUSE: Duration = Duration::from_millis(5);

const LOAD: LoadOptions =
    LoadOptions { route: LoadRouting::EveryNode, writers: 9, lockers: 6, pace: Duration::from_millis(15) };

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn killed_leaders_lose_nothing_acknowledged_and_are_replaced_in_time() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = kill_leaders(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn kill_leaders(cluster: &mut Cluster) -> Result<()> {
    let mut load = Load::start(&cluster.endpoints(), LOAD);
    let mut outages = Vec::new();
    let kills = amount(4, 20);
    for _ in 0..kills {
        load.advance(BETWEEN_KILLS).await?;
        outages.push(kill_leader(cluster).await?);
    }
    load.reach(AckCounts { writes: kills * GOAL_PER_KILL.writes, grants: kills * GOAL_PER_KILL.grants })
        .await?;
    let acks = load.finish().await?;
    outages.sort_unstable();
    let median = outages[outages.len() / 2];
    let worst = outages[outages.len() - 1];
    let writes = acks.writes.len();
    let grants = acks.grants.len();
    // Not through `println!`, which the test runner captures.
    writeln!(
        std::io::stdout(),
        "failover: {kills} leader kills, first acknowledged write after {} ms in the median, {} ms at worst; \
         {writes} writes and {grants} grants acknowledged",
        median.as_millis(),
        worst.as_millis(),
    )?;
    acks.came_through_all_nodes(cluster.nodes().len())?;
    acks.check_tokens()?;
    acks.find_on_every_node(&cluster.endpoints()).await?;
    ensure!(
        !is_too_slow(worst, OUTAGE_MAX),
        "no acknowledged write for {worst:?} after a kill; all: {outages:?}"
    );
    Ok(())
}

/// Kills the leader, and restarts it once its successor has acknowledged a write. Returns the length of the outage.
async fn kill_leader(cluster: &mut Cluster) -> Result<Duration> {
    let leader = cluster.wait_leader().await?;
    let term = cluster.status(leader).await?.term;
    cluster.node_mut(leader).kill()?;
    let killed = Instant::now();
    let outage = first_acknowledgement(cluster, leader).await?.duration_since(killed);
    let successor = cluster.wait_leader().await?;
    let successor_term = cluster.status(successor).await?.term;
    ensure!(
        successor != leader && term < successor_term,
        "the killed node {leader} led in term {term:?}, node {successor} leads in {successor_term:?}"
    );
    cluster.node_mut(leader).start()?;
    cluster.wait_serving().await?;
    Ok(outage)
}

/// Writes through all nodes except `dead`, and returns the time of the first acknowledgement.
async fn first_acknowledgement(cluster: &Cluster, dead: usize) -> Result<Instant> {
    let mut probes = JoinSet::new();
    for (index, endpoint) in cluster.endpoints().into_iter().enumerate() {
        if index != dead {
            probes.spawn(acknowledged(cluster.http().clone(), endpoint));
        }
    }
    let first = tokio::time::timeout(PROBE_TIMEOUT, probes.join_next()).await;
    let first = first.with_context(|| format!("no write acknowledged within {PROBE_TIMEOUT:?} of a kill"))?;
    Ok(first.context("there is no other node")??)
}

async fn acknowledged(http: reqwest::Client, endpoint: String) -> Instant {
    let url = format!("{endpoint}/v1/namespaces/{NAMESPACE}/config/probe");
    loop {
        let response = send(http.put(&url).header("Content-Type", "text/plain").body("probe")).await;
        if response.is_ok_and(|response| response.status.is_success()) {
            return Instant::now();
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    }
}
