//! Confirms a follower's reads without a heartbeat round, when that follower and the leader are a quorum.
//!
//! After its reads have arrived, the follower looks up its vote and sends it with the request for a read index. If the
//! leader still has the same vote, then neither of them had voted for a later leader when the reads arrived. Every election
//! needs one of the two, so no later leader had committed anything by then. That is all that a heartbeat round proves, and
//! it depends on no clock either.

use std::collections::BTreeSet;

use holdfast_core::{LeaderId, NodeId, Term};

use crate::handle::READ_TIMEOUT;
use crate::status::is_quorum;
use crate::types::Vote;
use crate::{Handle, ReadError};

fn candidate_of(vote: &Vote) -> LeaderId {
    LeaderId { term: Term(vote.leader_id.term), node: vote.leader_id.node_id }
}

/// Returns whether two nodes are a majority of each set of voters.
fn are_quorum(nodes: [NodeId; 2], voter_sets: &[BTreeSet<NodeId>]) -> bool {
    is_quorum(voter_sets, |voter| nodes.contains(voter))
}

impl Handle {
    /// Returns this node's id and the leadership that it voted for last. A vote is stored before it is granted.
    pub fn last_vote(&self) -> Option<(NodeId, LeaderId)> {
        Some((self.status().node, candidate_of(&self.inner.log.vote().ok()??)))
    }

    /// Like [`Handle::confirm_leadership`], for the reads that `follower` had received before its [`Handle::last_vote`] was
    /// `vote`.
    ///
    /// # Errors
    /// [`ReadError`] when this node does not lead or cannot reach a quorum.
    pub async fn confirm_for_follower(&self, follower: NodeId, vote: LeaderId) -> Result<(), ReadError> {
        let status = self.status();
        let nodes = [vote.node, follower];
        // A leader that serves has applied an entry of its term, so its commit index covers all earlier terms.
        if status.leading != Some(vote) || !are_quorum(nodes, &status.membership.voter_sets) {
            return self.confirm_leadership().await;
        }
        // The status lags, so only Raft's own state decides.
        let committed = self.raft.with_raft_state(move |state| {
            let is_confirmed = candidate_of(state.vote_ref()) == vote
                && are_quorum(nodes, state.membership_state.effective().get_joint_config());
            state.local_committed().filter(|_| is_confirmed).map(|committed| committed.index)
        });
        let Ok(Ok(Some(committed))) = tokio::time::timeout(READ_TIMEOUT, committed).await else {
            return self.confirm_leadership().await;
        };
        if !self.wait_applied_for(committed, READ_TIMEOUT).await {
            return Err(ReadError::NoQuorum);
        }
        self.check_not_retired()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_are_a_quorum_only_as_voters_of_at_most_three_in_every_set() {
        let node = |number: &u64| format!("{number:016x}").parse::<NodeId>().unwrap();
        let cases: [(&[&[u64]], bool); 7] = [
            (&[&[1, 2, 3]], true),
            (&[&[1, 2]], true),
            (&[&[1, 3, 4]], false),
            (&[&[1, 2, 3, 4]], false),
            (&[&[1, 2, 3], &[1, 2, 4]], true),
            (&[&[1, 2, 3], &[1, 3, 4]], false),
            (&[&[1, 2, 3], &[1, 2, 3, 4, 5]], false),
        ];
        for (sets, is_quorum) in cases {
            let sets: Vec<BTreeSet<_>> = sets.iter().map(|set| set.iter().map(node).collect()).collect();
            assert_eq!(are_quorum([node(&1), node(&2)], &sets), is_quorum, "{sets:?}");
        }
    }
}
