//! The disk reserve: a file that is never read. It holds disk blocks, which are released for essential operations
//! when the disk is full.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::FallocateFlags;

/// Its name in the data directory.
pub(super) const RESERVE: &str = "reserve";
/// The unit of `st_blocks`, whatever the disk's own block size (stat(2)).
const STAT_BLOCK_BYTES: u64 = 512;
/// The reserve grows by this much at a time. A disk that refuses so little is full, whatever it reports.
const GROWTH_STEP_BYTES: u64 = 4 << 20;

/// The reserve of one data directory.
#[derive(Debug)]
pub(crate) struct ReserveFile {
    file: File,
    bytes: u64,
}

impl ReserveFile {
    /// Opens the reserve in the data directory `dir`. A new one is empty.
    ///
    /// # Errors
    /// When the file cannot be created or inspected.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join(RESERVE);
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        let found = file.metadata()?;
        // In a copied directory, the file may be sparse.
        let is_whole = found.len() <= found.blocks() * STAT_BLOCK_BYTES;
        let mut reserve = Self { file, bytes: found.len() };
        if !is_whole {
            reserve.resize(0)?;
        }
        Ok(reserve)
    }

    /// The allocated bytes.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Releases or allocates blocks.
    ///
    /// # Errors
    /// When the disk is full, or the file system does not support preallocation. The reserve keeps what it has gained until then.
    pub(crate) fn resize(&mut self, bytes: u64) -> io::Result<()> {
        if bytes < self.bytes {
            self.file.set_len(bytes)?;
            self.bytes = bytes;
        }
        while self.bytes < bytes {
            // XFS wants free space for the whole range of a call, even for blocks that the file has, and some more for metadata.
            let step = GROWTH_STEP_BYTES.min(bytes - self.bytes);
            if let Err(error) = rustix::fs::fallocate(&self.file, FallocateFlags::empty(), self.bytes, step) {
                // It may have allocated all free blocks before it failed.
                self.file.set_len(self.bytes)?;
                return Err(error.into());
            }
            self.bytes += step;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use tempfile::TempDir;

    use super::{RESERVE, ReserveFile};

    #[test]
    fn a_reserve_allocates_and_releases_blocks() {
        let dir = TempDir::new().unwrap();
        let mut reserve = ReserveFile::open(dir.path()).unwrap();
        assert_eq!(reserve.bytes(), 0);
        if reserve.resize(1 << 20).is_err() {
            // Not every file system supports preallocation. The node then relies on the free space alone.
            assert_eq!(reserve.bytes(), 0);
            return;
        }
        let kilobytes = || std::fs::metadata(dir.path().join(RESERVE)).unwrap().blocks() / 2;
        assert!(kilobytes() >= 1_024);
        reserve.resize(9 << 20).unwrap();
        assert!(kilobytes() >= 9 << 10);
        reserve.resize(1 << 20).unwrap();
        drop(reserve);
        let mut reserve = ReserveFile::open(dir.path()).unwrap();
        assert_eq!(reserve.bytes(), 1 << 20);
        reserve.resize(4_096).unwrap();
        assert!(kilobytes() < 100);
    }

    #[test]
    fn a_length_without_blocks_is_no_reserve() {
        let dir = TempDir::new().unwrap();
        std::fs::File::create(dir.path().join(RESERVE)).unwrap().set_len(1 << 20).unwrap();
        assert_eq!(ReserveFile::open(dir.path()).unwrap().bytes(), 0);
    }
}
