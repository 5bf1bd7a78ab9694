//! One revision with all that it changed, shared by everybody who watches.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use holdfast_core::Revision;
use holdfast_core::domain::{Change, Event};

/// What a change costs beside its value: names, and the rows around them.
const CHANGE_BYTES: usize = 256;

/// In which words a change is told: the same change reads differently from its lock's side and from its session's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventForm {
    /// As a change of a key, a lock or an election.
    OfPlace,
    /// As a change of a session.
    OfSession,
}

/// A change, and its texts once somebody needed them.
#[derive(Debug)]
pub struct SharedChange {
    change: Change,
    of_resource: OnceLock<Bytes>,
    of_session: OnceLock<Bytes>,
}

/// One revision.
#[derive(Debug)]
pub(super) struct CommittedRevision {
    pub(super) revision: Revision,
    /// Each shared by itself: a slow reader of one keeps no others in memory.
    pub(super) changes: Vec<Arc<SharedChange>>,
    /// What it costs to keep it, in bytes.
    pub(super) bytes: usize,
}

impl SharedChange {
    fn new(change: Change) -> Self {
        Self { change, of_resource: OnceLock::new(), of_session: OnceLock::new() }
    }

    /// The change.
    pub const fn change(&self) -> &Change {
        &self.change
    }

    /// The text of the change in a form, made once for all who watch. `encode` must be the same function every time.
    pub fn text(&self, form: EventForm, encode: impl FnOnce(&Change) -> Bytes) -> &Bytes {
        let text = match form {
            EventForm::OfPlace => &self.of_resource,
            EventForm::OfSession => &self.of_session,
        };
        text.get_or_init(|| encode(&self.change))
    }

    /// What it costs to send or to keep it, in bytes.
    pub(super) fn bytes(&self) -> usize {
        CHANGE_BYTES + value_bytes(&self.change)
    }
}

impl CommittedRevision {
    fn new(revision: Revision, mut changes: Vec<Change>) -> Self {
        // The order in which the state gives them: a revision looks the same from wherever it is read. The sort is stable, so
        // what has no key keeps its order.
        changes.sort_by(|a, b| config_key(a).cmp(&config_key(b)));
        let changes: Vec<_> = changes.into_iter().map(|change| Arc::new(SharedChange::new(change))).collect();
        let bytes = changes.iter().map(|shared| shared.bytes()).sum();
        Self { revision, changes, bytes }
    }
}

/// The revisions of events, which come in order.
pub(super) fn commits(events: Vec<Event>) -> Vec<CommittedRevision> {
    let mut commits = Vec::new();
    let mut current: Option<(Revision, Vec<Change>)> = None;
    for Event { revision, change } in events {
        match &mut current {
            Some((of, changes)) if *of == revision => changes.push(change),
            Some(_) | None => {
                let ended = current.replace((revision, vec![change]));
                commits.extend(ended.map(|(revision, changes)| CommittedRevision::new(revision, changes)));
            }
        }
    }
    commits.extend(current.map(|(revision, changes)| CommittedRevision::new(revision, changes)));
    commits
}

#[expect(clippy::wildcard_enum_match_arm, reason = "only a written value has a size worth counting")]
fn value_bytes(change: &Change) -> usize {
    match change {
        Change::ConfigPut { item, .. } => item.value.len(),
        _ => 0,
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "everything else has no key and comes first")]
fn config_key(change: &Change) -> Option<(&str, &str)> {
    match change {
        Change::ConfigPut { namespace, item } => Some((namespace.as_str(), item.key.as_str())),
        Change::ConfigDeleted { namespace, key, .. } => Some((namespace.as_str(), key.as_str())),
        _ => None,
    }
}
