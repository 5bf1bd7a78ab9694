//! The Kubernetes operator and the kubectl plugin of Holdfast.
//!
//! | Module | Job |
//! |---|---|
//! | `cluster` | The `HoldfastCluster` controller. Its public modules are exported from the crate root. |
//! | [`config`] | The `HoldfastConfig` controller. |
//! | `access` | The controller of a secured cluster's policy, `HoldfastAccess` and trust ConfigMaps. |
//! | [`backup`] | The controllers of backups and their schedules, and the command of their Jobs. |
//! | [`plugin`] | `kubectl holdfast`. |
//! | [`args`], [`run`], `exit`, `metrics`, `telemetry` | The process: flags, leader election, probes, logs. |
//! | `controller`, `condition`, [`amount`] | Code that the controllers share. |
//! | [`kubernetes`], [`members`] | Clients of the API server and of the members. |
//!
//! Each controller decides with pure functions, from quorum reads. A watch only triggers a reconcile.

mod access;
pub mod backup;
mod cluster;
pub mod config;
mod other_region;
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
pub use controller::ControllerContext;
