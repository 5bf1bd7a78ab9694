//! The counts of requests that the four-letter words show.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// The requests of all sessions since the start of this node, without pings.
#[derive(Default)]
pub(crate) struct Traffic {
    totals: Mutex<Totals>,
    /// Each request without a response holds a reference.
    outstanding: Arc<()>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Totals {
    pub(crate) received: u64,
    pub(crate) sent: u64,
    fastest: Option<Duration>,
    slowest: Duration,
    sum: Duration,
}

impl Traffic {
    /// Counts a request, which is outstanding until the result is dropped.
    pub(crate) fn receive(&self) -> Arc<()> {
        self.totals.lock().received += 1;
        Arc::clone(&self.outstanding)
    }

    pub(crate) fn respond(&self, latency: Duration) {
        let mut totals = self.totals.lock();
        totals.sent += 1;
        totals.fastest = Some(totals.fastest.unwrap_or(latency).min(latency));
        totals.slowest = totals.slowest.max(latency);
        totals.sum += latency;
    }

    pub(crate) fn totals(&self) -> Totals {
        *self.totals.lock()
    }

    pub(crate) fn outstanding(&self) -> usize {
        Arc::strong_count(&self.outstanding) - 1
    }
}

impl Totals {
    /// Returns the least, the mean and the highest latency, in whole milliseconds because older parsers accept no fraction.
    pub(crate) fn latencies(&self) -> [u128; 3] {
        let mean = self.sum.as_millis() / u128::from(self.sent.max(1));
        [self.fastest.unwrap_or_default().as_millis(), mean, self.slowest.as_millis()]
    }
}
