//! Merges small table files. A table that grows slowly at its end gets one from each compaction, and RocksDB never merges files that
//! do not overlap.

use rocksdb::LiveFile;

use super::StateDb;
use crate::space::table_file_bytes;

/// A file below this share of the usual size is small.
const SMALL_SHARE: u64 = 32;
/// The share from this many files on. Until then, merging larger files would only write their rows again.
const CROWDED_FILES: usize = 256;
const CROWDED_SHARE: u64 = 4;
/// It also has fewer rows than this.
const SMALL_ROWS: u64 = 50_000;
/// This many small neighbors are merged.
const MERGED_FILES: usize = 8;

impl StateDb {
    /// Merges the smallest group of small files, and returns whether that has left fewer. It need not, because files also end at a size
    /// of their keys, however well those compress. Blocks.
    pub fn merge_small_files(&self) -> bool {
        let file_bytes = table_file_bytes(self.path());
        // RocksDB lists the files by level, and then by key.
        let files = self.db.live_files().unwrap_or_default();
        let share = if files.len() < CROWDED_FILES { SMALL_SHARE } else { CROWDED_SHARE };
        let is_small = |file: &LiveFile| {
            file.level > 0 && (file.size as u64) < file_bytes / share && file.num_entries < SMALL_ROWS
        };
        let place = |file: &LiveFile| (file.level, super::stepwise::table(file).copied());
        let runs = files.chunk_by(|one, next| is_small(one) && is_small(next) && place(one) == place(next));
        let groups = runs.flat_map(|run| run.windows(MERGED_FILES));
        let Some(group) = groups.min_by_key(|group| group.iter().map(|file| file.num_entries).sum::<u64>())
        else {
            return false;
        };
        let names: Vec<_> = group.iter().map(|file| file.name.as_str()).collect();
        // It fails harmlessly if another compaction has taken one of them.
        holdfast_rocksdb::compact_files(&self.db, &names, group[0].level, file_bytes, &[]).is_ok()
            && self.db.live_files().is_ok_and(|left| left.len() < files.len())
    }
}

#[cfg(test)]
mod tests {
    use super::{MERGED_FILES, StateDb};
    use crate::LAST_LEVEL;

    fn key(number: u32) -> Vec<u8> {
        [&[5][..], &number.to_be_bytes()].concat()
    }

    fn new_state(dir: &tempfile::TempDir) -> StateDb {
        StateDb::create(&dir.path().join("state")).unwrap();
        StateDb::open(&dir.path().join("state")).unwrap()
    }

    fn flush_to(state: &StateDb, level: i32) {
        state.flush().unwrap();
        let flushed = state.db.live_files().unwrap().remove(0).name;
        holdfast_rocksdb::compact_files(&state.db, &[&flushed], level, u64::MAX, &[]).unwrap();
    }

    #[test]
    fn a_table_that_grows_slowly_keeps_few_files() {
        let dir = tempfile::TempDir::new().unwrap();
        let state = new_state(&dir);
        for number in 0..20 {
            state.write([(key(number), Some("value"))]).unwrap();
            flush_to(&state, LAST_LEVEL);
        }
        assert_eq!([(); 3].map(|()| state.merge_small_files()), [true, true, false]);
        assert!(state.db.live_files().unwrap().len() < MERGED_FILES);
        assert_eq!(state.range(&[], &[9], usize::MAX).unwrap().len(), 20);
    }

    #[test]
    fn no_file_has_both_the_deletes_at_the_start_of_a_table_and_its_new_rows() {
        let dir = tempfile::TempDir::new().unwrap();
        let state = new_state(&dir);
        for (deleted, added, level) in [(0..0, 0..100, LAST_LEVEL), (0..10, 100..110, 1)] {
            state.write([([1], Some("meta")), ([9], Some("applied"))]).unwrap();
            state.write(deleted.map(|number| (key(number), None::<&str>))).unwrap();
            state.write(added.map(|number| (key(number), Some("value")))).unwrap();
            flush_to(&state, level);
        }
        let files = state.db.live_files().unwrap().into_iter().filter(|file| file.level == 1);
        let firsts: Vec<_> = files.filter_map(|file| file.start_key).collect();
        assert_eq!(firsts, [vec![1], key(0), key(100), vec![9]]);
    }
}
