//! Frees the space of deleted versions. Their deletes are small and overlap many large files, so RocksDB prefers every other
//! compaction, and in an idle store it starts none.

use holdfast_core::domain::Table;

use super::StateDb;
use super::stepwise::table;
use crate::maintenance::RECLAIM_BYTES_MIN;

const TABLES: [u8; 2] = [Table::ConfigVersion.number(), Table::VersionLog.number()];

/// Compacts the versions when their files have twice the expected size. So its work stays in proportion to the writes and deletes.
#[derive(Debug, Clone, Copy, Default)]
pub struct VersionReclaimer {
    /// The size of the files besides the history, after the last compaction. It stands for the current values, which have no counter.
    other_bytes: u64,
}

impl VersionReclaimer {
    /// Runs a compaction if one is due, and returns whether it has freed much. `history_bytes` is the size of the superseded versions
    /// that are retained. Blocks.
    pub fn run(&mut self, state: &StateDb, history_bytes: u64) -> bool {
        let before = file_bytes(state);
        if before < 2 * (history_bytes + self.other_bytes) + RECLAIM_BYTES_MIN {
            return false;
        }
        // The error is sticky.
        if state.flush().is_err() {
            return false;
        }
        // This rewrites only those files of the last level that a newer file overlaps.
        for table in TABLES {
            state.db.compact_range(Some([table]), Some([table + 1]));
        }
        let after = file_bytes(state);
        self.other_bytes = after.saturating_sub(history_bytes);
        before.saturating_sub(after) >= RECLAIM_BYTES_MIN
    }
}

fn file_bytes(state: &StateDb) -> u64 {
    let files = state.db.live_files().unwrap_or_default();
    let of_versions = files.iter().filter(|file| table(file).is_some_and(|table| TABLES.contains(table)));
    of_versions.map(|file| file.size as u64).sum()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::{StateDb, Table, VersionReclaimer, file_bytes};

    #[test]
    fn deleted_versions_leave_the_files_once_they_are_the_larger_part() {
        let dir = tempfile::TempDir::new().unwrap();
        StateDb::create(&dir.path().join("state")).unwrap();
        let state = StateDb::open(&dir.path().join("state")).unwrap();
        let key = |number: u8| vec![Table::VersionLog.number(), number];
        let mut value = vec![0; 1 << 20];
        StdRng::seed_from_u64(1).fill_bytes(&mut value);
        state.ingest((0..60).map(|number| (key(number), Some(value.clone())))).unwrap();

        // The last 20 are current values.
        let mut reclaimer = VersionReclaimer::default();
        let mut keep = |history: u8| {
            state.write((0..40 - history).map(|number| (key(number), None::<&str>))).unwrap();
            (reclaimer.run(&state, u64::from(history) << 20), file_bytes(&state) >> 20)
        };
        assert_eq!(keep(30), (false, 60));
        assert_eq!(keep(2), (true, 22));
        assert_eq!(keep(1), (false, 22));
        assert_eq!(state.range(&key(0), &key(60), usize::MAX).unwrap().len(), 21);
    }
}
