//! Detects a leader that lacks committed entries, which a member with a [regressed log](crate::health::log_regression) can help to
//! elect.
//!
//! A node that has those entries is the intact one, and may hold their only copy. It refuses that leader's messages, stays
//! out of the consistency check, where it would be outvoted, and keeps running, so that it can be backed up.

use std::time::Duration;

use holdfast_core::NodeId;
use openraft::RaftState;
use parking_lot::{Mutex, MutexGuard};

use crate::Handle;
use crate::types::{LeaderId, LogId, TypeConfig, Vote};

/// A follower that has not heard a leader for this long may have missed an election.
const CONTACT_AGE_MAX: Duration = Duration::from_secs(1);
/// The delay before entries or a snapshot are refused, because the leader retries immediately.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(1);

/// A leader lacks an entry that this node knows to be committed.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "leader {leader} lacks log entry {index}, which is committed: that member, or one that voted for it, was rolled \
     back to an older copy of its disk or lost synced writes; this node's data is intact, and it refuses to follow \
     that leader; keep this data directory, stop the clients, and restore a new cluster from `holdfast backup \
     --stale` of this node or from a backup of the leader"
)]
pub(crate) struct LeaderRegressed {
    leader: NodeId,
    index: u64,
}

/// The last leadership that was found to lack a committed entry.
#[derive(Debug, Default)]
pub(crate) struct RefusedLeader(Mutex<Option<(Vote, LeaderRegressed)>>);

impl Handle {
    fn refused(&self) -> MutexGuard<'_, Option<(Vote, LeaderRegressed)>> {
        self.consistency().refused_leader.0.lock()
    }

    /// The leadership that appended the last applied entry.
    fn applied_leader(&self) -> Option<LeaderId> {
        self.applied().leader.map(|leader| LeaderId { term: leader.term.0, node_id: leader.node })
    }

    /// Fails if this node has refused a leader, and has applied no entry of a later one.
    pub(crate) fn check_same_history(&self) -> Result<(), LeaderRegressed> {
        let refused = *self.refused();
        let refused = refused.filter(|(refused, _)| self.applied_leader() < Some(refused.leader_id));
        refused.map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Whether this node has applied an entry of the current leader, which shows that their logs match.
    pub(crate) fn matches_leader(&self) -> bool {
        let status = self.status();
        if status.leading.is_some() {
            return !self.has_lost_quorum();
        }
        self.applied_leader().is_some_and(|leader| leader.term == status.term)
            && self.leader_silence().is_some_and(|silence| silence < CONTACT_AGE_MAX)
    }

    /// Fails if [`Self::check_leader_log`] has refused `leadership`.
    pub(crate) async fn check_not_refused(&self, leadership: Vote) -> Result<(), LeaderRegressed> {
        let Some((_, error)) = self.refused().filter(|(refused, _)| *refused == leadership) else {
            return Ok(());
        };
        tokio::time::sleep(REFUSAL_BACKOFF).await;
        Err(error)
    }

    /// Checks that a leader whose log has the entries `ids` can also have all that this node knows to be committed.
    /// openraft takes that for granted, and would continue with a state that differs from the leader's.
    pub(crate) async fn check_leader_log(
        &self,
        leadership: Vote,
        ids: impl IntoIterator<Item = LogId>,
    ) -> Result<(), LeaderRegressed> {
        if self.applied_leader().is_none_or(|applied| applied == leadership.leader_id) {
            return Ok(());
        }
        let ids: Vec<LogId> = ids.into_iter().collect();
        // It fails only when Raft has stopped, which the caller's next step reports.
        let lacked = self.raft.with_raft_state(move |state| lacked_entry(state, leadership, &ids)).await;
        if let Ok(Some(index)) = lacked {
            let leader = leadership.leader_id.node_id;
            let error = LeaderRegressed { leader, index };
            let before = self.refused().replace((leadership, error));
            if before.is_none_or(|(before, _)| before != leadership) {
                tracing::error!(%leader, index, "{error}");
            }
        }
        self.check_not_refused(leadership).await
    }
}

/// Returns the index of the last committed entry, if a log that has the entries `ids` cannot have it. A deposed leader may
/// lack it, and openraft rejects its messages.
fn lacked_entry(state: &RaftState<TypeConfig>, leadership: Vote, ids: &[LogId]) -> Option<u64> {
    let committed = state.local_committed().filter(|_| *state.vote_ref() <= leadership)?;
    let contradicts = |id: &LogId| {
        if committed.index < id.index {
            return id < committed;
        }
        state.log_ids.get(id.index).map_or(committed < id, |own| own != *id)
    };
    ids.iter().any(contradicts).then_some(committed.index)
}
