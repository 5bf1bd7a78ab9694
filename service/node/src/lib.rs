//! One Holdfast node, independent of the protocol that its clients use.
//!
//! [`Node`] starts and stops it. Front ends call its [`Service`](service::Service), and depend on no crate below this one.

mod admission;
pub mod audit;
pub mod auth;
pub mod backup;
pub mod config;
mod error;
pub mod front_end;
mod gossip;
mod leases;
mod meter;
pub mod metrics;
mod node;
mod pacing;
mod ready;
pub mod service;
mod standby;
mod waits;
mod warnings;
pub mod watch;

pub use node::{ListenError, Node, PeerListeners, damage_advice, data_refused, listen, open_failed};
