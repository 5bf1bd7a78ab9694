//! A committed revision and its changes, shared by all watchers.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use holdfast_core::Revision;
use holdfast_core::domain::{Change, Event};

/// Estimated size of a change without its key and value: names and the surrounding structures.
const CHANGE_BYTES: usize = 256;

/// The form in which a change is encoded. A claim's change is reported differently to a watcher of
/// its lock and to a watcher of its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventForm {
    /// As a change of a key, a lock or an election.
    OfResource,
    /// As a change of a session.
    OfSession,
}

/// A change, with its encodings cached on first use.
#[derive(Debug)]
pub struct SharedChange {
    change: Change,
    of_resource: OnceLock<Bytes>,
    of_session: OnceLock<Bytes>,
}

/// One revision.
#[derive(Debug)]
pub(crate) struct CommittedRevision {
    pub(crate) revision: Revision,
    /// Each change is shared separately, so a slow reader of one does not keep the others in
    /// memory.
    pub(crate) changes: Vec<Arc<SharedChange>>,
    /// Estimated size in memory, in bytes.
    pub(crate) bytes: usize,
}

impl SharedChange {
    fn new(change: Change) -> Self {
        Self { change, of_resource: OnceLock::new(), of_session: OnceLock::new() }
    }

    pub const fn change(&self) -> &Change {
        &self.change
    }

    /// Returns the change encoded in `form`, computed once for all watchers. All callers must pass
    /// the same `encode` function.
    pub fn text(&self, form: EventForm, encode: impl FnOnce(&Change) -> Bytes) -> &Bytes {
        let text = match form {
            EventForm::OfResource => &self.of_resource,
            EventForm::OfSession => &self.of_session,
        };
        text.get_or_init(|| encode(&self.change))
    }

    /// Returns the estimated size in memory or on the wire, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        CHANGE_BYTES + config_key(&self.change).map_or(0, |(_, key)| key.len()) + value_bytes(&self.change)
    }
}

impl CommittedRevision {
    fn new(revision: Revision, mut changes: Vec<Change>) -> Self {
        // Use the order in which the state returns changes, so that a revision is identical whether
        // it is read from the ring or from the state. The sort is stable: changes without a key
        // keep their order.
        changes.sort_by(|a, b| config_key(a).cmp(&config_key(b)));
        let changes: Vec<_> = changes.into_iter().map(|change| Arc::new(SharedChange::new(change))).collect();
        let bytes = changes.iter().map(|shared| shared.bytes()).sum();
        Self { revision, changes, bytes }
    }
}

/// Groups ordered events by revision.
pub(crate) fn commits(events: Vec<Event>) -> Vec<CommittedRevision> {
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
fn config_key(change: &Change) -> Option<(&str, &[u8])> {
    match change {
        Change::ConfigPut { namespace, item } => Some((namespace.as_str(), item.key.as_bytes())),
        Change::ConfigDeleted { namespace, key, .. } => Some((namespace.as_str(), key.as_bytes())),
        _ => None,
    }
}
