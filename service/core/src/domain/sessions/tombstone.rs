//! Tombstones of ended claims and sessions, which ensure that an id is used only once, and their
//! expiry.
//!
//! An explicit session retains the newest `session_tombstones_max` tombstones of its claims for as
//! long as it lives. Every other tombstone is in the age index. When an explicit session ends, one
//! row of that index stands for all its claim tombstones. That row sorts before the session's own
//! tombstone, so the claims are forgotten before the session is, and until then either tombstone
//! rejects them.

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::locks::claim::{Claim, KnownClaim};
use crate::domain::low_water_marks::Index;
use crate::domain::machine::OldestTimes;
use crate::domain::sessions::session::Session;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{
    ClaimRef, EndReason, Fault, LockRef, Meta, Rejection, Table, Tables, tables::key, tables::record,
};
use crate::limits::DROPPED_PER_ENTRY_MAX;
use crate::{FencingToken, LogTime, Revision, SessionId};

/// The tombstones that a session at its limit reads with one scan.
const READ_AHEAD: usize = 128;

/// The tombstone of an ended session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionTombstone {
    pub(crate) reason: EndReason,
    /// The revision that ended it.
    pub(crate) revision: Revision,
    /// When it ended.
    pub(crate) time: LogTime,
    /// The low-water mark of its claim tombstones. Invariant: none is older.
    pub(crate) claims_from: Revision,
}

/// The tombstone of an ended claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimTombstone {
    pub(crate) reason: EndReason,
    /// The token it had, if it was ever held.
    pub(crate) token: Option<FencingToken>,
    /// Its session; none when it was never seen.
    pub(crate) session: Option<SessionId>,
    /// The revision that ended it.
    pub(crate) revision: Revision,
    /// When it ended.
    pub(crate) time: LogTime,
    /// The index that has it.
    pub(crate) kept_by: KeptBy,
}

/// The index that has a claim's tombstone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum KeptBy {
    /// The age index.
    Age,
    /// The index by session.
    Session,
}

/// A row of the age index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Age {
    /// When it ended or fell idle.
    pub(crate) time: LogTime,
    /// The revision at that time, used only for ordering.
    pub(crate) revision: Revision,
    /// The indexed item.
    pub(crate) aged: AgedItem,
}

/// An item that is deleted once it is old enough.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AgedItem {
    /// The tombstones of all claims of an explicit session that ended.
    SessionClaims(SessionId),
    /// A claim's tombstone.
    Claim(ClaimRef),
    /// A session's tombstone.
    Session(SessionId),
    /// An idle lock.
    Lock(LockRef),
}

/// The part of the index by age that holds tombstones.
pub(crate) const CLASS_TOMBSTONES: u8 = 1;
/// The part that holds idle locks.
pub(crate) const CLASS_IDLE_LOCKS: u8 = 2;

/// The stored byte for each kind of [`AgedItem`]. The claims of a session must sort before the session itself.
const KIND_SESSION_CLAIMS: u8 = 1;
const KIND_CLAIM: u8 = 2;
const KIND_SESSION: u8 = 3;
const KIND_LOCK: u8 = 4;

impl Age {
    pub(crate) fn key(&self) -> Vec<u8> {
        let (class, kind, rest) = match &self.aged {
            AgedItem::SessionClaims(id) => (CLASS_TOMBSTONES, KIND_SESSION_CLAIMS, key::session(id)),
            AgedItem::Claim(claim) => (CLASS_TOMBSTONES, KIND_CLAIM, key::claim(claim)),
            AgedItem::Session(id) => (CLASS_TOMBSTONES, KIND_SESSION, key::session(id)),
            AgedItem::Lock(lock) => (CLASS_IDLE_LOCKS, KIND_LOCK, key::lock(lock)),
        };
        let mut bytes = vec![class];
        bytes.extend_from_slice(&self.time.as_ms().to_be_bytes());
        bytes.extend_from_slice(&self.revision.as_u64().to_be_bytes());
        bytes.push(kind);
        bytes.extend_from_slice(&rest);
        bytes
    }

