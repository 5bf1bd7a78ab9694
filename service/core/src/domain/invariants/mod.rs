//! Executable invariants that hold for every state between two entries. Tests check them after each
//! entry, and a full scan of a node's tables can check them too.

mod access;
mod config;
mod locks;
mod releases;
mod sessions;
mod state;
mod totals;
mod trees;
mod versions;

use std::fmt;

use strum::VariantArray;

use crate::domain::Tables;
use state::DecodedState;

/// An invariant of the state. Its number is stable, because reports refer to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, VariantArray)]
#[repr(u8)]
pub enum Invariant {
    /// Every row and its key can be decoded.
    RowsReadable = 1,
    /// The holders of a lock do not exceed its capacity: one exclusive holder, shared holders, or
    /// its permits.
    WithinUnits = 2,
    /// Only a live session holds or queues.
    OwnerLive = 3,
    /// No token is larger than the store's revision.
    TokenWithinRevision = 4,
    /// A claim that holds is among the holders of its lock, a claim that waits has its queue row.
    ClaimHasPlace = 5,
    /// A holder or queue row refers to a live claim with exactly that token or revision, so a claim
    /// appears only once.
    PlaceHasClaim = 6,
    /// A live claim is among those of its session.
    ClaimIsOwned = 7,
    /// The claims of a session are live and its own.
    OwnedIsClaim = 8,
    /// A session's count of owned items is correct and within the limit.
    OwnedCounted = 9,
    /// An implicit session and the claim that created it refer to each other.
    OwnSession = 10,
    /// Every row is within the range that its readers scan: a lock's queue, its holders that are
    /// not inline, a session's claims that are not inline, and its claim tombstones.
    InReach = 11,
    /// A session id is live or has a tombstone, never both.
    SessionOnce = 12,
    /// No waiter could be granted: the head of a queue does not fit, or is part of a set that is
    /// blocked at another lock.
    NoneWaitsForFree = 13,
    /// A lock has a lock delay exactly while it is in the index of running delays.
    DelayIndexed = 14,
    /// A lock's last token is at least each of its holders' tokens.
    LastToken = 15,
    /// No two grants share a token, those of ended claims included.
    TokenUnique = 16,
    /// A lock's counts of holders, units and waiters are correct.
    LockCounted = 17,
    /// A lock is marked idle exactly while it has no holders, waiters or lock delay.
    IdleMarked = 18,
    /// A key's head is its newest version, and a key whose newest version is a delete has none.
    HeadIsNewest = 19,
    /// The versions of a key count from 1 since its creation. Only compacted ones are missing, at
    /// the start.
    VersionChain = 20,
    /// The counters of the store equal what the tables hold.
    StoreCounted = 21,
    /// The counters of a namespace equal what it holds.
    NamespaceCounted = 22,
    /// The age index has exactly the tombstones that no live session retains, and the locks that
    /// are or were idle.
    AgeIndexed = 23,
    /// The index of a session's tombstones has exactly those that it retains.
    SessionTombstonesIndexed = 24,
    /// Idempotency records and their age index refer to each other.
    ReplayIndexed = 25,
    /// A reserved id belongs only to the implicit session that was created at that revision, or to a lease, which has
    /// neither claims nor a tombstone.
    ReservedId = 26,
    /// No row has a revision above the store's.
    RevisionWithinStore = 27,
    /// No row has a time after the clock.
    TimeWithinClock = 28,
    /// Keys, claims and lock delays belong to an existing namespace. Only history outlives a
    /// namespace.
    NamespaceExists = 29,
    /// The bounds of the settings hold.
    WithinSettings = 30,
    /// A bootstrapped store has the default namespace, and any other store is empty.
    Founded = 31,
    /// Exactly the retained superseded versions are indexed, at the revisions that superseded them.
    SupersededIndexed = 32,
    /// Exactly the versions retained only by age are prunable: the last one before each delete, and
    /// those before the window of an existing key.
    PrunableIndexed = 33,
    /// Every kept version above the compacted revision is a change that can be watched, and every such change has a version.
    ChangesIndexed = 34,
    /// A key that a session owns is in the index of that session, which lives, and the other way round.
    KeyIsOwned = 35,
    /// No lock or session event is older than the compacted revision of the event log.
    EventsKept = 36,
    /// All claims of a lock match its kind.
    KindKept = 37,
    /// A lock set has a part with the same status for each of its locks, and every part has its
    /// set.
    SetWhole = 38,
    /// Only an election with a leader has a value, and that leader published it.
    ValueOfLeader = 39,
    /// Policy rows are valid, under their own keys, and no newer than the policy's revision.
    PolicyValid = 40,
    /// Only a live or ended session has an owner, and exactly the live ones are indexed by owner.
    OwnerIndexed = 41,
    /// The counters of accounts and the bytes of namespaces equal what the tables hold.
    UsageCounted = 42,
    /// An idempotency record of an account is in both of its indexes.
    ReplayCharged = 43,
    /// A note counts the retained versions of its revision, and there is at least one.
    NoteCounted = 44,
    /// A namespace lists exactly its schemas, with their revisions, and it exists.
    SchemaIndexed = 45,
    /// The rows of releases agree with each other, and a release that is in use exists.
    ReleaseIndexed = 46,
    /// Every znode has its parent and its key, and the counters and indexes of its tree match.
    TreeWhole = 47,
    /// Each version is either a whole row that awaits conversion, or in the version log and in one list of its key.
    VersionListed = 48,
}

impl Invariant {
    /// All of them, in the order of their numbers.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("same length");

    /// Its number.
    #[must_use]
    pub const fn number(self) -> u8 {
        self as u8
    }
}

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub invariant: Invariant,
    /// A human-readable description of the violation.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invariant {} ({:?}): {}", self.invariant.number(), self.invariant, self.detail)
    }
}

/// Returns all violations in a state. Reads all tables, so it is meant for tests and slow scans.
#[must_use]
pub fn check(tables: &impl Tables) -> Vec<Violation> {
    let mut violations = Violations::default();
    let state = DecodedState::read(tables, &mut violations);
    locks::check(&state, &mut violations);
    sessions::check(&state, &mut violations);
    releases::check(&state, &mut violations);
    config::check(&state, &mut violations);
    versions::check(&state, &mut violations);
    access::check(&state, &mut violations);
    trees::check(&state, &mut violations);
    totals::check(&state, &mut violations);
    violations.0
}

/// The violations found so far.
#[derive(Debug, Default)]
struct Violations(Vec<Violation>);

impl Violations {
    /// Records a violation unless `holds`.
    fn expect(&mut self, holds: bool, invariant: Invariant, detail: impl FnOnce() -> String) {
        if !holds {
            self.0.push(Violation { invariant, detail: detail() });
        }
    }
}
