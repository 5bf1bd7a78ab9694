//! The bounded queue of revisions that a stream has not yet delivered to its reader.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_core::Revision;
use holdfast_core::domain::LockRef;

use crate::commit::{CommittedRevision, SharedChange};
use crate::subject::{Subject, claim_of};

/// Maximum number of queued revisions.
const FRAMES_MAX: usize = 1_024;
/// Maximum total size of the queued changes. An empty queue accepts one revision of any size.
const BYTES_MAX: usize = 1 << 20;

/// The capacity of a queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueueLimits {
    pub(crate) frames_max: usize,
    pub(crate) bytes_max: usize,
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self { frames_max: FRAMES_MAX, bytes_max: BYTES_MAX }
    }
}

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

    fn bytes(&self) -> usize {
        self.changes().map(SharedChange::bytes).sum()
    }
}

/// A bounded FIFO queue of deliveries.
#[derive(Debug)]
pub(crate) struct DeliveryQueue {
    limits: QueueLimits,
    deliveries: VecDeque<Delivery>,
    bytes: usize,
}

impl DeliveryQueue {
    pub(crate) const fn new(limits: QueueLimits) -> Self {
        Self { limits, deliveries: VecDeque::new(), bytes: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.deliveries.is_empty()
    }

    /// Adds a delivery, unless it does not fit.
    pub(crate) fn push(&mut self, delivery: Delivery) -> Result<(), QueueFull> {
        let bytes = self.bytes + delivery.bytes();
        let full = self.limits.frames_max <= self.deliveries.len() || self.limits.bytes_max < bytes;
        if full && !self.is_empty() {
            return Err(QueueFull);
        }
        self.bytes = bytes;
        self.deliveries.push_back(delivery);
        Ok(())
    }

    pub(crate) fn pop(&mut self) -> Option<Delivery> {
        let delivery = self.deliveries.pop_front()?;
        self.bytes -= delivery.bytes();
        Some(delivery)
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.limits);
    }
}

/// The delivery does not fit into the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct QueueFull;
