//! The free space of a node's disk, as shared within the node. The node's disk monitor measures it.
//!
//! These thresholds stop new work early enough that deleting can free space again. If they are wrong, a write
//! [waits](crate::volume).

use std::io;
use std::path::Path;

use crate::volume::{FLOOR_BYTES, VolumeUsage};

/// The default reserve is the disk size divided by this.
const RESERVE_SHARE: u64 = 20;
/// Lower bound of the default reserve.
const RESERVE_BYTES_MIN: u64 = 32 << 20;
/// Upper bound of the default reserve.
const RESERVE_BYTES_MAX: u64 = 1 << 30;
/// The default reserve holds this many table files, so that a few can be compacted in it.
const FILES_PER_RESERVE: u64 = 8;
/// The size of table files on a large disk. Retention rewrites the oldest file of the history until it is empty.
const FILE_BYTES: u64 = 16 << 20;
/// New data leaves this much beside the reserve.
const SLACK_BYTES: u64 = 16 << 20;
/// Deletes leave this much and a quarter of the reserve, which is the room for a step of compaction.
const SPENT_BYTES: u64 = 8 << 20;
/// Log entries leave this much for votes and restarts.
pub const EXHAUSTED_BYTES: u64 = 2 << 20;
/// The extra space that a node needs to leave a state again. Without it, one at a threshold would flap with every file.
const HYSTERESIS_BYTES: u64 = 16 << 20;
/// Practical upper bound of a compaction that RocksDB chooses: one file and the overlapping files of the next level.
const COMPACTION_BYTES_MAX: u64 = 768 << 20;
/// The free space assumed for a file system that reports no size: more than any disk has.
const UNCOUNTED_BYTES: u64 = 1 << 50;

/// The operations that the free space allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fullness {
    /// All operations.
    #[default]
    Ample,
    /// Only essential operations, which use the disk reserve: releases, deletes and expiry.
    Reserve,
    /// The reserve is almost used up: only operations that add no history.
    Spent,
    /// No log entry fits. The node serves reads and keepalives, and waits for space.
    Exhausted,
}

impl Fullness {
    /// The name in the API and the metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ample => "ample",
            Self::Reserve => "reserve",
            Self::Spent => "spent",
            Self::Exhausted => "exhausted",
        }
    }
}

/// The disk space at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// The operations that the free space allows.
    pub fullness: Fullness,
    /// Bytes that any process may use.
    pub free_bytes: u64,
    /// Bytes in the disk reserve.
    pub reserve_bytes: u64,
    /// The size that the reserve has when there is room for it.
    pub wanted_reserve_bytes: u64,
    /// The bytes, including the reserve, that will be free once the state is flushed.
    pub spare_bytes: u64,
    /// The size of the largest flushed file, whose compaction needs as much again and cannot be divided.
    pub step_bytes: u64,
    /// Whether RocksDB's own compactions may not fit.
    pub is_tight: bool,
    /// Whether the node should free the space that it can do without.
    pub is_low: bool,
}

impl Default for Space {
    /// The value before the first check.
    fn default() -> Self {
        Self {
            fullness: Fullness::Ample,
            free_bytes: u64::MAX,
            reserve_bytes: 0,
            wanted_reserve_bytes: 0,
            spare_bytes: UNCOUNTED_BYTES,
            step_bytes: 0,
            is_tight: false,
            is_low: false,
        }
    }
}

impl Space {
    /// Returns the space after a measurement. The state has `unflushed` bytes in memory, and both databases have `stored` bytes.
    #[must_use]
    pub fn next(&self, usage: VolumeUsage, unflushed: u64, stored: u64) -> Self {
        let VolumeUsage { free_bytes, reserve_bytes, is_flush_waiting, is_write_waiting } = usage;
        let available = free_bytes + reserve_bytes;
        let spare_bytes =
            if is_flush_waiting || is_write_waiting { 0 } else { available.saturating_sub(unflushed) };
        let hysteresis = |applies: bool| if applies { HYSTERESIS_BYTES } else { 0 };
        let fullness = if is_write_waiting || available < EXHAUSTED_BYTES {
            Fullness::Exhausted
        } else if spare_bytes < self.spent_bytes() {
            Fullness::Spent
        } else if spare_bytes < self.left_by_data() + hysteresis(self.fullness != Fullness::Ample) {
            Fullness::Reserve
        } else {
            Fullness::Ample
        };
        let low_bytes = self.left_by_data() + self.wanted_reserve_bytes.max(HYSTERESIS_BYTES);
        let is_tight = spare_bytes < low_bytes + stored.min(COMPACTION_BYTES_MAX) + hysteresis(self.is_tight);
        Self {
            fullness,
            free_bytes,
            reserve_bytes,
            spare_bytes,
            is_tight,
            is_low: spare_bytes < low_bytes,
            ..*self
        }
    }

