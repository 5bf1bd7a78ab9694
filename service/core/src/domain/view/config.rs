//! Reads of config.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Page, View};
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::versions::{ReadAhead, VersionCursor, VersionSearch};
use crate::domain::{Fault, Table, Tables, tables::key, tables::record};
use crate::limits::{PAGE_ROWS_MAX, PAGE_VALUE_BYTES_MAX};
use crate::{ConfigKey, NamespaceName, Revision, SessionId};

/// A config value with its metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigItem {
    pub key: ConfigKey,
    pub value: Bytes,
    /// Their media type.
    pub content_type: String,
    /// The revision at which the key was last created.
    pub create_revision: Revision,
    /// This version's write.
    pub mod_revision: Revision,
    /// Writes since the key was created, this one included.
    pub version: u64,
    /// The session whose end deletes the key; none for a key that stays.
    pub session: Option<SessionId>,
    /// The manager of the key; empty if it has none.
    pub managed_by: String,
}

/// The state of a key at a revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigAt {
    /// This value.
    Item(ConfigItem),
    /// The key did not exist, or only in an earlier namespace of that name.
    Absent,
    /// The revision is compacted.
    Compacted,
}

/// A key in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigEntry {
    pub key: ConfigKey,
    /// The bytes, when the list has values.
    pub value: Option<Bytes>,
    /// The size of the value.
    pub value_bytes: u64,
    /// Their media type.
    pub content_type: String,
    /// The revision at which the key was last created.
    pub create_revision: Revision,
    /// This version's write.
    pub mod_revision: Revision,
    /// Writes since the key was created, this one included.
    pub version: u64,
    /// The session whose end deletes the key; none for a key that stays.
    pub session: Option<SessionId>,
    /// The manager of the key; empty if it has none.
    pub managed_by: String,
}

/// The parameters of a listing of config keys.
#[derive(Debug, Clone, Copy)]
pub struct ConfigQuery<'q> {
    pub namespace: &'q NamespaceName,
    /// The key prefix; may be empty.
    pub prefix: &'q str,
    /// The last key of the previous page.
    pub after: Option<&'q ConfigKey>,
    /// Maximum number of keys.
    pub limit: usize,
    /// The revision to read at; none for the newest.
    pub at: Option<Revision>,
    /// Whether to include the values.
    pub with_values: bool,
}

impl<T: Tables> View<'_, T> {
    /// The newest value of a key; none when it does not exist.
    pub fn config_get(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
    ) -> Result<Option<ConfigItem>, Fault> {
        let head: Option<ConfigHead> = record::read(self.0, Table::ConfigHead, &key::config(namespace, key))?;
        match head {
            Some(head) => self.config_version(namespace, key, head.mod_revision),
            None => Ok(None),
        }
    }

    /// The metadata of a key; none when it does not exist.
    pub fn config_entry(
        &self,
        namespace: &NamespaceName,
        key: ConfigKey,
    ) -> Result<Option<ConfigEntry>, Fault> {
        Ok(self.head(namespace, &key)?.map(|head| entry_of(key, head)))
    }

    /// Reads a key at a revision that is not in the future. `compacted` is the namespace's
    /// compacted revision.
    ///
    /// The retained versions of a key are its newest ones, without gaps, so a version that is found
    /// is correct even below `compacted`, unless a restore has lost that revision. Only if none is found
    /// there may one have been compacted.
    pub fn config_at(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        at: Revision,
        compacted: Revision,
    ) -> Result<ConfigAt, Fault> {
        if at < compacted && self.is_lost(at)? {
            return Ok(ConfigAt::Compacted);
        }
        let Some(created) = self.namespace(namespace)?.map(|namespace| namespace.create_revision) else {
            return Ok(ConfigAt::Absent);
        };
        if at < created {
            return Ok(ConfigAt::Absent);
        }
        match self.version_at(namespace, key, at)? {
            Some((found, _)) if found < created => Ok(ConfigAt::Absent),
            Some((found, version)) => {
                Ok(item_of(key, found, version).map_or(ConfigAt::Absent, ConfigAt::Item))
            }
            None if compacted <= at => Ok(ConfigAt::Absent),
            None => Ok(ConfigAt::Compacted),
        }
    }

    /// Reads a key at a revision that is not compacted. `created` is the create revision of the namespace.
    pub(crate) fn item_at(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        at: Revision,
        created: Revision,
    ) -> Result<Option<ConfigItem>, Fault> {
        match self.version_at(namespace, key, at)? {
            Some((revision, version)) if created <= revision => Ok(item_of(key, revision, version)),
            Some(_) | None => Ok(None),
        }
    }

    /// Visits the keys that a namespace had at a revision, in their order, until `visit` returns false. It holds one value at a time.
    pub fn each_item_at(
        &self,
        namespace: &NamespaceName,
        at: Revision,
        mut visit: impl FnMut(&ConfigItem) -> bool,
    ) -> Result<(), Fault> {
        let Some(created) = self.namespace(namespace)?.map(|found| found.create_revision) else {
            return Ok(());
        };
        let mut ahead = ReadAhead::default();
        let mut finish = |search: VersionSearch| {
            Ok::<_, Fault>(search.item(self, namespace, created, &mut ahead)?.is_none_or(|item| visit(&item)))
        };
        let mut current: Option<VersionSearch> = None;
        VersionCursor::under(namespace, "", None).each_run(self, |key, run| {
            if let Some(ended) = current.take_if(|search| search.key != key)
                && !finish(ended)?
            {
                return Ok(false);
            }
            current.get_or_insert_with(|| VersionSearch::new(key, at)).visit(&run);
            Ok(true)
        })?;
        current.map(finish).transpose().map(drop)
    }

    /// The version of a key that was written at exactly this revision; none when that was a delete.
    pub fn config_version(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        mod_revision: Revision,
    ) -> Result<Option<ConfigItem>, Fault> {
        Ok(item_of(key, mod_revision, self.version(namespace, key, mod_revision)?))
    }

    /// Lists the keys of a namespace in order. `at` must not be below the namespace's
    /// compacted revision. A page ends early if its values are too large in total, or if it had
    /// to skip too many keys that did not exist at the revision; `next` continues it.
    pub fn config_list(&self, query: &ConfigQuery<'_>) -> Result<Page<ConfigEntry, ConfigKey>, Fault> {
        let newest = match query.at {
            Some(at) => self.meta()?.revision <= at,
            None => true,
        };
        match (self.namespace(query.namespace)?, query.at) {
            (None, _) => Ok(Page { items: Vec::new(), next: None }),
            (Some(namespace), Some(at)) if !newest => {
                self.config_list_at(query, at, namespace.create_revision)
            }
            (Some(_), _) => self.config_list_newest(query),
        }
    }

    fn config_list_newest(&self, query: &ConfigQuery<'_>) -> Result<Page<ConfigEntry, ConfigKey>, Fault> {
        let limit = query.limit.clamp(1, PAGE_ROWS_MAX);
        let mut range = KeyRange::prefix(key::config_prefix(query.namespace, query.prefix.as_bytes()));
        if let Some(after) = query.after {
            range = range.after(key::config(query.namespace, after));
        }
        let mut page = EntryPage::default();
        for (row_key, value) in record::rows(self.0, Table::ConfigHead, &range, limit + 1)? {
            let (_, key) = KeyReader::new(Table::ConfigHead, &row_key).last_config()?;
            let head: ConfigHead = record::open(Table::ConfigHead, &row_key, &value)?;
            if page.entries.len() == limit || !page.has_room(query, head.value_bytes) {
                return Ok(page.continued());
            }
            let value = match query.with_values {
                true => self.config_version(query.namespace, &key, head.mod_revision)?.map(|item| item.value),
                false => None,
            };
            page.push(ConfigEntry { value, ..entry_of(key, head) });
        }
        Ok(Page { items: page.entries, next: None })
    }

    /// Lists at an earlier revision, with a few seeks for each key.
    fn config_list_at(
        &self,
        query: &ConfigQuery<'_>,
        at: Revision,
        namespace_created: Revision,
    ) -> Result<Page<ConfigEntry, ConfigKey>, Fault> {
        let limit = query.limit.clamp(1, PAGE_ROWS_MAX);
        let mut page = EntryPage::default();
        let mut cursor = VersionCursor::under(query.namespace, query.prefix, query.after);
        for _ in 0..PAGE_ROWS_MAX {
            let Some(key) = cursor.next_key(self)? else {
                return Ok(Page { items: page.entries, next: None });
            };
            if let Some(item) = self.item_at(query.namespace, &key, at, namespace_created)? {
                let value_bytes = item.value.len() as u64;
                if page.entries.len() == limit || !page.has_room(query, value_bytes) {
                    return Ok(page.continued());
                }
                let entry = ConfigEntry::from(item);
                page.push(ConfigEntry { value: entry.value.filter(|_| query.with_values), ..entry });
            }
            page.passed = Some(key);
        }
        Ok(page.continued())
    }
}

