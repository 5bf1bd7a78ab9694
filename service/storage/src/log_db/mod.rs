//! The Raft log in a RocksDB instance of its own.
//!
//! Rows are the caller's bytes: entries under their big-endian index, so that keys sort as indexes do, and a few metadata
//! rows (the vote and two positions). Every write is one `WriteBatch`, and writes are ordered by one lock, so the
//! write-ahead log is the history of this database and a crash leaves a prefix of it.
//!
//! A write is only queued, and is read from memory until it is durable. The sync thread passes the queue to RocksDB, so no other
//! thread waits for a disk that is slow or full.
//!
//! Invariants:
//! 1. The entries are contiguous, from the one after the purge position to the last.
//! 2. The flushed index never counts an entry that is not durable, truncations included.
//! 3. A write-ahead log is synced as a whole before the next one is started (see [`crate::wal_check`]).
//! 4. The watermark is never ahead of the synced writes, and never behind those reported as durable.

mod disk_usage;
mod encryption;
mod file_check;
mod seen_wal;
mod sizes;
mod tail;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use holdfast_runtime::seeded_bugs::{SeededBug, active};
use parking_lot::{Mutex, MutexGuard};
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, DBRawIterator, DBRecoveryMode, FlushOptions, LogLevel,
    Options, ReadOptions, WriteBatch,
};
use tokio::sync::watch;

use crate::encryption::{DatabaseKeys, Keys};
use crate::log_db::seen_wal::SeenWal;
use crate::log_db::sizes::EntrySizes;
use crate::log_db::tail::TailCache;
use crate::log_sync::{FlushCallback, LogSync, SyncRequest, SyncStats, Wal};
use crate::maintenance::{Compactions, RECLAIM_BYTES_MIN, number, remove_unfinished_tables};
use crate::record::{FailureKind, RecordError, RecordKind};
use crate::sticky_error::{StickyError, StorageError};
use crate::volume;
use crate::wal_check::{self, Database, MissingWrites, WalError};
use crate::watermark::Watermark;

/// RocksDB would switch to another memtable, and with it to another write-ahead log, at this size. It never comes to that.
const MEMTABLE_BYTES_MAX: usize = 128 << 20;
/// At this size the sync thread switches, at a moment when everything is synced.
const MEMTABLE_BYTES_SWITCH: u64 = 48 << 20;
/// The write-ahead log preallocates disk blocks in steps of this size, so writes within a step need none.
const WAL_STEP_BYTES: u64 = 1 << 20;
/// The overhead of a row in a memtable: an upper estimate of RocksDB's key encoding and skip list node.
const ROW_OVERHEAD_BYTES: u64 = 128;
const BLOCK_CACHE_BYTES: usize = 8 << 20;
const OPEN_FILES_MAX: i32 = 64;
const INFO_LOG_BYTES_MAX: usize = 1 << 20;

/// Ends every write. A record of a write-ahead log is thus never followed by zeros of its own, which lets
/// [`wal_check`] tell a missing end from a damaged one; no single flipped bit makes it zero.
const WRITE_END: &[u8] = &[0xe5];

const ENTRY_PREFIX: u8 = b'e';
const PURGED_INDEX_KEY: &[u8] = b"mpurged_index";
const PURGED_INDEX: RecordKind = RecordKind { what: "purge position", version: 1 };

/// The key of an entry's row; the row's checksum covers it.
pub fn entry_key(index: u64) -> [u8; 9] {
    let mut key = [ENTRY_PREFIX; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

/// The inverse of [`entry_key`].
pub(super) fn index_of(key: &[u8]) -> Option<u64> {
    let (prefix, index) = key.split_first_chunk::<1>()?;
    if *prefix == [ENTRY_PREFIX] { Some(u64::from_be_bytes(index.try_into().ok()?)) } else { None }
}

/// A row that is not an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaRow {
    /// This node's vote.
    Vote,
    /// The last entry that the node knows to be committed.
    Committed,
    /// The last purged entry.
    Purged,
    /// An entry that the node acknowledged and later lacked. An intact log has no such row.
    Acknowledged,
}

impl MetaRow {
    /// The row's key; the row's checksum covers it.
    pub const fn key(self) -> &'static [u8] {
        match self {
            Self::Vote => b"mvote",
            Self::Committed => b"mcommitted",
            Self::Purged => b"mpurged",
            Self::Acknowledged => b"macknowledged",
        }
    }
}

