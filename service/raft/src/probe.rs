//! Reports each step of the log and the state machine to the simulation, which checks Raft's invariants across nodes.
//!
//! This is no stable interface. A release build reports nothing.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use holdfast_core::domain::{Applied, Proposal, StateHash};
use holdfast_core::{LeaderId, NodeId};

use crate::state_machine::leader_of;
use crate::types::{Entry, Payload};

/// A log entry without its command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntrySummary {
    pub index: u64,
    pub leader: LeaderId,
    pub bytes: usize,
    /// Empty unless the entry is a membership.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
}

/// One step of the node on whose thread it is reported.
#[derive(Debug)]
#[non_exhaustive]
pub enum RaftStep<'a> {
    /// The node has found this vote on its disk at startup, or has saved it.
    Vote(Option<(u64, NodeId)>),
    /// The entry is written, but not synced.
    Appended(EntrySummary),
    Truncated,
    /// The entry is about to be applied.
    Committed(EntrySummary),
    Applied {
        index: u64,
        proposal: &'a Proposal,
        result: &'a Applied,
    },
    /// The state was written or loaded.
    State {
        index: u64,
        hash: StateHash,
    },
    SnapshotInstalled {
        index: u64,
    },
    /// Something happened to an append while others were in flight.
    InWindow(AppendFault),
}

/// A fault of a pipelined append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AppendFault {
    /// It or its response was lost, or the follower responded with an error.
    Failed,
    /// The follower has stored only a part of it, or nothing.
    Rejected,
    /// It waits at the follower, and the next one has arrived.
    Delayed,
}

static OBSERVER: OnceLock<fn(RaftStep<'_>)> = OnceLock::new();

/// Sets the observer of all nodes in this process, unless there is one.
pub fn observe(observer: fn(RaftStep<'_>)) {
    OBSERVER.get_or_init(|| observer);
}

pub(crate) fn report<'a>(step: impl FnOnce() -> RaftStep<'a>) {
    if cfg!(debug_assertions)
        && let Some(observer) = OBSERVER.get()
    {
        observer(step());
    }
}

pub(crate) fn summary(entry: &Entry) -> EntrySummary {
    let (bytes, voter_sets) = match &entry.payload {
        Payload::Blank => (0, Vec::new()),
        Payload::Normal(proposal) => (proposal.0.len(), Vec::new()),
        Payload::Membership(membership) => (0, membership.get_joint_config().clone()),
    };
    EntrySummary { index: entry.log_id.index, leader: leader_of(&entry.log_id), bytes, voter_sets }
}
