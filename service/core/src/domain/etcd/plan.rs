//! Decides what a transaction does, without changing anything, so that a rejection leaves no partial write.

use std::collections::BTreeMap;

use crate::domain::etcd::CONTENT_TYPE;
use crate::domain::key_write::{KeyChange, WritePlan};
use crate::domain::keys::config::{ConfigHead, NewValue};
use crate::domain::keys::prefix::PlanError;
use crate::domain::sessions::session::Session;
use crate::domain::{
    EtcdCompare, EtcdLimit, EtcdOp, EtcdPut, EtcdTarget, EtcdTxn, KeySpan, Meta, ReadBudget, Rejection,
    Table, Tables, View, tables::key, tables::record,
};
use crate::limits::LEASE_KEYS_MAX;
use crate::{ConfigKey, NamespaceName, Revision, SessionId};

/// The path of a transaction and its changes.
#[derive(Debug, Default)]
pub(crate) struct EtcdPlan<'t> {
    pub(super) branches: Vec<bool>,
    pub(super) deleted: Vec<u64>,
    /// Each key with its head and the put that replaces it. At least one of the two exists.
    changes: BTreeMap<ConfigKey, (Option<ConfigHead>, Option<&'t EtcdPut>)>,
}

/// A revision or a version, as etcd's signed numbers have it.
pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

