//! The openraft type configuration, and aliases for the types derived from it.

use std::fmt;

use bytes::Bytes;
use openraft::raft::AppendError;
use serde::{Deserialize, Serialize};

/// The payload of a normal log entry: one encoded proposal.
///
/// A proposal is encoded once. The same bytes are logged, replicated and applied, so every node decodes exactly the
/// proposal that was committed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProposalBytes(pub Bytes);

/// The length only: proposals hold clients' values, which are never logged.
impl fmt::Debug for ProposalBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ProposalBytes({} bytes)", self.0.len())
    }
}

impl fmt::Display for ProposalBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "proposal of {} bytes", self.0.len())
    }
}

/// The result of applying an entry, for the node that proposed it. It is never sent, but openraft requires serde's
/// traits of every application type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ApplyResponse {
    /// A proposal's outcome.
    Applied(Box<holdfast_core::domain::Applied>),
    /// A blank or membership entry, which has no outcome.
    Nothing,
}

openraft::declare_raft_types!(
    /// Holdfast's types for openraft. It uses the advanced leader id, (term, node): candidates within a term are
    /// ordered and several may win in turn, which reduces split votes.
    pub(crate) TypeConfig:
        D = ProposalBytes,
        R = ApplyResponse,
        NodeId = holdfast_core::NodeId,
        Node = holdfast_core::Member,
        ErrorSource = crate::ClassifiedError,
);

/// (term, node): one leadership.
pub(crate) type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
/// (leadership, index): one entry.
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// A vote for a leadership, or the leadership itself once a quorum granted it.
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
/// One entry of the log.
pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
/// The payload of an entry.
pub(crate) type Payload = openraft::alias::PayloadOf<TypeConfig>;
/// The voters (two sets while a change is under way) and every node's addresses.
pub(crate) type Membership = openraft::Membership<holdfast_core::NodeId, holdfast_core::Member>;
/// A membership and the entry that set it.
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// The metadata of a snapshot: the last applied entry and the membership at that entry.
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// Leader to follower: entries, or a heartbeat when there are none.
pub(crate) type AppendEntriesRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
/// The last entry that the follower accepted, or the reason why it accepted none.
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
/// The response to one request of a replication stream.
pub(crate) type StreamAppendResult = openraft::raft::StreamAppendResult<TypeConfig>;
/// Candidate to voter; a pre-vote has the same form.
pub(crate) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
/// The response to a vote or pre-vote request.
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
/// Leader to voters: names the successor.
pub(crate) type TransferLeaderRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
/// The successor's response, with the reason for a rejection.
pub(crate) type TransferLeaderResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;
/// The response to a complete snapshot.
pub(crate) type SnapshotResponse = openraft::raft::SnapshotResponse<TypeConfig>;
/// A snapshot with its files.
pub(crate) type StoredSnapshot = openraft::alias::SnapshotOf<TypeConfig, crate::snapshots::SnapshotFiles>;

/// An [`AppendResult`] as peer protocol 1 carries it: without the positions that the leader knows from its request, and without a
/// conflict's hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AppendEntriesResponse {
    Success,
    /// Only the entries up to this one were accepted.
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl AppendEntriesResponse {
    pub(crate) const fn of(result: &AppendResult) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(*vote),
        }
    }

    /// Returns the result of `request`, or `None` for a conflict with a request that names no previous entry.
    pub(crate) fn result_of(self, request: &AppendEntriesRequest) -> Option<AppendResult> {
        Some(match self {
            Self::Success => Ok(request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)),
            Self::PartialSuccess(matched) => Ok(matched),
            Self::Conflict => Err(AppendError::Conflict { log_id: request.prev_log_id?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// Builds a log id.
pub(crate) fn log_id(term: u64, node: holdfast_core::NodeId, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: node }, index)
}