/// Why the log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum LogOpenError {
    /// The database is missing. Creating an empty one would lose the log.
    #[error("no Raft log found in {}", path.display())]
    Absent {
        /// The database's directory.
        path: PathBuf,
    },
    /// A file of the database is damaged or unreadable.
    #[error(transparent)]
    Files(#[from] WalError),
    /// RocksDB refuses, or an entry is damaged or missing.
    #[error(transparent)]
    Rows(#[from] StorageError),
}

impl LogOpenError {
    /// Classifies the error.
    pub fn failure_kind(&self) -> FailureKind {
        match self {
            Self::Absent { .. } | Self::Files(WalError::Damaged { .. }) => FailureKind::Damaged,
            // A file that another file refers to is missing.
            Self::Files(WalError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                FailureKind::Damaged
            }
            Self::Files(WalError::Io { .. }) => FailureKind::Nothing,
            Self::Rows(error) => error.failure_kind(),
        }
    }
}

/// The index range of the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogBounds {
    /// Everything up to here was purged.
    pub purged: Option<u64>,
    /// The first entry present.
    pub first: Option<u64>,
    /// The last entry present.
    pub last: Option<u64>,
}

/// The open log. Reads and writes may come from any thread and take no longer than a copy of the bytes.
pub struct LogDb {
    // Declared first: the sync thread ends before the database is closed.
    sync: LogSync,
    log: Arc<SharedLog>,
}

struct SharedLog {
    path: PathBuf,
    db: DB,
    sticky_error: StickyError,
    keys: DatabaseKeys,
    writer: Mutex<WriteState>,
    tail: Mutex<TailCache>,
    sizes: Mutex<EntrySizes>,
    flushed: watch::Sender<Option<u64>>,
    /// At this size of the memtable the sync thread switches.
    switch_bytes: AtomicU64,
    compactions: Mutex<Compactions>,
    watermark: Mutex<Watermark>,
    seen_wal: Mutex<SeenWal>,
    /// The sequence number of the last write before the newest write-ahead log.
    wal_start: AtomicU64,
    /// Held while the queue is written and synced, and while the write-ahead log is switched (invariant 3).
    memtable: Mutex<MemtableUsage>,
    /// The size of the purged entries that the files may still have.
    stale_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct MemtableUsage {
    bytes: u64,
    /// Bytes of the entries purged by this memtable. Compaction cannot remove them from files until it is flushed.
    purged_bytes: u64,
}

/// The state that depends on the order of writes.
#[derive(Default)]
struct WriteState {
    bounds: LogBounds,
    /// The last entry that the flush under way will make durable; a truncation lowers it.
    marked: Option<u64>,
    /// The writes that RocksDB has yet to get, and the bytes of the entries that they purge.
    queue: Vec<WriteBatch>,
    purged_bytes: u64,
    /// The metadata rows that were written since the log was opened.
    meta: BTreeMap<&'static [u8], Bytes>,
    /// Something was written since the last mark.
    unsynced: bool,
    /// The row [`MetaRow::Committed`], until the next write carries it.
    committed: Option<Bytes>,
}

impl WriteState {
    fn put_meta(&mut self, batch: &mut WriteBatch, row: MetaRow, value: Bytes) {
        batch.put(row.key(), &value);
        self.meta.insert(row.key(), value);
    }
}

impl LogDb {
    /// Creates an empty log in the directory `path`, which must not exist, and closes it.
    pub fn create(path: &Path) -> Result<(), StorageError> {
        let mut options = options();
        options.create_if_missing(true);
        options.set_error_if_exists(true);
        DB::open(&options, path)
            .map(drop)
            .map_err(|error| StorageError::failed("create the Raft log", path, &error))
    }

