//! Reads of the history of a key prefix: its revisions, and the difference between two of them.

use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::{ConfigItem, Page, View};
use crate::domain::keys::compaction::Superseded;
use crate::domain::keys::config::ConfigVersion;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::versions::VersionCursor;
use crate::domain::{ChangeNote, Fault, Table, Tables, tables::key, tables::record};
use crate::limits::{PAGE_ROWS_MAX, PAGE_VALUE_BYTES_MAX, PREFIX_SCAN_MAX};
use crate::{ConfigKey, LogTime, NamespaceName, Revision};

/// The versions, or lists of them, under a prefix that one page of its history scans below the compacted revision.
const OLDER_VERSIONS_MAX: usize = 200_000;

/// A revision that changed keys under a prefix. The counts cover only those keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixRevision {
    pub revision: Revision,
    /// How long ago, in replicated milliseconds.
    pub age_ms: u64,
    /// Keys that it created.
    pub created: u64,
    /// Keys that it gave a new version.
    pub updated: u64,
    /// Keys that it deleted.
    pub deleted: u64,
    /// The first of these keys.
    pub first_key: ConfigKey,
    /// Its caller and message.
    pub note: ChangeNote,
}

/// A key whose value or media type differs between two revisions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyDiff {
    pub key: ConfigKey,
    /// Its item at the first revision, if it existed.
    pub from: Option<ConfigItem>,
    /// Its item at the second revision, if it existed.
    pub to: Option<ConfigItem>,
}

