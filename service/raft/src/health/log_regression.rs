//! Detects a log that has lost acknowledged entries, and keeps its node out of the cluster.
//!
//! A disk that was restored from an older copy, or that lost writes it had confirmed, looks intact to its node. The
//! leader's heartbeats reveal the loss, because they name the last entry that the member acknowledged.
//!
//! ```text
//!   heartbeat ─┬─ the log has that entry ─▶ nothing is missing
//!              └─ it does not ─▶ recorded on disk ─▶ the node exits, and never starts on this disk again
//! ```
//!
//! Resending the entries would not be safe: the node may also have lost votes, which no peer can restore (Ongaro,
//! "Consensus: Bridging Theory and Practice", section 3.8). The leader must never receive a conflict for such an entry,
//! because openraft treats that as impossible. A loss goes undetected after a leader change, because a new leader does
//! not know what was acknowledged to its predecessor. See `leader_regression` for what can follow.

use std::time::Duration;

use holdfast_runtime::seeded_bugs::{SeededBug, active};
use holdfast_storage::sticky_error::StorageError;
use tokio::sync::watch;

use crate::Handle;
use crate::replication::log_store::LogStore;
use crate::types::{AppendEntriesResponse, LogId};

/// The time that a conflict waits for the first heartbeat. A leader sends none while it transfers its leadership, and may need this
/// node to catch up before any member can be elected.
const HEARTBEAT_WAIT: Duration = Duration::from_secs(2);

/// Checks openraft's responses before they are sent to the leader.
pub(crate) struct LogRegressionCheck {
    log: LogStore,
    /// Whether a heartbeat has matched the log since this process started.
    has_passed: watch::Sender<bool>,
}

impl LogRegressionCheck {
    pub(crate) fn new(log: LogStore) -> Self {
        Self { log, has_passed: watch::Sender::default() }
    }

    /// Checks the response to a heartbeat whose leader has seen this node acknowledge `matching`.
    ///
    /// # Errors
    /// When the log lacks that entry. The log has then failed permanently, and the response must not be sent.
    pub(crate) async fn heartbeat(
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

    /// Waits until the response to an append may be sent. Conflicts are normal while a leader searches for the point
    /// where two logs diverge. Only a heartbeat distinguishes that from a loss, so a conflict waits for the first
    /// heartbeat.
    pub(crate) async fn append(&self, response: &AppendEntriesResponse) {
        if *response == AppendEntriesResponse::Conflict {
            let wait = if active(SeededBug::TransferNeverEnds) { Duration::MAX } else { HEARTBEAT_WAIT };
            let mut has_passed = self.has_passed.subscribe();
            let _ = tokio::time::timeout(wait, has_passed.wait_for(|has_passed| *has_passed)).await;
        }
    }
}

impl Handle {
    /// Returns the error if the log was found to lack an acknowledged entry, or one of its files.
    pub fn log_regression(&self) -> Option<&StorageError> {
        self.inner
            .log
            .sticky_error()
            .error()
            .filter(|error| matches!(error, StorageError::Reverted { .. } | StorageError::Damaged { .. }))
    }
}
