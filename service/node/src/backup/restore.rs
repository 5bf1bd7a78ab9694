//! Makes the data directory of a new cluster from a backup, or from an etcd snapshot.
//!
//! The whole backup is verified before anything changes, and then read again to be copied. The new directory is
//! installed only when it is complete and durable. Until then the target is empty or has its previous data.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_core::NamespaceName;
use holdfast_core::access::Policy;
use holdfast_core::domain::{KeyFingerprint, Lineage};
use holdfast_core::{NodeId, Revision};
use holdfast_etcd_wire::snapshot::{self, Snapshot};
use holdfast_raft as raft;
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_storage::data_dir::{NewDirectory, NodeIdentity, Occupant, OpenError, RestoreTarget, Restored};
use holdfast_storage::encryption::Keys;
use holdfast_storage::state_db::StateDb;
use holdfast_storage::sticky_error::StorageError;
use jiff::Timestamp;
use sha2::{Digest, Sha256};

use crate::backup::compression::decompress;
use crate::backup::etcd::{self, EtcdSummary};
use crate::backup::unpack::{BackupError, BackupItem, BackupSummary, read};

/// The start of 2025, in Unix milliseconds.
const YEAR_2025_MS: i64 = 1_735_689_600_000;

/// The highest revision at which a restored cluster starts. The 2^48 that remain last nine years at a million a second.
const FIRST_REVISION_MAX: u64 = (1 << 53) - (1 << 48);

/// The revisions that a move skips. After its clients have stopped, the source still takes some as their leases expire.
const REVISIONS_OF_MOVE: u64 = 1_000_000;

/// The parameters of a restore.
pub struct RestoreRequest<'a> {
    /// Returns a reader at the start of the backup. It is called twice.
    pub open: &'a dyn Fn() -> io::Result<Box<dyn Read>>,
    /// The data directory to create.
    pub data_dir: &'a Path,
    /// Whether to replace existing data.
    pub replace: bool,
    /// The lower bound of the first revision.
    pub revision_min: Revision,
    /// Whether the source has stopped for good at the revision of the backup, so that the new cluster can continue from there.
    pub is_move: bool,
    /// The name of its node; without one, that of its first start.
    pub name: Option<String>,
    /// The namespace for the keys of an etcd snapshot.
    pub etcd_namespace: NamespaceName,
    pub encryption: RestoreEncryption,
}

/// Whether a restore encrypts the data directory.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum RestoreEncryption {
    /// It does not, and neither restores the backup of an encrypted cluster nor replaces an encrypted directory.
    Unspecified,
    Plaintext,
    /// It encrypts all rows with the first of these keys.
    With(Keys),
}

impl RestoreEncryption {
    fn key(&self) -> Option<KeyFingerprint> {
        match self {
            Self::With(keys) => keys.first(),
            Self::Unspecified | Self::Plaintext => None,
        }
    }

    /// Opens the empty state of a new directory.
    fn open_state(&self, path: &Path) -> Result<StateDb, StorageError> {
        let state = StateDb::open(path)?;
        let (Self::With(keys), Some(key)) = (self, self.key()) else {
            // Without a key, the rows stay plain.
            return Ok(state);
        };
        let state = state.unlock(keys)?;
        state.begin_encrypted(key)?;
        Ok(state)
    }
}

/// The current stage of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreStage {
    /// Verifying the backup.
    Checking,
    /// Reading it again and writing its rows.
    Copying,
}

/// The result of a restore.
#[derive(Debug)]
pub struct Restoration {
    /// `None` for an etcd snapshot.
    pub backup: Option<BackupSummary>,
    /// The summary of an imported etcd snapshot.
    pub etcd: Option<EtcdSummary>,
    /// The node of the directory.
    pub node_id: NodeId,
    pub cluster_id: String,
    /// The cluster's first revision.
    pub revision: u64,
    /// The new path of the replaced data.
    pub kept: Option<PathBuf>,
    /// Whether an earlier restore of the same backup made it, and this one changed nothing.
    pub earlier: bool,
    /// The restored access policy. `None` if the backup has none, or the restore is an earlier one.
    pub policy: Option<Arc<Policy>>,
}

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
        "its cluster, or the directory that it replaces, has encrypted data; give --encryption-key-file, with any key, \
         or --plaintext to store the data unencrypted"
    )]
    EncryptionUnspecified,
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
    #[error("cannot load the rows of the backup: {0}")]
    Rows(io::Error),
}

