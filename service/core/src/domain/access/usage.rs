//! The counters behind quotas, and the check of a command against them.
//!
//! Only growth is checked, so releases, deletes and shrinking writes pass even above a quota.
//!
//! The keys of a namespace may be older than cluster level 2. Each successful write there counts one more slice of them,
//! in key order, and only changes to keys that are already counted adjust the total.

use serde::{Deserialize, Serialize};

use crate::access::{
    AccountLimits, NamespaceUsage, Policy, QuotaExceeded, QuotaKind, Requester, SubjectPattern,
};
use crate::domain::earlier;
use crate::domain::entry::Entry;
use crate::domain::key_write::{KeyChange, KeyWrite, WritePlan};
use crate::domain::keys::config::ConfigHead;
use crate::domain::replay::Replay;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{
    ClaimOwner, ClaimRef, Command, EtcdCommand, Fault, LockCommand, Table, Tables, TreeAction, TreeCommand,
    View, locks::claim, tables::key, tables::record,
};
use crate::limits::{
    ACCOUNT_REPLAY_BYTES_MAX, ACCOUNT_REPLAY_RECORDS_MAX, COUNTED_KEYS_PER_ENTRY_MAX, DROPPED_PER_ENTRY_MAX,
};
use crate::{ConfigKey, NamespaceName};

/// The size of a namespace's current keys and values. Without a row, none of them is counted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NamespaceBytes {
    /// The total of the counted keys.
    pub(crate) bytes: u64,
    /// The last counted key; `None` once all are counted.
    pub(crate) counted_to: Option<ConfigKey>,
}

impl NamespaceBytes {
    pub(crate) fn counts(&self, key: &ConfigKey) -> bool {
        self.counted_to.as_ref().is_none_or(|last| key <= last)
    }
}

/// What an account has stored. It has a row only while it has a session or an idempotency record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountUsage {
    /// Live sessions.
    pub(crate) sessions: u64,
    /// Idempotency records that were made under a quota.
    pub(crate) replay_records: u64,
    /// The size of their stored responses.
    pub(crate) replay_bytes: u64,
    /// The low-water mark of those records, so that scans skip deleted rows. Invariant: no sequence number is lower.
    pub(crate) replay_from: u64,
}

/// A row of an account's idempotency records, with all that is needed to delete the record unread.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountReplay {
    /// The record's key.
    pub(crate) scope: [u8; 32],
    /// The size of its stored response.
    pub(crate) bytes: u64,
}

/// Returns the bytes that a key counts for, given the size of its value if it exists.
pub(crate) fn key_bytes(key: &ConfigKey, value_bytes: Option<u64>) -> u64 {
    value_bytes.map_or(0, |value| key.as_bytes().len() as u64 + value)
}

fn exceeded(target: &str, quota: QuotaKind, used: u64, more: u64, limit: u64) -> Option<QuotaExceeded> {
    (more > 0 && limit < used.saturating_add(more)).then(|| QuotaExceeded {
        target: target.to_owned(),
        quota,
        limit,
        used,
    })
}