    /// Opens the log in `path` and checks every record of its write-ahead log and every entry. `entries` is the kind of
    /// the entries' rows.
    ///
    /// A torn last write is truncated, and the loss of a synced write is an error. Everything in the opened log is
    /// durable.
    ///
    /// # Errors
    /// [`LogOpenError`], which names the damaged file or entry, or the missing key.
    pub fn open(path: &Path, entries: RecordKind, keys: &Keys) -> Result<Self, LogOpenError> {
        if !path.join("CURRENT").exists() {
            return Err(LogOpenError::Absent { path: path.to_owned() });
        }
        let torn = wal_check::find_torn(path, Database::Log)?;
        if let Some(missing) = MissingWrites::find(path, &torn)? {
            let detail = format!("{missing} (without a quorum, see `holdfast repair`)");
            return Err(StorageError::Damaged { detail }.into());
        }
        wal_check::cut_torn(&torn)?;
        wal_check::sync_logs(path)?;
        let mut options = options();
        let mut memtable = MemtableUsage::default();
        let wal_bytes = disk_usage::file_bytes(path, "log");
        // Opening copies the write-ahead logs to a table file. Without ample room for that, they stay.
        if !volume::has_room(path, 2 * wal_bytes + volume::FLOOR_BYTES) {
            DB::open_for_read_only(&options, path, false).iter().for_each(remove_unfinished_tables);
            options = options
                .get_options_from_string("avoid_flush_during_recovery=true")
                .expect("RocksDB has this option");
            memtable.bytes = wal_bytes;
        }
        let db = DB::open(&options, path)
            .map_err(|error| StorageError::failed("open the Raft log", path, &error))?;
        let keys = encryption::load_keys(&db, path, keys)?;
        let (bounds, sizes) = check_rows(&db, path, entries, &keys)?;
        let stale_bytes =
            (memtable.bytes + disk_usage::file_bytes(path, "sst")).saturating_sub(sizes.bytes_after(None));
        memtable.bytes = memtable.bytes.max(number(&db, rocksdb::properties::CUR_SIZE_ACTIVE_MEM_TABLE));
        let watermark = Watermark::create(path, db.latest_sequence_number())
            .map_err(|error| StorageError::failed("write the watermark of the Raft log", path, &error))?;
        let wal_start = AtomicU64::new(db.latest_sequence_number());
        let sticky_error = StickyError::default();
        let end = bounds.last.or(bounds.purged).map_or(0, |last| last + 1);
        let log = Arc::new(SharedLog {
            path: path.to_owned(),
            db,
            sticky_error: sticky_error.clone(),
            keys,
            writer: Mutex::new(WriteState { bounds, ..WriteState::default() }),
            tail: Mutex::new(TailCache::starting_at(end)),
            sizes: Mutex::new(sizes),
            flushed: watch::Sender::new(bounds.last.or(bounds.purged)),
            switch_bytes: AtomicU64::new(MEMTABLE_BYTES_SWITCH),
            compactions: Mutex::new(Compactions::Undecided),
            watermark: Mutex::new(watermark),
            seen_wal: Mutex::default(),
            wal_start,
            memtable: Mutex::new(memtable),
            stale_bytes: stale_bytes.into(),
        });
        let sync = LogSync::start(Arc::clone(&log), sticky_error, path)?;
        let opened = Self { sync, log };
        // Remembers the file, so that its replacement is noticed.
        opened.is_wal_whole();
        opened.follow_key_file()?;
        Ok(opened)
    }

    /// The first failure of this database.
    pub fn sticky_error(&self) -> &StickyError {
        &self.log.sticky_error
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.log.path
    }

    /// The error of an append at `found` where `expected` is next.
    pub fn not_next(&self, expected: u64, found: u64) -> StorageError {
        self.log.not_next(expected, found)
    }

    /// Returns the index range of the log.
    pub fn bounds(&self) -> LogBounds {
        self.log.writer().bounds
    }

    /// The sizes of the entries. Writes wait while the guard is held.
    pub fn sizes(&self) -> MutexGuard<'_, EntrySizes> {
        self.log.sizes()
    }

    /// The last entry that is durable here (or purged); it goes back when entries are truncated. An entry may be applied
    /// only when it is at or below this: otherwise a crash could leave a state that is ahead of the log.
    pub fn flushed(&self) -> watch::Receiver<Option<u64>> {
        self.log.flushed.subscribe()
    }

    /// Counters of the sync thread.
    pub fn stats(&self) -> Arc<SyncStats> {
        self.sync.stats()
    }

