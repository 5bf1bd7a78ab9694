//! A member that no longer has what it acknowledged stays out, and says so.
//!
//! A disk that was put back to an older copy, or that confirmed writes which it never made, looks whole to its node. The leader
//! that counted the acknowledgement can tell: its heartbeats name the last entry that it takes the member to have.
//!
//! ```text
//!   heartbeat ─┬─ the log has that entry ─▶ nothing is missing
//!              └─ it has not ─▶ noted on the disk ─▶ the node ends, and never starts on this disk again
//! ```
//!
//! Sending the entries again would not mend it: the node may have forgotten votes too, and nobody can tell it those (Ongaro,
//! "Consensus: Bridging Theory and Practice", section 3.8). The leader must never be answered that such an entry is missing: the
//! consensus library takes that for impossible. What nobody remembers stays unnoticed: a leader that was elected later knows
//! nothing of what the one before it was told.

use holdfast_storage::sticky_error::StorageError;
use tokio::sync::watch;

use crate::Handle;
use crate::log_store::LogStore;
use crate::types::{AppendEntriesResponse, LogId};

/// Looks at what the consensus answers its leader, before that one hears it.
pub(super) struct LogRegressionCheck {
    log: LogStore,
    /// Whether this process has found in the log what a leader took it to have.
    has_passed: watch::Sender<bool>,
}

impl LogRegressionCheck {
    pub(super) fn new(log: LogStore) -> Self {
        Self { log, has_passed: watch::Sender::default() }
    }

    /// Looks at the answer to a heartbeat, whose leader takes this node to have the log up to `matching`.
    ///
    /// # Errors
    /// When the log lacks that. It has failed for ever then, and the answer must not be sent.
    pub(super) async fn heartbeat(
        &self,
        matching: Option<LogId>,
        response: &AppendEntriesResponse,
    ) -> Result<(), StorageError> {
        match (response, matching) {
            (AppendEntriesResponse::Conflict, Some(acknowledged)) => {
                return Err(self.log.fail_as_reverted(acknowledged).await);
            }
            (AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_), _) => {
                self.has_passed.send_if_modified(|has_passed| !std::mem::replace(has_passed, true));
            }
            (AppendEntriesResponse::HigherVote(_), _) | (AppendEntriesResponse::Conflict, None) => {}
        }
        Ok(())
    }

    /// Waits until the answer to an append may be sent. A conflict is also how a leader finds out where two logs part, and only a
    /// heartbeat tells that from a loss: so it waits for the first one.
    pub(super) async fn append(&self, response: &AppendEntriesResponse) {
        if *response == AppendEntriesResponse::Conflict {
            // It cannot fail while the sender is borrowed.
            let _ = self.has_passed.subscribe().wait_for(|has_passed| *has_passed).await;
        }
    }
}

impl Handle {
    /// What the log was found to lack of what this node had acknowledged.
    pub fn log_regression(&self) -> Option<&StorageError> {
        self.inner.log.sticky_error().error().filter(|error| matches!(error, StorageError::Reverted { .. }))
    }
}
