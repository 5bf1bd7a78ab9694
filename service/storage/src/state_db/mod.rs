//! The applied state in a RocksDB instance: one ordered table of byte keys.
//!
//! There is no write-ahead log. The disk holds the flushed memtables, which are always a prefix of the applied
//! entries because there is one column family, and the Raft log replays the rest. An entry is applied only after it
//! is durable in the log, so the state on disk is never ahead of the log on disk. Only new versions may precede the flush of their
//! entries, and are deleted again if it does not follow (`ahead`).

mod ahead;
mod buffer;
mod compactor;
mod encryption;
mod ingest;
mod kept;
mod range_cache;
mod row_cache;
mod scrubbed;
mod write_behind;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, DBRawIterator, LogLevel, LruCacheOptions, Options,
    ReadOptions, Snapshot, WriteBatch, properties,
};

use self::buffer::{Buffer, Span, Visitor};
pub use self::compactor::{Compaction, CompactionError, Survey};
pub use self::encryption::{APPLIED_KEY, EncryptionPass, RAFT_ROWS};
pub use self::kept::{KeptView, KeptViews};
pub use self::write_behind::WriteBack;
use self::write_behind::{Buffers, Layers, RecentWrites};
use crate::encryption::DatabaseKeys;
use crate::maintenance::{Compactions, Maintenance, remove_unfinished_tables};
use crate::state_db::range_cache::RangeCache;
use crate::state_db::row_cache::RowCache;
use crate::sticky_error::{StickyError, StorageError};
use crate::wal_check::{self, Database};
use crate::{durable, volume};

/// Every write searches the memtable, and less of a larger one fits in the CPU cache.
const MEMTABLE_BYTES: usize = 16 << 20;
/// The size of the level below level 0. A flushed file spans all tables, so each compaction of level 0 rewrites that whole level.
/// Further down, files are merged only with those of their own table.
const BASE_LEVEL_BYTES: u64 = 16 << 20;
/// It holds the indexes and filters too, which are evicted last.
const BLOCK_CACHE_BYTES: usize = 64 << 20;
/// Eight shards, each much larger than an index.
const BLOCK_CACHE_SHARD_BITS: i32 = 3;
/// About one false positive in a hundred look-ups of an absent key.
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// Most batches fit without growing.
const BATCH_CAPACITY_BYTES: usize = 8 << 10;
const OPEN_FILES_MAX: i32 = 512;
const INFO_LOG_BYTES_MAX: usize = 1 << 20;

/// A key and its value.
pub type KeyValue = (Vec<u8>, Vec<u8>);

/// An open state. Its directory is removed when it was retired and its last user is gone.
pub struct StateDb {
    // Declared first: the database is closed before its directory goes.
    db: DB,
    dir: RetiredDir,
    sticky_error: StickyError,
    compactions: Mutex<Compactions>,
    /// Held while the compactor works.
    compacting: Mutex<()>,
    keys: DatabaseKeys,
    cache: RowCache,
    ranges: RangeCache,
    buffers: RwLock<Buffers>,
    /// Held while a batch is added to the active buffer, so that it is not frozen meanwhile.
    adding: Mutex<()>,
    /// Held during a whole write-back, so that buffers reach the database in order. It is locked before `adding` and `writing`.
    writing_back: Mutex<RecentWrites>,
    /// Held during a write to the database, which needs to know its sequence number beforehand.
    writing: Mutex<()>,
}

impl StateDb {
    /// Creates an empty state in the directory `path`, which must not exist, and closes it.
    pub fn create(path: &Path) -> Result<(), StorageError> {
        let mut options = options();
        options.create_if_missing(true);
        options.set_error_if_exists(true);
        DB::open(&options, path)
            .map(drop)
            .map_err(|error| StorageError::failed("create the state", path, &error))
    }