    /// Appends `rows` from index `first` on. They can be read when this returns; `done` is called when they are durable.
    ///
    /// # Errors
    /// When the rows do not follow the last one, and when the database has failed; then `done` is called with an error too.
    pub fn append(&self, first: u64, rows: Vec<Bytes>, done: FlushCallback) -> Result<(), StorageError> {
        // The lock is free before the sync thread wakes, which needs it first.
        let appended = self.log.append(&mut self.log.writer(), first, rows);
        match &appended {
            Ok(()) => self.sync.request(SyncRequest::Append(done)),
            Err(error) => done(Err(error.clone())),
        }
        appended
    }

    /// The rows from `start` to before `end`, as far as they exist: at least one, and no more after `bytes_max` bytes.
    ///
    /// # Errors
    /// [`StorageError::Missing`] for a hole, and what RocksDB reports.
    pub fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<(u64, Bytes)>, StorageError> {
        self.log.sticky_error.check()?;
        if end <= start {
            return Ok(Vec::new());
        }
        if let Some(rows) = self.log.tail().read(start, end, bytes_max) {
            return Ok(rows);
        }
        self.log.read(start, end, bytes_max).map_err(|error| self.log.sticky_error.fail(error))
    }

    /// Removes every entry after `index`, or all of them. Not synced: ordered before whatever is written next.
    pub fn truncate_after(&self, index: Option<u64>) -> Result<(), StorageError> {
        let mut writer = self.log.writer();
        let start = index.map_or(0, |index| index.saturating_add(1));
        let mut batch = WriteBatch::default();
        batch.delete_range(entry_key(start).as_slice(), &[ENTRY_PREFIX + 1]);
        self.log.write(&mut writer, batch)?;
        self.log.tail().truncate(start);
        self.sizes().truncate_after(index);
        let LogBounds { purged, first, last } = &mut writer.bounds;
        *last = last.and_then(|last| if last < start { Some(last) } else { index });
        if *last < *first {
            *first = None;
            *last = None;
        }
        let durable_at_most = index.max(*purged);
        writer.marked = writer.marked.min(durable_at_most);
        self.log.flushed.send_if_modified(|flushed| {
            let lower = *flushed > durable_at_most;
            *flushed = (*flushed).min(durable_at_most);
            lower
        });
        Ok(())
    }

    /// Removes every entry up to `index` and keeps `row` as [`MetaRow::Purged`]. The caller has made sure that a durable
    /// state or snapshot holds them. Not synced. A position below an earlier one changes nothing.
    pub fn purge(&self, index: u64, row: &[u8]) -> Result<(), StorageError> {
        let mut writer = self.log.writer();
        if Some(index) <= writer.bounds.purged {
            return Ok(());
        }
        let mut batch = WriteBatch::default();
        batch.delete_range(entry_key(0).as_slice(), &entry_key(index.saturating_add(1)));
        writer.put_meta(&mut batch, MetaRow::Purged, Bytes::copy_from_slice(row));
        let position = PURGED_INDEX.seal(PURGED_INDEX_KEY, |out| out.extend_from_slice(&index.to_le_bytes()));
        batch.put(PURGED_INDEX_KEY, position);
        self.log.write(&mut writer, batch)?;
        self.log.tail().purge(index.saturating_add(1));
        let bytes = self.sizes().purge(index);
        self.log.stale_bytes.fetch_add(bytes, Ordering::Relaxed);
        writer.purged_bytes += bytes;
        if writer.purged_bytes >= RECLAIM_BYTES_MIN {
            // Wakes the sync thread, which flushes the memtable even if nothing else is written.
            self.sync(Box::new(drop));
        }
        let LogBounds { purged, first, last } = &mut writer.bounds;
        *purged = Some(index);
        if *last <= Some(index) {
            *first = None;
            *last = None;
        } else {
            *first = Some(index + 1);
        }
        writer.marked = writer.marked.max(Some(index));
        self.log.flushed.send_if_modified(|flushed| {
            let higher = *flushed < Some(index);
            *flushed = (*flushed).max(Some(index));
            higher
        });
        Ok(())
    }

    /// Writes a metadata row. Not synced: ordered before whatever is written next.
    pub fn put_meta(&self, row: MetaRow, value: &[u8]) -> Result<(), StorageError> {
        let mut writer = self.log.writer();
        let mut batch = WriteBatch::default();
        writer.put_meta(&mut batch, row, Bytes::copy_from_slice(value));
        self.log.write(&mut writer, batch)
    }

