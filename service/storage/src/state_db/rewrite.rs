//! Rewrites the files of the state without the rows that were deleted or overwritten.

use std::io;

use rocksdb::{BottommostLevelCompaction, CompactOptions};

use super::StateDb;
use crate::durable;
use crate::sticky_error::StorageError;

/// The file with the number of erasures that no file of this node predates. A checkpoint lacks it, so a state that came
/// from a snapshot is rewritten again.
const SCRUBBED: &str = "scrubbed";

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

    /// Rewrites all files while writes go on. Blocks, and needs as much free space as they take. Returns whether none of
    /// the earlier files is in use any more.
    pub fn rewrite(&self) -> Result<bool, StorageError> {
        self.flush()?;
        Ok(rewrite(&self.db, None))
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

/// Compacts the files with keys up to `last`, and returns whether all were replaced: the library reports no error here.
pub(crate) fn rewrite(db: &rocksdb::DB, last: Option<&[u8]>) -> bool {
    let Ok(mut before) = db.live_files() else { return false };
    before.retain(|file| last.is_none() || file.start_key.as_deref() <= last);
    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    db.compact_range_opt(last.map(|_| [0]), last, &options);
    db.live_files().is_ok_and(|after| before.iter().all(|old| after.iter().all(|file| file.name != old.name)))
}
