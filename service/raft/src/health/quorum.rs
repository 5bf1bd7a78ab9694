//! Detects that a leader has lost contact with its quorum.
//!
//! openraft does not step down such a leader, because its pending entries may still commit. New requests would only
//! time out, so they are rejected immediately until contact is restored.

use std::time::Duration;

use holdfast_runtime::seeded_bugs::{self, SeededBug};
use tokio::time::Instant;

use crate::handle::Handle;

/// The delay before a missed deadline counts, so that a process that was paused first handles its queued
/// acknowledgements.
const RESUME_GRACE: Duration = Duration::from_millis(200);

impl Handle {
    /// Whether this node leads and no quorum has acknowledged it for longer than an election takes.
    pub fn has_lost_quorum(&self) -> bool {
        *self.inner.quorum_lost.borrow()
    }

    /// Maintains [`Handle::has_lost_quorum`], for the life of the node.
    pub async fn watch_quorum(self, silence_max: Duration) {
        let mut status = self.watch_status();
        loop {
            let elected = status.wait_for(|now| now.leading.is_some()).await.map(|now| now.leading);
            let Ok(elected) = elected else { return };
            // Winning the election counts as an acknowledgement by a quorum.
            let elected_at = Instant::now();
            loop {
                let now = status.borrow_and_update().clone();
                if now.leading != elected {
                    break;
                }
                let acked = if now.leads_alone() {
                    Instant::now()
                } else {
                    now.quorum_acked.unwrap_or(elected_at).max(elected_at)
                };
                let due = acked + silence_max;
                let is_lost = due <= Instant::now();
                self.set_quorum_lost(is_lost);
                if !is_lost {
                    tokio::time::sleep_until(due).await;
                    tokio::time::sleep(RESUME_GRACE).await;
                } else if status.changed().await.is_err() {
                    return;
                }
            }
            self.set_quorum_lost(false);
        }
    }

    fn set_quorum_lost(&self, is_lost: bool) {
        let is_lost = is_lost && !seeded_bugs::active(SeededBug::LeadershipUnconfirmed);
        let changed = self.inner.quorum_lost.send_if_modified(|quorum_lost| {
            let before = std::mem::replace(quorum_lost, is_lost);
            before != is_lost
        });
        if changed && is_lost {
            tracing::warn!("leader lost contact with a quorum; rejecting writes until contact is restored");
            self.inner.proposer.reject_queued();
        }
    }
}
