//! Compacts the state in steps that each need the space of a few files.
//!
//! A flushed file spans all keys, so RocksDB merges it with a whole level at once, and frees nothing until it has written that
//! level again. Here such a file is first cut where the files below it begin. Each piece then overlaps one file of each level, and
//! moves down by itself.
//!
//! ```text
//!   level 0 ── cut ──▶ level 1 ──▶ level 2, while level 0 has more ──▶ the next level with files ──▶ … ──▶ the last level
//! ```
//!
//! RocksDB checks each step and completes its inputs, so a wrong choice costs space or time, but no data.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rocksdb::{LiveFile, properties};

use super::StateDb;
use crate::maintenance::{POLL_PERIOD, number};
use crate::space::table_file_bytes;
use crate::{LAST_LEVEL, volume};

/// A step takes further files until it has the size of this many, or of one unless the disk has room for twice as many.
const STEP_FILES: u64 = 2;
/// It takes this many instead, if the disk has room for twice as many.
const ROOMY_STEP_FILES: u64 = 16;
/// A pass waits this long for a read that keeps replaced files. The next pass begins at the first key again, so passes that gave up
/// at every read would never reach the last keys.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// One compaction.
struct Step<'a> {
    /// The files that it moves or rewrites, all of one level.
    own: Vec<&'a LiveFile>,
    /// The files of the output level that it merges them with.
    merged: Vec<&'a LiveFile>,
    level: i32,
}

/// One pass over the levels. It leaves the files that are flushed meanwhile to the next.
struct CompactionPass {
    /// The files of level 0 and of the last level that it has yet to compact.
    due: BTreeSet<String>,
    /// The files whose step has failed. Other steps may free the space that they lack.
    failed: BTreeSet<String>,
    file_bytes: u64,
}

fn size(files: &[&LiveFile]) -> u64 {
    files.iter().map(|file| file.size as u64).sum()
}

pub(super) fn table(file: &LiveFile) -> Option<&u8> {
    file.start_key.as_ref()?.first()
}

impl CompactionPass {
    /// Chooses the next step. RocksDB lists level 0 from the newest file on, and the other levels by key.
    fn next<'a>(&self, files: &'a [LiveFile], budget: u64) -> Option<Step<'a>> {
        let open = |level: i32| {
            files.iter().filter(move |file| file.level == level && !self.failed.contains(&file.name))
        };
        let due = |level: i32| open(level).filter(|file| self.due.contains(&file.name));
        let mut flushed: Vec<_> = due(0).rev().collect();
        if !flushed.is_empty() && open(1).next().is_none() {
            // A file that did not fit by itself may shrink with the newer ones, which RocksDB cannot move without it.
            let takes_all = files.iter().any(|file| file.level == 0 && self.failed.contains(&file.name));
            while flushed.len() > 1 && budget < size(&flushed) && !takes_all {
                flushed.pop();
            }
            return Some(Step { own: flushed, merged: Vec::new(), level: 1 });
        }

        let Some(first) = (1..LAST_LEVEL).find_map(|level| open(level).next()) else {
            return due(LAST_LEVEL).next().map(|file| Step {
                own: vec![file],
                merged: Vec::new(),
                level: LAST_LEVEL,
            });
        };
        let below = files.iter().map(|file| file.level).filter(|level| first.level < *level).min();
        let level = if flushed.is_empty() { below.unwrap_or(LAST_LEVEL) } else { 2 };
        let lower: Vec<_> = files.iter().filter(|file| file.level == level).collect();
        let start = lower.partition_point(|file| file.end_key < first.start_key);
        let end_of = |last: &LiveFile| lower.partition_point(|file| file.start_key <= last.end_key);
        let mut own = vec![first];
        let mut range = start..end_of(first);
        let can_be_cut = range.len() > 1 && first.start_key < lower[range.end - 1].start_key;
        if can_be_cut && budget < size(&own) + size(&lower[range.clone()]) {
            return Some(Step { own, merged: Vec::new(), level: first.level });
        }

        for next in open(first.level).skip(1).take_while(|next| table(next) == table(first)) {
            if budget < size(&own) + size(&[next]) + size(&lower[start..end_of(next)]) {
                break;
            }
            own.push(next);
            range.end = end_of(next);
        }
        // Otherwise each pass would leave more small files.
        let is_small =
            |file: &&LiveFile| table(file) == table(first) && (file.size as u64) < self.file_bytes / 4;
        range.start -= usize::from(lower[..range.start].last().is_some_and(is_small));
        range.end += usize::from(lower.get(range.end).is_some_and(is_small));
        Some(Step { own, merged: lower[range].to_vec(), level })
    }
}

impl StateDb {
    /// Returns the number of files that a compaction could shrink or merge.
    pub fn uncompacted_files(&self) -> usize {
        let files = self.db.live_files().unwrap_or_default();
        files.iter().filter(|file| file.level < LAST_LEVEL || file.num_deletions > 0).count()
    }

    /// Returns the size of the largest file that is flushed, but not cut yet.
    pub fn largest_flushed_file(&self) -> u64 {
        let files = self.db.live_files().unwrap_or_default();
        files.iter().filter(|file| file.level == 0).map(|file| file.size as u64).max().unwrap_or(0)
    }

