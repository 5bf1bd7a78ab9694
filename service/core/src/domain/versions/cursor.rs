//! Passes over the versions of a range of keys, by key and then by revision. It merges the rows of `ConfigVersion` with the lists
//! in the heads.

use super::{ReadAhead, Revisions, join_row, split_row};
use crate::domain::keys::config::{ConfigHead, ConfigVersion};
use crate::domain::tables::key::{self, KeyRange, KeyReader};
use crate::domain::view::item_of;
use crate::domain::{ConfigItem, Fault, Row, Table, Tables, View, tables::record};
use crate::limits::PAGE_ROWS_MAX;
use crate::{ConfigKey, NamespaceName, Revision};

/// The heads that are read at first. Each further read takes twice as many.
const FIRST_HEADS: usize = 32;

/// Consecutive versions of one key.
pub(crate) enum VersionRun<'r> {
    /// One version, with the key and the value of its row.
    Whole(Revision, &'r [u8], &'r [u8]),
    Listed(Revisions),
}

impl<'r> VersionRun<'r> {
    /// Decodes a row of `ConfigVersion`.
    pub(crate) fn of_row(row: &'r [u8], value: &'r [u8]) -> Result<Self, Fault> {
        Ok(match Revisions::of_page(row, value)? {
            Some(page) => Self::Listed(page),
            None => Self::Whole(split_row(row)?.1, row, value),
        })
    }

    pub(crate) fn revisions(&self) -> &[Revision] {
        match self {
            Self::Whole(revision, ..) => std::slice::from_ref(revision),
            Self::Listed(revisions) => &revisions.0,
        }
    }

    /// Reads the version of one of its revisions, unless retention has deleted it.
    pub(crate) fn read(
        &self,
        view: &View<'_, impl Tables>,
        namespace: &NamespaceName,
        key: &ConfigKey,
        revision: Revision,
    ) -> Result<Option<ConfigVersion>, Fault> {
        match self {
            Self::Whole(_, row, value) => record::open(Table::ConfigVersion, row, value).map(Some),
            Self::Listed(_) => view.listed_version(namespace, key, revision),
        }
    }
}

/// Finds the version that a key had at a revision, among its runs.
pub(crate) struct VersionSearch {
    pub(crate) key: ConfigKey,
    pub(crate) wanted: Revision,
    /// The newest revision so far that is not after the wanted one, with its row if that is whole.
    best: Option<(Revision, Option<Row>)>,
    /// Whether no further run can matter.
    pub(crate) is_complete: bool,
}

impl VersionSearch {
    pub(crate) const fn new(key: ConfigKey, wanted: Revision) -> Self {
        Self { key, wanted, best: None, is_complete: false }
    }

    pub(crate) fn visit(&mut self, run: &VersionRun<'_>) {
        self.is_complete = run.revisions().last() >= Some(&self.wanted);
        let found = match run {
            VersionRun::Whole(revision, row, value) => {
                (*revision <= self.wanted).then(|| (*revision, Some((row.to_vec(), value.to_vec()))))
            }
            VersionRun::Listed(list) => list.newest_up_to(self.wanted).map(|revision| (revision, None)),
        };
        self.best = found.or(self.best.take());
    }

    /// Returns what it has found. `created` is the create revision of the namespace.
    pub(crate) fn item(
        self,
        view: &View<'_, impl Tables>,
        namespace: &NamespaceName,
        created: Revision,
        ahead: &mut ReadAhead,
    ) -> Result<Option<ConfigItem>, Fault> {
        let Some((revision, whole)) = self.best.filter(|(revision, _)| created <= *revision) else {
            return Ok(None);
        };
        let version = match whole {
            Some((row, value)) => Some(record::open(Table::ConfigVersion, &row, &value)?),
            None => match ahead.get(view, namespace, &self.key, revision)? {
                None => view.listed_version(namespace, &self.key, revision)?,
                found => found,
            },
        };
        Ok(version.and_then(|version| item_of(&self.key, revision, version)))
    }
}

/// A position between two keys. It remembers what it has read ahead, so that it skips each deleted row only once.
pub(crate) struct VersionCursor {
    /// The rows of `ConfigVersion` that remain; `None` if there are known to be none.
    rows: Option<KeyRange>,
    /// The heads that are read ahead, the next one last.
    heads: Vec<Row>,
    /// The heads after those.
    unread_heads: Option<KeyRange>,
    heads_per_read: usize,
}

impl VersionCursor {
    /// Both ends of the range must be between two keys, in the heads as in the versions.
    pub(crate) fn new(range: KeyRange) -> Self {
        Self {
            rows: Some(range.clone()),
            heads: Vec::new(),
            unread_heads: Some(range),
            heads_per_read: FIRST_HEADS,
        }
    }

    /// Returns a cursor over the keys with a prefix.
    pub(crate) fn under(namespace: &NamespaceName, prefix: &str, after: Option<&ConfigKey>) -> Self {
        let mut range = KeyRange::prefix(key::config_prefix(namespace, prefix.as_bytes()));
        if let Some(after) = after {
            range = range.after(key::config_version(namespace, after, Revision::MAX));
        }
        Self::new(range)
    }

