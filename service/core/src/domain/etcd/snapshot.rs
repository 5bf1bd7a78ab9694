//! The keys and leases of an etcd snapshot: loads them into a new store, and lists them for export.
//!
//! Like a restore, a load is in no log, and precedes the first start.

use std::collections::BTreeMap;

use crate::domain::access::usage::NamespaceBytes;
use crate::domain::etcd::CONTENT_TYPE;
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::versions::Revisions;
use crate::domain::view::entry_of;
use crate::domain::{
    Batch, ConfigEntry, ConfigItem, Fault, Lineage, Retention, SessionSpec, Settings, Table, Tables, View,
    tables::record,
};
use crate::{NamespaceName, SessionId};

/// The name of a lease from a snapshot. A client cannot name its leases.
pub(crate) const RESTORED_LEASE: &str = "restored from etcd";

impl<T: Tables> Batch<'_, T> {
    /// Bootstraps an empty store at the first revision of a lineage, with a namespace, and with leases that have these
    /// TTLs in milliseconds. All earlier revisions are compacted.
    pub fn begin_etcd_import(
        &mut self,
        lineage: &Lineage,
        namespace: &NamespaceName,
        leases: &BTreeMap<i64, u64>,
    ) -> Result<(), Fault> {
        let mut settings = Settings::default();
        settings.sessions_max = settings.sessions_max.max(2 * leases.len() as u64);
        let mut entry = self.entry();
        entry.found(&lineage.cluster_id, lineage.history_id, &settings);
        // Its revision is at most 2, which is that of etcd's first write.
        if entry.namespace(namespace)?.is_none() {
            entry.add_namespace(namespace);
        }
        entry.rows.put(
            Table::NamespaceBytes,
            key::namespace(namespace),
            &NamespaceBytes { bytes: 0, counted_to: None },
        );
        entry.set_retention(
            None,
            Some(Retention { etcd_compact_frees: Some(true), ..Retention::default() }),
        )?;
        // The snapshot has no history, so the restore must find no earlier revisions to inherit. Nor is there a session to end yet.
        self.meta.revision = self.meta.revision.max(lineage.revision);
        while self.restore(lineage)? {}
        for (id, ttl_ms) in leases {
            let id = SessionId::lease(*id);
            let mut entry = self.entry();
            let spec = SessionSpec { name: RESTORED_LEASE.to_owned(), ..SessionSpec::with_ttl(*ttl_ms) };
            let session = entry.add_session(&id, spec, lineage.revision, None);
            entry.put_session(&id, &session);
        }
        Ok(())
    }

    /// Adds a key that the store lacks, with its revisions and its version. Its lease must exist.
    pub fn import_etcd_key(&mut self, namespace: &NamespaceName, item: ConfigItem) -> Result<(), Fault> {
        let item = ConfigItem { content_type: CONTENT_TYPE.to_owned(), ..item };
        let mut entry = self.entry();
        entry.change_owner(namespace, &item.key, None, item.session.as_ref())?;
        entry.resize_key(namespace, &item.key, None, Some(item.value.len() as u64))?;
        entry.update_namespace(namespace, |namespace| namespace.keys += 1)?;
        let version = ConfigVersion::of(&item, entry.meta.time);
        // With a list, no change is recorded. Its revision is compacted, so it could not be watched.
        let recent =
            entry.add_version(namespace, &item.key, item.mod_revision, &version, Some(Revisions::default()));
        entry.rows.put(
            Table::ConfigHead,
            key::config(namespace, &item.key),
            &ConfigHead::of(&item, item.mod_revision, recent),
        );
        Ok(())
    }
}

impl<T: Tables> View<'_, T> {
    /// Visits all keys of a namespace in order, without their values. `visit` must not read the state.
    pub fn each_key(
        &self,
        namespace: &NamespaceName,
        mut visit: impl FnMut(ConfigEntry),
    ) -> Result<(), Fault> {
        record::scan(
            self.tables(),
            Table::ConfigHead,
            &KeyRange::prefix(key::config_prefix(namespace, b"")),
            |row, value| {
                let (_, key) = KeyReader::new(Table::ConfigHead, row).last_config()?;
                visit(entry_of(key, record::open(Table::ConfigHead, row, value)?));
                Ok(true)
            },
        )
    }
}
