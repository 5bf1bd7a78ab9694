//! The beginning of another history: what the rows of a backup become.
//!
//! Whoever held a lock when the backup was made has gone on elsewhere, and never learns that its session lives on in a copy of
//! the store. So the first entry of a restored store ends all sessions with everything that they own. Config stays with its
//! past, and so does what is remembered of ended ids and of answered requests.
//!
//! ```text
//!   rows of the backup ──▶ restore ──▶ restore ──▶ … ──▶ a store like any other, at the first revision of its history
//!                          slices of one entry, all at that revision
//! ```
//!
//! It is applied before anybody serves the store, and all members begin with what it made: no log has it. Between two slices
//! the invariants do not hold.

use std::collections::BTreeSet;

use crate::domain::batch::Batch;
use crate::domain::entry::Entry;
use crate::domain::key::{KeyRange, KeyReader};
use crate::domain::session::Session;
use crate::domain::{EndReason, Fault, Table, Tables, key, record};
use crate::limits::{EXPIRE_OWNED_MAX, EXPIRE_SESSIONS_MAX, PAGE_ROWS_MAX};
use crate::{NodeId, Revision};

/// How far above its backup a restored store begins where the clock is behind that: what the old store gave out since then lies
/// in between.
const REVISIONS_SKIPPED: u64 = 1_000_000_000;
/// As many revisions as no store takes in a second, and as a second between two restores of one backup sets them apart.
const REVISIONS_PER_SECOND: u64 = 1 << 20;

/// What a restored store is from its first entry on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lineage {
    /// The cluster that begins with it.
    pub cluster_id: String,
    /// Names its line of history.
    pub history_id: u64,
    /// The first revision of that, above the backup's.
    pub revision: Revision,
    /// The only member of the cluster.
    pub member: NodeId,
}

impl Revision {
    /// Where the history of a restored store begins, so that none of its tokens was ever given out: neither by the store that
    /// the backup is of, nor by an earlier restore of the same backup. `since_2025_ms` is the wall clock, in milliseconds since
    /// the beginning of 2025; none when there are no revisions left.
    #[must_use]
    pub fn of_restore(backup: Self, since_2025_ms: u64, at_least: Self) -> Option<Self> {
        let (seconds, ms) = (since_2025_ms / 1_000, since_2025_ms % 1_000);
        let by_clock =
            seconds.saturating_mul(REVISIONS_PER_SECOND).saturating_add(ms * REVISIONS_PER_SECOND / 1_000);
        // A clock that is behind the store is wrong. One that is right decides alone: all restores then begin in their order,
        // also those of a backup that a restored store made a moment ago.
        let first = if backup.as_u64().max(REVISIONS_SKIPPED) < by_clock {
            by_clock
        } else {
            backup.as_u64().saturating_add(REVISIONS_SKIPPED)
        };
        let first = Self::new(first).max(at_least);
        (first < Self::MAX).then_some(first)
    }
}

