//! Ranks the possible successors of a leader by the voters that each can connect to.
//!
//! That the leader reaches a voter does not mean that the voter reaches the others: DNS may be stale there, or a link down. As
//! leader it would lose its quorum with the next restart. So the leader first asks every live voter to call all the others,
//! which also opens the connections that the successor needs. The leader keeps serving meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures_util::future::join_all;
use holdfast_core::NodeId;
use holdfast_core::membership::{Members, successors};
use holdfast_peer::{CallChannel, Peer};
use holdfast_storage::record::RecordKind;
use tokio::time::Instant;

use crate::Handle;
use crate::codec::{self, Encoded, Malformed, PayloadReader, put_len};
use crate::membership::observed_members;
use crate::replication::network::{KIND_DISK, decode_response};
use crate::status::Status;

/// The request to call a [`NodeSet`]. The response lists the nodes that responded.
pub(crate) const KIND_CONNECTIVITY: u8 = 0x30;

/// A voter that has not acknowledged the leader for this long is not asked.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// The time that a voter has to call another one. Connecting, the handshake and the call take four round trips.
const PING_TIMEOUT: Duration = Duration::from_millis(800);
/// The time that a voter has to report: [`PING_TIMEOUT`] and a round trip.
const REPORT_TIMEOUT: Duration = Duration::from_millis(1_200);

/// A set of nodes on the wire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeSet(BTreeSet<NodeId>);

impl Encoded for NodeSet {
    const KIND: RecordKind = RecordKind { what: "node list", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        put_len(out, self.0.len());
        self.0.iter().for_each(|node| out.put_u64_le(node.as_u64()));
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        (0..input.u32()?).map(|_| input.node()).collect::<Result<_, _>>().map(Self)
    }
}

/// The live voters that a successor can connect to. Smaller is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Connectivity {
    /// All of them.
    All,
    /// The successor runs a version that cannot report them.
    Unknown,
    /// A quorum, but not this many.
    Misses(usize),
}

/// The possible successors of a leader, the best first.
pub(crate) type RankedSuccessors = Vec<(NodeId, Connectivity)>;

/// The nodes that each live voter reached, if it can report them. The leader is not among the keys.
type ConnectivityReports = BTreeMap<NodeId, Option<NodeSet>>;

impl Handle {
    /// Returns the voters that can take over from this leader, the best first.
    pub(crate) async fn ranked_successors(&self) -> RankedSuccessors {
        let reports = self.collect_reports(&self.status()).await;
        let status = self.status();
        let members = Members {
            // The successor also finishes a membership change that is half done.
            voter_sets: vec![status.membership.voters()],
            committed: true,
            live: reports.keys().copied().collect(),
            ..observed_members(&status, Instant::now())
        };
        rank(
            successors(&self.without_inconsistent(&members)),
            status.node,
            &status.membership.voter_sets,
            &reports,
        )
    }

