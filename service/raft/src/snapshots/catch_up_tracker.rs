//! Tracks the members that are catching up from a snapshot, so that the leader keeps the log for them.
//!
//! ```text
//!   receiving files ─► installed ─► acknowledging entries ─► has all committed entries: done
//!        └────────────── no progress for a minute: timed out ──────────────┘
//! ```
//!
//! The log is purged after each new snapshot, even if a member still needs it. A member that takes longer to install a
//! snapshot than the leader takes to build the next would never find its next entry, and would receive snapshots
//! forever. The leader therefore builds none while a member is catching up. The entries that the member needs stay in
//! the log, and after a reconnect it is offered the same files and resumes the transfer.
//!
//! A dead or stalled member cannot hold the log for long, because only progress extends its deadline.
//! [`crate::replication::retention`] limits the size of the retained log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_core::NodeId;
use openraft::errors::{NetworkError, RPCError};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::Instant;

use crate::types::{AppendEntriesRequest, LogId, TypeConfig};

/// The time without progress after which the log is released. It allows for a restart of the member.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A member counts as progressing for this long after it received data or acknowledged entries.
const PROGRESS_GAP_MAX: Duration = Duration::from_secs(10);

pub(crate) type BuildLock = OwnedMutexGuard<Option<LogId>>;

/// The members that are catching up.
#[derive(Debug, Default)]
pub(crate) struct CatchUpTracker {
    /// The deadline until which the log is kept for each member.
    kept_until: Mutex<BTreeMap<NodeId, Instant>>,
    /// The same for the standbys that have loaded this node's state. Writes are never throttled for them.
    kept_for_standbys: Mutex<BTreeMap<NodeId, Instant>>,
    /// Held while this node builds a snapshot. It has the last entry of the latest one.
    build_lock: Arc<tokio::sync::Mutex<Option<LogId>>>,
    /// Whether the log kept for them exceeds its budget.
    is_over_budget: AtomicBool,
    /// Entries up to this index are about to be purged, and are not replicated any more.
    interrupted_up_to: watch::Sender<Option<u64>>,
}

impl CatchUpTracker {
    /// Acquires the lock that is held while a snapshot is built.
    pub(crate) async fn build_lock(&self) -> BuildLock {
        Arc::clone(&self.build_lock).lock_owned().await
    }

    /// Acquires that lock, unless a snapshot is being built.
    pub(crate) fn try_build_lock(&self) -> Option<BuildLock> {
        Arc::clone(&self.build_lock).try_lock_owned().ok()
    }

    /// Waits for a running build, and returns whether a snapshot beyond `last` was built. A member needs that one, because the log
    /// will be purged up to it.
    pub(crate) async fn has_built_after(&self, last: Option<LogId>) -> bool {
        last < *self.build_lock.lock().await
    }

    /// Records that a member received part of a snapshot.
    pub(crate) fn record_snapshot_progress(&self, member: NodeId, now: Instant) {
        self.kept_until.lock().insert(member, now + SILENCE_MAX);
    }

    /// Records that a member acknowledged the log up to `last`, when the commit index was `committed`.
    pub(crate) fn acknowledged(
        &self,
        member: NodeId,
        last: Option<u64>,
        committed: Option<u64>,
        now: Instant,
    ) {
        let mut kept_until = self.kept_until.lock();
        if committed <= last {
            kept_until.remove(&member);
        } else if let Some(until) = kept_until.get_mut(&member) {
            *until = now + SILENCE_MAX;
        }
    }

    /// Records that a standby received part of this node's state.
    pub(crate) fn record_standby_load(&self, standby: NodeId, now: Instant) {
        let mut standbys = self.kept_for_standbys.lock();
        standbys.retain(|_, until| now < *until);
        standbys.insert(standby, now + SILENCE_MAX);
    }

    /// Records that a standby was sent entries, and whether those were the last ones.
    pub(crate) fn record_standby_poll(&self, standby: NodeId, has_caught_up: bool, now: Instant) {
        let mut standbys = self.kept_for_standbys.lock();
        if has_caught_up {
            standbys.remove(&standby);
        } else if let Some(until) = standbys.get_mut(&standby) {
            *until = now + SILENCE_MAX;
        }
    }

    /// Whether any member or standby is catching up.
    pub(crate) fn is_any_catching_up(&self, now: Instant) -> bool {
        [&self.kept_until, &self.kept_for_standbys].into_iter().any(|deadlines| {
            let mut deadlines = deadlines.lock();
            deadlines.retain(|_, until| now < *until);
            !deadlines.is_empty()
        })
    }

