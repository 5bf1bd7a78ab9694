//! Monitors free disk space, maintains the disk reserve, and publishes the result to the rest of
//! the node. Checks become more frequent as space runs out.
//!
//! ```text
//!   0     writes of the databases until the next check            the reserve                        disk size
//!   ├─────────────────────────┼────────────────────────────────────────┼───────────────────────────────────┤
//!   Exhausted, Spent          Reserve: it shrinks, no new data         Ample
//! ```
//!
//! The scale is the free space including the reserve. The reserve is a file, so that other programs
//! on the disk cannot take it. It shrinks as far as the databases need, and is restored once there
//! is space for all of it.

use std::sync::Arc;
use std::time::Duration;

use holdfast_raft::Handle;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::log_db::LogDb;
use holdfast_storage::maintenance::{Compactions, FILE_BYTES, RECLAIM_BYTES_MIN, SpaceDemand};
use holdfast_storage::reserve::ReserveFile;
use holdfast_storage::space::{DiskSize, Fullness, Space};
use holdfast_storage::state_db::StateDb;
use tokio::task::JoinHandle;

/// The default reserve is the disk size divided by this.
const RESERVE_SHARE: u64 = 20;
/// Lower bound of the default reserve.
const RESERVE_BYTES_MIN: u64 = 32 << 20;
/// Upper bound of the default reserve.
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// Allowance for database writes between two checks, in addition to unflushed data: write-ahead
/// logs, manifests and a snapshot.
const SLACK_BYTES: u64 = 16 << 20;
/// With less free space than this beyond the unflushed data, a follower stops accepting log
/// entries.
const SPENT_BYTES: u64 = 8 << 20;
/// With less free space than this, the node exits.
const EXIT_BYTES: u64 = 4 << 20;
/// Extra free space needed before writes are accepted again. Without it, a node at the threshold
/// would flap with every file.
const HYSTERESIS_BYTES: u64 = 16 << 20;

/// The highest assumed rate at which a disk fills: about 1 GiB per second.
const FILL_BYTES_PER_MS: u64 = 1 << 20;
/// The longest interval between two checks.
const CHECK_PERIOD_MAX: Duration = Duration::from_secs(1);
/// The shortest interval between two checks: the time in which the slack can fill up.
const CHECK_PERIOD_MIN: Duration = Duration::from_millis(SLACK_BYTES / FILL_BYTES_PER_MS);

/// Practical upper bound of one RocksDB compaction of the state: one file and the overlapping files
/// of the next level.
const COMPACTION_BYTES_MAX: u64 = 768 << 20;
/// The log keeps at most the free space divided by this in memory.
const MEMORY_SHARE: u64 = 16;

/// The available and the needed space at one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DiskBudget {
    /// Free bytes, including the reserve.
    total: u64,
    /// Bytes that the databases hold in memory and will flush.
    unflushed: u64,
    /// Bytes that the running compactions may still write. They cannot be stopped.
    compacting: u64,
    /// The target size of the reserve.
    wanted: u64,
}

impl DiskBudget {
    /// Returns the space that must be free for the databases.
    const fn need(self) -> u64 {
        self.unflushed + SLACK_BYTES
    }

    fn fullness(self, before: Fullness) -> Fullness {
        let ample = self.wanted + self.need() + self.compacting;
        let hysteresis = if before == Fullness::Ample { 0 } else { HYSTERESIS_BYTES };
        if self.total < EXIT_BYTES {
            Fullness::Exhausted
        } else if self.total < self.unflushed + self.compacting + SPENT_BYTES {
            Fullness::Spent
        } else if self.total < ample + hysteresis {
            Fullness::Reserve
        } else {
            Fullness::Ample
        }
    }

    /// Returns the size for a reserve that currently has `held` bytes. It grows only to its full
    /// size, so it never takes the last free space.
    fn reserve(self, held: u64) -> u64 {
        let spare = self.total.saturating_sub(self.need() + self.compacting);
        if self.wanted <= spare { self.wanted } else { spare.min(held) }
    }

    /// Returns whether the node should reclaim space.
    const fn is_low(self) -> bool {
        self.total < 2 * self.wanted + self.need()
    }

    /// Returns the interval until the next check, short enough that the disk cannot fill up in
    /// between.
    fn pause(self) -> Duration {
        let spare = self.total.saturating_sub(self.wanted + self.need() + self.compacting);
        Duration::from_millis(spare / FILL_BYTES_PER_MS).clamp(CHECK_PERIOD_MIN, CHECK_PERIOD_MAX)
    }
}

