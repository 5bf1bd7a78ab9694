//! Lets requests wait for a change of leader.
//!
//! Raft's status changes several times for each group of entries. If every request in flight watched it, each change would
//! wake them all. One task watches it instead, and wakes them only when the term or the leader changes.

use holdfast_core::{LeaderId, NodeId};
use holdfast_raft::Status;

use crate::service::Service;

/// The parts of the status that say who leads.
pub(super) const fn leadership(status: &Status) -> (u64, Option<NodeId>, Option<LeaderId>) {
    (status.term, status.leader, status.leading)
}

impl Service {
    /// Signals each change of the leadership. Runs for the life of the node.
    pub(crate) async fn signal_leader_changes(&self) {
        let mut status = self.raft.watch_status();
        let mut before = None;
        loop {
            let now = Some(leadership(&status.borrow_and_update()));
            if std::mem::replace(&mut before, now) != now {
                self.leader_changed.notify_waiters();
            }
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    /// Resolves when the leader of a later term is known.
    pub(super) async fn leader_replaced(&self, term: u64) {
        self.wait_for_leadership(|now| term < now.term && now.leader.is_some()).await;
    }

    /// Waits for a condition that depends only on the [`leadership`].
    pub(crate) async fn wait_for_leadership(&self, condition: impl Fn(&Status) -> bool) {
        loop {
            // Created before the check, so that it receives a signal that follows the check.
            let changed = self.leader_changed.notified();
            if condition(&self.raft.status()) {
                return;
            }
            changed.await;
        }
    }
}
