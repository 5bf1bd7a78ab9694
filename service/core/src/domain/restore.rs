//! Restore: turns the rows of a backup into the start of a new history.
//!
//! Clients that held locks at the time of the backup have moved on, and never learn that their
//! sessions exist in a copy of the store. The first entry of a restored store therefore ends all
//! sessions, with everything that they own. Config and its history are kept, and so are tombstones
//! and idempotency records. The policy is kept without its managed bindings and issuer keys, and its static
//! tokens are suspended.
//! Rollouts in progress are withdrawn, because they may have been aborted after the backup. The new cluster chooses
//! its own encryption key, and is not retired. A [`RestoreKind`] can keep more.
//!
//! ```text
//!   rows of the backup ──▶ restore ──▶ restore ──▶ … ──▶ an ordinary store, at the first revision of its history
//!                          batches of one entry, all at that revision
//! ```
//!
//! The restore is applied before the store is served, and all members start from its result; it is
//! in no log. The invariants do not hold between two batches. A forced takeover takes the same steps in one entry.

use std::collections::BTreeSet;

use crate::domain::apply_batch::Batch;
use crate::domain::entry::Entry;
use crate::domain::sessions::session::Session;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{
    Contact, EndReason, Fault, LEVEL, OperatingState, Predecessor, Replacement, Table, Tables, tables::key,
    tables::record,
};
use crate::limits::{EXPIRE_OWNED_MAX, EXPIRE_SESSIONS_MAX, PAGE_ROWS_MAX};
use crate::{NodeId, Revision};

/// The identity of a restored store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lineage {
    pub cluster_id: String,
    pub history_id: u64,
    /// The first revision of the new history, above the backup's.
    pub revision: Revision,
    /// The only member of the cluster.
    pub member: NodeId,
    /// Another cluster that it replaces, besides that of the backup.
    pub also_replaces: Option<String>,
    /// The ways to retire the clusters that it replaces, and their predecessors, which the backup may not know yet.
    pub earlier: Vec<Predecessor>,
}

/// The place from which the next step of a restore can continue, without a scan over the rows that it has deleted.
#[derive(Debug, Default)]
pub(crate) struct RestoreProgress {
    /// The row of the last session that has ended.
    last_session: Option<Vec<u8>>,
}

/// The kind of a restore. The state that it keeps depends on what the old cluster may have done after the copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestoreKind {
    /// The copy can be of any age.
    Backup,
    /// The same, but the old cluster may go on, as during a drill: the new one replaces nothing.
    Copy,
    /// The copy is the newest that is left, and the clients must go on with their credentials: static tokens stay.
    Recovery,
    /// A running standby takes over by force. It has enforced its policy until now, so all of that stays.
    Takeover,
}