/// Chooses the compaction mode of a database that has `free` bytes available for compactions. Also returns the space that one
/// compaction may then take.
fn compactions(
    SpaceDemand { files, live, unflushed }: SpaceDemand,
    before: Compactions,
    free: u64,
) -> (Compactions, u64) {
    // RocksDB preallocates each file slightly above its largest size, also a last one that stays almost empty.
    let output = |bytes: u64, last_file: u64| (bytes.min(COMPACTION_BYTES_MAX) + last_file) / 8 * 9;
    // A flush starts a compaction before the next check sees its file.
    let input = files + unflushed;
    let (usual, eager) = (
        output(input, if FILE_BYTES < input + SLACK_BYTES { FILE_BYTES } else { 0 }),
        output(live + unflushed, 0),
    );
    let hysteresis = match before {
        Compactions::Undecided | Compactions::Usual | Compactions::Reclaiming => 0,
        Compactions::Eager | Compactions::Paused => files.min(COMPACTION_BYTES_MAX) / 4,
    };
    if usual + SLACK_BYTES + hysteresis <= free {
        let is_wasteful = live + live.max(RECLAIM_BYTES_MIN) <= files;
        (if is_wasteful { Compactions::Reclaiming } else { Compactions::Usual }, usual)
    } else if 2 * live <= files && eager + SPENT_BYTES <= free {
        (Compactions::Eager, eager)
    } else {
        (Compactions::Paused, 0)
    }
}

/// Returns the default size of the reserve for a disk.
fn default_reserve(disk_bytes: u64) -> u64 {
    (disk_bytes / RESERVE_SHARE).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX)
}

/// Monitors free space and maintains the reserve.
#[derive(Debug)]
pub(crate) struct SpaceMonitor {
    data: Arc<DataDir>,
    /// `None` if the file cannot be created. Only the free space counts then.
    reserve: Option<ReserveFile>,
    wanted: u64,
    /// The space that the log and the state were last given for a compaction.
    granted: [u64; 2],
    /// The latest flush. Checks go on beside it, because writes do, and may need more of the reserve.
    flush: Option<JoinHandle<()>>,
}

impl SpaceMonitor {
    /// Checks the disk before the databases are opened, and shrinks the reserve if opening them
    /// needs its space. `reserve_bytes` overrides the default size of the reserve.
    ///
    /// # Errors
    /// [`Fatal`] if there is not enough space to open the databases. Nothing was changed in that
    /// case.
    pub(crate) async fn open(data: Arc<DataDir>, reserve_bytes: Option<u64>) -> Result<Self, Fatal> {
        let opened = tokio::task::spawn_blocking(move || Self::open_blocking(data, reserve_bytes)).await;
        opened.unwrap_or_else(|error| Err(Fatal::new(ExitReason::DataUnwritable, error.to_string())))
    }

    fn open_blocking(data: Arc<DataDir>, reserve_bytes: Option<u64>) -> Result<Self, Fatal> {
        let place = data.root().display().to_string();
        let disk = DiskSize::of(data.root()).map_err(|error| {
            Fatal::new(
                ExitReason::DataUnwritable,
                format!("cannot read the free disk space of {place}: {error}"),
            )
        })?;
        let mut reserve = match ReserveFile::open(data.root()) {
            Ok(reserve) => Some(reserve),
            Err(error) => {
                tracing::warn!(
                    %error,
                    place,
                    "cannot open the disk reserve file; running without a disk reserve"
                );
                None
            }
        };
        let held = reserve.as_ref().map_or(0, ReserveFile::bytes);
        let wanted = reserve_bytes.unwrap_or_else(|| default_reserve(disk.bytes));
        let budget = DiskBudget {
            total: disk.free_bytes + held,
            unflushed: LogDb::bytes_to_open(&data.log_dir()),
            compacting: 0,
            wanted,
        };
        if budget.total < budget.unflushed + EXIT_BYTES {
            let (free, needed) = (budget.total >> 20, (budget.unflushed + EXIT_BYTES) >> 20);
            return Err(Fatal::new(
                ExitReason::DiskFull,
                format!(
                    "the disk of {place} is full: {free} MiB free, at least {needed} MiB needed to start; \
                     nothing was changed; free up space or expand the volume"
                ),
            ));
        }
        if let Some(reserve) = &mut reserve
            && budget.reserve(held) < held
            && let Err(error) = reserve.resize(budget.reserve(held))
        {
            tracing::warn!(%error, place, "failed to release space from the disk reserve");
        }
        let monitor = Self { data, reserve, wanted, granted: [0; 2], flush: None };
        monitor.publish(budget);
        Ok(monitor)
    }

