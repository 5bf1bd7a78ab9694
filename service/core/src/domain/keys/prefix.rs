//! Writes of many keys in one revision: a batch of puts and deletes, and the rollback of a prefix.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::domain::key_write::WritePlan;
use crate::domain::keys::config::{ConfigHead, NewValue};
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::versions::VersionCursor;
use crate::domain::{
    ConfigItem, Fault, Guard, Rejection, Table, Tables, View, WrittenValue, tables::key, tables::record,
};
use crate::limits::{BATCH_BYTES_MAX, BATCH_KEYS_MAX, PREFIX_SCAN_MAX, ROLLBACK_BYTES_MAX};
use crate::{ConfigKey, NamespaceName, Revision};

/// Puts and deletes keys of one namespace in one revision. A put that would change nothing is skipped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteBatch {
    pub namespace: NamespaceName,
    /// The new value of each key; `None` deletes it.
    pub changes: BTreeMap<ConfigKey, Option<BatchValue>>,
    /// The scope of `prune` and `unchanged_since`.
    pub prefix: String,
    /// Whether to delete all other keys under the prefix.
    pub prune: bool,
    /// A condition: no key under the prefix was written or deleted after this revision.
    pub unchanged_since: Option<Revision>,
    /// The fence on a lock, if any.
    pub guard: Option<Guard>,
}

/// A value in a [`WriteBatch`]. No session owns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchValue {
    pub value: Bytes,
    /// Their media type.
    pub content_type: String,
    /// The manager of the key; empty if it has none.
    pub managed_by: String,
}

/// Returns the keys under a prefix to their state at an earlier revision, in one new revision. Keys that have a session or
/// a manager, now or at that revision, are left to their owners.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackPrefix {
    pub namespace: NamespaceName,
    /// The key prefix; may be empty.
    pub prefix: String,
    /// The revision whose state is restored.
    pub to: Revision,
    /// A condition: no key under the prefix was written or deleted after this revision.
    pub unchanged_since: Option<Revision>,
    /// The fence on a lock, if any.
    pub guard: Option<Guard>,
}

/// The result of a [`WriteBatch`] or a [`RollbackPrefix`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchOutcome {
    /// The revision of the changes; none when nothing changed.
    pub revision: Option<Revision>,
    /// Keys that were created.
    pub created: u64,
    /// Keys that got a new version.
    pub updated: u64,
    /// Keys that were deleted.
    pub deleted: u64,
    /// Puts that were skipped because the key already had that value.
    pub unchanged: u64,
    /// Keys that a rollback left to their session or manager.
    pub skipped: u64,
}

/// A limit on the work of one [`WriteBatch`] or [`RollbackPrefix`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BatchLimit {
    /// The number of puts.
    #[error("one revision can write at most {BATCH_KEYS_MAX} keys; split the change, or use a longer prefix")]
    Puts,
    /// The number of deletes.
    #[error(
        "one revision can delete at most {BATCH_KEYS_MAX} keys; split the change, or use a longer prefix"
    )]
    Deletes,
    /// The size of a batch.
    #[error("the keys and values of one batch can have at most {BATCH_BYTES_MAX} bytes; split the change")]
    Bytes,
    /// The size of the values that a rollback reads.
    #[error("one rollback can restore at most {ROLLBACK_BYTES_MAX} bytes; use a longer prefix")]
    RestoredBytes,
    /// The search for the keys that changed.
    #[error(
        "the prefix has more than {PREFIX_SCAN_MAX} keys, and the store has more than {PREFIX_SCAN_MAX} changes \
         since that revision; use a longer prefix or a later revision"
    )]
    Scan,
}

impl WriteBatch {
    pub fn puts(&self) -> impl Iterator<Item = (&ConfigKey, &BatchValue)> {
        self.changes.iter().filter_map(|(key, new)| Some((key, new.as_ref()?)))
    }

    /// Returns the total size of its keys and values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let keys: usize = self.changes.keys().map(|key| key.as_bytes().len()).sum();
        keys + self.puts().map(|(_, new)| new.value.len()).sum::<usize>()
    }

    /// Checks the limits that do not depend on the state.
    ///
    /// # Errors
    /// [`Rejection::BatchTooLarge`].
    pub fn check_size(&self) -> Result<(), Rejection> {
        let puts = self.puts().count();
        within(puts, BATCH_KEYS_MAX, BatchLimit::Puts)?;
        within(self.changes.len() - puts, BATCH_KEYS_MAX, BatchLimit::Deletes)?;
        within(self.bytes(), BATCH_BYTES_MAX, BatchLimit::Bytes)
    }
}

