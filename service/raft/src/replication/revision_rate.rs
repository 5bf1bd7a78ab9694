//! Keeps a store's revisions behind the clock from which a restore takes its first one. It limits their rate and never their
//! value, which an import can put ahead of that clock.

use std::time::Duration;

use holdfast_core::Revision;
use holdfast_core::domain::Applied;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A term, and the time by which its leader has earned all revisions that it has issued.
#[derive(Debug, Default)]
pub(super) struct RevisionRate(Mutex<Option<(u64, Instant)>>);

impl RevisionRate {
    /// Waits until the leader may issue more.
    pub(super) async fn wait(&self) {
        let earned = self.0.lock().map(|(_, earned)| earned);
        if let Some(earned) = earned.filter(|earned| Instant::now() < *earned) {
            tokio::time::sleep_until(earned).await;
        }
    }

    /// Counts the revisions of the entries of a term, at this Unix time in milliseconds.
    pub(super) fn count(&self, term: u64, revisions: u64, unix_ms: i64) {
        let mut state = self.0.lock();
        let before =
            state.filter(|(known, _)| *known == term).map_or_else(Instant::now, |(_, earned)| earned);
        let cost = Duration::from_nanos((revisions * 1_000_000_000).div_ceil(Revision::rate_max(unix_ms)));
        *state = Some((term, before + cost));
    }
}

/// Returns an upper bound of the revisions that an entry has issued. A jump counts as one.
pub(super) fn revisions_of(applied: &Applied) -> u64 {
    let with_events = applied.events.chunk_by(|one, next| one.revision == next.revision).count() as u64;
    with_events + u64::from(applied.events.last().is_none_or(|last| last.revision < applied.revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_2030_MS: i64 = 1_893_456_000_000;

    #[test]
    fn a_leader_earns_its_revisions_anew_in_each_term() {
        let rate = RevisionRate::default();
        let earned = || rate.0.lock().unwrap().1;
        rate.count(1, 0, YEAR_2030_MS);
        let began = earned();
        rate.count(1, 2 << 16, YEAR_2030_MS);
        rate.count(1, 3_598 << 16, YEAR_2030_MS);
        assert_eq!(earned() - began, Duration::from_secs(3_600));
        rate.count(2, 0, YEAR_2030_MS);
        assert!(earned() <= Instant::now());
    }
}
