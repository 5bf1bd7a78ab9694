//! Holdfast: a distributed lock and config service. This crate is the IO shell around `holdfast-core` and the one binary.
//!
//! Reading order, from the disk to the client:
//!
//! ```text
//!   storage   what is on the disk: the only module that names RocksDB
//!   keys      secrets in files, exchanged while a node runs
//!   whereabouts  where other nodes are, whatever their names say
//!   peer      frames between nodes
//!   raft      the consensus: the only module that names openraft
//!   leases    the leader's deadlines in real time      waits   who waits for a claim here
//!   compaction  what the leader drops of the past, and when
//!   disk      how a node lives with a full, slow or failing disk
//!   backup    all that a cluster keeps in one file, and a new cluster made of that
//!   gossip    how the other nodes do, by hearsay
//!   http      the REST API and the ops port            auth    who may do what
//!   node      the composition root: starts and stops one node
//!   cli       the commands
//! ```
//!
//! `docs/architecture.md` lists the invariants. This crate owns the third: a client gets a response only after the entry
//! that produced it is durable on a quorum and applied. `raft` never imports `http`; the root connects them by channels.

mod storage;

mod keys;
mod peer;
mod socket;
mod whereabouts;

mod raft;

mod audit;
mod backup;
mod compaction;
mod disk;
mod gossip;
mod leases;
mod waits;
mod watch;

mod auth;
mod http;
mod metrics;
mod ready;

mod config;
mod drain;
mod exit;
mod node;
mod seeded_bugs;
mod telemetry;

pub mod cli;

#[doc(hidden)]
pub use seeded_bugs::choose_seeded_bug;
