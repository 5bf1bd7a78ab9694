//! Rewrites the files of the state without the rows that were deleted or overwritten.

use std::io;

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};

use super::StateDb;
use crate::durable;
use crate::maintenance::Compactions;
use crate::space::table_file_bytes;
use crate::sticky_error::StorageError;

/// The file with the number of erasures that no file of this node predates. A checkpoint lacks it, so a state that came
/// from a snapshot is rewritten again.
const SCRUBBED: &str = "scrubbed";
/// An index or a filter above this size takes too long to load after each cache miss.
const LARGE_INDEX_BYTES: u64 = 1 << 20;
/// A rewrite does not shrink the index of a file with this many bytes of rows for each byte of index.
const ROW_BYTES_PER_INDEX_BYTE: u64 = 12;

impl StateDb {
    /// Returns the sequence number of the last write that has reached the database.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    /// Returns whether a view from before a sequence number is open. A rewrite keeps the rows that it can see.
    #[must_use]
    pub fn has_view_before(&self, sequence: u64) -> bool {
        let oldest = self.db.property_int_value("rocksdb.oldest-snapshot-sequence").ok().flatten();
        oldest.is_some_and(|oldest| (1..sequence).contains(&oldest))
    }

    /// Rewrites all files while writes go on, [in steps](Self::compact_in_steps) if space is short. Blocks. Returns whether none
    /// of the earlier files is in use any more.
    pub fn rewrite(&self, before_step: impl FnMut()) -> Result<bool, StorageError> {
        // A delete that is still in memory would not remove its row from the files.
        self.flush()?;
        let Ok(before) = self.db.live_files() else { return Ok(false) };
        if self.maintenance().compactions() == Compactions::Stepwise {
            return Ok(self.run_steps(|_| true, before_step));
        }
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        // The library reports no error here.
        self.db.compact_range_opt::<&[u8], &[u8]>(None, None, &options);
        let is_old = |file: &LiveFile| before.iter().any(|old| old.name == file.name);

        // RocksDB may only move a file that overlaps no other.
        for file in self.db.live_files().unwrap_or_default().iter().filter(|file| is_old(file)) {
            if let Err(error) = self.rewrite_file(file) {
                tracing::debug!(error, "failed to rewrite a table file");
            }
        }
        Ok(self.db.live_files().is_ok_and(|after| !after.iter().any(is_old)))
    }

    fn rewrite_file(&self, file: &LiveFile) -> Result<(), String> {
        holdfast_rocksdb::compact_files(
            &self.db,
            &[&file.name],
            file.level,
            table_file_bytes(self.path()),
            &[],
        )
    }

    /// Rewrites the files of earlier releases whose index or filter is too large for the block cache. One that does not fit the
    /// disk stays readable, but slowly.
    pub(super) fn rewrite_large_indexes(&self) {
        let mut large = holdfast_rocksdb::table_sizes(&self.db);
        large.retain(|table| {
            LARGE_INDEX_BYTES.max(table.row_bytes / ROW_BYTES_PER_INDEX_BYTE) < table.index_bytes
                || table.filter_bytes > LARGE_INDEX_BYTES
        });
        for file in self.db.live_files().unwrap_or_default() {
            if !large.iter().any(|table| table.path.ends_with(&file.name)) {
                continue;
            }
            match self.rewrite_file(&file) {
                Ok(()) => tracing::info!(file = file.name, "rewrote a table file with a smaller index"),
                Err(error) => tracing::warn!(error, "failed to rewrite a table file with a smaller index"),
            }
        }
    }

    /// Returns the number that [`Self::set_scrubbed`] has stored, or 0.
    #[must_use]
    pub fn scrubbed(&self) -> u64 {
        std::fs::read_to_string(self.path().join(SCRUBBED))
            .ok()
            .and_then(|text| durable::number_of(&text))
            .unwrap_or(0)
    }

    /// Records that the values of this many erasures are in no file of the node.
    pub fn set_scrubbed(&self, erasures: u64) -> io::Result<()> {
        durable::replace_file(self.path(), SCRUBBED, durable::numbered(erasures).as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};
    use rocksdb::{DB, Options, properties};

    use super::StateDb;
    use crate::maintenance::number;

    #[test]
    fn long_keys_take_no_memory_outside_the_cache_also_in_files_of_an_earlier_release() {
        let dir = tempfile::TempDir::new().unwrap();
        let earlier = "create_if_missing=true;compression=kLZ4Compression;block_based_table_factory={block_size_deviation=99;\
                       index_type=kBinarySearchWithFirstKey;index_shortening=kNoShortening;index_block_restart_interval=16}";
        let db = DB::open(&Options::default().get_options_from_string(earlier).unwrap(), dir.path()).unwrap();
        let mut random = StdRng::seed_from_u64(1);
        let mut keys = vec![vec![1; 4_000]; 2_000];
        for (file, keys) in keys.chunks_mut(1_000).enumerate() {
            for key in keys {
                random.fill_bytes(&mut key[1..]);
                db.put(key, "value").unwrap();
            }
            db.flush().unwrap();
            if file == 0 {
                db.compact_range::<&[u8], &[u8]>(None, None);
            }
        }
        assert!(number(&db, properties::ESTIMATE_TABLE_READERS_MEM) > 8 << 20);
        drop(db);
        let state = StateDb::open(dir.path()).unwrap();
        assert!(keys.iter().all(|key| state.get(key).unwrap().is_some()));
        assert!(number(&state.db, properties::ESTIMATE_TABLE_READERS_MEM) < 64 << 10);
        let indexes: u64 =
            holdfast_rocksdb::table_sizes(&state.db).iter().map(|table| table.index_bytes).sum();
        assert!((1..300_000).contains(&indexes), "{indexes}");
    }
}
