//! Limits writes to a fixed rate for each cluster, with exponential backoff for a value that has to be
//! rewritten repeatedly. Otherwise two writers that correct each other would fill the key's history.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Average interval between writes to one cluster.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// Writes allowed at once after an idle period, so that a `kubectl apply` of a directory does not wait.
const BURST: u32 = 50;
/// Writes of one value before the backoff starts.
const REWRITES_FREE: u32 = 3;
/// The first backoff. It doubles with each further write.
const REWRITE_PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest backoff.
const REWRITE_PAUSE_MAX: Duration = Duration::from_secs(300);
/// A value's backoff is reset once it has not been written for this long after its backoff ended.
const REWRITES_TTL: Duration = Duration::from_secs(60);

/// The rate limiter for all clusters and values.
#[derive(Debug, Default)]
pub(super) struct WriteLimiter {
    /// For each cluster, the time at which its writes would have ended at the average rate. A past time is
    /// irrelevant.
    clusters: BTreeMap<String, Instant>,
    values: BTreeMap<String, Rewrites>,
}

/// The recent writes of one value.
#[derive(Debug, Clone, Copy)]
struct Rewrites {
    count: u32,
    last: Instant,
}

impl Rewrites {
    /// Returns the backoff after the last write.
    fn pause(self) -> Duration {
        match self.count.checked_sub(REWRITES_FREE) {
            None => Duration::ZERO,
            Some(further) => REWRITE_PAUSE_MIN.saturating_mul(1 << further.min(16)).min(REWRITE_PAUSE_MAX),
        }
    }
}

impl WriteLimiter {
    /// Admits a write that is about to be sent. `value` identifies the resource and the value.
    ///
    /// # Errors
    /// The time to wait, if the write exceeds a limit.
    pub(super) fn try_acquire(&mut self, cluster: &str, value: &str, now: Instant) -> Result<(), Duration> {
        self.clusters.retain(|_, due| now < *due);
        self.values.retain(|_, rewrites| now < rewrites.last + rewrites.pause() + REWRITES_TTL);
        if let Some(rewrites) = self.values.get(value) {
            let next = rewrites.last + rewrites.pause();
            if now < next {
                return Err(next - now);
            }
        }
        let due = self.clusters.get(cluster).copied().unwrap_or(now);
        let burst = WRITE_INTERVAL * (BURST - 1);
        if now + burst < due {
            return Err(due - now - burst);
        }
        self.clusters.insert(cluster.to_owned(), due + WRITE_INTERVAL);
        let rewrites = self.values.entry(value.to_owned()).or_insert(Rewrites { count: 0, last: now });
        *rewrites = Rewrites { count: rewrites.count.saturating_add(1), last: now };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{BURST, REWRITE_PAUSE_MAX, REWRITES_TTL, WRITE_INTERVAL, WriteLimiter};
    use std::time::{Duration, Instant};

    #[test]
    fn a_cluster_gets_a_burst_and_then_a_steady_rate() {
        let mut limiter = WriteLimiter::default();
        let mut now = Instant::now();
        let mut write = |value: u32, now| limiter.try_acquire("prod", &value.to_string(), now);
        for value in 0..BURST {
            assert_eq!(write(value, now), Ok(()), "{value}");
        }
        assert_eq!(write(100, now), Err(WRITE_INTERVAL));
        now += WRITE_INTERVAL;
        assert_eq!(write(100, now), Ok(()));
        assert_eq!(write(101, now), Err(WRITE_INTERVAL));
        assert_eq!(limiter.try_acquire("other", "102", now), Ok(()), "clusters do not wait for each other");
    }

    #[test]
    fn repeated_corrections_back_off_exponentially() {
        let mut limiter = WriteLimiter::default();
        let mut now = Instant::now();
        let mut pauses = Vec::new();
        for _ in 0..14 {
            let pause = limiter.try_acquire("prod", "color", now).err().unwrap_or_default();
            now += pause;
            pauses.push(pause.as_secs());
            if !pause.is_zero() {
                assert_eq!(limiter.try_acquire("prod", "color", now), Ok(()));
            }
        }
        assert_eq!(pauses, [0, 0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert_eq!(limiter.try_acquire("prod", "shape", now), Ok(()), "other values do not wait");

        now += REWRITE_PAUSE_MAX + REWRITES_TTL;
        for _ in 0..3 {
            assert_eq!(limiter.try_acquire("prod", "color", now), Ok(()));
        }
        assert_eq!(limiter.try_acquire("prod", "color", now), Err(Duration::from_secs(1)));
        assert_eq!(limiter.values.len(), 1, "what was forgotten takes no room");
    }
}
