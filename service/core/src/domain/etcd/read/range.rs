//! Reads a range at a revision, in the cheaper of two ways.
//!
//! The current keys, corrected by the store's changes since the revision, suit a large range or a recent revision. A search
//! of each key's versions suits a small range. Neither size is known, so both are tried with growing limits.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Moment, RangeResult, ReadBudget, ResultReader, item_bytes};
use crate::domain::etcd::plan::signed;
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::keys::prefix::PlanError;
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::versions::{CHANGE_TABLES, ReadAhead, VersionCursor, VersionRun, VersionSearch};
use crate::domain::{ConfigItem, EtcdRange, Fault, KeySpan, SortTarget, Table, Tables, tables::record};
use crate::limits::PAGE_ROWS_MAX;
use crate::{ConfigKey, Revision};

/// The changes that the first attempt scans, if the revision is recent.
const FIRST_CHANGES: u64 = 64;
/// The steps of the first search of versions. A step is the time to scan one small row.
const FIRST_STEPS: u64 = 768;
const STEPS_PER_SEEK: u64 = 16;
/// A list of revisions is decoded, and leads to a lookup.
const STEPS_PER_LIST: u64 = 4;
const BYTES_PER_STEP: u64 = 2 << 10;
/// The values of this many items are read ahead.
const LONG_LIST_ITEMS: usize = 32;
/// The values that a search keeps, to save reading them again.
const KEPT_BYTES_MAX: usize = 256 << 10;

/// Keys by the rows of their heads.
type ChangedKeys = BTreeMap<Vec<u8>, ConfigKey>;

