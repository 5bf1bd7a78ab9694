//! The store's revision counter, and the fencing tokens derived from it.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The distance from the backup at which a restored store starts if the clock is behind. It covers
/// the revisions that the old store issued after the backup.
const REVISIONS_SKIPPED: u64 = 1_000_000_000;
/// The first rate of the revision clock, which no store can reach. It would give revisions of 15 digits in 2028, and Lua's JSON
/// rounds those.
const FAST_PER_SECOND: u64 = 1 << 20;
/// The rate from 1 April 2027 on, which keeps revisions at 14 digits until 2039. A leader must hold its store to it.
const SLOW_PER_SECOND: u64 = 1 << 16;
/// That date, in milliseconds since the start of 2025.
const SLOW_FROM_MS: u64 = 820 * 86_400_000;
/// The step by which the clock is put forward for a store that is ahead of it.
const REVISIONS_PER_ERA: u64 = 1 << 45;

/// Returns the revision that stands for a time in milliseconds since the start of 2025.
const fn by_clock(since_2025_ms: u64) -> u64 {
    let slow_ms = since_2025_ms.saturating_sub(SLOW_FROM_MS);
    ((since_2025_ms - slow_ms) * FAST_PER_SECOND).saturating_add(slow_ms.saturating_mul(SLOW_PER_SECOND))
        / 1_000
}

/// A point in the store's history. It stays below 2^53, so that JSON carries it as a number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision(u64);

impl Revision {
    /// Before anything happened.
    pub const ZERO: Self = Self(0);
    /// The last revision that JSON numbers carry exactly.
    pub const MAX: Self = Self((1 << 53) - 1);

    /// A revision from its number.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The number itself.
    #[must_use]
    pub const fn as_u64(self) -> u64 {
        self.0
    }

    /// The revision after this one.
    ///
    /// # Panics
    /// At 2^53: at a million revisions a second that is 285 years away, and going on would hand out tokens that
    /// clients cannot read exactly.
    #[must_use]
    pub const fn next(self) -> Self {
        assert!(self.0 < Self::MAX.0, "the revision counter is exhausted");
        Self(self.0 + 1)
    }

    /// Returns the first revision of a restored store, chosen so that none of its tokens was issued
    /// before, by the original store or by an earlier restore of the same backup. `since_2025_ms`
    /// is the wall clock in milliseconds since the start of 2025. Returns `None` if no revisions
    /// are left.
    #[must_use]
    pub fn of_restore(backup: Self, since_2025_ms: u64, at_least: Self) -> Option<Self> {
        let by_clock = by_clock(since_2025_ms);
        // A clock that is behind the store is wrong. A correct clock decides alone, so that
        // restores start in chronological order, even from a backup of a store that was just
        // restored.
        let first = if backup.as_u64().max(REVISIONS_SKIPPED) < by_clock {
            by_clock
        } else {
            backup.as_u64().saturating_add(REVISIONS_SKIPPED)
        };
        let first = Self::new(first).max(at_least);
        (first < Self::MAX).then_some(first)
    }

    /// Returns the revision at which a restore begins at this Unix time in milliseconds, unless its store is ahead of the clock.
    #[must_use]
    pub fn by_clock(unix_ms: i64) -> Self {
        Self(by_clock(Self::since_2025_ms(unix_ms)))
    }

    /// Returns the revisions that a store may issue in a second at this Unix time in milliseconds, so that it stays behind the clock.
    #[must_use]
    pub fn rate_max(unix_ms: i64) -> u64 {
        if Self::since_2025_ms(unix_ms) < SLOW_FROM_MS { FAST_PER_SECOND } else { SLOW_PER_SECOND }
    }

    /// Converts a Unix time to the milliseconds since the start of 2025. A clock before that has no effect.
    #[must_use]
    pub fn since_2025_ms(unix_ms: i64) -> u64 {
        const YEAR_2025_MS: i64 = 1_735_689_600_000;
        u64::try_from(unix_ms.saturating_sub(YEAR_2025_MS)).unwrap_or(0)
    }

