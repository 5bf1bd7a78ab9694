//! Replicated time: a millisecond counter that only log entries advance.

use serde::{Deserialize, Serialize};

/// The replicated clock. The leader computes it as the last applied value plus the monotonic time
/// since then. It never depends on a wall clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogTime(u64);

impl LogTime {
    /// The start of the store.
    pub const ZERO: Self = Self(0);

    /// A time from its milliseconds.
    #[must_use]
    pub const fn from_ms(ms: u64) -> Self {
        Self(ms)
    }

    /// Milliseconds since the store began.
    #[must_use]
    pub const fn as_ms(self) -> u64 {
        self.0
    }

    /// Returns this time plus `ms`.
    #[must_use]
    pub const fn after_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Milliseconds from `earlier` to this; 0 when `earlier` is later.
    #[must_use]
    pub const fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
