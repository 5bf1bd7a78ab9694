//! Writes of config keys. Every command that writes keys becomes one [`WritePlan`], which changes nothing, so a rejection
//! leaves no partial write. The schema check, the quotas and the execution all use that plan.
//!
//! A write is rejected for the first of these that fails: its validation, the quotas, its namespace, its guard, its
//! precondition or the history that it needs, its plan, and the sessions that would own its keys. Entries that are already
//! in logs depend on this order.

mod cost;
mod execute;

use bytes::Bytes;

pub use self::cost::{KEY_ROWS_MAX, WriteCost};
use crate::domain::etcd::CONTENT_TYPE;
use crate::domain::keys::config::{ConfigHead, NewValue};
use crate::domain::keys::prefix::{PlanError, split_fault};
use crate::domain::{
    BatchOutcome, Command, ConfigAt, DeleteConfig, EtcdCommand, EtcdTxn, Fault, Guard, PutConfig, Rejection,
    RollbackConfig, RollbackPrefix, Tables, Txn, TxnOp, View, WriteBatch, WrittenValue,
};
use crate::{ConfigKey, NamespaceName};

/// A command that writes keys.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyWrite<'c> {
    Put(&'c PutConfig),
    Delete(&'c DeleteConfig),
    Rollback(&'c RollbackConfig),
    Txn(&'c Txn),
    Batch(&'c WriteBatch),
    RollbackPrefix(&'c RollbackPrefix),
    Etcd(&'c NamespaceName, &'c EtcdTxn),
}

impl Command {
    /// Returns the write of keys that this command is, if any.
    pub(crate) fn key_write(&self) -> Option<KeyWrite<'_>> {
        match self {
            Self::As { command, .. } | Self::Annotated { command, .. } | Self::Holding { command, .. } => {
                command.key_write()
            }
            Self::PutConfig(put) => Some(KeyWrite::Put(put)),
            Self::DeleteConfig(delete) => Some(KeyWrite::Delete(delete)),
            Self::RollbackConfig(rollback) => Some(KeyWrite::Rollback(rollback)),
            Self::Txn(txn) => Some(KeyWrite::Txn(txn)),
            Self::WriteBatch(batch) => Some(KeyWrite::Batch(batch)),
            Self::RollbackPrefix(rollback) => Some(KeyWrite::RollbackPrefix(rollback)),
            Self::Etcd(EtcdCommand::Txn { namespace, txn }) => Some(KeyWrite::Etcd(namespace, txn)),
            Self::Etcd(
                EtcdCommand::GrantLease { .. }
                | EtcdCommand::RevokeLease { .. }
                | EtcdCommand::Compact { .. }
                | EtcdCommand::Advertise { .. }
                | EtcdCommand::Serve { .. },
            )
            | Self::Found { .. }
            | Self::Tick
            | Self::CreateNamespace { .. }
            | Self::DeleteNamespace { .. }
            | Self::CreateSession { .. }
            | Self::EndSession { .. }
            | Self::Acquire(_)
            | Self::AcquireSet(_)
            | Self::CancelWait(_)
            | Self::Release { .. }
            | Self::ForceRelease { .. }
            | Self::Proclaim(_)
            | Self::Expire(_)
            | Self::Compact(_)
            | Self::SetSchema(_)
            | Self::History(_)
            | Self::Tree(_)
            | Self::HoldLock { .. }
            | Self::Lock(_)
            | Self::SetEncryptionKey { .. }
            | Self::NoteLease(_)
            | Self::Operate(_)
            | Self::Succession(_)
            | Self::Access(_) => None,
        }
    }

    /// Returns the namespace, if this is a write of config keys.
    #[must_use]
    pub fn written_namespace(&self) -> Option<&NamespaceName> {
        self.key_write().map(KeyWrite::namespace)
    }
}

impl<'c> KeyWrite<'c> {
    pub(crate) const fn namespace(self) -> &'c NamespaceName {
        self.scope().0
    }

    pub(crate) const fn scope(self) -> (&'c NamespaceName, Option<&'c Guard>) {
        match self {
            Self::Put(PutConfig { namespace, guard, .. })
            | Self::Delete(DeleteConfig { namespace, guard, .. })
            | Self::Rollback(RollbackConfig { namespace, guard, .. })
            | Self::Txn(Txn { namespace, guard, .. })
            | Self::Batch(WriteBatch { namespace, guard, .. })
            | Self::RollbackPrefix(RollbackPrefix { namespace, guard, .. }) => (namespace, guard.as_ref()),
            Self::Etcd(namespace, _) => (namespace, None),
        }
    }

    /// Returns the keys, values and media types that the command carries, in every branch.
    fn sent_values(self) -> Vec<(&'c ConfigKey, &'c Bytes, &'c str)> {
        match self {
            Self::Put(put) => vec![(&put.key, &put.value, &put.content_type)],
            Self::Txn(txn) => {
                let puts = txn.success.iter().chain(&txn.failure).filter_map(|op| match op {
                    TxnOp::Put { key, value, content_type, .. } => Some((key, value, &**content_type)),
                    TxnOp::Delete { .. } | TxnOp::Get { .. } => None,
                });
                puts.collect()
            }
            Self::Batch(batch) => {
                batch.puts().map(|(key, new)| (key, &new.value, &*new.content_type)).collect()
            }
            Self::Etcd(_, txn) => {
                txn.puts().filter_map(|put| Some((&put.key, put.value.as_ref()?, CONTENT_TYPE))).collect()
            }
            Self::Delete(_) | Self::Rollback(_) | Self::RollbackPrefix(_) => Vec::new(),
        }
    }
}

/// The change of one key. At least one of `head` and `new` exists.
#[derive(Debug)]
pub(crate) struct KeyChange {
    pub(crate) key: ConfigKey,
    pub(crate) head: Option<ConfigHead>,
    /// `None` deletes the key.
    pub(crate) new: Option<NewValue>,
    /// Whether `new` stands for the key's current value, which is read only when it is written.
    pub(crate) keeps_value: bool,
}

impl KeyChange {
    /// Returns the size of the key's value after the change; `None` if it is deleted.
    pub(crate) fn value_bytes(&self) -> Option<u64> {
        let kept = self.head.as_ref().filter(|_| self.keeps_value).map(|head| head.value_bytes);
        kept.or_else(|| self.new.as_ref().map(|new| new.value.len() as u64))
    }
}

/// What a write does to one state.
#[derive(Debug)]
pub(crate) struct WritePlan<'c> {
    pub(crate) write: KeyWrite<'c>,
    /// The changes, in the order of their events. A rejected plan has none.
    pub(crate) changes: Vec<KeyChange>,
    rejection: Option<Rejection>,
    /// The values that a rollback found to restore, including those that it then skips.
    pub(crate) restored: Vec<WrittenValue>,
    /// The rows that the search for the changes under a prefix read.
    pub(crate) rows_scanned: u64,
    /// The numbers of keys by what happens to them.
    pub(crate) counts: BatchOutcome,
    /// Whether the conditions held, for each transaction on the path.
    pub(crate) branches: Vec<bool>,
    /// The number of keys that each delete of an etcd transaction removes.
    pub(crate) deleted: Vec<u64>,
}

impl WritePlan<'_> {
    /// Adds a put, or a delete if `new` is `None`. The delete of an absent key is no change.
    pub(crate) fn add(&mut self, key: ConfigKey, head: Option<ConfigHead>, new: Option<NewValue>) {
        match (&head, &new) {
            (None, None) => return,
            (None, Some(_)) => self.counts.created += 1,
            (Some(_), Some(_)) => self.counts.updated += 1,
            (Some(_), None) => self.counts.deleted += 1,
        }
        self.changes.push(KeyChange { key, head, new, keeps_value: false });
    }

    /// Returns the values to validate: those of every branch of a transaction, and those that a rollback restores.
    pub(crate) fn values(&self) -> impl Iterator<Item = (&ConfigKey, &Bytes, &str)> {
        let restored = self.restored.iter().map(|old| (&old.key, &old.value, &*old.content_type));
        self.write.sent_values().into_iter().chain(restored)
    }
}

impl<T: Tables> View<'_, T> {
    /// Plans a command, if it writes keys.
    pub(crate) fn plan<'c>(&self, command: &'c Command) -> Result<Option<WritePlan<'c>>, Fault> {
        let Some(write) = command.key_write() else { return Ok(None) };
        let mut plan = WritePlan {
            write,
            changes: Vec::new(),
            rejection: None,
            restored: Vec::new(),
            rows_scanned: 0,
            counts: BatchOutcome::default(),
            branches: Vec::new(),
            deleted: Vec::new(),
        };
        // The rejection is only recorded here, because those of the earlier checks take precedence.
        if let Err(rejection) = split_fault(self.plan_changes(&mut plan))? {
            plan.changes = Vec::new();
            plan.rejection = Some(rejection);
        }
        Ok(Some(plan))
    }

    fn plan_changes(&self, plan: &mut WritePlan<'_>) -> Result<(), PlanError> {
        let namespace = plan.write.namespace();
        let (key, new) = match plan.write {
            KeyWrite::Put(PutConfig { key, value, content_type, session, managed_by, .. }) => {
                (key, Some(NewValue::new(value, content_type, session.as_ref(), managed_by)))
            }
            KeyWrite::Delete(delete) => (&delete.key, None),
            KeyWrite::Rollback(rollback) => {
                let old = self.restored_value(rollback)?;
                let new = NewValue::new(&old.value, &old.content_type, None, &rollback.managed_by);
                plan.restored.push(old);
                (&rollback.key, Some(new))
            }
            KeyWrite::Txn(txn) => return Ok(self.plan_txn(txn, plan)?),
            KeyWrite::Batch(batch) => return self.plan_batch(batch, plan),
            KeyWrite::RollbackPrefix(rollback) => return self.plan_rollback(rollback, plan),
            KeyWrite::Etcd(_, txn) => return self.plan_etcd_write(txn, plan),
        };
        plan.add(key.clone(), self.head(namespace, key)?, new);
        Ok(())
    }

    fn restored_value(&self, rollback: &RollbackConfig) -> Result<WrittenValue, PlanError> {
        let RollbackConfig { namespace, key, to, .. } = rollback;
        let meta = self.current_meta()?;
        if meta.revision < *to {
            return Err(Rejection::FutureRevision { revision: meta.revision }.into());
        }
        let oldest = self.compacted_revision(namespace)?;
        match self.config_at(namespace, key, *to, oldest)? {
            ConfigAt::Item(old) => Ok(WrittenValue::of(&old)),
            ConfigAt::Absent => Err(Rejection::KeyNotFound.into()),
            ConfigAt::Compacted => Err(Rejection::RevisionCompacted { oldest }.into()),
        }
    }
}
