//! Locks, elections and lock sets, and their claims.

pub(super) mod claim;
pub(super) mod command;
pub(super) mod deadlock;
mod downgrade;
pub(super) mod election;
pub(super) mod hold;
pub(super) mod holders;
pub(super) mod lock;
pub(super) mod lock_set;
mod provisional;
mod queue;
mod repeat;
pub(super) mod revocation;
mod suspension;
mod wait_graph;