    /// Returns the next key that has a retained version, even if the key is deleted.
    pub(crate) fn next_key(&mut self, view: &View<'_, impl Tables>) -> Result<Option<ConfigKey>, Fault> {
        self.read_heads(view)?;
        let mut first = None;
        if let Some(range) = self.rows_before_unread_heads() {
            record::scan(view.tables(), Table::ConfigVersion, &range, |row, _| {
                first = Some(split_row(row)?.0.to_vec());
                Ok::<_, Fault>(false)
            })?;
            self.rows = match (self.rows.take(), &first, self.end_of_read_heads()) {
                (Some(rows), Some(first), _) => Some(rows.not_before(first)),
                (Some(rows), None, Some(end)) => Some(rows.after(end)),
                _ => None,
            };
        }
        let next_head = self.heads.last().map(|(head, _)| head.clone());
        let Some(head) = first.into_iter().chain(next_head).min() else { return Ok(None) };
        self.pass(&head);
        key_of(&head).map(Some)
    }

    /// Moves past a key that has been reached. `head` is the key of its head's row.
    pub(crate) fn pass(&mut self, head: &[u8]) {
        self.rows = self.rows.take().map(|range| range.after(join_row(head, Revision::MAX)));
        self.heads.pop_if(|(first, _)| first == head);
    }

    /// Visits the runs with their keys while `visit` returns `true`. To go on after that, [`Self::pass`] the last key.
    pub(crate) fn scan<E: From<Fault>>(
        &mut self,
        view: &View<'_, impl Tables>,
        mut visit: impl FnMut(&[u8], VersionRun<'_>) -> Result<bool, E>,
    ) -> Result<(), E> {
        loop {
            self.read_heads(view)?;
            let end = self.end_of_read_heads();
            let mut goes_on = true;
            if let Some(range) = self.rows_before_unread_heads() {
                record::scan(view.tables(), Table::ConfigVersion, &range, |row, value| {
                    let (head, _) = split_row(row)?;
                    goes_on = self.visit_heads(Some(head), &mut visit)?
                        && visit(head, VersionRun::of_row(row, value)?)?;
                    Ok::<_, E>(goes_on)
                })?;
            }
            goes_on = goes_on && self.visit_heads(None, &mut visit)?;
            let Some(end) = end.filter(|_| goes_on) else { return Ok(()) };
            self.rows = self.rows.take().map(|rows| rows.after(end));
        }
    }

    /// Like [`Self::scan`], with decoded keys.
    pub(crate) fn each_run(
        mut self,
        view: &View<'_, impl Tables>,
        mut visit: impl FnMut(ConfigKey, VersionRun<'_>) -> Result<bool, Fault>,
    ) -> Result<(), Fault> {
        self.scan(view, |head, run| visit(key_of(head)?, run))
    }

    fn visit_heads<E: From<Fault>>(
        &mut self,
        before: Option<&[u8]>,
        visit: &mut impl FnMut(&[u8], VersionRun<'_>) -> Result<bool, E>,
    ) -> Result<bool, E> {
        while let Some((row, value)) =
            self.heads.pop_if(|(row, _)| before.is_none_or(|before| **row < *before))
        {
            let ConfigHead { recent, .. } = record::open(Table::ConfigHead, &row, &value)?;
            if !recent.is_empty() && !visit(&row, VersionRun::Listed(recent))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the last possible row of the last head that has been read, unless no head follows it.
    fn end_of_read_heads(&self) -> Option<Vec<u8>> {
        let (last, _) = self.heads.first().filter(|_| self.unread_heads.is_some())?;
        Some(join_row(last, Revision::MAX))
    }

    /// Only for these rows is the order of both tables known. A scan beyond them could also meet all that a conversion has deleted.
    fn rows_before_unread_heads(&self) -> Option<KeyRange> {
        let rows = self.rows.clone()?;
        let Some(end) = self.end_of_read_heads() else { return Some(rows) };
        rows.contains(&end).then(|| rows.up_to(end))
    }

    /// Reads the next heads, once the earlier ones are used up.
    fn read_heads(&mut self, view: &View<'_, impl Tables>) -> Result<(), Fault> {
        let Some(range) = self.unread_heads.take_if(|_| self.heads.is_empty()) else { return Ok(()) };
        record::scan(view.tables(), Table::ConfigHead, &range, |row, value| {
            self.heads.push((row.to_vec(), value.to_vec()));
            if self.heads.len() == self.heads_per_read {
                self.unread_heads = Some(range.clone().after(row.to_vec()));
            }
            Ok::<_, Fault>(self.unread_heads.is_none())
        })?;
        self.heads.reverse();
        self.heads_per_read = PAGE_ROWS_MAX.min(2 * self.heads_per_read);
        Ok(())
    }
}

fn key_of(head: &[u8]) -> Result<ConfigKey, Fault> {
    Ok(KeyReader::new(Table::ConfigHead, head).last_config()?.1)
}