impl<T: Tables> ResultReader<'_, T> {
    pub(super) fn range(&mut self, range: &EtcdRange, at: &Moment) -> Result<RangeResult, PlanError> {
        self.view.check_complete_under(self.namespace, range.span.common_prefix(), at.before)??;
        let is_recent = self.meta.revision.as_u64().saturating_sub(at.before.as_u64()) <= FIRST_STEPS;
        let mut changes = if is_recent { FIRST_CHANGES } else { 0 };
        let mut steps = FIRST_STEPS;
        let mut selection = loop {
            if let Some(changed) = self.changed_keys(&range.span, at.before, changes)? {
                break self.select_from_heads(range, at, &changed)?;
            }
            if let Some(selection) = self.select_from_versions(range, at, steps)? {
                break selection;
            }
            steps *= 4;
            changes = steps;
        };
        let by_value = range.sort_by == SortTarget::Value;
        if !by_value {
            selection.cut();
        }
        // The values of a short list are probably cached.
        let is_long = selection.items.len() >= LONG_LIST_ITEMS;
        let mut ahead = (is_long && self.values.is_none()).then(ReadAhead::default);
        let mut page_left = self.page_bytes.unwrap_or(u64::MAX);
        let mut taken = 0;
        for item in &mut selection.items {
            if item.value.is_empty() && (by_value || !range.keys_only) {
                let found = ahead
                    .as_mut()
                    .map(|ahead| ahead.get(&self.view, self.namespace, &item.key, item.mod_revision));
                item.value = match found.transpose()?.flatten() {
                    Some(ConfigVersion::Put { value, .. }) => value,
                    Some(ConfigVersion::Deleted { .. }) | None => self.value(item)?,
                };
            }
            let bytes = item_bytes(&item.key) + item.value.len() as u64;
            if page_left < bytes && taken > 0 {
                break;
            }
            self.budget.take_bytes(bytes)?;
            page_left = page_left.saturating_sub(bytes);
            taken += 1;
        }
        selection.items.truncate(taken);
        if by_value {
            selection.cut();
            selection.items.iter_mut().filter(|_| range.keys_only).for_each(|item| item.value = Bytes::new());
        }
        selection.items.shrink_to_fit();
        Ok(RangeResult {
            more: selection.items.len() < selection.matched,
            items: selection.items,
            count: selection.count,
        })
    }

    /// Returns the keys of a span that may have changed after a revision, unless the store has more than `left` changes.
    fn changed_keys(
        &mut self,
        span: &KeySpan,
        since: Revision,
        mut left: u64,
    ) -> Result<Option<ChangedKeys>, PlanError> {
        let mut changed = ChangedKeys::new();
        if self.meta.revision <= since {
            return Ok(Some(changed));
        }
        if span.is_single() {
            changed
                .extend(ConfigKey::from_bytes(&span.key).map(|key| (key::config(self.namespace, &key), key)));
            return Ok(Some(changed));
        }
        if left == 0 {
            return Ok(None);
        }
        let rows = KeyRange::at_or_after(key::revision_prefix(since.next()));
        let heads = span.rows(self.namespace);
        let mut bytes = 0;
        for table in CHANGE_TABLES {
            record::scan(self.view.tables(), table, &rows, |row, _| {
                self.budget.take_key()?;
                let head = row.get(size_of::<Revision>()..).unwrap_or_default();
                if heads.contains(head) && !changed.contains_key(head) {
                    let (_, key) = KeyReader::new(table, head).last_config()?;
                    bytes += item_bytes(&key);
                    self.budget.check_bytes(bytes)?;
                    changed.insert(head.to_vec(), key);
                }
                left -= 1;
                Ok::<_, PlanError>(left > 0)
            })?;
            if left == 0 {
                return Ok(None);
            }
        }
        Ok(Some(changed))
    }

    /// The heads are right for all keys but the changed ones. Those after the last item are counted, but not decoded.
    fn select_from_heads<'r>(
        &mut self,
        range: &'r EtcdRange,
        at: &Moment,
        changed: &ChangedKeys,
    ) -> Result<Selection<'r>, PlanError> {
        let view = self.view;
        let namespace = self.namespace;
        let is_page = self.page_bytes.is_some();
        let mut selection = Selection::new(range);
        if !range.span.is_single() {
            let mut skipped = changed.keys().map(Vec::as_slice).peekable();
            record::scan(view.tables(), Table::ConfigHead, &range.span.rows(namespace), |row, value| {
                self.budget.take_key()?;
                while let Some(skipped) = skipped.next_if(|skipped| *skipped <= row) {
                    if skipped == row {
                        return Ok(true);
                    }
                }
                if selection.is_full() {
                    selection.count += 1;
                } else {
                    let (_, key) = KeyReader::new(Table::ConfigHead, row).last_config()?;
                    selection.add(without_value(key, record::open(Table::ConfigHead, row, value)?));
                    self.budget.check_bytes(selection.bytes)?;
                }
                Ok::<_, PlanError>(!(is_page && selection.is_full()))
            })?;
        } else if changed.is_empty() {
            view.each_head(namespace, &range.span, &mut self.budget, |key, head, _| {
                selection.add(without_value(key, head));
                Ok(())
            })?;
        }
        // Each item has a value for a moment, and a page keeps only its first ones.
        let mut left = if is_page { selection.limit.saturating_add(1) } else { usize::MAX };
        for key in changed.values() {
            let Some(item) = view.item_at(namespace, key, at.revision_of(key), self.created)? else {
                continue;
            };
            self.budget.take_bytes(if is_page { 0 } else { item.value.len() as u64 })?;
            selection.add(ConfigItem { value: Bytes::new(), ..item });
            left -= 1;
            if left == 0 {
                break;
            }
        }
        Ok(selection)
    }

    /// Finds each key's version, unless that takes more than `left` steps. It scans a short history, and seeks in a long one.
    fn select_from_versions<'r>(
        &mut self,
        range: &'r EtcdRange,
        at: &Moment,
        mut left: u64,
    ) -> Result<Option<Selection<'r>>, PlanError> {
        let view = self.view;
        let namespace = self.namespace;
        let created = self.created;
        let mut selection = Selection::new(range);
        let mut cursor = VersionCursor::new(range.span.rows(namespace));
        let mut ahead = ReadAhead::default();
        let mut room = if range.keys_only || self.values.is_some() { 0 } else { KEPT_BYTES_MAX };
        let is_page = self.page_bytes.is_some();
        let is_complete = Cell::new(false);
        let mut add = |found: Option<ConfigItem>, budget: &ReadBudget| {
            let Some(mut item) = found else { return Ok(()) };
            match room.checked_sub(item.value.len()) {
                Some(rest) => room = rest,
                None => item.value = Bytes::new(),
            }
            selection.add(item);
            is_complete.set(is_page && selection.is_full());
            budget.check_bytes(selection.bytes)
        };
        // The steps of a long history. The key after one probably has one too.
        let mut long = STEPS_PER_SEEK;
        loop {
            let mut current: Option<KeyVersions> = None;
            cursor.scan(&view, |head, run| {
                self.budget.take_key()?;
                if let Some(ended) = current.take_if(|versions| versions.head != head) {
                    add(ended.search.item(&view, namespace, created, &mut ahead)?, &self.budget)?;
                    long = STEPS_PER_SEEK;
                }
                let versions = match &mut current {
                    Some(versions) => versions,
                    None => current.insert(KeyVersions::new(head, at)?),
                };
                versions.search.visit(&run);
                let (steps, bytes) = match run {
                    VersionRun::Whole(_, _, value) => (1, value.len() as u64),
                    VersionRun::Listed(_) => (STEPS_PER_LIST, 0),
                };
                versions.steps += 1 + bytes / BYTES_PER_STEP;
                left = left.saturating_sub(steps);
                Ok::<_, PlanError>(left > 0 && versions.steps < long && !is_complete.get())
            })?;
            if is_complete.get() {
                break;
            }
            if left <= STEPS_PER_SEEK {
                return Ok(None);
            }
            let Some(KeyVersions { head, search, steps }) = current else { break };
            if steps < long {
                add(search.item(&view, namespace, created, &mut ahead)?, &self.budget)?;
                break;
            }
            left -= STEPS_PER_SEEK;
            long = 2;
            cursor.pass(&head);
            let found = if search.is_complete {
                search.item(&view, namespace, created, &mut ahead)?
            } else {
                view.item_at(namespace, &search.key, search.wanted, created)?
            };
            add(found, &self.budget)?;
        }
        Ok(Some(selection))
    }
}

