//! What an erasure or another retention would delete. It only reads, and is no part of apply.

use std::collections::BTreeMap;

use super::compactor::{KEY_BYTES_MAX, fair_share};
use super::{Erase, EraseCursor, Erased, Retention, Trim};
use crate::domain::keys::compaction::{RevisionKey, Superseded};
use crate::domain::keys::config::ConfigVersion;
use crate::domain::tables::key::{self, KeyRange};
use crate::domain::versions::VersionCursor;
use crate::domain::{Fault, Table, Tables, View, tables::record};
use crate::limits::{PAGE_ROWS_MAX, TRIM_BYTES_MAX};
use crate::{ConfigKey, LogTime, NamespaceName, Revision};

/// A preview looks up this many aged versions, to see whether their keys keep them. It counts any further ones as due.
const LOOKUPS_MAX: u64 = 100_000;

/// The superseded versions that a retention does not keep.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DueVersions {
    pub versions: u64,
    /// The size of their keys and values.
    pub bytes: u64,
}

impl<T: Tables> View<'_, T> {
    /// Returns the next part of an erasure, with about `versions` past values, and the trim that deletes them. Without a limit, the
    /// part ends only between two keys, so that the next one can be read without that trim.
    ///
    /// Up to `extra` versions of the key at the cursor come on top of all limits. Otherwise the erasure would never get past a key
    /// that clients write faster than it deletes.
    pub fn next_to_erase(
        &self,
        erase: &Erase,
        versions: Option<u64>,
        extra: u64,
    ) -> Result<(Erased, Trim), Fault> {
        let Erase { namespace, span, from } = erase;
        let generation = self.cluster_history()?.generation;
        let mut trim = Trim { namespace: namespace.clone(), keys: BTreeMap::new(), keep: 1, generation };
        let mut part = Erased::default();
        let first = match from {
            None => Vec::new(),
            Some(EraseCursor::Key(from)) => key::config(namespace, from),
            Some(EraseCursor::Record(_)) => return Ok((part, trim)),
        };
        // The key of the previous version, and whether that has a value.
        let mut previous: Option<(ConfigKey, bool)> = None;
        let mut uncounted = 0;
        let mut rows = 0;
        let mut key_bytes = 0;
        let mut value_bytes = 0;
        let cursor = VersionCursor::new(span.rows(namespace).not_before(&first));
        cursor.each_run(self, |key, run| {
            let is_resumed = matches!(from, Some(EraseCursor::Key(from)) if *from == key);
            for &revision in run.revisions() {
                let Some(version) = run.read(self, namespace, &key, revision)? else { continue };
                let ended = previous.take_if(|(before, _)| *before != key);
                part.existing += u64::from(ended.is_some_and(|(_, has_value)| has_value));
                let is_full = rows >= PAGE_ROWS_MAX
                    || key_bytes >= KEY_BYTES_MAX
                    || value_bytes >= TRIM_BYTES_MAX
                    || versions.is_some_and(|versions| versions + uncounted <= part.versions);
                if is_full && (previous.is_none() || (versions.is_some() && part.versions > 0)) {
                    previous = None;
                    part.next = Some(EraseCursor::Key(key));
                    return Ok(false);
                }
                if let Some((_, true)) = previous {
                    part.versions += 1;
                    trim.keys.insert(key.clone(), revision);
                }
                previous = Some((key.clone(), matches!(version, ConfigVersion::Put { .. })));
                if is_resumed && uncounted < extra {
                    uncounted += 1;
                    continue;
                }
                if let ConfigVersion::Put { value, .. } = &version {
                    value_bytes += value.len() as u64;
                }
                rows += 1;
                key_bytes += key.as_bytes().len() + size_of::<Revision>();
            }
            Ok(true)
        })?;
        part.existing += u64::from(previous.is_some_and(|(_, has_value)| has_value));
        // An `Erase` entry deletes a fixed number of versions, and would return to that key too. So it gets only the records.
        if part.next.is_none() && versions.is_some_and(|versions| part.versions > versions) {
            part.next = Some(EraseCursor::Record(Vec::new()));
        }
        Ok((part, trim))
    }

    /// Counts the versions of a namespace, or else of the cluster, that are due at the time `now` after changes to its retention.
    pub fn due_after(
        &self,
        changed: Option<&NamespaceName>,
        changes: Retention,
        now: LogTime,
    ) -> Result<DueVersions, Fault> {
        let mut sizes = BTreeMap::<NamespaceName, u64>::new();
        self.each_superseded(|at, superseded| {
            *sizes.entry(at.namespace).or_default() += superseded.bytes;
            Ok(())
        })?;

        let mut histories = BTreeMap::new();
        for (namespace, bytes) in sizes {
            let rules = self.retention_after(Some(&namespace), changed, changes)?;
            let floor = self.etcd_floor(&namespace)?.filter(|_| rules.etcd_compact_frees);
            histories.insert(namespace, (bytes, rules, floor));
        }
        let wanted = histories.values().map(|(bytes, rules, _)| rules.bytes.min(*bytes));
        let share = fair_share(wanted.collect(), self.retention_after(None, changed, changes)?.bytes);
        histories.retain(|namespace, _| changed.is_none_or(|changed| changed == namespace));

        let mut due = DueVersions::default();
        let mut lookups = 0;
        self.each_superseded(|at, superseded| {
            let Some((bytes, rules, floor)) = histories.get_mut(&at.namespace) else { return Ok(()) };
            let mut is_due = rules.bytes.min(share) < *bytes || Some(at.revision) < *floor;
            if !is_due && rules.age_ms < now.ms_since(superseded.time) {
                lookups += 1;
                is_due = lookups > LOOKUPS_MAX || !self.is_among_newest(&at, &superseded, rules.versions)?;
            }
            if is_due {
                *bytes -= superseded.bytes;
                due.versions += 1;
                due.bytes += superseded.bytes;
            }
            Ok(())
        })?;
        Ok(due)
    }

    fn is_among_newest(&self, at: &RevisionKey, superseded: &Superseded, count: u64) -> Result<bool, Fault> {
        let head = self.head(&at.namespace, &at.key)?;
        let Some(head) = head.filter(|head| head.create_revision <= superseded.version) else {
            return Ok(false);
        };
        let item = self.config_version(&at.namespace, &at.key, superseded.version)?;
        Ok(item.is_some_and(|item| head.version - item.version < count))
    }

    fn each_superseded(
        &self,
        mut visit: impl FnMut(RevisionKey, Superseded) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        record::scan(self.tables(), Table::Superseded, &KeyRange::all(), |row, value| {
            visit(RevisionKey::of_key(Table::Superseded, row)?, record::open(Table::Superseded, row, value)?)
                .map(|()| true)
        })
    }
}
