//! Reads for etcd's API: the results of a transaction, leases, and the state that only that API has.

mod range;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_types::internal::LEASE_PREFIX;

use crate::domain::keys::compaction::Superseded;
use crate::domain::keys::config::ConfigHead;
use crate::domain::keys::prefix::{PlanError, split_fault};
use crate::domain::sessions::session::keys_of;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{
    ConfigItem, EtcdLimit, EtcdOp, EtcdOutcome, EtcdRange, EtcdTxn, Fault, KeySpan, Meta, Rejection, Table,
    Tables, View, tables::key, tables::record,
};
use crate::limits::{ETCD_KEYS_MAX, ETCD_RESPONSE_BYTES_MAX, PAGE_ROWS_MAX};
use crate::{ConfigKey, NamespaceName, NodeId, Revision, SessionId};

/// The memory of an item besides its key and value.
const ITEM_BYTES: u64 = 256;
/// The results of one transaction share each value of at least this size.
const SHARED_VALUE_BYTES_MIN: usize = 1 << 10;
/// The part of a result that a front end may have encoded and not yet sent.
const ENCODED_BYTES: u64 = 1 << 20;

/// The work that one request may still do. Beyond it, the request is rejected with an [`EtcdLimit`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadBudget {
    /// Rows to examine.
    pub keys: u64,
    /// Bytes of keys and values to read.
    pub bytes: u64,
}

impl ReadBudget {
    /// Returns the budget of a log entry.
    pub(crate) const fn entry() -> Self {
        Self { keys: ETCD_KEYS_MAX, bytes: ETCD_RESPONSE_BYTES_MAX }
    }

    /// Returns the budget of a response.
    #[must_use]
    pub const fn response() -> Self {
        Self { keys: u64::MAX, bytes: ETCD_RESPONSE_BYTES_MAX }
    }

    fn take_key(&mut self) -> Result<(), EtcdLimit> {
        self.keys = self.keys.checked_sub(1).ok_or(EtcdLimit::Keys)?;
        Ok(())
    }

    /// Checks that these bytes could be taken.
    fn check_bytes(&self, bytes: u64) -> Result<(), EtcdLimit> {
        if bytes <= self.bytes { Ok(()) } else { Err(EtcdLimit::Bytes) }
    }

    pub(super) fn take_bytes(&mut self, bytes: u64) -> Result<(), EtcdLimit> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or(EtcdLimit::Bytes)?;
        Ok(())
    }
}

/// The result of one operation. Each has the store's revision after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EtcdResult {
    /// The keys that were read.
    Range(Revision, RangeResult),
    /// The item that was replaced, if it was asked for.
    Put(Revision, Option<ConfigItem>),
    /// The number of deleted keys, and their items if they were asked for.
    Delete(Revision, u64, Vec<ConfigItem>),
    /// Whether the conditions held, and the results of that branch.
    Txn(bool, Vec<Self>),
}

impl EtcdResult {
    /// Returns the memory that it takes while it is sent. Beyond what is encoded at a time, a shared value counts once.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let mut bytes = 0;
        self.add_bytes(&mut bytes, &mut BTreeSet::new());
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    fn add_bytes(&self, bytes: &mut u64, counted: &mut BTreeSet<usize>) {
        let items = match self {
            Self::Range(_, RangeResult { items, .. }) | Self::Delete(_, _, items) => items.as_slice(),
            Self::Put(_, replaced) => replaced.as_slice(),
            Self::Txn(_, results) => {
                *bytes += ITEM_BYTES * results.len() as u64;
                return results.iter().for_each(|result| result.add_bytes(bytes, counted));
            }
        };
        for ConfigItem { key, value, .. } in items {
            let is_new = value.len() < SHARED_VALUE_BYTES_MIN || counted.insert(value.as_ptr().addr());
            *bytes += item_bytes(key) + if is_new || *bytes < ENCODED_BYTES { value.len() as u64 } else { 0 };
        }
    }
}

/// Returns the memory of an item without its value.
fn item_bytes(key: &ConfigKey) -> u64 {
    ITEM_BYTES + key.as_bytes().len() as u64
}

/// The result of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeResult {
    /// The items. Without values, they have empty ones.
    pub items: Vec<ConfigItem>,
    /// Whether the limit left some out.
    pub more: bool,
    /// The number of keys in the span, before filters and limit.
    pub count: u64,
}

/// The state at some point of a transaction: the keys that it has written so far are at `after`, and all others at `before`.
#[derive(Debug)]
struct Moment {
    before: Revision,
    after: Revision,
    written: Vec<KeySpan>,
}

impl Moment {
    const fn at(revision: Revision) -> Self {
        Self { before: revision, after: revision, written: Vec::new() }
    }

    fn has_written(&self, key: &ConfigKey) -> bool {
        self.written.iter().any(|span| span.contains(key.as_bytes()))
    }

