//! The compaction of config versions in log entries below cluster level 4.
//!
//! - By age and count: the version was superseded at least `history_ms` ago, and its key was
//!   deleted or has `history_versions` newer versions since its creation. A delete marker is
//!   compacted with the last version that it superseded.
//! - By size: while the superseded versions exceed `history_bytes_max` in total, the oldest are
//!   compacted.
//!
//! Compacting a version raises the store's `compacted_revision` to the revision that superseded it.
//!
//! ```text
//!   write ─▶ Superseded(S) ──window slides, or delete──▶ Prunable(S) ──old enough──▶ gone, compacted_revision ≥ S
//!                 └──────────────total size exceeded───────────────────────────────▶ gone, compacted_revision ≥ S
//! ```

use crate::domain::entry::Entry;
use crate::domain::keys::compaction::{CompactionProgress, RevisionKey, Superseded};
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::low_water_marks::Index;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{Compact, Fault, Table, Tables, tables::key, tables::record};
use crate::limits::PAGE_ROWS_MAX;
use crate::{ConfigKey, LogTime, NamespaceName, Revision};

impl RevisionKey {
    fn at(&self, revision: Revision) -> Self {
        Self { revision, ..self.clone() }
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Slides the window of the newest `history_versions` versions after a write, and marks the
    /// version that left it as prunable. Returns the oldest revision in the window. One step
    /// suffices, because each write adds one version.
    pub(crate) fn slide_window(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        old: &ConfigHead,
    ) -> Result<Revision, Fault> {
        let kept = self.meta.settings.history_versions.max(1);
        let kept = if self.bugs().window_one_short { (kept - 1).max(1) } else { kept };
        if old.version < kept {
            return Ok(old.window);
        }
        let (window, is_prunable) = self.find_window(namespace, key, old.window, old.version + 2 - kept)?;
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

    /// Deletes versions by age and count, and then by size. Returns whether the limit left some.
    pub(crate) fn compact_versions(
        &mut self,
        compact: &Compact,
        limit: u64,
        progress: &mut CompactionProgress,
    ) -> Result<bool, Fault> {
        Ok(self.prune(compact.superseded_before, limit, progress)?
            || self.compact_by_size(compact.history_bytes, limit, progress)?)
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
}
