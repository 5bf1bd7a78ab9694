//! Executes a write plan. All its changes share one revision.

use std::collections::BTreeMap;

use crate::domain::entry::Entry;
use crate::domain::key_write::{KeyChange, KeyWrite, WritePlan};
use crate::domain::keys::config::WriteResult;
use crate::domain::keys::prefix::PlanError;
use crate::domain::{
    BatchOutcome, DeleteConfig, EtcdOutcome, Fault, PutConfig, Rejection, RollbackConfig, Success, Tables,
    TreeRejection,
};
use crate::{NamespaceName, Revision, SessionId};

impl<T: Tables> Entry<'_, '_, T> {
    /// Checks the conditions of a write, makes its changes, and returns its result.
    pub(crate) fn execute_plan(&mut self, mut plan: WritePlan<'_>) -> Result<Success, PlanError> {
        self.check_conditions(&plan)?;
        if let Some(rejection) = plan.rejection.take() {
            return Err(rejection.into());
        }
        let WritePlan { write, changes, counts, branches, deleted, .. } = plan;
        // The plan of an etcd transaction has checked its leases, in etcd's order.
        if !matches!(write, KeyWrite::Etcd(..)) {
            self.check_owners(&changes)?;
        }

        let before = self.meta.revision;
        let mut written = None;
        // Nothing undoes the rows of a rejected command, so every check must precede the first change, which this may make.
        let mut revision = self.write_as_znode(write, &changes)?;
        if let KeyWrite::Txn(txn) = write {
            return self.run_txn(txn, branches[0], changes);
        }
        for change in changes {
            written = self.make_change(write.namespace(), change, &mut revision)?;
        }

        Ok(match (write, written) {
            (KeyWrite::Batch(_) | KeyWrite::RollbackPrefix(_), _) => {
                Success::Batch(BatchOutcome { revision, ..counts })
            }
            (KeyWrite::Etcd(..), _) => Success::EtcdTxn(EtcdOutcome {
                before,
                revision: revision.unwrap_or(before),
                branches,
                deleted,
            }),
            // A write of one key.
            (_, Some(written)) => written.into(),
            (_, None) => Success::ConfigDeleted { revision },
        })
    }

    /// Checks the namespace, then the guard, and then the precondition or the history that the write needs.
    fn check_conditions(&self, plan: &WritePlan<'_>) -> Result<(), PlanError> {
        let (namespace, guard) = plan.write.scope();
        // The plan of an etcd transaction has checked its namespace.
        if !matches!(plan.write, KeyWrite::Etcd(..)) {
            self.namespace(namespace)?.ok_or(Rejection::NamespaceNotFound)?;
        }
        self.check_guard(namespace, guard)?;
        let (prefix, needed) = match plan.write {
            KeyWrite::Put(PutConfig { key, precondition, .. })
            | KeyWrite::Delete(DeleteConfig { key, precondition, .. })
            | KeyWrite::Rollback(RollbackConfig { key, precondition, .. }) => {
                let current = match plan.changes.first() {
                    Some(change) => change.head.as_ref().map(|head| head.mod_revision),
                    None => self.config_head(namespace, key)?.map(|head| head.mod_revision),
                };
                return Ok(precondition.check(current)?);
            }
            KeyWrite::Batch(batch) => (&batch.prefix, [None, batch.unchanged_since]),
            KeyWrite::RollbackPrefix(rollback) => {
                (&rollback.prefix, [Some(rollback.to), rollback.unchanged_since])
            }
            KeyWrite::Txn(_) | KeyWrite::Etcd(..) => return Ok(()),
        };
        needed
            .into_iter()
            .flatten()
            .try_for_each(|from| Ok(self.view().check_complete_under(namespace, prefix, from)??))
    }

    /// Checks that each session that would own a key is live, and may own that many.
    fn check_owners(&self, changes: &[KeyChange]) -> Result<(), PlanError> {
        let mut added: BTreeMap<&SessionId, u64> = BTreeMap::new();
        for KeyChange { head, new, .. } in changes {
            if let Some(id) = new.as_ref().and_then(|new| new.session.as_ref()) {
                let is_new = head.as_ref().is_none_or(|head| head.session.as_ref() != Some(id));
                *added.entry(id).or_default() += u64::from(is_new);
            }
        }
        for (id, more) in added {
            let Some(session) = self.session(id)? else { return Err(self.check_dead_session(id)?.into()) };
            if id.as_zookeeper().is_some() {
                return Err(TreeRejection::OtherKey.into());
            }
            if more > 0 && id.owned_max() < session.owned + more {
                return Err(Rejection::SessionOwnsTooMuch { max: id.owned_max() }.into());
            }
        }
        Ok(())
    }

    /// Makes one change at the `shared` revision, which the first one takes. Returns the result of a put.
    pub(crate) fn make_change(
        &mut self,
        namespace: &NamespaceName,
        change: KeyChange,
        shared: &mut Option<Revision>,
    ) -> Result<Option<WriteResult>, Fault> {
        let KeyChange { key, head, new, keeps_value } = change;
        let revision = *shared.get_or_insert_with(|| self.take_revision());
        if let Some(mut new) = new {
            if keeps_value && let Some(kept) = self.view().config_get(namespace, &key)? {
                new.value = kept.value;
                new.content_type = kept.content_type;
            }
            return self.write_value(namespace, &key, head, new, revision).map(Some);
        }
        if let Some(head) = head {
            self.change_owner(namespace, &key, head.session.as_ref(), None)?;
            self.remove_value(namespace, &key, &head, revision, false)?;
        }
        Ok(None)
    }
}