/// The scan of one key's versions, oldest first.
struct KeyVersions {
    /// The key of its head's row.
    head: Vec<u8>,
    search: VersionSearch,
    steps: u64,
}

impl KeyVersions {
    fn new(head: &[u8], at: &Moment) -> Result<Self, Fault> {
        let (_, key) = KeyReader::new(Table::ConfigHead, head).last_config()?;
        let wanted = at.revision_of(&key);
        Ok(Self { head: head.to_vec(), search: VersionSearch::new(key, wanted), steps: 0 })
    }
}

/// The items that a range returns. It holds few more than the limit, unless it must sort by value.
struct Selection<'r> {
    range: &'r EtcdRange,
    limit: usize,
    items: Vec<ConfigItem>,
    /// The memory of the items without their values.
    bytes: u64,
    /// The number of keys that passed the filters.
    matched: usize,
    count: u64,
}

impl<'r> Selection<'r> {
    fn new(range: &'r EtcdRange) -> Self {
        let limit = usize::try_from(range.limit).ok().filter(|limit| *limit != 0).unwrap_or(usize::MAX);
        Self { range, limit, items: Vec::new(), bytes: 0, matched: 0, count: 0 }
    }

    /// Returns whether keys above all that it has seen can only add to the count.
    fn is_full(&self) -> bool {
        let EtcdRange { count_only, sort_by, descending, .. } = *self.range;
        count_only || (sort_by == SortTarget::Key && !descending && self.limit < self.matched)
    }

    fn add(&mut self, item: ConfigItem) {
        let within = |revision: Revision, [min, max]: [i64; 2]| {
            let revision = signed(revision.as_u64());
            min <= revision && (max == 0 || revision <= max)
        };
        let EtcdRange { count_only, mod_revisions, create_revisions, sort_by, .. } = *self.range;
        self.count += 1;
        if !count_only
            && within(item.mod_revision, mod_revisions)
            && within(item.create_revision, create_revisions)
        {
            self.matched += 1;
            self.bytes += item_bytes(&item.key);
            self.items.push(item);
            if sort_by != SortTarget::Value
                && self.limit.saturating_mul(2).max(PAGE_ROWS_MAX) <= self.items.len()
            {
                self.cut();
            }
        }
    }

    fn cut(&mut self) {
        let EtcdRange { sort_by, descending, .. } = *self.range;
        self.items.sort_by(|a, b| {
            let order = match sort_by {
                SortTarget::Key => a.key.cmp(&b.key),
                SortTarget::Version => a.version.cmp(&b.version),
                SortTarget::Create => a.create_revision.cmp(&b.create_revision),
                SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
                SortTarget::Value => a.value.cmp(&b.value),
            };
            (if descending { order.reverse() } else { order }).then_with(|| a.key.cmp(&b.key))
        });
        self.items.truncate(self.limit);
        self.bytes = self.items.iter().map(|item| item_bytes(&item.key)).sum();
    }
}

fn without_value(key: ConfigKey, head: ConfigHead) -> ConfigItem {
    let ConfigHead { create_revision, mod_revision, version, content_type, session, managed_by, .. } = head;
    ConfigItem {
        key,
        value: Bytes::new(),
        content_type,
        create_revision,
        mod_revision,
        version,
        session,
        managed_by,
    }
}