    pub(crate) fn of_key(key: &[u8]) -> Result<Self, Fault> {
        let mut reader = KeyReader::new(Table::Age, key);
        let class = reader.byte()?;
        let time = reader.time()?;
        let revision = reader.revision()?;
        let aged = match (class, reader.byte()?) {
            (CLASS_TOMBSTONES, KIND_SESSION_CLAIMS) => AgedItem::SessionClaims(reader.last_session()?),
            (CLASS_TOMBSTONES, KIND_CLAIM) => AgedItem::Claim(reader.last_claim()?),
            (CLASS_TOMBSTONES, KIND_SESSION) => AgedItem::Session(reader.last_session()?),
            (CLASS_IDLE_LOCKS, KIND_LOCK) => AgedItem::Lock(reader.last_lock()?),
            (_, _) => return Err(reader.damaged()),
        };
        Ok(Self { time, revision, aged })
    }
}

impl ClaimTombstone {
    /// Returns the rejection for a request that reuses the claim's id.
    pub(crate) const fn refusal(&self) -> Rejection {
        Rejection::ClaimEnded { reason: self.reason, token: self.token }
    }
}

impl Meta {
    /// Returns whether the oldest of `count` tombstones or idle locks, which is from `time`, is due for deletion.
    pub(crate) fn is_droppable(&self, time: LogTime, count: u64) -> bool {
        let settings = &self.settings;
        let age_ms = self.time.ms_since(time);
        let wanted = settings.tombstone_ms <= age_ms || settings.tombstones_max < count;
        // The minimum age holds even above the limit, or a delayed request could bring an ended claim back.
        count > 0 && wanted && settings.tombstone_ms_min <= age_ms
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn session_tombstone(&self, id: &SessionId) -> Result<Option<SessionTombstone>, Fault> {
        self.rows.read(Table::SessionTombstone, &key::session(id))
    }

    /// Returns a rejection if no new id can be accepted, because there would be no capacity for its
    /// tombstone.
    pub(crate) fn check_ids(&mut self) -> Result<Option<Rejection>, Fault> {
        let max = self.meta.settings.tombstones_max;
        if self.meta.counters.tombstones < max {
            return Ok(None);
        }
        // At the limit, a new id is accepted only if the oldest tombstone is old enough to be dropped for it.
        let full = match self.oldest_aged(Index::Tombstones)? {
            Some(oldest) => self.meta.time.ms_since(oldest.time) < self.meta.settings.tombstone_ms_min,
            None => false,
        };
        Ok(full.then_some(Rejection::TooManyTombstones { max }))
    }

    /// Writes the tombstone of a session. None of its claim tombstones is older than `claims_from`.
    pub(crate) fn tombstone_session(
        &mut self,
        id: &SessionId,
        reason: EndReason,
        revision: Revision,
        claims_from: Revision,
    ) {
        let tombstone = SessionTombstone { reason, revision, time: self.meta.time, claims_from };
        self.rows.put(Table::SessionTombstone, key::session(id), &tombstone);
        self.meta.counters.tombstones += 1;
        self.age(revision, AgedItem::Session(id.clone()));
    }

    /// Writes the tombstone of a claim and adds it to the age index.
    pub(crate) fn tombstone_claim(
        &mut self,
        claim: &ClaimRef,
        session: Option<&SessionId>,
        (reason, token): (EndReason, Option<FencingToken>),
        revision: Revision,
    ) {
        self.put_claim_tombstone(claim, session, (reason, token), revision, KeptBy::Age);
        self.meta.counters.tombstones += 1;
        self.age(revision, AgedItem::Claim(claim.clone()));
    }

    /// Writes the tombstone of a claim, retained for as long as its session lives.
    pub(crate) fn tombstone_claim_of_session(
        &mut self,
        claim: &ClaimRef,
        (id, session): (&SessionId, &mut Session),
        (reason, token): (EndReason, Option<FencingToken>),
        revision: Revision,
    ) -> Result<(), Fault> {
        self.put_claim_tombstone(claim, Some(id), (reason, token), revision, KeptBy::Session);
        self.rows.put(Table::SessionClaimTombstone, key::session_claim_tombstone(id, revision, claim), &());
        session.tombstones += 1;
        while self.meta.settings.session_tombstones_max < session.tombstones {
            let Some(oldest) = self.take_oldest_tombstone(id, session.tombstones_from, revision)? else {
                let key = key::session(id);
                return Err(Fault::damaged(
                    Table::Session,
                    &key,
                    "its tombstone count includes missing tombstones",
                ));
            };
            session.tombstones_from = self.forget_claim(oldest)?;
            session.tombstones -= 1;
        }
        Ok(())
    }

    fn put_claim_tombstone(
        &mut self,
        claim: &ClaimRef,
        session: Option<&SessionId>,
        (reason, token): (EndReason, Option<FencingToken>),
        revision: Revision,
        kept_by: KeptBy,
    ) {
        let time = self.meta.time;
        let tombstone = ClaimTombstone { reason, token, session: session.cloned(), revision, time, kept_by };
        let row: KnownClaim<&Claim, &ClaimTombstone> = KnownClaim::Ended(&tombstone);
        self.rows.put(Table::Claim, key::claim(claim), &row);
    }

    /// Adds the claim tombstones of an ended explicit session to the age index.
    pub(crate) fn age_claims_of(&mut self, id: &SessionId, session: &Session, revision: Revision) {
        self.shortcuts.forget_session(id);
        if session.tombstones != 0 {
            self.meta.counters.tombstones += session.tombstones;
            self.age(revision, AgedItem::SessionClaims(id.clone()));
        }
    }

    /// Adds an item that ends or becomes idle in this entry to the age index.
    pub(crate) fn age(&mut self, revision: Revision, aged: AgedItem) {
        let time = self.meta.time;
        let oldest = match &aged {
            AgedItem::SessionClaims(_) | AgedItem::Claim(_) | AgedItem::Session(_) => {
                &mut self.oldest.tombstone
            }
            AgedItem::Lock(_) => &mut self.oldest.idle_lock,
        };
        *oldest = (*oldest).min(time);
        self.rows.put(Table::Age, Age { time, revision, aged }.key(), &());
    }

    fn oldest_aged(&mut self, index: Index) -> Result<Option<Age>, Fault> {
        let row = self.rows.first(index)?;
        row.map(|(key, value)| {
            record::open::<()>(Table::Age, &key, &value)?;
            Age::of_key(&key)
        })
        .transpose()
    }

    /// Deletes a bounded number of each kind of item that exceeds its retention.
    pub(crate) fn drop_old(&mut self) -> Result<(), Fault> {
        self.drop_replays()?;
        self.drop_tombstones()?;
        self.drop_idle_locks()?;
        self.drop_events()
    }

    fn drop_tombstones(&mut self) -> Result<(), Fault> {
        let mut left = DROPPED_PER_ENTRY_MAX;
        while left > 0 && self.meta.is_droppable(self.oldest.tombstone, self.meta.counters.tombstones) {
            let Some(oldest) = self.oldest_aged(Index::Tombstones)? else {
                self.oldest.tombstone = OldestTimes::NEVER;
                break;
            };
            self.oldest.tombstone = oldest.time;
            if self.meta.is_droppable(oldest.time, self.meta.counters.tombstones) {
                left -= self.drop_tombstone(&oldest, left)?;
            }
        }
        Ok(())
    }

    /// Drops one tombstone, or up to `limit` of a session's claims. Returns how many rows that took, at least one.
    fn drop_tombstone(&mut self, age: &Age, limit: usize) -> Result<usize, Fault> {
        let dropped = match &age.aged {
            AgedItem::SessionClaims(id) => {
                let key = key::session(id);
                let missing = || {
                    Fault::damaged(
                        Table::SessionTombstone,
                        &key,
                        "the session tombstone is missing but its claim tombstones remain",
                    )
                };
                let mut session = self.session_tombstone(id)?.ok_or_else(missing)?;
                let dropped = self.forget_claims_of(id, &mut session.claims_from, limit)?;
                self.meta.counters.tombstones -= dropped as u64;
                if dropped == limit {
                    // More may be left. The index row stays and the next entry continues, at worst
                    // finding none.
                    self.rows.put(Table::SessionTombstone, key, &session);
                    return Ok(dropped);
                }
                dropped
            }
            AgedItem::Claim(claim) => {
                self.rows.delete(Table::Claim, key::claim(claim));
                self.meta.counters.tombstones -= 1;
                1
            }
            AgedItem::Session(id) => {
                self.rows.delete(Table::SessionTombstone, key::session(id));
                self.forget_owner(id)?;
                self.meta.counters.tombstones -= 1;
                1
            }
            AgedItem::Lock(lock) => {
                let key = key::lock(lock);
                return Err(Fault::damaged(Table::Lock, &key, "the lock is indexed as a tombstone"));
            }
        };
        self.rows.delete(Table::Age, age.key());
        Ok(dropped.max(1))
    }

    /// Deletes the oldest claim tombstones of a session, and advances the low-water mark `from`.
    fn forget_claims_of(
        &mut self,
        id: &SessionId,
        from: &mut Revision,
        limit: usize,
    ) -> Result<usize, Fault> {
        let rows = oldest_tombstones(self.rows, id, *from, limit)?;
        let count = rows.len();
        for row in rows {
            *from = self.forget_claim(row)?;
        }
        Ok(count)
    }

    /// Returns the index row of the oldest claim tombstone of a live session, which the caller must delete.
    fn take_oldest_tombstone(
        &mut self,
        id: &SessionId,
        from: Revision,
        now: Revision,
    ) -> Result<Option<Vec<u8>>, Fault> {
        let ahead = self.shortcuts.tombstones_of(id);
        if let Some(oldest) = ahead.pop() {
            debug_assert_eq!(oldest_tombstones(self.rows, id, from, 1)?.first(), Some(&oldest));
            return Ok(Some(oldest));
        }
        let mut rows = oldest_tombstones(self.rows, id, from, READ_AHEAD)?.into_iter();
        // This revision may still add rows between its own.
        let oldest = rows.next();
        let open = key::session_tombstones(id, now);
        ahead.extend(rows.rev().filter(|row| *row < open));
        Ok(oldest)
    }

    /// Deletes the claim tombstone of an index row, and returns its revision.
    fn forget_claim(&mut self, row: Vec<u8>) -> Result<Revision, Fault> {
        let mut reader = KeyReader::new(Table::SessionClaimTombstone, &row);
        reader.session()?;
        let revision = reader.revision()?;
        self.rows.delete(Table::Claim, key::claim(&reader.last_claim()?));
        self.rows.delete(Table::SessionClaimTombstone, row);
        Ok(revision)
    }

    /// Deletes old idle locks. Re-indexing a lock that was used meanwhile counts against the limit
    /// too, because it costs as much.
    fn drop_idle_locks(&mut self) -> Result<(), Fault> {
        for _ in 0..DROPPED_PER_ENTRY_MAX {
            if !self.meta.is_droppable(self.oldest.idle_lock, self.meta.counters.idle_locks) {
                break;
            }
            let Some(oldest) = self.oldest_aged(Index::IdleLocks)? else {
                self.oldest.idle_lock = OldestTimes::NEVER;
                break;
            };
            self.oldest.idle_lock = oldest.time;
            if self.meta.is_droppable(oldest.time, self.meta.counters.idle_locks) {
                self.drop_idle_lock(&oldest)?;
            }
        }
        Ok(())
    }
}

/// Returns the first index rows of a session's claim tombstones, none of which is older than `from`.
fn oldest_tombstones(
    tables: &impl Tables,
    id: &SessionId,
    from: Revision,
    limit: usize,
) -> Result<Vec<Vec<u8>>, Fault> {
    let range = KeyRange::prefix(key::session_prefix(id)).starting_at(key::session_tombstones(id, from));
    let rows = record::rows(tables, Table::SessionClaimTombstone, &range, limit)?;
    rows.into_iter()
        .map(|(row, value)| record::open(Table::SessionClaimTombstone, &row, &value).map(|()| row))
        .collect()
}