    fn revision_of(&self, key: &ConfigKey) -> Revision {
        if self.has_written(key) { self.after } else { self.before }
    }

    const fn revision(&self) -> Revision {
        if self.written.is_empty() { self.before } else { self.after }
    }
}

/// Reads the results of one transaction.
struct ResultReader<'r, T: Tables> {
    view: View<'r, T>,
    namespace: &'r NamespaceName,
    created: Revision,
    meta: &'r Meta,
    branches: std::slice::Iter<'r, bool>,
    deleted: std::slice::Iter<'r, u64>,
    budget: ReadBudget,
    /// If the result is a page: the size at which it ends. Its keys beyond the limit are not counted then.
    page_bytes: Option<u64>,
    /// The large values that were read, if several operations may return them.
    values: Option<BTreeMap<(Revision, ConfigKey), Bytes>>,
}

impl<T: Tables> ResultReader<'_, T> {
    fn value(&mut self, item: &ConfigItem) -> Result<Bytes, Fault> {
        let version = || (item.mod_revision, item.key.clone());
        if let Some(value) = self.values.as_ref().and_then(|values| values.get(&version())) {
            return Ok(value.clone());
        }
        let stored = self.view.config_version(self.namespace, &item.key, item.mod_revision)?;
        let value = stored.map(|stored| stored.value).unwrap_or_default();
        if let Some(values) = self.values.as_mut().filter(|_| value.len() >= SHARED_VALUE_BYTES_MIN) {
            values.insert(version(), value.clone());
        }
        Ok(value)
    }

    fn txn(&mut self, txn: &EtcdTxn, now: &mut Moment) -> Result<EtcdResult, PlanError> {
        let succeeded = self.branches.next().copied().unwrap_or_default();
        let results = txn.branch(succeeded).iter().map(|op| self.op(op, now)).collect::<Result<_, _>>()?;
        Ok(EtcdResult::Txn(succeeded, results))
    }

    fn op(&mut self, op: &EtcdOp, now: &mut Moment) -> Result<EtcdResult, PlanError> {
        let mut previous = |span: &KeySpan, is_wanted: bool, now: &Moment| {
            let range = EtcdRange { span: span.clone(), ..EtcdRange::default() };
            if is_wanted { self.range(&range, now).map(|found| found.items) } else { Ok(Vec::new()) }
        };
        Ok(match op {
            EtcdOp::Range(range) => {
                let earlier = range.at.map(Moment::at);
                EtcdResult::Range(now.revision(), self.range(range, earlier.as_ref().unwrap_or(now))?)
            }
            EtcdOp::Put(put) => {
                let span = KeySpan::single(Bytes::copy_from_slice(put.key.as_bytes()));
                let replaced = previous(&span, put.prev_kv, now)?.pop();
                now.written.push(span);
                EtcdResult::Put(now.revision(), replaced)
            }
            EtcdOp::Delete { span, prev_kv } => {
                let items = previous(span, *prev_kv, now)?;
                let deleted = self.deleted.next().copied().unwrap_or_default();
                now.written.extend((deleted > 0).then(|| span.clone()));
                EtcdResult::Delete(now.revision(), deleted, items)
            }
            EtcdOp::Txn(nested) => self.txn(nested, now)?,
        })
    }
}

