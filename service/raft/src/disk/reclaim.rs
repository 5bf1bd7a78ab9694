//! Frees the space of purged entries, deleted rows and old snapshots. It decides what the state's compactor is asked for.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_storage::maintenance::{Compactions, RECLAIM_BYTES_MIN, SpaceDemand};
use holdfast_storage::snapshot_store::SnapshotStore;
use holdfast_storage::space::{Fullness, Space};
use holdfast_storage::state_db::{Compaction, CompactionError, StateDb, Survey};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::admission::RECHECK_PERIOD;
use super::monitor::{period, portion};
use crate::Handle;
use crate::snapshots::SnapshotSource;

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

/// The shortest interval between two warnings about failed compactions.
const WARNING_PERIOD: Duration = Duration::from_secs(30);
/// The interval at which the node looks for dead and small files.
const SURVEY_PERIOD: Duration = Duration::from_secs(10);
/// A log is quiet if it has grown by less than [`KEPT_LOG_BYTES`] in this time.
const QUIET_PERIOD: Duration = Duration::from_secs(20);
/// A log or a snapshot of less than this is never too large for its state.
const OVERSIZED_BYTES_MIN: u64 = 2 << 20;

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

    /// Whether the backlog is being compacted, or the pause after that lasts.
    pub(super) fn is_compacting(&self) -> bool {
        self.inner.disks.is_compacting.load(Ordering::Relaxed)
    }

    /// Gives flushes and compactions time to catch up, if there is no room for deletes. Deleted rows need space before they free any.
    pub(crate) async fn wait_for_reclaiming(&self) {
        let began = Instant::now();
        while self.room_for_deletes() == 0
            && began.elapsed()
                < if self.inner.state.current().is_compacting() {
                    COMPACTION_WAIT_MAX
                } else {
                    COMPACTION_START
                }
        {
            self.inner.disks.measure.notify_one();
            sleep(RECHECK_PERIOD).await;
        }
    }

    /// Returns whether a log or a snapshot of this size is much larger than the state, which a new snapshot would share.
    fn is_oversized(&self, bytes: u64) -> bool {
        let files = self.inner.state.current().maintenance().space_demand().files;
        OVERSIZED_BYTES_MIN.max(2 * files) < bytes
    }

    /// Keeps the log short while space is tight, and while it is both quiet and oversized.
    pub(super) async fn reclaim_log(&self) {
        let mut quiet_from = None;
        let mut quiet_since = Instant::now();
        loop {
            let log = self.inner.log.db();
            if KEPT_LOG_BYTES <= log.sizes().bytes_after(quiet_from) {
                quiet_from = log.bounds().last;
                quiet_since = Instant::now();
            }
            let is_quiet = QUIET_PERIOD <= quiet_since.elapsed();
            let space = self.inner.data.space();
            if space.is_tight {
                self.shorten_log(&space, portion(&space)).await;
            }
            if is_quiet && self.is_oversized(self.log_bytes()) {
                self.shorten_log(&space, KEPT_LOG_BYTES).await;
            }

            let live = self.log_bytes();
            let maintain = move || {
                let maintenance = log.maintenance();
                maintenance.set_compactions(policy(&space, maintenance.space_demand()));
                maintenance.check_background();
                let is_worth_it = KEPT_LOG_BYTES.max(live / 2) <= log.stale_bytes();
                (space.is_tight || is_quiet) && is_worth_it && log.rewrite_purged()
            };
            if spawn_blocking(maintain).await.is_err() {
                return;
            }
            sleep(period(&space)).await;
        }
    }

    /// Requests a snapshot if `snapshot_bytes` were applied since the last one, and a purge up to that one. Both requests fail only
    /// during shutdown.
    async fn shorten_log(&self, space: &Space, snapshot_bytes: u64) {
        let status = self.status();
        let log = self.inner.log.db();
        let unapplied = log.sizes().bytes_after(status.applied_index);
        if snapshot_bytes + unapplied <= log.sizes().bytes_after(status.snapshot_index) {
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

    /// Takes the place of RocksDB's own compactions of the state while space is tight.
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

    /// Keeps the size and the number of the state's files in proportion to its rows.
    pub(super) async fn survey_files(&self) {
        let mut survey = Survey::default();
        loop {
            sleep(SURVEY_PERIOD).await;
            let handle = self.clone();
            // After a failure, the survey begins again.
            survey =
                spawn_blocking(move || handle.survey_once(survey)).await.ok().flatten().unwrap_or_default();
        }
    }

    /// Takes one turn of the survey, and compacts what it finds. Blocks.
    fn survey_once(&self, mut survey: Survey) -> Option<Survey> {
        let state = self.inner.state.current();
        // Writing the buffers back could wait for space.
        if !state.can_flush() {
            return Some(survey);
        }
        let dead =
            state.dead_files(&mut survey).map_err(|error| self.report_compaction(&error.into())).ok()?;
        if let Some(dead) = dead {
            self.compact(&state, &dead).ok()?;
        }
        if let Some(small) = state.small_files() {
            self.compact(&state, &small).ok()?;
        }

        let SnapshotSource { store, catch_up_tracker, .. } = &self.consistency().rebuilds.source;
        let mut snapshots = store.newest().into_iter().chain(store.second_newest());
        if snapshots.any(|snapshot| self.is_oversized(snapshot.size()))
            && !catch_up_tracker.is_any_catching_up(Instant::now())
        {
            store.release_replaced_files();
        }
        Some(survey)
    }

    /// Runs the compactor of a state, and reports a failure. Blocks.
    pub(crate) fn compact(&self, state: &StateDb, request: &Compaction) -> Result<(), CompactionError> {
        let release = || {
            if self.inner.data.space().is_tight {
                self.snapshots().release_replaced_files();
            }
        };
        state.compact(request, release).inspect_err(|error| self.report_compaction(error))
    }

    fn report_compaction(&self, error: &CompactionError) {
        if matches!(error, CompactionError::Replaced) {
            return;
        }
        self.inner.counters.compaction_failed();
        let mut warned_at = self.inner.disks.compaction_warned_at.lock();
        if warned_at.is_none_or(|at| WARNING_PERIOD <= at.elapsed()) {
            *warned_at = Some(Instant::now());
            tracing::warn!(%error, "failed to compact the state; deleted data keeps its space until the next attempt");
        }
    }

    /// Compacts the backlog if that is due, and returns the pause after it. Blocks.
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
        // A failure is reported, and counts as futile unless other steps have freed space.
        let _ = self.compact(&state, &Compaction::backlog());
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
            let Some(member) = self.stuck_member() else {
                continue;
            };
            let history = self
                .read(|view| Ok((view.meta()?.counters.history_bytes, view.highest_compacted_revision()?)));
            let Ok((history_bytes, compacted)) = history else { return };
            let state = self.inner.state.current();
            if state.size() <= member.snapshot {
                let snapshots = Arc::clone(self.snapshots());
                // Errors mean that the node stops.
                let _ = spawn_blocking(move || snapshots.release_replaced_files()).await;
                let _ = self.raft.trigger().snapshot().await;
                let _ = self.raft.trigger().purge_log(member.flushed + 1).await;
            } else if history_bytes < member.snapshot && rewritten_at.replace(compacted) != Some(compacted) {
                // With ample space of its own, this node keeps the deleted rows of files that are not half dead.
                let began = Instant::now();
                let handle = self.clone();
                let _ = spawn_blocking(move || handle.compact(&state, &Compaction::everything())).await;
                sleep(began.elapsed() * FUTILE_PAUSES).await;
            }
        }
    }
}
