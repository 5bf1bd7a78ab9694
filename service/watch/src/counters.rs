//! Counters of the watch streams of a node.

use std::sync::atomic::{AtomicU64, Ordering};

use strum::VariantArray;

/// A kind of frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    /// A page of the initial state.
    State,
    /// A revision.
    Change,
    /// The revision up to which all changes were delivered.
    Progress,
    /// The error that ends a stream.
    Error,
}

/// The reason why a stream ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray)]
pub enum EndKind {
    /// Its session ended or its namespace was deleted.
    Over,
    /// Its reader was too slow.
    SlowReader,
    /// The node shuts down.
    ShuttingDown,
    /// The node is isolated.
    Isolated,
    /// The history that it needs is compacted.
    Compacted,
    /// The state has another history.
    HistoryChanged,
    /// The state cannot be read.
    Failed,
    /// Its credential expired, or its caller lost the right.
    Denied,
}

/// Monotonic counters of the watch streams of a node.
#[derive(Debug, Default)]
pub struct WatchCounters {
    frames: [AtomicU64; FrameKind::ALL.len()],
    ends: [AtomicU64; EndKind::ALL.len()],
    pages: AtomicU64,
}

impl FrameKind {
    /// Every kind.
    pub const ALL: [Self; 4] = [Self::State, Self::Change, Self::Progress, Self::Error];

    /// The kind as a label.
    pub const fn name(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Change => "change",
            Self::Progress => "progress",
            Self::Error => "error",
        }
    }
}

impl EndKind {
    /// Every kind.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("same length");

    /// The kind as a label.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Over => "over",
            Self::SlowReader => "slow_reader",
            Self::ShuttingDown => "shutting_down",
            Self::Isolated => "no_leader",
            Self::Compacted => "compacted",
            Self::HistoryChanged => "history_changed",
            Self::Failed => "failed",
            Self::Denied => "denied",
        }
    }
}

impl WatchCounters {
    pub(crate) fn count_frame(&self, kind: FrameKind) {
        self.frames[kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_end(&self, kind: EndKind) {
        self.ends[kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_page(&self) {
        self.pages.fetch_add(1, Ordering::Relaxed);
    }

    /// Frames handed to readers.
    pub fn frames(&self, kind: FrameKind) -> u64 {
        self.frames[kind as usize].load(Ordering::Relaxed)
    }

    /// Streams that this node ended.
    pub fn ends(&self, kind: EndKind) -> u64 {
        self.ends[kind as usize].load(Ordering::Relaxed)
    }

    /// Reads of the state for streams that were behind the ring.
    pub fn pages(&self) -> u64 {
        self.pages.load(Ordering::Relaxed)
    }
}
