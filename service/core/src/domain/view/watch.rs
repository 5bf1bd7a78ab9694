//! Reads the events after a revision from the tables, for watches.

use super::View;
use super::config::item_of;
use crate::domain::event_log::{self, LoggedEvent};
use crate::domain::keys::config::ConfigVersion;
use crate::domain::tables::key::{KeyRange, KeyReader};
use crate::domain::{Change, Event, Fault, Table, Tables, tables::key, tables::record};
use crate::limits::{WATCH_BYTES_MAX, WATCH_ROWS_MAX};
use crate::{ConfigKey, NamespaceName, Revision};

/// A page of events, in whole revisions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventPage {
    /// The events, in revision order.
    pub events: Vec<Event>,
    /// The revision up to which the tables were scanned; the store's revision on the last page.
    pub seen: Revision,
}

impl<T: Tables> View<'_, T> {
    /// Changes of the config keys of a namespace that `wanted` names, after a revision that is not below the namespace's
    /// compacted revision.
    pub fn config_events(
        &self,
        namespace: &NamespaceName,
        after: Revision,
        wanted: impl Fn(&ConfigKey) -> bool,
    ) -> Result<EventPage, Fault> {
        let meta = self.current_meta()?;
        let view = View::with_meta(self.0, &meta);
        view.event_page(after, |row, revision| {
            let mut reader = KeyReader::new(Table::ConfigChange, row);
            reader.revision()?;
            let (of, key) = reader.last_config()?;
            if of != *namespace || !wanted(&key) {
                return Ok(None);
            }
            let version = view.version(namespace, &key, revision)?;
            let expired = matches!(version, ConfigVersion::Deleted { expired: true, .. });
            let namespace = namespace.clone();
            Ok(Some(match item_of(&key, revision, version) {
                Some(item) => Change::ConfigPut { namespace, item },
                None => Change::ConfigDeleted { namespace, key, expired },
            }))
        })
    }

    /// Changes of locks and sessions that `wanted` picks, after a revision that is not below the store's
    /// `events_compacted_revision`.
    pub fn logged_events(
        &self,
        after: Revision,
        wanted: impl Fn(&Change) -> bool,
    ) -> Result<EventPage, Fault> {
        let mut page = EventPage { events: Vec::new(), seen: after };
        let mut scanned = 0;
        let mut is_full = false;
        for (table, range) in event_log::rows_after(after) {
            record::scan(self.0, table, &range, |row, value| {
                for (revision, LoggedEvent { change, .. }) in event_log::decode(table, row, value, after)? {
                    is_full = scanned >= WATCH_ROWS_MAX && page.seen < revision;
                    if is_full {
                        break;
                    }
                    scanned += 1;
                    page.seen = revision;
                    page.events.extend(wanted(&change).then_some(Event { revision, change }));
                }
                Ok::<_, Fault>(!is_full)
            })?;
            if is_full {
                return Ok(page);
            }
        }
        Ok(EventPage { seen: page.seen.max(self.meta()?.revision), ..page })
    }

    /// Scans the changes of keys until the page limits are reached, and then to the
    /// end of that revision.
    fn event_page(
        &self,
        after: Revision,
        change: impl Fn(&[u8], Revision) -> Result<Option<Change>, Fault>,
    ) -> Result<EventPage, Fault> {
        let mut events = Vec::new();
        let mut seen = after;
        let mut rows_seen = 0;
        let mut bytes = 0;
        let mut range = KeyRange::at_or_after(key::revision_prefix(after.next()));
        loop {
            let rows = self.changes(&range, WATCH_ROWS_MAX)?;
            let ended = rows.len() < WATCH_ROWS_MAX;
            for (row, _) in &rows {
                let revision = KeyReader::new(Table::ConfigChange, row).revision()?;
                let full = rows_seen >= WATCH_ROWS_MAX || bytes >= WATCH_BYTES_MAX;
                if full && seen < revision {
                    return Ok(EventPage { events, seen });
                }
                seen = revision;
                rows_seen += 1;
                if let Some(change) = change(row, revision)? {
                    bytes += value_bytes(&change);
                    events.push(Event { revision, change });
                }
            }
            match rows.into_iter().next_back() {
                Some((row, _)) if !ended => range = range.after(row),
                Some(_) | None => {
                    let seen = seen.max(self.meta()?.revision);
                    return Ok(EventPage { events, seen });
                }
            }
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "only a written value has a size worth counting")]
fn value_bytes(change: &Change) -> usize {
    match change {
        Change::ConfigPut { item, .. } => item.value.len(),
        _ => 0,
    }
}
