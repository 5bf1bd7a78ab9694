//! The owners of sessions. A session belongs to the subject that created it, for as long as it lives or has a tombstone.

use crate::SessionId;
use crate::access::{Requester, Subject};
use crate::domain::entry::Entry;
use crate::domain::etcd::snapshot::RESTORED_LEASE;
use crate::domain::sessions::session::Session;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{
    Change, Command, EndReason, EtcdCommand, Fault, Page, SessionState, SessionView, Table, Tables, View,
    tables::key, tables::record,
};

impl<T: Tables> View<'_, T> {
    /// Returns the owner of a live or ended session. Sessions of anonymous requesters and of the admin token have none.
    pub fn session_owner(&self, id: &SessionId) -> Result<Option<Subject>, Fault> {
        record::read(self.tables(), Table::SessionOwner, &key::session(id))
    }

    /// Returns whether a session is a lease from a snapshot of etcd that no subject has put a key on since.
    pub(super) fn is_unclaimed_restored_lease(&self, id: &SessionId) -> Result<bool, Fault> {
        if id.as_lease().is_none() || self.session_owner(id)?.is_some() {
            return Ok(false);
        }
        let lease = record::read::<Session>(self.tables(), Table::Session, &key::session(id))?;
        Ok(lease.is_some_and(|lease| lease.spec.name == RESTORED_LEASE))
    }

    /// Returns the live sessions of one owner, by id.
    pub fn sessions_of(
        &self,
        owner: &Subject,
        after: Option<&SessionId>,
        limit: usize,
    ) -> Result<Page<SessionView, SessionId>, Fault> {
        let mut range = KeyRange::prefix(key::owned_session_prefix(owner));
        if let Some(id) = after {
            range = range.after(key::owned_session(owner, id));
        }
        let page = self.page(Table::OwnedSession, &range, limit, |row, value| {
            record::open::<()>(Table::OwnedSession, row, value)?;
            let mut reader = KeyReader::new(Table::OwnedSession, row);
            reader.text()?;
            match self.session(&reader.last_session()?)? {
                Some(SessionState::Live(session)) => Ok(session),
                Some(SessionState::Ended { .. }) | None => {
                    Err(Fault::damaged(Table::OwnedSession, row, "its session is not live"))
                }
            }
        })?;
        Ok(page.continued(|last| last.id.clone()))
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Makes the requester the owner of the session id that its command has just used for the first time, if any.
    pub(super) fn record_owners(&mut self, requester: &Requester) -> Result<(), Fault> {
        let Some(owner) = requester.subject() else { return Ok(()) };
        let mut created = 0;
        for event in &self.events {
            if let Change::SessionCreated { id, .. }
            | Change::SessionEnded { id, reason: EndReason::DeletedUnseen } = &event.change
            {
                self.rows.put(Table::SessionOwner, key::session(id), owner);
            }
            if let Change::SessionCreated { id, .. } = &event.change {
                self.rows.put(Table::OwnedSession, key::owned_session(owner, id), &());
                created += 1;
            }
        }
        if created > 0 {
            self.update_account(&owner.account(), |usage| usage.sessions += created)?;
        }
        Ok(())
    }

    /// Makes the requester the owner of the restored leases that its command puts keys on.
    pub(super) fn adopt_restored_leases(
        &mut self,
        command: &Command,
        requester: &Requester,
    ) -> Result<(), Fault> {
        let Command::Etcd(EtcdCommand::Txn { txn, .. }) = command.inner() else { return Ok(()) };
        for id in txn.puts().filter_map(|put| put.lease).filter(|id| *id != 0).map(SessionId::lease) {
            if self.view().is_unclaimed_restored_lease(&id)? {
                self.adopt_session(&id, requester)?;
            }
        }
        Ok(())
    }

    /// Makes the requester the owner of a live session that has none.
    pub(crate) fn adopt_session(&mut self, id: &SessionId, requester: &Requester) -> Result<(), Fault> {
        let (Some(owner), None) = (requester.subject(), self.view().session_owner(id)?) else {
            return Ok(());
        };
        self.rows.put(Table::SessionOwner, key::session(id), owner);
        self.rows.put(Table::OwnedSession, key::owned_session(owner, id), &());
        self.update_account(&owner.account(), |usage| usage.sessions += 1).map(drop)
    }

    /// Removes a session that ends from the live sessions of its owner.
    pub(crate) fn discharge_session(&mut self, id: &SessionId) -> Result<(), Fault> {
        let Some(owner) = self.view().session_owner(id)? else { return Ok(()) };
        self.rows.delete(Table::OwnedSession, key::owned_session(&owner, id));
        self.update_account(&owner.account(), |usage| usage.sessions -= 1).map(drop)
    }

    /// Deletes the owner of a session whose tombstone is deleted.
    pub(crate) fn forget_owner(&mut self, id: &SessionId) -> Result<(), Fault> {
        if self.view().session_owner(id)?.is_some() {
            self.rows.delete(Table::SessionOwner, key::session(id));
        }
        Ok(())
    }
}
