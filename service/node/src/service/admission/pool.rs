//! The resources of a node, of which a request takes some units.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::service::admission::allowance::{CALLS_BYTES_MAX, LOCK_CALLS_BYTES_MAX, LOGINS_BYTES_MAX};
use crate::service::admission::permit::results::{LARGE_RESULTS_BYTES_MAX, TURNS};
use crate::service::admission::{
    ADMIN_MAX, BODIES_BYTES_MAX, DECODED_BYTES_MAX, LOCK_BODIES_BYTES_MAX, LOCK_WORK_MAX, Limit,
    PAGES_BYTES_MAX, QUEUED_MAX, RESPONSES_BYTES_MAX, SCANS_MAX, WAITING_MAX, WORK_MAX,
};

/// One resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    Work,
    Admin,
    LockWork,
    Queue,
    Waits,
    Scans,
    Bodies,
    LockBodies,
    Decoded,
    Responses,
    Pages,
    LargeResults,
    Calls,
    LockCalls,
    Logins,
    HistoryReads,
    Offloaded,
}

impl Pool {
    pub(super) const ALL: [Self; 17] = [
        Self::Work,
        Self::Admin,
        Self::LockWork,
        Self::Queue,
        Self::Waits,
        Self::Scans,
        Self::Bodies,
        Self::LockBodies,
        Self::Decoded,
        Self::Responses,
        Self::Pages,
        Self::LargeResults,
        Self::Calls,
        Self::LockCalls,
        Self::Logins,
        Self::HistoryReads,
        Self::Offloaded,
    ];

    /// Returns its size on a node, and the limit that it counts as.
    pub(super) const fn limit(self) -> (usize, Limit) {
        match self {
            Self::Work => (WORK_MAX, Limit::Work),
            Self::Admin => (ADMIN_MAX, Limit::Work),
            Self::LockWork => (LOCK_WORK_MAX, Limit::Work),
            Self::Queue => (QUEUED_MAX, Limit::Waits),
            Self::Waits => (WAITING_MAX, Limit::Waits),
            Self::Scans => (SCANS_MAX, Limit::Work),
            Self::Bodies => (BODIES_BYTES_MAX, Limit::Bodies),
            Self::LockBodies => (LOCK_BODIES_BYTES_MAX, Limit::Bodies),
            Self::Decoded => (DECODED_BYTES_MAX, Limit::Bodies),
            Self::Responses => (RESPONSES_BYTES_MAX, Limit::Responses),
            Self::Pages => (PAGES_BYTES_MAX, Limit::Responses),
            Self::LargeResults => (LARGE_RESULTS_BYTES_MAX, Limit::Responses),
            Self::Calls => (CALLS_BYTES_MAX, Limit::Waits),
            Self::LockCalls => (LOCK_CALLS_BYTES_MAX, Limit::Waits),
            Self::Logins => (LOGINS_BYTES_MAX, Limit::Waits),
            Self::HistoryReads | Self::Offloaded => (TURNS, Limit::Work),
        }
    }
}

/// The pools of a node, or one account's share of them: for each its semaphore and its size.
#[derive(Debug)]
pub(super) struct Pools([(Arc<Semaphore>, usize); Pool::ALL.len()]);

impl Pools {
    fn sized(size: impl Fn(Pool) -> usize) -> Self {
        Self(Pool::ALL.map(|pool| (Arc::new(Semaphore::new(size(pool))), size(pool))))
    }

    pub(super) fn of_node() -> Self {
        Self::sized(|pool| pool.limit().0)
    }

    /// Returns one of `shares` equal parts, with one scan at a time.
    pub(super) fn share(shares: usize) -> Self {
        Self::sized(|pool| if pool == Pool::Scans { 1 } else { pool.limit().0.div_ceil(shares) })
    }

    pub(super) const fn size(&self, pool: Pool) -> usize {
        self.0[pool as usize].1
    }

    pub(super) fn semaphore(&self, pool: Pool) -> Arc<Semaphore> {
        Arc::clone(&self.0[pool as usize].0)
    }

    pub(super) fn used(&self, pool: Pool) -> usize {
        let (semaphore, size) = &self.0[pool as usize];
        size - semaphore.available_permits()
    }

    pub(super) fn is_unused(&self) -> bool {
        Pool::ALL.iter().all(|pool| self.used(*pool) == 0)
    }

    /// Returns the permits that `units` cost. What fits the node's pool also fits an unused share of it.
    fn permits(&self, pool: Pool, units: usize) -> (Arc<Semaphore>, u32) {
        let (semaphore, size) = &self.0[pool as usize];
        let units = if units <= pool.limit().0 { units.min(*size) } else { units };
        (Arc::clone(semaphore), u32::try_from(units).unwrap_or(u32::MAX))
    }

    /// Takes permits if they are free and no request queues for them.
    pub(super) fn try_take(&self, pool: Pool, units: usize) -> Option<OwnedSemaphorePermit> {
        let (semaphore, permits) = self.permits(pool, units);
        semaphore.try_acquire_many_owned(permits).ok()
    }

    /// Takes permits, first come first served.
    pub(super) async fn take(
        &self,
        pool: Pool,
        units: usize,
        until: Instant,
    ) -> Option<OwnedSemaphorePermit> {
        let (semaphore, permits) = self.permits(pool, units);
        Box::pin(tokio::time::timeout_at(until, semaphore.acquire_many_owned(permits))).await.ok()?.ok()
    }
}

/// Units of one pool, which return to it when this is dropped.
#[derive(Debug)]
pub struct Charge {
    pub(super) node: OwnedSemaphorePermit,
    pub(super) account: OwnedSemaphorePermit,
}

impl Charge {
    /// Returns the units, such as bytes.
    pub fn units(&self) -> usize {
        self.node.num_permits()
    }

    /// Adds a further charge.
    ///
    /// # Panics
    /// If it is from another pool or another account.
    pub fn merge(&mut self, more: Self) {
        self.node.merge(more.node);
        self.account.merge(more.account);
    }

    /// Returns all but `units` to the pool, when an estimate was too high.
    pub fn shrink_to(&mut self, units: usize) {
        for permit in [&mut self.node, &mut self.account] {
            drop(permit.split(permit.num_permits().saturating_sub(units)));
        }
    }
}
