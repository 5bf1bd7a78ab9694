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

mod addresses;
mod applied;
mod catch_up_tracker;
mod check_quorum;
mod codec;
mod commit_notice;
mod config;
mod connectivity;
mod consistency;
mod counters;
mod disk;
mod export;
mod fast_failover;
mod forward;
mod handle;
mod hash_tracker;
mod health;
mod integrity_scan;
mod leader_contact;
mod leader_regression;
mod level;
mod locations;
mod log_clock;
mod log_regression;
mod log_store;
mod membership;
#[cfg(test)]
mod membership_test;
mod network;
mod pacing;
mod peers;
#[cfg(test)]
mod peers_test;
#[doc(hidden)]
pub mod probe;
mod proposer;
mod quorum;
mod read_index;
mod rebuild;
mod removal;
mod restore;
mod retention;
mod scrub;
mod snapshot;
mod snapshot_receiver;
mod start;
mod state_machine;
mod status;
mod tables;
#[cfg(test)]
mod tables_test;
mod transfer;
mod types;

pub use applied::{AppliedEntry, Notice};
pub use config::RaftConfig;
pub use counters::RaftCounters;
pub use disk::DiskReport;
pub use export::Export;
pub use forward::{ForwardError, ForwardHandler};
pub use handle::{Handle, ProposeError, ReadError};
pub use health::HealthProblem;
pub use level::{LevelReport, LevelUnsupported, supported_level};
pub use membership::MembershipError;
pub use pacing::Pacer;
pub use peers::RaftPeers;
pub use rebuild::RebuildError;
pub use restore::{EtcdImport, begin_lineage, bootstrap_restored, revision_of, stored_policy};
pub use start::{StartError, StartedRaft, start};
pub use state_machine::untrimmed::UntrimmedState;
pub use status::{Membership, Role, Status};
pub use tables::StateReader;

/// The openraft instance.
type HoldfastRaft = openraft::Raft<types::TypeConfig, state_machine::StateMachine>;
