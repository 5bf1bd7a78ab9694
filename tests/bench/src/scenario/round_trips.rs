//! The latency of writes, locks and handoffs, counted in round trips between the nodes.

use std::time::Duration;

use anyhow::Result;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::BenchClient;
use crate::closed_loop::{Operation, RequestStats, Window, drive, measurement, sample_counters};
use crate::figures::{Figure, Measurement};
use crate::options::{BenchOptions, TargetNodes};
use crate::scenario::contended::run_contenders;
use crate::scenario::{key, value};
use crate::system::System;

const WRITERS: usize = 8;
/// A writer pauses for a random time of up to this many round trips, so that the writers are independent.
const PAUSE_ROUND_TRIPS_MAX: u32 = 4;
const CONTENDERS: usize = 6;

#[derive(Clone, Copy)]
enum Load {
    Writers,
    WriteUnderLock,
    Handoffs,
}

#[derive(Clone)]
struct WriteUnderLock;

impl Operation for WriteUnderLock {
    async fn once(&mut self, client: &mut BenchClient, number: usize) -> Result<()> {
        let held = client.lock("guarding").await?;
        client.put(&key(number), value().into()).await?;
        client.unlock(&held).await
    }
}

/// Measures each load on the leader and on a follower.
pub(super) async fn measure(
    system: &System,
    options: &BenchOptions,
    round_trip: Duration,
) -> Result<Vec<Measurement>> {
    let mut runs = Vec::new();
    for (load, name, number) in [
        (Load::Writers, "a put among 8 writers", WRITERS),
        (Load::WriteUnderLock, "acquire, put and release", 1),
        (Load::Handoffs, "a handoff among 6", CONTENDERS),
    ] {
        for target in [TargetNodes::Leader, TargetNodes::Follower] {
            let clients = system.libraries(number, target).await?;
            let window = Window::after(options.warmup(), options.measured());
            let sending = async {
                match load {
                    Load::Writers => Ok(write_independently(clients, window, round_trip).await),
                    Load::WriteUnderLock => drive(clients, window, WriteUnderLock).await,
                    Load::Handoffs => Ok(run_contenders(clients, window, "wanted", true).await?.0),
                }
            };
            let (mut stats, samples) = tokio::try_join!(sending, sample_counters(system, window))?;
            let [median_ms] = stats.latencies.quantiles_ms([0.5]);
            let mut run = measurement(target.name_case(name), system, window, stats, &samples);
            run.figures.push((Figure::RoundTrips, median_ms / (1e3 * round_trip.as_secs_f64())));
            runs.push(run);
        }
    }
    Ok(runs)
}

async fn write_independently(
    clients: Vec<BenchClient>,
    window: Window,
    round_trip: Duration,
) -> RequestStats {
    let mut running = JoinSet::new();
    for (number, mut client) in clients.into_iter().enumerate() {
        running.spawn(async move {
            let mut stats = RequestStats::default();
            while Instant::now() < window.end {
                tokio::time::sleep((round_trip * PAUSE_ROUND_TRIPS_MAX).mul_f64(rand::random())).await;
                let began = Instant::now();
                let result = client.put(&key(number), value().into()).await;
                stats.count(window, began, result);
            }
            stats
        });
    }
    let mut all = RequestStats::default();
    running.join_all().await.into_iter().for_each(|stats| all.add(stats));
    all
}
