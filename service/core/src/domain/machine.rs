//! The state machine: caches the decoded metadata row and applies batches of entries to the tables.

use std::sync::Arc;

use crate::LogTime;
use crate::access::Policy;
use crate::domain::apply_batch::Batch;
use crate::domain::low_water_marks::LowWaterMarks;
use crate::domain::shortcuts::Shortcuts;
use crate::domain::tables::overlay::Overlay;
use crate::domain::{
    Fault, LEVEL, Level, Meta, OperatingState, Succession, Table, Tables, View, tables::key, tables::record,
};

/// Applies entries. It holds only the decoded [`Meta`] row, the policy, the operating state, the succession, and bounds and caches derived from the
/// tables. All state is in the tables, so a machine is reloaded whenever they are replaced.
#[derive(Debug, Clone)]
pub struct Machine {
    pub(crate) meta: Meta,
    pub(crate) policy: Arc<Policy>,
    pub(crate) operating: OperatingState,
    pub(crate) succession: Arc<Succession>,
    pub(crate) oldest: OldestTimes,
    pub(crate) low_water_marks: LowWaterMarks,
    pub(crate) shortcuts: Shortcuts,
    pub(crate) bugs: SeededBugs,
    pub(crate) checks_stale_meta: bool,
    /// The highest level that this machine applies.
    pub(crate) supported: Level,
}

/// For each index, a time before which it has no row, so that most entries need not read it. The
/// times are derived from the tables and can only be too early, so they never affect a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OldestTimes {
    pub(crate) tombstone: LogTime,
    pub(crate) idle_lock: LogTime,
    pub(crate) replay: LogTime,
    pub(crate) lock_delay: LogTime,
    pub(crate) event: LogTime,
}

impl OldestTimes {
    /// The bound of an empty index.
    pub(crate) const NEVER: LogTime = LogTime::from_ms(u64::MAX);

    const UNKNOWN: Self = Self {
        tombstone: LogTime::ZERO,
        idle_lock: LogTime::ZERO,
        replay: LogTime::ZERO,
        lock_delay: LogTime::ZERO,
        event: LogTime::ZERO,
    };
}

/// Bugs that a test enables to prove that the checkers find them. They have no effect in a release
/// build.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SeededBugs {
    /// Queued claims survive their session and may be granted; an ended session may acquire.
    pub session_check_dropped: bool,
    /// An `Expire` entry is never void and ignores `create_revision`.
    pub expiry_without_leader_check: bool,
    /// The claim that arrived last is granted first: the queue is served in another order than the log's.
    pub fifo_by_arrival: bool,
    /// Releasing any claim id of a lock ends the claim that holds it.
    pub release_by_lock_name: bool,
    /// Idempotency records are ignored: the command runs again.
    pub replay_reevaluated: bool,
    /// A version is compacted although the per-key count retains it.
    pub window_one_short: bool,
    /// Compaction records the revision of the deleted version instead of the one that superseded
    /// it, so reads in between report an absent key.
    pub compacted_too_low: bool,
    /// Each write of a transaction takes a revision of its own.
    pub txn_revision_each: bool,
    /// A claim that is compatible with the holders overtakes the waiters.
    pub queue_passed: bool,
    /// Deadlock detection considers only holders, not the claims ahead in the queue.
    pub deadlock_by_holders: bool,
    /// A part of a lock set is granted when it fits, regardless of the other parts.
    pub set_piecemeal: bool,
    /// Apply does not authorize the requester of a command.
    pub no_check_in_apply: bool,
    /// Apply takes every requester for the owner of every session.
    pub no_owner_check: bool,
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
    pub fn load_up_to(tables: &impl Tables, supported: Level) -> Result<Self, Fault> {
        let row = tables.get(Table::Meta, key::META)?;
        if let Some([format, ..]) = row.as_deref() {
            Level(u32::from(*format)).check(supported)?;
        }
        Ok(Self {
            meta: row.map(|row| record::open(Table::Meta, key::META, &row)).transpose()?.unwrap_or_default(),
            policy: Arc::new(View::new(tables).policy()?),
            operating: View::new(tables).operating_state()?,
            succession: Arc::new(View::new(tables).succession()?),
            supported,
            oldest: OldestTimes::UNKNOWN,
            low_water_marks: LowWaterMarks::default(),
            shortcuts: Shortcuts::default(),
            bugs: SeededBugs::default(),
            checks_stale_meta: false,
        })
    }

    /// Returns the metadata as of the last finished batch.
    #[must_use]
    pub const fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Returns whether tombstones, idle locks or idempotency records may be due for deletion. Each entry deletes some of them.
    #[must_use]
    pub fn has_expired_ids(&self) -> bool {
        let Self { meta, oldest, .. } = self;
        meta.is_droppable(oldest.tombstone, meta.counters.tombstones)
            || meta.is_droppable(oldest.idle_lock, meta.counters.idle_locks)
            || meta.is_replay_droppable(oldest.replay)
    }

    /// Returns the policy as of the last finished batch.
    #[must_use]
    pub const fn policy(&self) -> &Arc<Policy> {
        &self.policy
    }

    /// Returns the operating state as of the last finished batch.
    #[must_use]
    pub const fn operating_state(&self) -> OperatingState {
        self.operating
    }

    /// Returns the cluster's predecessors and successor as of the last finished batch.
    #[must_use]
    pub const fn succession(&self) -> &Arc<Succession> {
        &self.succession
    }

    /// Begins a batch over `base`, which must hold exactly the writes of the finished batches. The
    /// machine advances only when the batch is finished; a dropped batch has no effect.
    pub fn batch<'a, T: Tables>(&'a mut self, base: &'a T) -> Batch<'a, T> {
        let meta = self.meta.clone();
        let policy = Arc::clone(&self.policy);
        let oldest = self.oldest;
        let operating = self.operating;
        let rows = Overlay::new(base, self.low_water_marks.clone());
        Batch {
            shortcuts: std::mem::take(&mut self.shortcuts),
            succession: Arc::clone(&self.succession),
            machine: self,
            rows,
            meta,
            policy,
            operating,
            oldest,
        }
    }

    /// Enables seeded bugs.
    pub fn seed_bugs(&mut self, bugs: SeededBugs) {
        self.bugs = bugs;
    }

    /// Enables a further seeded bug: the schema and quota checks of a write see the metadata from the start of the batch.
    #[doc(hidden)]
    pub fn seed_stale_meta(&mut self) {
        self.checks_stale_meta = true;
    }
}
