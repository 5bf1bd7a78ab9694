//! Keeps the local reads of a node from being behind a write that it has acknowledged, as clients of etcd expect.
//!
//! A follower acknowledges plain puts before it has applied them, which saves them a round trip. Its stale reads and its
//! watches wait instead.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use holdfast_core::Revision;
use holdfast_core::domain::{EtcdOp, EtcdOutcome, EtcdResult, EtcdTxn};
use holdfast_runtime::seeded_bugs::{self, SeededBug};

use crate::service::{Caller, Result, Service};

/// The writes that this node has acknowledged, and may not have applied.
#[derive(Debug, Default)]
pub(crate) struct OwnWrites {
    newest_revision: AtomicU64,
    /// Whether that revision also covers the writes from before the start of this process.
    covers_restart: AtomicBool,
}

impl OwnWrites {
    pub(super) fn record(&self, revision: Revision) {
        if !seeded_bugs::active(SeededBug::EtcdResponseBeforeApply) {
            self.newest_revision.fetch_max(revision.as_u64(), Ordering::SeqCst);
        }
    }

    /// Records a revision that the cluster had after the start of this process.
    pub(super) fn record_start(&self, revision: Revision) {
        self.record(revision);
        self.record_caught_up();
    }

    /// Records that this node has applied all that was committed before the start of this process.
    pub(in crate::service) fn record_caught_up(&self) {
        self.covers_restart.store(true, Ordering::SeqCst);
    }

    pub(super) fn newest(&self) -> Revision {
        Revision::new(self.newest_revision.load(Ordering::SeqCst))
    }
}

/// Returns whether the result of a transaction follows from its outcome alone.
pub(super) fn has_only_plain_puts(txn: &EtcdTxn) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| matches!(op, EtcdOp::Put(put) if !put.prev_kv))
}

/// Returns the result of such a transaction, whose branches have these numbers of puts.
pub(super) fn result_of_puts(outcome: &EtcdOutcome, success: usize, failure: usize) -> EtcdResult {
    let succeeded = outcome.branches == [true];
    let puts = if succeeded { success } else { failure };
    EtcdResult::Txn(succeeded, vec![EtcdResult::Put(outcome.revision, None); puts])
}

impl Service {
    /// Returns the newest revision that this node has applied, or acknowledged to a client of etcd.
    pub fn etcd_revision(&self) -> Revision {
        self.revision().max(self.etcd_writes.newest())
    }

    /// Waits until this node has applied every write that it has acknowledged to a client of etcd.
    ///
    /// # Errors
    /// The node does not catch up in time, or has not reached a leader since its start.
    pub async fn apply_own_writes(&self, caller: &Caller) -> Result<()> {
        // A standby has never acknowledged a write.
        if !self.etcd_writes.covers_restart.load(Ordering::SeqCst) && !self.raft.is_standby() {
            return Box::pin(self.apply_committed(caller)).await;
        }
        let newest = self.etcd_writes.newest();
        if self.revision() < newest {
            caller.permit.while_waiting(self.reach(newest)).await??;
        }
        Ok(())
    }
}
