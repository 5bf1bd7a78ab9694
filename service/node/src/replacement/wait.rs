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
    /// As long as the longest lease in the copy, or in the data that it replaces.
    Automatic,
    For(Duration),
}

/// The quiet period that a restored cluster has.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quiet {
    /// Its length from the first start; 0 without one.
    pub period_ms: u64,
    /// The known session with the longest TTL and lock delay.
    pub longest: Option<(SessionId, SessionSpec)>,
    /// Whether it lasts as long as the old cluster's limit of leases, and so covers the sessions that no copy has.
    pub covers_unseen: bool,
}

impl QuietPeriod {
    /// Returns the period for a state that replaces no other data.
    pub(crate) fn for_leases(self, leases: OldLeases) -> Quiet {
        self.resolve(leases, OldLeases::default())
    }

    /// Returns whether the new cluster is asked to wait for old leases.
    pub(super) const fn waits(self) -> bool {
        match self {
            Self::Unspecified => false,
            Self::Automatic => true,
            Self::For(period) => !period.is_zero(),
        }
    }

    /// Returns the period for a state with these leases. Those of the `replaced` data include the ones that began after the backup.
    pub(super) fn resolve(self, leases: OldLeases, replaced: OldLeases) -> Quiet {
        let OldLeases { longest, quiet_ms, lease_ms_max } =
            if self == Self::Automatic { leases.with(replaced) } else { leases };
        let period_ms = match self {
            Self::Unspecified => quiet_ms,
            Self::Automatic => {
                let lease_ms = longest.as_ref().map_or(0, |(_, spec)| spec.exclusion_ms());
                lease_ms.max(quiet_ms).max(lease_ms_max.unwrap_or(AUTOMATIC_MS_MIN))
            }
            Self::For(period) => u64::try_from(period.as_millis()).unwrap_or(u64::MAX),
        };
        Quiet { period_ms, longest, covers_unseen: lease_ms_max.is_some_and(|max| max <= period_ms) }
    }
}