impl From<ConfigItem> for ConfigEntry {
    fn from(item: ConfigItem) -> Self {
        Self {
            key: item.key,
            value_bytes: item.value.len() as u64,
            value: Some(item.value),
            content_type: item.content_type,
            create_revision: item.create_revision,
            mod_revision: item.mod_revision,
            version: item.version,
            session: item.session,
            managed_by: item.managed_by,
        }
    }
}

pub(crate) fn entry_of(key: ConfigKey, head: ConfigHead) -> ConfigEntry {
    ConfigEntry {
        key,
        value: None,
        content_type: head.content_type,
        create_revision: head.create_revision,
        mod_revision: head.mod_revision,
        version: head.version,
        session: head.session,
        managed_by: head.managed_by,
        value_bytes: head.value_bytes,
    }
}

/// The item of a version; none when it is a delete.
pub(crate) fn item_of(key: &ConfigKey, mod_revision: Revision, version: ConfigVersion) -> Option<ConfigItem> {
    match version {
        ConfigVersion::Put {
            create_revision,
            version,
            content_type,
            session,
            managed_by,
            time: _,
            value,
        } => Some(ConfigItem {
            key: key.clone(),
            value,
            content_type,
            create_revision,
            mod_revision,
            version,
            session,
            managed_by,
        }),
        ConfigVersion::Deleted { .. } => None,
    }
}

/// Accumulates a page of keys.
#[derive(Debug, Default)]
struct EntryPage {
    entries: Vec<ConfigEntry>,
    value_bytes: usize,
    /// The last scanned key, whether or not it was listed.
    passed: Option<ConfigKey>,
}

impl EntryPage {
    /// Whether one more value fits. The first one always does.
    fn has_room(&self, query: &ConfigQuery<'_>, value_bytes: u64) -> bool {
        let value_bytes = usize::try_from(value_bytes).unwrap_or(usize::MAX);
        self.entries.is_empty()
            || !query.with_values
            || self.value_bytes.saturating_add(value_bytes) <= PAGE_VALUE_BYTES_MAX
    }

    fn push(&mut self, entry: ConfigEntry) {
        self.value_bytes += entry.value.as_ref().map_or(0, Bytes::len);
        self.passed = Some(entry.key.clone());
        self.entries.push(entry);
    }

    fn continued(self) -> Page<ConfigEntry, ConfigKey> {
        Page { items: self.entries, next: self.passed }
    }
}
