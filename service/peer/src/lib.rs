//! The transport between Holdfast nodes: framed RPC and file transfer over TCP on the peer port.
//!
//! This crate moves opaque bytes between two nodes that have verified each other's identity. Its
//! users, such as `holdfast-raft`, encode the messages; it depends on neither Raft, storage nor
//! HTTP.
//!
//! ```text
//!   PeerPool ── Peer ──┬── Append connection ──────────►┐
//!                      ├── Control connection ─────────►├── serve() ── PeerService
//!                      └── Snapshot, one per transfer ─►┘
//! ```
//!
//! Each channel has its own TCP connection, so a slow one never delays another: a heartbeat does
//! not queue behind a megabyte of entries. Every connection starts with a handshake that names both
//! nodes and the cluster, and authenticates the nodes if they have a peer key. In the secure modes all
//! of this runs inside mutual TLS. Without TLS, later frames are neither encrypted nor authenticated.
//!
//! The wire format is big-endian, encoded explicitly (`frame`, `handshake`, `transfer`) and pinned
//! by golden tests. Only the handshake has optional fields. Any other change needs a new protocol
//! version, which the handshake negotiates.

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
mod version;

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
mod tls_test;
#[cfg(test)]
mod transfer_test;
#[cfg(test)]
mod wire_test;

#[cfg(test)]
pub(crate) use frame::FrameError;
pub use frame::PROTOCOL_VERSION;
pub use handshake::{CallChannel, Channel, HandshakeRejection, Hello, RejectionReason};
pub use limits::arrival_time;
#[cfg(test)]
pub(crate) use limits::{CALL_BYTES_MAX, CALLS_IN_FLIGHT_MAX};
#[cfg(test)]
pub(crate) use metrics::ChannelMetrics;
pub use metrics::PeerMetrics;
pub use pool::{DialError, Peer, PeerIdentity, PeerPool};
pub use proof::PeerKeys;
#[cfg(test)]
pub(crate) use rpc_channel::PendingCall;
pub use rpc_channel::{CallError, NoResponse, NotSent};
pub use server::serve;
pub use service::PeerService;
pub use transfer::{FileSpec, SourceFile, TransferError};
pub use version::{PeerTooOld, SOFTWARE};
