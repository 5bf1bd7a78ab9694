//! What the ports for clients have in common: the limit on connections, and the start of a connection.

mod client;
mod limit;

pub use client::{Acceptor, ClientConnection, PendingConnection};
pub use limit::{ConnectionLimit, ConnectionSlot, OverflowConnection, raise_open_files};
