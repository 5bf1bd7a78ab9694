//! The connection limit and connection setup, shared by all client ports.

mod client;
mod limit;

pub use client::{Acceptor, ClientConnection, PendingConnection};
pub use limit::{ConnectionLimit, ConnectionSlot, OverflowConnection, raise_open_files};