impl<T: Tables> View<'_, T> {
    /// Returns what a namespace holds, if it exists.
    pub fn namespace_usage(&self, name: &NamespaceName) -> Result<Option<NamespaceUsage>, Fault> {
        let Some(namespace) = self.namespace(name)? else { return Ok(None) };
        let bytes = self.count_slice(name, self.namespace_bytes(name)?)?.bytes;
        Ok(Some(NamespaceUsage {
            bytes,
            keys: namespace.keys,
            claims: namespace.claims + namespace.lock_delays,
        }))
    }

    /// Returns the number of live sessions of an account.
    pub fn account_sessions(&self, account: &SubjectPattern) -> Result<u64, Fault> {
        Ok(self.account_usage(account)?.sessions)
    }

    /// Returns the quota that a command would exceed in this state if quotas were enforced for the requester.
    pub fn check_quota(
        &self,
        policy: &Policy,
        requester: &Requester,
        command: &Command,
    ) -> Result<Option<QuotaExceeded>, Fault> {
        let Some(limits) = policy.account_limits_if_enforced(requester) else { return Ok(None) };
        self.exceeded_quota(policy, &limits, command, self.plan(command)?.as_ref())
    }

    /// `plan` is that of a write of keys.
    pub(super) fn exceeded_quota(
        &self,
        policy: &Policy,
        limits: &AccountLimits,
        command: &Command,
        plan: Option<&WritePlan<'_>>,
    ) -> Result<Option<QuotaExceeded>, Fault> {
        match command {
            Command::As { command, .. }
            | Command::Annotated { command, .. }
            | Command::Holding { command, .. } => self.exceeded_quota(policy, limits, command, plan),
            Command::CreateSession { id, spec: _ } if self.session(id)?.is_some() => Ok(None),
            Command::CreateSession { .. } => self.exceeded_by_session(limits),
            Command::Lock(LockCommand::Close(close)) if self.hold(&close.lock)?.is_some() => Ok(None),
            Command::Lock(LockCommand::Close(close)) => {
                self.exceeded_by_claims(policy, &close.lock.namespace, 1)
            }
            Command::Acquire(acquire)
            | Command::Lock(
                LockCommand::Acquire { acquire, .. } | LockCommand::AcquireProvisionally { acquire, .. },
            ) => {
                if claim::known(self.tables(), &acquire.claim)?.is_some() {
                    return Ok(None);
                }
                if matches!(acquire.owner, ClaimOwner::OwnSession { .. })
                    && let Some(exceeded) = self.exceeded_by_session(limits)?
                {
                    return Ok(Some(exceeded));
                }
                self.exceeded_by_claims(policy, &acquire.claim.lock.namespace, 1)
            }
            Command::AcquireSet(set) => {
                let claim = ClaimRef::lock_set(set.namespace.clone(), set.claim.clone());
                if claim::known(self.tables(), &claim)?.is_some() {
                    return Ok(None);
                }
                // The set is a claim of its own, beside its parts.
                self.exceeded_by_claims(policy, &set.namespace, set.locks.len() as u64 + 1)
            }
            Command::PutConfig(_)
            | Command::RollbackConfig(_)
            | Command::Txn(_)
            | Command::WriteBatch(_)
            | Command::RollbackPrefix(_)
            | Command::Etcd(EtcdCommand::Txn { .. }) => plan.map_or(Ok(None), |plan| {
                self.exceeded_by_changes(policy, plan.write.namespace(), &plan.changes)
            }),
            Command::Etcd(EtcdCommand::GrantLease { .. })
            | Command::Tree(TreeCommand {
                action: TreeAction::Connect { .. } | TreeAction::Open { .. },
                ..
            }) => self.exceeded_by_session(limits),
            // Each request of a ZooKeeper client is checked when it runs.
            Command::Tree(_)
            | Command::Etcd(_)
            | Command::Found { .. }
            | Command::Tick
            | Command::CreateNamespace { .. }
            | Command::DeleteNamespace { .. }
            | Command::EndSession { .. }
            | Command::CancelWait(_)
            | Command::Release { .. }
            | Command::ForceRelease { .. }
            | Command::DeleteConfig(_)
            | Command::Expire(_)
            | Command::Compact(_)
            | Command::Proclaim(_)
            | Command::SetSchema(_)
            | Command::HoldLock { .. }
            | Command::Lock(
                LockCommand::Downgrade { .. }
                | LockCommand::Forfeit { .. }
                | LockCommand::Revoke { .. }
                | LockCommand::RevokeSession { .. }
                | LockCommand::Confirm { .. }
                | LockCommand::Withdraw { .. },
            )
            | Command::History(_)
            | Command::SetEncryptionKey { .. }
            | Command::NoteLease(_)
            | Command::Operate(_)
            | Command::Succession(_)
            | Command::Access(_) => Ok(None),
        }
    }

    fn exceeded_by_session(&self, limits: &AccountLimits) -> Result<Option<QuotaExceeded>, Fault> {
        let used = self.account_sessions(&limits.account)?;
        Ok(exceeded(limits.account.as_str(), QuotaKind::Sessions, used, 1, limits.sessions))
    }

    fn exceeded_by_claims(
        &self,
        policy: &Policy,
        name: &NamespaceName,
        claims: u64,
    ) -> Result<Option<QuotaExceeded>, Fault> {
        let (Some(limits), Some(namespace)) = (policy.namespace_limits(name), self.namespace(name)?) else {
            return Ok(None);
        };
        let used = namespace.claims + namespace.lock_delays;
        Ok(exceeded(name.as_str(), QuotaKind::Claims, used, claims, limits.claims))
    }

    /// Only the planned changes count: not the other branch of a transaction, nor a write that its plan rejects.
    pub(crate) fn exceeded_by_changes(
        &self,
        policy: &Policy,
        name: &NamespaceName,
        changes: &[KeyChange],
    ) -> Result<Option<QuotaExceeded>, Fault> {
        let Some(limits) = policy.namespace_limits(name) else { return Ok(None) };
        let mut added = NamespaceUsage::default();
        let mut removed = NamespaceUsage::default();
        for change in changes {
            removed.keys += u64::from(change.head.is_some());
            removed.bytes += key_bytes(&change.key, change.head.as_ref().map(|head| head.value_bytes));
            added.keys += u64::from(change.new.is_some());
            added.bytes += key_bytes(&change.key, change.value_bytes());
        }
        let keys = added.keys.saturating_sub(removed.keys);
        let bytes = added.bytes.saturating_sub(removed.bytes);
        if keys == 0 && bytes == 0 {
            return Ok(None);
        }
        let Some(used) = self.namespace_usage(name)? else { return Ok(None) };
        Ok(exceeded(name.as_str(), QuotaKind::Keys, used.keys, keys, limits.keys)
            .or_else(|| exceeded(name.as_str(), QuotaKind::Bytes, used.bytes, bytes, limits.bytes)))
    }

    fn account_usage(&self, account: &SubjectPattern) -> Result<AccountUsage, Fault> {
        Ok(record::read(self.tables(), Table::AccountUsage, &key::account(account))?.unwrap_or_default())
    }

    fn namespace_bytes(&self, name: &NamespaceName) -> Result<Option<NamespaceBytes>, Fault> {
        record::read(self.tables(), Table::NamespaceBytes, &key::namespace(name))
    }

    /// Returns `counted` with the next slice of uncounted keys added, if there are any.
    fn count_slice(
        &self,
        name: &NamespaceName,
        counted: Option<NamespaceBytes>,
    ) -> Result<NamespaceBytes, Fault> {
        let all = || KeyRange::prefix(key::config_prefix(name, b""));
        let (mut bytes, range) = match counted {
            None => (0, all()),
            Some(NamespaceBytes { bytes, counted_to: Some(last) }) => {
                (bytes, all().after(key::config(name, &last)))
            }
            Some(complete) => return Ok(complete),
        };
        let rows = record::rows(self.tables(), Table::ConfigHead, &range, COUNTED_KEYS_PER_ENTRY_MAX)?;
        let mut last = None;
        for (row, value) in &rows {
            let (_, key) = KeyReader::new(Table::ConfigHead, row).last_config()?;
            let head: ConfigHead = record::open(Table::ConfigHead, row, value)?;
            bytes += key_bytes(&key, Some(head.value_bytes));
            last = Some(key);
        }
        Ok(NamespaceBytes { bytes, counted_to: last.filter(|_| rows.len() == COUNTED_KEYS_PER_ENTRY_MAX) })
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Counts one more slice of the keys of the namespace that a command wrote to. The delete of one key counts none.
    pub(super) fn count_older_keys(&mut self, command: &Command) -> Result<(), Fault> {
        if !earlier::counts_no_keys(self.meta.level)
            && let Some(write) = command.key_write().filter(|write| !matches!(write, KeyWrite::Delete(_)))
        {
            let namespace = write.namespace();
            let view = self.view();
            let counted = view.namespace_bytes(namespace)?;
            if counted.as_ref().is_none_or(|counted| counted.counted_to.is_some()) {
                let counted = view.count_slice(namespace, counted)?;
                self.rows.put(Table::NamespaceBytes, key::namespace(namespace), &counted);
            }
        }
        Ok(())
    }

    /// Adjusts the bytes of a namespace to a key whose value changes in size. `None` is an absent key.
    pub(crate) fn resize_key(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        from: Option<u64>,
        to: Option<u64>,
    ) -> Result<(), Fault> {
        if from == to {
            return Ok(());
        }
        let counted = self.view().namespace_bytes(namespace)?;
        if let Some(mut counted) = counted.filter(|counted| counted.counts(key)) {
            counted.bytes = counted.bytes + key_bytes(key, to) - key_bytes(key, from);
            self.rows.put(Table::NamespaceBytes, key::namespace(namespace), &counted);
        }
        Ok(())
    }

    /// Deletes the counter of a namespace that is deleted.
    pub(crate) fn forget_namespace_bytes(&mut self, namespace: &NamespaceName) {
        self.rows.delete(Table::NamespaceBytes, key::namespace(namespace));
    }

    pub(super) fn update_account(
        &mut self,
        account: &SubjectPattern,
        change: impl FnOnce(&mut AccountUsage),
    ) -> Result<AccountUsage, Fault> {
        let mut usage = self.view().account_usage(account)?;
        change(&mut usage);
        if usage.sessions == 0 && usage.replay_records == 0 {
            self.rows.delete(Table::AccountUsage, key::account(account));
        } else {
            self.rows.put(Table::AccountUsage, key::account(account), &usage);
        }
        Ok(usage)
    }

    /// Charges a new idempotency record to an account. An account above its bounds loses its own oldest records, so that it
    /// cannot push those of others out of the store.
    pub(super) fn charge_replay(
        &mut self,
        account: &SubjectPattern,
        scope: [u8; 32],
        replay: &Replay,
    ) -> Result<(), Fault> {
        let sequence = replay.sequence;
        let bytes = replay.answer_bytes();
        let row = key::account_replay(account, sequence);
        self.rows.put(Table::AccountReplay, row, &AccountReplay { scope, bytes });
        self.rows.put(Table::ReplayAccount, key::replay_age(sequence), account);
        let usage = self.update_account(account, |usage| {
            if usage.replay_records == 0 {
                usage.replay_from = sequence;
            }
            usage.replay_records += 1;
            usage.replay_bytes += bytes;
        })?;
        if usage.replay_records > ACCOUNT_REPLAY_RECORDS_MAX || usage.replay_bytes > ACCOUNT_REPLAY_BYTES_MAX
        {
            self.drop_replays_of(account, usage)?;
        }
        Ok(())
    }

    fn drop_replays_of(&mut self, account: &SubjectPattern, mut usage: AccountUsage) -> Result<(), Fault> {
        let range = KeyRange::at_or_after(key::account_replay(account, usage.replay_from));
        let range = range.up_to(key::account_replay(account, u64::MAX));
        for (row, value) in record::rows(self.rows, Table::AccountReplay, &range, DROPPED_PER_ENTRY_MAX)? {
            let AccountReplay { scope, bytes } = record::open(Table::AccountReplay, &row, &value)?;
            let mut reader = KeyReader::new(Table::AccountReplay, &row);
            reader.text()?;
            let sequence = reader.number()?;
            self.delete_replay(&scope, sequence, bytes);
            self.delete_charge(account, sequence);
            usage.replay_records -= 1;
            usage.replay_bytes -= bytes;
            usage.replay_from = sequence + 1;
        }
        self.update_account(account, |stored| *stored = usage).map(drop)
    }

    /// Removes an idempotency record that is deleted from its account, if it has one.
    pub(crate) fn discharge_replay(&mut self, replay: &Replay) -> Result<(), Fault> {
        let account = self.rows.read(Table::ReplayAccount, &key::replay_age(replay.sequence))?;
        let Some(account) = account else { return Ok(()) };
        self.delete_charge(&account, replay.sequence);
        self.update_account(&account, |usage| {
            usage.replay_records -= 1;
            usage.replay_bytes -= replay.answer_bytes();
        })
        .map(drop)
    }

    fn delete_charge(&mut self, account: &SubjectPattern, sequence: u64) {
        self.rows.delete(Table::AccountReplay, key::account_replay(account, sequence));
        self.rows.delete(Table::ReplayAccount, key::replay_age(sequence));
    }
}
