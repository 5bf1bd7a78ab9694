//! The gossip protocol, by which each node learns the health of all others without a leader.
//!
//! ```text
//!                        ┌─────────────────────── Gossip ───────────────────────┐
//!   publish ────────────▶│ own record ──▶ table ◀──▶ anti-entropy, with one     │
//!   datagram, stream     │                  │        partner a second           │
//!     ──decode──▶ handle │                  ├──────▶ rumors, to `fanout` nodes  │──▶ Output: Datagram, Stream
//!                        │                  ▼        each round                 │
//!   every 200 ms ──▶ tick│ heartbeats ──▶ failure detector ──▶ probes           │──▶ Output: Status
//!                        └──────────────────┬───────────────────────────────────┘
//!                                           ▼
//!                                     view, leader
//! ```
//!
//! Every node publishes a new version of its record once a second, and immediately when its role or
//! term changes. This is its heartbeat. New versions spread as rumors, which reach nearly all nodes
//! within O(log n) rounds, and anti-entropy covers the rest. A node whose versions stop arriving is
//! suspected, probed directly and through others, and then considered dead.
//!
//! The gossip view is only a hint. It is shown to administrators and to the operator, and
//! identifies the leader for a node that has lost contact with it. It never ends a session,
//! releases a lock or changes the membership.
//!
//! # The driver
//!
//! This crate has no clock, socket or source of randomness. The driver that owns a [`Gossip`]
//! must:
//!
//! 1. Create it with a randomly seeded [`Random`](holdfast_types::Random) once its node belongs to a
//!    cluster, and set the [`seeds`](Gossip::set_seeds): the configured ones and the gossip
//!    addresses of the members.
//! 2. Call [`tick`](Gossip::tick) every [`ROUND_MS`], with a monotonic clock in milliseconds. A
//!    late call is harmless: the node attributes a long pause to itself, not to the others.
//! 3. Listen on one port for datagrams and streams, and send datagrams from that port, because
//!    nodes reply to the source address. A stream carries one message and no response.
//! 4. Decrypt received bytes, decode them with [`Message::decode`], and pass the message to
//!    [`handle`](Gossip::handle) or [`handle_stream`](Gossip::handle_stream). Messages must be
//!    authenticated, because the protocol trusts them. Undecodable ones are counted and dropped.
//! 5. Execute each [`Output`]: encode and seal messages, and resolve an [`Address::Name`]. It may
//!    drop a message that it cannot send, because gossip repeats its information. Sealing may add
//!    [`limits::SEAL_BYTES_MAX`] bytes.
//! 6. Call [`publish`](Gossip::publish) with the node's current record, [`remove`](Gossip::remove)
//!    for each id that the cluster removed, and [`leave`](Gossip::leave) when it starts to shut
//!    down, continuing to tick until it exits.
//!
//! [`simulation`] runs and measures whole clusters of these state machines.

pub mod limits;

mod message;
mod record;

mod protocol;

mod anti_entropy;
mod partners;
mod rumor_mongering;

mod failure_detector;
mod health;

mod codec;
mod table;
mod view;

pub mod simulation;

#[cfg(test)]
mod tests;

pub use codec::{ClusterTag, DecodeError, VERSION};
pub use health::Status;
pub use message::{Address, Body, Digest, Kind, Message};
pub use protocol::{Gossip, Output, ROUND_MS, Settings, SyncMode};
pub use record::{Record, Role, Stamp, Statement, leader};
pub use view::NodeHealth;
