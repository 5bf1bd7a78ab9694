//! Reads the state for watches: the retained history for streams that are behind the ring, and the
//! initial listing for streams that start with the current items.

use std::sync::Arc;

use holdfast_core::domain::{ConfigEntry, ConfigQuery, EventPage, Fault, Tables, View};
use holdfast_core::{ConfigKey, Revision};
use holdfast_raft::{Handle, ReadError};

use crate::commit::{CommittedRevision, commits};
use crate::subject::{Prefixes, Subject};

/// Maximum number of items in one page of a listing. The state's own page limit bounds the size of
/// their values.
const LISTED_MAX: usize = 256;

/// Reads the state for streams. The methods block, so they must not run on an async worker.
pub trait HistorySource: Clone + Send + Sync + 'static {
    /// Returns the next page of a subject's changes after a revision.
    fn page(&self, target: &WatchTarget, after: Revision) -> Result<HistoryPage, HistoryError>;

    /// Returns the next page of a subject's current items. Only config subjects have any.
    fn list(&self, target: &WatchTarget, listing: &Listing) -> Result<ListPage, HistoryError>;
}

/// The subject of a stream, bound to the history and the namespace on which the stream was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchTarget {
    /// The watched subject.
    pub subject: Subject,
    /// The id of the history that the stream's revisions belong to.
    pub history: u64,
    /// The create revision of the namespace; zero for a session.
    pub created: Revision,
}

/// The range of revisions over which a subject can be watched in the current state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchBounds {
    /// The store's revision.
    pub revision: Revision,
    /// The history id.
    pub history: u64,
    /// The create revision of the subject's namespace; zero for a session, `None` if the namespace
    /// does not exist.
    pub created: Option<Revision>,
    /// The oldest revision from which the subject can be watched.
    pub oldest: Revision,
}

/// A page of changes, in whole revisions.
#[derive(Debug)]
pub struct HistoryPage {
    pub(crate) commits: Vec<Arc<CommittedRevision>>,
    /// The revision up to which the history was scanned.
    pub(crate) scanned_to: Revision,
    /// Whether the subject's namespace was deleted, so that nothing follows `scanned_to`.
    pub(crate) is_gone: bool,
}

/// The position in a listing of config items. All pages are read at the same revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    at: Revision,
    prefix: usize,
    after: Option<ConfigKey>,
}

/// A page of a listing.
#[derive(Debug)]
pub struct ListPage {
    pub(crate) items: Vec<ConfigEntry>,
    pub(crate) next: Option<Listing>,
}

/// The reason why the state cannot serve a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryError {
    /// The requested history is compacted.
    Compacted {
        /// The oldest revision to watch from.
        oldest: Revision,
    },
    /// The revisions belong to another history.
    HistoryChanged,
    /// The namespace is not the one that the stream was opened on.
    Gone,
    /// The storage failed.
    Failed {
        /// The storage error.
        reason: String,
    },
}

impl HistorySource for Handle {
    fn page(&self, target: &WatchTarget, after: Revision) -> Result<HistoryPage, HistoryError> {
        self.read(|view| page(view, target, after)).unwrap_or_else(|error| Err(failed(&error)))
    }

    fn list(&self, target: &WatchTarget, listing: &Listing) -> Result<ListPage, HistoryError> {
        self.read(|view| list(view, target, listing)).unwrap_or_else(|error| Err(failed(&error)))
    }
}

fn failed(error: &ReadError) -> HistoryError {
    HistoryError::Failed { reason: error.to_string() }
}

impl WatchBounds {
    /// Reads the bounds of a subject.
    pub fn of(view: &View<'_, impl Tables>, subject: &Subject) -> Result<Self, Fault> {
        let meta = view.meta()?;

        let created = match subject.namespace() {
            Some(namespace) => view.namespace(namespace)?.map(|namespace| namespace.create_revision),
            None => Some(Revision::ZERO),
        };
        let oldest = compacted_after(view, subject)?.max(created.unwrap_or_default());
        Ok(Self { revision: meta.revision, history: meta.history_id, created, oldest })
    }
}

impl Listing {
    /// Returns the start of a listing at `revision`.
    pub const fn at(revision: Revision) -> Self {
        Self { at: revision, prefix: 0, after: None }
    }

    pub(crate) const fn revision(&self) -> Revision {
        self.at
    }
}

