//! The errors of a restore, whatever its source.

use std::io;

use holdfast_core::Revision;
use holdfast_storage::data_dir::{Occupant, OpenError};
use holdfast_storage::sticky_error::StorageError;

use crate::Objection;
use crate::new_cluster::FIRST_REVISION_MAX;
use crate::unpack::BackupError;

/// Why a backup was not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup cannot be read.
    #[error("{0}")]
    Read(#[from] io::Error),
    /// The backup is damaged, or this build cannot restore it.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The request does not say whether to encrypt the data of a cluster that did.
    #[error(
        "its cluster, or the directory that it replaces, has encrypted data; give --encryption-key-file, \
         or --plaintext to store the data unencrypted; in both cases, give the key file of a replaced directory if you have it"
    )]
    EncryptionUnspecified,
    /// The old cluster, or a successor, may still run.
    #[error(transparent)]
    Objection(#[from] Objection),
    /// Only the user knows whether the clients of an etcd have stopped.
    #[error(
        "an etcd snapshot needs a choice: --quiet-period 0s or --move keeps its leases, for a migration whose clients stopped \
         before the snapshot; --quiet-period auto ends them, and waits until their holders have noticed"
    )]
    QuietUnspecified,
    /// A move has no quiet period, but the replaced cluster may have granted locks since the file was made.
    #[error(
        "--move grants locks at once, but the directory has a cluster whose locks may still be held; use an empty directory, \
         add --quiet-period 0s if it has no clients, or drop --move"
    )]
    MoveOverCluster,
    /// The leases of the replaced data cannot be read.
    #[error(
        "the data that it replaces needs another key, so its leases are unknown; add that key to --encryption-key-file, \
         or if it is lost, give --quiet-period a time that outlasts them"
    )]
    OldKeyMissing,
    /// The file changed between the two reads.
    #[error("the backup file changed while it was being read")]
    Changed,
    /// Too few revisions are left above this one.
    #[error(
        "revision space exhausted: the new cluster would start at revision {0}, and the limit is \
         {FIRST_REVISION_MAX}; check the clock of this host"
    )]
    Exhausted(Revision),
    /// There is data in the directory.
    #[error("the data directory already contains data")]
    Taken(Occupant),
    /// The directory cannot be made.
    #[error(transparent)]
    Directory(#[from] OpenError),
    /// Its state cannot be written.
    #[error(transparent)]
    State(#[from] StorageError),
    /// The rows are not a valid state.
    #[error("cannot load the copied rows: {0}")]
    Rows(io::Error),
}

impl RestoreError {
    /// Whether the backup needs a newer build.
    pub const fn is_newer(&self) -> bool {
        matches!(self, Self::Backup(BackupError::Newer { .. } | BackupError::Level { .. }))
    }
}
