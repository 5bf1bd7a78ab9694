//! The rules of the cluster levels below [`FLOOR`](crate::domain::FLOOR), with which old log entries are replayed.
//!
//! No cluster runs at those levels, but a store that was killed at one has acknowledged entries that are only in its log.
//! Revisions are a counter, so one different result would shift every later fencing token, and one different row the state hash.
//!
//! Each rule is a predicate that is true at the levels that have it. No other code compares a level with one below the floor.

mod compaction;

use crate::domain::Level;

// The rules that change results.

/// `Compact` deletes versions by their age, count and size, in place of the leader's trims.
pub(crate) fn compacts_versions(level: Level) -> bool {
    level < Level(4)
}

/// The newest revision can be compacted, because no empty one is taken after it.
pub(crate) fn takes_no_empty_revision(level: Level) -> bool {
    level < Level(3)
}

/// A minimum hold is a lock delay, which a forced release cannot lift.
pub(crate) fn holds_by_lock_delay(level: Level) -> bool {
    level < Level(5)
}

/// An ACL with the scheme `x509` is invalid.
pub(crate) fn rejects_x509_acls(level: Level) -> bool {
    level < Level(5)
}

/// A lock set that waits for a maintenance hold blocks the queues of its other locks.
pub(crate) fn suspends_no_sets(level: Level) -> bool {
    level < Level(6)
}

/// A ZooKeeper session may open while another tree is in use.
pub(crate) fn allows_several_trees(level: Level) -> bool {
    level < Level(6)
}

// The rules that change rows.

/// The bytes of a namespace's keys are not counted. A later quota check sees only what has been counted since.
pub(crate) fn counts_no_keys(level: Level) -> bool {
    level < Level(2)
}

/// A version is a whole row of `ConfigVersion`, and not in the version log.
pub(crate) fn writes_whole_versions(level: Level) -> bool {
    level < Level(5)
}

/// Each event has a row of its own, and is in no chunk.
pub(crate) fn writes_single_events(level: Level) -> bool {
    level < Level(5)
}

/// Rollouts have no rows for their progress and history.
pub(crate) fn records_no_rollouts(level: Level) -> bool {
    level < Level(5)
}
