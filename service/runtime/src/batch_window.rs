//! Decides when the next batch of requests may start, while earlier ones are in flight.
//!
//! A request is cheap, but each batch costs messages and a sync. So a batch waits for the earlier ones to end, and load makes
//! batches larger rather than more frequent. But it waits no longer than `SPACING` after the start of the previous one: a batch
//! that takes longer than that is waiting for a network or a disk, and the next one can wait at the same time.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The time between the starts of overlapping batches. With 0.5 ms, busy nodes on one host need a quarter more CPU for a write.
const SPACING: Duration = Duration::from_millis(2);
/// No batch overlaps this many requests or bytes. More would only queue ahead of the urgent requests that come later.
const OVERLAPPED_REQUESTS_MAX: usize = 512;
const OVERLAPPED_BYTES_MAX: usize = 2 << 20;

/// The limits on batches in flight.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct BatchLimits {
    immediate: usize,
    overlapping: usize,
}

impl BatchLimits {
    /// Up to `immediate` batches start without waiting. Further ones are spaced, up to a total of `overlapping`.
    #[must_use]
    pub const fn new(immediate: usize, overlapping: usize) -> Self {
        Self { immediate, overlapping }
    }
}

/// The batches of one queue that are in flight.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct BatchWindow {
    in_flight: Mutex<InFlight>,
    ended: Notify,
}

#[derive(Debug, Default)]
struct InFlight {
    batches: usize,
    requests: usize,
    bytes: usize,
    last_start: Option<Instant>,
}

/// When the next batch may start, unless another one ends first.
#[derive(Debug, PartialEq, Eq)]
enum NextStart {
    Now,
    At(Instant),
    Never,
}

impl InFlight {
    fn next_start(&self, limits: BatchLimits) -> NextStart {
        let Some(last_start) = self.last_start.filter(|_| self.batches >= limits.immediate) else {
            return NextStart::Now;
        };
        let may_overlap = self.batches < limits.overlapping
            && self.requests < OVERLAPPED_REQUESTS_MAX
            && self.bytes < OVERLAPPED_BYTES_MAX;
        if may_overlap { NextStart::At(last_start + SPACING) } else { NextStart::Never }
    }
}

impl BatchWindow {
    /// Waits until a batch may start. Only one task at a time may be between this call and [`Self::start`].
    pub async fn wait(&self, limits: BatchLimits) {
        loop {
            let ended = self.ended.notified();
            let next_start = self.in_flight.lock().next_start(limits);
            match next_start {
                NextStart::Now => return,
                NextStart::At(time) if time <= Instant::now() => return,
                NextStart::At(time) => drop(tokio::time::timeout_at(time, ended).await),
                NextStart::Never => ended.await,
            }
        }
    }

    /// Counts a batch as in flight, until the result is dropped.
    pub fn start(&self, requests: usize, bytes: usize) -> StartedBatch<'_> {
        let mut in_flight = self.in_flight.lock();
        in_flight.batches += 1;
        in_flight.requests += requests;
        in_flight.bytes += bytes;
        in_flight.last_start = Some(Instant::now());
        StartedBatch { window: self, requests, bytes }
    }
}

/// A batch in flight.
#[derive(Debug)]
#[must_use = "the batch ends when this is dropped"]
#[non_exhaustive]
pub struct StartedBatch<'a> {
    window: &'a BatchWindow,
    requests: usize,
    bytes: usize,
}

impl Drop for StartedBatch<'_> {
    fn drop(&mut self) {
        let mut in_flight = self.window.in_flight.lock();
        in_flight.batches -= 1;
        in_flight.requests -= self.requests;
        in_flight.bytes -= self.bytes;
        drop(in_flight);
        self.window.ended.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const LIMITS: BatchLimits = BatchLimits::new(1, 3);

    fn next_start(window: &BatchWindow) -> NextStart {
        window.in_flight.lock().next_start(LIMITS)
    }

    #[test]
    fn batches_overlap_after_the_spacing_and_up_to_their_limit() {
        let window = BatchWindow::default();
        assert_eq!(next_start(&window), NextStart::Now);
        let began = Instant::now();
        let mut batches = vec![window.start(1, 1), window.start(1, 1)];
        assert!(matches!(next_start(&window), NextStart::At(time) if time >= began + SPACING));
        batches.push(window.start(1, 1));
        assert_eq!(next_start(&window), NextStart::Never);
        batches.clear();
        assert_eq!(next_start(&window), NextStart::Now);
    }

    #[tokio::test]
    async fn the_next_batch_waits_for_the_end_of_a_large_one() {
        for (requests, bytes) in [(OVERLAPPED_REQUESTS_MAX, 1), (1, OVERLAPPED_BYTES_MAX)] {
            let window = BatchWindow::default();
            let large = window.start(requests, bytes);
            assert_eq!(next_start(&window), NextStart::Never);
            let mut waiting = Box::pin(window.wait(LIMITS));
            assert_eq!((&mut waiting).now_or_never(), None);
            drop(large);
            assert_eq!(waiting.now_or_never(), Some(()));
        }
    }
}
