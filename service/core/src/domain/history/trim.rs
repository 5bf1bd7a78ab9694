//! Deletes the oldest versions of keys, and records up to which revision each namespace has lost some.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::domain::entry::Entry;
use crate::domain::keys::compaction::{RevisionKey, Superseded};
use crate::domain::keys::config::ConfigVersion;
use crate::domain::low_water_marks::Index;
use crate::domain::tables::key::{self, KeyRange};
use crate::domain::versions::VersionRun;
use crate::domain::{Fault, Rejection, Success, Table, Tables, View, tables::record};
use crate::limits::{TRIM_BYTES_MAX, TRIM_VERSIONS_MAX, VALUE_BYTES_MAX};
use crate::{ConfigKey, NamespaceName, Revision};

/// The versions that one seek reads ahead, unless they are large.
const VERSIONS_PER_READ: usize = 16;
/// The revisions of a trim are close together if they span fewer than this many for each key.
const READ_AHEAD_SPREAD: u64 = 8;
/// The levels of folders that have a compacted revision of their own, and the rows of each level.
const FOLDER_DEPTH: u8 = 3;
const FOLDER_ROWS: u32 = 4_096;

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
        [namespace.as_str().as_bytes(), &[0, depth], &hash.to_be_bytes()].concat()
    })
}

