//! Frees the space of purged entries and deleted rows. RocksDB does so by itself while the disk has room for its compactions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_core::domain::Level;
use holdfast_storage::maintenance::{Compactions, RECLAIM_BYTES_MIN, SpaceDemand};
use holdfast_storage::snapshot_store::SnapshotStore;
use holdfast_storage::space::{Fullness, Space};
use holdfast_storage::state_db::VersionReclaimer;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::admission::RECHECK_PERIOD;
use super::monitor::{period, portion};
use crate::Handle;

/// The end of the log that stays in any case. A member that lags by less needs no snapshot, for which it may have no room.
const KEPT_LOG_BYTES: u64 = 1 << 20;
/// This many flushed files are compacted even if no space is needed, because each read looks into all of them.
const UNCOMPACTED_FILES_MAX: usize = 4;
/// So is a single one of this part of the spare bytes. Writes leave room for it, so they could stop before further files exist.
const LARGE_STEP_SHARE: u64 = 4;
/// After a compaction that frees nothing, the pause is this many times as long as it took.
const FUTILE_PAUSES: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest time that the deletion of history waits for a compaction.
const COMPACTION_WAIT_MAX: Duration = Duration::from_secs(60);
/// The time in which a flush and a compaction begin, also on the other members.
const COMPACTION_START: Duration = Duration::from_secs(3);

/// The interval at which the node looks for deleted versions and small files.
const MERGE_PERIOD: Duration = Duration::from_secs(60);

/// Chooses the compaction policy of a database.
fn policy(space: &Space, SpaceDemand { files, live, .. }: SpaceDemand) -> Compactions {
    if space.is_tight {
        Compactions::Stepwise
    } else if live + live.max(RECLAIM_BYTES_MIN) <= files {
        Compactions::Reclaiming
    } else {
        Compactions::Usual
    }
}

impl Handle {
    pub(crate) fn snapshots(&self) -> &Arc<SnapshotStore> {
        &self.consistency().rebuilds.source.store
    }

    /// Whether a stepwise compaction runs, or the pause after one.
    pub(super) fn is_compacting(&self) -> bool {
        self.inner.disks.is_compacting.load(Ordering::Relaxed)
    }

    /// Gives flushes and compactions time to catch up, if there is no room for deletes. Deleted rows need space before they free any.
    pub(crate) async fn wait_for_reclaiming(&self) {
        let began = Instant::now();
        while self.room_for_deletes() == 0
            && began.elapsed()
                < if self.inner.state.current().is_compacting_in_steps() {
                    COMPACTION_WAIT_MAX
                } else {
                    COMPACTION_START
                }
        {
            self.inner.disks.measure.notify_one();
            sleep(RECHECK_PERIOD).await;
        }
    }

    /// Keeps the log short while space is tight.
    pub(super) async fn reclaim_log(&self) {
        loop {
            let space = self.inner.data.space();
            if space.is_tight {
                self.shorten_log(&space).await;
            }
            let log = self.inner.log.db();
            let live = self.log_bytes();
            let maintain = move || {
                let maintenance = log.maintenance();
                maintenance.set_compactions(policy(&space, maintenance.space_demand()));
                maintenance.check_background();
                space.is_tight && KEPT_LOG_BYTES.max(live / 2) <= log.stale_bytes() && log.rewrite_purged()
            };
            if spawn_blocking(maintain).await.is_err() {
                return;
            }
            sleep(period(&space)).await;
        }
    }

    /// Requests a snapshot, and a purge up to the last one. Both requests fail only during shutdown.
    async fn shorten_log(&self, space: &Space) {
        let status = self.status();
        let log = self.inner.log.db();
        let unapplied = log.sizes().bytes_after(status.applied_index);
        if portion(space) + unapplied <= log.sizes().bytes_after(status.snapshot_index) {
            let _ = self.raft.trigger().snapshot().await;
        }
        let purged = status.purged_index.unwrap_or(0);
        let state_bytes = self.inner.state.current().size();
        // Followers keep these entries too, because a full leader transfers its leadership.
        let dependent = self.recent_reports(purged).into_iter().filter(|member| match space.fullness {
            Fullness::Ample => true,
            Fullness::Reserve => member.snapshot < state_bytes,
            Fullness::Spent | Fullness::Exhausted => false,
        });
        let needed_after = dependent.map(|member| member.flushed).filter(|flushed| purged <= *flushed).min();
        let last = log.sizes().purge_point(u64::MAX, KEPT_LOG_BYTES).and_then(|index| index.checked_sub(1));
        let last = last.min(status.snapshot_index).min(needed_after.or(last));
        if let Some(last) = last.filter(|last| purged < *last) {
            let _ = self.raft.trigger().purge_log(last).await;
        }
    }