    /// Keeps room for the compaction of a flushed file of this size. A file that cannot be compacted anyway gets none, because it
    /// must not hold up the deletes that would shrink it.
    #[must_use]
    pub const fn with_step(self, bytes: u64, is_compacting: bool) -> Self {
        // The spare bytes would be too few: they count the rows twice that a flush is writing.
        let is_possible = is_compacting || bytes + FLOOR_BYTES <= self.free_bytes + self.reserve_bytes;
        Self { step_bytes: if is_possible { bytes } else { 0 }, ..self }
    }

    pub(crate) fn log_change(&self, before: Fullness) {
        let state = self.fullness.name();
        let free_mib = self.free_bytes.saturating_add(self.reserve_bytes) >> 20;
        match self.fullness {
            same if same == before => {}
            // These two alternate with every step of a compaction.
            Fullness::Reserve | Fullness::Spent if matches!(before, Fullness::Reserve | Fullness::Spent) => {}
            Fullness::Ample => {
                tracing::info!(free_mib, "disk has enough free space again; accepting writes that add data")
            }
            Fullness::Reserve | Fullness::Spent => tracing::warn!(
                free_mib,
                state,
                "disk is nearly full: rejecting writes that add data, still serving reads and releases; shorten the \
                 retention and delete keys, or expand the volume"
            ),
            Fullness::Exhausted => tracing::error!(
                free_mib,
                "disk is full: no log entry fits; free up space or inodes, or expand the volume"
            ),
        }
    }

    /// Returns the spare bytes at which a leader refuses new data.
    pub const fn left_by_data(&self) -> u64 {
        self.wanted_reserve_bytes + SLACK_BYTES
    }

    /// Returns the bytes that must be freed before the node has this much room for new data.
    pub fn lacking_for_data(&self, bytes: u64) -> u64 {
        let hysteresis = if self.fullness == Fullness::Ample { 0 } else { HYSTERESIS_BYTES };
        (self.left_by_data() + bytes.max(hysteresis)).saturating_sub(self.spare_bytes)
    }

    /// Returns the spare bytes at which a leader refuses deletes, which add to the history.
    pub fn left_by_deletes(&self) -> u64 {
        self.spent_bytes().max(self.step_bytes + SPENT_BYTES)
    }

    /// Returns the spare bytes at which a leader stops ending sessions that have many keys. They go further than deletes, because
    /// their locks wait for them.
    pub fn left_by_session_ends(&self) -> u64 {
        self.left_by_replication().max(self.step_bytes + SPENT_BYTES)
    }

    fn spent_bytes(&self) -> u64 {
        self.wanted_reserve_bytes.min(RESERVE_BYTES_MAX) / 4 + SPENT_BYTES
    }

    /// Returns the spare bytes at which a follower refuses both. It goes further than a leader with the same disk.
    pub fn left_by_replication(&self) -> u64 {
        self.wanted_reserve_bytes.min(RESERVE_BYTES_MAX) / 8 + SPENT_BYTES
    }

    /// Returns the size of the largest snapshot that the node can receive.
    pub const fn room_for_snapshot(&self) -> u64 {
        self.spare_bytes.saturating_sub(FLOOR_BYTES)
    }
}

/// Returns the size of the table files that compactions write in `dir`.
pub(crate) fn table_file_bytes(dir: &Path) -> u64 {
    let disk = DiskSize::of(dir).ok().filter(|disk| disk.bytes > 0);
    disk.map_or(FILE_BYTES, |disk| FILE_BYTES.min(disk.default_reserve() / FILES_PER_RESERVE))
}

/// The size and free space of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSize {
    /// Total bytes.
    pub bytes: u64,
    /// Bytes that a process without privileges may take.
    pub free_bytes: u64,
}