impl<T: Tables> View<'_, T> {
    /// Returns the newest revision that superseded a deleted version of a namespace. Its config is complete from that
    /// revision on, and the changes after it can be watched.
    pub fn compacted_revision(&self, namespace: &NamespaceName) -> Result<Revision, Fault> {
        let meta = self.current_meta()?;
        Ok(self.trimmed_revision(namespace)?.max(meta.compacted_revision))
    }

    /// Like [`Self::compacted_revision`], for the keys under a prefix. Versions that were compacted below level 4 count for all
    /// prefixes.
    pub fn compacted_revision_under(
        &self,
        namespace: &NamespaceName,
        prefix: &[u8],
    ) -> Result<Revision, Fault> {
        let meta = self.current_meta()?;
        Ok(self.trimmed_revision_under(namespace, prefix)?.max(meta.compacted_revision))
    }

    fn trimmed_revision_under(&self, namespace: &NamespaceName, prefix: &[u8]) -> Result<Revision, Fault> {
        let mut trimmed = self.trimmed_revision(namespace)?;
        // Each enclosing folder gives an upper bound, which a hash collision can only raise. So the lowest one is safe.
        for row in folder_rows(namespace, prefix) {
            let own: Option<Revision> = record::read(self.tables(), Table::CompactedFolder, &row)?;
            trimmed = trimmed.min(own.unwrap_or_default());
        }
        Ok(trimmed)
    }

    /// Returns the part of [`Self::compacted_revision`] that is the namespace's own.
    fn trimmed_revision(&self, namespace: &NamespaceName) -> Result<Revision, Fault> {
        Ok(record::read(self.tables(), Table::Compacted, &key::namespace(namespace))?.unwrap_or_default())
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

    /// Like [`Self::check_complete`], for the keys under a prefix.
    pub fn check_complete_under(
        &self,
        namespace: &NamespaceName,
        prefix: impl AsRef<[u8]>,
        from: Revision,
    ) -> Result<Result<(), Rejection>, Fault> {
        let meta = self.current_meta()?;
        if meta.revision <= from {
            return Ok(meta.check_complete(from));
        }
        let mut oldest = self.compacted_revision(namespace)?;
        if from < oldest {
            // A restore raises the store's compacted revision, but keeps the versions of its copy.
            let is_inherited = from < meta.compacted_revision
                && self.succession()?.inherited.iter().any(|revisions| revisions.contains(&from));
            let of_store = if is_inherited { Revision::ZERO } else { meta.compacted_revision };
            oldest = self.trimmed_revision_under(namespace, prefix.as_ref())?.max(of_store);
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
            // This raises their low-water marks, which spare most lookups of absent rows.
            self.rows.oldest(Index::Superseded, 1)?;
            self.rows.oldest(Index::Notes, 1)?;
            let known = self.read_ahead(trim)?;
            for (key, up_to) in keys {
                let at = RevisionKey { revision: *up_to, namespace: namespace.clone(), key: key.clone() };
                let known = known.get(&at.row()).copied();
                more = more || self.trim_key(at, known, *keep, &mut trimmed)?;
            }
        }
        // This happens in the entry that deletes, so that no read takes a trimmed version for an absent key.
        self.raise_compacted(namespace, &trimmed)?;
        Ok(Success::Trimmed { versions: trimmed.versions, bytes: trimmed.bytes, more })
    }

    /// Reads the rows of `Superseded` that a trim names, as far as they are close together. Those of the retention usually are, and
    /// one scan costs much less than a lookup of each.
    fn read_ahead(&self, trim: &Trim) -> Result<BTreeMap<Vec<u8>, Superseded>, Fault> {
        let places = || trim.keys.iter().map(|(key, revision)| (*revision, key));
        let Some(((first, first_key), (last, last_key))) = places().min().zip(places().max()) else {
            return Ok(BTreeMap::new());
        };
        let row = |revision, key| key::config_by_revision(revision, &trim.namespace, key);
        let range = KeyRange::at_or_after(row(first, first_key)).up_to(row(last, last_key));
        let mut rows = Vec::new();
        // A wider range may have any number of deleted rows.
        if last.as_u64() - first.as_u64() < READ_AHEAD_SPREAD * trim.keys.len() as u64 {
            record::scan(self.rows, Table::Superseded, &range, |row, value| {
                rows.push((row.to_vec(), record::open(Table::Superseded, row, value)?));
                Ok::<_, Fault>(rows.len() < 2 * trim.keys.len())
            })?;
        }
        Ok(rows.into_iter().collect())
    }

    /// Deletes the versions of a key that were superseded up to a revision, oldest first. `known` is that revision's row, if it
    /// has been read. Returns whether the limits of the entry left some.
    pub(super) fn trim_key(
        &mut self,
        mut at: RevisionKey,
        known: Option<Superseded>,
        keep: u64,
        trimmed: &mut Trimmed,
    ) -> Result<bool, Fault> {
        let up_to = at.revision;
        let head = if keep > 1 { self.config_head(&at.namespace, &at.key)? } else { None };
        // Only the versions since the key was last created can be kept.
        let head_of = |revision| head.as_ref().filter(|head| head.create_revision <= revision);
        let last = if known.is_some() { known } else { self.superseded(&at)? };
        if let Some(superseded) = last
            && let Some(number) = self.number_if_oldest(&at, &superseded)?
        {
            if head_of(superseded.version).is_some_and(|head| head.version - number < keep) {
                return Ok(false);
            }
            return self.trim_superseded(&at, &superseded, trimmed);
        }
        let RevisionKey { namespace, key, revision: _ } = &at.clone();
        let mut unread = Some(KeyRange::prefix(key::config_versions_prefix(namespace, key)));
        while let Some(range) = unread {
            let revisions;
            (revisions, unread) = self.oldest_revisions(namespace, key, &range, up_to)?;
            for revision in revisions {
                at.revision = revision;
                if self.trim_version(&at, trimmed)? {
                    return Ok(true);
                }
                if let Some(head) = head_of(revision)
                    && let Some(ConfigVersion::Put { version, .. }) =
                        self.view().find_version(namespace, key, revision)?
                    && head.version - version < keep
                {
                    return Ok(false);
                }
            }
        }
        self.trim_version(&RevisionKey { revision: up_to, ..at }, trimmed)
    }

    /// Returns the first revisions below `end` in a range of one key's rows, and the range with the next ones.
    fn oldest_revisions(
        &self,
        namespace: &NamespaceName,
        key: &ConfigKey,
        range: &KeyRange,
        end: Revision,
    ) -> Result<(Vec<Revision>, Option<KeyRange>), Fault> {
        let mut revisions = Vec::new();
        let mut unread = None;
        record::scan(self.rows, Table::ConfigVersion, range, |row, value| {
            revisions.extend(VersionRun::of_row(row, value)?.revisions());
            if revisions.last() >= Some(&end) {
                return Ok::<_, Fault>(false);
            }
            if revisions.len() >= VERSIONS_PER_READ || value.len() > VALUE_BYTES_MAX {
                unread = Some(range.clone().after(row.to_vec()));
            }
            Ok(unread.is_none())
        })?;
        if unread.is_none() && revisions.last() < Some(&end) {
            revisions.extend(self.config_head(namespace, key)?.map(|head| head.recent.0).unwrap_or_default());
        }
        revisions.retain(|revision| *revision < end);
        Ok((revisions, unread))
    }

    /// Returns the number of the version that a revision superseded, if it is certain that the key has no older one. This is the
    /// usual case, and a scan would have to skip all that were deleted before.
    fn number_if_oldest(&self, at: &RevisionKey, superseded: &Superseded) -> Result<Option<u64>, Fault> {
        let RevisionKey { namespace, key, revision: _ } = at;
        let row = key::config_by_revision(superseded.version, namespace, key);
        if self.rows.read_indexed::<Superseded>(Index::Superseded, &row)?.is_some() {
            return Ok(None);
        }
        let number = match superseded.logged {
            Some(logged) => logged.number,
            None => match self.view().find_version(namespace, key, superseded.version)? {
                Some(ConfigVersion::Put { version, .. }) => version,
                Some(ConfigVersion::Deleted { .. }) | None => return Ok(None),
            },
        };
        // It had a predecessor, which is gone, and versions go oldest first. One that created its key may follow a retained delete.
        Ok((number > 1).then_some(number))
    }

    /// Deletes the version that a revision superseded, if there is one. Returns whether the limits prevented that.
    fn trim_version(&mut self, at: &RevisionKey, trimmed: &mut Trimmed) -> Result<bool, Fault> {
        let Some(superseded) = self.superseded(at)? else { return Ok(false) };
        self.trim_superseded(at, &superseded, trimmed)
    }

    fn trim_superseded(
        &mut self,
        at: &RevisionKey,
        superseded: &Superseded,
        trimmed: &mut Trimmed,
    ) -> Result<bool, Fault> {
        if trimmed.versions >= TRIM_VERSIONS_MAX || trimmed.bytes >= TRIM_BYTES_MAX {
            return Ok(true);
        }
        self.delete_version(at, superseded)?;
        let Superseded { version, bytes, by_delete, logged, time: _ } = *superseded;
        match logged {
            Some(logged) if logged.number > 1 => {}
            Some(_) => self.remove_change(&at.namespace, &at.key, version, true)?,
            None => {
                for revision in std::iter::once(version).chain(by_delete.then_some(at.revision)) {
                    self.remove_change(&at.namespace, &at.key, revision, false)?;
                }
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
        // A trim of inherited revisions counts too, although the store's compacted revision is above them.
        let before = if self.succession.inherited.is_empty() {
            self.view().compacted_revision(namespace)?
        } else {
            self.view().trimmed_revision(namespace)?
        };
        if before < trimmed.compacted {
            self.rows.put(Table::Compacted, key::namespace(namespace), &trimmed.compacted);
            // Clients of etcd watch from the revision that they just read.
            if trimmed.compacted == self.meta.revision {
                self.take_next_revision();
            }
        }
        Ok(())
    }
}
