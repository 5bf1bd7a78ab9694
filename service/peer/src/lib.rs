//! The peers' transport: frames over TCP on the port that only Holdfast nodes speak to.
//!
//! It moves opaque bytes between two nodes that have checked each other's identity. It does not know what the
//! bytes mean: the consensus module encodes its messages, and nothing here names it, the storage or HTTP.
//!
//! ```text
//!   PeerPool ── Peer ──┬── Append  connection ──►┐
//!                      ├── Control connection ──►├── serve() ── PeerService
//!                      └── Snapshot, one per transfer ►┘
//! ```
//!
//! Each purpose has a TCP connection of its own, so that a peer that reads one slowly never delays another: a
//! heartbeat does not queue behind a megabyte of entries. Every connection starts with a handshake that names
//! both nodes and the cluster, and in which they prove a common key if they have one. What follows is neither
//! encrypted nor authenticated.
//!
//! Bytes on the wire are big endian and written by hand (`frame`, `handshake`, `transfer`), frozen by golden
//! tests. Beyond the handshake there are no optional fields: what changes gets another protocol version, agreed
//! in it.

pub mod address_book;
mod connection;
mod frame;
mod handshake;
mod limits;
mod metrics;
mod pool;
mod proof;
mod rpc_channel;
mod server;
mod service;
mod stream;
mod transfer;

#[cfg(test)]
mod address_book_test;
#[cfg(test)]
mod call_test;
#[cfg(test)]
mod key_test;
#[cfg(test)]
mod server_test;
#[cfg(test)]
mod test_support;
#[cfg(test)]
mod transfer_test;
#[cfg(test)]
mod wire_test;

#[cfg(test)]
pub(crate) use frame::FrameError;
pub use frame::PROTOCOL_VERSION;
pub use handshake::{CallChannel, Channel, Hello, Refusal, RefusalReason, SOFTWARE};
#[cfg(test)]
pub(crate) use limits::{CALL_BYTES_MAX, CALLS_IN_FLIGHT_MAX, IN_FLIGHT_BYTES_MAX};
#[cfg(test)]
pub(crate) use metrics::ChannelMetrics;
pub use metrics::PeerMetrics;
#[cfg(test)]
pub(crate) use pool::DialError;
pub use pool::{Peer, PeerIdentity, PeerPool};
#[cfg(test)]
pub(crate) use rpc_channel::PendingCall;
pub use rpc_channel::{CallError, Lost, NotSent};
pub use server::serve;
pub use service::PeerService;
pub use transfer::{FileSpec, SourceFile, TransferError};
