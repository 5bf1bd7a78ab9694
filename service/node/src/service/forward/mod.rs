//! Typed forwarding: the operations that only the leader can execute, and their encoding on the peer port.
//!
//! ```text
//!   follower:  operation ─▶ lane ─▶ batch ──── one peer call ────▶ leader: executes the batch concurrently
//!              result    ◀─────────────────────────────────────────┘
//! ```
//!
//! An operation is a tag and its postcard encoding, so the types that it contains are frozen: a change needs a new tag. A
//! leader that lacks a tag responds with [`ServiceError::Unsupported`].
//!
//! The node that received the request has authenticated it, and sends the requester ahead of the operation unless that is
//! [`Requester::ANONYMOUS`]. The leader trusts its peers, as Raft does.
//!
//! An operation that changes something is preceded by the term that it is sent in, and is valid only in that term. Otherwise
//! one that was delayed could execute after its retry was rejected, once the same node leads again.

mod batching;
#[cfg(test)]
mod golden_test;
mod receipts;
mod serve;
#[cfg(test)]
mod wire_test;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_core::access::Requester;
use holdfast_core::{NodeId, Revision};
use holdfast_raft::ForwardError;
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(super) use self::batching::Lane;
use self::batching::LeaderLink;
use self::receipts::Receipts;
use self::serve::Remainders;
use crate::service::attempts::Effect;
use crate::service::route::Executor;
use crate::service::{
    Caller, Result, Service, ServiceError, acquire, browse, cluster, etcd, force, history, holds, kv, locks,
    namespaces, prefix, read, report, schema, sessions, write,
};

pub(super) const NO_RESPONSE: &str = "the request was forwarded to the leader, but no response arrived";

/// The tag of a requester, which an operation follows.
const REQUESTER_TAG: u8 = 0;
/// The tag of a term, which a requester or an operation follows.
const TERM_TAG: u8 = 0xff;

/// A type that has a tag on the wire. Only this module can assign one.
pub trait Tagged: Serialize + DeserializeOwned + Send + Sync {
    /// The first byte of its encoding.
    const TAG: u8;
}

/// Work for the leader. It runs the same code for its own clients as for those of other nodes.
pub(super) trait Operation: Tagged {
    type Output: Serialize + DeserializeOwned + Send;
    /// Whether other nodes reject it.
    const NEEDS_LEADER: bool = true;

    /// Returns whether it may be repeated, and the lane in which it is forwarded.
    fn effect_and_lane(&self) -> (Effect, Lane);

    fn effect(&self) -> Effect {
        self.effect_and_lane().0
    }

    fn lane(&self) -> Lane {
        self.effect_and_lane().1
    }

    /// Returns its lane, where that also depends on the state of the node that forwards it.
    fn lane_from(&self, _node: &Service) -> Lane {
        self.lane()
    }

    fn execute(
        &self,
        leader: &Service,
        requester: &Requester,
    ) -> impl Future<Output = Result<Self::Output>> + Send;
}

macro_rules! operations {
    ($($tag:literal => $operation:ty,)*) => {
        $(impl Tagged for $operation {
            const TAG: u8 = $tag;
        })*

        #[cfg(test)]
        fn check_encodings(pinned: &mut golden_test::Pinned) {
            $(pinned.check_operation::<$operation>();)*
        }

        /// Executes an encoded operation, and returns its encoded result.
        fn dispatch<'a>(leader: &'a Service, request: &'a [u8]) -> BoxFuture<'a, Bytes> {
            let (term, request) = split_term(request);
            match split_requester(request) {
                $(Some((requester, [$tag, body @ ..])) => Box::pin(serve::execute::<$operation>(leader, term, requester, body)),)*
                _ => Box::pin(async { encode(&Result::<()>::Err(ServiceError::Unsupported)) }),
            }
        }
    };
}

