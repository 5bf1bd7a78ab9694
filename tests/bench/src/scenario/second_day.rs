//! A load as the client libraries send it, on the second day of a cluster with all defaults.
//!
//! Holdfast remembers the id of each write and lock for a day. So the load runs twice, and the clock of the nodes moves on by a day in
//! between: while it is measured, ids expire as fast as they are added. etcd gets both runs too, and has nothing that expires.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use holdfast_tests::harness::{Polled, poll};
use tokio::time::Instant;

use crate::client::BenchClient;
use crate::closed_loop::{Operation, Window, drive, measurement, sample_counters};
use crate::figures::Measurement;
use crate::options::{BenchOptions, TargetNodes};
use crate::system::{NODES, System};

const DAY: Duration = Duration::from_secs(24 * 3_600);
/// The first run is longer by the time that the restart after it may take.
const RESTART_TIME: Duration = Duration::from_secs(4);
/// Timeout for the first id to expire after the clock has jumped. It is much longer than an election.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of clock jumps. A jump that triggers an election is lost, because only a leader advances the replicated clock.
const MOVES_MAX: u32 = 5;

/// Measures the operation with the largest number of clients, and the first target.
pub(super) async fn measure(
    system: &mut System,
    options: &BenchOptions,
    name: &str,
    operation: impl Operation,
) -> Result<Vec<Measurement>> {
    let number = *options.clients.iter().max().context("no clients")?;
    let target = *options.target.first().context("no target")?;
    let mut witness = system.libraries(1, TargetNodes::Leader).await?.remove(0);
    let first_claim = witness.lock("first").await?;
    witness.unlock(&first_claim).await?;

    let first_day = Window::after(Duration::ZERO, options.warmup() + options.measured() + RESTART_TIME);
    drive(system.libraries(number, target).await?, first_day, operation.clone()).await?;
    move_to_a_day_after(system, first_day.begin, &first_claim).await?;

    let clients = system.libraries(number, target).await?;
    let window = Window::after(options.warmup(), options.measured());
    let (stats, samples) =
        tokio::try_join!(drive(clients, window, operation), sample_counters(system, window))?;
    let case = target.name_case(&format!("second day: {name}, {number} clients"));
    Ok(vec![measurement(case, system, window, stats, &samples)])
}

/// Moves the replicated clock of Holdfast to a day after `time`, when `claim` ended. The nodes then restart with the real clock, because
/// their timers need that.
async fn move_to_a_day_after(system: &mut System, time: Instant, claim: &Bytes) -> Result<()> {
    let System::Holdfast(holdfast) = system else { return Ok(()) };
    let clock = Arc::clone(holdfast.preload.as_ref().context("the clock cannot be moved")?);
    let mut ahead = Duration::ZERO;
    for moves in 1.. {
        ahead += DAY - time.elapsed();
        clock.set_clock_ahead(ahead)?;
        let expired =
            poll("the expiry of an id", EXPIRY_TIMEOUT, async || {
                match write_and_expect_forgotten(system, claim).await {
                    Ok(()) => Polled::Ready(()),
                    Err(error) => Polled::NotYet(format!("{error:#}")),
                }
            });
        let Err(error) = expired.await else { break };
        ensure!(moves < MOVES_MAX, "the replicated clock did not move: {error:#}");
    }
    (0..NODES).try_for_each(|node| system.kill(node))?;
    clock.set_clock_ahead(Duration::ZERO)?;
    (0..NODES).try_for_each(|node| system.start_node(node))?;
    system.wait_serving().await
}

async fn write_and_expect_forgotten(system: &System, claim: &Bytes) -> Result<()> {
    let BenchClient::Holdfast(mut client) = system.client(0)? else { return Ok(()) };
    client.put("day", "2".into()).await?;
    client.expect_forgotten(claim).await
}