    /// Opens the state in `path`. An absent one is an error, not an empty one. An encrypted one then needs [`Self::unlock`].
    ///
    /// # Errors
    /// When its MANIFEST is damaged, or RocksDB refuses.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        wal_check::check_and_cut(path, Database::State)?;
        let db = DB::open(&options(), path)
            .map_err(|error| StorageError::failed("open the state", path, &error))?;
        ingest::remove_leftovers(path)?;
        let state = Self::of(db, path)?;
        // Such a file stays readable, but slowly.
        if let Some(Err(error)) = state.large_indexes().map(|files| state.compact(&files, || ())) {
            tracing::warn!(%error, "failed to rewrite the table files of an earlier release with smaller indexes");
        }
        Ok(state)
    }

    /// Opens the state in `path` for reading only, which needs no disk space, and removes the files that a crash has left
    /// unfinished. Nothing else may have it open.
    pub fn open_to_free_space(path: &Path) -> Result<Self, StorageError> {
        wal_check::check_and_cut(path, Database::State)?;
        let state = Self::open_checkpoint(path)?;
        remove_unfinished_tables(&state.db);
        ingest::remove_leftovers(path)?;
        Ok(state)
    }

    /// Opens the checkpoint in `path` for reading only.
    pub fn open_checkpoint(path: &Path) -> Result<Self, StorageError> {
        let db = DB::open_for_read_only(&options(), path, false)
            .map_err(|error| StorageError::failed("open the checkpoint", path, &error))?;
        Self::of(db, path)
    }

    fn of(db: DB, path: &Path) -> Result<Self, StorageError> {
        let state = Self {
            keys: encryption::load_keys(&db, path)?,
            db,
            dir: RetiredDir::new(path),
            sticky_error: StickyError::default(),
            compactions: Mutex::new(Compactions::Undecided),
            compacting: Mutex::default(),
            cache: RowCache::default(),
            ranges: RangeCache::default(),
            buffers: RwLock::new(Buffers::new(None)),
            adding: Mutex::default(),
            writing_back: Mutex::default(),
            writing: Mutex::default(),
        };
        state.delete_versions_ahead()?;
        Ok(state)
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.dir.path
    }

    /// The first failure of this database.
    pub fn sticky_error(&self) -> &StickyError {
        &self.sticky_error
    }

    /// The value of `key`.
    ///
    /// # Errors
    /// When the database fails or has failed; damage counts.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.sticky_error.check()?;
        // Rows move from the buffers to the database, so reading in that order cannot miss one during a write-back.
        if let Some(value) = self.buffers.read().live().get(key) {
            return Ok(value);
        }
        let found =
            self.cache.get(key, self.db.latest_sequence_number(), || self.decrypted(key, self.db.get(key)));
        found.map_err(|error| self.fail("read the state", &error))
    }

    /// Up to `limit` pairs in order of their keys, from `start` to before `end`.
    pub fn range(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<KeyValue>, StorageError> {
        self.read(|view| view.range(start, end, limit))
    }

    /// Applies one batch as a whole: `Some` puts, `None` deletes; a later row of the same key wins.
    pub fn write<K, V>(&self, rows: impl IntoIterator<Item = (K, Option<V>)>) -> Result<(), StorageError>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        // Buffered rows are older. If they stayed, they would hide these rows and later overwrite them.
        self.write_back()?;
        self.store(rows, BATCH_CAPACITY_BYTES)
    }

    /// Writes a batch of about `bytes` to the caches and the database.
    fn store<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        rows: impl IntoIterator<Item = (K, Option<V>)>,
        bytes: usize,
    ) -> Result<(), StorageError> {
        let mut batch = WriteBatch::with_capacity_bytes(bytes);
        let _writing = self.writing.lock();
        let mut encryptor = self.keys.encryptor().map_err(|error| self.fail("write the state", &error))?;
        let sequence = self.db.latest_sequence_number() + 1;
        // The caches are updated first. Otherwise a reader at the new sequence number could get an old row from them.
        for (key, value) in rows {
            self.cache.write(key.as_ref(), value.as_ref().map(V::as_ref), sequence);
            self.ranges.write(key.as_ref(), value.as_ref().map(V::as_ref), sequence);
            match value {
                Some(value) => {
                    batch.put(&key, encryption::to_stored(&mut encryptor, key.as_ref(), value.as_ref()))
                }
                None => batch.delete(key),
            }
        }
        // A failure must be sticky, because the caches already have these rows.
        self.db.write_without_wal(batch).map_err(|error| self.fail("write the state", &error))
    }

    /// Calls `read` with a view in which nothing changes.
    pub fn read<T>(&self, read: impl FnOnce(&StateView<'_>) -> T) -> T {
        read(&self.view())
    }

    fn view(&self) -> StateView<'_> {
        // Under one lock, so that the snapshot has no row of the active buffer.
        let buffers = self.buffers.read();
        StateView { state: self, layers: buffers.fixed(), snapshot: self.db.snapshot() }
    }

    /// [`StateView::scan`] of the current state, for the single writer. Nothing else changes the state, so it needs
    /// no RocksDB snapshot.
    pub fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.scan_live(Span { start, end, is_back: false }, &mut visit)
    }

    /// [`Self::scan`] from the last key before `end` down to `start`.
    pub fn scan_back(
        &self,
        start: &[u8],
        end: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.scan_live(Span { start, end, is_back: true }, &mut visit)
    }

    fn scan_live(&self, span: Span<'_>, visit: &mut Visitor<'_>) -> Result<(), StorageError> {
        self.sticky_error.check()?;
        // The layers are taken before the iterator, so that a concurrent write-back cannot hide rows from both.
        let layers = self.buffers.read().fixed();
        let database = |visit: &mut Visitor<'_>| {
            self.iterate_decrypted(self.db.raw_iterator_opt(bounded(span)), span, visit)
                .map_err(|error| self.fail("read the state", &error))
        };
        layers.scan(span, database, visit)
    }

    /// Returns the size in bytes of the table files, the memtables and the buffers. It does no I/O.
    pub fn size(&self) -> u64 {
        let parts = [properties::LIVE_SST_FILES_SIZE, properties::CUR_SIZE_ALL_MEM_TABLES];
        parts.into_iter().filter_map(|part| self.db.property_int_value(part).ok().flatten()).sum::<u64>()
            + self.buffered_bytes()
    }

    /// Returns the sequence number of the last write that has reached the database.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    /// Returns whether a view from before a sequence number is open. A compaction keeps the rows that it can see.
    #[must_use]
    pub fn has_view_before(&self, sequence: u64) -> bool {
        let oldest = self.db.property_int_value("rocksdb.oldest-snapshot-sequence").ok().flatten();
        oldest.is_some_and(|oldest| (1..sequence).contains(&oldest))
    }

    fn buffered_bytes(&self) -> u64 {
        self.buffers.read().live().total(Buffer::bytes)
    }

    /// Returns the flush and compaction controls.
    pub fn maintenance(&self) -> Maintenance<'_> {
        let Self { db, dir, sticky_error, compactions, .. } = self;
        Maintenance {
            db,
            path: &dir.path,
            sticky_error,
            compactions,
            live: None,
            buffered: self.buffered_bytes(),
        }
    }

    /// Makes everything written so far durable. Blocks: not for an async worker.
    pub fn flush(&self) -> Result<(), StorageError> {
        self.write_back()?;
        self.db.flush().map_err(|error| self.fail("flush the state", &error))
    }

    /// Returns whether the disk has room for [`Self::flush`], which would otherwise wait for it.
    pub fn can_flush(&self) -> bool {
        volume::has_room(self.path(), self.maintenance().space_demand().unflushed)
    }

    /// Makes a durable copy of the flushed state in the directory `path`, which must not exist. Files are shared by hard links.
    ///
    /// # Errors
    /// When RocksDB or the file system refuses.
    pub fn checkpoint(&self, path: &Path) -> Result<(), StorageError> {
        // RocksDB deletes no file during a checkpoint, so this must not wait for a flush, which may wait for space.
        let create = || Checkpoint::new(&self.db)?.create_checkpoint_with_log_size(path, u64::MAX);
        volume::retry(path, || create().map_err(std::io::Error::other))
            .map_err(|error| StorageError::failed("create a checkpoint", path, &error))?;
        sync_tree(path).map_err(|error| StorageError::failed("sync the checkpoint", path, &error))
    }

    /// Marks the directory for removal when the last user drops this state.
    pub fn retire(&self) {
        self.dir.retire();
    }

    fn fail(&self, action: &'static str, error: &(dyn std::error::Error + 'static)) -> StorageError {
        self.sticky_error.fail(StorageError::failed(action, self.path(), error))
    }
}

