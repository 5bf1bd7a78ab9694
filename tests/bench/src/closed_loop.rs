//! Closed-loop load: each client sends its next request when the previous one has completed.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::BenchClient;
use crate::figures::{Figure, Latencies, Measurement, count};
use crate::state_files;
use crate::system::{ResourceCounters, System};

/// The measured interval of a load.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    /// The end of the warm-up.
    pub(super) begin: Instant,
    /// No request starts after this.
    pub(super) end: Instant,
}

impl Window {
    /// Returns the window that follows a warm-up that starts now.
    pub(super) fn after(warmup: Duration, measured: Duration) -> Self {
        let begin = Instant::now() + warmup;
        Self { begin, end: begin + measured }
    }

    /// Returns the length of the window.
    pub(super) fn seconds(&self) -> f64 {
        (self.end - self.begin).as_secs_f64()
    }
}

/// Latencies and failures of the requests of one or more clients.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestStats {
    /// Latencies of the requests that succeeded within the window.
    pub(super) latencies: Latencies,
    /// Their number in each second of the window.
    by_second: BTreeMap<u64, usize>,
    /// The number of requests that failed within the window.
    pub(super) failed: usize,
    /// The error of the first failed request.
    pub(super) first_failure: Option<String>,
}

impl RequestStats {
    /// Counts a request, if it ended within the window.
    pub(super) fn count(&mut self, window: Window, began: Instant, result: Result<()>) {
        let ended = Instant::now();
        if ended < window.begin || window.end < ended {
            return;
        }
        match result {
            Ok(()) => {
                self.latencies.record(ended - began);
                *self.by_second.entry((ended - window.begin).as_secs()).or_default() += 1;
            }
            Err(error) => {
                self.failed += 1;
                self.first_failure.get_or_insert_with(|| format!("{error:#}"));
            }
        }
    }

    /// Returns the fewest requests that succeeded in a whole second of the window, if it has one.
    fn worst_second(&self, window: Window) -> Option<usize> {
        let seconds = 0..(window.end - window.begin).as_secs();
        seconds.map(|second| self.by_second.get(&second).copied().unwrap_or(0)).min()
    }

    /// Merges the statistics of another client.
    pub(super) fn add(&mut self, other: Self) {
        self.latencies.extend(&other.latencies);
        for (second, succeeded) in other.by_second {
            *self.by_second.entry(second).or_default() += succeeded;
        }
        self.failed += other.failed;
        if self.first_failure.is_none() {
            self.first_failure = other.first_failure;
        }
    }
}

/// The pause after a failed request, so that a failing client does not saturate the CPU.
const FAILURE_PAUSE: Duration = Duration::from_millis(10);

/// Lets every client repeat `work` until the window ends; `work` gets the client and its number.
pub(super) async fn drive<W>(clients: Vec<BenchClient>, window: Window, work: W) -> Result<RequestStats>
where
    W: Operation,
{
    let mut running = JoinSet::new();
    for (number, mut client) in clients.into_iter().enumerate() {
        let mut work = work.clone();
        running.spawn(async move {
            let mut stats = RequestStats::default();
            while Instant::now() < window.end {
                let began = Instant::now();
                let result = work.once(&mut client, number).await;
                let failed = result.is_err();
                stats.count(window, began, result);
                if failed {
                    tokio::time::sleep(FAILURE_PAUSE).await;
                }
            }
            stats
        });
    }
    let mut all = RequestStats::default();
    while let Some(stats) = running.join_next().await {
        all.add(stats?);
    }
    Ok(all)
}

/// The operation that a client repeats.
pub(super) trait Operation: Clone + Send + 'static {
    /// Sends one request, or one cycle of requests.
    fn once(&mut self, client: &mut BenchClient, number: usize) -> impl Future<Output = Result<()>> + Send;
}

/// A system's counters at the start and end of a window.
#[derive(Clone, Debug)]
pub(super) struct CounterSamples {
    pub(super) before: ResourceCounters,
    pub(super) after: ResourceCounters,
    /// The memory of the largest node at the end, while the clients are still connected.
    memory_mb: f64,
    /// The size of the table files that the states of all nodes wrote in between. Zero for etcd.
    state_bytes: u64,
}

/// Reads the counters at both ends of a window.
pub(super) async fn sample_counters(system: &System, window: Window) -> Result<CounterSamples> {
    tokio::time::sleep_until(window.begin).await;
    let before = system.counters().await?;
    let state_bytes = state_files::written_until(&system.data_dirs(), window.end).await;
    let memory_mb = system.memory_mb()?;
    Ok(CounterSamples { before, after: system.counters().await?, memory_mb, state_bytes })
}

/// Computes the throughput, latencies and resource usage of a load.
pub(super) fn measurement(
    case: String,
    system: &System,
    window: Window,
    mut stats: RequestStats,
    samples: &CounterSamples,
) -> Measurement {
    let [median, p99, p999] = stats.latencies.quantiles_ms([0.5, 0.99, 0.999]);
    let succeeded = stats.latencies.len();
    let thousands = count(succeeded) / 1e3;
    let CounterSamples { before, after, memory_mb, state_bytes } = samples;
    let mut figures = vec![
        (Figure::PerSecond, count(succeeded) / window.seconds()),
        (Figure::MedianMs, median),
        (Figure::P99Ms, p99),
        (Figure::P999Ms, p999),
        (Figure::ServersCpuPerThousand, after.servers_since(before) / thousands),
        (
            Figure::GeneratorCpuPerThousand,
            (after.generator_cpu_seconds - before.generator_cpu_seconds) / thousands,
        ),
        (Figure::SyncsPerThousand, (after.log_syncs - before.log_syncs) / thousands),
        (Figure::MemoryMb, *memory_mb),
    ];
    figures.extend(stats.worst_second(window).map(|fewest| (Figure::WorstSecond, count(fewest))));
    if *state_bytes > 0 {
        let per_node = *state_bytes as f64 / count(system.data_dirs().len());
        figures.push((Figure::StateBytes, per_node / count(succeeded)));
    }
    for (figure, seconds, times) in [
        (Figure::SyncMs, after.sync_seconds - before.sync_seconds, after.log_syncs - before.log_syncs),
        (
            Figure::RoundTripMs,
            after.round_trip_seconds - before.round_trip_seconds,
            after.round_trips - before.round_trips,
        ),
    ] {
        if seconds > 0.0 && times > 0.0 {
            figures.push((figure, 1e3 * seconds / times));
        }
    }
    let applying = after.apply_seconds - before.apply_seconds;
    if applying > 0.0 {
        let hashing = after.hash_seconds - before.hash_seconds;
        figures.push((Figure::StateHashPercent, 100.0 * hashing / applying));
    }
    let RequestStats { failed, first_failure, .. } = stats;
    Measurement { case, system: system.kind(), figures, succeeded, failed, first_failure }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_without_a_response_is_the_worst_and_a_partial_one_does_not_count() {
        let mut stats = RequestStats::default();
        for by_second in [[(0, 5), (1, 2)], [(1, 1), (3, 9)]] {
            stats.add(RequestStats { by_second: by_second.into(), ..RequestStats::default() });
        }
        let worst = |ms| stats.worst_second(Window::after(Duration::ZERO, Duration::from_millis(ms)));
        assert_eq!([500, 2_500, 4_000].map(worst), [None, Some(3), Some(0)]);
    }
}
