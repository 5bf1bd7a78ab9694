//! The free space of a node's disk, as shared within the node. The node's disk monitor measures it.

use std::io;
use std::path::Path;

/// The space that must remain for the databases beside a large incoming snapshot.
const HEADROOM_BYTES: u64 = 8 << 20;
/// The free space assumed for a file system that reports no size: more than any disk has.
const UNCOUNTED_BYTES: u64 = 1 << 50;

/// The operations that the free space allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fullness {
    /// All operations.
    #[default]
    Ample,
    /// Only essential operations, which use the disk reserve: releases, deletes and expiry.
    Reserve,
    /// The reserve is almost used up: nothing that another node can do without.
    Spent,
    /// None. A database's next write may find no free block, so the node must exit first.
    Exhausted,
}

impl Fullness {
    /// The name in the API and the metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ample => "ample",
            Self::Reserve => "reserve",
            Self::Spent => "spent",
            Self::Exhausted => "exhausted",
        }
    }
}

/// The disk space at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// The operations that the free space allows.
    pub fullness: Fullness,
    /// Bytes that any process may use.
    pub free_bytes: u64,
    /// Bytes in the disk reserve.
    pub reserve_bytes: u64,
    /// Whether the node should free the space that it can do without.
    pub is_low: bool,
}

impl Default for Space {
    /// The value before the first check.
    fn default() -> Self {
        Self { fullness: Fullness::Ample, free_bytes: u64::MAX, reserve_bytes: 0, is_low: false }
    }
}

impl Space {
    /// Whether `bytes` more fit on the disk.
    pub const fn has_space_for(&self, bytes: u64) -> bool {
        bytes.saturating_add(HEADROOM_BYTES) <= self.free_bytes
    }
}

/// The size and free space of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSize {
    /// Total bytes.
    pub bytes: u64,
    /// Bytes that a process without privileges may take.
    pub free_bytes: u64,
}

impl DiskSize {
    /// The size of the disk that `dir` is on. Costs a few microseconds.
    ///
    /// # Errors
    /// When `statvfs` fails.
    pub fn of(dir: &Path) -> io::Result<Self> {
        let stats = rustix::fs::statvfs(dir)?;
        if stats.f_blocks == 0 {
            // Some file systems have no size, those in memory without a limit for example: they are never full.
            return Ok(Self { bytes: 0, free_bytes: UNCOUNTED_BYTES });
        }
        let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
        Ok(Self { bytes: bytes(stats.f_blocks), free_bytes: bytes(stats.f_bavail) })
    }
}
