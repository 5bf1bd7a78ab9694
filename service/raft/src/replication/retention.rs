//! Bounds the Raft log in entries and in bytes. All purging is decided here, except after a snapshot is installed and when
//! the disk is nearly full.
//!
//! With `unit` for `--raft-snapshot-bytes`, and `budget` for 8 units or the size of the latest snapshot, whichever is larger:
//!
//! | Bytes of log | Action |
//! |---|---|
//! | 1 unit before the snapshot | Older entries are purged. |
//! | 1 unit after the snapshot | A snapshot is taken, unless a member is [catching up](crate::snapshots::catch_up_tracker). |
//! | Half the budget after the snapshot | While that member makes progress, large writes are throttled, and its snapshot is sent at full speed. |
//! | The budget after the snapshot | A snapshot is taken regardless. |
//! | The budget and 2 units in total | Replication to members that still block a purge is interrupted. |
//! | The budget and 4 units in total | The node accepts no new work as leader, and no entries as follower. |

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Handle;
use crate::RaftConfig;
use crate::snapshots::{SnapshotSource, meta_of};

const BUDGET_UNITS: u64 = 8;
const INTERRUPT_UNITS: u64 = 2;
const FULL_UNITS: u64 = 4;
/// Throttled writes add one unit in this time, so the second half of the budget lasts at least a minute.
const THROTTLED_UNIT_TIME: Duration = Duration::from_secs(16);
/// Entries up to this size, such as those of locks and sessions, are never throttled.
const UNTHROTTLED_ENTRY_BYTES: usize = 1 << 10;
/// The fewest entries worth a purge for their number alone.
const PURGE_ENTRIES: u64 = 1_024;
/// openraft reads all committed entries into memory at once to apply them. So a follower takes no further ones while those have this
/// size.
const UNAPPLIED_BYTES_MAX: u64 = 32 << 20;
/// The time that it waits for them before it rejects a request.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The log is checked whenever the Raft status changes, and at least this often.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The size limit and the throttle for new log entries.
#[derive(Debug, Default)]
pub(crate) struct LogAdmission(Mutex<LogLimits>);

#[derive(Debug, Default)]
struct LogLimits {
    /// The size at which the log is full.
    full_bytes: Option<u64>,
    throttle: Option<WriteThrottle>,
}

#[derive(Debug, Clone, Copy)]
struct WriteThrottle {
    unit: u64,
    /// When the next large entry is admitted.
    open_at: Instant,
}

impl LogAdmission {
    fn update(&self, full_bytes: u64, throttle: Option<WriteThrottle>) {
        let mut limits = self.0.lock();
        let throttle = throttle.map(|new| limits.throttle.unwrap_or(new));
        *limits = LogLimits { full_bytes: Some(full_bytes), throttle };
    }

    fn is_full(&self, log_bytes: u64) -> bool {
        self.0.lock().full_bytes.is_some_and(|full| full <= log_bytes)
    }

    fn passes_throttle(&self, entry_bytes: usize, now: Instant) -> bool {
        let mut limits = self.0.lock();
        let Some(throttle) = limits.throttle.as_mut().filter(|_| entry_bytes > UNTHROTTLED_ENTRY_BYTES)
        else {
            return true;
        };
        let is_open = throttle.open_at <= now;
        if is_open {
            throttle.open_at = now + THROTTLED_UNIT_TIME.mul_f64(entry_bytes as f64 / throttle.unit as f64);
        }
        is_open
    }
}

impl Handle {
    /// The size of the entries in this node's log.
    pub fn log_bytes(&self) -> u64 {
        self.inner.log.db().sizes().bytes_after(None)
    }

    /// Whether the log has to be purged before it may grow.
    pub(crate) fn is_log_full(&self) -> bool {
        self.inner.disks.log.is_full(self.log_bytes())
    }

    /// On a follower, waits a moment if applying has fallen far behind. Returns whether it can take further entries.
    pub(crate) async fn wait_for_apply(&self) -> bool {
        let committed = self.raft.metrics().borrow_watched().local_committed.map(|id| id.index());
        let needed =
            committed.and_then(|last| self.inner.log.db().sizes().purge_point(last, UNAPPLIED_BYTES_MAX));
        match needed {
            Some(index) if self.applied().index < Some(index) => {
                tokio::time::timeout(APPLY_TIMEOUT, self.wait_applied(index)).await.is_ok()
            }
            Some(_) | None => true,
        }
    }

