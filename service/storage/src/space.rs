//! How much room the disk of a node has, as everybody on the node reads it. Who finds it out is `disk::space`.

use std::io;
use std::path::Path;

/// What is left for the databases beside something large that is received.
const HEADROOM_BYTES: u64 = 8 << 20;
/// What counts as free where nothing is counted, more than any disk has.
const UNCOUNTED_BYTES: u64 = 1 << 50;

/// What there is room for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fullness {
    /// Everything.
    #[default]
    Ample,
    /// What must go on: releases, deletes, expiry. The room for it was kept back.
    Reserve,
    /// Nothing that another node can do without: of that, too, little is left.
    Spent,
    /// Nothing. The next write of a database may find no block, so the node must end before it.
    Exhausted,
}

impl Fullness {
    /// How the API and metrics call it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ample => "ample",
            Self::Reserve => "reserve",
            Self::Spent => "spent",
            Self::Exhausted => "exhausted",
        }
    }
}

/// The room on the disk at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// What there is room for.
    pub fullness: Fullness,
    /// Bytes that anybody may take.
    pub free_bytes: u64,
    /// Bytes that are kept back.
    pub reserve_bytes: u64,
    /// Whether the node should let go of what it can do without.
    pub is_low: bool,
}

impl Default for Space {
    /// Nobody has looked.
    fn default() -> Self {
        Self { fullness: Fullness::Ample, free_bytes: u64::MAX, reserve_bytes: 0, is_low: false }
    }
}

impl Space {
    /// Whether so many bytes may come at once.
    pub const fn has_space_for(&self, bytes: u64) -> bool {
        bytes.saturating_add(HEADROOM_BYTES) <= self.free_bytes
    }
}

/// The size of a disk, and what is free of it for everybody.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSize {
    /// Bytes in all.
    pub bytes: u64,
    /// Bytes that a process without privileges may take.
    pub free_bytes: u64,
}

impl DiskSize {
    /// The size of the disk that `dir` is on. Costs a few microseconds.
    ///
    /// # Errors
    /// When the system does not tell.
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
