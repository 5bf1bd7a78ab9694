//! Sessions: the owners of claims and ephemeral keys, with a time to live.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use crate::domain::entry::Entry;
use crate::domain::locks::claim::{Claim, ClaimStatus};
use crate::domain::sessions::session_claims::SessionClaims;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{
    Change, ClaimRef, EndReason, Fault, Outcome, Rejection, SessionSpec, Success, Table, Tables, tables::key,
    tables::record,
};
use crate::limits::PAGE_ROWS_MAX;
use crate::{ConfigKey, LogTime, NamespaceName, Revision, SessionId};

/// A live session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    /// The session's parameters.
    pub(crate) spec: SessionSpec,
    /// The revision that created it.
    pub(crate) create_revision: Revision,
    /// When it was created.
    pub(crate) time: LogTime,
    /// The claim that created it, if it is implicit. Invariant: that claim is live, and the
    /// session's id is derived from its create revision.
    pub(crate) made_by: Option<ClaimRef>,
    /// Number of owned claims and config keys. Invariant: its claims plus its rows in the index of
    /// keys.
    pub(crate) owned: u64,
    pub(crate) claims: SessionClaims,
    /// Number of claim tombstones that it retains. Invariant: equals its rows in the index of
    /// tombstones.
    pub(crate) tombstones: u64,
    /// The low-water mark of that index, so that scans skip deleted rows. Invariant: no row is
    /// older.
    pub(crate) tombstones_from: Revision,
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn session(&self, id: &SessionId) -> Result<Option<Session>, Fault> {
        self.rows.read(Table::Session, &key::session(id))
    }

    pub(crate) fn put_session(&mut self, id: &SessionId, session: &Session) {
        self.rows.put(Table::Session, key::session(id), session);
    }

    /// Creates a session. A reserved id is rejected as taken, because it belongs to the implicit
    /// session of that revision, past or future.
    pub(crate) fn create_session(&mut self, id: &SessionId, spec: &SessionSpec) -> Result<Outcome, Fault> {
        if id.is_reserved() {
            return Ok(Err(Rejection::SessionExists));
        }
        // A retry is recognized before the limits are checked, because it adds no session.
        if let Some(Session { spec: known, create_revision, .. }) = self.session(id)? {
            let again = Success::Session { create_revision, spec: known, created: false };
            let same = matches!(&again, Success::Session { spec: known, .. } if known == spec);
            return Ok(if same { Ok(again) } else { Err(Rejection::SessionExists) });
        }
        if let Some(tombstone) = self.session_tombstone(id)? {
            return Ok(Err(Rejection::SessionExpired { reason: tombstone.reason }));
        }
        if let Some(refusal) = self.check_new_session(spec) {
            return Ok(Err(refusal));
        }
        if let Some(refusal) = self.check_ids()? {
            return Ok(Err(refusal));
        }

        let create_revision = self.take_revision();
        let session = self.add_session(id, spec.clone(), create_revision, None);
        self.put_session(id, &session);
        Ok(Ok(Success::Session { create_revision, spec: session.spec, created: true }))
    }

    /// Returns the rejection for a session that is not live.
    pub(crate) fn check_dead_session(&self, id: &SessionId) -> Result<Rejection, Fault> {
        Ok(match self.session_tombstone(id)? {
            Some(tombstone) => Rejection::SessionExpired { reason: tombstone.reason },
            None => Rejection::SessionNotFound,
        })
    }

    /// Adds a claim to those of a session; the caller puts the session's row.
    pub(crate) fn own_claim(
        &mut self,
        id: &SessionId,
        session: &mut Session,
        claim: &ClaimRef,
    ) -> Result<(), Fault> {
        session.owned += 1;
        session.claims.add(self.rows, id, claim)
    }

    /// Updates the number of items that a live session owns.
    pub(crate) fn count_owned(
        &mut self,
        id: &SessionId,
        count: impl FnOnce(u64) -> u64,
    ) -> Result<(), Fault> {
        let missing =
            || Fault::damaged(Table::Session, &key::session(id), "the session is missing but owns a key");
        let mut session = self.session(id)?.ok_or_else(missing)?;
        session.owned = count(session.owned);
        self.put_session(id, &session);
        let change = Change::SessionOwns { id: id.clone(), owned: session.owned };
        self.emit(self.meta.revision, change);
        Ok(())
    }

    /// Returns a rejection during the quiet period, for a lease that is too long, or if the store has the maximum number of
    /// sessions.
    pub(crate) fn check_new_session(&self, spec: &SessionSpec) -> Option<Rejection> {
        let max = self.meta.settings.sessions_max;
        let is_full = max <= self.meta.counters.sessions;
        let rejection = self.check_lease(spec).or_else(|| self.check_quiet_period());
        rejection.or(is_full.then_some(Rejection::TooManySessions { max }))
    }

    /// Creates a session in this entry. The caller writes its row.
    pub(crate) fn add_session(
        &mut self,
        id: &SessionId,
        spec: SessionSpec,
        create_revision: Revision,
        made_by: Option<ClaimRef>,
    ) -> Session {
        self.meta.counters.sessions += 1;
        let begun = Change::SessionCreated { id: id.clone(), ttl_ms: spec.ttl_ms, made_by: made_by.clone() };
        self.emit(create_revision, begun);
        Session {
            spec,
            create_revision,
            time: self.meta.time,
            made_by,
            owned: 0,
            claims: SessionClaims::default(),
            tombstones: 0,
            tombstones_from: create_revision,
        }
    }

    /// Creates the implicit session of a claim.
    pub(crate) fn add_own_session(
        &mut self,
        claim: &ClaimRef,
        ttl_ms: u64,
        revision: Revision,
    ) -> (SessionId, Session) {
        let id = SessionId::claim_made(revision);
        let spec = SessionSpec { ttl_ms, name: String::new(), labels: BTreeMap::new(), lock_delay_ms: 0 };
        let session = self.add_session(&id, spec, revision, Some(claim.clone()));
        (id, session)
    }

    /// Ends a session. A reserved id that is not live gets no tombstone: the store never issues one
    /// twice, and a tombstone for a future revision would conflict with the claim that gets that
    /// id.
    pub(crate) fn end_session(&mut self, id: &SessionId, reason: EndReason) -> Result<Outcome, Fault> {
        if let Some(session) = self.session(id)? {
            let revision = self.take_revision();
            self.close_session(id, session, reason, revision)?;
            return Ok(Ok(Success::SessionEnded));
        }
        if id.is_reserved() || self.session_tombstone(id)?.is_some() {
            return Ok(Ok(Success::SessionEnded));
        }

        // An unknown id gets a tombstone, so that a delayed request cannot create the session afterwards.
        if let Some(refusal) = self.check_ids()? {
            return Ok(Err(refusal));
        }
        let revision = self.take_revision();
        self.tombstone_session(id, EndReason::DeletedUnseen, revision, revision);
        let reason = EndReason::DeletedUnseen;
        self.emit(revision, Change::SessionEnded { id: id.clone(), reason });
        Ok(Ok(Success::SessionEnded))
    }

    /// Ends a session and everything that it owns. The entry settles the affected locks afterwards.
    pub(crate) fn close_session(
        &mut self,
        id: &SessionId,
        mut session: Session,
        reason: EndReason,
        revision: Revision,
    ) -> Result<(), Fault> {
        // All claims are read before any is removed, because the parts of a removed set would look missing.
        let mut claims = Vec::new();
        for claim_ref in session.claims.take(self.rows, id)? {
            let Some(claim) = self.claim(&claim_ref)? else {
                let key = key::claim(&claim_ref);
                return Err(Fault::damaged(Table::Claim, &key, "the claim is missing but a session owns it"));
            };
            if self.bugs().session_check_dropped && matches!(claim.status, ClaimStatus::Queued { .. }) {
                continue;
            }
            // A part is removed with its set.
            if !claim.target.is_part() {
                claims.push((claim_ref, claim));
            }
        }
        for (claim_ref, claim) in claims {
            let reason = reason_of_owned(reason, &claim);
            self.remove_claim(&claim_ref, &claim, Some(&mut session), reason, revision)?;
        }

        // The remaining owned items are keys.
        let keys = if session.owned == 0 { Vec::new() } else { keys_of(self.rows, id)? };
        if let Some(number) = id.as_zookeeper() {
            self.end_tree_session(number, &keys, revision)?;
        }
        for (namespace, key) in keys {
            let Some(head) = self.config_head(&namespace, &key)? else {
                let row = key::config(&namespace, &key);
                return Err(Fault::damaged(
                    Table::ConfigHead,
                    &row,
                    "the key is missing but a session owns it",
                ));
            };
            self.rows.delete(Table::SessionKey, key::session_key(id, &namespace, &key));
            self.remove_value(&namespace, &key, &head, revision, true)?;
        }

        self.rows.delete(Table::Session, key::session(id));
        self.meta.counters.sessions -= 1;
        self.discharge_session(id)?;
        // This must follow the removal of the claims, which has added to the session's tombstones.
        self.age_claims_of(id, &session, revision);
        if id.owns_only_keys() {
            // The id of a lease may be granted again, and that of a ZooKeeper session never repeats.
            self.forget_owner(id)?;
        } else {
            self.tombstone_session(id, reason, revision, session.tombstones_from);
        }
        self.emit(revision, Change::SessionEnded { id: id.clone(), reason });
        Ok(())
    }

    /// Returns the claims of a session in order; none if it is not live.
    pub(crate) fn claims_of(&self, id: &SessionId) -> Result<BTreeSet<ClaimRef>, Fault> {
        match self.session(id)? {
            Some(session) => session.claims.all(self.rows, id),
            None => Ok(BTreeSet::new()),
        }
    }
}

