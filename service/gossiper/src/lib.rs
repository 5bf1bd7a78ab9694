//! Runs the gossip protocol (`holdfast_core::gossip`), which does no I/O itself. This crate adds
//! sockets, encryption, DNS and a clock.
//!
//! ```text
//!                          ┌──────────┐
//!   own record ──publish──►│          ├─► transport ──────► UDP datagrams, TCP streams
//!   membership ───seeds───►│ Gossiper ├─► GossipSnapshot ─► GET /v1/cluster/gossip, metrics, leader hint
//!   every 200 ms ──tick───►│          ├─► AddressBook ────► connections to other nodes
//!   transport ───handle───►│          │
//!                          └──────────┘
//! ```
//!
//! The gossip view is shown to administrators and to the operator. It also gives a leader hint to a
//! node that has no contact with the leader, and the address of a node whose DNS record is stale.
//! It never ends a session, releases a lock or changes the membership.

mod counters;
mod dns_cache;
mod drop_reason;
mod fsync_latency;
mod gossip_snapshot;
mod gossiper;
mod own_record;
mod replay_filter;
mod seal;
mod sockets;
mod transport;
#[cfg(test)]
mod transport_test;

pub use counters::GossipCounters;
pub use drop_reason::DropReason;
pub use gossip_snapshot::GossipSnapshot;
pub use gossiper::{Gossiper, GossiperParts};
pub use sockets::{Sockets, listen_address};
