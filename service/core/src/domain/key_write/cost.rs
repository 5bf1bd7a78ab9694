//! The work that a command causes on every member. A small command can copy large values, delete many keys, or compare them.
//!
//! A node checks the cost before it proposes the command. Apply does not, because its results are frozen.

use crate::domain::access::usage::key_bytes;
use crate::domain::key_write::KeyWrite;
use crate::domain::keys::prefix::{PlanError, split_fault};
use crate::domain::locks::claim;
use crate::domain::sessions::session::Session;
use crate::domain::{
    Command, Compare, EtcdCommand, EtcdOp, EtcdPut, EtcdTarget, EtcdTxn, Fault, KeyTest, ReadBudget,
    Rejection, Table, Tables, Txn, TxnOp, View, tables::key, tables::record,
};
use crate::domain::{HistoryCommand, LockCommand, NewRelease, ReleaseAction, ReleaseCommand, ZnodeOp};
use crate::limits::{LEASE_LONG_KEY_BYTES, LEASE_LONG_KEYS_BYTES_MAX, SESSION_OWNED_MAX};
use crate::{ConfigKey, NamespaceName, SessionId};

/// The most rows that contain a key when it is put or deleted, including deleted rows. The end of an ephemeral znode has that many.
pub const KEY_ROWS_MAX: u64 = 7;
/// Reading this many bytes costs as much as writing one.
const READ_BYTES_PER_WRITTEN: u64 = 16;
/// The bytes that reading a row counts for, besides its key.
const ROW_BYTES: u64 = 256;
/// Deleting ephemeral keys of up to this size in total counts as releasing locks.
const RELEASED_KEY_BYTES_MAX: u64 = 1 << 10;
/// A transaction that reads more stored values than this may take long to apply.
const VALUE_READS_MAX: usize = 4;

/// An upper bound of the work of a write in one state, whichever branch it takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WriteCost {
    /// Bytes of the keys and values that it puts, and of the keys that it deletes.
    pub written: u64,
    /// Bytes of the rows and values that its conditions read.
    pub read: u64,
}

impl WriteCost {
    /// Returns the bytes that count against a write rate.
    #[must_use]
    pub const fn charged_bytes(self) -> u64 {
        self.written + self.read / READ_BYTES_PER_WRITTEN
    }
}

impl Command {
    /// Returns the bytes of the keys, values and message that the command carries.
    #[must_use]
    pub fn sent_bytes(&self) -> usize {
        let carried = match (self.key_write(), self.inner()) {
            (Some(KeyWrite::Batch(batch)), _) => batch.bytes(),
            (Some(write), _) => {
                write.sent_values().iter().map(|(key, value, _)| key.as_bytes().len() + value.len()).sum()
            }
            (None, Self::SetSchema(set)) => set.document.as_ref().map_or(0, |document| document.len()),
            (None, Self::Proclaim(proclaim)) => proclaim.value.len(),
            (None, Self::Tree(tree)) => tree.sent_bytes(),
            (None, _) => 0,
        };
        carried + self.annotation().map_or(0, |annotation| annotation.message.len())
    }

    /// Returns the bytes of the values that it carries. Each is stored once, whereas a key is part of several rows.
    #[must_use]
    pub fn sent_value_bytes(&self) -> usize {
        match (self.key_write(), self.inner()) {
            (Some(KeyWrite::Put(put)), _) => put.value.len(),
            (Some(write), _) => write.sent_values().iter().map(|(_, value, _)| value.len()).sum(),
            (None, Self::Tree(tree)) => tree.ops().filter_map(ZnodeOp::data).map(bytes::Bytes::len).sum(),
            (None, _) => 0,
        }
    }