impl<T: Tables> View<'_, T> {
    /// Plans a transaction as a write of keys.
    pub(crate) fn plan_etcd_write(&self, txn: &EtcdTxn, plan: &mut WritePlan<'_>) -> Result<(), PlanError> {
        // A member that has not learned of a change of the namespace would grant the same locks again.
        if self.etcd_namespace()?.is_some_and(|served| served != *plan.write.namespace()) {
            return Err(Rejection::NamespaceNotFound.into());
        }
        // Apply is frozen, so the ranges of a write depend on the history of the whole namespace.
        let meta = self.current_meta()?;
        let EtcdPlan { branches, deleted, changes } =
            self.plan_etcd(plan.write.namespace(), txn, &meta, &mut ReadBudget::entry(), |_| &[])?;
        plan.branches = branches;
        plan.deleted = deleted;
        let changes = changes.into_iter().map(|(key, (head, put))| {
            let new = put.map(|put| NewValue {
                value: put.value.clone().unwrap_or_default(),
                content_type: CONTENT_TYPE.to_owned(),
                session: match put.lease {
                    Some(0) => None,
                    Some(lease) => Some(SessionId::lease(lease)),
                    None => head.as_ref().and_then(|head| head.session.clone()),
                },
                managed_by: String::new(),
            });
            KeyChange { key, head, new, keeps_value: put.is_some_and(|put| put.value.is_none()) }
        });
        plan.changes = changes.collect();
        Ok(())
    }

    /// Plans a transaction, which need not write. `history_of` returns the prefix whose history a range at a revision needs.
    pub(crate) fn plan_etcd<'t>(
        &self,
        namespace: &NamespaceName,
        txn: &'t EtcdTxn,
        meta: &Meta,
        budget: &mut ReadBudget,
        history_of: fn(&KeySpan) -> &[u8],
    ) -> Result<EtcdPlan<'t>, PlanError> {
        self.namespace(namespace)?.ok_or(Rejection::NamespaceNotFound)?;
        let mut plan = EtcdPlan::default();
        let mut ops = Vec::new();
        self.choose_path(namespace, txn, &mut plan.branches, &mut ops, budget)?;
        // The order of the checks is etcd's: all puts, and then all ranges.
        let mut attached = BTreeMap::new();
        for op in &ops {
            if let EtcdOp::Put(put) = op {
                let head = self.head(namespace, &put.key)?;
                self.check_put(put, head.as_ref(), &mut attached)?;
                plan.changes.insert(put.key.clone(), (head, Some(put)));
            }
        }
        for op in ops {
            if let EtcdOp::Range(range) = op
                && let Some(at) = range.at
            {
                self.check_etcd_revision(namespace, history_of(&range.span), at, meta)?;
            } else if let EtcdOp::Delete { span, prev_kv: _ } = op {
                let before = plan.changes.len();
                self.each_head(namespace, span, budget, |key, head, _| {
                    plan.changes.entry(key).or_insert((Some(head), None));
                    Ok(())
                })?;
                plan.deleted.push((plan.changes.len() - before) as u64);
            }
        }
        Ok(plan)
    }

    /// Evaluates the conditions, and collects the operations of the chosen branches.
    fn choose_path<'t>(
        &self,
        namespace: &NamespaceName,
        txn: &'t EtcdTxn,
        branches: &mut Vec<bool>,
        ops: &mut Vec<&'t EtcdOp>,
        budget: &mut ReadBudget,
    ) -> Result<(), PlanError> {
        let mut succeeded = true;
        for compare in &txn.compare {
            succeeded = succeeded && self.holds(namespace, compare, budget)?;
        }
        branches.push(succeeded);
        for op in txn.branch(succeeded) {
            if let EtcdOp::Txn(nested) = op {
                self.choose_path(namespace, nested, branches, ops, budget)?;
            } else {
                ops.push(op);
            }
        }
        Ok(())
    }

    fn holds(
        &self,
        namespace: &NamespaceName,
        compare: &EtcdCompare,
        budget: &mut ReadBudget,
    ) -> Result<bool, PlanError> {
        let EtcdCompare { span, comparison, target } = compare;
        let mut all = None;
        self.each_head(namespace, span, budget, |key, head, budget| {
            if all == Some(false) {
                return Ok(());
            }
            all = Some(match target {
                EtcdTarget::Version(given) => comparison.holds(&signed(head.version), given),
                EtcdTarget::Create(given) => comparison.holds(&signed(head.create_revision.as_u64()), given),
                EtcdTarget::Mod(given) => comparison.holds(&signed(head.mod_revision.as_u64()), given),
                EtcdTarget::Lease(given) => {
                    comparison.holds(&head.session.as_ref().and_then(SessionId::as_lease).unwrap_or(0), given)
                }
                EtcdTarget::Value(given) => {
                    budget.take_bytes(head.value_bytes)?;
                    let item = self.config_version(namespace, &key, head.mod_revision)?;
                    item.is_some_and(|item| comparison.holds(&item.value, given))
                }
            });
            Ok(())
        })?;
        Ok(all.unwrap_or_else(|| match target {
            EtcdTarget::Version(given)
            | EtcdTarget::Create(given)
            | EtcdTarget::Mod(given)
            | EtcdTarget::Lease(given) => comparison.holds(&0, given),
            EtcdTarget::Value(_) => false,
        }))
    }

    /// `attached` has the number of keys that each lease owns after the puts so far.
    fn check_put(
        &self,
        put: &EtcdPut,
        head: Option<&ConfigHead>,
        attached: &mut BTreeMap<i64, u64>,
    ) -> Result<(), PlanError> {
        if head.is_none() && (put.value.is_none() || put.lease.is_none()) {
            return Err(Rejection::KeyNotFound.into());
        }
        let Some(lease) = put.lease.filter(|lease| *lease != 0) else { return Ok(()) };
        let id = SessionId::lease(lease);
        let session: Option<Session> = record::read(self.tables(), Table::Session, &key::session(&id))?;
        let owned = attached.entry(lease).or_insert(session.ok_or(Rejection::SessionNotFound)?.owned);
        *owned += u64::from(head.is_none_or(|head| head.session != Some(id)));
        if *owned > LEASE_KEYS_MAX {
            return Err(Rejection::SessionOwnsTooMuch { max: LEASE_KEYS_MAX }.into());
        }
        Ok(())
    }

    fn check_etcd_revision(
        &self,
        namespace: &NamespaceName,
        prefix: &[u8],
        at: Revision,
        meta: &Meta,
    ) -> Result<(), PlanError> {
        let oldest = self
            .etcd_floor(namespace)?
            .unwrap_or_default()
            .max(self.compacted_revision_under(namespace, prefix)?);
        if at < oldest {
            return Err(Rejection::RevisionCompacted { oldest }.into());
        }
        Ok(meta.check_complete(at)?)
    }
}

impl From<EtcdLimit> for PlanError {
    fn from(limit: EtcdLimit) -> Self {
        Rejection::EtcdTooLarge(limit).into()
    }
}
