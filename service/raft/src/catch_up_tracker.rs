//! The members that are on their way from a snapshot to the end of the log.
//!
//! ```text
//!   files move ─► … ─► installed ─► entries acknowledged ─► … ─► it has all that is committed: done
//!        └────────────── no sign of life for a minute: given up ──────────────┘
//! ```
//!
//! The consensus library drops the log below each new snapshot, whoever still needs it. A member that takes longer to install a
//! snapshot than the leader to make the next one would never find the entry that it needs next, and get one snapshot after the
//! other for ever. So the leader makes none while somebody is on the way: then nothing is dropped that the member needs, and
//! when it has to connect again it is offered the same files and goes on with them.
//!
//! Nobody who is dead or stands still can hold up the log for long, because only signs of life count. [`super::retention`]
//! limits the log that is kept in bytes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_core::NodeId;
use openraft::errors::{NetworkError, RPCError};
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::Instant;

use crate::types::{AppendEntriesRequest, TypeConfig};

/// How long a member may be silent before nothing is kept for it: it may restart meanwhile.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long the log is kept for a member before it has taken anything.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

/// A member counts as making progress for this long after a sign of life.
const PROGRESS_GAP_MAX: Duration = Duration::from_secs(10);

/// Who is on the way.
#[derive(Debug, Default)]
pub(super) struct CatchUpTracker {
    /// Until when the log is kept for each of them. One for each node.
    kept_until: Mutex<BTreeMap<NodeId, Instant>>,
    /// Held while this node makes a snapshot.
    build_lock: Arc<tokio::sync::Mutex<()>>,
    /// Whether more log is kept for them than is allowed.
    is_over_budget: AtomicBool,
    /// Entries up to this index are about to be purged, and are not replicated any more.
    interrupted_up_to: watch::Sender<Option<u64>>,
}

impl CatchUpTracker {
    fn kept_until(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.kept_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This node makes a snapshot until the value is dropped.
    pub(super) async fn build_lock(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.build_lock).lock_owned().await
    }

    /// The same, unless a snapshot is being made already.
    pub(super) fn try_build_lock(&self) -> Option<OwnedMutexGuard<()>> {
        Arc::clone(&self.build_lock).try_lock_owned().ok()
    }

    /// A member is to get a snapshot, if it lives. From here on none is made; one that is being made is waited for, and would
    /// be needed as well, because the log begins anew with it. Whether there was one.
    pub(super) async fn register(&self, member: NodeId, now: Instant) -> bool {
        self.kept_until().entry(member).or_insert(now + FIRST_CONTACT_TIMEOUT);
        let is_idle = self.build_lock.try_lock().is_ok();
        if !is_idle {
            drop(self.build_lock.lock().await);
        }
        !is_idle
    }

    /// A member takes a snapshot from this node.
    pub(super) fn record_snapshot_progress(&self, member: NodeId, now: Instant) {
        self.kept_until().insert(member, now + SILENCE_MAX);
    }

    /// A member acknowledged the log up to `last`, when everything up to `committed` was.
    pub(super) fn acknowledged(
        &self,
        member: NodeId,
        last: Option<u64>,
        committed: Option<u64>,
        now: Instant,
    ) {
        let mut kept_until = self.kept_until();
        if committed <= last {
            kept_until.remove(&member);
        } else if let Some(until) = kept_until.get_mut(&member) {
            *until = now + SILENCE_MAX;
        }
    }

    /// Whether somebody is on the way.
    pub(super) fn is_any_catching_up(&self, now: Instant) -> bool {
        let mut kept_until = self.kept_until();
        kept_until.retain(|_, until| now < *until);
        !kept_until.is_empty()
    }

    /// Whether any of them has recently received part of a snapshot or acknowledged entries.
    pub(super) fn is_progressing(&self, now: Instant) -> bool {
        self.kept_until().values().any(|until| now + SILENCE_MAX < *until + PROGRESS_GAP_MAX)
    }

    pub(super) fn is_over_budget(&self) -> bool {
        self.is_over_budget.load(Ordering::Relaxed)
    }

    pub(super) fn set_over_budget(&self, is_over: bool) {
        self.is_over_budget.store(is_over, Ordering::Relaxed);
    }

    /// Fails the replication of entries up to `index`, whose purge must have been requested. openraft postpones a purge for
    /// as long as a member keeps acknowledging older entries; after a failure it purges, and sends that member a snapshot.
    pub(super) fn interrupt_replication_up_to(&self, index: u64) {
        self.interrupted_up_to.send_replace(Some(index));
    }

    /// Runs the `call` that sends `request`, unless [`Self::interrupt_replication_up_to`] reaches its entries.
    ///
    /// # Errors
    /// That of the call, or a network error for the interruption.
    pub(super) async fn unless_interrupted<T>(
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

    use super::{CatchUpTracker, FIRST_CONTACT_TIMEOUT, PROGRESS_GAP_MAX, SILENCE_MAX};

    #[test]
    fn a_member_is_catching_up_until_it_has_all_committed_entries() {
        let (members, now) = (CatchUpTracker::default(), Instant::now());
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

    #[tokio::test]
    async fn a_silent_member_times_out() {
        let (members, begin) = (CatchUpTracker::default(), Instant::now());
        let member = NodeId::new(1).unwrap();
        assert!(!members.register(member, begin).await);
        assert!(!members.is_progressing(begin));
        assert!(
            members.is_any_catching_up(begin) && !members.is_any_catching_up(begin + FIRST_CONTACT_TIMEOUT)
        );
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
    async fn registering_waits_for_a_running_snapshot_build() {
        let (members, member, now) = (CatchUpTracker::default(), NodeId::new(1).unwrap(), Instant::now());
        let build_lock = members.build_lock().await;
        let mut waiting = std::pin::pin!(members.register(member, now));
        assert!(tokio::time::timeout(Duration::ZERO, &mut waiting).await.is_err());
        assert!(members.is_any_catching_up(now), "new builds are deferred meanwhile");
        drop(build_lock);
        assert!(waiting.await);
        assert!(!members.register(member, now).await);
    }
}