fn sync_tree(dir: &Path) -> std::io::Result<()> {
    for name in durable::names_in(dir)? {
        durable::sync_file(&dir.join(name))?;
    }
    durable::sync_dir(dir)
}

/// Visits the pairs of an iterator that is [`bounded`] by the span, as they are stored.
fn iterate(
    mut iterator: DBRawIterator<'_>,
    span: Span<'_>,
    mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
) -> Result<(), rocksdb::Error> {
    if span.is_back {
        iterator.seek_to_last()
    } else {
        iterator.seek(span.start)
    }
    while iterator.item().is_some_and(|(key, value)| visit(key, value).is_continue()) {
        if span.is_back { iterator.prev() } else { iterator.next() }
    }
    // An iterator that fails looks like one that has reached its end.
    iterator.status()
}

/// Returns the options for an iterator over a span.
fn bounded(Span { start, end, .. }: Span<'_>) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(start);
    // An upper bound below the lower one is undefined behavior in RocksDB.
    options.set_iterate_upper_bound(end.max(start));
    options
}

/// The state at one moment.
pub struct StateView<'a> {
    state: &'a StateDb,
    layers: Layers,
    snapshot: Snapshot<'a>,
}

impl StateView<'_> {
    /// The value of `key`.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.state.sticky_error.check()?;
        if let Some(value) = self.layers.get(key) {
            return Ok(value);
        }
        let found = self
            .state
            .cache
            .get(key, self.snapshot.sequence_number(), || self.state.decrypted(key, self.snapshot.get(key)));
        found.map_err(|error| self.state.fail("read the state", &error))
    }

    /// Estimates the number of pairs. Recently overwritten keys count more than once.
    pub fn estimated_pairs(&self) -> u64 {
        let pairs = self.state.db.property_int_value(rocksdb::properties::ESTIMATE_NUM_KEYS);
        pairs.ok().flatten().unwrap_or(0) + self.layers.total(Buffer::changes)
    }

    /// Up to `limit` pairs in order of their keys, from `start` to before `end`.
    pub fn range(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<KeyValue>, StorageError> {
        let mut pairs = Vec::new();
        if limit == 0 {
            return Ok(pairs);
        }
        self.scan(start, end, |key, value| {
            pairs.push((key.to_vec(), value.to_vec()));
            if pairs.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(pairs)
    }

    /// Calls `visit` with each pair in order of their keys, from `start` to before `end`, until it breaks off. `visit` must
    /// not begin another scan, except in the tables of the history.
    pub fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.state.sticky_error.check()?;
        self.layers.scan(
            Span { start, end, is_back: false },
            |visit| self.scan_cached(start, end, visit),
            &mut visit,
        )
    }

    fn scan_database(
        &self,
        start: &[u8],
        end: &[u8],
        visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.scan_snapshot(Span { start, end, is_back: false }, visit)
    }

    fn scan_snapshot(
        &self,
        span: Span<'_>,
        visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.state
            .iterate_decrypted(self.snapshot.raw_iterator_opt(bounded(span)), span, visit)
            .map_err(|error| self.state.fail("read the state", &error))
    }

    /// [`Self::scan`] from the last key before `end` down to `start`.
    pub fn scan_back(
        &self,
        start: &[u8],
        end: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.state.sticky_error.check()?;
        let span = Span { start, end, is_back: true };
        self.layers.scan(span, |visit| self.scan_snapshot(span, visit), &mut visit)
    }

    /// Calls `visit` with each pair before `end` in key order, until it breaks. Does not fill the block cache, which
    /// is left to regular reads.
    ///
    /// # Errors
    /// When a pair cannot be read. The integrity scan exists to find damage, so this does not set the sticky error.
    pub fn sweep(
        &self,
        end: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let span = Span { start: &[], end, is_back: false };
        let mut options = bounded(span);
        options.fill_cache(false);
        let database = |visit: &mut Visitor<'_>| {
            self.state
                .iterate_decrypted(self.snapshot.raw_iterator_opt(options), span, visit)
                .map_err(|error| StorageError::failed("scan the state", self.state.path(), &error))
        };
        self.layers.scan(span, database, &mut visit)
    }
}