impl<T: Tables> Batch<'_, T> {
    /// Makes the rows of a backup the beginning of a history of their own, one slice in each batch. Returns whether another one
    /// must follow.
    ///
    /// # Errors
    /// As [`Batch::apply`].
    ///
    /// # Panics
    /// When the history begins below the backup.
    pub fn restore(&mut self, lineage: &Lineage) -> Result<bool, Fault> {
        self.meta.level.check(self.machine.supported)?;
        assert!(
            self.meta.revision <= lineage.revision,
            "the restored revision is lower than the backup's revision"
        );
        self.meta.cluster_id = Some(lineage.cluster_id.clone());
        self.meta.history_id = lineage.history_id;
        self.meta.revision = lineage.revision;
        // What the old store wrote after the backup is not here, so nobody can watch on from there, nor list what was then.
        self.meta.compacted_revision = lineage.revision;
        let more = self.entry().end_all()?;
        if !more {
            self.note_membership(&BTreeSet::from([lineage.member]))?;
        }
        Ok(more)
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Ends what does not outlive the old store, a bounded part of it. Returns whether there may be more.
    fn end_all(mut self) -> Result<bool, Fault> {
        let more = self.end_all_sessions()? || self.drop_all_events()?;
        self.rest_locks()?;
        Ok(more)
    }

    /// Ends as many sessions as an expiry may. Returns whether there are more.
    fn end_all_sessions(&mut self) -> Result<bool, Fault> {
        let revision = self.meta.revision;
        let rows = record::rows(self.rows, Table::Session, &KeyRange::all(), EXPIRE_SESSIONS_MAX + 1)?;
        let mut owned = 0;
        for (ended, (row, value)) in rows.into_iter().enumerate() {
            let session: Session = record::open(Table::Session, &row, &value)?;
            owned += session.owned;
            if 0 < ended && (EXPIRE_SESSIONS_MAX <= ended || EXPIRE_OWNED_MAX < owned) {
                return Ok(true);
            }
            let id = KeyReader::new(Table::Session, &row).last_session()?;
            self.close_session(&id, session, EndReason::Expired, revision)?;
        }
        Ok(false)
    }

    /// Drops changes of locks and sessions, which nobody can watch any more. Returns whether there may be more.
    fn drop_all_events(&mut self) -> Result<bool, Fault> {
        // All of those before it are dropped, and a scan would pass them one by one.
        let from = KeyRange::at_or_after(key::revision_prefix(self.meta.events_compacted_revision));
        let rows = record::rows(self.rows, Table::Event, &from, PAGE_ROWS_MAX)?;
        let more = rows.len() == PAGE_ROWS_MAX;
        for (row, _) in rows {
            self.meta.events_compacted_revision = KeyReader::new(Table::Event, &row).revision()?;
            self.rows.delete(Table::Event, row);
            self.meta.counters.events -= 1;
        }
        if !more {
            self.meta.events_compacted_revision = self.meta.revision;
        }
        Ok(more)
    }

    /// Settles the locks that lost claims without letting anybody in: whoever waits ends, too.
    fn rest_locks(&mut self) -> Result<(), Fault> {
        while let Some(lock_ref) = self.unsettled.pop_first() {
            let mut lock = self.used_lock(&lock_ref)?;
            self.rest_if_idle(&lock_ref, &mut lock);
            self.put_lock(&lock_ref, &lock);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{REVISIONS_PER_SECOND, REVISIONS_SKIPPED, Revision};

    fn first(backup: u64, since_2025_ms: u64, at_least: u64) -> Option<u64> {
        let (backup, at_least) = (Revision::new(backup), Revision::new(at_least));
        Revision::of_restore(backup, since_2025_ms, at_least).map(Revision::as_u64)
    }

    #[test]
    fn a_restored_history_begins_above_whichever_is_the_highest() {
        assert_eq!(first(812, 0, 0), Some(812 + REVISIONS_SKIPPED));
        assert_eq!(first(812, 60_000_000, 0), Some(60_000 * REVISIONS_PER_SECOND));
        assert_eq!(first(812, 60_000_000, 1 << 40), Some(1 << 40));
    }

    #[test]
    fn a_millisecond_sets_two_restores_of_one_backup_apart() {
        let at = |ms| first(812, ms, 0).unwrap();
        assert_eq!(at(60_000_001) - at(60_000_000), REVISIONS_PER_SECOND / 1_000);
        assert_eq!(at(60_001_000) - at(60_000_000), REVISIONS_PER_SECOND);
    }

    #[test]
    fn a_backup_of_a_store_that_was_just_restored_is_no_exception() {
        let backup = first(812, 60_000_000, 0).unwrap() + 5;
        let at = |ms| first(backup, ms, 0).unwrap();
        assert!(backup < at(60_001_000) && at(60_001_000) < at(60_002_000));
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
