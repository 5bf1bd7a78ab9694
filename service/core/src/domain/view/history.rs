//! Reads of a config key's versions, and the check whether compaction is due.

use serde::{Deserialize, Serialize};

use super::View;
use super::config::{ConfigItem, item_of};
use crate::domain::keys::config::ConfigVersion;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{Compact, Fault, Table, Tables, tables::key, tables::record};
use crate::limits::{COMPACT_ROWS_MAX, PAGE_ROWS_MAX, PAGE_VALUE_BYTES_MAX};
use crate::{ConfigKey, LogTime, NamespaceName, Revision};

/// A version of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigVersionView {
    /// A write.
    Put {
        /// The written item.
        item: ConfigItem,
        /// How long ago, in replicated milliseconds.
        age_ms: u64,
    },
    /// A delete.
    Deleted {
        /// The delete.
        revision: Revision,
        /// How long ago, in replicated milliseconds.
        age_ms: u64,
        /// Whether the end of its session deleted it.
        expired: bool,
    },
}

/// A page of the versions of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigHistory {
    /// The versions, the newest first.
    pub versions: Vec<ConfigVersionView>,
    /// The value to pass as `before` for the next page; `None` at the end.
    pub next: Option<Revision>,
}

impl<T: Tables> View<'_, T> {
    /// The versions of a key that are kept, the newest first, those before a revision.
    pub fn config_history(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        before: Option<Revision>,
        limit: usize,
    ) -> Result<ConfigHistory, Fault> {
        let mut history = ConfigHistory { versions: Vec::new(), next: None };
        let Some(created) = self.namespace(namespace)?.map(|namespace| namespace.create_revision) else {
            return Ok(history);
        };
        let now = self.meta()?.time;
        let limit = limit.clamp(1, PAGE_ROWS_MAX);
        let mut value_bytes = 0;
        let mut last = before;
        loop {
            let Some((revision, version)) = self.version_before(namespace, key, last)? else {
                return Ok(history);
            };
            if revision < created {
                return Ok(history);
            }
            let bytes = match &version {
                ConfigVersion::Put { value, .. } => value.len(),
                ConfigVersion::Deleted { .. } => 0,
            };
            let full = history.versions.len() == limit || value_bytes + bytes > PAGE_VALUE_BYTES_MAX;
            if full && !history.versions.is_empty() {
                history.next = last;
                return Ok(history);
            }
            value_bytes += bytes;
            history.versions.push(ConfigVersionView::new(key, revision, version, now));
            last = Some(revision);
        }
    }

    /// The newest version of a key, or the newest before a revision.
    fn version_before(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        before: Option<Revision>,
    ) -> Result<Option<(Revision, ConfigVersion)>, Fault> {
        let Some(at) = before.map_or(Some(u64::MAX), |before| before.as_u64().checked_sub(1)) else {
            return Ok(None);
        };
        self.version_at(namespace, key, Revision::new(at))
    }

    /// Returns the compaction that a leader should propose, if there are changes that can no longer be watched.
    pub fn compaction_due(&self) -> Result<Option<Compact>, Fault> {
        let compacted = self.meta()?.compacted_revision;
        let is_due = self.oldest_change()?.is_some_and(|oldest| oldest <= compacted);
        Ok(is_due.then_some(Compact {
            superseded_before: LogTime::ZERO,
            history_bytes: u64::MAX,
            rows: COMPACT_ROWS_MAX,
        }))
    }

    fn oldest_change(&self) -> Result<Option<Revision>, Fault> {
        let from = KeyRange::at_or_after(key::revision_prefix(self.meta()?.changes_from));
        let row = record::rows(self.0, Table::ConfigChange, &from, 1)?.pop();
        row.map(|(row, _)| KeyReader::new(Table::ConfigChange, &row).revision()).transpose()
    }
}

impl ConfigVersionView {
    fn new(key: &ConfigKey, revision: Revision, version: ConfigVersion, now: LogTime) -> Self {
        let (ConfigVersion::Put { time, .. } | ConfigVersion::Deleted { time, .. }) = version;
        let age_ms = now.ms_since(time);
        let expired = matches!(version, ConfigVersion::Deleted { expired: true, .. });
        match item_of(key, revision, version) {
            Some(item) => Self::Put { item, age_ms },
            None => Self::Deleted { revision, age_ms, expired },
        }
    }
}
