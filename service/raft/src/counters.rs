//! The counters behind the Raft metrics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_storage::log_sync::{SYNC_DURATION_US_MAX, SyncStats};
use parking_lot::Mutex;

use crate::replication::pacing::ApplyLoad;

/// Counters since the process started.
#[derive(Debug, Default)]
pub struct RaftCounters {
    log: OnceLock<Arc<SyncStats>>,
    snapshots_built: AtomicU64,
    snapshots_installed: AtomicU64,
    snapshots_resumed: AtomicU64,
    incoming_snapshot: Mutex<Option<IncomingBytes>>,
    leader_changes: AtomicU64,
    apply_ns: AtomicU64,
    hash_ns: AtomicU64,
    apply_load: Mutex<ApplyLoad>,
    integrity_scans: AtomicU64,
    failed_compactions: AtomicU64,
}

/// The progress of an incoming snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IncomingBytes {
    /// The bytes received.
    pub done: u64,
    /// The size of the snapshot.
    pub total: u64,
}

/// A histogram of sync durations.
#[derive(Debug, Clone, Default)]
pub struct SyncDurations {
    /// The sum of all durations.
    pub sum_seconds: f64,
    /// The number of syncs.
    pub count: u64,
    /// The upper bound in seconds and the count of each bucket. The last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
}

impl RaftCounters {
    pub(super) fn attach_log(&self, stats: Arc<SyncStats>) {
        // Only one log is ever opened by a node.
        let _ = self.log.set(stats);
    }

    pub(super) fn snapshot_built(&self) {
        self.snapshots_built.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn snapshot_installed(&self) {
        self.snapshots_installed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn snapshot_resumed(&self) {
        self.snapshots_resumed.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the start of an incoming snapshot of `total` bytes.
    pub(super) fn snapshot_started(&self, total: u64) {
        *self.incoming_snapshot.lock() = Some(IncomingBytes { done: 0, total });
    }

    /// Records the bytes received so far.
    pub(super) fn snapshot_advanced(&self, done: u64) {
        if let Some(incoming_snapshot) = &mut *self.incoming_snapshot.lock() {
            incoming_snapshot.done = done;
        }
    }

    /// Records that the snapshot was installed or its transfer ended.
    pub(super) fn snapshot_ended(&self) {
        *self.incoming_snapshot.lock() = None;
    }

    /// Records the time that applying a batch took, and the part of it spent hashing.
    pub(super) fn applied(&self, took: Duration, hashed: Duration, load: ApplyLoad) {
        self.apply_load.lock().add(load);
        for (counter, duration) in [(&self.apply_ns, took), (&self.hash_ns, hashed)] {
            counter.fetch_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    pub(super) fn apply_load(&self) -> ApplyLoad {
        *self.apply_load.lock()
    }

    pub(super) fn leader_changed(&self) {
        self.leader_changes.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn compaction_failed(&self) {
        self.failed_compactions.fetch_add(1, Ordering::Relaxed);
    }

    pub fn failed_compactions(&self) -> u64 {
        self.failed_compactions.load(Ordering::Relaxed)
    }

    pub fn log_syncs(&self) -> u64 {
        self.log.get().map_or(0, |log| log.syncs())
    }

    /// Appends that those syncs made durable.
    pub fn log_appends(&self) -> u64 {
        self.log.get().map_or(0, |log| log.appends())
    }

    /// The durations of those syncs.
    pub fn log_sync_durations(&self) -> SyncDurations {
        let Some(log) = self.log.get() else { return SyncDurations::default() };
        let counts = log.durations();
        let bounds = SYNC_DURATION_US_MAX.iter().map(|us| Duration::from_micros(*us).as_secs_f64());
        let bounds = bounds.chain([f64::INFINITY]);
        SyncDurations {
            sum_seconds: Duration::from_micros(log.duration_us_sum()).as_secs_f64(),
            count: counts.iter().sum(),
            buckets: bounds.zip(counts).collect(),
        }
    }

    /// Snapshots built here.
    pub fn snapshots_built(&self) -> u64 {
        self.snapshots_built.load(Ordering::Relaxed)
    }

    /// Snapshots received and installed.
    pub fn snapshots_installed(&self) -> u64 {
        self.snapshots_installed.load(Ordering::Relaxed)
    }

    /// Incoming snapshots that were resumed after an interruption.
    pub fn snapshots_resumed(&self) -> u64 {
        self.snapshots_resumed.load(Ordering::Relaxed)
    }

    /// The progress of the snapshot that this node is receiving or installing.
    pub fn incoming_snapshot(&self) -> Option<IncomingBytes> {
        *self.incoming_snapshot.lock()
    }

    pub(super) fn scan_completed(&self) {
        self.integrity_scans.fetch_add(1, Ordering::Relaxed);
    }

    /// Completed integrity scans.
    pub fn integrity_scans(&self) -> u64 {
        self.integrity_scans.load(Ordering::Relaxed)
    }

    /// The time spent applying entries.
    pub fn apply_seconds(&self) -> f64 {
        Duration::from_nanos(self.apply_ns.load(Ordering::Relaxed)).as_secs_f64()
    }

    /// The part of that time spent on the state hash.
    pub fn hash_seconds(&self) -> f64 {
        Duration::from_nanos(self.hash_ns.load(Ordering::Relaxed)).as_secs_f64()
    }

    /// Changes of leader that this node has seen.
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }
}