    /// Returns the sessions that it ends by name.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others name none")]
    pub fn ended_sessions(&self) -> Vec<SessionId> {
        match self.inner() {
            Self::EndSession { id }
            | Self::Lock(LockCommand::Forfeit { session: id } | LockCommand::RevokeSession { session: id }) =>
            {
                vec![id.clone()]
            }
            Self::Etcd(EtcdCommand::RevokeLease { id }) => vec![SessionId::lease(*id)],
            Self::Expire(expire) => expire.sessions.iter().map(|session| session.id.clone()).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns whether it puts or deletes keys or znodes.
    #[must_use]
    pub fn writes_keys(&self) -> bool {
        self.key_write().is_some() || matches!(self.inner(), Self::Tree(tree) if tree.ops().next().is_some())
    }

    /// Returns whether only [`View::write_cost`] knows its cost, which [`Command::sent_bytes`] does not bound.
    #[must_use]
    pub fn has_stored_cost(&self) -> bool {
        new_release(self).is_some()
            || self.key_write().is_some_and(|write| match write {
                KeyWrite::Put(_) | KeyWrite::Delete(_) => false,
                KeyWrite::Rollback(_) | KeyWrite::RollbackPrefix(_) => true,
                KeyWrite::Batch(batch) => batch.prune || batch.unchanged_since.is_some(),
                KeyWrite::Txn(txn) => compared_values(txn).next().is_some(),
                KeyWrite::Etcd(_, txn) => {
                    txn.has_long_apply()
                        || value_reads(txn) > 0
                        || txn.puts().any(|put| long_key_lease(put).is_some())
                }
            })
    }

    /// Returns whether it may read or write many keys, so that applying it can take longer than a heartbeat interval.
    #[must_use]
    pub fn has_long_apply(&self) -> bool {
        match (self.key_write(), self.inner()) {
            (Some(KeyWrite::Put(_) | KeyWrite::Delete(_) | KeyWrite::Rollback(_)), _) => false,
            (Some(KeyWrite::Batch(_) | KeyWrite::RollbackPrefix(_)), _)
            | (None, Self::Etcd(EtcdCommand::RevokeLease { .. }) | Self::History(_)) => true,
            (Some(KeyWrite::Txn(txn)), _) => compared_values(txn).count() > VALUE_READS_MAX,
            (Some(KeyWrite::Etcd(_, txn)), _) => {
                txn.has_long_apply()
                    || value_reads(txn) > VALUE_READS_MAX
                    || txn.success.len().max(txn.failure.len()) > crate::limits::TXN_OPS_MAX
            }
            (None, Self::EndSession { id }) => id.owns_only_keys(),
            (None, Self::Expire(expire)) => expire.sessions.iter().any(|session| session.id.owns_only_keys()),
            (None, Self::Tree(tree)) => tree.has_long_apply(),
            (None, Self::Succession(_)) => self.begins_history(),
            (None, _) => false,
        }
    }
}

fn new_release(command: &Command) -> Option<(&ReleaseCommand, &NewRelease)> {
    let Command::History(HistoryCommand::Release(command)) = command.inner() else { return None };
    if let ReleaseAction::Create(new) = &command.action { Some((command, new)) } else { None }
}

fn compared_values(txn: &Txn) -> impl Iterator<Item = &ConfigKey> {
    txn.compare.iter().filter_map(|compare| match compare {
        Compare::Key { key, test: KeyTest::Value(..) } => Some(key),
        Compare::Key { .. } | Compare::Lock { .. } => None,
    })
}

/// Returns the number of its conditions and puts that read a stored value.
fn value_reads(txn: &EtcdTxn) -> usize {
    txn.compares().filter(|compare| matches!(compare.target, EtcdTarget::Value(_))).count()
        + txn.puts().filter(|put| put.value.is_none()).count()
}

/// Returns the lease to which a put attaches a long key.
fn long_key_lease(put: &EtcdPut) -> Option<SessionId> {
    put.lease
        .filter(|lease| *lease != 0 && put.key.as_bytes().len() > LEASE_LONG_KEY_BYTES)
        .map(SessionId::lease)
}

impl<T: Tables> View<'_, T> {
    /// Returns the cost of a command in this state. It is rejected if its branches together examine too many keys, or if it
    /// would make the end of a lease too costly, which cannot be refused later.
    pub fn write_cost(&self, command: &Command) -> Result<Result<WriteCost, Rejection>, Fault> {
        let mut cost = WriteCost { written: command.sent_bytes() as u64, read: 0 };
        if let Some((ReleaseCommand { namespace, prefix, .. }, new)) = new_release(command) {
            cost.written = split_fault(self.plan_release(namespace, new.base.iter().chain([prefix])))?
                .map_or(0, |(_, bytes)| bytes);
        }
        match command.key_write() {
            None | Some(KeyWrite::Put(_) | KeyWrite::Delete(_)) => {}
            Some(KeyWrite::Rollback(_) | KeyWrite::Batch(_) | KeyWrite::RollbackPrefix(_)) => {
                if let Some(plan) = self.plan(command)? {
                    let changed =
                        plan.changes.iter().map(|it| key_bytes(&it.key, it.value_bytes().or(Some(0))));
                    cost.written = cost.written.max(changed.sum());
                    cost.read = plan.rows_scanned * ROW_BYTES;
                    cost.read += plan.restored.iter().map(|old| old.value.len() as u64).sum::<u64>();
                }
            }
            Some(KeyWrite::Txn(txn)) => {
                let gets =
                    txn.success.iter().chain(&txn.failure).filter(|op| matches!(op, TxnOp::Get { .. }));
                for key in compared_values(txn).chain(gets.map(TxnOp::key)) {
                    cost.read += self.head(&txn.namespace, key)?.map_or(0, |head| head.value_bytes);
                }
            }
            Some(KeyWrite::Etcd(namespace, txn)) => {
                if let Some(max) = self.exceeded_lease_limit(namespace, txn)? {
                    return Ok(Err(Rejection::SessionOwnsTooMuch { max }));
                }
                return Ok(split_fault(self.add_etcd_cost(namespace, txn, &mut cost))?.map(|()| cost));
            }
        }
        Ok(Ok(cost))
    }

    /// Returns the bytes of the keys that the end of a session deletes, or 0 if they are as few as those of its locks would be. It
    /// stops counting above `limit`.
    pub fn session_end_bytes(&self, id: &SessionId, limit: u64) -> Result<u64, Fault> {
        let mut bytes = 0;
        let range = key::KeyRange::prefix(key::session_prefix(id));
        record::scan::<Fault>(self.tables(), Table::SessionKey, &range, |row, _| {
            bytes += row.len() as u64;
            Ok(bytes <= limit.max(RELEASED_KEY_BYTES_MAX))
        })?;
        Ok(if bytes <= RELEASED_KEY_BYTES_MAX { 0 } else { bytes })
    }

    /// Returns whether a command that adds no data ends nothing either. It can still leave a tombstone, a hold or a stored response,
    /// and clients can send any number of them.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others are bounded, or count as deletes")]
    pub fn leaves_only_a_record(&self, command: &Command) -> Result<bool, Fault> {
        Ok(match command.inner() {
            Command::Release { claim } => claim::known(self.tables(), claim)?.is_none(),
            Command::EndSession { id }
            | Command::Lock(
                LockCommand::Forfeit { session: id } | LockCommand::RevokeSession { session: id },
            ) => self.session(id)?.is_none(),
            Command::DeleteConfig(delete) => self.head(&delete.namespace, &delete.key)?.is_none(),
            Command::Lock(LockCommand::Close(_)) => true,
            _ => false,
        })
    }

    /// Returns whether a command that puts nothing deletes only a few keys that sessions own. Clients of etcd and ZooKeeper release
    /// their locks that way.
    pub fn only_releases(&self, command: &Command) -> Result<bool, Fault> {
        let mut keys: Vec<&[u8]> = Vec::new();
        let namespace = match (command.key_write(), command.inner()) {
            (Some(KeyWrite::Delete(delete)), _) => {
                keys.push(delete.key.as_bytes());
                &delete.namespace
            }
            (Some(KeyWrite::Etcd(namespace, txn)), _) => {
                for op in txn.ops() {
                    match op {
                        EtcdOp::Delete { span, .. } if span.is_single() => keys.push(&span.key),
                        EtcdOp::Delete { .. } => return Ok(false),
                        EtcdOp::Put(_) | EtcdOp::Range(_) | EtcdOp::Txn(_) => {}
                    }
                }
                namespace
            }
            (None, Command::Tree(tree)) => {
                for op in tree.ops() {
                    if let ZnodeOp::Delete { path, .. } = op {
                        keys.push(path.as_bytes());
                    }
                }
                &tree.namespace
            }
            _ => return Ok(false),
        };
        if keys.iter().map(|key| key.len() as u64).sum::<u64>() > RELEASED_KEY_BYTES_MAX {
            return Ok(false);
        }
        for key in keys.into_iter().flat_map(ConfigKey::from_bytes) {
            if self.head(namespace, &key)?.is_some_and(|head| head.session.is_none()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn exceeded_lease_limit(&self, namespace: &NamespaceName, txn: &EtcdTxn) -> Result<Option<u64>, Fault> {
        let mut added = 0;
        for (put, id) in txn.puts().filter_map(|put| Some((put, long_key_lease(put)?))) {
            if self.head(namespace, &put.key)?.is_some_and(|head| head.session.as_ref() == Some(&id)) {
                continue;
            }
            added += 1;
            let lease: Option<Session> = record::read(self.tables(), Table::Session, &key::session(&id))?;
            let max = SESSION_OWNED_MAX.max(LEASE_LONG_KEYS_BYTES_MAX / put.key.as_bytes().len() as u64);
            if lease.is_some_and(|lease| max < lease.owned + added) {
                return Ok(Some(max));
            }
        }
        Ok(None)
    }

    /// Counts every branch, because another write can change the path before this one is applied.
    fn add_etcd_cost(
        &self,
        namespace: &NamespaceName,
        txn: &EtcdTxn,
        cost: &mut WriteCost,
    ) -> Result<(), PlanError> {
        let budget = &mut ReadBudget::entry();
        for compare in txn.compares() {
            let reads_values = matches!(compare.target, EtcdTarget::Value(_));
            self.each_head(namespace, &compare.span, budget, |key, head, _| {
                cost.read +=
                    ROW_BYTES + key_bytes(&key, Some(if reads_values { head.value_bytes } else { 0 }));
                Ok(())
            })?;
        }
        for op in txn.ops() {
            match op {
                EtcdOp::Put(EtcdPut { key, value: None, .. }) => {
                    cost.written += key_bytes(key, self.head(namespace, key)?.map(|head| head.value_bytes));
                }
                EtcdOp::Delete { span, .. } => self.each_head(namespace, span, budget, |key, _, _| {
                    cost.written += key.as_bytes().len() as u64;
                    Ok(())
                })?,
                EtcdOp::Put(_) | EtcdOp::Range(_) | EtcdOp::Txn(_) => {}
            }
        }
        Ok(())
    }
}
