//! Hand-off latency and fairness of one contended lock.
//!
//! A hand-off starts when the holder sends the release, and ends when the next holder receives its grant.

use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::BenchClient;
use crate::closed_loop::{RequestStats, Window, measurement, sample_counters};
use crate::figures::{Figure, Measurement, count};
use crate::options::BenchOptions;
use crate::scenario::lock_cycle::SESSION_SECONDS;
use crate::system::System;

/// The time of the last release.
type LastRelease = Arc<Mutex<Option<Instant>>>;

/// Measures hand-offs with each number of clients.
pub(super) async fn measure(system: &System, options: &BenchOptions) -> Result<Vec<Measurement>> {
    let mut runs = Vec::new();
    for (number, target) in options.loads(&options.contenders) {
        let mut clients = system.clients(number, target).await?;
        for client in &mut clients {
            client.open_session(SESSION_SECONDS).await?;
        }
        let window = Window::after(options.warmup(), options.measured());
        let lock = format!("wanted-by-{number}-{}", runs.len());
        let ((stats, fairness), samples) = tokio::try_join!(
            run_contenders(clients, window, &lock, options.separate),
            sample_counters(system, window)
        )?;
        let case = target.name_case(&format!("one lock, {number} clients"));
        let mut run = measurement(case, system, window, stats, &samples);
        run.figures.extend([(Figure::Fairness, fairness), (Figure::DiskMb, system.disk_mb()?)]);
        runs.push(run);
    }
    Ok(runs)
}

/// Returns the hand-offs, and the ratio of the highest to the lowest number of grants per client.
pub(super) async fn run_contenders(
    clients: Vec<BenchClient>,
    window: Window,
    lock: &str,
    is_separate: bool,
) -> Result<(RequestStats, f64)> {
    let released = LastRelease::default();
    let mut running = JoinSet::new();
    for client in clients {
        running.spawn(contend(client, window, lock.to_owned(), Arc::clone(&released), is_separate));
    }
    let mut all = RequestStats::default();
    let mut grants = Vec::new();
    while let Some(ended) = running.join_next().await {
        let stats = ended?;
        grants.push(stats.latencies.len());
        all.add(stats);
    }
    let most = grants.iter().max().context("no clients")?;
    let fewest = grants.iter().min().context("no clients")?;
    Ok((all, count(*most) / count(*fewest)))
}

async fn contend(
    mut client: BenchClient,
    window: Window,
    lock: String,
    released: LastRelease,
    is_separate: bool,
) -> RequestStats {
    let mut stats = RequestStats::default();
    let mut held = None;
    while Instant::now() < window.end {
        let began = Instant::now();
        let granted = async {
            match (&mut client, held.take()) {
                (BenchClient::Holdfast(client), held) if !is_separate => {
                    return client.lock(&lock, held.as_ref()).await;
                }
                (client, Some(held)) => client.unlock(&held).await?,
                (_, None) => {}
            }
            client.lock(&lock).await
        };
        match granted.await {
            Ok(claim) => {
                held = Some(claim);
                let released_at =
                    released.lock().unwrap_or_else(PoisonError::into_inner).replace(Instant::now());
                stats.count(window, released_at.unwrap_or(began).max(began), Ok(()));
            }
            Err(error) => stats.count(window, began, Err(error)),
        }
    }
    if let Some(held) = held {
        stats.count(window, Instant::now(), client.unlock(&held).await);
    }
    stats
}