/// Reads a page of a subject's changes after a revision, up to the deletion of its namespace.
pub(crate) fn page(
    view: &View<'_, impl Tables>,
    target: &WatchTarget,
    after: Revision,
) -> Result<Result<HistoryPage, HistoryError>, Fault> {
    let WatchTarget { subject, history, created } = target;
    let bounds = WatchBounds::of(view, subject)?;
    if bounds.history != *history {
        return Ok(Err(HistoryError::HistoryChanged));
    }
    // The namespace may have been deleted, and even recreated, while the stream was behind. Later
    // changes do not belong to the stream. The stored events do not include namespace deletions, so
    // the end is derived from the create revision.
    let end = match bounds.created {
        Some(present) if present == *created => None,
        Some(present) => Some(present),
        None => Some(bounds.revision),
    };
    // If the namespace still exists, its creation also bounds the history. Otherwise only
    // compaction does.
    let oldest = if end.is_none() { bounds.oldest } else { compacted_after(view, subject)? };
    if after.next() < oldest {
        return Ok(Err(HistoryError::Compacted { oldest }));
    }
    let EventPage { mut events, seen: mut scanned_to } = match subject {
        Subject::Config { namespace, prefixes } => {
            view.config_events(namespace, after, |key| prefixes.cover(key))?
        }
        Subject::Lock(_) | Subject::Session(_) => {
            view.logged_events(after, |change| subject.matches_change(change))?
        }
    };
    if let Some(end) = end {
        events.retain(|event| event.revision < end || bounds.created.is_none());
        scanned_to = scanned_to.min(end);
    }
    let commits = commits(events).into_iter().map(Arc::new).collect();
    Ok(Ok(HistoryPage { commits, scanned_to, is_gone: end.is_some_and(|end| end <= scanned_to) }))
}

/// Returns the oldest retained revision, regardless of the namespace's creation.
fn compacted_after(view: &View<'_, impl Tables>, subject: &Subject) -> Result<Revision, Fault> {
    let meta = view.meta()?;
    Ok(match subject {
        Subject::Config { namespace, prefixes } => {
            let mut compacted = Revision::ZERO;
            for prefix in prefixes.as_slice() {
                compacted = compacted.max(view.compacted_revision_under(namespace, prefix.as_bytes())?);
            }
            compacted.next()
        }
        Subject::Lock(_) | Subject::Session(_) => meta.events_compacted_revision.next(),
    })
}

/// Reads the next page of a listing. A page may be empty although more follow.
pub(crate) fn list(
    view: &View<'_, impl Tables>,
    target: &WatchTarget,
    listing: &Listing,
) -> Result<Result<ListPage, HistoryError>, Fault> {
    let Listing { at, prefix, after } = listing;
    let Subject::Config { namespace, prefixes } = &target.subject else {
        return Ok(Ok(ListPage { items: Vec::new(), next: None }));
    };
    let bounds = WatchBounds::of(view, &target.subject)?;
    if bounds.history != target.history {
        return Ok(Err(HistoryError::HistoryChanged));
    }
    if bounds.created != Some(target.created) {
        return Ok(Err(HistoryError::Gone));
    }
    if at.next() < compacted_after(view, &target.subject)? {
        return Ok(Err(HistoryError::Compacted { oldest: bounds.oldest }));
    }
    let is_exact = prefixes.exact_key().is_some();
    let mut found = view.config_list(&ConfigQuery {
        namespace,
        prefix: &prefixes.as_slice()[*prefix],
        after: after.as_ref(),
        // An exact key sorts before all others that start with it.
        limit: if is_exact { 1 } else { LISTED_MAX },
        at: Some(*at),
        with_values: true,
    })?;
    found.items.retain(|item| prefixes.cover(&item.key));
    let next = match found.next.filter(|_| !is_exact) {
        Some(last) => Some(Listing { at: *at, prefix: *prefix, after: Some(last) }),
        None => next_prefix(prefixes, *prefix).map(|prefix| Listing { at: *at, prefix, after: None }),
    };
    Ok(Ok(ListPage { items: found.items, next }))
}

fn next_prefix(prefixes: &Prefixes, prefix: usize) -> Option<usize> {
    let next = prefix + 1;
    (next < prefixes.as_slice().len()).then_some(next)
}