    /// Returns the least first revision of a restore, if the store was ahead of the clock when its backup was taken, as after an
    /// import from ZooKeeper. Its restores follow a clock that is whole eras ahead, so that they too start in chronological order.
    /// Both times are in milliseconds since the start of 2025.
    #[must_use]
    pub fn of_restore_ahead(backup: Self, taken_ms: u64, now_ms: u64) -> Option<Self> {
        let lead = backup.0.checked_sub(by_clock(taken_ms))?;
        // A small lead comes from the clocks of two hosts, and does not last.
        if taken_ms == 0 || (lead < REVISIONS_SKIPPED && backup.0 < by_clock(now_ms)) {
            return None;
        }
        let eras = lead / REVISIONS_PER_ERA + 1;
        Some(Self(by_clock(now_ms.max(taken_ms)).saturating_add(eras.saturating_mul(REVISIONS_PER_ERA))))
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The revision of one grant. A later grant, of any lock, has a larger token; no two grants share one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FencingToken(Revision);

impl FencingToken {
    /// The token of the grant that took this revision.
    #[must_use]
    pub const fn of_grant(revision: Revision) -> Self {
        Self(revision)
    }

    /// The revision of the grant.
    #[must_use]
    pub const fn revision(self) -> Revision {
        self.0
    }

    /// The number that clients see.
    #[must_use]
    pub const fn as_u64(self) -> u64 {
        self.0.0
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::{FAST_PER_SECOND, REVISIONS_SKIPPED, Revision};

    fn first(backup: u64, since_2025_ms: u64, at_least: u64) -> Option<u64> {
        let backup = Revision::new(backup);
        let at_least = Revision::new(at_least);
        Revision::of_restore(backup, since_2025_ms, at_least).map(Revision::as_u64)
    }

    #[test]
    fn a_restored_history_begins_above_whichever_is_the_highest() {
        assert_eq!(first(812, 0, 0), Some(812 + REVISIONS_SKIPPED));
        assert_eq!(first(812, 60_000_000, 0), Some(60_000 * FAST_PER_SECOND));
        assert_eq!(first(812, 60_000_000, 1 << 40), Some(1 << 40));
    }

    #[test]
    fn a_millisecond_sets_two_restores_of_one_backup_apart() {
        let at = |ms| first(812, ms, 0).unwrap();
        assert_eq!(at(60_000_001) - at(60_000_000), FAST_PER_SECOND / 1_000);
        assert_eq!(at(60_001_000) - at(60_000_000), FAST_PER_SECOND);
    }

    #[test]
    fn a_backup_of_a_store_that_was_just_restored_is_no_exception() {
        let backup = first(812, 60_000_000, 0).unwrap() + 5;
        let at = |ms| first(backup, ms, 0).unwrap();
        assert!(backup < at(60_001_000) && at(60_001_000) < at(60_002_000));
    }

    #[test]
    fn the_restores_of_a_store_that_is_ahead_of_the_clock_start_in_chronological_order() {
        let at = |backup, taken, now| {
            Revision::of_restore_ahead(Revision::new(backup), taken, now).map(Revision::as_u64)
        };
        let first = at(1 << 50, 60_000_000, 61_000_000).unwrap();
        assert!(first > (1 << 50) + REVISIONS_SKIPPED);
        // The same backup, an older one, and one of the restored store.
        for (backup, taken) in [(1 << 50, 60_000_000), ((1 << 50) - 900, 50_000_000), (first + 7, 61_000_500)]
        {
            assert_eq!(at(backup, taken, 61_001_000), Some(first + FAST_PER_SECOND));
        }
        assert_eq!(at(812, 60_000_000, 61_000_000), None);
    }

    /// Milliseconds since the start of 2025.
    const MAY_2027: u64 = 850 * 86_400_000;
    const JUNE_2027: u64 = 881 * 86_400_000;
    const END_OF_2038: u64 = 5_113 * 86_400_000;

    #[test]
    fn a_restore_in_2038_has_14_digits() {
        assert_eq!(first(812, END_OF_2038, 0).unwrap().to_string().len(), 14);
        assert!(first(812, MAY_2027, 0) < first(812, MAY_2027 + 1, 0));
    }

    #[test]
    fn a_restore_stays_above_a_store_that_was_restored_by_the_fast_clock_after_its_end() {
        let backup = Revision::new(MAY_2027 / 1_000 * FAST_PER_SECOND + 812);
        let first = Revision::of_restore_ahead(backup, MAY_2027 + 60_000, JUNE_2027).unwrap();
        assert!(first.as_u64() > JUNE_2027 / 1_000 * FAST_PER_SECOND);
    }

    #[test]
    fn revisions_that_json_cannot_carry_are_not_given_out() {
        let max = Revision::MAX.as_u64();
        assert_eq!(first(812, 60_000_000, max - 1), Some(max - 1));
        assert_eq!(first(812, 60_000_000, max), None);
        assert_eq!(first(max, 0, 0), None);
        assert_eq!(first(812, u64::MAX, 0), None);
    }
}
