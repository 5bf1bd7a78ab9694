//! The metadata row that every entry reads: the store's revision, clock, identity, settings and
//! counters.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

use crate::domain::{Level, Rejection, Settings};
use crate::{LogTime, NodeId, Revision};

/// The store's metadata. The `Machine` caches it decoded and writes it once per batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// The newest revision. Invariant: no row carries a larger one.
    pub revision: Revision,
    /// The replicated clock. It never goes back.
    pub time: LogTime,
    /// The compacted revision of all namespaces; each can have a higher one. Config below it may be incomplete,
    /// and changes up to it cannot be watched.
    pub compacted_revision: Revision,
    /// No config change row is older than this revision. Invariant: at most the compacted revision.
    pub changes_from: Revision,
    /// Lock and session events up to this revision cannot be watched.
    pub events_compacted_revision: Revision,
    /// The cluster level: the highest level of any applied proposal.
    pub level: Level,
    /// The cluster id; `None` until the store is bootstrapped.
    pub cluster_id: Option<String>,
    /// The history id, which a restore changes.
    pub history_id: u64,
    /// The limits and retentions.
    pub settings: Settings,
    /// Counts of the stored objects. Invariant: they match the tables.
    pub counters: Counters,
    /// The members that the newest membership names, learners included.
    pub members: BTreeSet<NodeId>,
}

/// Counts of the stored objects, so that no limit check needs a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    pub namespaces: u64,
    /// Live sessions, including implicit ones.
    pub sessions: u64,
    /// Held and queued claims.
    pub claims: u64,
    /// Running lock delays.
    pub lock_delays: u64,
    /// Tombstones that count against `tombstones_max`: all except those that a live session
    /// retains.
    pub tombstones: u64,
    /// Retained locks without holders or waiters.
    pub idle_locks: u64,
    /// Idempotency records.
    pub replay_records: u64,
    /// Total size of their stored responses.
    pub replay_bytes: u64,
    /// The sequence number of the next idempotency record.
    pub replay_next: u64,
    /// Superseded versions of config keys.
    pub superseded: u64,
    /// Bytes of their keys and values.
    pub history_bytes: u64,
    /// Retained lock and session events.
    pub events: u64,
}

impl Meta {
    /// Returns whether the store is bootstrapped.
    #[must_use]
    pub const fn is_founded(&self) -> bool {
        self.cluster_id.is_some()
    }
}

impl Meta {
    /// Checks that the config history is complete from a revision on, and that the store has reached that revision.
    ///
    /// # Errors
    /// [`Rejection::FutureRevision`] or [`Rejection::RevisionCompacted`].
    pub fn check_complete(&self, from: Revision) -> Result<(), Rejection> {
        if self.revision < from {
            return Err(Rejection::FutureRevision { revision: self.revision });
        }
        if from < self.compacted_revision {
            return Err(Rejection::RevisionCompacted { oldest: self.compacted_revision });
        }
        Ok(())
    }
}
