//! What the consensus of one node counts, for its metrics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use holdfast_storage::log_sync::{SYNC_DURATION_US_MAX, SyncStats};

/// Counters since the start.
#[derive(Debug, Default)]
pub struct RaftCounters {
    log: OnceLock<Arc<SyncStats>>,
    snapshots_built: AtomicU64,
    snapshots_installed: AtomicU64,
    snapshots_resumed: AtomicU64,
    arriving: Mutex<Option<IncomingBytes>>,
    leader_changes: AtomicU64,
    apply_ns: AtomicU64,
    hash_ns: AtomicU64,
    state_counts: AtomicU64,
}

/// How much of a snapshot from another node is here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IncomingBytes {
    /// What is on this node's disk.
    pub done: u64,
    /// All of it.
    pub total: u64,
}

/// Durations of syncs: each bucket has its upper bound in seconds and how many fell into it.
#[derive(Debug, Clone, Default)]
pub struct SyncDurations {
    /// All of them together.
    pub sum_seconds: f64,
    /// How many.
    pub count: u64,
    /// The last bucket has no bound.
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

    /// A snapshot of so many bytes begins to arrive.
    pub(super) fn snapshot_started(&self, total: u64) {
        *self.lock_arriving() = Some(IncomingBytes { done: 0, total });
    }

    /// So much of it is here.
    pub(super) fn snapshot_advanced(&self, done: u64) {
        if let Some(arriving) = &mut *self.lock_arriving() {
            arriving.done = done;
        }
    }

    /// It is installed, or its transfer has ended.
    pub(super) fn snapshot_ended(&self) {
        *self.lock_arriving() = None;
    }

    fn lock_arriving(&self) -> MutexGuard<'_, Option<IncomingBytes>> {
        self.arriving.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A batch was applied, for part of the time by hashing what it changed.
    pub(super) fn applied(&self, took: Duration, hashed: Duration) {
        for (counter, duration) in [(&self.apply_ns, took), (&self.hash_ns, hashed)] {
            counter.fetch_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        }
    }

    pub(super) fn leader_changed(&self) {
        self.leader_changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Syncs of the log.
    pub fn log_syncs(&self) -> u64 {
        self.log.get().map_or(0, |log| log.syncs())
    }

    /// Appends made durable by them.
    pub fn log_appends(&self) -> u64 {
        self.log.get().map_or(0, |log| log.appends())
    }

    /// How long they took.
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

    /// Snapshots from other nodes that were gone on with after they had been broken off.
    pub fn snapshots_resumed(&self) -> u64 {
        self.snapshots_resumed.load(Ordering::Relaxed)
    }

    /// The snapshot that this node receives or installs.
    pub fn arriving(&self) -> Option<IncomingBytes> {
        *self.lock_arriving()
    }

    pub(super) fn scan_completed(&self) {
        self.state_counts.fetch_add(1, Ordering::Relaxed);
    }

    /// How often all rows of the state were counted anew.
    pub fn state_counts(&self) -> u64 {
        self.state_counts.load(Ordering::Relaxed)
    }

    /// How long it took to apply entries.
    pub fn apply_seconds(&self) -> f64 {
        Duration::from_nanos(self.apply_ns.load(Ordering::Relaxed)).as_secs_f64()
    }

    /// How much of that went into the hash of the state.
    pub fn hash_seconds(&self) -> f64 {
        Duration::from_nanos(self.hash_ns.load(Ordering::Relaxed)).as_secs_f64()
    }

    /// Changes of leader that this node has seen.
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }
}