    /// Checks the disk periodically for the life of the node.
    pub(crate) async fn run(mut self, handle: Handle) {
        loop {
            let (log, state) = handle.databases();
            let checked = tokio::task::spawn_blocking(move || {
                let pause = self.check(&log, &state);
                (self, pause)
            });
            // The task fails only while the node exits.
            let Ok((monitor, pause)) = checked.await else { return };
            self = monitor;
            tokio::time::sleep(pause).await;
        }
    }

    /// Checks the disk once, acts on the result, and returns the interval until the next check.
    /// Blocks for microseconds, or longer when something changes.
    fn check(&mut self, log: &Arc<LogDb>, state: &Arc<StateDb>) -> Duration {
        log.check_files();
        let databases = [log.maintenance(), state.maintenance()];
        let needs = databases.each_ref().map(|database| database.space_demand());
        let mut claimed = [0, 1].map(|index| {
            databases[index]
                .compaction_output()
                .map_or(0, |written| self.granted[index].saturating_sub(written))
        });
        // Measured last, so that what is written during this check counts twice rather than not at all.
        let disk = match DiskSize::of(self.data.root()) {
            Ok(disk) => disk,
            Err(error) => {
                tracing::warn!(%error, "failed to read free disk space");
                return CHECK_PERIOD_MAX;
            }
        };
        let held = self.reserve.as_ref().map_or(0, ReserveFile::bytes);
        let (unflushed, compacting) = (needs[0].unflushed + needs[1].unflushed, claimed.iter().sum());
        let budget = DiskBudget { total: disk.free_bytes + held, unflushed, compacting, wanted: self.wanted };
        self.resize_reserve(budget.reserve(held));
        let Space { fullness, free_bytes, .. } = self.publish(budget);
        log.limit_memtable(free_bytes / MEMORY_SHARE);
        // Flush while there is space: flushed data is safe even if another program takes the rest.
        if fullness != Fullness::Ample
            && SPENT_BYTES <= unflushed
            && unflushed + EXIT_BYTES <= free_bytes
            && self.flush.as_ref().is_none_or(JoinHandle::is_finished)
        {
            let (log, state) = (Arc::clone(log), Arc::clone(state));
            self.flush = Some(tokio::task::spawn_blocking(move || {
                log.flush_memtable();
                // A failure is recorded as a sticky error, and the node exits.
                let _ = state.flush();
            }));
        }
        // Both can compact at once, so each gets only what the other leaves. The log goes first, because it frees more.
        for (index, maintenance) in databases.iter().enumerate() {
            let (before, free) =
                (maintenance.compactions(), free_bytes.saturating_sub(unflushed + claimed[1 - index]));
            let (wanted, bytes) = compactions(needs[index], before, free);
            if wanted != Compactions::Paused && (claimed[index] == 0 || self.granted[index] < bytes) {
                self.granted[index] = bytes;
            }
            claimed[index] = claimed[index].max(bytes);
            // A purge may be recorded only in memory. Without a flush the compaction would copy the
            // purged entries, for which there is no space.
            if wanted == Compactions::Eager && before != wanted {
                log.flush_memtable();
            }
            maintenance.set_compactions(wanted);
            maintenance.check_background();
        }
        DiskBudget { compacting: claimed.iter().sum(), ..budget }.pause()
    }

    /// Resizes the reserve, best effort.
    fn resize_reserve(&mut self, bytes: u64) {
        let Some(reserve) = &mut self.reserve else { return };
        if reserve.bytes() == bytes {
            return;
        }
        if let Err(error) = reserve.resize(bytes) {
            // Another process took the space first, or the file system cannot preallocate. The next
            // check measures the result.
            tracing::debug!(%error, bytes, "failed to resize the disk reserve");
        }
    }

    /// Publishes the measurement, and logs a change of the fullness.
    fn publish(&self, budget: DiskBudget) -> Space {
        let before = self.data.space().fullness;
        let fullness = budget.fullness(before);
        let reserve_bytes = self.reserve.as_ref().map_or(0, ReserveFile::bytes);
        let free_bytes = budget.total.saturating_sub(reserve_bytes);
        let space = Space { fullness, free_bytes, reserve_bytes, is_low: budget.is_low() };
        self.data.report_space(space);
        if fullness == before {
            return space;
        }
        let (state, free_mib) = (fullness.name(), budget.total >> 20);
        match fullness {
            Fullness::Ample => {
                tracing::info!(free_mib, "disk has enough free space again; accepting writes that add data")
            }
            Fullness::Reserve | Fullness::Spent => tracing::warn!(
                free_mib,
                state,
                "disk is nearly full: rejecting writes that add data, still serving reads, releases and \
                 deletes; free up space or expand the volume"
            ),
            Fullness::Exhausted => tracing::error!(free_mib, "disk is full"),
        }
        space
    }
}