// Never reuse a tag.
operations! {
    1 => Ping,
    2 => read::ReadIndex,
    3 => write::Propose,
    4 => sessions::CreateSession,
    5 => sessions::Keepalive,
    6 => acquire::Enqueue,
    7 => acquire::RenewWait,
    8 => acquire::EndWait,
    9 => acquire::DropWait,
    10 => force::ForceRelease,
    11 => cluster::ChangeMembers,
    12 => cluster::TransferLeader,
    13 => cluster::RebuildMember,
    14 => cluster::RaiseLevel,
    15 => read::RefreshKeys,
    16 => report::ListDenials,
    17 => super::local_apply::ProposeForFollower,
    18 => super::config_releases::RecordReport,
    19 => acquire::Requeue,
    20 => holds::CloseLock,
    21 => super::apis::GetSettings,
    22 => super::operating::Operate,
    23 => super::operating::CopyIndex,
    24 => super::key_owner::RegisterKey,
    25 => super::succession::Succeed,
    30 => super::config_releases::RecordReportWithoutVote,
    31 => read::FollowerReadIndex,
    32 => namespaces::GetNamespace,
    33 => namespaces::ListNamespaces,
    34 => sessions::GetSession,
    35 => sessions::ListSessions,
    36 => locks::GetLock,
    37 => locks::ListLocks,
    38 => locks::GetClaim,
    39 => locks::GetLockSet,
    40 => kv::GetConfig,
    41 => kv::ListConfig,
    42 => kv::GetHistory,
    43 => kv::ConfigVersions,
    44 => prefix::GetPrefixHistory,
    45 => prefix::DiffPrefix,
    46 => schema::GetSchema,
    47 => schema::ListSchemas,
    48 => etcd::GetLease,
    49 => etcd::ListLeases,
    50 => etcd::ListEtcdLocks,
    51 => history::GetRetention,
    52 => super::ListSecretPrefixes,
    53 => super::GetRelease,
    54 => super::ListReleases,
    55 => super::GetReleaseStatus,
    56 => super::GetZnode,
    57 => holds::GetHolds,
    60 => browse::InspectLock,
    61 => browse::BrowseLocks,
    62 => browse::ContendedLocks,
    63 => browse::RecentEvents,
    64 => browse::BrowseConfig,
    65 => browse::BrowseSessions,
    66 => browse::InspectSession,
    67 => browse::ListMembers,
    70 => force::Revoke,
    71 => force::RevokeSession,
    72 => super::succession::NoteOldMember,
}

/// Succeeds if the node is a leader that serves requests.
#[derive(Serialize, Deserialize)]
pub(super) struct Ping;

impl Operation for Ping {
    type Output = ();

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::ReadOnly, Lane::Lease)
    }

    async fn execute(&self, _: &Service, _: &Requester) -> Result<()> {
        Ok(())
    }
}

/// The payload of one peer call.
#[derive(Debug, Serialize, Deserialize)]
enum ForwardedCall {
    /// Encoded operations, and for the log the ids of the requests that they belong to.
    Batch { operations: Vec<Bytes>, request_ids: Vec<String> },
    /// Asks for the next chunk of a response.
    Remainder(u64),
    /// From level 7, a batch of renewals. Its copies have the same random id.
    Renewals { id: u64, operations: Vec<Bytes>, request_ids: Vec<String> },
}

