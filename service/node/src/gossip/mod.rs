//! Gossip between nodes: sockets, keys, names and a clock around the protocol, which has none of them
//! (`holdfast_core::gossip`).
//!
//! ```text
//!   own_record ─publish─►┐                ┌─► line: seals, sends ──► datagrams, streams
//!   membership ──seeds──►│    Gossiper    │     ▲ names
//!   each 200 ms ──tick──►├─ owns Gossip ──┤
//!   line: opens ─handle─►│                ├─► Hearsay ──► GET /v1/cluster/gossip, metrics, who leads
//!                        │                └─► Whereabouts ──► whoever wants to reach another node
//! ```
//!
//! What is known here is shown to people and to the operator, names the leader to a node that hears none, and says where a node
//! is whose name leads elsewhere. It never ends a session, frees a lock or changes the membership.

mod gossip_snapshot;
mod gossiper;

mod fsync_latency;
mod own_record;

mod dns_cache;
mod drop_reason;
mod replay_filter;
mod seal;
mod sockets;
mod transport;
#[cfg(test)]
mod transport_test;

pub use drop_reason::DropReason;
pub use gossip_snapshot::GossipSnapshot;
pub use gossiper::{Gossiper, Parts};
pub use sockets::{Sockets, listens_at};