/// The live state, which the installation of a snapshot replaces as a whole.
#[derive(Clone)]
pub struct StateHandle {
    live: Arc<RwLock<Arc<StateDb>>>,
    kept: Arc<KeptViews>,
}

impl StateHandle {
    /// A handle of `state`.
    pub fn new(state: StateDb) -> Self {
        Self { live: Arc::new(RwLock::new(Arc::new(state))), kept: Arc::default() }
    }

    /// Returns the earlier moments of the live state that can still be read.
    pub const fn kept(&self) -> &Arc<KeptViews> {
        &self.kept
    }

    /// Returns the live state. A caller that keeps it continues to read the old state after a replacement.
    pub fn current(&self) -> Arc<StateDb> {
        Arc::clone(&self.live.read())
    }

    /// Makes `state`, to which the data directory already points, the live one. The previous state's directory is
    /// removed when its last user drops it.
    pub fn replace(&self, state: impl Into<Arc<StateDb>>) {
        let state = state.into();
        let before = std::mem::replace(&mut *self.live.write(), state);
        // The kept views are of the previous state, and would keep its directory on disk.
        self.kept.release_through(u64::MAX);
        before.retire();
    }
}

/// Removes its directory when dropped after [`Self::retire`].
pub(super) struct RetiredDir {
    pub(super) path: PathBuf,
    retired: AtomicBool,
}

