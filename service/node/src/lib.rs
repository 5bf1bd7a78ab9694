//! One Holdfast node, independent of the protocol that its clients use.
//!
//! [`Node`] starts and stops it. Front ends call its [`Service`](service::Service), and reach the crates below this one
//! only through it.

mod access_mode;
mod applied;
pub mod front_end;
mod leases;
pub mod metrics;
mod node;
mod ports;
mod ready;
mod revoking;
mod scrape;
pub mod service;
mod tasks;
mod waits;

pub use holdfast_auth as auth;
pub use holdfast_config as config;
pub use holdfast_schema::run_schema_worker;
pub use holdfast_watch as watch;

pub use node::{Node, NodeEnd};
pub use ports::{ListenError, MemberListeners, listen};
