//! Measures the free space, maintains the reserve, and publishes the result. It never waits for space itself.

use std::time::Duration;

use holdfast_storage::space::Space;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};

use super::admission::RECHECK_PERIOD;
use crate::Handle;

/// The interval between checks of the free space, and the shorter one while space is short.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
const TIGHT_CHECK_PERIOD: Duration = Duration::from_millis(100);
/// The interval at which the whole write-ahead log is read. The checks in between read only its new records.
const REREAD_PERIOD: Duration = Duration::from_secs(10);
/// When space is tight, the memtables and the log since the last snapshot each get this part of it.
const SPARE_SHARE: u64 = 8;
/// They get at least this much.
pub(super) const PORTION_BYTES_MIN: u64 = 2 << 20;

/// Returns the interval at which the tasks for the disk look at it.
pub(super) const fn period(space: &Space) -> Duration {
    if space.is_tight { TIGHT_CHECK_PERIOD } else { CHECK_PERIOD }
}

/// Returns the size at which a memtable is flushed, or the log is purged, when space is tight.
pub(super) fn portion(space: &Space) -> u64 {
    PORTION_BYTES_MIN.max(space.spare_bytes / SPARE_SHARE)
}

impl Handle {
    pub(super) async fn monitor_space(&self) {
        let mut flush: Option<JoinHandle<()>> = None;
        let mut flushed_at = Instant::now();
        let mut flushed_index = None;
        let mut reread_at = Instant::now();
        loop {
            let is_reread_due = REREAD_PERIOD <= reread_at.elapsed();
            if is_reread_due {
                reread_at = Instant::now();
            }
            let handle = self.clone();
            let measure = move || {
                let log = handle.databases().0;
                if is_reread_due {
                    log.recheck_files();
                } else {
                    log.check_files();
                }
                handle.measure_space()
            };
            // The task fails only while the node exits.
            let Ok(unflushed) = spawn_blocking(measure).await else { return };
            let space = self.inner.data.space();
            // Small files are small steps for a compaction. And a delete, however small, frees nothing until it is flushed.
            let is_due = (space.is_tight && portion(&space) <= unflushed)
                || (space.is_low
                    && flushed_at.elapsed() >= CHECK_PERIOD
                    && flushed_index != self.applied().index
                    && !self.is_compacting());
            if is_due && flush.as_ref().is_none_or(JoinHandle::is_finished) {
                flushed_at = Instant::now();
                flushed_index = self.applied().index;
                let state = self.inner.state.current();
                // A failure is sticky.
                flush = Some(spawn_blocking(move || drop(state.can_flush().then(|| state.flush()))));
            }
            if timeout(period(&space), self.inner.disks.measure.notified()).await.is_ok() {
                sleep(RECHECK_PERIOD).await;
            }
        }
    }

    /// Measures once, and returns the bytes of the state that are only in memory. Blocks.
    fn measure_space(&self) -> u64 {
        let data = &self.inner.data;
        let (log, state) = self.databases();
        let before = data.space();
        if before.is_tight {
            self.snapshots().release_replaced_files();
        }
        // In this order, so that what lands during the measurement counts twice rather than not at all.
        let settled = self.inner.disks.ledger.lock().settled;
        let demand = state.maintenance().space_demand();
        let space = match data.volume().replenish(before.wanted_reserve_bytes) {
            Ok(usage) => {
                before.next(usage, demand.unflushed, demand.files + demand.unflushed + self.log_bytes())
            }
            Err(error) => {
                tracing::warn!(%error, "failed to read free disk space");
                before
            }
        };
        let step = if space.is_tight { state.largest_flushed_file().max(demand.unflushed) } else { 0 };
        let space = space.with_step(step, state.is_compacting());
        data.report_space(space);
        let quorum = self.quorum_limits();
        let mut ledger = self.inner.disks.ledger.lock();
        ledger.measured = settled;
        ledger.quorum = quorum;
        drop(ledger);
        // The log is usually purged before that.
        log.limit_memtable(2 * portion(&space));
        demand.unflushed
    }
}
