//! The quiet period of a new cluster: the time for which it waits for the leases of the old one.

use std::time::Duration;

use holdfast_api::duration;
use holdfast_api::terminal::printable;
use holdfast_raft::OldLeases;
use holdfast_runtime::seeded_bugs::{SeededBug, active};

/// The shortest automatic period. The record of leases has only longer ones.
pub const RECORDED_MS_MIN: u64 = 30_000;
/// The same if that record may be old or missing. It is the default lease of `lock acquire` and of `@SchedulerLock`.
const UNRECORDED_MS_MIN: u64 = 600_000;

/// The quiet period that a new cluster is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum QuietPeriod {
    /// As long as any lease that the old cluster is likely to have granted.
    Automatic,
    For(Duration),
}

/// The quiet period that it has.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quiet {
    /// Its length from the first start; 0 without one.
    pub period_ms: u64,
    /// The reason for that length.
    pub reason: String,
}

impl QuietPeriod {
    pub(crate) const NONE: Self = Self::For(Duration::ZERO);

    /// Returns the period after a cluster with these leases.
    pub fn after(self, leases: &OldLeases) -> Quiet {
        let longest = leases.longest.as_ref().map(|(ms, name)| {
            (
                *ms,
                format!(
                    "the longest known lease is {}, of session {}",
                    duration::brief(*ms),
                    printable(name)
                ),
            )
        });
        if let Self::For(period) = self {
            let period_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
            let uncovered =
                longest.filter(|(ms, _)| period_ms < *ms).map(|(_, text)| format!(", although {text}"));
            return Quiet { period_ms, reason: format!("as requested{}", uncovered.unwrap_or_default()) };
        }
        let (least_ms, least) = match leases.lease_ms_max {
            _ if active(SeededBug::QuietPeriodTooShort) => {
                return Quiet { period_ms: RECORDED_MS_MIN, reason: String::new() };
            }
            Some(ms) => (ms, "the max-ttl allows leases of that length"),
            None if leases.is_recorded => (RECORDED_MS_MIN, "no lease of the last 30 days was longer"),
            None => (UNRECORDED_MS_MIN, "this data may lack leases of that length"),
        };
        let inherited =
            (leases.quiet_ms, "the old cluster had that much of its own quiet period left".to_owned());
        // Of equal ones, this returns the last.
        let all = [inherited, (least_ms, least.to_owned())].into_iter().chain(longest);
        let (period_ms, reason) = all.max_by_key(|(ms, _)| *ms).unwrap_or_default();
        Quiet { period_ms, reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_automatic_period_covers_every_lease_that_the_data_can_lack() {
        for (longest_ms, is_recorded, lease_ms_max, quiet_ms, expected) in [
            (0, true, None, 0, 30_000),
            (90_000, true, None, 0, 90_000),
            (90_000, false, None, 0, 600_000),
            (900_000, false, None, 0, 900_000),
            (0, false, Some(5_000), 0, 5_000),
            (90_000, true, Some(5_000), 0, 90_000),
            (0, true, Some(5_000), 7_000, 7_000),
        ] {
            let longest = Some((longest_ms, "job".to_owned()));
            let leases = OldLeases { longest, is_recorded, quiet_ms, lease_ms_max };
            assert_eq!(QuietPeriod::Automatic.after(&leases).period_ms, expected, "{leases:?}");
        }
    }
}