impl RetiredDir {
    pub(super) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), retired: AtomicBool::new(false) }
    }

    pub(super) fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }

    fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    pub(super) fn keep(&self) {
        self.retired.store(false, Ordering::Release);
    }
}

impl Drop for RetiredDir {
    fn drop(&mut self) {
        if !*self.retired.get_mut() {
            return;
        }
        // The next start removes any leftovers.
        if let Err(error) = durable::remove_dir(&self.path) {
            tracing::warn!(
                path = %self.path.display(),
                %error,
                "failed to remove a replaced state directory"
            );
        }
    }
}

fn options() -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_format_version(super::TABLE_FORMAT_VERSION);
    let mut cache = LruCacheOptions::default();
    cache.set_capacity(BLOCK_CACHE_BYTES);
    cache.set_num_shard_bits(BLOCK_CACHE_SHARD_BITS);
    table.set_block_cache(&Cache::new_lru_cache_opts(&cache));
    table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    table.set_cache_index_and_filter_blocks(true);
    let by_name = concat!(
        // Otherwise a new file of the last level is rewritten as soon as any view ends.
        "bottommost_file_compaction_delay=600;",
        // A large value gets a block of its own, and the index has each block's first and last key. Otherwise a seek reads the
        // block of the nearest row in every file, which can be megabytes that do not fit the cache.
        "block_based_table_factory={index_type=kBinarySearchWithFirstKey;",
        // The keys of the index share their prefixes.
        "index_shortening=kNoShortening;index_block_restart_interval=16}",
    );
    let mut options = super::shared_options();
    options.set_block_based_table_factory(&table);
    let mut options = options.get_options_from_string(by_name).expect("RocksDB has these options");
    holdfast_rocksdb::shape_tables(&mut options);
    // Each loads the index of a file.
    options.set_max_file_opening_threads(1);
    // Most lookups that get this far are of rows that no memtable has.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(0.02);
    options.set_paranoid_checks(true);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_max_bytes_for_level_base(BASE_LEVEL_BYTES);
    options.set_max_write_buffer_number(3);
    // There is one regular writer, and any other waits for it.
    options.set_allow_concurrent_memtable_write(false);
    options.set_max_background_jobs(2);
    // Until the free space has been checked (`Compactions::Undecided`).
    options.set_disable_auto_compactions(true);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
    options
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::path::Path;

    use tempfile::TempDir;

    use super::{StateDb, StateHandle};
    use crate::testing::copy_dir;

    fn new_state(dir: &Path) -> StateDb {
        StateDb::create(dir).unwrap();
        StateDb::open(dir).unwrap()
    }

    fn put(state: &StateDb, key: &str, value: &str) {
        state.write([(key, Some(value))]).unwrap();
    }

    #[test]
    fn a_read_beside_a_large_value_does_not_load_it() {
        use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
        let dir = TempDir::new().unwrap();
        let state = new_state(&dir.path().join("state"));
        let large: String = (0..400_000).map(|number| number.to_string()).collect();
        for (key, value) in [("ka", &large[..50]), ("km", &large), ("kz", &large[..50])] {
            put(&state, key, value);
        }
        state.flush().unwrap();
        set_perf_stats(PerfStatsLevel::EnableCount);
        for (start, end, rows) in [(b"ka", b"kb", 1), (b"kb", b"kc", 0), (b"kn", b"l0", 1), (b"km", b"kn", 1)]
        {
            let mut counters = PerfContext::default();
            counters.reset();
            assert_eq!(state.range(start, end, 9).unwrap().len(), rows);
            let bytes = counters.metric(PerfMetric::BlockReadByte);
            assert_eq!(100_000 < bytes, start == b"km", "{bytes} bytes from {}", start.escape_ascii());
        }
    }

    #[test]
    fn a_batch_puts_and_deletes_and_its_last_row_of_a_key_wins() {
        let dir = TempDir::new().unwrap();
        let state = new_state(&dir.path().join("state"));
        put(&state, "gone", "1");
        let rows = [("a", Some("1")), ("b", Some("2")), ("a", Some("3")), ("gone", None)];
        state.write(rows).unwrap();
        assert_eq!(state.get(b"gone").unwrap(), None);
        let pairs = state.range(b"a", b"z", 10).unwrap();
        assert_eq!(pairs, [(b"a".to_vec(), b"3".to_vec()), (b"b".to_vec(), b"2".to_vec())]);
    }

    #[test]
    fn a_range_ends_before_its_end_and_at_its_limit_and_scans_back() {
        let dir = TempDir::new().unwrap();
        let state = new_state(&dir.path().join("state"));
        for key in ["a", "b", "c", "d"] {
            put(&state, key, key);
        }
        let keys = |start: &str, end: &str, limit| {
            let pairs = state.range(start.as_bytes(), end.as_bytes(), limit).unwrap();
            pairs.into_iter().map(|(key, _)| String::from_utf8(key).unwrap()).collect::<String>()
        };
        assert_eq!(keys("b", "d", 10), "bc");
        assert_eq!(keys("a", "z", 2), "ab");
        assert_eq!(keys("a", "z", 0), "");
        assert_eq!(keys("d", "b", 10), "");
        let mut back = Vec::new();
        let visit = |key: &[u8], _: &[u8]| {
            back.extend_from_slice(key);
            if back.len() < 2 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        state.read(|view| view.scan_back(b"a", b"d", visit)).unwrap();
        assert_eq!(back, b"cb");
    }

    #[test]
    fn nothing_changes_in_a_view() {
        let dir = TempDir::new().unwrap();
        let state = new_state(&dir.path().join("state"));
        put(&state, "key", "old");
        state.read(|view| {
            put(&state, "key", "new");
            put(&state, "other", "new");
            assert_eq!(view.get(b"key").unwrap().unwrap(), b"old");
            assert_eq!(view.range(b"", b"z", 10).unwrap().len(), 1);
        });
        assert_eq!(state.get(b"key").unwrap().unwrap(), b"new");
    }

    #[test]
    fn a_crash_keeps_what_was_flushed_and_a_prefix_of_the_rest() {
        let dir = TempDir::new().unwrap();
        let state = new_state(&dir.path().join("state"));
        put(&state, "a", "flushed");
        state.flush().unwrap();
        put(&state, "b", "not flushed");
        copy_dir(state.path(), &dir.path().join("crashed"));
        let crashed = StateDb::open(&dir.path().join("crashed")).unwrap();
        assert_eq!(crashed.get(b"a").unwrap().unwrap(), b"flushed");
        assert_eq!(crashed.get(b"b").unwrap(), None);
    }

    #[test]
    fn a_checkpoint_is_the_state_at_its_moment() {
        let dir = TempDir::new().unwrap();
        let state = new_state(&dir.path().join("state"));
        put(&state, "a", "1");
        let path = dir.path().join("checkpoint");
        state.flush().unwrap();
        state.checkpoint(&path).unwrap();
        put(&state, "a", "2");
        assert_eq!(StateDb::open_checkpoint(&path).unwrap().get(b"a").unwrap().unwrap(), b"1");
        assert!(state.checkpoint(&path).is_err(), "the directory exists");
    }

    #[test]
    fn an_absent_state_is_not_taken_for_an_empty_one() {
        let dir = TempDir::new().unwrap();
        assert!(StateDb::open(&dir.path().join("state")).is_err());
        let state = dir.path().join("cleared");
        drop(new_state(&state));
        std::fs::remove_file(state.join("CURRENT")).unwrap();
        assert!(StateDb::open(&state).is_err());
    }

    #[test]
    fn a_replaced_state_stays_until_its_last_reader_is_gone() {
        let dir = TempDir::new().unwrap();
        let old = dir.path().join("old");
        let new = dir.path().join("new");
        let handle = StateHandle::new(new_state(&old));
        put(&handle.current(), "key", "old");
        let reader = handle.current();
        handle.replace(new_state(&new));
        assert_eq!(handle.current().path(), new);
        assert_eq!(reader.get(b"key").unwrap().unwrap(), b"old");
        assert!(old.exists());
        drop(reader);
        assert!(!old.exists());
        drop(handle);
        assert!(new.exists(), "only a retired state goes");
    }
}
