//! The controller for `HoldfastCluster`: bootstraps, scales, upgrades and repairs a cluster.
//!
//! ```text
//!   validate ─▶ desired ───────────────┐
//!                                      ├─▶ plan ─▶ status (records the step) ─▶ execute
//!   observe ──▶ observed ─▶ evidence ──┘
//! ```
//!
//! `controller` schedules reconciles, and `reconcile` runs this pipeline once. `children` applies the
//! objects that no plan depends on, `security` keeps the certificates and chooses the access mode, `encryption`
//! follows the encryption keys, and `last_valid` keeps a spec in effect while an edit is invalid.
//!
//! The modules of the first group below are pure: they use no clock, randomness or I/O.

pub mod build;
pub(crate) mod conditions;
pub mod desired;
pub(crate) mod effects;
pub mod evidence;
pub mod observed;
pub mod plan;
mod stalls;
mod standby;
mod status;
pub mod validate;

pub(crate) mod children;
pub(crate) mod context;
pub(crate) mod controller;
mod encryption;
pub(crate) mod events;
mod execute;
mod invalid;
pub(crate) mod last_valid;
mod level;
pub mod observe;
mod reconcile;
mod retention;
pub(crate) mod security;
