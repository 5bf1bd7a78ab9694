//! The claims of a session, stored so that ended claims leave few deleted rows behind.
//!
//! A few are inline in the session's row, which every claim writes anyway when it starts or ends.
//! The others are hashed into a fixed number of groups, each a single row that is overwritten.
//! Reading a session's claims is therefore as fast after a million claims as after the first.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

use crate::SessionId;
use crate::domain::tables::key::KeyRange;
use crate::domain::tables::overlay::Overlay;
use crate::domain::{ClaimRef, Fault, Table, Tables, tables::key, tables::record};

/// Number of inline claims. Most sessions never own more at once.
const NEAR_MAX: usize = 4;
/// Number of groups for the other claims. At the limit of a session, each has about 64.
const GROUPS: u8 = 64;

/// A row of claims.
type Group = BTreeSet<ClaimRef>;

/// The claims of one session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionClaims {
    /// The inline claims.
    pub(crate) near: Group,
    /// Number of further claims. Invariant: the total of the groups, none of which is empty.
    pub(crate) far: u64,
}

/// Returns the key of the group for a claim that is not inline. The group number is a stored
/// format, like the key.
pub(crate) fn group_of(id: &SessionId, claim: &ClaimRef) -> Vec<u8> {
    let [.., last] = crc32c::crc32c(&key::claim(claim)).to_be_bytes();
    key::session_claims(id, last % GROUPS)
}

impl SessionClaims {
    /// Returns the number of claims.
    pub(crate) fn count(&self) -> u64 {
        self.near.len() as u64 + self.far
    }

    /// Adds a new claim. Here and below, `id` is the session's id.
    pub(crate) fn add<T: Tables>(
        &mut self,
        rows: &mut Overlay<'_, T>,
        id: &SessionId,
        claim: &ClaimRef,
    ) -> Result<(), Fault> {
        if self.near.len() < NEAR_MAX {
            self.near.insert(claim.clone());
            return Ok(());
        }
        let row = group_of(id, claim);
        let mut group: Group = rows.read(Table::SessionClaim, &row)?.unwrap_or_default();
        group.insert(claim.clone());
        rows.put(Table::SessionClaim, row, &group);
        self.far += 1;
        Ok(())
    }

    /// Removes a claim if it is present.
    pub(crate) fn remove<T: Tables>(
        &mut self,
        rows: &mut Overlay<'_, T>,
        id: &SessionId,
        claim: &ClaimRef,
    ) -> Result<(), Fault> {
        if self.near.remove(claim) || self.far == 0 {
            return Ok(());
        }
        let row = group_of(id, claim);
        let mut group: Group = rows.read(Table::SessionClaim, &row)?.unwrap_or_default();
        if group.remove(claim) {
            self.far -= 1;
            if group.is_empty() {
                rows.delete(Table::SessionClaim, row);
            } else {
                rows.put(Table::SessionClaim, row, &group);
            }
        }
        Ok(())
    }

    /// All of them, in order.
    pub(crate) fn all(&self, tables: &impl Tables, id: &SessionId) -> Result<BTreeSet<ClaimRef>, Fault> {
        let mut all = self.near.clone();
        for (_, group) in self.groups(tables, id)? {
            all.extend(group);
        }
        Ok(all)
    }

    /// Removes and returns all claims.
    pub(crate) fn take<T: Tables>(
        &mut self,
        rows: &mut Overlay<'_, T>,
        id: &SessionId,
    ) -> Result<BTreeSet<ClaimRef>, Fault> {
        let groups = self.groups(rows, id)?;
        let mut all = std::mem::take(self).near;
        for (row, group) in groups {
            rows.delete(Table::SessionClaim, row);
            all.extend(group);
        }
        Ok(all)
    }

    fn groups(&self, tables: &impl Tables, id: &SessionId) -> Result<Vec<(Vec<u8>, Group)>, Fault> {
        if self.far == 0 {
            return Ok(Vec::new());
        }
        let range = KeyRange::prefix(key::session_prefix(id));
        let rows = record::rows(tables, Table::SessionClaim, &range, GROUPS.into())?;
        let open = |(row, value): (Vec<u8>, Vec<u8>)| {
            let group = record::open(Table::SessionClaim, &row, &value)?;
            Ok((row, group))
        };
        rows.into_iter().map(open).collect()
    }
}
