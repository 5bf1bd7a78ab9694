//! The rate limit shared by all outgoing file transfers of a node.
//!
//! A sender reserves a time slot for each chunk, and the slots follow each other at the configured
//! rate. Concurrent transfers therefore get equal shares. Idle time earns no credit, so the disk
//! and the network see a steady stream without bursts.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Schedules the chunks of all senders of a node.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    bytes_per_second: NonZeroU64,
    /// The start of the next free slot; `None` before the first chunk.
    next: Mutex<Option<Instant>>,
    is_suspended: AtomicBool,
}

impl RateLimiter {
    pub(crate) fn new(bytes_per_second: NonZeroU64) -> Self {
        Self { bytes_per_second, next: Mutex::default(), is_suspended: AtomicBool::new(false) }
    }

    pub(crate) fn suspend(&self, is_suspended: bool) {
        self.is_suspended.store(is_suspended, Ordering::Relaxed);
    }

    /// Waits until `bytes` may be read and sent. A cancelled call still uses its slot.
    pub(super) async fn acquire(&self, bytes: usize) {
        if !self.is_suspended.load(Ordering::Relaxed) {
            tokio::time::sleep_until(self.reserve(bytes, Instant::now())).await;
        }
    }

    /// Reserves a slot for `bytes`, not before `now`, and returns its start.
    fn reserve(&self, bytes: usize, now: Instant) -> Instant {
        let nanoseconds = (bytes as u64).saturating_mul(1_000_000_000) / self.bytes_per_second;
        let mut next = self.next.lock();
        let slot = next.map_or(now, |next| next.max(now));
        *next = Some(slot + Duration::from_nanos(nanoseconds));
        slot
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;
    use std::time::Duration;

    use tokio::time::Instant;

    use super::RateLimiter;

    const SECOND: Duration = Duration::from_secs(1);

    /// A limit of 1,000 bytes per second.
    fn rate_limiter() -> RateLimiter {
        RateLimiter::new(NonZeroU64::new(1_000).unwrap())
    }

    #[test]
    fn a_sender_that_is_always_ready_gets_the_whole_rate_and_no_more() {
        let rate_limiter = rate_limiter();
        let begin = Instant::now();
        let mut now = begin;
        for chunk in 0..100 {
            now = rate_limiter.reserve(100, now);
            assert_eq!(now - begin, chunk * SECOND / 10);
        }
    }

    #[test]
    fn several_senders_share_the_rate_in_equal_parts() {
        let rate_limiter = rate_limiter();
        let begin = Instant::now();
        // For each sender, the time at which it is ready and the number of chunks sent. The third
        // joins later.
        let mut senders = [(begin, 0_u32), (begin, 0), (begin + 5 * SECOND, 0)];
        loop {
            let (now, sent) = senders.iter_mut().min_by_key(|(ready, _)| *ready).unwrap();
            if begin + 11 * SECOND <= *now {
                break;
            }
            *now = rate_limiter.reserve(100, *now);
            *sent += 1;
        }
        let sent = senders.map(|(_, sent)| sent);
        assert!(sent.iter().sum::<u32>() <= 113, "{sent:?} chunks in 11 s, and one for each that waits");
        assert!(sent[0].abs_diff(sent[1]) <= 1 && sent[0] >= 43, "{sent:?}");
        assert!((19..=22).contains(&sent[2]), "a third of 6 s: {sent:?}");
    }

    #[test]
    fn idle_time_does_not_allow_a_burst() {
        let rate_limiter = rate_limiter();
        let begin = Instant::now();
        assert_eq!(rate_limiter.reserve(500, begin), begin);
        let later = begin + 60 * SECOND;
        assert_eq!(rate_limiter.reserve(1_000, later), later);
        assert_eq!(rate_limiter.reserve(1_000, later), later + SECOND);
    }

    #[test]
    fn the_highest_rate_and_the_largest_chunk_do_not_overflow() {
        let rate_limiter = RateLimiter::new(NonZeroU64::MAX);
        let now = Instant::now();
        assert_eq!(
            (rate_limiter.reserve(usize::MAX, now), rate_limiter.reserve(1, now)),
            (now, now + Duration::from_nanos(1))
        );
    }
}