impl RestoreError {
    /// Whether the backup needs a newer build.
    pub const fn is_newer(&self) -> bool {
        matches!(self, Self::Backup(BackupError::Newer { .. } | BackupError::Level { .. }))
    }
}

/// Restores a backup. `progress` receives the stage and the number of bytes read in it. Blocks.
///
/// # Errors
/// [`RestoreError`]; then the directory is as it was.
pub fn restore(
    request: &RestoreRequest<'_>,
    mut progress: impl FnMut(RestoreStage, u64),
) -> Result<Restoration, RestoreError> {
    let checking = |bytes| progress(RestoreStage::Checking, bytes);
    let (checksum, backup) = match etcd::detect(decompress((request.open)()?)?)? {
        (true, file) => (request.identify(snapshot::copy_verified(file, io::sink(), checking)?), None),
        (false, file) => {
            let backup = read::<RestoreError>(file, checking, |_| Ok(()))?;
            backup.manifest.check_readable()?;
            (request.with_kind(backup.sha256), Some(backup))
        }
    };
    let was_encrypted = backup.as_ref().is_some_and(|backup| backup.manifest.encrypted_at_rest)
        || request.replaced_states().any(|state| state.key_list().current().is_some());
    if was_encrypted && matches!(request.encryption, RestoreEncryption::Unspecified) {
        return Err(RestoreError::EncryptionUnspecified);
    }
    let key = request.encryption.key();
    let new = match NewDirectory::begin(request.data_dir, request.replace)? {
        RestoreTarget::Free(new) => new,
        RestoreTarget::Taken(Occupant::Restored(node, restored))
            if request.is_met_by(checksum, &node, &restored) =>
        {
            return Ok(Restoration {
                backup,
                etcd: None,
                node_id: node.node_id,
                cluster_id: node.cluster_id.unwrap_or_default(),
                revision: restored.revision,
                kept: None,
                earlier: true,
                policy: None,
            });
        }
        RestoreTarget::Taken(occupant) => return Err(RestoreError::Taken(occupant)),
    };
    let state = request.encryption.open_state(&new.state_dir())?;
    let cluster_id = format!("{:032x}", rand::random::<u128>());
    let identity = NodeIdentity::new_bootstrap_node(request.name.clone(), &cluster_id);
    let taken = backup.as_ref().and_then(|backup| backup.manifest.made_at.parse().ok());
    let lineage = |last| {
        Ok::<_, RestoreError>(Lineage {
            cluster_id: cluster_id.clone(),
            // 53 bits, so that a client that reads it as a number reads it exactly.
            history_id: rand::random::<u64>() >> 11,
            revision: request.first_revision(last, taken)?,
            member: identity.node_id,
        })
    };
    let file = decompress((request.open)()?)?;
    let copying = |bytes| progress(RestoreStage::Copying, bytes);
    let (revision, etcd) = if let Some(backup) = &backup {
        let copied = read::<RestoreError>(file, copying, |piece| match piece {
            BackupItem::Manifest(_) => Ok(()),
            BackupItem::Rows(rows) => Ok(state.write(rows.iter().map(|(key, value)| (key, Some(value))))?),
        })?;
        if copied != *backup {
            return Err(RestoreError::Changed);
        }
        let lineage = lineage(raft::revision_of(&state).map_err(RestoreError::Rows)?)?;
        raft::begin_lineage(&state, &lineage).map_err(RestoreError::Rows)?;
        (lineage.revision, None)
    } else {
        // Its pages are read out of order, which a download or a decryption does not allow.
        // The copy is plaintext, so it must stay off a volume that is to have none.
        let copy =
            if key.is_some() { tempfile::tempfile()? } else { tempfile::tempfile_in(new.state_dir())? };
        if request.identify(snapshot::copy_verified(file, &copy, copying)?) != checksum {
            return Err(RestoreError::Changed);
        }
        let snapshot = Snapshot::open(copy)?;
        let lineage = lineage(Revision::new(snapshot.revision()?.unsigned_abs()))?;
        let summary = etcd::import(snapshot, |leases| {
            raft::EtcdImport::begin(&state, &lineage, &request.etcd_namespace, leases)
        })?;
        (lineage.revision, Some(summary))
    };
    if let Some(key) = key {
        raft::set_encryption_key(&state, identity.node_id, key).map_err(RestoreError::Rows)?;
    }
    let policy = raft::stored_policy(&state).map_err(RestoreError::Rows)?;
    let policy = (policy.revision() != Revision::ZERO).then_some(policy);
    state.flush()?;
    drop(state);
    let revision = revision.as_u64();
    let kept = new.complete(&identity, &Restored { backup: checksum, revision })?;
    Ok(Restoration {
        backup,
        etcd,
        node_id: identity.node_id,
        cluster_id,
        revision,
        kept,
        earlier: false,
        policy,
    })
}