/// The config keys of a session.
pub(crate) fn keys_of(
    tables: &impl Tables,
    id: &SessionId,
) -> Result<Vec<(NamespaceName, ConfigKey)>, Fault> {
    let mut found = Vec::new();
    let mut range = KeyRange::prefix(key::session_prefix(id));
    loop {
        let rows = record::rows(tables, Table::SessionKey, &range, PAGE_ROWS_MAX)?;
        let last = rows.last().map(|(key, _)| key.clone());
        for (key, value) in rows {
            record::open::<()>(Table::SessionKey, &key, &value)?;
            let mut reader = KeyReader::new(Table::SessionKey, &key);
            reader.session()?;
            found.push(reader.last_config()?);
        }
        match last {
            Some(key) => range = range.after(key),
            None => return Ok(found),
        }
    }
}

/// Returns the end reason of a claim whose session ends. A client that ends its session releases
/// its held claims and leaves its queues.
const fn reason_of_owned(session: EndReason, claim: &Claim) -> EndReason {
    match (session, &claim.status) {
        (EndReason::Released, ClaimStatus::Queued { .. }) => EndReason::LeftQueue,
        (
            EndReason::Released
            | EndReason::Expired
            | EndReason::TimedOut
            | EndReason::LeftQueue
            | EndReason::DeletedUnseen
            | EndReason::Forced,
            ClaimStatus::Held { .. } | ClaimStatus::Queued { .. },
        ) => session,
    }
}
