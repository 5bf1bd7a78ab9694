//! Locks, elections and lock sets, and their claims.

pub(super) mod claim;
pub(super) mod deadlock;
pub(super) mod election;
pub(super) mod holders;
pub(super) mod lock;
pub(super) mod lock_set;
mod min_hold;
