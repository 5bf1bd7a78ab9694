//! The controller for `HoldfastCluster`.

pub mod build;
mod conditions;
pub mod desired;
pub mod evidence;
pub mod observed;
pub mod plan;
mod stalls;
mod status;
pub mod validate;

pub(crate) mod children;
pub(crate) mod context;
pub(crate) mod controller;
pub(crate) mod events;
mod execute;
mod invalid;
pub(crate) mod last_valid;
pub mod observe;
mod reconcile;