    /// Whether the leader may append an entry of this size for new work.
    pub(crate) fn log_admits(&self, entry_bytes: usize) -> bool {
        !self.is_log_full() && self.inner.disks.log.passes_throttle(entry_bytes, Instant::now())
    }

    /// Takes snapshots and purges the log as the settings require. Runs until Raft stops.
    pub async fn bound_log(self, settings: RaftConfig) {
        let mut status = self.watch_status();
        while self.check_log(&settings).await.is_some() {
            if let Ok(Err(_)) = tokio::time::timeout(CHECK_PERIOD, status.changed()).await {
                return;
            }
        }
    }

    /// Returns `None` when Raft has stopped.
    async fn check_log(&self, settings: &RaftConfig) -> Option<()> {
        let SnapshotSource { store, catch_up_tracker, .. } = &self.consistency().rebuilds.source;
        let log = self.inner.log.db();
        let unit = settings.snapshot_bytes;
        let now = Instant::now();
        let budget = store.newest().map_or(0, |snapshot| snapshot.size()).max(BUDGET_UNITS * unit);
        let [snapshot, purged] = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            [metrics.snapshot, metrics.purged].map(|id| id.map(|id| id.index()))
        };
        let applied = self.applied().index;
        let (total, since_snapshot, purge_by_bytes) = {
            let sizes = log.sizes();
            let since_snapshot = sizes.bytes_after(snapshot).saturating_sub(sizes.bytes_after(applied));
            (sizes.bytes_after(None), since_snapshot, snapshot.and_then(|last| sizes.purge_point(last, unit)))
        };

        let is_throttled = budget / 2 <= since_snapshot && catch_up_tracker.is_progressing(now);
        let throttle = is_throttled.then_some(WriteThrottle { unit, open_at: now });
        self.inner.disks.log.update(budget + FULL_UNITS * unit, throttle);
        // At the limited rate, this log might be gone before the snapshot has arrived, and so might that of the next one.
        self.inner.pool.suspend_transfer_limit(is_throttled);
        catch_up_tracker.set_over_budget(budget <= since_snapshot);
        if unit <= since_snapshot {
            // The state machine declines while it keeps the log for a member.
            self.raft.trigger().snapshot().await.ok()?;
        }

        // An older snapshot is no fallback once the log has been purged past it, and it keeps obsolete state files.
        let older = store.second_newest().and_then(|older| meta_of(older.meta()).ok());
        if older.is_some_and(|older| older.last_log_id.map(|id| id.index()) <= purged) {
            let store = Arc::clone(store);
            tokio::task::spawn_blocking(move || store.keep_newest()).await.ok()?;
        }

        let purge_by_count = snapshot
            .and_then(|last| last.checked_sub(settings.keep_entries))
            .filter(|index| purged.map_or(0, |purged| purged + 1) + PURGE_ENTRIES <= index + 1);
        let Some(index) = purge_by_bytes.max(purge_by_count).filter(|index| purged < Some(*index)) else {
            return Some(());
        };
        // A leader postpones this while it replicates any of these entries.
        self.raft.trigger().purge_log(index).await.ok()?;
        if budget + INTERRUPT_UNITS * unit <= total {
            catch_up_tracker.interrupt_replication_up_to(index);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::{LogAdmission, THROTTLED_UNIT_TIME, UNTHROTTLED_ENTRY_BYTES, WriteThrottle};

    #[test]
    fn the_throttle_limits_the_rate_of_large_entries_only() {
        let admission = LogAdmission::default();
        let now = Instant::now();
        let throttle = |open_at| Some(WriteThrottle { unit: 1 << 20, open_at });
        admission.update(100, throttle(now));
        assert!(admission.is_full(100) && !admission.is_full(99));
        assert!(admission.passes_throttle(1 << 19, now));
        admission.update(100, throttle(now));
        assert!(!admission.passes_throttle(1 << 19, now + THROTTLED_UNIT_TIME / 4));
        assert!(admission.passes_throttle(UNTHROTTLED_ENTRY_BYTES, now));
        assert!(admission.passes_throttle(1 << 19, now + THROTTLED_UNIT_TIME / 2));
        admission.update(100, None);
        assert!(admission.passes_throttle(1 << 19, now));
    }
}
