//! Election values: the leader publishes one, and it lasts until that leadership ends.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::{
    Change, ClaimRef, Fault, LockRef, Outcome, Proclaim, Rejection, Success, Table, Tables, tables::key,
};
use crate::{FencingToken, Revision};

/// The value of an election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ElectionValue {
    /// The token of the leader that published it. Invariant: that token is held.
    pub(crate) token: FencingToken,
    pub(crate) value: Bytes,
    /// Their media type.
    pub(crate) content_type: String,
    /// The revision that published it.
    pub(crate) revision: Revision,
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Publishes a value, if the token is that of the leader.
    pub(crate) fn proclaim(&mut self, proclaim: &Proclaim) -> Result<Outcome, Fault> {
        let Proclaim { election, token, value, content_type } = proclaim;
        if self.namespace(&election.namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        let Some(claim) = self.claim_with_token(election, *token)? else {
            let held = self.tokens_of(election)?.first().copied();
            return Ok(Err(Rejection::StaleToken { held }));
        };
        let claim_ref = ClaimRef { lock: election.clone(), claim };
        let Some(claim) = self.claim(&claim_ref)? else {
            let key = key::claim(&claim_ref);
            return Err(Fault::damaged(
                Table::Claim,
                &key,
                "the claim is missing but is listed as the election leader",
            ));
        };

        let revision = self.take_revision();
        let value = value.clone();
        let content_type = content_type.clone();
        let row = ElectionValue { token: *token, value, content_type, revision };
        self.rows.put(Table::ElectionValue, key::lock(election), &row);
        let ElectionValue { token, value, content_type, .. } = row;
        let session = claim.session;
        self.emit(revision, Change::Proclaimed { claim: claim_ref, session, token, value, content_type });
        Ok(Ok(Success::Proclaimed { revision }))
    }

    /// Deletes the value that a leader of an election published, because its leadership ends.
    pub(crate) fn forget_value(&mut self, lock: &LockRef, token: FencingToken) -> Result<(), Fault> {
        if lock.lock.as_election().is_none() {
            return Ok(());
        }
        let value: Option<ElectionValue> = self.rows.read(Table::ElectionValue, &key::lock(lock))?;
        if value.is_some_and(|value| value.token == token) {
            self.rows.delete(Table::ElectionValue, key::lock(lock));
        }
        Ok(())
    }
}