    /// Compacts the state in steps while space is tight.
    pub(super) async fn reclaim_state(&self) {
        loop {
            let handle = self.clone();
            let Ok(pause) = spawn_blocking(move || handle.compact_state()).await else { return };
            let began = Instant::now();
            let trimmed = self.inner.counters.apply_load().background;
            // Deleted history ends the pause, because the next compaction then frees something.
            while began.elapsed() < pause
                && self.inner.data.space().is_tight
                && self.inner.counters.apply_load().background == trimmed
            {
                sleep(period(&self.inner.data.space())).await;
            }
            self.inner.disks.is_compacting.store(false, Ordering::Relaxed);
            sleep(period(&self.inner.data.space())).await;
        }
    }

    /// Keeps the size and the number of the state's files in proportion to its rows. While space is tight, the stepwise compactions
    /// do that.
    pub(super) async fn maintain_files(&self) {
        let mut reclaimer = VersionReclaimer::default();
        loop {
            sleep(MERGE_PERIOD).await;
            let handle = self.clone();
            reclaimer = spawn_blocking(move || handle.reclaim_versions(reclaimer)).await.unwrap_or_default();
            while !self.inner.data.space().is_tight {
                let state = self.inner.state.current();
                if !spawn_blocking(move || state.merge_small_files()).await.unwrap_or(false) {
                    break;
                }
            }
        }
    }

    /// Frees the space of deleted versions, if they are many. Blocks.
    fn reclaim_versions(&self, mut reclaimer: VersionReclaimer) -> VersionReclaimer {
        if self.cluster_level() >= Level::HOLDS
            && !self.inner.data.space().is_tight
            && let Ok(history_bytes) = self.read(|view| Ok(view.meta()?.counters.history_bytes))
            && reclaimer.run(&self.inner.state.current(), history_bytes)
        {
            self.snapshots().release_replaced_files();
        }
        reclaimer
    }

    /// Runs a compaction if one is due, and returns the pause after it. Blocks.
    fn compact_state(&self) -> Duration {
        let space = self.inner.data.space();
        let state = self.inner.state.current();
        let maintenance = state.maintenance();
        let before = maintenance.space_demand();
        maintenance.set_compactions(policy(&space, before));
        maintenance.check_background();
        let needs_space = space.is_low || space.spare_bytes / LARGE_STEP_SHARE < space.step_bytes;
        if !space.is_tight || state.uncompacted_files() < if needs_space { 1 } else { UNCOMPACTED_FILES_MAX }
        {
            return Duration::ZERO;
        }
        self.inner.disks.is_compacting.store(true, Ordering::Relaxed);
        let began = Instant::now();
        let trimmed = self.inner.counters.apply_load().background;
        state.compact_in_steps(|| self.snapshots().release_replaced_files());
        let freed = before.files.saturating_sub(maintenance.space_demand().files);
        let is_futile = freed < KEPT_LOG_BYTES && self.inner.counters.apply_load().background == trimmed;
        if is_futile { PAUSE_MIN.max(began.elapsed() * FUTILE_PAUSES) } else { Duration::ZERO }
    }

    /// On the leader, lets a full member skip the entries that it has no space for, once a snapshot is small enough for it.
    /// Otherwise it would never reach the deletes that follow them.
    pub(super) async fn relieve_full_members(&self) {
        let mut rewritten_at = None;
        loop {
            sleep(PAUSE_MIN).await;
            let Some(member) = self.stuck_member().filter(|_| self.status().leading.is_some()) else {
                continue;
            };
            let history = self
                .read(|view| Ok((view.meta()?.counters.history_bytes, view.highest_compacted_revision()?)));
            let Ok((history_bytes, compacted)) = history else { return };
            let state = self.inner.state.current();
            let snapshots = Arc::clone(self.snapshots());
            if state.size() <= member.snapshot {
                // Errors mean that the node stops.
                let _ = spawn_blocking(move || snapshots.release_replaced_files()).await;
                let _ = self.raft.trigger().snapshot().await;
                let _ = self.raft.trigger().purge_log(member.flushed + 1).await;
            } else if history_bytes < member.snapshot && rewritten_at.replace(compacted) != Some(compacted) {
                // With ample space of its own, this node would keep the deleted rows in its files for long.
                let began = Instant::now();
                let _ = spawn_blocking(move || state.rewrite(|| snapshots.release_replaced_files())).await;
                sleep(began.elapsed() * FUTILE_PAUSES).await;
            }
        }
    }
}
