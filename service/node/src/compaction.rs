//! Compaction of config's past: the leader proposes the slices that are due, one after another.
//!
//! What may go is decided by the settings and by the core, which drops it when it applies the entry, on every node alike. This
//! module only looks from time to time whether anything is due.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::Revision;
use holdfast_core::domain::{Command, Compact, Rejection, Success};
use holdfast_raft::{Handle, ProposeError};
use holdfast_runtime::seeded_bugs::{SeededBug, active};

use crate::metrics::Metrics;

/// Why a compaction ended early; what is left goes with the next one.
#[derive(Debug, thiserror::Error)]
enum CompactError {
    /// The slice was not put into the log, or its outcome is not known.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The store takes no compaction yet.
    #[error("compaction rejected: {0:?}")]
    Rejected(Rejection),
    /// A bug.
    #[error("unexpected result for a compaction command: {0:?}")]
    UnexpectedResult(Box<Success>),
}

/// What a slice did.
struct CompactedBatch {
    rows: u64,
    compacted_revision: Revision,
    more: bool,
}

/// Compacts what is due, every `period` while this node leads. Runs for the life of the node.
pub async fn run(handle: Handle, metrics: Arc<Metrics>, period: Duration) {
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

/// Drops all that is due, slice by slice; other entries go in between.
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
