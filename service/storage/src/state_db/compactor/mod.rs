//! The compactor. All compactions of the state that RocksDB does not choose by itself run here, one at a time.
//!
//! A caller describes its need as a [`Compaction`]. The compactor divides that into steps that fit the free space (`plan`), and
//! succeeds only if all of them do. While the disk has room, RocksDB's own compactions run beside it, and it gives way to requests.
//! Otherwise it runs alone, at full speed.

#[cfg(test)]
mod compactor_test;
mod plan;
mod survey;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use holdfast_rocksdb::{CompactError, Output, TableFile, compact_files, table_files};
use rocksdb::properties;

use self::plan::{Plan, Step, size};
pub use self::survey::Survey;
use super::StateDb;
use crate::maintenance::{Compactions, POLL_PERIOD, number};
use crate::space::table_file_bytes;
use crate::sticky_error::StorageError;
use crate::{LAST_LEVEL, volume};

/// A step takes further files until it has the size of this many, or of one unless the disk has room for twice as many.
const STEP_FILES: u64 = 2;
/// At full speed it takes this many instead, if the disk has room for twice as many.
const ROOMY_STEP_FILES: u64 = 16;
/// The time to wait for a read that keeps replaced files. The next compaction begins at the first key again, so compactions that gave
/// up at every read would never reach the last keys.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The time to wait for files that RocksDB's own compactions use.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(60);
const CONFLICT_PAUSE: Duration = Duration::from_millis(50);

/// A request to the compactor. It covers the rows that were written before it began.
#[derive(Debug, Clone)]
pub struct Compaction {
    /// Whether the rows in memory count too. A delete frees nothing until it is flushed.
    flushes: bool,
    /// The rows of these keys move to the last level, where they replace the older ones.
    ranges: Vec<RangeInclusive<Vec<u8>>>,
    /// These files are written again, even if no row moves into them.
    rewritten: Files,
}

#[derive(Debug, Clone)]
enum Files {
    All,
    /// The last level has such files if a view was open during their compaction.
    WithDeletions,
    Named(BTreeSet<String>),
}

impl Compaction {
    /// Replaces every file. No deleted or overwritten row is left then, unless an open view can see it.
    #[must_use]
    pub fn everything() -> Self {
        Self { flushes: true, ranges: vec![all_keys()], rewritten: Files::All }
    }

    /// Does the work of RocksDB's own compactions while those are disabled.
    #[must_use]
    pub fn backlog() -> Self {
        Self { flushes: false, ranges: vec![all_keys()], rewritten: Files::WithDeletions }
    }

    /// Removes the rows that newer ones in this range have replaced.
    pub(super) fn range(keys: RangeInclusive<Vec<u8>>) -> Self {
        Self { flushes: true, ranges: vec![keys], rewritten: Files::Named(BTreeSet::new()) }
    }

    /// Writes files again at their level, and merges those that are neighbors.
    fn of_files(names: BTreeSet<String>) -> Self {
        Self { flushes: false, ranges: Vec::new(), rewritten: Files::Named(names) }
    }
}

/// No table has the last number.
fn all_keys() -> RangeInclusive<Vec<u8>> {
    Vec::new()..=vec![u8::MAX]
}

