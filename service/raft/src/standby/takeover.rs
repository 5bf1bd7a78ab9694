//! Turns a standby into a member, without a copy or a restart.
//!
//! The standby ends its primary's log with two entries of its own: the takeover, and a membership with itself as the only voter.
//! They are one write, so a crash leaves both or neither. The log goes on at the next index, so other standbys can follow it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use holdfast_core::domain::{Command, Proposal, SuccessionCommand, TakeOver};
use holdfast_core::{Member, NodeId};
use openraft::async_runtime::watch::WatchReceiver;

use crate::Handle;
use crate::membership::level::level_of;
use crate::types::{Entry, Membership, Payload, ProposalBytes, log_id};

impl Handle {
    /// Appends and applies a takeover. Nothing else may append to the log meanwhile.
    pub async fn take_over(&self, takeover: TakeOver, member: Member) -> io::Result<()> {
        let last = self.last_log_id().ok_or_else(|| io::Error::other("this standby has no state"))?;
        let node = takeover.node;
        let membership = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, member)]));
        let command = Command::Succession(SuccessionCommand::TakeOver(takeover));
        let time = self.applied().time.max(self.inner.log.clock.lock().reading());
        let proposal = Proposal { level: level_of(&command), time, replay: None, command };

        // The old members can still hold elections. A leader that no node is gives the entries ids that none of theirs has.
        let author =
            NodeId::new(rand::random_range(1..=NodeId::MAX.as_u64())).expect("the range is that of node ids");
        let term = self.vote_up_to(last)?.leader_id.term + 1;
        let payloads = [
            Payload::Normal(ProposalBytes(proposal.encode())),
            Payload::Membership(membership.map_err(io::Error::other)?),
        ];
        let entry = |(index, payload)| Entry { log_id: log_id(term, author, index), payload };
        self.append_committed(last, (last.index + 1..).zip(payloads).map(entry).collect()).await
    }

    /// Returns the members that this standby's log names.
    pub fn followed_members(&self) -> BTreeMap<NodeId, Member> {
        let membership = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        membership.nodes().map(|(node, member)| (*node, member.clone())).collect()
    }

    /// Returns the API and peer addresses of the voters of that cluster, or on a member, of its own.
    pub fn voter_addresses(&self) -> (Vec<String>, Vec<String>) {
        let membership = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        let voters = membership.voter_ids().filter_map(|voter| membership.get_node(&voter));
        voters.map(|voter| (voter.api.clone(), voter.peer.clone())).collect()
    }

    /// Returns whether this node has applied its own takeover.
    pub fn has_taken_over(&self) -> bool {
        let node = self.status().node;
        self.read(|view| view.meta()).is_ok_and(|meta| meta.members.contains(&node))
    }

    /// Durably ends this node's time as a standby. It leads at once if it has taken over, and else waits to be added.
    pub async fn become_member(&self) -> io::Result<()> {
        let data = Arc::clone(&self.inner.data);
        tokio::task::spawn_blocking(move || data.become_member()).await?.map_err(io::Error::other)?;
        self.inner.is_standby.send_replace(false);
        if self.has_taken_over() {
            self.raft.trigger().elect(false).await.map_err(io::Error::other)?;
        }
        Ok(())
    }
}
