//! History compaction: the leader proposes compaction entries, one bounded batch at a time.
//!
//! The replicated settings and the state machine decide which rows are deleted, identically on
//! every node. This module only checks periodically whether compaction is due.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::Revision;
use holdfast_core::domain::{Command, Compact, Rejection, Success};
use holdfast_raft::{Handle, ProposeError};
use holdfast_runtime::seeded_bugs::{SeededBug, active};

use crate::metrics::Metrics;

/// The reason why a compaction stopped early. The next run compacts the rest.
#[derive(Debug, thiserror::Error)]
enum CompactError {
    /// The entry was not appended, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The store does not accept compactions yet.
    #[error("compaction rejected: {0:?}")]
    Rejected(Rejection),
    /// A bug.
    #[error("unexpected result for a compaction command: {0:?}")]
    UnexpectedResult(Box<Success>),
}

/// The result of one compaction entry.
struct CompactedBatch {
    rows: u64,
    compacted_revision: Revision,
    more: bool,
}

/// Checks every `period` while this node leads, and compacts if it is due. Runs for the life of the
/// node.
pub(crate) async fn run(handle: Handle, metrics: Arc<Metrics>, period: Duration) {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if handle.status().leading.is_none() {
            continue;
        }
        assert!(!active(SeededBug::TaskPanics), "seeded panic in the compaction task");
        match handle.read(|view| view.compaction_due(handle.log_time())) {
            Ok(Some(due)) => compact(&handle, &metrics, due).await,
            Ok(None) => {}
            Err(error) => tracing::error!(%error, "failed to check whether compaction is due"),
        }
    }
}

/// Compacts batch by batch until nothing is due. Other entries are committed in between.
async fn compact(handle: &Handle, metrics: &Metrics, due: Compact) {
    let (mut slices, mut rows) = (0_u64, 0_u64);
    loop {
        match propose(handle, due).await {
            Ok(batch) => {
                metrics.compacted(batch.rows);
                slices += 1;
                rows += batch.rows;
                if !batch.more {
                    let compacted_revision = batch.compacted_revision.as_u64();
                    tracing::info!(slices, rows, compacted_revision, "compacted config history");
                    return;
                }
            }
            Err(error) => {
                tracing::debug!(slices, rows, %error, "compaction stopped early; the next run continues it");
                return;
            }
        }
        tokio::task::yield_now().await;
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "every other outcome is a bug and reported as one")]
async fn propose(handle: &Handle, due: Compact) -> Result<CompactedBatch, CompactError> {
    let applied = handle.propose(Command::Compact(due), None).await?;
    match applied.outcome.map_err(CompactError::Rejected)? {
        Success::Compacted { rows, compacted_revision, more } => {
            Ok(CompactedBatch { rows, compacted_revision, more })
        }
        other => Err(CompactError::UnexpectedResult(Box::new(other))),
    }
}
