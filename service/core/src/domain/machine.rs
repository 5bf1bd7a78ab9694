//! The state machine: the decoded beginning of the state, and batches of entries over the tables.

use crate::LogTime;
use crate::domain::batch::Batch;
use crate::domain::fronts::Fronts;
use crate::domain::overlay::Overlay;
use crate::domain::{Fault, LEVEL, Level, Meta, Table, Tables, key, record};

/// Applies entries. Owns nothing but the decoded [`Meta`] row and bounds derived from the tables; all state is in the
/// tables, so a machine is loaded again whenever they are exchanged.
#[derive(Debug)]
pub struct Machine {
    pub(crate) meta: Meta,
    pub(crate) oldest: Oldest,
    pub(crate) fronts: Fronts,
    pub(crate) bugs: SeededBugs,
    /// The highest level that this machine applies.
    pub(crate) supported: Level,
}

/// Times before which an index has no row, so that most entries need not look. They are derived from the tables and
/// only ever too early, so whether and when they were refreshed changes no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Oldest {
    pub(crate) tombstone: LogTime,
    pub(crate) idle_lock: LogTime,
    pub(crate) replay: LogTime,
    pub(crate) lock_delay: LogTime,
    pub(crate) event: LogTime,
}

impl Oldest {
    /// What is true of an index without rows.
    pub(crate) const NEVER: LogTime = LogTime::from_ms(u64::MAX);

    const UNKNOWN: Self = Self {
        tombstone: LogTime::ZERO,
        idle_lock: LogTime::ZERO,
        replay: LogTime::ZERO,
        lock_delay: LogTime::ZERO,
        event: LogTime::ZERO,
    };
}

/// Defects that a test plants to prove that the checkers find them. They have no effect in a release build.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SeededBugs {
    /// Queued claims survive their session and may be granted; an ended session may acquire.
    pub session_check_dropped: bool,
    /// An `Expire` entry is never void and does not look at `create_revision`.
    pub expiry_without_leader_check: bool,
    /// The claim that arrived last is granted first: the queue is served in another order than the log's.
    pub fifo_by_arrival: bool,
    /// Releasing any claim id of a lock ends the claim that holds it.
    pub release_by_lock_name: bool,
    /// Idempotency records are ignored: the command runs again.
    pub replay_reevaluated: bool,
    /// A version goes although its number keeps it.
    pub window_one_short: bool,
    /// Compaction notes the version that it dropped, not what superseded it: reads in between find nothing and say so.
    pub compacted_too_low: bool,
    /// Each write of a transaction takes a revision of its own.
    pub txn_revision_each: bool,
    /// A claim that fits beside the holders passes those that wait.
    pub queue_passed: bool,
    /// A claim is thought to wait for holders only, not for those ahead of it in the queue.
    pub deadlock_by_holders: bool,
    /// A part of a lock set is granted when it fits, whatever becomes of the others.
    pub set_piecemeal: bool,
}

impl Machine {
    /// The machine of these tables. Empty tables are a store without identity, at revision 0.
    ///
    /// # Errors
    /// [`Fault`] when the tables cannot be read, or their level is above [`LEVEL`].
    pub fn load(tables: &impl Tables) -> Result<Self, Fault> {
        Self::load_up_to(tables, LEVEL)
    }

    /// [`Machine::load`] for a node that supports the levels up to `supported`.
    ///
    /// # Errors
    /// As [`Machine::load`].
    pub fn load_up_to(tables: &impl Tables, supported: Level) -> Result<Self, Fault> {
        let row = tables.get(Table::Meta, key::META)?;
        if let Some([format, ..]) = row.as_deref() {
            Level(u32::from(*format)).check(supported)?;
        }
        Ok(Self {
            meta: row.map(|row| record::open(Table::Meta, key::META, &row)).transpose()?.unwrap_or_default(),
            supported,
            oldest: Oldest::UNKNOWN,
            fronts: Fronts::default(),
            bugs: SeededBugs::default(),
        })
    }

    /// Where the store stands after the last finished batch.
    #[must_use]
    pub const fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Begins a batch over `base`, which must hold exactly what the finished batches wrote. The machine moves when the
    /// batch is finished; a batch that is dropped never was.
    pub fn batch<'a, T: Tables>(&'a mut self, base: &'a T) -> Batch<'a, T> {
        let (meta, oldest) = (self.meta.clone(), self.oldest);
        let rows = Overlay::new(base, self.fronts.clone());
        Batch { machine: self, rows, meta, oldest }
    }

    /// Plants defects.
    pub fn seed_bugs(&mut self, bugs: SeededBugs) {
        self.bugs = bugs;
    }
}
