//! The custom resources of Holdfast, group `holdfast.dev`, version `v1alpha1`.
//!
//! ```text
//!   cluster   HoldfastCluster: the desired and observed state of one cluster
//!   config    HoldfastConfig: a configuration key that the operator keeps in sync
//!   backup    HoldfastBackup: a verified backup in a PVC or a bucket
//!   backup_schedule   HoldfastBackupSchedule: recurring backups to a bucket
//!   access    HoldfastAccess: a grant of rights in a secured cluster
//!   names     labels, annotations and object names shared by the operator, the chart and the tests
//!   yaml      the CRDs as YAML, printed by `crdgen` and checked in under `crds/yaml`
//! ```
//!
//! This crate contains only types. Validation rules are CEL expressions in the CRDs. For API servers without
//! CEL support, the operator evaluates the `HoldfastCluster` rules itself, except for transition rules, which
//! need the previous object. A `HoldfastConfig` records in its status where its value was written, and the
//! operator rejects a spec that points elsewhere.
//!
//! Doc comments on fields become the descriptions that `kubectl explain` prints. Those of enum variants do
//! not, so a field's comment explains its values.

#![expect(clippy::duplicated_attributes, reason = "each column that is printed has a type of its own")]

pub mod cluster;

pub mod access;
pub mod backup;
pub mod backup_schedule;
mod backup_store;
pub mod config;

pub mod names;
pub mod yaml;

pub use access::{HoldfastAccess, HoldfastAccessSpec, HoldfastAccessStatus};
pub use backup::{HoldfastBackup, HoldfastBackupSpec, HoldfastBackupStatus};
pub use backup_schedule::{HoldfastBackupSchedule, HoldfastBackupScheduleSpec, HoldfastBackupScheduleStatus};
pub use cluster::{HoldfastCluster, HoldfastClusterSpec, HoldfastClusterStatus};
pub use config::{HoldfastConfig, HoldfastConfigSpec, HoldfastConfigStatus};
