//! The steps with which a cluster replaces another that has not handed over: after a restore, a recovery or a forced switch.
//!
//! | Step | Purpose |
//! |---|---|
//! | `ask` | Refuses while the old cluster or a successor runs. A standby has a token, and asks in its own checks. |
//! | `wait` | Grants no lock until the old leases have run out. |
//! | `tell` | Retires the old cluster and lesser rivals, whenever they return. |
//!
//! `lease_record` is the old cluster's part: it records how long a successor must wait. `rivals` decides between two successors.

mod ask;
mod lease_record;
mod rivals;
mod tell;
mod wait;

pub use ask::{Check, Objection};
pub(crate) use ask::{OldCluster, OldClusters, probe};
pub(crate) use lease_record::{NewLease, forget_old_leases};
pub(crate) use tell::{Findings, retire_predecessors};
pub(crate) use wait::Downtime;
pub use wait::{Quiet, QuietPeriod};
