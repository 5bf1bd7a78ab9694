//! The connection limit and connection setup, shared by all client ports.

mod activity;
mod client;
mod incoming;
mod limit;
mod of_cluster;

pub use crate::pacing::paced;
pub use activity::{Activity, Exchange};
pub use client::{Acceptor, ClientConnection, PendingConnection};
pub use incoming::Accepted;
pub use limit::{ConnectionLimit, ConnectionSlot, OverflowConnection, raise_open_files};
pub use of_cluster::OfCluster;
