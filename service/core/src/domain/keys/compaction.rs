//! Superseded versions of keys, their deletion, and the command `Compact`. See `history` for the retention.
//!
//! A version is *superseded* by the next write or delete of its key. Only superseded versions are ever deleted, the oldest of a key
//! first, so the retained ones have no gaps.
//!
//! `Compact` deletes the change rows up to the store's compacted revision, which a restore raises. It works in batches.

use serde::{Deserialize, Serialize};

use crate::domain::earlier;
use crate::domain::entry::Entry;
use crate::domain::keys::config::ConfigHead;
use crate::domain::low_water_marks::Index;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::versions::LoggedVersion;
use crate::domain::{Compact, Fault, Outcome, Success, Table, Tables, tables::key, tables::record};
use crate::limits::COMPACT_ROWS_MAX;
use crate::{ConfigKey, LogTime, NamespaceName, Revision};

/// The version that a revision superseded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Superseded {
    pub(crate) version: Revision,
    /// The bytes of its key and value.
    pub(crate) bytes: u64,
    /// When it was superseded.
    pub(crate) time: LogTime,
    /// Whether a delete superseded it. The delete marker is a separate row that is compacted with
    /// it.
    pub(crate) by_delete: bool,
    /// Set if the version was in the version log at that time.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "record::appended")]
    pub(crate) logged: Option<LoggedVersion>,
}

/// A key of the tables that are ordered by revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RevisionKey {
    pub(crate) revision: Revision,
    pub(crate) namespace: NamespaceName,
    pub(crate) key: ConfigKey,
}

impl Superseded {
    pub(crate) fn by_put(key: &ConfigKey, head: &ConfigHead, time: LogTime) -> Self {
        let bytes = key.as_bytes().len() as u64 + head.value_bytes;
        Self { version: head.mod_revision, bytes, time, by_delete: false, logged: head.logged() }
    }

    pub(crate) fn by_delete(key: &ConfigKey, head: &ConfigHead, time: LogTime) -> Self {
        Self { by_delete: true, ..Self::by_put(key, head, time) }
    }
}

impl RevisionKey {
    pub(crate) fn of_key(table: Table, key: &[u8]) -> Result<Self, Fault> {
        let mut reader = KeyReader::new(table, key);
        let revision = reader.revision()?;
        let (namespace, key) = reader.last_config()?;
        Ok(Self { revision, namespace, key })
    }

    pub(crate) fn row(&self) -> Vec<u8> {
        key::config_by_revision(self.revision, &self.namespace, &self.key)
    }
}

/// The work done by one compaction batch.
#[derive(Debug, Default)]
pub(crate) struct CompactionProgress {
    pub(crate) rows: u64,
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Records the version that a revision superseded.
    pub(crate) fn supersede(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        by: Revision,
        superseded: &Superseded,
    ) {
        let row = key::config_by_revision(by, namespace, key);
        if superseded.by_delete && superseded.logged.is_none() {
            self.rows.put(Table::Prunable, row.clone(), &());
        }
        self.rows.put(Table::Superseded, row, superseded);
        self.meta.counters.superseded += 1;
        self.meta.counters.history_bytes += superseded.bytes;
    }

    /// Compacts one batch.
    pub(crate) fn compact(&mut self, compact: &Compact) -> Result<Outcome, Fault> {
        let limit = compact.rows.clamp(1, COMPACT_ROWS_MAX);
        let mut progress = CompactionProgress::default();
        let more = (earlier::compacts_versions(self.meta.level)
            && self.compact_versions(compact, limit, &mut progress)?)
            || self.drop_changes(limit, &mut progress)?;
        let compacted_revision = self.meta.compacted_revision;
        Ok(Ok(Success::Compacted { rows: progress.rows, compacted_revision, more }))
    }

    /// Deletes the change rows at or below the compacted revision. Returns whether the limit left
    /// some.
    fn drop_changes(&mut self, limit: u64, progress: &mut CompactionProgress) -> Result<bool, Fault> {
        // One extra row shows whether any are left.
        let left =
            usize::try_from(limit.saturating_sub(progress.rows)).unwrap_or(usize::MAX).saturating_add(1);
        // Start after the rows that are already deleted, which a scan would have to skip one by
        // one.
        let from = KeyRange::at_or_after(key::revision_prefix(self.meta.changes_from));
        let rows = record::rows(self.rows, Table::ConfigChange, &from, left)?;
        for (row, value) in rows {
            record::open::<()>(Table::ConfigChange, &row, &value)?;
            let revision = RevisionKey::of_key(Table::ConfigChange, &row)?.revision;
            if self.meta.compacted_revision < revision {
                return Ok(false);
            }
            if limit <= progress.rows {
                return Ok(true);
            }
            self.rows.delete(Table::ConfigChange, row);
            self.meta.changes_from = revision;
            progress.rows += 1;
        }
        Ok(false)
    }

    pub(crate) fn superseded(&self, row_key: &RevisionKey) -> Result<Option<Superseded>, Fault> {
        self.rows.read_indexed(Index::Superseded, &row_key.row())
    }

    /// Deletes the version that was superseded at `row_key`, and the delete marker if a delete superseded it.
    pub(crate) fn delete_version(
        &mut self,
        row_key: &RevisionKey,
        superseded: &Superseded,
    ) -> Result<(), Fault> {
        let RevisionKey { revision, namespace, key } = row_key;
        let logged = superseded.logged;
        self.remove_version(namespace, key, superseded.version, logged.map(|logged| logged.ends_page))?;
        if superseded.by_delete {
            // Every delete in the version log ends a page.
            self.remove_version(namespace, key, *revision, logged.map(|_| true))?;
        }
        self.rows.delete(Table::Superseded, row_key.row());
        if logged.is_none() {
            self.rows.delete(Table::Prunable, row_key.row());
        }
        self.meta.counters.superseded -= 1;
        self.meta.counters.history_bytes -= superseded.bytes;
        Ok(())
    }
}
