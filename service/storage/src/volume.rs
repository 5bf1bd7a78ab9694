//! What happens to a write that finds the disk full. It relies on no estimate.
//!
//! ```text
//!   ENOSPC ─▶ release a part of the reserve ─▶ write again
//!                   └─ none is left ─┬─ output of a compaction, or a checkpoint: discarded, and tried again later
//!                                    └─ any other write: its thread waits for space, as it would for a slow disk
//! ```
//!
//! The reserve is released only as far as each write needs, because another program may take whatever is free. Table files leave
//! the last few megabytes to the Raft log, the MANIFEST and a restart.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use holdfast_rocksdb::FileWrite;
use parking_lot::Mutex;

use crate::data_dir::SNAPSHOTS;
use crate::reserve::ReserveFile;
use crate::space::DiskSize;

/// The space that a large table file leaves.
pub const FLOOR_BYTES: u64 = 4 << 20;
/// A small one leaves this and its own size, because the flush that frees a write-ahead log is such a file.
const SMALL_FLOOR_BYTES: u64 = 512 << 10;
/// The reserve releases this much more than a write needs, for the metadata of the file system.
const RELEASED_BYTES: u64 = 64 << 10;
/// The free space that the reserve leaves when it grows.
const UNRESERVED_BYTES: u64 = 8 << 20;
/// The interval at which a write is repeated.
const RETRY_PERIOD: Duration = Duration::from_millis(100);
const WARNING_PERIOD: Duration = Duration::from_secs(30);

/// The volumes of the running nodes. RocksDB knows only the path of a write.
static MANAGED: Mutex<Vec<Weak<Volume>>> = Mutex::new(Vec::new());

/// The disk of a data directory.
#[derive(Debug, Default)]
pub struct Volume {
    root: PathBuf,
    reserve: Mutex<Option<ReserveFile>>,
    /// The number of waiting writes to table files.
    waiting_flushes: AtomicUsize,
    /// The number of other waiting writes.
    waiting_writes: AtomicUsize,
    warned_at: Mutex<Option<Instant>>,
    #[cfg(test)]
    fails_next_compaction: Mutex<bool>,
}

/// A measurement of a volume.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct VolumeUsage {
    pub free_bytes: u64,
    pub reserve_bytes: u64,
    /// Whether a table file waits for space.
    pub is_flush_waiting: bool,
    /// Whether another write does, such as one of the Raft log.
    pub is_write_waiting: bool,
}

