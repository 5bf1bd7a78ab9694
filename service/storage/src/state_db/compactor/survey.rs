//! Finds the files that are worth a compaction, and that RocksDB leaves alone.
//!
//! - **Mostly dead files.** Deletes are small and overlap many large files, so RocksDB prefers every other compaction, and in an idle
//!   store it starts none. Neither the number of deletes nor a counter shows which files they have emptied, so the survey reads the
//!   rows that are left.
//! - **Small files.** A table that grows slowly at its end gets one from each compaction, and RocksDB never merges files that do not
//!   overlap.
//! - **Files of earlier releases** whose index or filter is too large for the block cache.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use holdfast_rocksdb::{TableFile, TableSizes, table_files, table_sizes};

use super::plan::can_merge;
use super::{Compaction, Files};
use crate::space::table_file_bytes;
use crate::state_db::buffer::Span;
use crate::state_db::{StateDb, bounded, iterate};
use crate::sticky_error::StorageError;

/// One turn reads about this much of the files that it leaves alone. Dead ones do not count, so an emptied store takes one turn.
const TURN_BYTES: u64 = 16 << 20;
/// Smaller dead files, in total, are not worth a flush.
const DEAD_BYTES_MIN: u64 = 256 << 10;

/// A file below this share of the usual size is small.
const SMALL_SHARE: u64 = 32;
/// The share from this many files on. Until then, merging larger files would only write their rows again.
const CROWDED_FILES: usize = 256;
const CROWDED_SHARE: u64 = 4;
/// Files also end at a number of rows and a size of their keys, however well those compress. A small one is far below both.
const SMALL_ROWS: u64 = 50_000;
const SMALL_KEY_BYTES: u64 = 2 << 20;
/// This many small neighbors are merged.
pub(super) const MERGED_FILES: usize = 8;

/// An index or a filter above this size takes too long to load after each cache miss.
const LARGE_INDEX_BYTES: u64 = 1 << 20;
/// A rewrite does not shrink the index of a file with this many bytes of rows for each byte of index.
const ROW_BYTES_PER_INDEX_BYTE: u64 = 12;

/// The position of the search for dead files. A round lists the files in one turn, and reads them in the next ones. So it skips
/// those that RocksDB replaces soon.
#[derive(Debug, Default)]
pub struct Survey {
    /// The sequence number and the files at the start of the round. An idle state needs no further one.
    sequence: u64,
    listed: BTreeSet<String>,
    unread: BTreeSet<String>,
    /// The bytes by which earlier turns have exceeded their share.
    overdrawn: u64,
}

impl StateDb {
    /// Takes one turn of the survey. Returns the compaction of the files that it finds to be at least half dead, so that compaction
    /// frees about as much as it writes, or more. Blocks.
    pub fn dead_files(&self, survey: &mut Survey) -> Result<Option<Compaction>, StorageError> {
        self.write_back()?;
        let files = self.described_files();
        if survey.unread.is_empty() {
            let listed: BTreeSet<_> = files.into_iter().map(|(file, _)| file.name).collect();
            let sequence = self.sequence();
            if survey.sequence != sequence || survey.listed != listed {
                *survey = Survey { sequence, unread: listed.clone(), listed, overdrawn: survey.overdrawn };
            }
            return Ok(None);
        }
        // A compaction would keep the rows that it can see.
        if self.has_view_before(survey.sequence) {
            return Ok(None);
        }

        survey.unread.retain(|name| files.iter().any(|(file, _)| file.name == *name));
        let mut dead = Vec::new();
        let mut read = survey.overdrawn;
        for (file, sizes) in files {
            if read >= TURN_BYTES || !survey.unread.remove(&file.name) {
                continue;
            }
            if self.has_live_bytes(&file, sizes.row_bytes / 2)? {
                read += file.bytes / 2;
            } else {
                dead.push(file);
            }
        }
        survey.overdrawn = read.saturating_sub(TURN_BYTES);

        if super::size(&dead) < DEAD_BYTES_MIN {
            return Ok(None);
        }
        Ok(Some(Compaction {
            flushes: true,
            ranges: dead.iter().map(|file| file.first_key.clone()..=file.last_key.clone()).collect(),
            rewritten: Files::Named(dead.into_iter().map(|file| file.name).collect()),
        }))
    }

    /// Returns whether the current rows between the first and the last key of a file have this size.
    fn has_live_bytes(&self, file: &TableFile, bytes: u64) -> Result<bool, StorageError> {
        let end = [&file.last_key[..], &[0]].concat();
        let span = Span { start: &file.first_key, end: &end, is_back: false };
        let mut options = bounded(span);
        options.fill_cache(false);
        let mut live = 0;
        iterate(self.db.raw_iterator_opt(options), span, |key, value| {
            live += (key.len() + TableSizes::KEY_TRAILER_BYTES + value.len()) as u64;
            if live < bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
        // It is not sticky, so that the integrity scan can have the state rebuilt.
        .map_err(|error| StorageError::failed("scan the state", self.path(), &error))?;
        Ok(live >= bytes)
    }

    /// Returns the compaction that merges the runs of small files, if there are any.
    pub fn small_files(&self) -> Option<Compaction> {
        let files = self.described_files();
        let share = if files.len() < CROWDED_FILES { SMALL_SHARE } else { CROWDED_SHARE };
        let small_bytes = table_file_bytes(self.path()) / share;
        let is_small = |(file, sizes): &(TableFile, TableSizes)| {
            file.bytes < small_bytes && sizes.rows < SMALL_ROWS && sizes.key_bytes < SMALL_KEY_BYTES
        };
        let runs = files.chunk_by(|one, next| is_small(one) && is_small(next) && can_merge(&one.0, &next.0));
        let merged = runs.filter(|run| run.len() >= MERGED_FILES).flatten();
        rewrite_of(merged.map(|(file, _)| file.name.clone()).collect())
    }

    /// Returns the compaction that gives the files of earlier releases a smaller index, if there are any.
    pub(in crate::state_db) fn large_indexes(&self) -> Option<Compaction> {
        let large = table_sizes(&self.db).into_iter().filter(|table| {
            LARGE_INDEX_BYTES.max(table.row_bytes / ROW_BYTES_PER_INDEX_BYTE) < table.index_bytes
                || table.filter_bytes > LARGE_INDEX_BYTES
        });
        rewrite_of(large.map(|table| table.name).collect())
    }

    fn described_files(&self) -> Vec<(TableFile, TableSizes)> {
        let mut sizes: BTreeMap<_, _> =
            table_sizes(&self.db).into_iter().map(|sizes| (sizes.name.clone(), sizes)).collect();
        let with_sizes = |file: TableFile| sizes.remove(&file.name).map(|sizes| (file, sizes));
        table_files(&self.db).into_iter().filter_map(with_sizes).collect()
    }
}

fn rewrite_of(names: BTreeSet<String>) -> Option<Compaction> {
    (!names.is_empty()).then(|| Compaction::of_files(names))
}
