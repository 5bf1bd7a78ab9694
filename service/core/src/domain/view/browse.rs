//! Reads for browsing: the locks that are in use, one level of the key tree, a search of keys, and the newest events.

use std::ops::Bound;

use holdfast_types::internal::ELECTION_MARK;
use holdfast_types::internal::unescaped;

use super::{Page, View};
use crate::domain::event_log::{self, LoggedEvent};
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{Event, Fault, Secrets, Table, Tables, tables::key, tables::record};
use crate::limits::PAGE_ROWS_MAX;
use crate::{LockName, LogTime, NamespaceName};

/// Keys that one page of a search examines.
const SEARCHED_KEYS_MAX: usize = 20_000;
/// Bytes of their values.
const SEARCHED_BYTES_MAX: usize = 8 << 20;
/// Events that a read of the newest events examines.
const SEARCHED_EVENTS_MAX: usize = 10_000;
const EVENT_ROWS_PER_READ: usize = 64;

/// Returns the row of a key or a folder in its text form.
fn config_row(namespace: &NamespaceName, text: &str) -> Vec<u8> {
    key::config_prefix(namespace, &unescaped(text).unwrap_or_else(|_| text.into()))
}

impl<T: Tables> View<'_, T> {
    /// Lists the locks or the elections that have claims or holds, or only those that have waiters, with one seek for each.
    pub fn claimed_locks(
        &self,
        namespace: &NamespaceName,
        (prefix, are_elections): (&str, bool),
        only_queued: bool,
        after: Option<&LockName>,
        limit: usize,
    ) -> Result<Page<LockName, LockName>, Fault> {
        let tables: &[Table] = if only_queued { &[Table::Queue] } else { &[Table::Claim, Table::Hold] };
        let row = |text: &str| key::text_prefix(namespace, text);
        let mut range = if are_elections {
            KeyRange::prefix(row(&format!("{ELECTION_MARK}{prefix}")))
        } else {
            // Elections and lock sets sort before every lock name.
            KeyRange::prefix(row(prefix)).not_before(&row("#\u{1}"))
        };
        let mut items: Vec<LockName> = Vec::new();
        loop {
            if let Some(last) = items.last().or(after) {
                // The rows of a lock continue its name with a NUL.
                range = range.not_before(&row(&format!("{last}\u{1}")));
            }
            let mut firsts = Vec::new();
            for &table in tables {
                if let Some(row) = self.first_key(table, &range)? {
                    let mut reader = KeyReader::new(table, &row);
                    firsts.push(if table == Table::Hold { reader.last_lock()? } else { reader.lock()? });
                }
            }
            let Some(found) = firsts.into_iter().min() else { return Ok(Page { items, next: None }) };
            if limit <= items.len() {
                return Ok(Page { next: items.last().cloned(), items });
            }
            items.push(found.lock);
        }
    }

    /// Lists the keys with a prefix that have no further `/`, and the folders of all others, with one seek for each. The
    /// name of a folder ends with `/`.
    pub fn config_folder(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<String, String>, Fault> {
        let row = |text: &str| config_row(namespace, text);
        let mut range = KeyRange::prefix(row(prefix));
        let mut items: Vec<String> = Vec::new();
        loop {
            if let Some(last) = items.last().map(String::as_str).or(after) {
                // A key that is not a path can be the prefix itself.
                range = match last.strip_suffix('/').filter(|_| last != prefix) {
                    // `0` is the character after `/`.
                    Some(folder) => range.not_before(&row(&format!("{folder}0"))),
                    None => range.after(row(last)),
                };
            }
            let Some(found) = self.first_key(Table::ConfigHead, &range)? else {
                return Ok(Page { items, next: None });
            };
            if limit <= items.len() {
                return Ok(Page { next: items.last().cloned(), items });
            }
            let mut name = String::from(KeyReader::new(Table::ConfigHead, &found).last_config()?.1);
            if let Some(slash) = name.get(prefix.len()..).and_then(|rest| rest.find('/')) {
                name.truncate(prefix.len() + slash + 1);
            }
            items.push(name);
        }
    }

    /// Lists the keys with a prefix whose names or values contain `text`, in any case. Secret values never match. A page may end early, or be empty.
    pub fn config_search(
        &self,
        namespace: &NamespaceName,
        prefix: &str,
        text: &str,
        secrets: &Secrets,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<String, String>, Fault> {
        let text = text.to_lowercase();
        let mut items = Vec::new();
        let mut next = after.map(str::to_owned);
        let mut bytes = 0;
        for _ in 0..SEARCHED_KEYS_MAX / PAGE_ROWS_MAX {
            let mut range = KeyRange::prefix(config_row(namespace, prefix));
            if let Some(last) = &next {
                range = range.after(config_row(namespace, last));
            }
            let rows = record::rows(self.0, Table::ConfigHead, &range, PAGE_ROWS_MAX)?;
            for (row, _) in &rows {
                if bytes > SEARCHED_BYTES_MAX {
                    return Ok(Page { items, next });
                }
                let key = KeyReader::new(Table::ConfigHead, row).last_config()?.1;
                let mut is_match = key.as_str().to_lowercase().contains(&text);
                if !is_match && !secrets.cover(key.as_str()) {
                    let value = self.config_get(namespace, &key)?.map(|item| item.value).unwrap_or_default();
                    bytes += value.len();
                    is_match =
                        std::str::from_utf8(&value).is_ok_and(|value| value.to_lowercase().contains(&text));
                }
                let name = String::from(key);
                if is_match {
                    if limit <= items.len() {
                        return Ok(Page { items, next });
                    }
                    items.push(name.clone());
                }
                next = Some(name);
            }
            if rows.len() < PAGE_ROWS_MAX {
                return Ok(Page { items, next: None });
            }
        }
        Ok(Page { items, next })
    }

    /// Returns up to `limit` of the newest lock and session events that `pick` selects, the newest first.
    pub fn newest_events<E>(
        &self,
        limit: usize,
        mut pick: impl FnMut(Event, LogTime) -> Result<Option<E>, Fault>,
    ) -> Result<Vec<E>, Fault> {
        let compacted = self.meta()?.events_compacted_revision;
        let mut picked = Vec::new();
        let mut searched = 0;
        for (table, range) in event_log::rows_after(compacted).into_iter().rev() {
            let mut before = None::<Vec<u8>>;
            loop {
                let end = before.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
                let rows = self.0.range_back(table, range.from(), end, EVENT_ROWS_PER_READ)?;
                let Some((last, _)) = rows.last() else { break };
                before = Some(last.clone());
                for (row, value) in rows {
                    let events = event_log::decode(table, &row, &value, compacted)?;
                    for (revision, LoggedEvent { time, change }) in events.into_iter().rev() {
                        picked.extend(pick(Event { revision, change }, time)?);
                        searched += 1;
                        if limit <= picked.len() || searched == SEARCHED_EVENTS_MAX {
                            return Ok(picked);
                        }
                    }
                }
            }
        }
        Ok(picked)
    }

    fn first_key(&self, table: Table, range: &KeyRange) -> Result<Option<Vec<u8>>, Fault> {
        Ok(record::rows(self.0, table, range, 1)?.pop().map(|(row, _)| row))
    }
}