/// The reason why a compaction is incomplete. Its finished steps stay.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CompactionError {
    #[error("the disk has no space for a flush")]
    NoSpaceToFlush,
    #[error("a step of the compaction failed: {0}")]
    Step(String),
    #[error("a long read keeps the replaced files, and the disk has no space for more")]
    FilesInUse,
    #[error("the state was replaced")]
    Replaced,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl StateDb {
    /// Runs a compaction while writes go on. `release` is called between the steps, and can remove other names of the replaced
    /// files. Blocks.
    pub fn compact(&self, request: &Compaction, release: impl FnMut()) -> Result<(), CompactionError> {
        self.compact_into(table_file_bytes(self.path()), request, release)
    }

    fn compact_into(
        &self,
        file_bytes: u64,
        request: &Compaction,
        mut release: impl FnMut(),
    ) -> Result<(), CompactionError> {
        // Before the lock, because another compaction may have to free the space for it.
        if request.flushes {
            if !self.can_flush() {
                return Err(CompactionError::NoSpaceToFlush);
            }
            self.flush()?;
        }
        let _compacting = self.compacting.lock();
        self.wait_for_earlier_compactions();

        let mut plan = Plan::new(request, &table_files(&self.db), file_bytes);
        let mut result = Ok(());
        let mut stepped_at = Instant::now();
        loop {
            release();
            self.sticky_error.check()?;
            if self.dir.is_retired() {
                return Err(CompactionError::Replaced);
            }
            let fits = |files: u64| volume::has_room(self.path(), 2 * files * file_bytes);
            let is_roomy = fits(ROOMY_STEP_FILES);
            let is_paced = *self.compactions.lock() == Compactions::Usual;
            // A long and slow step would keep RocksDB's own compactions from its files.
            let step_files = if is_roomy && !is_paced {
                ROOMY_STEP_FILES
            } else if fits(STEP_FILES) {
                STEP_FILES
            } else {
                1
            };
            let budget = step_files * file_bytes;
            let files = table_files(&self.db);
            let Some(step) = plan.next(&files, budget) else { return result };

            // A read keeps the replaced files. Further steps would then only use up space.
            let kept = number(&self.db, properties::TOTAL_SST_FILES_SIZE).saturating_sub(size(&files));
            if budget < kept && !is_roomy {
                if stepped_at.elapsed() > READ_TIMEOUT {
                    return Err(CompactionError::FilesInUse);
                }
                std::thread::sleep(POLL_PERIOD);
                continue;
            }

            match self.take_step(&step, &files, file_bytes, is_paced) {
                Ok(()) => {}
                Err(CompactError::Conflict(_)) if stepped_at.elapsed() < CONFLICT_TIMEOUT => {
                    std::thread::sleep(CONFLICT_PAUSE);
                    continue;
                }
                // Other steps may still free space.
                Err(CompactError::Conflict(why) | CompactError::Failed(why)) => {
                    plan.skip(&step);
                    result = result.and(Err(CompactionError::Step(why)));
                }
            }
            stepped_at = Instant::now();
        }
    }

    fn take_step(
        &self,
        step: &Step<'_>,
        files: &[TableFile],
        file_bytes: u64,
        is_paced: bool,
    ) -> Result<(), CompactError> {
        let names: Vec<_> = step.own.iter().chain(&step.merged).map(|file| file.name.as_str()).collect();
        let below = files.iter().filter(|file| step.is_cut && step.level < file.level);
        let mut cuts: Vec<_> = below.map(|file| file.first_key.as_slice()).collect();
        cuts.sort_unstable();
        compact_files(&self.db, &names, Output { level: step.level, file_bytes, cuts: &cuts, is_paced })
    }

    /// Waits for the compactions that run now. Their new files may have rows for a view that has ended since they began.
    fn wait_for_earlier_compactions(&self) {
        let in_use = || {
            let files = table_files(&self.db).into_iter().filter(|file| file.is_in_compaction);
            files.map(|file| file.name).collect::<BTreeSet<_>>()
        };
        let earlier = in_use();
        while !earlier.is_disjoint(&in_use()) {
            std::thread::sleep(CONFLICT_PAUSE);
        }
    }

    /// Returns whether the compactor is working.
    pub fn is_compacting(&self) -> bool {
        self.compacting.is_locked()
    }

    /// Returns the number of files that [`Compaction::backlog`] would replace.
    pub fn uncompacted_files(&self) -> usize {
        table_files(&self.db).iter().filter(|file| file.level < LAST_LEVEL || file.deletions > 0).count()
    }

    /// Returns the size of the largest file that is flushed, but not cut yet.
    pub fn largest_flushed_file(&self) -> u64 {
        let flushed = table_files(&self.db).into_iter().filter(|file| file.level == 0);
        flushed.map(|file| file.bytes).max().unwrap_or(0)
    }
}
