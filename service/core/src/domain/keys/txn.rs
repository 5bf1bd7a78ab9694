//! Transactions: evaluate conditions, and then run one of two lists of operations atomically.

use crate::domain::entry::Entry;
use crate::domain::key_write::{KeyChange, WritePlan};
use crate::domain::keys::config::{ConfigHead, NewValue, WriteResult};
use crate::domain::keys::prefix::PlanError;
use crate::domain::locks::lock::holder_with_token;
use crate::domain::{
    Compare, Fault, KeyTest, LockRef, Rejection, Success, Tables, Txn, TxnOp, TxnResult, View,
};
use crate::limits::TXN_ANSWER_BYTES_MAX;
use crate::{ConfigKey, NamespaceName};

impl Txn {
    fn branch(&self, succeeded: bool) -> &[TxnOp] {
        if succeeded { &self.success } else { &self.failure }
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Checks the size of the values that a branch reads.
    fn check_txn_response(&self, txn: &Txn, succeeded: bool) -> Result<(), PlanError> {
        let mut bytes = 0;
        let bytes_max = TXN_ANSWER_BYTES_MAX as u64;
        for op in txn.branch(succeeded).iter().filter(|op| matches!(op, TxnOp::Get { .. })) {
            bytes += self.config_head(&txn.namespace, op.key())?.map_or(0, |head| head.value_bytes);
        }
        if bytes_max < bytes { Err(Rejection::TxnAnswerTooLarge { bytes_max }.into()) } else { Ok(()) }
    }

    /// Runs the operations of a branch in order. `changes` are those of its plan.
    pub(crate) fn run_txn(
        &mut self,
        txn: &Txn,
        succeeded: bool,
        changes: Vec<KeyChange>,
    ) -> Result<Success, PlanError> {
        self.check_txn_response(txn, succeeded)?;
        let mut changes = changes.into_iter().peekable();
        let mut revision = None;
        let mut results = Vec::new();
        for op in txn.branch(succeeded) {
            let key = op.key().clone();
            if matches!(op, TxnOp::Get { .. }) {
                results.push(TxnResult::Got { item: self.view().config_get(&txn.namespace, &key)?, key });
                continue;
            }
            let Some(change) = changes.next_if(|change| change.key == key) else {
                results.push(TxnResult::Deleted { key, deleted: false });
                continue;
            };
            if self.bugs().txn_revision_each {
                revision = None;
            }
            results.push(match self.make_change(&txn.namespace, change, &mut revision)? {
                Some(WriteResult { create_revision, mod_revision, version }) => {
                    TxnResult::Put { key, create_revision, mod_revision, version }
                }
                None => TxnResult::Deleted { key, deleted: true },
            });
        }
        Ok(Success::Txn { succeeded, revision, results })
    }
}

impl<T: Tables> View<'_, T> {
    pub(crate) fn plan_txn(&self, txn: &Txn, plan: &mut WritePlan<'_>) -> Result<(), Fault> {
        let succeeded = conditions_hold(*self, txn)?;
        plan.branches.push(succeeded);
        for op in txn.branch(succeeded) {
            let new = match op {
                TxnOp::Put { value, content_type, session, managed_by, .. } => {
                    Some(NewValue::new(value, content_type, session.as_ref(), managed_by))
                }
                TxnOp::Delete { .. } => None,
                TxnOp::Get { .. } => continue,
            };
            plan.add(op.key().clone(), self.head(&txn.namespace, op.key())?, new);
        }
        Ok(())
    }
}

/// Returns whether all conditions of a transaction hold.
fn conditions_hold(view: View<'_, impl Tables>, txn: &Txn) -> Result<bool, Fault> {
    let namespace = &txn.namespace;
    for condition in &txn.compare {
        let holds = match condition {
            Compare::Lock { lock, claim, token } => {
                let lock = LockRef { namespace: namespace.clone(), lock: lock.clone() };
                let holder = holder_with_token(view.tables(), &lock, *token)?;
                holder.is_some_and(|holder| claim.as_ref().is_none_or(|claim| *claim == holder))
            }
            Compare::Key { key, test } => passes(view, namespace, key, test)?,
        };
        if !holds {
            return Ok(false);
        }
    }
    Ok(true)
}

fn passes(
    view: View<'_, impl Tables>,
    namespace: &NamespaceName,
    key: &ConfigKey,
    test: &KeyTest,
) -> Result<bool, Fault> {
    let head = view.head(namespace, key)?;
    let number = |of: fn(&ConfigHead) -> u64| head.as_ref().map_or(0, of);
    Ok(match test {
        KeyTest::ModRevision(how, given) => how.holds(&number(|head| head.mod_revision.as_u64()), given),
        KeyTest::CreateRevision(how, given) => {
            how.holds(&number(|head| head.create_revision.as_u64()), given)
        }
        KeyTest::Version(how, given) => how.holds(&number(|head| head.version), given),
        KeyTest::Exists(given) => head.is_some() == *given,
        KeyTest::Value(how, given) => {
            let item = view.config_get(namespace, key)?;
            item.is_some_and(|item| how.holds(&*item.value, &**given))
        }
    })
}
