//! Retention and compaction of the config history, below cluster level 4. See `history` for the later levels.
//!
//! A version is *superseded* by the next write or delete of its key. Only superseded versions are
//! ever compacted:
//!
//! - By age and count: the version was superseded at least `history_ms` ago, and its key was
//!   deleted or has `history_versions` newer versions since its creation. A delete marker is
//!   compacted with the last version that it superseded.
//! - By size: while the superseded versions exceed `history_bytes_max` in total, the oldest are
//!   compacted.
//!
//! The versions of a key are compacted oldest first, so the retained ones have no gaps. Compacting
//! a version raises `compacted_revision` to the revision that superseded it, as in etcd; from that
//! revision on, the history is complete.
//!
//! ```text
//!   write ─▶ Superseded(S) ──window slides, or delete──▶ Prunable(S) ──old enough──▶ gone, compacted_revision ≥ S
//!                 └──────────────total size exceeded───────────────────────────────▶ gone, compacted_revision ≥ S
//! ```
//!
//! Compaction is a command of its own that carries its limits and works in batches. It is never a
//! side effect of the database.

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::low_water_marks::Index;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::versions::LoggedVersion;
use crate::domain::{Compact, Fault, Outcome, Success, Table, Tables, tables::key, tables::record};
use crate::limits::{COMPACT_ROWS_MAX, PAGE_ROWS_MAX};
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

    fn at(&self, revision: Revision) -> Self {
        Self { revision, ..self.clone() }
    }
}

/// The work done by one compaction batch.
#[derive(Debug, Default)]
struct CompactionProgress {
    rows: u64,
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Records the version that a revision superseded. After a delete, only its age retains it.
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

    /// Slides the window of the newest `history_versions` versions after a write, and marks the
    /// version that left it as prunable. Returns the oldest revision in the window. One step
    /// suffices, because each write adds one version.
    pub(crate) fn slide_window(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        old: &ConfigHead,
        revision: Revision,
    ) -> Result<Revision, Fault> {
        let kept = self.meta.settings.history_versions.max(1);
        let kept = if self.bugs().window_one_short { (kept - 1).max(1) } else { kept };
        if self.has_history_tables() {
            return Ok(old.window);
        }
        let known =
            self.shortcuts.add_version(&key::config(namespace, key), [old.mod_revision, revision], kept);
        if old.version < kept {
            return Ok(old.window);
        }
        let scan = || self.find_window(namespace, key, old.window, old.version + 2 - kept);
        let (window, is_prunable) = match known {
            // Compacting either version would have raised the compacted revision.
            Some([left, next]) if left == old.window && self.meta.compacted_revision < left => {
                debug_assert_eq!(scan()?, (next, true));
                (next, true)
            }
            Some(_) | None => scan()?,
        };
        if is_prunable {
            self.rows.put(Table::Prunable, key::config_by_revision(window, namespace, key), &());
        }
        Ok(window)
    }

    /// Returns the start of the window whose oldest version is `oldest`, and whether a retained version has left it.
    fn find_window(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        window: Revision,
        oldest: u64,
    ) -> Result<(Revision, bool), Fault> {
        let range = KeyRange::prefix(key::config_versions_prefix(namespace, key))
            .after(key::config_version(namespace, key, window));
        let Some((row, value)) = record::rows(self.rows, Table::ConfigVersion, &range, 1)?.pop() else {
            let row = key::config(namespace, key);
            return Err(Fault::damaged(Table::ConfigHead, &row, "its newest version is missing"));
        };
        let mut reader = KeyReader::new(Table::ConfigVersion, &row);
        reader.config()?;
        let next = reader.revision()?;
        // If compaction by size removed the edge of the window, the next version may be newer than
        // the edge.
        match record::open(Table::ConfigVersion, &row, &value)? {
            ConfigVersion::Put { version, .. } if version <= oldest => {
                let row = key::config_by_revision(next, namespace, key);
                Ok((next, self.rows.read::<Superseded>(Table::Superseded, &row)?.is_some()))
            }
            ConfigVersion::Put { .. } => Ok((window, false)),
            ConfigVersion::Deleted { .. } => Err(Fault::damaged(
                Table::ConfigVersion,
                &row,
                "unexpected deletion marker among the versions of an existing key",
            )),
        }
    }

