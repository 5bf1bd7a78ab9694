//! Applies the commands of etcd's API.

use std::collections::BTreeMap;

use crate::domain::config::{ConfigHead, NewValue};
use crate::domain::entry::Entry;
use crate::domain::etcd::CONTENT_TYPE;
use crate::domain::etcd::plan::EtcdPlan;
use crate::domain::prefix::split_fault;
use crate::domain::{
    EtcdCommand, EtcdOutcome, EtcdPut, EtcdTxn, Fault, Level, Outcome, ReadBudget, Rejection, SessionSpec,
    Success, Table, Tables, View, key,
};
use crate::{NamespaceName, NodeId, Revision, SessionId};

impl<T: Tables> Entry<'_, '_, T> {
    /// Returns whether the cluster's level has the tables of the etcd API.
    pub(crate) fn has_etcd_tables(&self) -> bool {
        Level::ETCD <= self.meta.level
    }

    pub(crate) fn etcd(&mut self, command: &EtcdCommand) -> Result<Outcome, Fault> {
        match command {
            EtcdCommand::Txn { namespace, txn } => self.etcd_txn(namespace, txn),
            EtcdCommand::GrantLease { id, ttl_ms } => self.grant_lease(&SessionId::lease(*id), *ttl_ms),
            EtcdCommand::RevokeLease { id } => {
                let id = SessionId::lease(*id);
                if self.session(&id)?.is_none() {
                    return Ok(Err(Rejection::SessionNotFound));
                }
                self.end_session(&id)
            }
            EtcdCommand::Compact { namespace, revision } => self.raise_floor(namespace, *revision),
            EtcdCommand::Advertise { node, url } => {
                self.advertise(*node, url.as_ref().filter(|_| self.meta.members.contains(node)));
                Ok(Ok(Success::Ticked))
            }
        }
    }

    fn etcd_txn(&mut self, namespace: &NamespaceName, txn: &EtcdTxn) -> Result<Outcome, Fault> {
        let plan = View::new(&*self.rows).plan_etcd(namespace, txn, self.meta, &mut ReadBudget::entry());
        let EtcdPlan { branches, deleted, changes } = match split_fault(plan)? {
            Ok(plan) => plan,
            Err(rejection) => return Ok(Err(rejection)),
        };
        let before = self.meta.revision;
        let revision = if changes.is_empty() { before } else { self.take_revision() };
        for (key, change) in changes {
            match change {
                (head, Some(put)) => self.etcd_put(namespace, put, head, revision)?,
                (Some(head), None) => {
                    self.change_owner(namespace, &key, head.session.as_ref(), None)?;
                    self.remove_value(namespace, &key, &head, revision, false)?;
                }
                (None, None) => {}
            }
        }
        Ok(Ok(Success::EtcdTxn(EtcdOutcome { before, revision, branches, deleted })))
    }

    fn etcd_put(
        &mut self,
        namespace: &NamespaceName,
        put: &EtcdPut,
        head: Option<ConfigHead>,
        revision: Revision,
    ) -> Result<(), Fault> {
        let (value, content_type) = match &put.value {
            Some(value) => (value.clone(), CONTENT_TYPE.to_owned()),
            None => {
                let kept = View::new(&*self.rows).config_get(namespace, &put.key)?;
                kept.map(|item| (item.value, item.content_type)).unwrap_or_default()
            }
        };
        let session = match put.lease {
            Some(0) => None,
            Some(lease) => Some(SessionId::lease(lease)),
            None => head.as_ref().and_then(|head| head.session.clone()),
        };
        let new = NewValue {
            value: &value,
            content_type: &content_type,
            session: session.as_ref(),
            managed_by: "",
        };
        self.write_value(namespace, &put.key, head, &new, revision).map(drop)
    }

    fn grant_lease(&mut self, id: &SessionId, ttl_ms: u64) -> Result<Outcome, Fault> {
        if self.session(id)?.is_some() {
            return Ok(Err(Rejection::SessionExists));
        }
        if let Some(rejection) = self.refuse_session() {
            return Ok(Err(rejection));
        }
        let spec = SessionSpec { ttl_ms, name: String::new(), labels: BTreeMap::new(), lock_delay_ms: 0 };
        let create_revision = self.take_revision();
        let session = self.add_session(id, spec, create_revision, None);
        self.put_session(id, &session);
        Ok(Ok(Success::Session { create_revision, spec: session.spec, created: true }))
    }

    fn raise_floor(&mut self, namespace: &NamespaceName, floor: Revision) -> Result<Outcome, Fault> {
        if self.namespace(namespace)?.is_none() {
            return Ok(Err(Rejection::NamespaceNotFound));
        }
        if let Some(oldest) = View::new(&*self.rows).etcd_floor(namespace)?.filter(|oldest| floor <= *oldest)
        {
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
            None if self.has_etcd_tables() => self.rows.delete(Table::EtcdMember, key::node(node)),
            None => {}
        }
    }

    /// Takes an empty revision if the newest one is compacted. Clients of etcd watch from the revision that they just read.
    pub(crate) fn keep_newest_revision_watchable(&mut self) {
        if self.has_etcd_tables() && self.meta.compacted_revision == self.meta.revision {
            self.take_next_revision();
        }
    }
}