impl RestoreRequest<'_> {
    /// Returns the checksum of an etcd snapshot together with its namespace.
    fn identify(&self, snapshot: [u8; 32]) -> [u8; 32] {
        self.with_kind(
            Sha256::new_with_prefix(snapshot).chain_update(self.etcd_namespace.as_str()).finalize().into(),
        )
    }

    /// Gives a move, and a restore with each key, another checksum than a plain restore of the same file, so that none counts as a
    /// retry of another.
    fn with_kind(&self, checksum: [u8; 32]) -> [u8; 32] {
        let checksum = if self.is_move { Sha256::digest(checksum).into() } else { checksum };
        let with_key =
            |key: KeyFingerprint| Sha256::new_with_prefix(checksum).chain_update(key.0).finalize().into();
        self.encryption.key().map_or(checksum, with_key)
    }

    /// Whether a directory already holds the result of this request, which may be a retry.
    fn is_met_by(&self, checksum: [u8; 32], node: &NodeIdentity, restored: &Restored) -> bool {
        restored.backup == checksum
            && self.revision_min.as_u64() <= restored.revision
            && self.name.as_ref().is_none_or(|name| *name == node.name)
    }

    /// Opens the readable states of the data that is being replaced.
    fn replaced_states(&self) -> impl Iterator<Item = StateDb> + use<> {
        let states = std::fs::read_dir(self.data_dir.join("state")).ok().filter(|_| self.replace);
        states
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| StateDb::open_checkpoint(&entry.path()).ok())
    }

    /// Returns a revision above those of the data that is being replaced, if that is readable. Its state may lag behind its log.
    fn above_replaced(&self) -> Option<Revision> {
        let revision = self.replaced_states().filter_map(|state| raft::revision_of(&state).ok()).max()?;
        Some(Revision::new(revision.as_u64() + REVISIONS_OF_MOVE))
    }

    /// Returns the first revision of a cluster restored from a backup at revision `backup`.
    fn first_revision(&self, backup: Revision, taken: Option<Timestamp>) -> Result<Revision, RestoreError> {
        if seeded_bugs::active(SeededBug::RestoreKeepsRevision) {
            return Ok(backup);
        }
        // A clock before 2025 has no effect.
        let since_2025_ms =
            |time: Timestamp| u64::try_from(time.as_millisecond() - YEAR_2025_MS).unwrap_or(0);
        let now_ms = since_2025_ms(Timestamp::now());
        let first = if self.is_move {
            Revision::new(backup.as_u64() + REVISIONS_OF_MOVE).max(self.revision_min)
        } else {
            let ahead = Revision::of_restore_ahead(backup, taken.map_or(now_ms, since_2025_ms), now_ms);
            let at_least = ahead.unwrap_or_default().max(self.revision_min);
            Revision::of_restore(backup, now_ms, at_least).unwrap_or(Revision::MAX)
        };
        let first = first.max(self.above_replaced().unwrap_or_default());
        if first.as_u64() > FIRST_REVISION_MAX { Err(RestoreError::Exhausted(first)) } else { Ok(first) }
    }
}
