//! Who holds a lock, in the order of the grants.
//!
//! The first holders stand in the lock's own row, which everything that concerns the lock reads and writes anyway. Only those
//! that do not fit there have rows of their own. So a lock that one claim after another holds has no such rows, and leaves
//! none behind that were deleted and that later reads would pass.

use serde::{Deserialize, Serialize};

use crate::domain::key::{KeyRange, KeyReader};
use crate::domain::lock::Place;
use crate::domain::overlay::Overlay;
use crate::domain::{Fault, LockRef, Table, Tables, key, record};
use crate::limits::HOLDERS_SHOWN_MAX;
use crate::{ClaimId, FencingToken};

/// Holders in the lock's own row: all that an answer names, so that none has to look for others.
const FIRST_MAX: usize = HOLDERS_SHOWN_MAX;

/// A claim that holds a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// Its token.
    pub(crate) token: FencingToken,
    /// The claim.
    pub(crate) claim: ClaimId,
}

/// The holders of one lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holders {
    /// The first, in the order of their tokens. Invariant: all that there are, or as many as fit.
    pub(crate) first: Vec<Grant>,
    /// How many follow them. Invariant: as many rows as the lock has, each with a larger token than the first ones.
    pub(crate) others: u64,
}

impl Holders {
    /// How many there are.
    pub(crate) const fn count(&self) -> u64 {
        self.first.len() as u64 + self.others
    }

    /// Whether a row with this token is one that is looked for: behind the first holders, which take all the room.
    pub(crate) fn reaches(&self, token: FencingToken) -> bool {
        self.first.len() == FIRST_MAX && self.first.last().is_some_and(|last| last.token < token)
    }

    /// Adds the newest grant of the lock.
    pub(crate) fn add<T: Tables>(&mut self, rows: &mut Overlay<'_, T>, lock: &LockRef, grant: Grant) {
        if self.first.len() < FIRST_MAX {
            self.first.push(grant);
        } else {
            let place = Place { claim: grant.claim };
            rows.put(Table::Holder, key::holder(lock, grant.token), &place);
            self.others += 1;
        }
    }

    /// Takes out the grant with this token, which is among them. The next one moves up into the lock's row.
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

    /// The claim that holds with this token, if one does.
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
        let place: Option<Place> = record::read(tables, Table::Holder, &key::holder(lock, token))?;
        Ok(place.map(|place| place.claim))
    }

    /// The first `limit` of them.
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

    /// Up to `limit` of those with rows of their own. Rows that were deleted lie before them, and the count keeps the scan
    /// from passing those behind them.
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
            let Place { claim } = record::open(Table::Holder, row, value)?;
            Ok(Grant { token, claim })
        };
        rows.iter().map(grant).collect()
    }
}
