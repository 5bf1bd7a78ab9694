//! The retention settings. A namespace inherits from the cluster, and the cluster from its bootstrap settings.

use serde::{Deserialize, Serialize};

use crate::NamespaceName;
use crate::domain::entry::Entry;
use crate::domain::tables::key::{self, KeyRange};
use crate::domain::{Fault, Success, Table, Tables, View, tables::record};

/// The settings of a namespace or of the cluster. See [`RetentionRules`]; `None` inherits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub versions: Option<u64>,
    pub age_ms: Option<u64>,
    pub bytes: Option<u64>,
    pub etcd_compact_frees: Option<bool>,
}

/// The retention that is in effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionRules {
    /// The newest versions of an existing key that are kept at any age.
    pub versions: u64,
    /// The time for which any other version is kept after it was superseded.
    pub age_ms: u64,
    /// The size of the superseded versions above which the oldest are deleted regardless.
    pub bytes: u64,
    /// Whether a compaction by an etcd client deletes the versions that it hides.
    pub etcd_compact_frees: bool,
    /// Those of the above that are not inherited.
    pub own: Retention,
}

/// The row of the cluster in [`Table::Retention`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterHistory {
    retention: Retention,
    /// The number of changes to any retention.
    pub(super) generation: u64,
    /// The number of completed erasures.
    pub(super) erasures: u64,
}

impl Retention {
    fn or(self, inherited: Self) -> Self {
        Self {
            versions: self.versions.or(inherited.versions),
            age_ms: self.age_ms.or(inherited.age_ms),
            bytes: self.bytes.or(inherited.bytes),
            etcd_compact_frees: self.etcd_compact_frees.or(inherited.etcd_compact_frees),
        }
    }
}

impl<T: Tables> View<'_, T> {
    pub(super) fn cluster_history(&self) -> Result<ClusterHistory, Fault> {
        Ok(record::read(self.tables(), Table::Retention, key::CLUSTER_HISTORY)?.unwrap_or_default())
    }

    /// Returns the number of completed erasures. Each member rewrites its files after it has grown.
    pub fn erasures(&self) -> Result<u64, Fault> {
        Ok(self.cluster_history()?.erasures)
    }

    /// Returns the retention of a namespace, or else of the cluster.
    pub fn retention(&self, namespace: Option<&NamespaceName>) -> Result<RetentionRules, Fault> {
        self.retention_after(namespace, None, Retention::default())
    }

    /// Like [`Self::retention`], as it would be after `changes` to the namespace `changed`, or else to the cluster.
    pub fn retention_after(
        &self,
        namespace: Option<&NamespaceName>,
        changed: Option<&NamespaceName>,
        changes: Retention,
    ) -> Result<RetentionRules, Fault> {
        let changes_of = |scope| if scope == changed { changes } else { Retention::default() };
        let cluster = changes_of(None).or(self.cluster_history()?.retention);
        let meta = self.current_meta()?;
        let own = match namespace {
            Some(name) => {
                record::read(self.tables(), Table::Retention, &key::namespace(name))?.unwrap_or_default()
            }
            None => cluster,
        };
        let own = changes_of(namespace).or(own);
        let Retention { versions, age_ms, bytes, etcd_compact_frees } = own.or(cluster);
        Ok(RetentionRules {
            versions: versions.unwrap_or(meta.settings.history_versions),
            age_ms: age_ms.unwrap_or(meta.settings.history_ms),
            bytes: bytes.unwrap_or(meta.settings.history_bytes_max),
            etcd_compact_frees: etcd_compact_frees.unwrap_or(false),
            own,
        })
    }

    /// Returns whether a namespace, or else the cluster, has had keys before etcd clients came, and no setting says what their compactions do.
    pub fn lacks_compaction_mode(&self, namespace: Option<&NamespaceName>) -> Result<bool, Fault> {
        let chosen = self.retention(namespace)?.own.or(self.cluster_history()?.retention);
        Ok(chosen.etcd_compact_frees.is_none() && !self.is_new_to_etcd()?)
    }

    /// Returns whether the store has no config history and has not served etcd clients, and no setting says what their
    /// compactions do.
    pub fn is_new_to_etcd(&self) -> Result<bool, Fault> {
        let is_empty =
            |table| Ok::<_, Fault>(record::rows(self.tables(), table, &KeyRange::all(), 1)?.is_empty());
        Ok(self.cluster_history()?.retention.etcd_compact_frees.is_none()
            && is_empty(Table::EtcdMember)?
            && is_empty(Table::ConfigVersion)?
            && is_empty(Table::VersionLog)?)
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(crate) fn set_retention(
        &mut self,
        namespace: Option<&NamespaceName>,
        changes: Option<Retention>,
    ) -> Result<Success, Fault> {
        let old = self.view().retention(namespace)?.own;
        let mut cluster = self.view().cluster_history()?;
        let new = changes.map(|changes| changes.or(old)).unwrap_or_default();
        if new != old {
            match namespace.map(key::namespace) {
                Some(row) if changes.is_some() => self.rows.put(Table::Retention, row, &new),
                Some(row) => self.rows.delete(Table::Retention, row),
                None => cluster.retention = new,
            }
            // This voids the trims in flight, which could delete versions that the new retention keeps.
            cluster.generation += 1;
            self.rows.put(Table::Retention, key::CLUSTER_HISTORY.to_vec(), &cluster);
        }
        self.view().retention(namespace).map(Success::Retention)
    }
}
