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
    /// The end of that record, and the checksum of the file up to there. Valid records from elsewhere have another one.
    end: usize,
    checksum: u32,
    is_reread_due: bool,
}

impl SeenWal {
    /// Makes the next check also compare all that the earlier ones have read.
    pub(super) const fn request_reread(&mut self) {
        self.is_reread_due = true;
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
        if self.is_reread_due && checksum_of(file.by_ref().take(self.end as u64))? != self.checksum {
            return Ok(false);
        }
        self.is_reread_due = false;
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
                if first <= self.preceding {
                    return Ok(false);
                }
                if let Some(unseen) = bytes.get(self.end - base..record.span.end) {
                    self.checksum = crc32c::crc32c_append(self.checksum, unseen);
                    self.end += unseen.len();
                }
                self.offset = base + record.span.start;
                self.preceding = first - 1;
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

fn checksum_of(bytes: impl Read) -> io::Result<u32> {
    let mut reader = crc32c::Crc32cReader::new(bytes);
    io::copy(&mut io::BufReader::with_capacity(WINDOW_BYTES, &mut reader), &mut io::sink())?;
    Ok(reader.crc32c())
}
