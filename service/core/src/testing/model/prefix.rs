//! Batches and prefix rollbacks, computed from whole snapshots. The model has no limits on their size.

use std::collections::{BTreeMap, BTreeSet};

use super::config::next_item;
use super::{Model, ModelItem, ModelVersion};
use crate::domain::{
    BatchOutcome, BatchValue, Event, Outcome, Rejection, RollbackPrefix, Success, WriteBatch,
};
use crate::{ConfigKey, NamespaceName, Revision};

impl Model {
    pub(super) fn write_batch(&mut self, batch: &WriteBatch, events: &mut Vec<Event>) -> Outcome {
        let WriteBatch { namespace, changes, prefix, prune, unchanged_since, guard } = batch;
        self.check_namespace(namespace)?;
        self.check_guard(namespace, guard.as_ref())?;
        self.check_unchanged(namespace, prefix, *unchanged_since)?;
        let mut changes = changes.clone();
        if *prune {
            for (key, _) in self.config_list_at(namespace, prefix, self.revision) {
                changes.entry(key).or_default();
            }
        }
        Ok(Success::Batch(self.change_keys(namespace, changes, events)))
    }

    pub(super) fn rollback_prefix(&mut self, rollback: &RollbackPrefix, events: &mut Vec<Event>) -> Outcome {
        let RollbackPrefix { namespace, prefix, to, unchanged_since, guard } = rollback;
        self.check_namespace(namespace)?;
        self.check_guard(namespace, guard.as_ref())?;
        let changed: BTreeSet<_> = self.changes_since(namespace, prefix, *to)?.into_keys().collect();
        self.check_unchanged(namespace, prefix, *unchanged_since)?;
        let mut changes = BTreeMap::new();
        let mut skipped = 0;
        for key in changed {
            let [old, now] = [*to, self.revision].map(|at| self.config_at(namespace, &key, at));
            if old.iter().chain(&now).any(|item| item.session.is_some() || !item.managed_by.is_empty()) {
                skipped += 1;
            } else {
                changes.insert(key, old.as_ref().map(value_of));
            }
        }
        Ok(Success::Batch(BatchOutcome { skipped, ..self.change_keys(namespace, changes, events) }))
    }

    /// Returns the newest change of each key under a prefix that changed after a revision.
    fn changes_since(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        since: Revision,
    ) -> Result<BTreeMap<ConfigKey, Revision>, Rejection> {
        if self.revision < since {
            return Err(Rejection::FutureRevision { revision: self.revision });
        }
        if since < self.compacted {
            return Err(Rejection::RevisionCompacted { oldest: self.compacted });
        }
        let is_change = |it: &&ModelVersion| {
            since < it.revision && it.namespace == *namespace && it.key.has_prefix(prefix)
        };
        Ok(self.versions.iter().filter(is_change).map(|it| (it.key.clone(), it.revision)).collect())
    }

    fn check_unchanged(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        since: Option<Revision>,
    ) -> Result<(), Rejection> {
        let Some(since) = since else { return Ok(()) };
        let first = self.changes_since(namespace, prefix, since)?.pop_first();
        first.map_or(Ok(()), |(key, revision)| Err(Rejection::PrefixChanged { key, revision }))
    }

    fn change_keys(
        &mut self,
        namespace: &NamespaceName,
        changes: BTreeMap<ConfigKey, Option<BatchValue>>,
        events: &mut Vec<Event>,
    ) -> BatchOutcome {
        let mut counts = BatchOutcome::default();
        for (key, new) in changes {
            let current = self.config_at(namespace, &key, self.revision);
            if current.as_ref().map(value_of) == new && current.iter().all(|item| item.session.is_none()) {
                counts.unchanged += u64::from(new.is_some());
                continue;
            }
            let revision = *counts.revision.get_or_insert_with(|| self.take_revision());
            let Some(BatchValue { value, content_type, managed_by }) = new else {
                counts.deleted += 1;
                self.remove_key(namespace, &key, revision, false, events);
                continue;
            };
            *(if current.is_some() { &mut counts.updated } else { &mut counts.created }) += 1;
            let item = next_item(current.as_ref(), revision, (&value, &content_type), (None, &managed_by));
            self.write_key(namespace, &key, item, events);
        }
        counts
    }
}

fn value_of(item: &ModelItem) -> BatchValue {
    let ModelItem { value, content_type, managed_by, .. } = item.clone();
    BatchValue { value, content_type, managed_by }
}
