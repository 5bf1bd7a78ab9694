//! Adds and deletes the rows of one version.

use super::{LoggedVersion, PAGE_REVISIONS, PAGE_TAG, Revisions, is_page, join_row};
use crate::domain::earlier;
use crate::domain::entry::Entry;
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::{Fault, Table, Tables, tables::key};
use crate::{ConfigKey, NamespaceName, Revision};

impl ConfigHead {
    /// Describes its version at the moment that it is superseded, if that version is in the log.
    pub(crate) fn logged(&self) -> Option<LoggedVersion> {
        let logged = LoggedVersion { number: self.version, ends_page: self.recent.0.len() >= PAGE_REVISIONS };
        (!self.recent.is_empty()).then_some(logged)
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Stores the newest version of a key, and records the change. `recent` is the list of its head, if it has one. Returns the
    /// list for its next head.
    pub(crate) fn add_version(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        revision: Revision,
        version: &ConfigVersion,
        recent: Option<Revisions>,
    ) -> Revisions {
        let by_revision = key::config_by_revision(revision, namespace, key);
        if earlier::writes_whole_versions(self.meta.level) {
            self.rows.put(Table::ConfigVersion, key::config_version(namespace, key, revision), version);
            self.rows.put(Table::ConfigChange, by_revision, &());
            return Revisions::default();
        }
        if recent.is_none() {
            self.rows.put(Table::ConfigChange, by_revision.clone(), &());
        }
        self.rows.put(Table::VersionLog, by_revision, version);
        let mut recent = recent.unwrap_or_default();
        if recent.0.len() >= PAGE_REVISIONS {
            self.put_page(&key::config(namespace, key), &mut recent);
        }
        recent.0.push(revision);
        if matches!(version, ConfigVersion::Deleted { .. }) {
            self.put_page(&key::config(namespace, key), &mut recent);
        }
        recent
    }

    /// Empties a list into a page.
    pub(super) fn put_page(&mut self, head: &[u8], list: &mut Revisions) {
        if let Some(last) = list.0.last() {
            self.rows.put(Table::ConfigVersion, join_row(head, *last), &(PAGE_TAG, &*list));
        }
        list.0.clear();
    }

    /// Deletes the oldest version of a key. `ends_page` is `None` unless the version is known to be in the log.
    pub(crate) fn remove_version(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        revision: Revision,
        ends_page: Option<bool>,
    ) -> Result<(), Fault> {
        let by_key = || key::config_version(namespace, key, revision);
        // Deleting an absent row would corrupt the state hash.
        let (has_row_by_key, is_logged) = match ends_page {
            Some(ends_page) => (ends_page, true),
            None => match self.rows.get(Table::ConfigVersion, &by_key())? {
                Some(value) => (true, is_page(&value)),
                None => (false, true),
            },
        };
        if has_row_by_key {
            self.rows.delete(Table::ConfigVersion, by_key());
        }
        if is_logged {
            self.rows.delete(Table::VersionLog, key::config_by_revision(revision, namespace, key));
        }
        self.release_note(revision)
    }

    /// Deletes a row of `ConfigChange`, if it exists. `was_written` says that its revision is known to have written one.
    pub(crate) fn remove_change(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        revision: Revision,
        was_written: bool,
    ) -> Result<(), Fault> {
        let row = key::config_by_revision(revision, namespace, key);
        // Up to the store's compacted revision the row may be gone.
        let exists = was_written && self.meta.compacted_revision < revision;
        if exists || self.rows.get(Table::ConfigChange, &row)?.is_some() {
            self.rows.delete(Table::ConfigChange, row);
        }
        Ok(())
    }
}