impl<T: Tables> Batch<'_, T> {
    /// Turns the rows of a backup into the start of a new history, one bounded step per batch.
    /// Returns whether another step must follow.
    ///
    /// # Errors
    /// As [`Batch::apply`].
    ///
    /// # Panics
    /// If the new history starts below the backup's revision.
    pub fn restore(&mut self, lineage: &Lineage) -> Result<bool, Fault> {
        self.restore_as(RestoreKind::Backup, lineage)
    }

    /// Like [`Self::restore`], for any kind.
    pub fn restore_as(&mut self, kind: RestoreKind, lineage: &Lineage) -> Result<bool, Fault> {
        self.meta.level.check(self.machine.supported)?;
        assert!(
            self.meta.revision <= lineage.revision,
            "the restored revision is lower than the backup's revision"
        );

        // A restore is in no log, so it needs no rule of the level of its copy. Its cluster is new, and so has every feature.
        self.meta.level = self.meta.level.max(LEVEL);
        let more = self.entry().restore_step(kind, lineage, &mut RestoreProgress::default())?;
        if !more {
            self.entry().set_encryption_key(None)?;
            self.entry().forget_standbys()?;
            if kind == RestoreKind::Copy {
                self.entry().forget_predecessors()?;
            }
            self.note_membership(&BTreeSet::from([lineage.member]))?;
        }
        Ok(more)
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Does a bounded part of a restore. Returns whether more may be left.
    pub(crate) fn restore_step(
        &mut self,
        kind: RestoreKind,
        lineage: &Lineage,
        progress: &mut RestoreProgress,
    ) -> Result<bool, Fault> {
        let Lineage { cluster_id, also_replaces, revision, .. } = lineage;
        self.rename_cluster(
            cluster_id,
            Replacement::Restored,
            &Contact::default(),
            also_replaces.as_deref(),
            *revision,
        )?;
        self.keep_predecessors(&lineage.earlier)?;
        if self.meta.revision < lineage.revision {
            self.inherit_revisions()?;
        }
        self.meta.history_id = lineage.history_id;
        self.meta.revision = lineage.revision;

        // The old store's writes after the backup are missing, so no earlier revision can be watched.
        self.meta.compacted_revision = lineage.revision;
        let more = self.end_all(kind, progress)?;
        if !more {
            self.withdraw_restored_rollouts()?;
            self.set_operating_state(OperatingState { is_retired: false, ..*self.operating })?;
            self.advertise(lineage.member, None);
        }
        Ok(more)
    }

    /// Ends a bounded part of the state that does not survive a restore. Returns whether more may
    /// be left.
    fn end_all(&mut self, kind: RestoreKind, progress: &mut RestoreProgress) -> Result<bool, Fault> {
        let more =
            self.end_all_sessions(progress)? || self.drop_all_events()? || self.drop_restored_access(kind);
        self.settle_without_grants()?;
        Ok(more)
    }

    /// Ends as many sessions as an expiry may. Returns whether there are more.
    fn end_all_sessions(&mut self, progress: &mut RestoreProgress) -> Result<bool, Fault> {
        let revision = self.meta.revision;
        let rest =
            progress.last_session.clone().map_or_else(KeyRange::all, |last| KeyRange::all().after(last));
        let rows = record::rows(self.rows, Table::Session, &rest, EXPIRE_SESSIONS_MAX + 1)?;
        let mut owned = 0;
        for (ended, (row, value)) in rows.into_iter().enumerate() {
            let session: Session = record::open(Table::Session, &row, &value)?;
            owned += session.owned;
            if ended > 0 && (ended >= EXPIRE_SESSIONS_MAX || owned > EXPIRE_OWNED_MAX) {
                return Ok(true);
            }
            let id = KeyReader::new(Table::Session, &row).last_session()?;
            self.close_session(&id, session, EndReason::Expired, revision)?;
            progress.last_session = Some(row);
        }
        Ok(false)
    }

    /// Deletes a batch of lock and session events, which cannot be watched after a restore. Returns
    /// whether more may be left.
    fn drop_all_events(&mut self) -> Result<bool, Fault> {
        // Start after the rows that are already deleted, which a scan would have to skip one by
        // one.
        let from = KeyRange::at_or_after(key::revision_prefix(self.meta.events_compacted_revision));
        let rows = record::rows(self.rows, Table::Event, &from, PAGE_ROWS_MAX)?;
        let more = rows.len() == PAGE_ROWS_MAX;
        for (row, _) in rows {
            self.meta.events_compacted_revision = KeyReader::new(Table::Event, &row).revision()?;
            self.rows.delete(Table::Event, row);
            self.meta.counters.events -= 1;
        }
        if more {
            return Ok(true);
        }
        for _ in 0..PAGE_ROWS_MAX {
            let before = self.meta.counters.events;
            self.drop_from_chunks(0)?;
            if self.meta.counters.events == before {
                self.meta.events_compacted_revision = self.meta.revision;
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Settles the locks that lost claims without granting them, because their waiters are ended
    /// too.
    fn settle_without_grants(&mut self) -> Result<(), Fault> {
        while let Some(lock_ref) = self.unsettled.pop_first() {
            let mut lock = self.used_lock(&lock_ref)?;
            self.mark_if_idle(&lock_ref, &mut lock);
            self.put_lock(&lock_ref, &lock);
        }
        Ok(())
    }
}
