//! Follows the newest write-ahead log of the open log, and checks that it has every synced write.
//!
//! Its length proves nothing, because the next write after a truncation extends the file again and leaves a hole.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;

use crate::record_file::{BLOCK, RecordFile};
use crate::wal_check::batch_header;

/// How much of the file is in memory at once, unless a record is larger.
const WINDOW_BYTES: usize = 256 << 10;

/// The last record that was checked. The next check begins with it, since a cut anywhere before its end removes it too.
#[derive(Debug, Default)]
pub(super) struct SeenWal {
    number: u64,
    inode: u64,
    offset: usize,
    /// The sequence number of the write before that record.
    preceding: u64,
}

impl SeenWal {
    /// Makes the next check begin with the first record.
    pub(super) const fn rewind(&mut self) {
        self.offset = 0;
        self.preceding = 0;
    }

    /// Returns whether the write-ahead log `number` has the writes after the sequence number `start`, up to `synced`.
    pub(super) fn follow(
        &mut self,
        number: u64,
        mut file: File,
        start: u64,
        synced: u64,
    ) -> io::Result<bool> {
        let inode = file.metadata()?.ino();
        if self.number < number {
            *self = Self { number, inode, ..Self::default() };
        }
        if self.number != number || self.inode != inode {
            return Ok(false);
        }
        let mut reached = start.max(self.preceding);
        let mut window = WINDOW_BYTES;
        while reached < synced {
            let base = self.offset / BLOCK * BLOCK;
            let mut bytes = Vec::with_capacity(window);
            file.seek(SeekFrom::Start(base as u64))?;
            file.by_ref().take(window as u64).read_to_end(&mut bytes)?;
            let before = reached;
            for record in RecordFile(&bytes).leading_records(self.offset - base) {
                let Some((first, count)) = batch_header(&record.payload) else { return Ok(false) };
                self.offset = base + record.span.start;
                self.preceding = first.saturating_sub(1);
                reached = reached.max(self.preceding + count);
            }
            if bytes.len() < window {
                break;
            }
            if reached == before {
                window *= 2;
            }
        }
        Ok(synced <= reached)
    }
}