impl<T: Tables> View<'_, T> {
    /// Lists the keys under a prefix that differ between two revisions, neither of which may be below the namespace's
    /// compacted revision. A page ends early if it has read too many keys or bytes.
    pub fn config_diff(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        [from, to]: [Revision; 2],
        after: Option<&ConfigKey>,
        limit: usize,
    ) -> Result<Page<KeyDiff, ConfigKey>, Fault> {
        let Some(created) = self.namespace(namespace)?.map(|namespace| namespace.create_revision) else {
            return Ok(Page { items: Vec::new(), next: None });
        };
        let mut items = Vec::new();
        let mut last = after.cloned();
        let mut cursor = VersionCursor::under(namespace, prefix, after);
        let mut bytes = 0;
        for scanned in 0.. {
            let Some(key) = cursor.next_key(self)? else { break };
            if scanned == PAGE_ROWS_MAX || items.len() == limit.max(1) || bytes > PAGE_VALUE_BYTES_MAX / 2 {
                return Ok(Page { items, next: last });
            }
            if self.newest_version(namespace, &key, from.max(to))? > Some(from.min(to)) {
                let [from, to] = [
                    self.item_at(namespace, &key, from, created)?,
                    self.item_at(namespace, &key, to, created)?,
                ];
                bytes += from.iter().chain(&to).map(|item| item.value.len()).sum::<usize>();
                if from.as_ref().map(content) != to.as_ref().map(content) {
                    items.push(KeyDiff { key: key.clone(), from, to });
                }
            }
            last = Some(key);
        }
        Ok(Page { items, next: None })
    }

    /// Lists the revisions that changed keys under a prefix, the newest first, down to the namespace's compacted revision.
    /// A page ends early if it has scanned too many changes, including those of other keys.
    pub fn prefix_history(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        before: Option<Revision>,
        limit: usize,
    ) -> Result<Page<PrefixRevision, Revision>, Fault> {
        let mut items: Vec<PrefixRevision> = Vec::new();
        let Some(created) = self.namespace(namespace)?.map(|namespace| namespace.create_revision) else {
            return Ok(Page { items, next: None });
        };
        let meta = self.meta()?;
        let start = key::revision_prefix(self.compacted_revision(namespace)?.max(created).next());
        let mut end = key::revision_prefix(before.unwrap_or(meta.revision.next()));
        let mut scanned = 0;
        let mut last = None;
        loop {
            let range = KeyRange::between(start.clone(), Bound::Excluded(end.clone()));
            let rows = self.changes_back(&range, PAGE_ROWS_MAX)?;
            if rows.is_empty() {
                return Ok(Page { items, next: None });
            }
            for (row, _) in rows {
                let mut reader = KeyReader::new(Table::ConfigChange, &row);
                let revision = reader.revision()?;
                let (of, key) = reader.last_config()?;
                let is_full = items.len() == limit.clamp(1, PAGE_ROWS_MAX) || scanned >= PREFIX_SCAN_MAX;
                if is_full && last != Some(revision) {
                    return Ok(Page { items, next: last });
                }
                scanned += 1;
                last = Some(revision);
                if of == *namespace && key.has_prefix(prefix) {
                    let mut item = match items.pop_if(|item| item.revision == revision) {
                        Some(item) => PrefixRevision { first_key: key, ..item },
                        None => self.prefix_revision(namespace, key, revision, meta.time)?,
                    };
                    match record::read::<Superseded>(self.0, Table::Superseded, &row)? {
                        None => item.created += 1,
                        Some(Superseded { by_delete: false, .. }) => item.updated += 1,
                        Some(Superseded { by_delete: true, .. }) => item.deleted += 1,
                    }
                    items.push(item);
                }
                end = row;
            }
        }
    }

    /// Continues the last page of [`Self::prefix_history`] below the compacted revision, from the versions that the keys still
    /// have. It adds nothing if those are too many to scan.
    pub fn add_older_history(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        before: Option<Revision>,
        limit: usize,
        page: &mut Page<PrefixRevision, Revision>,
    ) -> Result<(), Fault> {
        let Some(created) = self.namespace(namespace)?.map(|namespace| namespace.create_revision) else {
            return Ok(());
        };
        let older = created..self.compacted_revision(namespace)?.next().min(before.unwrap_or(Revision::MAX));
        if page.next.is_some() || older.is_empty() {
            return Ok(());
        }
        let mut found = BTreeMap::new();
        let mut left = OLDER_VERSIONS_MAX;
        VersionCursor::under(namespace, prefix, None).each_run(self, |key, run| {
            for &revision in run.revisions().iter().rev() {
                let is_beyond_page = limit < found.len()
                    && found.first_key_value().is_some_and(|(first, _)| revision < *first);
                if !older.contains(&revision) || is_beyond_page {
                    continue;
                }
                let Some(version) = run.read(self, namespace, &key, revision)? else { break };
                let (_, [created, updated, deleted]) =
                    found.entry(revision).or_insert_with(|| (key.clone(), [0; 3]));
                *match version {
                    ConfigVersion::Put { version: 1, .. } => created,
                    ConfigVersion::Put { .. } => updated,
                    ConfigVersion::Deleted { .. } => deleted,
                } += 1;
                if limit + 1 < found.len() {
                    found.pop_first();
                }
            }
            left -= 1;
            Ok(left > 0)
        })?;
        for (revision, (key, [created, updated, deleted])) in found.into_iter().rev().filter(|_| left > 0) {
            if limit <= page.items.len() {
                page.next = page.items.last().map(|last| last.revision);
                break;
            }
            page.items.push(PrefixRevision {
                created,
                updated,
                deleted,
                ..self.prefix_revision(namespace, key, revision, self.meta()?.time)?
            });
        }
        Ok(())
    }

    /// Returns a revision that changed a key, without counts.
    fn prefix_revision(
        &self,
        namespace: &NamespaceName,
        key: ConfigKey,
        revision: Revision,
        now: LogTime,
    ) -> Result<PrefixRevision, Fault> {
        let (ConfigVersion::Put { time, .. } | ConfigVersion::Deleted { time, .. }) =
            self.version(namespace, &key, revision)?;
        let age_ms = now.ms_since(time);
        let note = self.change_note(revision)?.unwrap_or_default();
        Ok(PrefixRevision { revision, age_ms, created: 0, updated: 0, deleted: 0, first_key: key, note })
    }
}

fn content(item: &ConfigItem) -> (&[u8], &str) {
    (&item.value, &item.content_type)
}
