//! Finds the versions of one key.

use super::{Revisions, is_page, split_row};
use crate::domain::keys::config::ConfigVersion;
use crate::domain::tables::key::{self, KeyRange};
use crate::domain::{Fault, Table, Tables, View, tables::record};
use crate::{ConfigKey, NamespaceName, Revision};

impl<T: Tables> View<'_, T> {
    /// Reads the version that a revision wrote, if it is retained.
    pub(crate) fn find_version(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        revision: Revision,
    ) -> Result<Option<ConfigVersion>, Fault> {
        let row = key::config_by_revision(revision, namespace, key);
        if let Some(version) = record::read(self.tables(), Table::VersionLog, &row)? {
            return Ok(Some(version));
        }
        let row = key::config_version(namespace, key, revision);
        let whole = self.tables().get(Table::ConfigVersion, &row)?.filter(|value| !is_page(value));
        whole.map(|value| record::open(Table::ConfigVersion, &row, &value)).transpose()
    }

    /// Reads a version that must be retained.
    pub(crate) fn version(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        revision: Revision,
    ) -> Result<ConfigVersion, Fault> {
        self.find_version(namespace, key, revision)?.ok_or_else(|| missing(namespace, key, revision))
    }

    /// During a scan, reads the version of a revision in a list, unless retention has deleted it.
    pub(crate) fn listed_version(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        revision: Revision,
    ) -> Result<Option<ConfigVersion>, Fault> {
        let row = key::config_by_revision(revision, namespace, key);
        match self.tables().inspect(Table::VersionLog, &row)? {
            Some(value) => record::open(Table::VersionLog, &row, &value).map(Some),
            None => self.check_trimmed(namespace, key, revision).map(|()| None),
        }
    }

    /// Checks that retention can have deleted a version. Otherwise a lost row would pass for an absent key.
    fn check_trimmed(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        revision: Revision,
    ) -> Result<(), Fault> {
        if revision <= self.compacted_revision(namespace)? {
            Ok(())
        } else {
            Err(missing(namespace, key, revision))
        }
    }

    /// Reads the newest retained version of a key up to `at`, which may be a delete.
    pub(crate) fn version_at(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        at: Revision,
    ) -> Result<Option<(Revision, ConfigVersion)>, Fault> {
        if let Some(revision) = self.listed_around(namespace, key, at)? {
            return match self.find_version(namespace, key, revision)? {
                Some(version) => Ok(Some((revision, version))),
                // All older ones are deleted too.
                None => self.check_trimmed(namespace, key, revision).map(|()| None),
            };
        }
        let range = KeyRange::prefix(key::config_versions_prefix(namespace, key))
            .up_to(key::config_version(namespace, key, at));
        let Some((row, value)) =
            self.tables().range_back(Table::ConfigVersion, range.from(), range.to(), 1)?.pop()
        else {
            return Ok(None);
        };
        let (_, revision) = split_row(&row)?;
        let version = if is_page(&value) {
            self.version(namespace, key, revision)?
        } else {
            record::open(Table::ConfigVersion, &row, &value)?
        };
        Ok(Some((revision, version)))
    }

    /// Returns the revision of [`Self::version_at`].
    pub(crate) fn newest_version(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        at: Revision,
    ) -> Result<Option<Revision>, Fault> {
        match self.head(namespace, key)? {
            Some(head) if head.mod_revision <= at => Ok(Some(head.mod_revision)),
            Some(_) | None => Ok(self.version_at(namespace, key, at)?.map(|(revision, _)| revision)),
        }
    }

    /// Returns the newest revision up to `at` in the lists that are stored after it: the head's, and the next page.
    fn listed_around(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        at: Revision,
    ) -> Result<Option<Revision>, Fault> {
        if let Some(revision) = self.head(namespace, key)?.and_then(|head| head.recent.newest_up_to(at)) {
            return Ok(Some(revision));
        }
        let range = KeyRange::prefix(key::config_versions_prefix(namespace, key))
            .starting_at(key::config_version(namespace, key, at));
        let mut page = None;
        record::scan(self.tables(), Table::ConfigVersion, &range, |row, value| {
            page = Revisions::of_page(row, value)?;
            Ok::<_, Fault>(false)
        })?;
        Ok(page.and_then(|page| page.newest_up_to(at)))
    }
}

fn missing(namespace: &NamespaceName, key: &ConfigKey, revision: Revision) -> Fault {
    let row = key::config_version(namespace, key, revision);
    Fault::damaged(Table::ConfigVersion, &row, "the config version is missing")
}
