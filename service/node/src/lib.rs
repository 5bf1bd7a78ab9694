//! One Holdfast node, independent of the protocol that clients use.

pub mod audit;
pub mod auth;
pub mod backup;
pub mod compaction;
pub mod config;
pub mod disk;
pub mod gossip;
pub mod leases;
pub mod metrics;
pub mod ready;
pub mod service;
pub mod waits;
pub mod watch;