impl<T: Tables> View<'_, T> {
    /// Returns the revision and the result of a transaction. `applied` is its outcome, which this state must include.
    /// Without one, the transaction must not write, and runs on this state.
    pub fn etcd_result(
        &self,
        namespace: &NamespaceName,
        txn: &EtcdTxn,
        applied: Option<&EtcdOutcome>,
        budget: ReadBudget,
    ) -> Result<Result<(Revision, EtcdResult), Rejection>, Fault> {
        self.etcd_result_or_page(namespace, txn, applied, budget, None)
    }

    /// Like [`Self::etcd_result`]. With `page_bytes`, a range in the order of the keys returns items up to that size, or only its
    /// first one, and has no valid count. Its work then depends on its limit, and not on the keys that follow.
    pub fn etcd_result_or_page(
        &self,
        namespace: &NamespaceName,
        txn: &EtcdTxn,
        applied: Option<&EtcdOutcome>,
        mut budget: ReadBudget,
        page_bytes: Option<u64>,
    ) -> Result<Result<(Revision, EtcdResult), Rejection>, Fault> {
        let meta = &self.meta()?;
        let read = || {
            let outcome = match applied {
                Some(outcome) => outcome,
                None => &EtcdOutcome {
                    branches: self
                        .plan_etcd(namespace, txn, meta, &mut budget, crate::domain::KeySpan::common_prefix)?
                        .branches,
                    before: meta.revision,
                    revision: meta.revision,
                    deleted: Vec::new(),
                },
            };
            let created = self.namespace(namespace)?.ok_or(Rejection::NamespaceNotFound)?.create_revision;
            let branches = outcome.branches.iter();
            let deleted = outcome.deleted.iter();
            let values = (txn.ops().len() > 1).then(BTreeMap::new);
            let mut reader = ResultReader {
                view: View::with_meta(self.tables(), meta),
                namespace,
                created,
                meta,
                branches,
                deleted,
                budget,
                page_bytes,
                values,
            };
            let mut now = Moment { after: outcome.revision, ..Moment::at(outcome.before) };
            Ok((outcome.revision, reader.txn(txn, &mut now)?))
        };
        split_fault(read())
    }

    /// Returns the item that a revision replaced or deleted, if there was one and it is retained.
    pub fn superseded_item(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        by: Revision,
    ) -> Result<Option<ConfigItem>, Fault> {
        let row = key::config_by_revision(by, namespace, key);
        match record::read::<Superseded>(self.tables(), Table::Superseded, &row)? {
            Some(superseded) => self.config_version(namespace, key, superseded.version),
            None => Ok(None),
        }
    }

    /// Returns the revision of the last compaction by an etcd client.
    pub fn etcd_floor(&self, namespace: &NamespaceName) -> Result<Option<Revision>, Fault> {
        record::read(self.tables(), Table::EtcdFloor, &key::namespace(namespace))
    }

    /// Returns the namespace that etcd clients write, if the cluster has recorded one.
    pub fn etcd_namespace(&self) -> Result<Option<NamespaceName>, Fault> {
        record::read(self.tables(), Table::EtcdNamespace, &[])
    }

    /// Returns a lease that has keys in a wanted namespace, with that namespace.
    pub fn lease_with_keys_in(
        &self,
        is_wanted: impl Fn(&NamespaceName) -> bool,
    ) -> Result<Option<(SessionId, NamespaceName)>, Fault> {
        for lease in self.leases()? {
            if let Some((namespace, _)) =
                self.session_keys(&lease)?.into_iter().find(|(name, _)| is_wanted(name))
            {
                return Ok(Some((lease, namespace)));
            }
        }
        Ok(None)
    }

    /// Returns the URLs at which members serve etcd clients.
    pub fn etcd_urls(&self) -> Result<BTreeMap<NodeId, String>, Fault> {
        let rows = self.collect_all(Table::EtcdMember, |row, value| {
            Ok((KeyReader::new(Table::EtcdMember, row).node()?, record::open(Table::EtcdMember, row, value)?))
        });
        Ok(rows?.into_iter().collect())
    }

    /// Returns the sessions of all leases.
    pub fn leases(&self) -> Result<Vec<SessionId>, Fault> {
        let rows =
            record::rows(self.tables(), Table::Session, &KeyRange::prefix(LEASE_PREFIX.into()), usize::MAX)?;
        rows.iter().map(|(row, _)| KeyReader::new(Table::Session, row).last_session()).collect()
    }

    /// Returns the keys that a session owns.
    pub fn session_keys(&self, id: &SessionId) -> Result<Vec<(NamespaceName, ConfigKey)>, Fault> {
        keys_of(self.tables(), id)
    }

    /// Visits the keys of a span in order.
    pub(crate) fn each_head(
        &self,
        namespace: &NamespaceName,
        span: &KeySpan,
        budget: &mut ReadBudget,
        mut visit: impl FnMut(ConfigKey, ConfigHead, &mut ReadBudget) -> Result<(), PlanError>,
    ) -> Result<(), PlanError> {
        if !span.is_single() {
            return self.each_row(Table::ConfigHead, span.rows(namespace), budget, |row, value, budget| {
                let (_, key) = KeyReader::new(Table::ConfigHead, row).last_config()?;
                visit(key, record::open(Table::ConfigHead, row, value)?, budget)
            });
        }
        let Ok(key) = ConfigKey::from_bytes(&span.key) else { return Ok(()) };
        let Some(head) = self.head(namespace, &key)? else { return Ok(()) };
        budget.take_key()?;
        visit(key, head, budget)
    }

    fn each_row(
        &self,
        table: Table,
        mut range: KeyRange,
        budget: &mut ReadBudget,
        mut visit: impl FnMut(&[u8], &[u8], &mut ReadBudget) -> Result<(), PlanError>,
    ) -> Result<(), PlanError> {
        loop {
            let limit = usize::try_from(budget.keys).unwrap_or(usize::MAX).min(PAGE_ROWS_MAX) + 1;
            let mut rows = record::rows(self.tables(), table, &range, limit)?;
            for (row, value) in &rows {
                budget.take_key()?;
                visit(row, value, budget)?;
            }
            match rows.pop() {
                Some((last, _)) if rows.len() + 1 == limit => range = range.after(last),
                Some(_) | None => return Ok(()),
            }
        }
    }
}
