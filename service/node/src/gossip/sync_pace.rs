//! How long syncs of the log take lately: most are quick on any disk, and the slowest ones tell how it does.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_storage::log_sync::{SYNC_DURATION_US_MAX, SyncStats};

/// After this long the syncs of the period before are forgotten.
const PERIOD: Duration = Duration::from_secs(30);

/// How many syncs took how long, since the start.
type Counts = [u64; SYNC_DURATION_US_MAX.len() + 1];

/// The syncs of this period and the one before.
pub(super) struct SyncPace {
    stats: Arc<SyncStats>,
    began: Instant,
    /// What was counted when this period began.
    before: Counts,
    /// What was counted when the period before it began.
    long_before: Counts,
    told: Option<u64>,
}

impl SyncPace {
    /// The pace of a log that is just opened.
    pub(super) fn new(stats: Arc<SyncStats>) -> Self {
        let none = Counts::default();
        Self { stats, began: Instant::now(), before: none, long_before: none, told: None }
    }

    /// So many microseconds, rounded up, were enough for 99 of 100 syncs. When there were none lately, as it was before.
    pub(super) fn p99_us(&mut self) -> Option<u64> {
        let now = self.stats.durations();
        let mut lately = now;
        for (count, before) in lately.iter_mut().zip(self.long_before) {
            *count = count.saturating_sub(before);
        }
        self.told = p99_us(lately).or(self.told);
        if PERIOD <= self.began.elapsed() {
            self.long_before = std::mem::replace(&mut self.before, now);
            self.began = Instant::now();
        }
        self.told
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

    fn counts(taken: &[(usize, u64)]) -> Counts {
        let mut counts = Counts::default();
        for (range, count) in taken {
            counts[*range] = *count;
        }
        counts
    }

    #[test]
    fn one_slow_sync_in_a_hundred_does_not_count_and_two_do() {
        assert_eq!(p99_us(counts(&[])), None);
        assert_eq!(p99_us(counts(&[(3, 1)])), Some(1_000));
        assert_eq!(p99_us(counts(&[(0, 50), (3, 49), (8, 1)])), Some(1_000));
        assert_eq!(p99_us(counts(&[(0, 50), (3, 48), (8, 2)])), Some(50_000));
        assert_eq!(p99_us(counts(&[(13, 5)])), Some(1_000_000));
    }
}
