//! Whether a leader still reaches its majority.
//!
//! The consensus library keeps a leader in office that lost its majority: what it took on may yet be committed. New work would
//! only wait until its time is over, so it is refused at once for as long as nobody answers.

use std::time::Duration;

use holdfast_runtime::seeded_bugs::{self, SeededBug};
use tokio::time::Instant;

use crate::handle::Handle;

/// A process that was paused finds everything late. It hears first what waits for it, and judges then.
const SECOND_LOOK: Duration = Duration::from_millis(200);

impl Handle {
    /// Whether this node leads, and its majority has been silent for longer than an election takes.
    pub fn has_lost_quorum(&self) -> bool {
        *self.inner.cut_off.borrow()
    }

    /// Keeps what [`Handle::has_lost_quorum`] says. Runs for the life of the node.
    pub async fn watch_quorum(self, silence_max: Duration) {
        let mut status = self.watch_status();
        loop {
            let elected = status.wait_for(|now| now.leading.is_some()).await.map(|now| now.leading);
            let Ok(elected) = elected else { return };
            // An election is an answer of the majority, too.
            let elected_at = Instant::now();
            loop {
                let now = status.borrow_and_update().clone();
                if now.leading != elected {
                    break;
                }
                let answered = if now.leads_alone() {
                    Instant::now()
                } else {
                    now.quorum_acked.unwrap_or(elected_at).max(elected_at)
                };
                let due = answered + silence_max;
                let is_silent = due <= Instant::now();
                self.note_silence(is_silent);
                if !is_silent {
                    tokio::time::sleep_until(due).await;
                    tokio::time::sleep(SECOND_LOOK).await;
                } else if status.changed().await.is_err() {
                    return;
                }
            }
            self.note_silence(false);
        }
    }

    fn note_silence(&self, is_silent: bool) {
        let is_silent = is_silent && !seeded_bugs::active(SeededBug::LeadershipUnconfirmed);
        let changed = self.inner.cut_off.send_if_modified(|cut_off| {
            let before = std::mem::replace(cut_off, is_silent);
            before != is_silent
        });
        if changed && is_silent {
            tracing::warn!("leader lost contact with a quorum; rejecting writes until contact is restored");
            self.inner.proposer.refuse_waiting();
        }
    }
}