    /// Whether any of them has recently received part of a snapshot or acknowledged entries.
    pub(crate) fn is_progressing(&self, now: Instant) -> bool {
        self.kept_until.lock().values().any(|until| now + SILENCE_MAX < *until + PROGRESS_GAP_MAX)
    }

    pub(crate) fn is_over_budget(&self) -> bool {
        self.is_over_budget.load(Ordering::Relaxed)
    }

    pub(crate) fn set_over_budget(&self, is_over: bool) {
        self.is_over_budget.store(is_over, Ordering::Relaxed);
    }

    /// Fails the replication of entries up to `index`, whose purge must have been requested. openraft postpones a purge for
    /// as long as a member keeps acknowledging older entries; after a failure it purges, and sends that member a snapshot.
    pub(crate) fn interrupt_replication_up_to(&self, index: u64) {
        self.interrupted_up_to.send_replace(Some(index));
    }

    /// Runs the `call` that sends `request`, unless [`Self::interrupt_replication_up_to`] reaches its entries.
    ///
    /// # Errors
    /// That of the call, or a network error for the interruption.
    pub(crate) async fn unless_interrupted<T>(
        &self,
        request: &AppendEntriesRequest,
        call: impl Future<Output = Result<T, RPCError<TypeConfig>>>,
    ) -> Result<T, RPCError<TypeConfig>> {
        let Some(first) = request.entries.first().map(|entry| entry.log_id.index) else { return call.await };
        let mut interrupted = self.interrupted_up_to.subscribe();
        tokio::select! {
            biased;
            () = async { drop(interrupted.wait_for(|up_to| Some(first) <= *up_to).await) } => {
                let error = std::io::Error::other("the member lags too far behind and needs a snapshot");
                Err(RPCError::Network(NetworkError::new(&error)))
            }
            response = call => response,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_core::NodeId;
    use tokio::time::Instant;

    use super::{CatchUpTracker, PROGRESS_GAP_MAX, SILENCE_MAX};
    use crate::types::log_id;

    #[test]
    fn a_member_is_catching_up_until_it_has_all_committed_entries() {
        let members = CatchUpTracker::default();
        let now = Instant::now();
        let [one, other] = [1, 2].map(|id| NodeId::new(id).unwrap());
        assert!(!members.is_any_catching_up(now));
        members.acknowledged(one, Some(3), Some(9), now);
        assert!(!members.is_any_catching_up(now), "it lags, but needs no snapshot");
        members.record_snapshot_progress(one, now);
        members.record_snapshot_progress(other, now);
        members.acknowledged(one, Some(8), Some(9), now);
        members.acknowledged(other, Some(9), Some(9), now);
        assert!(members.is_any_catching_up(now));
        members.acknowledged(one, Some(12), Some(10), now);
        assert!(!members.is_any_catching_up(now));
    }

    #[test]
    fn a_silent_member_times_out() {
        let members = CatchUpTracker::default();
        let begin = Instant::now();
        let member = NodeId::new(1).unwrap();
        assert!(!members.is_progressing(begin));
        let almost = SILENCE_MAX - Duration::from_millis(1);
        members.record_snapshot_progress(member, begin);
        assert!(members.is_progressing(begin) && !members.is_progressing(begin + PROGRESS_GAP_MAX));
        members.record_snapshot_progress(member, begin + almost);
        assert!(members.is_any_catching_up(begin + 2 * almost));
        members.acknowledged(member, None, Some(9), begin + 2 * almost);
        assert!(members.is_any_catching_up(begin + 3 * almost), "any progress extends the deadline");
        assert!(!members.is_any_catching_up(begin + 2 * almost + SILENCE_MAX));
        assert!(!members.is_any_catching_up(begin), "it is forgotten");
    }

    #[tokio::test]
    async fn a_snapshot_is_outdated_by_a_running_or_a_finished_build() {
        let members = CatchUpTracker::default();
        let [old, new] = [5, 9].map(|index| Some(log_id(1, NodeId::default(), index)));
        let mut build_lock = members.build_lock().await;
        let mut waiting = std::pin::pin!(members.has_built_after(old));
        assert!(tokio::time::timeout(Duration::ZERO, &mut waiting).await.is_err());
        *build_lock = new;
        drop(build_lock);
        assert!(waiting.await);
        assert!(members.has_built_after(old).await && !members.has_built_after(new).await);
    }
}