    /// Sets [`MetaRow::Committed`] with the next write, or else with the next sync.
    pub fn defer_committed(&self, row: Bytes) -> Result<(), StorageError> {
        self.log.writer().committed = Some(row);
        self.log.sticky_error.check()
    }

    /// Writes what [`Self::defer_committed`] has left. Not synced.
    pub fn write_deferred(&self) -> Result<(), StorageError> {
        self.log.write_deferred(&mut self.log.writer())
    }

    /// A metadata row.
    pub fn meta(&self, row: MetaRow) -> Result<Option<Bytes>, StorageError> {
        self.log.sticky_error.check()?;
        if let Some(value) = self.log.writer().meta.get(row.key()) {
            return Ok(Some(value.clone()));
        }
        let value =
            self.log.db.get(row.key()).map_err(|error| self.log.fail("read Raft log metadata", &error))?;
        Ok(value.map(Bytes::from))
    }

    /// Writes the vote; `done` is called when it is durable, and with it everything written before.
    pub fn save_vote(&self, vote: &[u8], done: FlushCallback) {
        if active(SeededBug::VoteNotFsynced) {
            return done(self.log.put_outside_wal(MetaRow::Vote.key(), vote));
        }
        match self.put_meta(MetaRow::Vote, vote) {
            Ok(()) => self.sync(done),
            Err(error) => done(Err(error)),
        }
    }

    /// Calls `done` when everything written so far is durable, truncations and purges included.
    pub fn sync(&self, done: FlushCallback) {
        self.sync.request(SyncRequest::Other(done));
    }
}

impl Drop for LogDb {
    fn drop(&mut self) {
        // Without it, the next start only waits for a leader to tell it.
        let _ = self.write_deferred();
        let _ = self.log.write_queue(&mut self.log.memtable.lock());
    }
}

