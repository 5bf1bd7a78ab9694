//! Backups: the whole state of a cluster at one revision, in one file that every later version reads.
//!
//! ```text
//!   GET /v1/cluster/snapshot ── Packer ──▶ bytes ──▶ Unpacker ── holdfast backup, holdfast backup verify
//!                                                       └─────── restore ──▶ the data directory of a new cluster
//! ```
//!
//! A backup holds the state's rows, not its database files, so it does not depend on the storage engine. Taking a
//! backup verifies every byte, and a restore does so before it changes anything.
//!
//! A restore or a recovery replaces a cluster that has not handed over. So it refuses while that runs (`old_cluster`), and the new
//! cluster grants no lock until the old leases have run out (`quiet_period`).

mod compression;
mod error;
pub mod etcd;
mod format;
#[cfg(test)]
mod format_test;
mod new_cluster;
mod old_cluster;
mod pack;
mod quiet_period;
mod recover;
mod replaced;
mod restore;
#[cfg(test)]
mod restore_test;
mod unpack;
mod verify;

pub use error::RestoreError;
pub use etcd::EtcdSummary;
pub use format::{FORMAT, Manifest, NodeAddresses, StandbyOrigin, successor_view};
pub use new_cluster::{
    Restoration, RestoreEncryption, RestoreRequest, first_revision_now, new_cluster_id, new_history_id,
};
use old_cluster::OldCluster;
pub use old_cluster::{Check, Objection, OldClusters, ProbedNode, probe, url_like};
pub use pack::Packer;
pub use quiet_period::{Quiet, QuietPeriod, RECORDED_MS_MIN};
pub use recover::{Survivor, earlier_rebuild};
pub use restore::{RestoreStage, restore};
pub use unpack::{BackupError, BackupItem, BackupSummary, Unpacker, read};
pub use verify::{Verified, verify};
