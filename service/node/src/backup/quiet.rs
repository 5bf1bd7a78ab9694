//! The quiet period of a restored cluster: the time for which it waits for the leases of the old one.

use std::time::Duration;

use holdfast_core::SessionId;
use holdfast_core::domain::SessionSpec;
use holdfast_raft::OldLeases;

/// The shortest automatic period. The copy may lack the sessions that began last, and this is twice their default TTL.
const AUTOMATIC_MS_MIN: u64 = 30_000;

/// The quiet period that a restore is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum QuietPeriod {
    /// No new one. The cluster of the copy may have had the rest of its own.
    Unspecified,
    /// As long as the longest lease in the copy.
    Automatic,
    For(Duration),
}

/// The quiet period that a restored cluster has.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quiet {
    /// Its length from the first start; 0 without one.
    pub period_ms: u64,
    /// The session of the copy with the longest TTL and lock delay.
    pub longest: Option<(SessionId, SessionSpec)>,
}

impl QuietPeriod {
    pub(super) fn resolve(self, leases: OldLeases) -> Quiet {
        let OldLeases { longest, quiet_ms } = leases;
        let period_ms = match self {
            Self::Unspecified => quiet_ms,
            Self::Automatic => {
                let lease_ms = longest.as_ref().map_or(0, |(_, spec)| spec.exclusion_ms());
                lease_ms.max(quiet_ms).max(AUTOMATIC_MS_MIN)
            }
            Self::For(period) => u64::try_from(period.as_millis()).unwrap_or(u64::MAX),
        };
        Quiet { period_ms, longest }
    }
}