const fn within(amount: usize, max: usize, limit: BatchLimit) -> Result<(), Rejection> {
    if amount <= max { Ok(()) } else { Err(Rejection::BatchTooLarge(limit)) }
}

/// The reason why planning ends early.
#[derive(Debug)]
pub(crate) enum PlanError {
    Rejected(Rejection),
    Fault(Fault),
}

impl From<Rejection> for PlanError {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<Fault> for PlanError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// Separates a rejection, which is an outcome, from a fault.
pub(crate) fn split_fault<P>(planned: Result<P, PlanError>) -> Result<Result<P, Rejection>, Fault> {
    match planned {
        Ok(plan) => Ok(Ok(plan)),
        Err(PlanError::Rejected(rejection)) => Ok(Err(rejection)),
        Err(PlanError::Fault(fault)) => Err(fault),
    }
}

/// Checks the numbers of puts and deletes in the plan of a batch or a rollback.
fn check_counts(plan: &WritePlan<'_>) -> Result<(), PlanError> {
    let puts = plan.changes.iter().filter(|change| change.new.is_some()).count();
    within(puts, BATCH_KEYS_MAX, BatchLimit::Puts)?;
    Ok(within(plan.changes.len() - puts, BATCH_KEYS_MAX, BatchLimit::Deletes)?)
}

impl ConfigItem {
    pub(crate) const fn has_owner(&self) -> bool {
        self.session.is_some() || !self.managed_by.is_empty()
    }
}

impl<T: Tables> View<'_, T> {
    pub(crate) fn plan_batch(&self, batch: &WriteBatch, plan: &mut WritePlan<'_>) -> Result<(), PlanError> {
        let WriteBatch { namespace, changes, prefix, prune, unchanged_since, guard: _ } = batch;
        batch.check_size()?;
        self.check_unchanged(plan, prefix, *unchanged_since)?;
        if *prune {
            let range = KeyRange::prefix(key::config_prefix(namespace, prefix.as_bytes()));
            // With this many rows, the deletes exceed their limit even if the batch names all of its keys among them.
            let rows_max = changes.len() + BATCH_KEYS_MAX + 1;
            for (row, value) in record::rows(self.tables(), Table::ConfigHead, &range, rows_max)? {
                let (_, key) = KeyReader::new(Table::ConfigHead, &row).last_config()?;
                plan.rows_scanned += 1;
                if !changes.contains_key(&key) {
                    plan.add(key, Some(record::open(Table::ConfigHead, &row, &value)?), None);
                }
            }
        }
        for (key, new) in changes {
            let new =
                new.as_ref().map(|new| NewValue::new(&new.value, &new.content_type, None, &new.managed_by));
            self.plan_change(plan, key.clone(), self.head(namespace, key)?, new)?;
        }
        plan.changes.sort_by(|one, other| one.key.cmp(&other.key));
        check_counts(plan)
    }

    pub(crate) fn plan_rollback(
        &self,
        rollback: &RollbackPrefix,
        plan: &mut WritePlan<'_>,
    ) -> Result<(), PlanError> {
        let RollbackPrefix { namespace, prefix, to, unchanged_since, guard: _ } = rollback;
        self.check_complete_under(namespace, prefix, *to)??;
        // The values need validation even if the condition fails, and the condition precedes the limits of the search.
        let items = split_fault(self.rollback_items(rollback, plan))?;
        let restored =
            items.iter().flatten().filter_map(|(_, old)| old.as_ref().filter(|old| !old.has_owner()));
        plan.restored = restored.map(WrittenValue::of).collect();
        self.check_unchanged(plan, prefix, *unchanged_since)?;
        for (key, old) in items? {
            let head = self.head(namespace, &key)?;
            let has_owner = |head: &ConfigHead| head.session.is_some() || !head.managed_by.is_empty();
            if head.as_ref().is_some_and(has_owner) || old.as_ref().is_some_and(ConfigItem::has_owner) {
                plan.counts.skipped += 1;
                continue;
            }
            let new = old.map(|old| NewValue::new(&old.value, &old.content_type, None, ""));
            self.plan_change(plan, key, head, new)?;
        }
        check_counts(plan)
    }

