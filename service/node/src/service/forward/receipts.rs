//! The time at which the leader first received a batch of renewals.
//!
//! A follower repeats such a batch on its other connection. Either copy can arrive seconds late, when its client may be dead,
//! and must not renew the session again. The first receipt is still no earlier than the client's request.

use std::collections::{HashMap, VecDeque};

use parking_lot::Mutex;

use crate::service::Service;

/// The time for which a batch is remembered. A connection that is silent for longer has been closed.
const KEPT_MS: u64 = 30_000;

tokio::task_local! {
    static RECEIVED_AT_MS: u64;
}

#[derive(Default)]
pub(super) struct Receipts(Mutex<KnownBatches>);

#[derive(Default)]
struct KnownBatches {
    received_at_ms: HashMap<u64, u64>,
    oldest_first: VecDeque<u64>,
}

impl Receipts {
    fn first_receipt_ms(&self, batch: u64, now_ms: u64) -> u64 {
        let mut known = self.0.lock();
        let KnownBatches { received_at_ms, oldest_first } = &mut *known;
        while let Some(oldest) = oldest_first.front()
            && received_at_ms[oldest] + KEPT_MS < now_ms
        {
            received_at_ms.remove(oldest);
            oldest_first.pop_front();
        }
        *received_at_ms.entry(batch).or_insert_with(|| {
            oldest_first.push_back(batch);
            now_ms
        })
    }

    /// Executes a copy of a batch as if it had arrived with the first one.
    pub(super) async fn execute<F: Future>(&self, batch: u64, now_ms: u64, operations: F) -> F::Output {
        RECEIVED_AT_MS.scope(self.first_receipt_ms(batch, now_ms), operations).await
    }
}

impl Service {
    /// Returns the time from which the running operation renews a session.
    pub(in crate::service) fn received_at_ms(&self) -> u64 {
        RECEIVED_AT_MS.try_with(|at_ms| *at_ms).unwrap_or_else(|_| self.leases.now_ms())
    }
}

#[cfg(test)]
mod tests {
    use super::{KEPT_MS, Receipts};

    #[test]
    fn a_copy_has_the_time_of_the_first_until_that_is_forgotten() {
        let receipts = Receipts::default();
        assert_eq!(receipts.first_receipt_ms(1, 100), 100);
        assert_eq!(receipts.first_receipt_ms(2, 200), 200);
        assert_eq!(receipts.first_receipt_ms(1, 4_000), 100);
        assert_eq!(receipts.first_receipt_ms(2, KEPT_MS + 200), 200);
        assert_eq!(receipts.0.lock().received_at_ms.len(), 1);
    }
}