/// The response to one peer call: a part of an encoded [`BatchResults`].
#[derive(Debug, Serialize, Deserialize)]
struct ResponseChunk {
    bytes: Bytes,
    /// The id under which the leader keeps the remainder, if the response is too large for one frame.
    remainder: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct BatchResults {
    /// The leader's revision after the batch.
    revision: Revision,
    /// One encoded `Result` for each operation, in order.
    results: Vec<Bytes>,
}

fn encode(value: &impl Serialize) -> Bytes {
    // Most fit without growing.
    postcard::to_io(value, Vec::with_capacity(512))
        .expect("operations and results hold only plain data")
        .into()
}

fn encode_operation<O: Tagged>(operation: &O) -> Bytes {
    encode(&(O::TAG, operation))
}

fn encode_request<O: Tagged>(requester: &Requester, operation: &O) -> Bytes {
    if *requester == Requester::ANONYMOUS {
        return encode_operation(operation);
    }
    encode(&(REQUESTER_TAG, requester, O::TAG, operation))
}

fn with_term(term: u64, request: &[u8]) -> Bytes {
    let mut head = [0; 11];
    [postcard::to_slice(&(TERM_TAG, term), &mut head).expect("a term has at most ten bytes"), request]
        .concat()
        .into()
}

/// Splits the term off a request. A damaged one stays, and makes the request invalid.
fn split_term(request: &[u8]) -> (Option<u64>, &[u8]) {
    let split = request.strip_prefix(&[TERM_TAG]).and_then(|rest| postcard::take_from_bytes(rest).ok());
    split.map_or((None, request), |(term, rest)| (Some(term), rest))
}

/// Splits a request into its requester and its encoded operation. Returns `None` if the requester cannot be decoded.
fn split_requester(request: &[u8]) -> Option<(Requester, &[u8])> {
    match request {
        [REQUESTER_TAG, rest @ ..] => postcard::take_from_bytes(rest).ok(),
        _ => Some((Requester::ANONYMOUS, request)),
    }
}

fn decode_result<O: Operation>(
    operation: &O,
    response: std::result::Result<(Bytes, Revision), ForwardError>,
) -> (Result<O::Output>, Option<Revision>) {
    let unknown = |detail| ServiceError::unknown(detail, operation.effect() != Effect::Once);
    let error = match response {
        Ok((result, revision)) => match postcard::from_bytes(&result) {
            Ok(result) => return (result, Some(revision)),
            Err(_) => unknown("this node cannot decode the leader's response"),
        },
        Err(ForwardError::NoResponse) => unknown(NO_RESPONSE),
        Err(ForwardError::NotSent) => {
            ServiceError::no_leader("cannot connect to the leader; nothing was changed")
        }
    };
    (Err(error), None)
}

/// The forwarding state of one node.
#[derive(Default)]
pub(crate) struct Forwarder {
    /// The queues to the leader that was used last. Another leader gets new ones, so that a silent leader delays no request
    /// to its successor.
    link: Mutex<Option<Arc<LeaderLink>>>,
    remainders: Remainders,
    receipts: Receipts,
}

impl Service {
    /// Executes an operation once.
    pub(super) async fn call<O: Operation>(
        &self,
        caller: &Caller,
        executor: Executor,
        operation: &O,
    ) -> Result<O::Output> {
        match executor {
            Executor::Local(_) => operation.execute(self, caller.requester()).await,
            Executor::Remote { node, term, .. } => {
                let mut lane = operation.lane_from(self);
                if caller.permit.demand.is_for_locks {
                    lane = lane.for_locks();
                }
                if seeded_bugs::active(SeededBug::LocksShareWriteLane) {
                    lane = operation.lane();
                }

                let requester = caller.requester();
                let request_id = caller.request_id.clone();
                let (result, revision) =
                    self.forward_in(lane, node, term, operation, requester, request_id).await;
                *caller.server() = revision.map(|revision| (node, revision));
                result
            }
        }
    }

    /// Sends an operation to the leader once. Also returns the leader's revision, if it responded.
    pub(super) async fn forward<O: Operation>(
        &self,
        leader: NodeId,
        term: u64,
        operation: &O,
        requester: &Requester,
        request_id: Option<String>,
    ) -> (Result<O::Output>, Option<Revision>) {
        self.forward_in(operation.lane(), leader, term, operation, requester, request_id).await
    }

    async fn forward_in<O: Operation>(
        &self,
        lane: Lane,
        leader: NodeId,
        term: u64,
        operation: &O,
        requester: &Requester,
        request_id: Option<String>,
    ) -> (Result<O::Output>, Option<Revision>) {
        let mut request = encode_request(requester, operation);
        if operation.effect() != Effect::ReadOnly && !seeded_bugs::active(SeededBug::ForwardNotBoundToTerm) {
            request = with_term(term, &request);
        }
        decode_result(operation, self.link(leader, term).call(lane, request, request_id).await)
    }

    /// Sends an operation that needs no leader to another member, once.
    pub(super) async fn call_member<O: Operation>(&self, member: NodeId, operation: &O) -> Result<O::Output> {
        let link = Arc::new(LeaderLink::new(self.raft.clone(), member, self.raft.status().term));
        decode_result(operation, link.call(operation.lane(), encode_operation(operation), None).await).0
    }

    /// Sends an operation to another node, and ignores what becomes of it.
    pub(super) fn notify(&self, leader: NodeId, term: u64, operation: &impl Operation) {
        self.link(leader, term).enqueue(operation.lane(), (encode_operation(operation), None, None));
    }

    fn link(&self, leader: NodeId, term: u64) -> Arc<LeaderLink> {
        let mut current = self.forwarder.link.lock();
        match &*current {
            Some(link) if (link.leader, link.term) == (leader, term) => Arc::clone(link),
            // A late request to a former leader must not replace the queues to the current one.
            Some(link) if term < link.term => Arc::new(LeaderLink::new(self.raft.clone(), leader, term)),
            Some(_) | None => {
                Arc::clone(current.insert(Arc::new(LeaderLink::new(self.raft.clone(), leader, term))))
            }
        }
    }
}