    /// Returns the keys under the prefix that changed after the rollback's revision, with their items at that revision.
    fn rollback_items(
        &self,
        rollback: &RollbackPrefix,
        plan: &mut WritePlan<'_>,
    ) -> Result<Vec<(ConfigKey, Option<ConfigItem>)>, PlanError> {
        let RollbackPrefix { namespace, prefix, to, .. } = rollback;
        let created = self.namespace(namespace)?.ok_or(Rejection::NamespaceNotFound)?.create_revision;
        let mut items = Vec::new();
        let mut bytes = 0;
        for key in self.changed_keys(plan, prefix, *to)? {
            let old = self.item_at(namespace, &key, *to, created)?;
            bytes += old.as_ref().map_or(0, |old| key.as_bytes().len() + old.value.len());
            within(bytes, ROLLBACK_BYTES_MAX, BatchLimit::RestoredBytes)?;
            items.push((key, old));
        }
        Ok(items)
    }

    pub(crate) fn head(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
    ) -> Result<Option<ConfigHead>, Fault> {
        record::read(self.tables(), Table::ConfigHead, &key::config(namespace, key))
    }

    /// Adds a put or delete to the plan, unless it would change nothing.
    fn plan_change(
        &self,
        plan: &mut WritePlan<'_>,
        key: ConfigKey,
        head: Option<ConfigHead>,
        new: Option<NewValue>,
    ) -> Result<(), Fault> {
        if let (Some(head), Some(new)) = (&head, &new)
            && (head.value_bytes, &head.content_type) == (new.value.len() as u64, &new.content_type)
            && (&head.session, &head.managed_by) == (&None, &new.managed_by)
            && self
                .config_version(plan.write.namespace(), &key, head.mod_revision)?
                .is_some_and(|old| old.value == new.value)
        {
            plan.counts.unchanged += 1;
        } else {
            plan.add(key, head, new);
        }
        Ok(())
    }

    fn check_unchanged(
        &self,
        plan: &mut WritePlan<'_>,
        prefix: &str,
        since: Option<Revision>,
    ) -> Result<(), PlanError> {
        let Some(since) = since else { return Ok(()) };
        let Some(key) = self.changed_keys(plan, prefix, since)?.pop_first() else { return Ok(()) };
        let revision = self.newest_version(plan.write.namespace(), &key, Revision::MAX)?.unwrap_or_default();
        Err(Rejection::PrefixChanged { key, revision }.into())
    }

    /// Returns the keys under a prefix that were written or deleted after a revision that is not compacted. It scans the
    /// store's changes since then, or else the keys of the prefix, and gives up if there are too many of both.
    fn changed_keys(
        &self,
        plan: &mut WritePlan<'_>,
        prefix: &str,
        since: Revision,
    ) -> Result<BTreeSet<ConfigKey>, PlanError> {
        let namespace = plan.write.namespace();
        let mut changed = BTreeSet::new();
        let range =
            KeyRange::at_or_after(key::revision_prefix(Revision::new(since.as_u64().saturating_add(1))));
        let rows = self.changes(&range, PREFIX_SCAN_MAX + 1)?;
        plan.rows_scanned += rows.len() as u64;
        // The changes from before a restore are deleted.
        if rows.len() <= PREFIX_SCAN_MAX && self.current_meta()?.compacted_revision <= since {
            for (row, _) in rows {
                let mut reader = KeyReader::new(Table::ConfigChange, &row);
                reader.revision()?;
                let (of, key) = reader.last_config()?;
                if of == *namespace && key.has_prefix(prefix) {
                    changed.insert(key);
                }
            }
            return Ok(changed);
        }
        let mut cursor = VersionCursor::under(namespace, prefix, None);
        for _ in 0..=PREFIX_SCAN_MAX {
            let Some(key) = cursor.next_key(self)? else {
                return Ok(changed);
            };
            if Some(since) < self.newest_version(namespace, &key, Revision::MAX)? {
                changed.insert(key);
            }
            plan.rows_scanned += 2;
        }
        Err(Rejection::BatchTooLarge(BatchLimit::Scan).into())
    }
}
