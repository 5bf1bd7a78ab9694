//! Event throughput and lag with one writer and many watchers.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::client::{BenchClient, BenchWatch};
use crate::closed_loop::{RequestStats, Window, measurement, sample_counters};
use crate::figures::{Figure, Latencies, Measurement, count};
use crate::options::{BenchOptions, TargetNodes};
use crate::scenario::{VALUE_BYTES, value};
use crate::system::System;

/// Connections that are opened at the same time.
const OPENING: usize = 50;
/// The number of writes by which the writer may be ahead of the watchers.
const UNDELIVERED_MAX: usize = 4;
const WRITE_PERIOD: Duration = Duration::from_millis(20);
const PREFIX: &str = "watched/";
/// The length of the timestamp, in microseconds, at the start of each value.
const STAMP_DIGITS: usize = 16;
/// The time in which outstanding events must arrive.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The rate control of the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteRate {
    /// The writer stays a few writes ahead of the watchers, so they limit its rate.
    Adaptive,
    /// A low rate, which shows the lag of a lightly loaded system.
    Fixed,
}

/// Counts the events delivered to all watchers.
#[derive(Debug)]
struct DeliveryCounter {
    origin: Instant,
    watchers: usize,
    events: AtomicUsize,
    /// Notified after as many events as there are watchers.
    round: Notify,
}

/// Measures with each target.
pub(super) async fn measure(
    system: &System,
    options: &BenchOptions,
    rate: WriteRate,
) -> Result<Vec<Measurement>> {
    let mut runs = Vec::new();
    for target in &options.target {
        runs.push(measure_target(system, options, rate, *target).await?);
    }
    Ok(runs)
}

async fn measure_target(
    system: &System,
    options: &BenchOptions,
    rate: WriteRate,
    target: TargetNodes,
) -> Result<Measurement> {
    let watchers = options.watchers;
    let delivered = Arc::new(DeliveryCounter {
        origin: Instant::now(),
        watchers,
        events: AtomicUsize::new(0),
        round: Notify::new(),
    });
    let writer = system.clients(1, target).await?.remove(0);
    let watches = open(system.clients(watchers, target).await?).await?;
    let window = Window::after(options.warmup(), options.measured());
    let stop = CancellationToken::new();
    let mut followers = JoinSet::new();
    for watch in watches {
        followers.spawn(follow(watch, window, Arc::clone(&delivered), stop.clone()));
    }
    let (written, samples) =
        tokio::try_join!(write(writer, window, rate, &delivered), sample_counters(system, window))?;
    let (stats, puts) = written;
    wait_delivered(&delivered, puts * watchers).await?;
    stop.cancel();
    let mut lags = Latencies::default();
    while let Some(follower) = followers.join_next().await {
        lags.extend(&follower??);
    }
    let name = match rate {
        WriteRate::Adaptive => "as fast as they follow",
        WriteRate::Fixed => "50 writes/s",
    };
    let case = target.name_case(&format!("{watchers} watchers, {name}"));
    let mut run = measurement(case, system, window, stats, &samples);
    let events = count(lags.len()) / window.seconds();
    let [median, p99] = lags.quantiles_ms([0.5, 0.99]);
    run.figures.splice(
        0..0,
        [(Figure::EventsPerSecond, events), (Figure::LagMedianMs, median), (Figure::LagP99Ms, p99)],
    );
    run.figures.push((Figure::DiskMb, system.disk_mb()?));
    Ok(run)
}

/// Opens a watch on each client.
async fn open(clients: Vec<BenchClient>) -> Result<Vec<BenchWatch>> {
    let mut watches = Vec::with_capacity(clients.len());
    let mut opening = JoinSet::new();
    for client in clients {
        opening.spawn(async { client.watch(PREFIX).await });
        if opening.len() >= OPENING
            && let Some(opened) = opening.join_next().await
        {
            watches.push(opened??);
        }
    }
    while let Some(opened) = opening.join_next().await {
        watches.push(opened??);
    }
    Ok(watches)
}

/// Receives events until it is stopped. Returns the lag of the events within the window.
async fn follow(
    mut watch: BenchWatch,
    window: Window,
    delivered: Arc<DeliveryCounter>,
    stop: CancellationToken,
) -> Result<Latencies> {
    let mut lags = Latencies::default();
    let mut each = |value: &[u8]| {
        let now = Instant::now();
        let stamp =
            value.get(..STAMP_DIGITS).and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        if let Some(micros) = stamp
            && window.begin <= now
            && now <= window.end
        {
            lags.record(now.saturating_duration_since(delivered.origin + Duration::from_micros(micros)));
        }
        if (delivered.events.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(delivered.watchers) {
            delivered.round.notify_one();
        }
    };
    // One future for all events: a new one would join and leave a list that all watchers share.
    let mut stopped = pin!(stop.cancelled());
    loop {
        tokio::select! {
            () = &mut stopped => return Ok(lags),
            received = watch.next(&mut each) => received?,
        }
    }
}

/// Writes until the window ends. Returns the statistics of the window and the total number of writes.
async fn write(
    mut client: BenchClient,
    window: Window,
    rate: WriteRate,
    delivered: &DeliveryCounter,
) -> Result<(RequestStats, usize)> {
    let mut stats = RequestStats::default();
    let mut puts = 0;
    let filling = value();
    let mut ticks = tokio::time::interval(WRITE_PERIOD);
    while Instant::now() < window.end {
        match rate {
            WriteRate::Fixed => drop(ticks.tick().await),
            WriteRate::Adaptive => {
                let round = delivered.round.notified();
                let watchers = delivered.watchers;
                if puts * watchers >= delivered.events.load(Ordering::Relaxed) + UNDELIVERED_MAX * watchers {
                    // A lost watcher is detected later, by `wait_delivered`.
                    let _ = tokio::time::timeout(DRAIN_TIMEOUT, round).await;
                }
            }
        }
        let began = Instant::now();
        let micros = (began - delivered.origin).as_micros();
        let stamped =
            format!("{micros:0width$}{}", &filling[STAMP_DIGITS..VALUE_BYTES], width = STAMP_DIGITS);
        client.put(&format!("{PREFIX}{}", puts % 100), Bytes::from(stamped)).await?;
        puts += 1;
        stats.count(window, began, Ok(()));
    }
    Ok((stats, puts))
}

async fn wait_delivered(delivered: &DeliveryCounter, events: usize) -> Result<()> {
    let begun = Instant::now();
    while delivered.events.load(Ordering::Relaxed) < events {
        let so_far = delivered.events.load(Ordering::Relaxed);
        ensure!(begun.elapsed() < DRAIN_TIMEOUT, "the watchers saw {so_far} of {events} events");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}
