//! Deletes the oldest versions of keys, and records up to which revision each namespace has lost some.

use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::keys::compaction::{RevisionKey, Superseded};
use crate::domain::keys::config::ConfigVersion;
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::{Fault, Level, Rejection, Success, Table, Tables, View, tables::record};
use crate::limits::{TRIM_BYTES_MAX, TRIM_VERSIONS_MAX, VALUE_BYTES_MAX};
use crate::{ConfigKey, NamespaceName, Revision};

/// The versions that are in memory at a time. Fewer are read while those of a key are large, or of unknown size.
const VERSIONS_PER_READ: usize = 16;
const LARGE_VERSIONS_PER_READ: usize = 2;
/// The levels of folders that have a compacted revision of their own, and the rows of each level.
const FOLDER_DEPTH: u8 = 3;
const FOLDER_ROWS: u32 = 4_096;

/// The key and the value of a row.
type VersionRow = (Vec<u8>, Vec<u8>);

/// Deletes superseded versions, as many as one entry may. Repeating it continues with the rest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trim {
    pub namespace: NamespaceName,
    /// Each key loses the versions that were superseded up to its revision.
    pub keys: BTreeMap<ConfigKey, Revision>,
    /// The newest versions of an existing key that it keeps nevertheless.
    pub keep: u64,
    /// The generation of the retention settings that it follows. In any other, it does nothing.
    pub generation: u64,
}

/// The versions that one entry has deleted.
#[derive(Debug, Default)]
pub(super) struct Trimmed {
    pub(super) versions: u64,
    pub(super) bytes: u64,
    /// The newest revision that superseded one of them.
    compacted: Revision,
    /// The same for each of their folders, by its row.
    folders: BTreeMap<Vec<u8>, Revision>,
}

/// Returns the rows of the outermost folders of a name. Folders share a row by a hash, which bounds the table. Each depth has
/// its own rows, so that many short-lived folders do not affect those above them.
fn folder_rows(namespace: &NamespaceName, name: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let ends = (0..name.len()).filter(|at| name[*at] == b'/');
    (0..FOLDER_DEPTH).zip(ends).map(|(depth, end)| {
        let hash = crc32c::crc32c(&name[..end]) % FOLDER_ROWS;
        [&key::text_prefix(namespace, "")[..], &[depth], &hash.to_be_bytes()].concat()
    })
}

