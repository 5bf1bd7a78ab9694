//! Every request of the REST API, with valid and invalid input.
//!
//! Tests that run at the same time share one cluster of three nodes. Each uses its own names, and sends its requests
//! through a follower and through the leader. Tests that prove that nothing changes run alone.

mod bad_bodies;
mod bad_requests;
mod claims;
mod clients;
mod compaction;
mod config;
mod elections;
mod ephemeral;
mod equivalence;
mod erasing;
pub(crate) mod fixture;
mod forced;
mod fuzz;
mod headers;
mod history;
mod holds;
mod lists;
mod locks;
mod media_types;
mod modes;
mod namespaces;
mod prefixes;
mod reads;
mod releases;
mod replays;
mod schemas;
mod sessions;
mod shared_session;
pub(crate) mod sockets;
mod txn;
pub(crate) mod wire;
