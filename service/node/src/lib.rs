//! One Holdfast node, independent of the protocol that its clients use.
//!
//! [`Node`] starts and stops it. Front ends call its [`Service`](service::Service), and depend on no crate below this one.

mod access_mode;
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
mod ports;
mod ready;
pub mod replacement;
mod revoking;
pub mod service;
mod serving;
mod standby;
mod waits;
mod warnings;
pub mod watch;

pub use node::{Node, NodeEnd, damage_advice, data_refused, open_failed};
pub use ports::{ListenError, MemberListeners, listen};
