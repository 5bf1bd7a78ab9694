//! Applies the commands of etcd's API.

use crate::domain::earlier;
use crate::domain::entry::Entry;
use crate::domain::{
    EndReason, EtcdCommand, Fault, Outcome, Rejection, SessionSpec, Success, Table, Tables, tables::key,
};
use crate::{NamespaceName, NodeId, Revision, SessionId};

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn etcd(&mut self, command: &EtcdCommand) -> Result<Outcome, Fault> {
        match command {
            EtcdCommand::Txn { .. } => unreachable!("a write of keys has a plan"),
            EtcdCommand::GrantLease { id, ttl_ms } => self.grant_lease(&SessionId::lease(*id), *ttl_ms),
            EtcdCommand::RevokeLease { id } => {
                let id = SessionId::lease(*id);
                if self.session(&id)?.is_none() {
                    return Ok(Err(Rejection::SessionNotFound));
                }
                self.end_session(&id, EndReason::Released)
            }
            EtcdCommand::Compact { namespace, revision } => self.raise_floor(namespace, *revision),
            EtcdCommand::Advertise { node, url } => {
                self.advertise(*node, url.as_ref().filter(|_| self.meta.members.contains(node)));
                Ok(Ok(Success::Ticked))
            }
            EtcdCommand::Serve { namespace } => {
                let is_free = match self.view().etcd_namespace()? {
                    Some(served) => {
                        served != *namespace
                            && self.view().lease_with_keys_in(|name| *name == served)?.is_none()
                    }
                    None => true,
                };
                if is_free {
                    self.rows.put(Table::EtcdNamespace, Vec::new(), namespace);
                }
                Ok(Ok(Success::Ticked))
            }
        }
    }

    pub(crate) fn grant_lease(&mut self, id: &SessionId, ttl_ms: u64) -> Result<Outcome, Fault> {
        if self.session(id)?.is_some() {
            return Ok(Err(Rejection::SessionExists));
        }
        let spec = SessionSpec::with_ttl(ttl_ms);
        if let Some(rejection) = self.check_new_session(&spec) {
            return Ok(Err(rejection));
        }
        let create_revision = self.take_revision();
        let session = self.add_session(id, spec, create_revision, None);
        self.put_session(id, &session);
        Ok(Ok(Success::Session { create_revision, spec: session.spec, created: true }))
    }

    fn raise_floor(&mut self, namespace: &NamespaceName, floor: Revision) -> Result<Outcome, Fault> {
        if self.namespace(namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        if let Some(oldest) = self.view().etcd_floor(namespace)?.filter(|oldest| floor <= *oldest) {
            return Ok(Err(Rejection::RevisionCompacted { oldest }));
        }
        if self.meta.revision < floor {
            return Ok(Err(Rejection::FutureRevision { revision: self.meta.revision }));
        }
        self.rows.put(Table::EtcdFloor, key::namespace(namespace), &floor);
        Ok(Ok(Success::Compacted { rows: 0, compacted_revision: self.meta.compacted_revision, more: false }))
    }

    /// Sets or deletes the URL of a member.
    pub(crate) fn advertise(&mut self, node: NodeId, url: Option<&String>) {
        match url {
            Some(url) => self.rows.put(Table::EtcdMember, key::node(node), url),
            None => self.rows.delete(Table::EtcdMember, key::node(node)),
        }
    }

    /// Takes an empty revision if the newest one is compacted. Clients of etcd watch from the revision that they just read.
    pub(crate) fn keep_newest_revision_watchable(&mut self) {
        if !earlier::takes_no_empty_revision(self.meta.level)
            && self.meta.compacted_revision == self.meta.revision
        {
            self.take_next_revision();
        }
    }
}