    async fn collect_reports(&self, status: &Status) -> ConnectivityReports {
        let is_recent = |voter: &NodeId| {
            status.last_ack_ms(*voter).is_some_and(|ms| Duration::from_millis(ms) <= SILENCE_MAX)
        };
        let mut voters = status.membership.voters();
        voters.retain(|voter| *voter == status.node || is_recent(voter));
        let voters = NodeSet(voters);
        let request = codec::encode(&[], &voters);
        let ask = |(voter, peer): (NodeId, Peer)| {
            let request = request.clone();
            async move {
                let response =
                    peer.call(CallChannel::Control, KIND_CONNECTIVITY, request, REPORT_TIMEOUT).await.ok()?;
                Some((voter, decode_response(&response).ok()))
            }
        };
        join_all(self.peers_among(&voters).into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Returns those of `nodes` that respond to this node on both connections that a leader needs. A node that waits for
    /// its disk or its state machine reports none, which excludes it as a successor.
    pub(crate) async fn reachable(&self, nodes: NodeSet) -> NodeSet {
        if self.liveness().is_slow {
            return NodeSet(BTreeSet::new());
        }
        let ping = |(node, peer): (NodeId, Peer)| async move {
            peer.reset_backoff();
            // Every version serves this call, and from memory.
            let on = |channel| peer.call(channel, KIND_DISK, Bytes::new(), PING_TIMEOUT);
            let (control, append) = tokio::join!(on(CallChannel::Control), on(CallChannel::Append));
            (control.is_ok() && append.is_ok()).then_some(node)
        };
        NodeSet(
            join_all(self.peers_among(&nodes).into_iter().map(ping)).await.into_iter().flatten().collect(),
        )
    }

    fn peers_among(&self, NodeSet(nodes): &NodeSet) -> Vec<(NodeId, Peer)> {
        let status = self.status();
        let members = status.membership.members.iter();
        let others = members.filter(|(node, _)| **node != status.node && nodes.contains(node));
        others.map(|(node, member)| (*node, self.inner.pool.peer(*node, &member.peer))).collect()
    }
}

/// Orders `eligible` by reach, and otherwise as given. Leaves out voters that reach no quorum: they could not win the election,
/// and a leader that has begun a transfer cannot resume.
fn rank(
    eligible: Vec<NodeId>,
    leader: NodeId,
    voter_sets: &[BTreeSet<NodeId>],
    reports: &ConnectivityReports,
) -> RankedSuccessors {
    let connectivity_of = |node: NodeId| {
        let Some(NodeSet(reached)) = reports.get(&node)? else { return Some(Connectivity::Unknown) };
        let reaches = |voter: &&NodeId| **voter == node || reached.contains(voter);
        if voter_sets.iter().any(|voters| voters.iter().filter(reaches).count() <= voters.len() / 2) {
            return None;
        }
        Some(match reports.keys().chain([&leader]).filter(|voter| !reaches(voter)).count() {
            0 => Connectivity::All,
            missed => Connectivity::Misses(missed),
        })
    };
    let mut ranked: Vec<_> =
        eligible.into_iter().filter_map(|node| Some((node, connectivity_of(node)?))).collect();
    ranked.sort_by_key(|(_, connectivity)| *connectivity);
    ranked
}

#[cfg(test)]
mod tests {
    use super::{Connectivity, NodeId, NodeSet, codec, rank};

    fn id(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    fn nodes(numbers: &[u64]) -> NodeSet {
        NodeSet(numbers.iter().copied().map(id).collect())
    }

    /// Ranks nodes 2 and up of five voters, of which node 1 leads.
    fn ranked(reports: &[Option<&[u64]>]) -> Vec<(u64, Connectivity)> {
        let reports: super::ConnectivityReports =
            (2..).zip(reports).map(|(node, reached)| (id(node), reached.map(nodes))).collect();
        let ranked = rank(reports.keys().copied().collect(), id(1), &[nodes(&[1, 2, 3, 4, 5]).0], &reports);
        ranked.into_iter().map(|(node, connectivity)| (node.as_u64(), connectivity)).collect()
    }

    #[test]
    fn successors_are_ordered_by_connectivity_and_need_a_quorum() {
        assert_eq!(
            ranked(&[Some(&[1]), Some(&[1, 5]), None, Some(&[1, 2, 3, 4])]),
            [(5, Connectivity::All), (4, Connectivity::Unknown), (3, Connectivity::Misses(2))]
        );
    }

    #[test]
    fn a_voter_that_is_down_counts_against_no_successor() {
        assert_eq!(
            ranked(&[Some(&[1, 3]), Some(&[1, 2, 4]), Some(&[2, 3])]),
            [(3, Connectivity::All), (2, Connectivity::Misses(1)), (4, Connectivity::Misses(1))]
        );
    }

    #[test]
    fn golden_bytes_of_a_node_list() {
        let record = codec::encode(&[], &nodes(&[7]));
        assert_eq!((record[0], &record[5..]), (1, &[1, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0][..]));
        assert_eq!(codec::decode(&[], &record), Ok(nodes(&[7])));
    }
}
