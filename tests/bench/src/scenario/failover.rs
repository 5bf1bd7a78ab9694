//! Time from the failure of the leader to the first acknowledged write.
//!
//! Probes go to the surviving nodes in turn, every few milliseconds, without waiting for earlier probes. Client timeouts
//! therefore do not affect the result.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result};
use rand::RngExt as _;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::figures::{Figure, Latencies, Measurement};
use crate::options::BenchOptions;
use crate::scenario::{key, load, value};
use crate::system::{NODES, System};

/// The interval between probes.
const PROBE_PERIOD: Duration = Duration::from_millis(5);
/// The scenario fails if no write succeeds within this time.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two faults, in which the former leader catches up.
const PAUSE: Duration = Duration::from_millis(1_250);
/// The random time without requests before a fault. It spans several heartbeats, so the fault falls at any phase of one.
const QUIET: Range<Duration> = Duration::from_millis(250)..Duration::from_millis(750);
/// The number of preloaded keys.
const KEYS: usize = 1_000;

/// How the leader fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderFault {
    /// SIGKILL: the kernel resets its connections.
    Killed,
    /// SIGSTOP: its connections stay open, as after a partition or a power loss.
    Silent,
}

/// Makes one leader after another fail, and brings each back as a follower.
pub(super) async fn measure(
    system: &mut System,
    options: &BenchOptions,
    fault: LeaderFault,
) -> Result<Vec<Measurement>> {
    load(system, KEYS, 1).await?;
    let mut gaps = Latencies::default();
    for _ in 0..options.kills {
        system.wait_serving().await?;
        tokio::time::sleep(PAUSE).await;
        // Finding etcd's leader takes a write, which resets the election timers, so the quiet time comes after it.
        let leader = system.leader().await?;
        let quiet = rand::rng().random_range(QUIET);
        tokio::time::sleep(quiet).await;
        let began = Instant::now();
        match fault {
            LeaderFault::Killed => system.kill(leader)?,
            LeaderFault::Silent => system.pause(leader)?,
        }
        gaps.record(first_write(system, leader).await? - began);
        match fault {
            LeaderFault::Killed => system.start_node(leader)?,
            LeaderFault::Silent => system.resume(leader)?,
        }
    }
    let case = match fault {
        LeaderFault::Killed => "leader killed",
        LeaderFault::Silent => "leader silent",
    };
    let [median, p99, worst] = gaps.quantiles_ms([0.5, 0.99, 1.0]);
    Ok(vec![Measurement {
        case: case.to_owned(),
        system: system.kind(),
        figures: vec![(Figure::MedianMs, median), (Figure::P99Ms, p99), (Figure::WorstMs, worst)],
        succeeded: gaps.len(),
        failed: 0,
        first_failure: None,
    }])
}

/// Returns the time at which the first probe was acknowledged.
async fn first_write(system: &System, failed: usize) -> Result<Instant> {
    let (acknowledged, mut first) = mpsc::channel(1);
    let mut probes = JoinSet::new();
    let mut ticks = tokio::time::interval(PROBE_PERIOD);
    let deadline = Instant::now() + FAILOVER_TIMEOUT;
    let mut nodes = (0..NODES).filter(|node| *node != failed).cycle();
    loop {
        tokio::select! {
            first = first.recv() => return first.context("no probe was acknowledged"),
            () = tokio::time::sleep_until(deadline) => anyhow::bail!("no write within {FAILOVER_TIMEOUT:?}"),
            _ = ticks.tick() => {
                let node = nodes.next().context("no surviving node")?;
                let mut client = system.client(node)?;
                let acknowledged = acknowledged.clone();
                let key = key(0);
                let value = bytes::Bytes::from(value());
                probes.spawn(async move {
                    if client.put(&key, value).await.is_ok() {
                        // Only the first counts.
                        let _ = acknowledged.try_send(Instant::now());
                    }
                });
            }
        }
    }
}