impl<T: Tables> View<'_, T> {
    /// Returns the newest revision that superseded a deleted version of a namespace. Its config is complete from that
    /// revision on, and the changes after it can be watched.
    pub fn compacted_revision(&self, namespace: &NamespaceName) -> Result<Revision, Fault> {
        let meta = self.current_meta()?;
        if meta.level < Level::HISTORY {
            return Ok(meta.compacted_revision);
        }
        let own: Option<Revision> =
            record::read(self.tables(), Table::Compacted, &key::namespace(namespace))?;
        Ok(own.unwrap_or_default().max(meta.compacted_revision))
    }

    /// Returns the highest compacted revision of any namespace.
    pub fn highest_compacted_revision(&self) -> Result<Revision, Fault> {
        let all =
            self.collect_all(Table::Compacted, |row, value| record::open(Table::Compacted, row, value))?;
        Ok(all.into_iter().fold(self.current_meta()?.compacted_revision, Revision::max))
    }

    /// Checks that the store has reached a revision, and that the history of a namespace is complete from it on.
    pub fn check_complete(
        &self,
        namespace: &NamespaceName,
        from: Revision,
    ) -> Result<Result<(), Rejection>, Fault> {
        self.check_complete_under(namespace, "", from)
    }

    /// Like [`Self::check_complete`], for the keys under a prefix. Versions that were compacted below level 4 count for all prefixes.
    pub fn check_complete_under(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        from: Revision,
    ) -> Result<Result<(), Rejection>, Fault> {
        let meta = self.current_meta()?;
        if meta.revision <= from {
            return Ok(meta.check_complete(from));
        }
        let mut oldest = self.compacted_revision(namespace)?;
        if from < oldest && meta.level >= Level::HISTORY {
            // Each enclosing folder gives an upper bound, which a hash collision can only raise. So the lowest one is safe.
            for row in folder_rows(namespace, prefix.as_bytes()) {
                let own: Option<Revision> = record::read(self.tables(), Table::CompactedFolder, &row)?;
                oldest = oldest.min(own.unwrap_or_default().max(meta.compacted_revision));
            }
        }
        Ok(if from < oldest { Err(Rejection::RevisionCompacted { oldest }) } else { Ok(()) })
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    pub(super) fn trim(&mut self, trim: &Trim) -> Result<Success, Fault> {
        let Trim { namespace, keys, keep, generation } = trim;
        let mut trimmed = Trimmed::default();
        let mut more = false;
        if *generation == self.view().cluster_history()?.generation {
            for (key, up_to) in keys {
                more = more || self.trim_key(namespace, key, *up_to, *keep, &mut trimmed)?;
            }
        }
        // This happens in the entry that deletes, so that no read takes a trimmed version for an absent key.
        self.raise_compacted(namespace, &trimmed)?;
        Ok(Success::Trimmed { versions: trimmed.versions, bytes: trimmed.bytes, more })
    }

    /// Deletes the versions of a key that were superseded up to a revision, oldest first. Returns whether the limits of
    /// the entry left some.
    pub(super) fn trim_key(
        &mut self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        up_to: Revision,
        keep: u64,
        trimmed: &mut Trimmed,
    ) -> Result<bool, Fault> {
        let head = if keep > 1 { self.config_head(namespace, key)? } else { None };
        let end = Bound::Excluded(key::config_version(namespace, key, up_to));
        let mut range = KeyRange::between(key::config_versions_prefix(namespace, key), end);
        let mut at = RevisionKey { revision: up_to, namespace: namespace.clone(), key: key.clone() };
        let mut known = self.only_version_before(&at)?;
        let mut limit = LARGE_VERSIONS_PER_READ;
        loop {
            let scan = || record::rows(self.rows, Table::ConfigVersion, &range, limit);
            debug_assert!(known.is_none() || scan()? == known.as_slice());
            let rows = known.take().map_or_else(scan, |row| Ok(vec![row]))?;
            let is_last = rows.len() < limit;
            let has_large = rows.iter().any(|(_, value)| value.len() > VALUE_BYTES_MAX);
            limit = if has_large { LARGE_VERSIONS_PER_READ } else { VERSIONS_PER_READ };
            for (row, value) in rows {
                let mut reader = KeyReader::new(Table::ConfigVersion, &row);
                reader.config()?;
                at.revision = reader.revision()?;
                if self.trim_version(&at, trimmed)? {
                    return Ok(true);
                }
                if let Some(head) = head.as_ref().filter(|head| head.create_revision <= at.revision)
                    && let ConfigVersion::Put { version, .. } =
                        record::open(Table::ConfigVersion, &row, &value)?
                    && head.version - version < keep
                {
                    return Ok(false);
                }
                range = range.after(row);
            }
            if is_last {
                return self.trim_version(&RevisionKey { revision: up_to, ..at }, trimmed);
            }
        }
    }

    /// Returns the row of the version that a revision superseded, if it is certain that the key has no older one. This is the usual
    /// case, and a scan would have to skip all that were deleted before.
    fn only_version_before(&self, at: &RevisionKey) -> Result<Option<VersionRow>, Fault> {
        let Some(Superseded { version, .. }) = self.superseded(at)? else { return Ok(None) };
        if self.superseded(&RevisionKey { revision: version, ..at.clone() })?.is_some() {
            return Ok(None);
        }
        let row = key::config_version(&at.namespace, &at.key, version);
        let Some(value) = self.rows.get(Table::ConfigVersion, &row)? else { return Ok(None) };
        // It had a predecessor, which is gone, and versions go oldest first. One that created its key may follow a retained delete.
        let had_predecessor = matches!(
            record::open(Table::ConfigVersion, &row, &value)?,
            ConfigVersion::Put { create_revision, .. } if create_revision < version
        );
        Ok(had_predecessor.then_some((row, value)))
    }

    /// Deletes the version that a revision superseded, if there is one. Returns whether the limits prevented that.
    fn trim_version(&mut self, at: &RevisionKey, trimmed: &mut Trimmed) -> Result<bool, Fault> {
        let Some(superseded) = self.superseded(at)? else { return Ok(false) };
        if trimmed.versions >= TRIM_VERSIONS_MAX || trimmed.bytes >= TRIM_BYTES_MAX {
            return Ok(true);
        }

        self.delete_version(at, &superseded)?;
        let Superseded { version, bytes, by_delete, time: _ } = superseded;
        for revision in std::iter::once(version).chain(by_delete.then_some(at.revision)) {
            let row = key::config_by_revision(revision, &at.namespace, &at.key);
            // Up to the store's compacted revision the row may be gone, and deleting an absent one would corrupt the state hash.
            if self.meta.compacted_revision < revision || self.rows.get(Table::ConfigChange, &row)?.is_some()
            {
                self.rows.delete(Table::ConfigChange, row);
            }
        }

        trimmed.versions += 1;
        trimmed.bytes += bytes;
        trimmed.compacted = trimmed.compacted.max(at.revision);
        for row in folder_rows(&at.namespace, at.key.as_bytes()) {
            let newest = trimmed.folders.entry(row).or_default();
            *newest = at.revision.max(*newest);
        }
        Ok(false)
    }

    pub(super) fn raise_compacted(
        &mut self,
        namespace: &NamespaceName,
        trimmed: &Trimmed,
    ) -> Result<(), Fault> {
        for (row, revision) in &trimmed.folders {
            if self.rows.read(Table::CompactedFolder, row)? < Some(*revision) {
                self.rows.put(Table::CompactedFolder, row.clone(), revision);
            }
        }
        if self.view().compacted_revision(namespace)? < trimmed.compacted {
            self.rows.put(Table::Compacted, key::namespace(namespace), &trimmed.compacted);
            // Clients of etcd watch from the revision that they just read.
            if trimmed.compacted == self.meta.revision {
                self.take_next_revision();
            }
        }
        Ok(())
    }
}
