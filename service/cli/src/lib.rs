//! The commands of `holdfast` that are clients of a cluster, and the output and error handling that all commands share.

pub mod access;
mod bootstrap;
mod child;
pub mod cluster;
pub mod commands;
pub mod config;
mod confirm;
mod descendants;
pub mod elect;
mod encryption;
pub mod failure;
pub mod gossip_sim;
mod health;
pub mod lock;
mod lock_admin;
pub mod lock_run;
pub mod membership;
mod names;
pub mod namespace;
mod operating;
pub mod output;
mod pages;
pub mod progress;
pub mod run;
pub mod session;
pub mod signal;
pub mod standby;
mod survey;
pub mod switchover;
pub mod target;
mod warnings;
pub mod zookeeper;

pub use names::shell_word;
