//! The connection limit and connection setup, shared by all client ports.

mod activity;
mod client;
mod incoming;
mod limit;

pub use crate::pacing::paced;
pub use activity::{Activity, Exchange};
pub use client::{Acceptor, ClientConnection, PendingConnection};
pub use incoming::Accepted;
pub use limit::{ConnectionLimit, ConnectionSlot, OverflowConnection, raise_open_files};