    /// Compacts one batch.
    pub(crate) fn compact(&mut self, compact: &Compact) -> Result<Outcome, Fault> {
        let Compact { superseded_before, history_bytes, rows } = *compact;
        let limit = rows.clamp(1, COMPACT_ROWS_MAX);
        let mut progress = CompactionProgress::default();
        let more = (!self.has_history_tables()
            && (self.prune(superseded_before, limit, &mut progress)?
                || self.compact_by_size(history_bytes, limit, &mut progress)?))
            || self.drop_changes(limit, &mut progress)?;
        let compacted_revision = self.meta.compacted_revision;
        Ok(Ok(Success::Compacted { rows: progress.rows, compacted_revision, more }))
    }

    /// Deletes the prunable versions that were superseded before `before`. Returns whether the
    /// limit left some.
    fn prune(
        &mut self,
        before: LogTime,
        limit: u64,
        progress: &mut CompactionProgress,
    ) -> Result<bool, Fault> {
        loop {
            let page = self.rows.oldest(Index::Prunable, PAGE_ROWS_MAX)?;
            if page.is_empty() {
                return Ok(false);
            }
            for (row, value) in page {
                record::open::<()>(Table::Prunable, &row, &value)?;
                let row_key = RevisionKey::of_key(Table::Prunable, &row)?;
                let superseded = self.superseded(&row_key)?.ok_or_else(|| {
                    Fault::damaged(
                        Table::Superseded,
                        &row,
                        "the superseded version is missing but is marked for compaction",
                    )
                })?;
                if before <= superseded.time {
                    return Ok(false);
                }
                if limit <= progress.rows {
                    return Ok(true);
                }
                self.drop_superseded(&row_key, &superseded, progress)?;
                if superseded.by_delete {
                    self.drop_versions_before_delete(&row_key, &superseded, progress)?;
                }
            }
        }
    }

    /// Deletes the remaining versions of a key before one of its deletes, newest first.
    fn drop_versions_before_delete(
        &mut self,
        delete: &RevisionKey,
        last: &Superseded,
        progress: &mut CompactionProgress,
    ) -> Result<(), Fault> {
        let mut row_key = delete.at(last.version);
        while let Some(superseded) = self.superseded(&row_key)? {
            self.drop_superseded(&row_key, &superseded, progress)?;
            row_key = row_key.at(superseded.version);
        }
        Ok(())
    }

    /// Deletes the oldest superseded versions while their total size exceeds `bytes_max`. Returns
    /// whether the limit stopped it early.
    fn compact_by_size(
        &mut self,
        bytes_max: u64,
        limit: u64,
        progress: &mut CompactionProgress,
    ) -> Result<bool, Fault> {
        while bytes_max < self.meta.counters.history_bytes {
            let page = self.rows.oldest(Index::Superseded, PAGE_ROWS_MAX)?;
            if page.is_empty() {
                let what = "its count of superseded versions includes missing versions";
                return Err(Fault::damaged(Table::Meta, key::META, what));
            }
            for (row, value) in page {
                if self.meta.counters.history_bytes <= bytes_max {
                    return Ok(false);
                }
                if limit <= progress.rows {
                    return Ok(true);
                }
                let row_key = RevisionKey::of_key(Table::Superseded, &row)?;
                self.drop_superseded(&row_key, &record::open(Table::Superseded, &row, &value)?, progress)?;
            }
        }
        Ok(false)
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

    /// Deletes a version, and raises the store's compacted revision.
    fn drop_superseded(
        &mut self,
        row_key: &RevisionKey,
        superseded: &Superseded,
        progress: &mut CompactionProgress,
    ) -> Result<(), Fault> {
        self.delete_version(row_key, superseded)?;
        let compacted = if self.bugs().compacted_too_low { superseded.version } else { row_key.revision };
        self.meta.compacted_revision = self.meta.compacted_revision.max(compacted);
        progress.rows += 1 + u64::from(superseded.by_delete);
        Ok(())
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
            // Every delete of level 5 ends a page.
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
