//! The rows of the policy, and its changes. Every change updates both the rows and the machine's [`Policy`].

use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::Revision;
use crate::access::{AccessChange, KeySet, KeySource, Kind, Policy, Record, Spec, StoredRecord};
use crate::domain::RestoreKind;
use crate::domain::entry::Entry;
use crate::domain::{
    Change, Fault, Outcome, Rejection, Success, Table, Tables, View, tables::key, tables::record,
};
use crate::limits::PAGE_ROWS_MAX;

/// A row of [`Table::Policy`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PolicyRow {
    /// The revision of the last change.
    Revision(Revision),
    Record(StoredRecord),
    /// The keys of an issuer.
    Keys(KeySource, KeySet),
}

impl PolicyRow {
    pub(crate) fn key(&self) -> Vec<u8> {
        match self {
            Self::Revision(_) => key::POLICY_REVISION.to_vec(),
            Self::Record(StoredRecord { record, .. }) => key::policy_record(record.kind(), &record.name),
            Self::Keys(source, _) => key::issuer_keys(source),
        }
    }

    fn add_to(self, policy: &mut Policy) {
        match self {
            Self::Revision(revision) => policy.set_revision(revision),
            Self::Record(stored) => policy.insert(stored),
            Self::Keys(source, keys) => policy.set_keys(&source, Some(keys)),
        }
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns [`Policy::revision`] without reading the policy.
    pub fn policy_revision(&self) -> Result<Revision, Fault> {
        match record::read(self.tables(), Table::Policy, key::POLICY_REVISION)? {
            None => Ok(Revision::ZERO),
            Some(PolicyRow::Revision(revision)) => Ok(revision),
            Some(PolicyRow::Record(_) | PolicyRow::Keys(..)) => {
                Err(Fault::damaged(Table::Policy, key::POLICY_REVISION, "it is not a revision"))
            }
        }
    }

    /// Reads the whole policy.
    pub fn policy(&self) -> Result<Policy, Fault> {
        let mut policy = Policy::default();
        self.collect_all(Table::Policy, |key, value| {
            record::open::<PolicyRow>(Table::Policy, key, value).map(|row| row.add_to(&mut policy))
        })?;
        Ok(policy)
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Changes the policy. A change that has no effect takes no revision.
    pub(crate) fn change_access(&mut self, change: &AccessChange) -> Outcome {
        let (revision, existed) = match change {
            AccessChange::Put(record) => {
                self.policy.check_put(record).map_err(Rejection::InvalidAccess)?;
                let old = self.policy.get(record.kind(), &record.name).map(|old| old.record.clone());
                let revision = (old.as_ref() != Some(record)).then(|| self.put_record(record, old.as_ref()));
                (revision, old.is_some())
            }
            AccessChange::Delete { kind, name } => {
                let existed = self.policy.get(*kind, name).is_some();
                let revision = existed.then(|| self.take_policy_revision());
                if existed {
                    self.delete_record(*kind, name);
                }
                (revision, existed)
            }
            AccessChange::SetKeys { source, keys } => {
                self.policy.check_keys(source, keys).map_err(Rejection::InvalidAccess)?;
                let old = self.policy.keys(source);
                let existed = old.is_some();
                let is_changed = old != Some(keys);
                if is_changed {
                    self.put_policy_row(PolicyRow::Keys(source.clone(), keys.clone()));
                }
                (is_changed.then(|| self.take_policy_revision()), existed)
            }
        };
        Ok(Success::AccessChanged { revision, existed })
    }

    fn put_record(&mut self, record: &Record, old: Option<&Record>) -> Revision {
        if let (Spec::Issuer(new), Some(Spec::Issuer(old))) = (&record.spec, old.map(|old| &old.spec))
            && (new.url != old.url || new.ca_pem != old.ca_pem)
        {
            self.delete_keys(&KeySource::Oidc(record.name.clone()));
        }
        let revision = self.take_policy_revision();
        self.put_policy_row(PolicyRow::Record(StoredRecord { record: record.clone(), revision }));
        revision
    }

    fn take_policy_revision(&mut self) -> Revision {
        let revision = self.take_revision();
        self.put_policy_row(PolicyRow::Revision(revision));
        self.emit(revision, Change::PolicyChanged);
        revision
    }

    fn put_policy_row(&mut self, row: PolicyRow) {
        self.rows.put(Table::Policy, row.key(), &row);
        row.add_to(Arc::make_mut(self.policy));
    }

    fn delete_record(&mut self, kind: Kind, name: &str) {
        self.rows.delete(Table::Policy, key::policy_record(kind, name));
        Arc::make_mut(self.policy).remove(kind, name);
        if kind == Kind::Issuer {
            self.delete_keys(&KeySource::Oidc(name.to_owned()));
        }
    }

    fn delete_keys(&mut self, source: &KeySource) {
        if self.policy.keys(source).is_some() {
            self.rows.delete(Table::Policy, key::issuer_keys(source));
            Arc::make_mut(self.policy).set_keys(source, None);
        }
    }

    /// Withdraws a batch of the access that may have been withdrawn since a backup was taken. It suspends static tokens, and deletes
    /// what its source can supply again: managed bindings and issuer keys. Returns whether more may be left.
    pub(crate) fn drop_restored_access(&mut self, kind: RestoreKind) -> bool {
        if kind == RestoreKind::Takeover {
            return false;
        }
        let managed =
            self.policy.records(Kind::Binding).filter(|stored| !stored.record.managed_by.is_empty());
        let is_suspect = |stored: &&StoredRecord| {
            kind != RestoreKind::Recovery && matches!(stored.record.spec, Spec::Token(_))
        };
        let records = self.policy.records(Kind::Token).filter(is_suspect).chain(managed).take(PAGE_ROWS_MAX);
        let records = Vec::from_iter(records.map(|stored| stored.record.clone()));
        let sources: Vec<_> = self.policy.key_sources().cloned().collect();
        if records.is_empty() && sources.is_empty() {
            return false;
        }
        let more = records.len() == PAGE_ROWS_MAX;
        let revision = self.meta.revision;
        for record in records {
            if let Spec::Token(token) = record.spec {
                let record = Record { spec: Spec::SuspendedToken(token), ..record };
                self.put_policy_row(PolicyRow::Record(StoredRecord { record, revision }));
            } else {
                self.delete_record(record.kind(), &record.name);
            }
        }
        for source in &sources {
            self.delete_keys(source);
        }
        self.put_policy_row(PolicyRow::Revision(revision));
        more
    }
}