impl Volume {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), ..Self::default() }
    }

    fn of(path: &Path) -> Option<Arc<Self>> {
        MANAGED.lock().iter().filter_map(Weak::upgrade).find(|volume| path.starts_with(&volume.root))
    }

    /// Makes writes use the reserve and wait for space. Until then they fail, as those of a one-off command should.
    pub fn manage(self: &Arc<Self>) {
        match ReserveFile::open(&self.root) {
            Ok(reserve) => *self.reserve.lock() = Some(reserve),
            Err(error) => {
                tracing::warn!(%error, "cannot open the disk reserve file; running without a disk reserve")
            }
        }
        MANAGED.lock().push(Arc::downgrade(self));
    }

    #[cfg(test)]
    pub(crate) fn fail_next_compaction(&self) {
        *self.fails_next_compaction.lock() = true;
    }

    /// Lets the waiting writes and all later ones fail, so that the node can stop.
    pub fn stop_waiting(&self) {
        MANAGED.lock().retain(|volume| !std::ptr::eq(volume.as_ptr(), self));
    }

    /// Measures the volume, and changes nothing.
    ///
    /// # Errors
    /// The free space cannot be read.
    pub fn usage(&self) -> io::Result<VolumeUsage> {
        let held = self.reserve.lock().as_ref().map_or(0, ReserveFile::bytes);
        self.replenish(held)
    }

    /// Moves the reserve towards the size `wanted`, and measures the volume. Blocks.
    ///
    /// # Errors
    /// The free space cannot be read.
    pub fn replenish(&self, wanted: u64) -> io::Result<VolumeUsage> {
        let is_flush_waiting = self.waiting_flushes.load(Ordering::Relaxed) > 0;
        let is_write_waiting = self.waiting_writes.load(Ordering::Relaxed) > 0;
        let mut reserve = self.reserve.lock();
        let disk = DiskSize::of(&self.root)?;
        let mut free_bytes = disk.free_bytes;
        if let Some(reserve) = reserve.as_mut().filter(|_| !is_flush_waiting && !is_write_waiting) {
            let held = reserve.bytes();
            let possible = held + free_bytes.saturating_sub(UNRESERVED_BYTES);
            // A setting that is too large for the disk must not fill it.
            let bytes =
                if wanted <= possible { wanted } else { possible.min(held.max(disk.default_reserve())) };
            if bytes != held {
                match reserve.resize(bytes) {
                    Ok(()) => free_bytes = free_bytes + held - bytes,
                    // The free space does not show a quota.
                    Err(error) if is_full(&error) => free_bytes = 0,
                    Err(error) => tracing::debug!(%error, bytes, "failed to resize the disk reserve"),
                }
            }
        }
        let reserve_bytes = reserve.as_ref().map_or(0, ReserveFile::bytes);
        Ok(VolumeUsage { free_bytes, reserve_bytes, is_flush_waiting, is_write_waiting })
    }

    /// Returns the free space, including the reserve.
    fn available_bytes(&self) -> u64 {
        let reserve = self.reserve.lock();
        let free = DiskSize::of(&self.root).map_or(u64::MAX, |disk| disk.free_bytes);
        free.saturating_add(reserve.as_ref().map_or(0, ReserveFile::bytes))
    }

    /// Frees a few megabytes from the reserve unless they are free, for a writer that does not retry.
    pub fn make_room(&self) {
        if DiskSize::of(&self.root).is_ok_and(|disk| disk.free_bytes < FLOOR_BYTES) {
            self.release(FLOOR_BYTES);
        }
    }

    /// Shrinks the reserve, and returns whether that freed anything.
    fn release(&self, bytes: u64) -> bool {
        let mut reserve = self.reserve.lock();
        let Some(reserve) = reserve.as_mut().filter(|reserve| reserve.bytes() > 0) else { return false };
        reserve.resize(reserve.bytes().saturating_sub(bytes + RELEASED_BYTES)).is_ok()
    }

    /// Waits until the next attempt of a write. Returns false if the node stops.
    fn wait(&self, path: &Path) -> bool {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) {
            *warned_at = Some(Instant::now());
            tracing::warn!(path = %path.display(), "disk is full: a write is waiting for space; free up space or inodes, or expand the volume");
        }
        drop(warned_at);
        let waiting = if is_table(path) { &self.waiting_flushes } else { &self.waiting_writes };
        waiting.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(RETRY_PERIOD);
        waiting.fetch_sub(1, Ordering::Relaxed);
        Self::of(path).is_some()
    }
}

/// Returns the space that a table file of this size must leave.
fn floor(file_bytes: u64) -> u64 {
    FLOOR_BYTES.min(SMALL_FLOOR_BYTES + file_bytes)
}

fn is_table(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sst")
        || path.file_stem().is_some_and(|stem| stem == "ingest")
}

/// RocksDB passes on only the text of an error.
fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
        || ["No space left on device", "quota exceeded"].iter().any(|text| error.to_string().contains(text))
}

/// Returns whether table files of this size could be written below `path` now.
pub fn has_room(path: &Path, bytes: u64) -> bool {
    Volume::of(path).is_none_or(|volume| bytes + floor(bytes) <= volume.available_bytes())
}

/// Decides whether RocksDB attempts a write. Blocks while it has to wait.
pub(crate) fn permits(
    FileWrite { path, offset, bytes, is_compaction, has_failed, .. }: FileWrite<'_>,
) -> bool {
    let is_table = is_table(path);
    if !is_table && !has_failed {
        return true;
    }
    let Some(volume) = Volume::of(path) else { return !has_failed };
    #[cfg(test)]
    if is_compaction && is_table && std::mem::take(&mut *volume.fails_next_compaction.lock()) {
        return false;
    }
    // Both keep RocksDB from deleting files, so they could wait for space that they hold themselves.
    let may_wait = !(is_table && is_compaction || path.starts_with(volume.root.join(SNAPSHOTS)));
    if has_failed {
        return volume.release(bytes) || (may_wait && volume.wait(path));
    }
    while volume.available_bytes() < bytes + floor(offset) {
        if !may_wait || !volume.wait(path) {
            return false;
        }
    }
    true
}

/// Repeats an operation on `path` for as long as it finds the disk full. Each attempt must write all of its data again.
pub(crate) fn retry<T>(path: &Path, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match operation() {
            Err(error)
                if is_full(&error) && Volume::of(path).is_some_and(|it| it.release(0) || it.wait(path)) => {}
            result => return result,
        }
    }
}
