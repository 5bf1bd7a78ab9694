//! Finds the versions that are due for deletion. It runs on the leader and is no part of apply.
//!
//! It follows the superseded versions in the order of their revisions, with two cursors for each namespace: one for the
//! versions that go whatever their age, and one for those that have aged. All it knows is derived from the state, so a
//! new leader starts with a new one.

use std::collections::BTreeMap;

use crate::domain::keys::compaction::{RevisionKey, Superseded};
use crate::domain::tables::key::{self, KeyRange};
use crate::domain::{Fault, Table, Tables, Trim, View, tables::record};
use crate::limits::{PAGE_ROWS_MAX, TRIM_BYTES_MAX};
use crate::{LogTime, NamespaceName, Revision};

/// The keys of the trims of one step, so that each fits a log entry.
pub(super) const KEY_BYTES_MAX: usize = 256 << 10;

/// Plans the trims of one store. Discard it if one of them was not applied to its end.
#[derive(Debug, Default)]
pub struct Compactor {
    generation: u64,
    /// The size of each namespace's superseded versions, as of `counted`.
    bytes: BTreeMap<NamespaceName, u64>,
    counted: Revision,
    cursors: BTreeMap<(NamespaceName, Rule), Cursor>,
    /// The remaining work of the current round.
    goals: BTreeMap<(NamespaceName, Rule), Goal>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rule {
    /// The size limit, and the compactions of etcd clients.
    Limit,
    Age,
}

/// The next row to examine.
#[derive(Debug, Default)]
struct Cursor {
    row: Vec<u8>,
    /// No version of the namespace from there on was superseded earlier.
    time: LogTime,
}

/// A version is due if it meets any of the first three.
#[derive(Debug, Default)]
struct Goal {
    excess_bytes: u64,
    superseded_below: Revision,
    superseded_before: LogTime,
    keep: u64,
}

impl Compactor {
    /// Starts a round that enforces the retention at the replicated time `now`.
    pub fn begin(&mut self, view: &View<'_, impl Tables>, now: LogTime) -> Result<(), Fault> {
        let generation = view.cluster_history()?.generation;
        // Under a changed retention, versions that the cursors have passed may be due.
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.cursors.clear();
        }
        self.count(view)?;
        self.cursors.retain(|(namespace, _), _| self.bytes.contains_key(namespace));

        let rules: Vec<_> =
            self.bytes.keys().map(|namespace| view.retention(Some(namespace))).collect::<Result<_, _>>()?;
        let wanted = self.bytes.values().zip(&rules).map(|(bytes, rules)| rules.bytes.min(*bytes));
        let share = fair_share(wanted.collect(), view.retention(None)?.bytes);
        self.goals.clear();
        for ((namespace, bytes), rules) in self.bytes.iter().zip(rules) {
            let excess_bytes = bytes.saturating_sub(rules.bytes.min(share));
            // The changes of the floor itself must stay watchable.
            let floor = view.etcd_floor(namespace)?.filter(|_| rules.etcd_compact_frees);
            if excess_bytes > 0 || floor.is_some() {
                let goal =
                    Goal { excess_bytes, superseded_below: floor.unwrap_or_default(), ..Goal::default() };
                self.goals.insert((namespace.clone(), Rule::Limit), goal);
            }
            let id = (namespace.clone(), Rule::Age);
            let superseded_before = LogTime::from_ms(now.as_ms().saturating_sub(rules.age_ms));
            if self.cursors.get(&id).map_or(LogTime::ZERO, |cursor| cursor.time) < superseded_before {
                self.goals.insert(id, Goal { superseded_before, keep: rules.versions, ..Goal::default() });
            }
        }
        Ok(())
    }

    /// Returns a round that frees what etcd clients have compacted in a namespace, unless its retention keeps that. With
    /// `includes_floor`, the changes of the compaction's own revision cannot be watched afterwards.
    pub fn for_etcd(
        view: &View<'_, impl Tables>,
        namespace: &NamespaceName,
        includes_floor: bool,
    ) -> Result<Option<Self>, Fault> {
        let floor = view.etcd_floor(namespace)?.unwrap_or_default();
        let goal =
            Goal { superseded_below: if includes_floor { floor.next() } else { floor }, ..Goal::default() };
        let generation = view.cluster_history()?.generation;
        let goals = [((namespace.clone(), Rule::Limit), goal)].into();
        let frees = view.retention(Some(namespace))?.etcd_compact_frees;
        Ok(frees.then(|| Self { generation, counted: floor, goals, ..Self::default() }))
    }

    /// Adds the versions that were superseded since the last round. Counts all again if something else has deleted some.
    fn count(&mut self, view: &View<'_, impl Tables>) -> Result<(), Fault> {
        let meta = view.meta()?;
        self.count_from(view, self.counted.next())?;
        if self.bytes.values().sum::<u64>() != meta.counters.history_bytes {
            self.bytes.clear();
            self.count_from(view, Revision::ZERO)?;
        }
        self.counted = meta.revision;
        self.bytes.retain(|_, bytes| *bytes > 0);
        Ok(())
    }

