//! The memory of a result whose size is known only once it has been read.
//!
//! The read begins with a small budget. If the result exceeds that, or the node has no memory for it, it is dropped: the
//! request waits for the memory and reads again. So a request that waits holds no result.

use holdfast_core::limits::ETCD_RESPONSE_BYTES_MAX;
use tokio::sync::OwnedSemaphorePermit;

use crate::service::Result;
use crate::service::admission::pool::Pool;
use crate::service::admission::{Charge, Permit, SMALL_BYTES_MAX};

/// The largest result that counts as an ordinary response.
const ORDINARY_BYTES_MAX: usize = 16 << 20;
/// Bytes of the larger results, in addition.
pub(in crate::service::admission) const LARGE_RESULTS_BYTES_MAX: usize = 512 << 20;
/// Concurrent reads of the history by watchers, and separately jobs of [`Permit::offload`]. An account has one of each.
pub(in crate::service::admission) const TURNS: usize = 4;
/// The budgets of the attempts to read one result.
const BUDGETS: [usize; 3] = [ORDINARY_BYTES_MAX, LARGE_RESULTS_BYTES_MAX / 4, LARGE_RESULTS_BYTES_MAX];
const _: () = assert!(ETCD_RESPONSE_BYTES_MAX == LARGE_RESULTS_BYTES_MAX as u64);

const fn pool_of(bytes: usize) -> Pool {
    if bytes <= ORDINARY_BYTES_MAX { Pool::Responses } else { Pool::LargeResults }
}

/// The attempts to read one result.
#[derive(Debug)]
pub(crate) struct ResultBudget<'p> {
    permit: &'p Permit,
    bytes_max: usize,
    reserved: Option<Charge>,
    /// The size of the last result, unless it exceeded the budget.
    wanted: Option<usize>,
}

impl ResultBudget<'_> {
    /// Returns the bytes that the next attempt may read.
    pub(crate) const fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns the result of an attempt if there is memory for it, which [`Permit::take_result`] then has. `None` stands
    /// for a result over the budget.
    pub(crate) fn accept<T>(&mut self, result: Option<T>, size: impl FnOnce(&T) -> usize) -> Option<T> {
        let reserved = self.reserved.take();
        self.wanted = result.as_ref().map(|result| size(result).min(self.bytes_max));
        let bytes = self.wanted?;
        if SMALL_BYTES_MAX < bytes {
            let reserved = reserved.filter(|reserved| bytes <= reserved.units());
            let mut charge = reserved.or_else(|| self.permit.try_take(pool_of(bytes), bytes))?;
            charge.shrink_to(bytes);
            self.permit.held().response = Some(charge);
        }
        result
    }

    /// Waits for the memory of the next attempt. Returns `false` if the result is too large for any.
    pub(crate) async fn wait(&mut self) -> Result<bool> {
        // The result may grow meanwhile.
        let again = self.wanted.map(|bytes| self.bytes_max.min(bytes + bytes / 4));
        let Some(bytes) = again.or_else(|| BUDGETS.into_iter().find(|bytes| self.bytes_max < *bytes)) else {
            return Ok(false);
        };
        self.permit.end_scan();
        self.reserved = Some(self.permit.take_more(pool_of(bytes), bytes).await?);
        // A large result is read only as far as its memory is reserved.
        self.bytes_max = bytes.max(ORDINARY_BYTES_MAX);
        Ok(true)
    }
}

impl Permit {
    /// Begins to read a result. The previous one stops counting.
    pub(crate) fn result_budget(&self) -> ResultBudget<'_> {
        self.held().response = None;
        ResultBudget { permit: self, bytes_max: ORDINARY_BYTES_MAX, reserved: None, wanted: None }
    }

    /// Waits, without a deadline, until it is the turn of a watcher of this account to read the history.
    pub(crate) async fn history_turn(&self) -> Option<OwnedSemaphorePermit> {
        self.usage.pools.semaphore(Pool::HistoryReads).acquire_owned().await.ok()
    }

    /// Hands over the charge for the last large result of an etcd operation, to be held until that is sent.
    pub fn take_result(&self) -> Option<Charge> {
        self.held().response.take()
    }

    /// Stops counting the request's body and its last result, and returns the scan permit. The request has dropped both
    /// before a long wait.
    pub fn release_memory(&self) {
        let mut held = self.held();
        (held.body, held.decoded, held.response, held.scan) = (None, None, None, None);
    }
}

impl Charge {
    /// Returns whether its pool or its account's share is used up, so that other requests may be waiting for it.
    pub fn is_contended(&self) -> bool {
        [&self.node, &self.account].iter().any(|held| held.semaphore().available_permits() < SMALL_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::service::{Account, Admission, Priority};

    async fn permit(admission: &Arc<Admission>, name: &str) -> Permit {
        let account = Account { name: name.to_owned(), writes_per_second: 1, write_bytes_per_second: 1 };
        admission.admit_for(Some(&account), Priority::Normal, 0).await.unwrap()
    }

    /// Reads a result of this size, and returns its charge and the number of attempts.
    async fn read(permit: &Permit, bytes: usize) -> (Option<Charge>, usize) {
        let (mut budget, mut attempts) = (permit.result_budget(), 1);
        while budget
            .accept(Some(bytes).filter(|bytes| *bytes <= budget.bytes_max()), |bytes| *bytes)
            .is_none()
            && budget.wait().await.unwrap()
        {
            attempts += 1;
        }
        (permit.take_result(), attempts)
    }

    #[tokio::test]
    async fn a_result_is_charged_its_size_or_is_too_large() {
        let admission = Arc::default();
        let permit = permit(&admission, "shop").await;
        for (bytes, charged, attempts) in [
            (SMALL_BYTES_MAX, false, 1),
            (ORDINARY_BYTES_MAX, true, 1),
            (ORDINARY_BYTES_MAX + 1, true, 2),
            (LARGE_RESULTS_BYTES_MAX, true, 3),
            (LARGE_RESULTS_BYTES_MAX + 1, false, 3),
        ] {
            let (charge, made) = read(&permit, bytes).await;
            assert_eq!((charge.map(|charge| charge.units()), made), (charged.then_some(bytes), attempts));
        }
    }

    #[tokio::test]
    async fn an_unsent_result_delays_only_its_own_account() {
        let admission = Arc::default();
        let (shop, other) = (permit(&admission, "shop").await, permit(&admission, "other").await);
        for bytes in [10 << 20, 100 << 20] {
            let unsent = read(&shop, bytes).await.0.unwrap();
            assert!(!unsent.is_contended());
            let mut waiting = Box::pin(read(&shop, bytes));
            assert!((&mut waiting).now_or_never().is_none() && unsent.is_contended());
            assert!(read(&other, bytes).now_or_never().is_some());
            drop(unsent);
            assert!(waiting.await.0.is_some());
        }
    }
}
