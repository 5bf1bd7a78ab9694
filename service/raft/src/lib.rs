//! The Raft layer: openraft with Holdfast's log store, state machine, network and encodings.
//!
//! Only this crate depends on openraft, and it exposes none of its types. Other crates propose, read and observe
//! through [`Handle`]. The crate knows nothing of HTTP, leases or waits: state changes leave it through a channel of
//! [`Notice`]s.
//!
//! ```text
//!   Handle ── propose ──► openraft ──► log_store ──► storage::log_db   (fsync, then acknowledged)
//!                            │  └────► network ────► peer              (followers, the same bytes)
//!                            └───────► state_machine ──► storage::state_db ──► Notice, responses
//! ```

mod applied;
mod codec;
mod config;
mod counters;
mod disk;
mod encryption;
mod entry_id;
pub mod exit;
mod failure;
mod fencing;
mod handle;
mod health;
mod leadership;
mod membership;
mod milestones;
#[doc(hidden)]
pub mod probe;
mod replication;
mod retirement;
mod snapshots;
mod standby;
mod start;
mod state_machine;
mod status;
mod stopped;
mod tables;
#[cfg(test)]
mod tables_test;
mod types;

pub use applied::{AppliedEntry, ClusterLineage, Notice};
pub use config::RaftConfig;
pub use counters::RaftCounters;
pub use disk::{CopiesBlocked, DiskReport};
pub use encryption::{EncryptionStatus, KeyChange, KeyReport, MemberEncryption, MemberKeyState};
pub use entry_id::EntryId;
pub use failure::ClassifiedError;
pub use handle::{Handle, ProposeError, ReadError};
pub use health::HealthProblem;
pub use membership::MembershipError;
pub use membership::level::{LevelReport, LevelUnsupported, supported_level};
pub use milestones::Milestone;
pub use replication::forward::{ForwardError, ForwardHandler};
pub use replication::pacing::Pacer;
pub use replication::peers::RaftPeers;
pub use snapshots::export::Export;
pub use snapshots::rebuild::RebuildError;
pub use snapshots::restore::{
    EtcdImport, OldLeases, apply_to_restored, begin_lineage, bootstrap_restored, old_leases, revision_of,
    stored_policy, stored_succession,
};
pub use standby::{BaseState, Followed, LogBatch, Origin, Position};
pub use start::{StartError, StartedRaft, start};
pub use state_machine::untrimmed::UntrimmedState;
pub use status::{Membership, Role, Status};
pub use stopped::{Legacy, StoppedNode, has_bindings};
pub use tables::StateReader;

/// The openraft instance.
type HoldfastRaft = openraft::Raft<types::TypeConfig, state_machine::StateMachine>;
