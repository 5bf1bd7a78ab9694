//! Builds the record that this node publishes about itself.

use std::sync::Arc;

use holdfast_config::NodeConfig;
use holdfast_core::Term;
use holdfast_core::gossip::{Record, Role};
use holdfast_raft::{self as raft, Handle};
use holdfast_runtime::drain::Drain;
use holdfast_storage::data_dir::DataDir;

use crate::fsync_latency::FsyncLatency;

/// The sources of this node's record.
pub(crate) struct OwnRecord {
    raft: Handle,
    data: Arc<DataDir>,
    drain: Drain,
    syncs: FsyncLatency,
    name: String,
    api: String,
    peer: String,
    gossip: String,
}

impl OwnRecord {
    /// Takes the name and the advertised addresses from `config`.
    pub(crate) fn new(config: &NodeConfig, raft: Handle, data: Arc<DataDir>, drain: Drain) -> Self {
        Self {
            syncs: FsyncLatency::new(raft.syncs()),
            raft,
            data,
            drain,
            name: config.name.clone(),
            api: config.api_advertised.clone(),
            peer: config.peer_advertised.clone(),
            gossip: config.gossip_advertised.clone(),
        }
    }

    /// Returns the current record.
    pub(crate) fn now(&mut self) -> Record {
        let status = self.raft.status();
        let known_index = status.committed_index.max(status.last_log_index).unwrap_or(0);
        let applied_index = status.applied_index.unwrap_or(0);
        // `u64::MAX` means that the free space has not been measured yet.
        let disk_free_bytes = Some(self.data.space().free_bytes).filter(|bytes| *bytes != u64::MAX);
        Record {
            name: self.name.clone(),
            api: self.api.clone(),
            peer: self.peer.clone(),
            gossip: self.gossip.clone(),
            role: role(status.role),
            term: Term(status.term),
            applied_index,
            lag: known_index.saturating_sub(applied_index),
            fsync_p99_us: self.syncs.p99_us(),
            disk_free_bytes,
            quorum_ack_ms: status.quorum_ack_ms(),
            software: env!("CARGO_PKG_VERSION").to_owned(),
            leaving: self.drain.is_leaving(),
        }
    }
}

const fn role(role: raft::Role) -> Role {
    match role {
        raft::Role::Leader => Role::Leader,
        raft::Role::Follower => Role::Follower,
        raft::Role::Candidate => Role::Candidate,
        raft::Role::Learner => Role::Learner,
        raft::Role::Idle => Role::Idle,
    }
}