    /// Returns whether a stepwise compaction runs.
    pub fn is_compacting_in_steps(&self) -> bool {
        self.compacting.is_locked()
    }

    /// Removes the deleted and overwritten rows from the files, as far as the steps fit the disk. `before_step` can release
    /// replaced files that have another name. RocksDB's own compactions must be disabled. Blocks.
    pub fn compact_in_steps(&self, before_step: impl FnMut()) {
        // The last level has deletions if a view was open during its compaction.
        self.run_steps(|file| file.num_deletions > 0, before_step);
    }

    /// Moves all files to the last level, and rewrites those in it that are `due`. Returns whether every step succeeded.
    pub(super) fn run_steps(&self, is_due: impl Fn(&LiveFile) -> bool, before_step: impl FnMut()) -> bool {
        self.run_steps_of(table_file_bytes(self.path()), is_due, before_step)
    }

    fn run_steps_of(
        &self,
        file_bytes: u64,
        is_due: impl Fn(&LiveFile) -> bool,
        mut before_step: impl FnMut(),
    ) -> bool {
        let _compacting = self.compacting.lock();
        self.maintenance().wait_for_compactions();
        let Ok(files) = self.db.live_files() else { return false };
        let due =
            files.into_iter().filter(|file| file.level == 0 || is_due(file)).map(|file| file.name).collect();
        let mut pass = CompactionPass { due, failed: BTreeSet::new(), file_bytes };
        let mut stepped_at = Instant::now();
        loop {
            before_step();
            let fits = |files: &u64| volume::has_room(self.path(), 2 * files * file_bytes);
            let step_files = [ROOMY_STEP_FILES, STEP_FILES].into_iter().find(fits).unwrap_or(1);
            let is_roomy = step_files == ROOMY_STEP_FILES;
            let budget = step_files * file_bytes;
            let Ok(files) = self.db.live_files() else { return false };
            let Some(Step { own, merged, level }) = pass.next(&files, budget) else {
                return pass.failed.is_empty();
            };
            if self.dir.is_retired() || self.sticky_error.check().is_err() {
                return false;
            }

            // A read keeps the replaced files. Further steps would then only use up space.
            let kept = number(&self.db, properties::TOTAL_SST_FILES_SIZE)
                .saturating_sub(size(&Vec::from_iter(&files)));
            if budget < kept && !is_roomy {
                if stepped_at.elapsed() > READ_TIMEOUT {
                    return false;
                }
                std::thread::sleep(POLL_PERIOD);
                continue;
            }

            let names: Vec<_> = own.iter().chain(&merged).map(|file| file.name.as_str()).collect();
            let below = files.iter().filter(|file| level < file.level);
            let mut cuts: Vec<_> = below.filter_map(|file| file.start_key.as_deref()).collect();
            cuts.sort_unstable();
            if let Err(error) = holdfast_rocksdb::compact_files(&self.db, &names, level, file_bytes, &cuts) {
                tracing::debug!(error, "skipping a step of a compaction");
                pass.failed.extend(own.iter().map(|file| file.name.clone()));
            }
            stepped_at = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::{ROOMY_STEP_FILES, StateDb};

    const FILE_BYTES: u64 = 32 << 10;

    /// Runs a pass, and returns the size of the largest output of a step.
    fn largest_step(state: &StateDb) -> u64 {
        let files = || state.db.live_files().unwrap().into_iter();
        let mut known: BTreeSet<_> = files().map(|file| file.name).collect();
        let mut largest = 0;
        let measure = || {
            largest = largest.max(files().filter(|it| known.insert(it.name.clone())).map(|it| it.size).sum())
        };
        assert!(state.run_steps_of(FILE_BYTES, |file| file.num_deletions > 0, measure));
        largest as u64
    }

    #[test]
    fn steps_stay_small_keep_every_row_and_free_the_deleted_ones() {
        let dir = tempfile::TempDir::new().unwrap();
        StateDb::create(&dir.path().join("state")).unwrap();
        let state = StateDb::open(&dir.path().join("state")).unwrap();
        let mut random = StdRng::seed_from_u64(1);
        let mut model = BTreeMap::new();
        for (puts, flushes) in [(1.0, 12), (0.5, 1), (0.0, 12)] {
            for _ in 0..flushes {
                for _ in 0..400 {
                    let key = vec![random.random_range(1..3), random.random(), random.random_range(0..6)];
                    let value = random
                        .random_bool(puts)
                        .then(|| Vec::from_iter((0..1_000).map(|_| random.random::<u8>())));
                    state.write([(&key, value.as_ref())]).unwrap();
                    model.remove(&key);
                    model.extend(value.map(|value| (key, value)));
                }
                state.flush().unwrap();
            }
            if flushes == 1 {
                // RocksDB's own compactions leave files that overlap many below them.
                let flushed = state.db.live_files().unwrap().remove(0).name;
                holdfast_rocksdb::compact_files(&state.db, &[&flushed], 5, u64::MAX, &[]).unwrap();
            }
            assert!(largest_step(&state) <= (ROOMY_STEP_FILES + 2) * FILE_BYTES);
            assert_eq!(state.uncompacted_files(), 0);
            assert_eq!(state.range(&[], &[9], usize::MAX).unwrap(), Vec::from_iter(model.clone()));
            assert!(state.maintenance().space_demand().files < 1_100 * model.len() as u64);
        }
    }
}