impl SharedLog {
    fn writer(&self) -> MutexGuard<'_, WriteState> {
        self.writer.lock()
    }

    fn tail(&self) -> MutexGuard<'_, TailCache> {
        self.tail.lock()
    }

    fn sizes(&self) -> MutexGuard<'_, EntrySizes> {
        self.sizes.lock()
    }

    fn watermark(&self) -> MutexGuard<'_, Watermark> {
        self.watermark.lock()
    }

    fn fail(&self, action: &'static str, error: &(dyn std::error::Error + 'static)) -> StorageError {
        self.sticky_error.fail(StorageError::failed(action, &self.path, error))
    }

    fn not_next(&self, expected: u64, found: u64) -> StorageError {
        StorageError::NotNext { path: self.path.clone(), expected, found }
    }

    /// Queues a write.
    fn write(&self, writer: &mut WriteState, mut batch: WriteBatch) -> Result<(), StorageError> {
        self.sticky_error.check()?;
        if let Some(row) = writer.committed.take() {
            writer.put_meta(&mut batch, MetaRow::Committed, row);
        }
        batch.put_log_data(WRITE_END);
        writer.queue.push(batch);
        writer.unsynced = true;
        Ok(())
    }

    /// The one place where the log is written.
    fn write_queue(&self, memtable: &mut MemtableUsage) -> Result<(), StorageError> {
        self.sticky_error.check()?;
        let mut writer = self.writer();
        let queue = std::mem::take(&mut writer.queue);
        memtable.purged_bytes += std::mem::take(&mut writer.purged_bytes);
        drop(writer);
        for batch in queue {
            memtable.bytes += batch.size_in_bytes() as u64 + batch.len() as u64 * ROW_OVERHEAD_BYTES;
            self.db.write(batch).map_err(|error| self.fail("write the Raft log", &error))?;
        }
        Ok(())
    }

    fn write_deferred(&self, writer: &mut WriteState) -> Result<(), StorageError> {
        if writer.committed.is_some() { self.write(writer, WriteBatch::default()) } else { Ok(()) }
    }

    fn append(&self, writer: &mut WriteState, first: u64, rows: Vec<Bytes>) -> Result<(), StorageError> {
        let bounds = writer.bounds;
        if let Some(before) = bounds.last.or(bounds.purged)
            && first != before + 1
        {
            return Err(self.not_next(before + 1, first));
        }
        if rows.is_empty() {
            return self.sticky_error.check();
        }
        let mut batch =
            WriteBatch::with_capacity_bytes(rows.iter().map(|row| row.len() + 16).sum::<usize>() + 128);
        let mut encryptor = self.keys.encryptor().map_err(|error| self.fail("write the Raft log", &error))?;
        let mut last = first;
        for (index, row) in (first..).zip(&rows) {
            let key = entry_key(index);
            let stored = encryption::to_stored(encryptor.as_mut(), &key, row);
            batch.put(key, &stored);
            self.sizes().push(index, stored.len());
            last = index;
        }
        // It fails only if the log has failed for good.
        self.write(writer, batch)?;
        self.tail().append(first, rows);
        writer.bounds.first.get_or_insert(first);
        writer.bounds.last = Some(last);
        Ok(())
    }

    fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<(u64, Bytes)>, StorageError> {
        // The bounds and the iterator's view belong together, or a concurrent truncation would look like a hole.
        let writer = self.writer();
        let Some(first) = writer.bounds.first else { return Ok(Vec::new()) };
        let tail = self.tail();
        let range = first.max(start)..end.min(tail.start);
        let newest = tail.read(tail.start.max(start), end, bytes_max).unwrap_or_default();
        let mut iterator = self.entries();
        drop((tail, writer));
        let mut rows = Vec::new();
        let mut bytes = 0;
        iterator.seek(entry_key(range.start));
        for index in range {
            if !rows.is_empty() && bytes_max <= bytes {
                break;
            }
            let Some((key, row)) = iterator.item() else {
                iterator
                    .status()
                    .map_err(|error| StorageError::failed("read the Raft log", &self.path, &error))?;
                return Err(StorageError::Missing { path: self.path.clone(), index });
            };
            if index_of(key) != Some(index) {
                return Err(StorageError::Missing { path: self.path.clone(), index });
            }
            bytes += row.len();
            rows.push((index, encryption::from_stored(&self.keys, &self.path, index, row)?));
            iterator.next();
        }
        for (index, row) in newest {
            if !rows.is_empty() && bytes_max <= bytes {
                break;
            }
            bytes += row.len();
            rows.push((index, row));
        }
        Ok(rows)
    }

    fn entries(&self) -> DBRawIterator<'_> {
        entries_of(&self.db)
    }

    fn put_outside_wal(&self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        let mut batch = WriteBatch::default();
        batch.put(key, value);
        self.db.write_without_wal(batch).map_err(|error| self.fail("write the Raft log", &error))
    }

    fn flush_wal(&self, memtable: &mut MemtableUsage) -> Result<(), StorageError> {
        self.write_queue(memtable)?;
        let sequence = self.db.latest_sequence_number();
        self.db
            .flush_wal(true)
            .map_err(|error| StorageError::failed("flush the Raft log", &self.path, &error))?;
        // The watermark would expose this bug before the checker that it is meant for.
        if active(SeededBug::VoteNotFsynced) {
            return Ok(());
        }
        let raised = self.watermark().raise(sequence);
        raised
            .map_err(|error| StorageError::failed("write the watermark of the Raft log", &self.path, &error))
    }

    /// Begins the next memtable and write-ahead log. Everything in the old one must be synced (invariant 3).
    fn switch(&self, memtable: &mut MemtableUsage) -> Result<(), StorageError> {
        self.wal_start.store(self.db.latest_sequence_number(), Ordering::SeqCst);
        let mut options = FlushOptions::default();
        options.set_wait(false);
        self.db
            .flush_opt(&options)
            .map_err(|error| StorageError::failed("rotate the write-ahead log", &self.path, &error))?;
        *memtable = MemtableUsage::default();
        Ok(())
    }

    /// Returns whether the disk has room for the entries of the memtable that are not purged.
    fn can_flush(&self, memtable: &MemtableUsage) -> bool {
        let live = self.sizes().bytes_after(None);
        volume::has_room(&self.path, memtable.bytes.min(live))
    }
}

impl Wal for SharedLog {
    fn mark(&self) -> bool {
        let mut writer = self.writer();
        if !writer.unsynced {
            // A failure is sticky.
            let _ = self.write_deferred(&mut writer);
        }
        writer.marked = writer.bounds.last.or(writer.bounds.purged);
        std::mem::take(&mut writer.unsynced)
    }

    fn flush(&self) -> Result<(), StorageError> {
        // Sticky before the lock is free, so that no other thread syncs again.
        let mut memtable = self.memtable.lock();
        self.flush_wal(&mut memtable).map_err(|error| self.sticky_error.fail(error))
    }