#[cfg(test)]
mod tests {
    use super::{Compactions, DiskBudget, Duration, Fullness, SpaceDemand, compactions, default_reserve};

    const MIB: u64 = 1 << 20;

    fn budget(total: u64, unflushed: u64) -> DiskBudget {
        DiskBudget { total: total * MIB, unflushed: unflushed * MIB, compacting: 0, wanted: 32 * MIB }
    }

    #[test]
    fn the_reserve_follows_the_size_of_the_disk_within_its_bounds() {
        let reserves = [512, 10_240, 1_048_576].map(|mib| default_reserve(mib * MIB) / MIB);
        assert_eq!(reserves, [32, 512, 1_024]);
    }

    #[test]
    fn the_reserve_shrinks_by_what_the_databases_need() {
        let shown = |total, unflushed| {
            let budget = budget(total, unflushed);
            (budget.fullness(Fullness::Ample), budget.reserve(32 * MIB) / MIB)
        };
        assert_eq!(shown(400, 20), (Fullness::Ample, 32));
        assert_eq!(shown(68, 20), (Fullness::Ample, 32));
        assert_eq!(shown(67, 20), (Fullness::Reserve, 31));
        assert_eq!(shown(40, 20), (Fullness::Reserve, 4));
        assert_eq!(shown(28, 20), (Fullness::Reserve, 0));
        assert_eq!(shown(27, 20), (Fullness::Spent, 0));
        assert_eq!(shown(4, 0), (Fullness::Spent, 0));
        assert_eq!(shown(3, 0), (Fullness::Exhausted, 0));
        assert_eq!(budget(47, 0).reserve(5 * MIB), 5 * MIB, "it grows only to its full size");
        assert_eq!(budget(48, 0).reserve(5 * MIB), 32 * MIB);
    }

    #[test]
    fn writes_leave_a_running_compaction_its_space() {
        let beside =
            |total| DiskBudget { compacting: 100 * MIB, ..budget(total, 0) }.fullness(Fullness::Ample);
        assert_eq!([148, 147, 107].map(beside), [Fullness::Ample, Fullness::Reserve, Fullness::Spent]);
    }

    #[test]
    fn writes_resume_only_above_the_hysteresis() {
        for before in [Fullness::Reserve, Fullness::Spent] {
            assert_eq!(budget(63, 0).fullness(before), Fullness::Reserve);
            assert_eq!(budget(64, 0).fullness(before), Fullness::Ample);
        }
    }

    #[test]
    fn checks_become_more_frequent_as_free_space_shrinks() {
        let pauses = [10_000, 48 + 300, 48 + 10].map(|total| budget(total, 0).pause());
        assert_eq!(pauses, [1_000, 300, 16].map(Duration::from_millis));
        assert!(budget(79, 0).is_low() && !budget(80, 0).is_low());
    }

    #[test]
    fn compactions_run_only_with_free_space_for_their_output() {
        let needs = |files, live| SpaceDemand { unflushed: 0, files: files * MIB, live: live * MIB };
        let chosen =
            |files, live, free| compactions(needs(files, live), Compactions::Undecided, free * MIB).0;
        assert_eq!(chosen(80, 80, 178), Compactions::Usual);
        assert_eq!(chosen(80, 40, 178), Compactions::Reclaiming);
        assert_eq!([chosen(80, 41, 178), chosen(15, 0, 178)], [Compactions::Usual; 2]);
        assert_eq!(chosen(80, 80, 177), Compactions::Paused);
        assert_eq!(chosen(80, 8, 17), Compactions::Eager, "what is left of them is small");
        let flushing = SpaceDemand { unflushed: 20 * MIB, ..needs(60, 60) };
        assert_eq!(compactions(flushing, Compactions::Usual, 177 * MIB), (Compactions::Paused, 0));
        assert_eq!(chosen(80, 8, 16), Compactions::Paused);
        let purged = SpaceDemand { unflushed: 8 * MIB, ..needs(80, 8) };
        assert_eq!(compactions(purged, Compactions::Paused, 26 * MIB), (Compactions::Eager, 18 * MIB));
        assert_eq!(chosen(100_000, 100_000, 1_000), Compactions::Usual, "not all are merged at once");
        assert_eq!(compactions(needs(80, 80), Compactions::Paused, 178 * MIB).0, Compactions::Paused);
        assert_eq!(compactions(needs(80, 80), Compactions::Paused, 198 * MIB).0, Compactions::Usual);
    }

    #[test]
    fn the_reserve_gives_way_to_a_running_compaction() {
        assert_eq!(DiskBudget { compacting: 80 * MIB, ..budget(120, 20) }.reserve(32 * MIB), 4 * MIB);
    }
}
