//! Test support for the state machine, shared with other crates: an independent model and random
//! histories.
//!
//! It is behind the feature `testing`, which no shipped binary enables. [`Model`] is a second,
//! naive state machine written from the rules rather than from the implementation, with plain lists
//! and linear searches. [`history`] generates a reproducible log from a seed, with so few names and
//! such low limits that ids collide, sessions expire and limits are reached constantly.

mod generator;
mod model;

pub use crate::Random;
pub use generator::{
    CLAIMS, COMMAND_KINDS, KEYS, LOCKS, NAMESPACES, Profile, SESSIONS, command_kind, history, history_of,
    history_with_batches, history_with_etcd, history_with_every_command, history_with_tree, members,
};
pub use model::{
    ConfigSnapshot, LockSight, Model, ModelClaim, ModelClaimState, ModelClaimTombstone, ModelItem, ModelLock,
    ModelReplay, ModelSession, ModelSessionTombstone, ModelSet, ModelValue, ModelVersion,
};