impl DiskSize {
    /// Returns the default size of the reserve.
    pub fn default_reserve(&self) -> u64 {
        (self.bytes / RESERVE_SHARE).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX)
    }

    /// The size of the disk that `dir` is on. Costs a few microseconds.
    ///
    /// # Errors
    /// When `statvfs` fails.
    pub fn of(dir: &Path) -> io::Result<Self> {
        let stats = rustix::fs::statvfs(dir)?;
        if stats.f_blocks == 0 {
            // Some file systems have no size, those in memory without a limit for example: they are never full.
            return Ok(Self { bytes: 0, free_bytes: UNCOUNTED_BYTES });
        }
        let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
        Ok(Self { bytes: bytes(stats.f_blocks), free_bytes: bytes(stats.f_bavail) })
    }
}

#[cfg(test)]
mod tests {
    use super::Fullness::{Ample, Exhausted, Reserve, Spent};
    use super::{DiskSize, Fullness, Space, VolumeUsage};

    const MIB: u64 = 1 << 20;

    fn measured(fullness: Fullness, free_mib: u64, unflushed_mib: u64) -> Space {
        let before = Space { fullness, wanted_reserve_bytes: 32 * MIB, ..Space::default() };
        before.next(
            VolumeUsage { free_bytes: free_mib * MIB, ..VolumeUsage::default() },
            unflushed_mib * MIB,
            100 * MIB,
        )
    }

    #[test]
    fn the_reserve_follows_the_size_of_the_disk_within_its_bounds() {
        let reserve = |mib| DiskSize { bytes: mib * MIB, free_bytes: 0 }.default_reserve() / MIB;
        assert_eq!([512, 10_240, 1_048_576].map(reserve), [32, 512, 1_024]);
    }

    #[test]
    fn unflushed_rows_count_until_only_the_log_matters() {
        let shown = [68, 67, 36, 35, 2, 1].map(|free| measured(Ample, free, 20).fullness);
        assert_eq!(shown, [Ample, Reserve, Reserve, Spent, Spent, Exhausted]);
    }

    #[test]
    fn writes_resume_only_above_the_hysteresis() {
        for before in [Reserve, Spent, Exhausted] {
            assert_eq!([63, 64].map(|free| measured(before, free, 0).fullness), [Reserve, Ample]);
        }
    }

    #[test]
    fn freeing_the_lacking_bytes_is_enough() {
        for free in [3, 20, 47, 50] {
            let space = measured(Ample, free, 0);
            let after = measured(space.fullness, free + space.lacking_for_data(12 * MIB) / MIB, 0);
            assert_eq!((after.fullness, after.lacking_for_data(12 * MIB)), (Ample, 0), "{free} MiB");
        }
    }

    #[test]
    fn compactions_become_stepwise_before_space_is_low() {
        let shown =
            [180, 179, 80, 79].map(|free| measured(Ample, free, 0)).map(|it| (it.is_tight, it.is_low));
        assert_eq!(shown, [(false, false), (true, false), (true, false), (true, true)]);
    }

    #[test]
    fn deletes_leave_room_for_a_file_while_it_is_flushed() {
        // The flush writes 50 of 110 MiB.
        for free in [110, 100, 80, 60] {
            let space = measured(Ample, free, 50).with_step(50 * MIB, false);
            assert_eq!(space.left_by_deletes(), 58 * MIB, "{free} MiB are free");
        }
    }

    #[test]
    fn deletes_leave_no_room_for_a_file_that_cannot_be_compacted() {
        let left =
            |is_compacting| measured(Ample, 40, 0).with_step(50 * MIB, is_compacting).left_by_deletes();
        assert_eq!([false, true].map(left), [16 * MIB, 58 * MIB]);
    }

    #[test]
    fn a_waiting_write_overrules_the_reported_free_space() {
        let free = VolumeUsage { free_bytes: 1 << 40, ..VolumeUsage::default() };
        let usages =
            [VolumeUsage { is_flush_waiting: true, ..free }, VolumeUsage { is_write_waiting: true, ..free }];
        assert_eq!(usages.map(|usage| Space::default().next(usage, 0, 0).fullness), [Spent, Exhausted]);
    }
}