    fn publish(&self) {
        // The lock keeps a truncation from falling between reading the mark and publishing it.
        let writer = self.writer();
        self.flushed.send_if_modified(|flushed| {
            let higher = *flushed < writer.marked;
            *flushed = (*flushed).max(writer.marked);
            higher
        });
        self.tail().evict(writer.marked);
    }

    /// Switches to another memtable and write-ahead log before RocksDB would, with everything in the old one synced.
    fn rotate_if_due(&self) -> Result<(), StorageError> {
        let mut memtable = self.memtable.lock();
        let is_due = self.switch_bytes.load(Ordering::Relaxed) <= memtable.bytes
            || memtable.purged_bytes >= RECLAIM_BYTES_MIN;
        // A flush that does not fit would take the space that further entries need, and a purge may still make it smaller.
        if (is_due && self.can_flush(&memtable)) || memtable.bytes >= 2 * MEMTABLE_BYTES_SWITCH {
            self.switch(&mut memtable)?;
        }
        Ok(())
    }
}

fn entries_of(db: &DB) -> DBRawIterator<'_> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound([ENTRY_PREFIX + 1]);
    options.fill_cache(false);
    db.raw_iterator_opt(options)
}

/// Checks that the entries are contiguous and intact. Holds one row in memory at a time.
fn check_rows(
    db: &DB,
    path: &Path,
    entries: RecordKind,
    keys: &DatabaseKeys,
) -> Result<(LogBounds, EntrySizes), StorageError> {
    let failed = |error: &rocksdb::Error| StorageError::failed("verify the Raft log", path, error);
    let damaged = |source: RecordError| StorageError::Record { path: path.to_owned(), source };
    let purged = match db.get(PURGED_INDEX_KEY).map_err(|error| failed(&error))? {
        None => None,
        Some(row) => {
            let payload = PURGED_INDEX.open(PURGED_INDEX_KEY, &row.into()).map_err(damaged)?;
            let index = payload.as_ref().try_into().map_err(|_| damaged(PURGED_INDEX.damaged(None)))?;
            Some(u64::from_le_bytes(index))
        }
    };
    let mut bounds = LogBounds { purged, first: None, last: None };
    let mut sizes = EntrySizes::default();
    let mut next = purged.map_or(0, |purged| purged + 1);
    let mut iterator = entries_of(db);
    iterator.seek([ENTRY_PREFIX]);
    while let Some((key, row)) = iterator.item() {
        if index_of(key) != Some(next) {
            return Err(StorageError::Missing { path: path.to_owned(), index: next });
        }
        match entries.check(key, &encryption::from_stored(keys, path, next, row)?) {
            Ok(()) => {}
            Err(RecordError::Damaged { .. }) => return Err(damaged(entries.damaged(Some(next)))),
            Err(newer @ RecordError::Newer { .. }) => return Err(damaged(newer)),
        }
        bounds.first.get_or_insert(next);
        bounds.last = Some(next);
        sizes.push(next, row.len());
        next += 1;
        iterator.next();
    }
    iterator.status().map_err(|error| failed(&error))?;
    Ok((bounds, sizes))
}

fn options() -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_format_version(super::TABLE_FORMAT_VERSION);
    table.set_block_cache(&Cache::new_lru_cache(BLOCK_CACHE_BYTES));
    let mut options = super::shared_options();
    options.set_block_based_table_factory(&table);
    options.set_manual_wal_flush(true);
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_paranoid_checks(true);
    options.set_compression_type(DBCompressionType::None);
    options.set_write_buffer_size(MEMTABLE_BYTES_MAX);
    options.set_max_write_buffer_number(3);
    // Writes are ordered by one lock.
    options.set_allow_concurrent_memtable_write(false);
    options.set_max_background_jobs(2);
    // Until the free space has been checked (`Compactions::Undecided`).
    options.set_disable_auto_compactions(true);
    // A single level below level 0, so that the first compaction of a purge removes all of its entries.
    options.set_max_bytes_for_level_base(1 << 40);
    options.set_max_open_files(OPEN_FILES_MAX);
    // With a single column family, this limits only the preallocation step.
    options.set_max_total_wal_size(WAL_STEP_BYTES);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
    options
}

#[cfg(test)]
mod log_db_test;
