//! Raft's invariants across all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_core::domain::{Applied, StateHash};
use holdfast_core::{LeaderId, NodeId};
use holdfast_raft::probe::{AppendFault, EntrySummary, RaftStep};

use crate::cluster::host_of;
use crate::coverage::Goal;
use crate::expectation::Expectation;
use crate::os::{self, HostId};

#[derive(Default)]
struct NodeLog {
    vote: Option<(u64, NodeId)>,
    /// The entry that was last appended at each index, and when.
    appended: BTreeMap<u64, (LeaderId, Duration)>,
    /// The index and the time of the last installed snapshot, until the next append.
    snapshot: Option<(u64, Duration)>,
}

#[derive(Default)]
pub struct Log {
    /// The bytes of entries that a leader keeps for a member that installs a snapshot, at least.
    pub retained_bytes: u64,
    /// The last host that voted, appended a membership, truncated its log or installed a snapshot.
    pub in_transition: Option<HostId>,
    nodes: [NodeLog; os::HOSTS],
    committed: BTreeMap<u64, EntrySummary>,
    results: BTreeMap<u64, Applied>,
    hashes: BTreeMap<u64, StateHash>,
    /// The last committed membership, and those that were appended after it.
    memberships: Vec<EntrySummary>,
}

impl Log {
    /// The host that appended the last committed entry.
    pub fn leader(&self) -> HostId {
        self.committed.values().next_back().map_or(1, |entry| host_of(entry.leader.node.as_u64()))
    }

    pub fn voters(&self) -> Vec<HostId> {
        self.memberships[0].voter_sets[0].iter().map(|node| host_of(node.as_u64())).collect()
    }

    /// Whether the other hosts are a quorum in every membership that may be in force.
    pub fn has_quorum_without(&self, hosts: &[HostId]) -> bool {
        self.memberships.iter().all(|membership| is_quorum(membership, |host| !hosts.contains(&host)))
    }

    pub(super) fn leadership_of(&self, index: u64) -> LeaderId {
        self.committed[&index].leader
    }

    pub fn forget(&mut self, host: HostId) {
        self.nodes[host] = NodeLog::default();
    }

    pub(super) fn is_first_result(&mut self, host: HostId, index: u64, result: &Applied) -> bool {
        let Some(first) = self.results.get(&index) else {
            return self.results.insert(index, result.clone()).is_none();
        };
        check!(
            "agreement",
            first == result,
            "entry {index} has the result {result:?} on n{host}, but had {first:?}"
        );
        false
    }

    pub(super) fn observe(&mut self, host: HostId, step: RaftStep<'_>) {
        let node = &mut self.nodes[host];
        let is_membership = matches!(&step, RaftStep::Appended(entry) if !entry.voter_sets.is_empty());
        if is_membership
            || matches!(step, RaftStep::Vote(_) | RaftStep::Truncated | RaftStep::SnapshotInstalled { .. })
        {
            self.in_transition = Some(host);
        }
        match step {
            RaftStep::Vote(vote) => {
                check!(
                    "vote",
                    node.vote <= vote,
                    "the vote of n{host} went back from {:?} to {vote:?}",
                    node.vote
                );
                node.vote = vote;
            }
            RaftStep::Appended(entry) => {
                node.appended.insert(entry.index, (entry.leader, os::now()));
                node.snapshot = None;
                if !entry.voter_sets.is_empty() && !self.committed.contains_key(&entry.index) {
                    self.memberships.push(entry);
                }
            }
            RaftStep::Truncated => Goal::LogTruncated.reach(),
            RaftStep::InWindow(AppendFault::Failed) => Goal::AppendFailedInWindow.reach(),
            RaftStep::InWindow(AppendFault::Rejected) => Goal::AppendRejectedInWindow.reach(),
            RaftStep::InWindow(AppendFault::Delayed) => Goal::AppendDelayedInWindow.reach(),
            RaftStep::Committed(entry) => match self.committed.get(&entry.index) {
                Some(first) => {
                    check!("agreement", *first == entry, "n{host} applies {entry:?} instead of {first:?}")
                }
                None => self.commit(entry),
            },
            RaftStep::State { index, hash } if index > 0 => {
                check!(
                    "agreement",
                    *self.hashes.entry(index).or_insert(hash) == hash,
                    "the state of n{host} differs at entry {index}"
                );
            }
            // The primary never waits for a standby.
            RaftStep::SnapshotInstalled { .. } if host == os::STANDBY => {
                Goal::StandbyReloaded.reach_if(!node.appended.is_empty())
            }
            RaftStep::SnapshotInstalled { index } => {
                Goal::SnapshotInstalled.reach();
                if let Some((first, at)) = node.snapshot.replace((index, os::now())) {
                    self.check_second_snapshot(host, first, at);
                }
            }
            _ => {}
        }
    }

    fn commit(&mut self, entry: EntrySummary) {
        let is_durable = |host: HostId| {
            let synced_at = os::with(|kernel| kernel.hosts[host].disk.log_synced_at);
            self.nodes[host]
                .appended
                .get(&entry.index)
                .is_some_and(|(leader, at)| *leader == entry.leader && *at <= synced_at)
        };
        let is_safe = self.memberships.iter().any(|membership| is_quorum(membership, is_durable));
        check!("durability", is_safe, "entry {} is applied before a quorum has synced it", entry.index);
        let current = self.memberships.remove(0);
        self.memberships.retain(|later| entry.index < later.index && entry.leader.term <= later.leader.term);
        Goal::LeaderChangedAfterMembership.reach_if(
            current.index > 0 && current.index + 1 == entry.index && current.leader != entry.leader,
        );
        self.memberships.insert(0, if entry.voter_sets.is_empty() { current } else { entry.clone() });
        self.committed.insert(entry.index, entry);
    }

    /// A healthy leader keeps the entries after the snapshot that it sends, so one snapshot is enough.
    fn check_second_snapshot(&self, host: HostId, first: u64, installed_at: Duration) {
        /// An upper bound on what the log adds to each command.
        const ENTRY_OVERHEAD_BYTES: usize = 64;
        let since = || self.committed.range(first..).map(|(_, entry)| entry);
        let was_there = |entry: &&EntrySummary| {
            self.nodes[self.leader()].appended.get(&entry.index).is_none_or(|(_, at)| *at <= installed_at)
        };
        let bytes: usize = since().filter(was_there).map(|entry| entry.bytes + ENTRY_OVERHEAD_BYTES).sum();
        let is_undisturbed = since().all(|entry| entry.leader == self.committed[&first].leader)
            && Expectation::Capacity.held(installed_at, os::now());
        check!(
            "catch-up",
            !is_undisturbed || self.retained_bytes < bytes as u64,
            "n{host} needed another snapshot after the one of entry {first}"
        );
    }
}

fn is_quorum(membership: &EntrySummary, counts: impl Fn(HostId) -> bool) -> bool {
    let count =
        |voters: &BTreeSet<NodeId>| voters.iter().filter(|node| counts(host_of(node.as_u64()))).count();
    membership.voter_sets.iter().all(|voters| voters.len() / 2 < count(voters))
}