    fn count_from(&mut self, view: &View<'_, impl Tables>, first: Revision) -> Result<(), Fault> {
        record::scan(
            view.tables(),
            Table::Superseded,
            &KeyRange::at_or_after(key::revision_prefix(first)),
            |row, value| {
                let Superseded { bytes, .. } = record::open(Table::Superseded, row, value)?;
                *self.bytes.entry(RevisionKey::of_key(Table::Superseded, row)?.namespace).or_default() +=
                    bytes;
                Ok(true)
            },
        )
    }

    /// Examines one page of versions, and returns the trims of at most `versions`. Returns `None` at the end of the round.
    pub fn step(
        &mut self,
        view: &View<'_, impl Tables>,
        mut versions: u64,
    ) -> Result<Option<Vec<Trim>>, Fault> {
        let starts = self.goals.keys().map(|id| self.cursors.get(id).map_or(&[][..], |cursor| &cursor.row));
        let Some(start) = starts.min().map(<[u8]>::to_vec) else { return Ok(None) };
        // The round ends at the revision that it has counted, so that new writes cannot prolong it.
        let end = key::revision_prefix(self.counted.next());
        let mut trims = BTreeMap::new();
        let mut next = None;
        let mut rows = 0;
        let mut bytes = 0;
        let mut key_bytes = 0;

        record::scan(
            view.tables(),
            Table::Superseded,
            &KeyRange::at_or_after(start).up_to(end.clone()),
            |row, value| {
                if rows == PAGE_ROWS_MAX
                    || versions == 0
                    || bytes >= TRIM_BYTES_MAX
                    || key_bytes >= KEY_BYTES_MAX
                    || self.goals.is_empty()
                {
                    next = Some(row.to_vec());
                    return Ok::<_, Fault>(false);
                }
                let superseded: Superseded = record::open(Table::Superseded, row, value)?;
                rows += 1;
                bytes += superseded.bytes;
                key_bytes += row.len();
                let RevisionKey { revision, namespace, key } = RevisionKey::of_key(Table::Superseded, row)?;
                for id in [Rule::Limit, Rule::Age].map(|rule| (namespace.clone(), rule)) {
                    let Some(keep) = self.examine(&id, row, revision, &superseded) else { continue };
                    let head = if keep > 1 { view.head(&namespace, &key)? } else { None };
                    if head.is_none_or(|head| revision < head.create_revision || keep < head.version) {
                        let new = || Trim {
                            namespace: namespace.clone(),
                            keys: BTreeMap::new(),
                            keep,
                            generation: self.generation,
                        };
                        trims.entry(id).or_insert_with(new).keys.insert(key.clone(), revision);
                        versions = versions.saturating_sub(1);
                    }
                }
                Ok(true)
            },
        )?;

        // The scan began at the earliest cursor. One that is further ahead must not move back.
        let reached = next.as_ref().unwrap_or(&end);
        for id in self.goals.keys() {
            let cursor = self.cursors.entry(id.clone()).or_default();
            if cursor.row < *reached {
                cursor.row.clone_from(reached);
            }
        }
        self.goals.retain(|_, _| next.is_some());
        Ok(Some(trims.into_values().collect()))
    }

    /// Returns the versions that its key keeps, if a version is due. The first one that is not ends the goal.
    fn examine(
        &mut self,
        id: &(NamespaceName, Rule),
        row: &[u8],
        revision: Revision,
        superseded: &Superseded,
    ) -> Option<u64> {
        let goal = self
            .goals
            .get_mut(id)
            .filter(|_| self.cursors.get(id).is_none_or(|cursor| *cursor.row <= *row))?;
        if goal.excess_bytes > 0
            || revision < goal.superseded_below
            || superseded.time < goal.superseded_before
        {
            goal.excess_bytes = goal.excess_bytes.saturating_sub(superseded.bytes);
            return Some(goal.keep);
        }
        self.goals.remove(id);
        self.cursors.insert(id.clone(), Cursor { row: row.to_vec(), time: superseded.time });
        None
    }

    /// Records the size of the versions that a trim has deleted.
    pub fn trimmed(&mut self, trim: &Trim, bytes: u64) {
        if let Some(counted) = self.bytes.get_mut(&trim.namespace) {
            *counted = counted.saturating_sub(bytes);
        }
    }
}

/// Returns the size to which the largest histories must shrink for all to fit `total`. Smaller ones lose nothing.
pub(super) fn fair_share(mut sizes: Vec<u64>, mut total: u64) -> u64 {
    sizes.sort_unstable();
    for (at, size) in sizes.iter().enumerate() {
        let share = total / (sizes.len() - at) as u64;
        if share < *size {
            return share;
        }
        total -= size;
    }
    u64::MAX
}
