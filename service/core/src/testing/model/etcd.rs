//! The model of etcd's commands. It has no limits on their size, and no URLs of members.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::config::next_item;
use super::txn::fits;
use super::{Model, ModelItem};
use crate::domain::{
    EtcdCommand, EtcdCompare, EtcdOp, EtcdOutcome, EtcdPut, EtcdTarget, EtcdTxn, Event, KeySpan, Outcome,
    Rejection, SessionSpec, Success,
};
use crate::{ConfigKey, NamespaceName, Revision, SessionId};

impl Model {
    pub(super) fn etcd(&mut self, command: &EtcdCommand, events: &mut Vec<Event>) -> Outcome {
        match command {
            EtcdCommand::Txn { namespace, txn } => self.etcd_txn(namespace, txn, events),
            EtcdCommand::GrantLease { id, ttl_ms } => {
                let id = SessionId::lease(*id);
                if self.session(&id).is_some() {
                    return Err(Rejection::SessionExists);
                }
                self.check_room_for_session()?;
                let spec = SessionSpec {
                    ttl_ms: *ttl_ms,
                    name: String::new(),
                    labels: BTreeMap::new(),
                    lock_delay_ms: 0,
                };
                let create_revision = self.take_revision();
                self.begin_session(id, spec.clone(), None, create_revision, events);
                Ok(Success::Session { create_revision, spec, created: true })
            }
            EtcdCommand::RevokeLease { id } => {
                let id = SessionId::lease(*id);
                self.session(&id).ok_or(Rejection::SessionNotFound)?;
                self.end_session(&id, events)
            }
            EtcdCommand::Compact { namespace, revision } => {
                self.check_namespace(namespace)?;
                if let Some(&oldest) = self.etcd_floors.get(namespace).filter(|floor| revision <= *floor) {
                    return Err(Rejection::RevisionCompacted { oldest });
                }
                self.check_reached(*revision)?;
                self.etcd_floors.insert(namespace.clone(), *revision);
                Ok(Success::Compacted { rows: 0, compacted_revision: self.compacted, more: false })
            }
            EtcdCommand::Advertise { .. } => Ok(Success::Ticked),
            EtcdCommand::Serve { namespace } => {
                let items = self
                    .etcd_namespace
                    .iter()
                    .flat_map(|served| self.config_list_at(served, "", self.revision));
                if items.filter_map(|(_, item)| item.session?.as_lease()).count() == 0 {
                    self.etcd_namespace = Some(namespace.clone());
                }
                Ok(Success::Ticked)
            }
        }
    }

    fn check_reached(&self, at: Revision) -> Result<(), Rejection> {
        if self.revision < at { Err(Rejection::FutureRevision { revision: self.revision }) } else { Ok(()) }
    }

    fn etcd_txn(&mut self, namespace: &NamespaceName, txn: &EtcdTxn, events: &mut Vec<Event>) -> Outcome {
        self.check_namespace(namespace)?;
        if self.etcd_namespace.as_ref().is_some_and(|served| served != namespace) {
            return Err(Rejection::NamespaceNotFound);
        }
        let items: Items = self.config_list_at(namespace, "", self.revision).into_iter().collect();
        let mut outcome = EtcdOutcome { before: self.revision, ..EtcdOutcome::default() };
        let ops = path(&items, txn, &mut outcome.branches);
        let mut changes = BTreeMap::new();
        for op in &ops {
            if let EtcdOp::Put(put) = op {
                changes.insert(&put.key, Some(self.item_after(put, items.get(&put.key))?));
            }
        }
        for op in ops {
            if let EtcdOp::Range(range) = op
                && let Some(at) = range.at
            {
                let oldest = self.compacted.max(self.etcd_floors.get(namespace).copied().unwrap_or_default());
                if at < oldest {
                    return Err(Rejection::RevisionCompacted { oldest });
                }
                self.check_reached(at)?;
            } else if let EtcdOp::Delete { span, prev_kv: _ } = op {
                let deleted = within(&items, span).filter(|(key, _)| changes.insert(key, None).is_none());
                outcome.deleted.push(deleted.count() as u64);
            }
        }
        outcome.revision = if changes.is_empty() { self.revision } else { self.take_revision() };
        for (key, item) in changes {
            match item {
                Some(item) => self.write_key(namespace, key, item, events),
                None => self.remove_key(namespace, key, outcome.revision, false, events),
            }
        }
        Ok(Success::EtcdTxn(outcome))
    }

    /// Returns the item that a put writes at the next revision.
    fn item_after(&self, put: &EtcdPut, current: Option<&ModelItem>) -> Result<ModelItem, Rejection> {
        let kept = || current.ok_or(Rejection::KeyNotFound);
        let value: (&Bytes, &str) = match &put.value {
            Some(value) => (value, "application/octet-stream"),
            None => (&kept()?.value, &kept()?.content_type),
        };
        let session = match put.lease {
            Some(0) => None,
            Some(id) => {
                Some(self.session(&SessionId::lease(id)).ok_or(Rejection::SessionNotFound)?.id.clone())
            }
            None => kept()?.session.clone(),
        };
        Ok(next_item(current, self.revision.next(), value, (session, "")))
    }
}

type Items = BTreeMap<ConfigKey, ModelItem>;

fn within<'i>(items: &'i Items, span: &KeySpan) -> impl Iterator<Item = (&'i ConfigKey, &'i ModelItem)> {
    items.iter().filter(|(key, _)| span.contains(key.as_bytes()))
}

/// Returns the operations of the chosen branches, and records the choices.
fn path<'t>(items: &Items, txn: &'t EtcdTxn, branches: &mut Vec<bool>) -> Vec<&'t EtcdOp> {
    let succeeded = txn.compare.iter().all(|compare| holds(items, compare));
    branches.push(succeeded);
    let ops = if succeeded { &txn.success } else { &txn.failure };
    ops.iter()
        .flat_map(|op| if let EtcdOp::Txn(nested) = op { path(items, nested, branches) } else { vec![op] })
        .collect()
}

fn holds(items: &Items, EtcdCompare { span, comparison, target }: &EtcdCompare) -> bool {
    let holds_for = |item: Option<&ModelItem>| {
        let number = |of: fn(&ModelItem) -> i64, given| fits(*comparison, item.map_or(0, of).cmp(given));
        match target {
            EtcdTarget::Version(given) => number(|item| item.version.cast_signed(), given),
            EtcdTarget::Create(given) => number(|item| item.create_revision.as_u64().cast_signed(), given),
            EtcdTarget::Mod(given) => number(|item| item.mod_revision.as_u64().cast_signed(), given),
            EtcdTarget::Lease(given) => {
                number(|item| item.session.as_ref().and_then(SessionId::as_lease).unwrap_or(0), given)
            }
            EtcdTarget::Value(given) => item.is_some_and(|item| fits(*comparison, item.value.cmp(given))),
        }
    };
    let found: Vec<_> = within(items, span).map(|(_, item)| Some(item)).collect();
    if found.is_empty() { holds_for(None) } else { found.into_iter().all(holds_for) }
}
