//! Tracks the recent fsync latency of the Raft log. It reports the 99th percentile, because most
//! fsyncs are fast on any disk and only the slowest show its health.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_storage::log_sync::{SYNC_DURATION_US_MAX, SyncStats};

/// Length of a period. The fsyncs of the current and the previous period count.
const PERIOD: Duration = Duration::from_secs(30);

/// Fsyncs per latency bucket since the process started.
type Counts = [u64; SYNC_DURATION_US_MAX.len() + 1];

/// A sliding window over the fsync histogram of the log.
pub(crate) struct FsyncLatency {
    stats: Arc<SyncStats>,
    period_start: Instant,
    /// The counts at the start of the current period.
    at_period_start: Counts,
    at_previous_period_start: Counts,
    last_p99_us: Option<u64>,
}

impl FsyncLatency {
    /// Starts tracking a log that was just opened.
    pub(crate) fn new(stats: Arc<SyncStats>) -> Self {
        let none = Counts::default();
        Self {
            stats,
            period_start: Instant::now(),
            at_period_start: none,
            at_previous_period_start: none,
            last_p99_us: None,
        }
    }

    /// Returns the 99th percentile in microseconds, rounded up to a bucket bound. Keeps the
    /// previous value while the window has no fsyncs.
    pub(crate) fn p99_us(&mut self) -> Option<u64> {
        let now = self.stats.durations();
        let mut recent = now;
        for (count, earlier) in recent.iter_mut().zip(self.at_previous_period_start) {
            *count = count.saturating_sub(earlier);
        }
        self.last_p99_us = p99_us(recent).or(self.last_p99_us);
        if self.period_start.elapsed() >= PERIOD {
            self.at_previous_period_start = std::mem::replace(&mut self.at_period_start, now);
            self.period_start = Instant::now();
        }
        self.last_p99_us
    }
}

/// Returns the upper bound of the bucket with the 99th percentile. The overflow bucket counts as
/// the highest bound.
fn p99_us(counts: Counts) -> Option<u64> {
    let all: u64 = counts.iter().sum();
    let mut slower = all;
    let longest = SYNC_DURATION_US_MAX.last().copied();
    let bounds = SYNC_DURATION_US_MAX.into_iter().chain(longest);
    let found = bounds.zip(counts).find(|(_, count)| {
        slower -= count;
        slower <= all / 100
    });
    found.filter(|_| all > 0).map(|(bound, _)| bound)
}

#[cfg(test)]
mod tests {
    use super::{Counts, p99_us};

    fn counts(buckets: &[(usize, u64)]) -> Counts {
        let mut counts = Counts::default();
        for (range, count) in buckets {
            counts[*range] = *count;
        }
        counts
    }

    #[test]
    fn p99_ignores_one_slow_fsync_in_a_hundred_but_not_two() {
        assert_eq!(p99_us(counts(&[])), None);
        assert_eq!(p99_us(counts(&[(3, 1)])), Some(1_000));
        assert_eq!(p99_us(counts(&[(0, 50), (3, 49), (8, 1)])), Some(1_000));
        assert_eq!(p99_us(counts(&[(0, 50), (3, 48), (8, 2)])), Some(50_000));
        assert_eq!(p99_us(counts(&[(13, 5)])), Some(1_000_000));
    }
}
