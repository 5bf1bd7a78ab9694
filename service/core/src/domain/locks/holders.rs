//! The holders of a lock, in grant order.
//!
//! The first holders are stored inline in the lock's row, which every operation on the lock reads
//! and writes anyway. Only further ones have rows of their own. A lock with one holder at a time
//! therefore leaves no deleted rows that later scans would have to skip.

use serde::{Deserialize, Serialize};

use crate::domain::locks::lock::PositionRow;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::tables::overlay::Overlay;
use crate::domain::{Fault, LockRef, Table, Tables, tables::key, tables::record};
use crate::limits::HOLDERS_SHOWN_MAX;
use crate::{ClaimId, FencingToken};

/// Number of inline holders: as many as a response lists, so that a response needs no further
/// reads.
const FIRST_MAX: usize = HOLDERS_SHOWN_MAX;

/// A claim that holds a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) token: FencingToken,
    pub(crate) claim: ClaimId,
}

/// The holders of one lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holders {
    /// The inline holders, in token order. Invariant: all holders, or as many as fit.
    pub(crate) first: Vec<Grant>,
    /// Number of further holders. Invariant: equals the lock's holder rows, whose tokens all exceed
    /// the inline ones.
    pub(crate) others: u64,
}

impl Holders {
    /// Returns the number of holders.
    pub(crate) const fn count(&self) -> u64 {
        self.first.len() as u64 + self.others
    }

    /// Returns whether a holder row with this token would be found: the inline list is full, and
    /// the token is larger than all in it.
    pub(crate) fn reaches(&self, token: FencingToken) -> bool {
        self.first.len() == FIRST_MAX && self.first.last().is_some_and(|last| last.token < token)
    }

    /// Adds the newest grant of the lock.
    pub(crate) fn add<T: Tables>(&mut self, rows: &mut Overlay<'_, T>, lock: &LockRef, grant: Grant) {
        if self.first.len() < FIRST_MAX {
            self.first.push(grant);
        } else {
            let place = PositionRow { claim: grant.claim };
            rows.put(Table::Holder, key::holder(lock, grant.token), &place);
            self.others += 1;
        }
    }

    /// Removes the grant with this token, which must exist. The next holder moves inline.
    pub(crate) fn remove<T: Tables>(
        &mut self,
        rows: &mut Overlay<'_, T>,
        lock: &LockRef,
        token: FencingToken,
    ) -> Result<(), Fault> {
        let Some(at) = self.first.iter().position(|grant| grant.token == token) else {
            rows.delete(Table::Holder, key::holder(lock, token));
            self.others -= 1;
            return Ok(());
        };
        // The next holder is read before the removal, because that scan starts after the last inline token.
        if self.others != 0 {
            let Some(next) = self.following(rows, lock, 1)?.pop() else {
                let what = "its holder count includes missing claims";
                return Err(Fault::damaged(Table::Lock, &key::lock(lock), what));
            };
            rows.delete(Table::Holder, key::holder(lock, next.token));
            self.others -= 1;
            self.first.push(next);
        }
        self.first.remove(at);
        Ok(())
    }

    /// Returns the claim that holds with this token, if any.
    pub(crate) fn with_token(
        &self,
        tables: &impl Tables,
        lock: &LockRef,
        token: FencingToken,
    ) -> Result<Option<ClaimId>, Fault> {
        if let Some(grant) = self.first.iter().find(|grant| grant.token == token) {
            return Ok(Some(grant.claim.clone()));
        }
        if self.others == 0 {
            return Ok(None);
        }
        let place: Option<PositionRow> = record::read(tables, Table::Holder, &key::holder(lock, token))?;
        Ok(place.map(|place| place.claim))
    }

    /// Returns the first `limit` holders.
    pub(crate) fn up_to(
        &self,
        limit: usize,
        tables: &impl Tables,
        lock: &LockRef,
    ) -> Result<Vec<Grant>, Fault> {
        let mut grants: Vec<Grant> = self.first.iter().take(limit).cloned().collect();
        if self.others != 0 {
            grants.extend(self.following(tables, lock, limit - grants.len())?);
        }
        Ok(grants)
    }

    /// Reads up to `limit` holder rows. The start key skips deleted rows before them, and the count
    /// those after them.
    fn following(&self, tables: &impl Tables, lock: &LockRef, limit: usize) -> Result<Vec<Grant>, Fault> {
        let mut range = KeyRange::prefix(key::lock_prefix(lock));
        if let Some(last) = self.first.last() {
            range = range.after(key::holder(lock, last.token));
        }
        let limit = usize::try_from(self.others).unwrap_or(limit).min(limit);
        let rows = record::rows(tables, Table::Holder, &range, limit)?;
        let grant = |(row, value): &(Vec<u8>, Vec<u8>)| {
            let mut reader = KeyReader::new(Table::Holder, row);
            reader.lock()?;
            let token = FencingToken::of_grant(reader.revision()?);
            reader.end()?;
            let PositionRow { claim } = record::open(Table::Holder, row, value)?;
            Ok(Grant { token, claim })
        };
        rows.iter().map(grant).collect()
    }
}
