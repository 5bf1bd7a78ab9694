//! How long syncs of the log take lately: most are quick on any disk, and the slowest ones tell how it does.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_storage::log_sync::{SYNC_DURATION_US_MAX, SyncStats};

/// After this long the syncs of the period before are forgotten.
const PERIOD: Duration = Duration::from_secs(30);

/// How many syncs took how long, since the start.
type Counts = [u64; SYNC_DURATION_US_MAX.len() + 1];

/// The syncs of this period and the one before.
pub(super) struct FsyncLatency {
    stats: Arc<SyncStats>,
    period_start: Instant,
    /// What was counted when this period began.
    at_period_start: Counts,
    /// What was counted when the period before it began.
    at_previous_period_start: Counts,
    last_p99_us: Option<u64>,
}

impl FsyncLatency {
    /// The pace of a log that is just opened.
    pub(super) fn new(stats: Arc<SyncStats>) -> Self {
        let none = Counts::default();
        Self {
            stats,
            period_start: Instant::now(),
            at_period_start: none,
            at_previous_period_start: none,
            last_p99_us: None,
        }
    }

    /// So many microseconds, rounded up, were enough for 99 of 100 syncs. When there were none lately, as it was before.
    pub(super) fn p99_us(&mut self) -> Option<u64> {
        let now = self.stats.durations();
        let mut recent = now;
        for (count, earlier) in recent.iter_mut().zip(self.at_previous_period_start) {
            *count = count.saturating_sub(earlier);
        }
        self.last_p99_us = p99_us(recent).or(self.last_p99_us);
        if PERIOD <= self.period_start.elapsed() {
            self.at_previous_period_start = std::mem::replace(&mut self.at_period_start, now);
            self.period_start = Instant::now();
        }
        self.last_p99_us
    }
}

/// The upper bound of the range that the 99th of 100 falls into. Those beyond all bounds count as the last one.
fn p99_us(counts: Counts) -> Option<u64> {
    let all: u64 = counts.iter().sum();
    let mut slower = all;
    let longest = SYNC_DURATION_US_MAX.last().copied();
    let bounds = SYNC_DURATION_US_MAX.into_iter().chain(longest);
    let found = bounds.zip(counts).find(|(_, count)| {
        slower -= count;
        slower <= all / 100
    });
    found.filter(|_| 0 < all).map(|(bound, _)| bound)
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
