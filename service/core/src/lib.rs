//! The pure core of Holdfast: the replicated state machine, lease deadlines, membership rules and
//! the gossip protocol, without the machinery that runs them.
//!
//! This crate has no clock, randomness, I/O or async code. Time, ids and seeds are parameters, and
//! every collection is ordered. Five invariants hold for all of Holdfast, and this crate upholds
//! the first two:
//!
//! 1. `core` is deterministic: two replicas that apply the same entries are identical byte for
//!    byte.
//! 2. Only `apply` changes replicated state. It cannot fail or await; a rejection is an outcome. A
//!    restore only creates the initial state of a cluster.
//! 3. A client gets a response only after its entry is durable on a quorum and applied.
//! 4. A fencing token is the revision of one grant. Tokens strictly increase and are never shared.
//! 5. The operator decides only from what it observed: `plan` is a pure function, and executing a
//!    stale plan is harmless.

pub mod access;
pub mod agreement;
pub mod deadlines;
pub mod domain;
pub mod membership;
#[cfg(feature = "testing")]
pub mod testing;

pub use holdfast_gossip as gossip;
pub use holdfast_types::{
    ClaimId, ConfigKey, FencingToken, InvalidName, InvalidNodeId, LeaderId, LockName, LogTime, Member,
    NamespaceName, NodeId, RESERVED_ID_PREFIX, Random, Revision, SessionId, Suffrage, Term, VotingRole,
    limits, znode,
};
