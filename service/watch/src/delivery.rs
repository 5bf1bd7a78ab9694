//! The part of a revision that one stream delivers to its reader.

use std::sync::Arc;

use holdfast_core::Revision;
use holdfast_core::domain::LockRef;

use crate::commit::{CommittedRevision, SharedChange};
use crate::subject::{Subject, claim_of};

/// The changes of one revision that match a stream's subject. Never empty.
#[derive(Debug)]
pub struct Delivery {
    revision: Revision,
    selection: Selection,
}

#[derive(Debug)]
enum Selection {
    All(Arc<CommittedRevision>),
    Some(Vec<Arc<SharedChange>>),
}

impl Delivery {
    /// Selects the changes of `commit` that match `subject`. Returns `None` if there are none.
    pub(crate) fn of(subject: &Subject, commit: &Arc<CommittedRevision>) -> Option<Self> {
        let matches_change = |shared: &&Arc<SharedChange>| subject.matches_change(shared.change());
        let selection = match commit.changes.iter().filter(matches_change).count() {
            0 => return None,
            all if all == commit.changes.len() => Selection::All(Arc::clone(commit)),
            _ => Selection::Some(commit.changes.iter().filter(matches_change).cloned().collect()),
        };
        Some(Self { revision: commit.revision, selection })
    }

    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// The changes, in order.
    pub fn changes(&self) -> impl Iterator<Item = &SharedChange> {
        self.selected().iter().map(Arc::as_ref)
    }

    /// The change at a position in that order.
    pub fn change(&self, position: usize) -> Option<&SharedChange> {
        self.selected().get(position).map(Arc::as_ref)
    }

    fn selected(&self) -> &[Arc<SharedChange>] {
        match &self.selection {
            Selection::All(commit) => &commit.changes,
            Selection::Some(changes) => changes,
        }
    }

    /// The locks that the changes are about.
    pub fn locks(&self) -> impl Iterator<Item = &LockRef> {
        self.changes().filter_map(|shared| claim_of(shared.change())).map(|(claim, _)| &claim.lock)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.changes().map(SharedChange::bytes).sum()
    }
}
