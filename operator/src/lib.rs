//! The operator: one `HoldfastCluster` becomes a healthy cluster, and stays one.
//!
//! ```text
//!              observe (IO)  ──►  evidence ──►  plan  ──►  status  ──►  act (IO)
//!   desired ───────────────────────────────────►┘            │           └─ after a second look, by the invariants, and by uid
//!                                                            └─ has the intent of the step before the step is taken
//!
//!   desired     what is wanted, by validate            observed    everything a decision may rest on, as data
//!   evidence    how each member does                   plan        exactly one of: a step, a hold with reasons, done
//!   invariants  what no step may break                 conditions  what is told, in status
//!   build       the objects, as pure functions         amount      quantities, compared
//!   stalls      causes of no progress in Kubernetes
//!   ──────────────────────────────────────────────────────────────────────────────────────────────────────────────
//!   controller  watches, and asks for looks            reconcile   one look at one cluster, and at most one step
//!   observe     asks the API server and the members    act         carries one step out
//!   children    Services, keys, marks on pods          events      what happened
//!   last_valid  the spec in effect while an edit is invalid
//!   entries     config: HoldfastConfig · backup: HoldfastBackup
//!   plugin      `kubectl holdfast`
//!   run         the process: leadership, ops (probes and metrics), the first cluster of the chart
//! ```
//!
//! All above the line is pure: no clock, no randomness, no input or output. Decisions rest on quorum reads, never on a
//! cache of a watch: a watch only says when to look.

pub mod backup;
mod cluster;
pub mod config;
pub mod plugin;

pub mod args;
mod exit;
mod metrics;
pub mod run;
mod telemetry;

pub mod amount;
mod condition;
mod controller;
pub mod kubernetes;
pub mod members;

#[cfg(test)]
mod fixtures;

pub use cluster::plan::invariants;
pub use cluster::{build, desired, evidence, observe, observed, plan, validate};

/// The argument of [`config::run`] and [`backup::run`].
pub mod entries {
    pub use crate::controller::ControllerContext as EntriesContext;
}
