//! Makes the data directory of a new cluster from a backup, or from an etcd snapshot.
//!
//! The whole file is verified before anything changes, and then read again to be copied.

use std::io::{self, Read};

use holdfast_core::Revision;
use holdfast_core::domain::{KeyFingerprint, RestoreKind};
use holdfast_etcd_wire::snapshot::{self, Snapshot};
use holdfast_raft as raft;
use holdfast_storage::data_dir::{NodeIdentity, Occupant, Restored};
use holdfast_storage::encryption::PrivateFile;
use sha2::{Digest, Sha256};

use crate::compression::decompress;
use crate::new_cluster::NewCluster;
use crate::replaced::{ReplacedData, has_served};
use crate::unpack::read;
use crate::{Manifest, OldCluster, QuietPeriod, Restoration, RestoreError, RestoreRequest, etcd};

/// The current stage of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreStage {
    /// Verifying the backup.
    Checking,
    /// Reading it again and writing its rows.
    Copying,
}

/// Restores a backup. `open` returns a reader at its start, and is called twice. `progress` receives the stage and the
/// number of bytes read in it. Blocks.
///
/// # Errors
/// [`RestoreError`]; then the directory is as it was.
pub fn restore(
    open: &dyn Fn() -> io::Result<Box<dyn Read>>,
    request: &RestoreRequest<'_>,
    mut progress: impl FnMut(RestoreStage, u64),
) -> Result<Restoration, RestoreError> {
    if request.is_move && request.replace && request.quiet.is_none() && has_served(request.data_dir) {
        return Err(RestoreError::MoveOverCluster);
    }
    let checking = |bytes| progress(RestoreStage::Checking, bytes);
    let (checksum, backup) = match etcd::detect(decompress(open()?)?)? {
        (true, file) => (request.identify(snapshot::copy_verified(file, io::sink(), checking)?), None),
        (false, file) => {
            let backup = read::<RestoreError>(file, checking, |_| Ok(()))?;
            backup.manifest.check_readable()?;
            (request.with_kind(backup.sha256), Some(backup))
        }
    };
    let was_encrypted = backup.as_ref().is_some_and(|backup| backup.manifest.encrypted_at_rest);
    let is_chosen = request.quiet.is_some() || request.is_move || request.kind != RestoreKind::Backup;
    if backup.is_none() && !is_chosen {
        return Err(RestoreError::QuietUnspecified);
    }
    let mut replaced = ReplacedData::of(request);
    if replaced.lacks_key && !matches!(request.quiet, Some(QuietPeriod::For(_))) {
        request.check_encryption(was_encrypted)?;
        return Err(RestoreError::OldKeyMissing);
    }
    let source = backup.as_ref().filter(|_| request.kind != RestoreKind::Copy);
    replaced.clusters.extend(source.map(|backup| cluster_of(&backup.manifest)));
    let new = match NewCluster::begin(request, was_encrypted, replaced) {
        Err(RestoreError::Taken(Occupant::Restored(node, restored)))
            if request.is_met_by(checksum, &node, &restored) =>
        {
            return Ok(Restoration { backup, ..Restoration::earlier(request, node, &restored)? });
        }
        new => new?,
    };

    let file = decompress(open()?)?;
    let copying = |bytes| progress(RestoreStage::Copying, bytes);
    let Some(backup) = backup else { return import_etcd(new, request, file, checksum, copying) };
    if read::<RestoreError>(file, copying, |item| new.write(&item))? != backup {
        return Err(RestoreError::Changed);
    }
    let restoration = new.finish_copy(Some(&backup.manifest), checksum)?;
    Ok(Restoration { backup: Some(backup), ..restoration })
}

fn cluster_of(manifest: &Manifest) -> OldCluster {
    let addresses = manifest.addresses.clone().unwrap_or_default();
    let successor = manifest.successor.as_ref();
    OldCluster {
        id: manifest.cluster_id.clone(),
        voters: addresses.voters,
        peers: addresses.peers,
        others: addresses.standbys.into_iter().chain(successor.and_then(|it| it.api.clone())).collect(),
        successor: OldCluster::evidence(successor.map(|it| it.cluster_id.as_str()), manifest.retired),
        revision: None,
    }
}

fn import_etcd(
    mut new: NewCluster<'_>,
    request: &RestoreRequest<'_>,
    file: impl Read,
    checksum: [u8; 32],
    progress: impl FnMut(u64),
) -> Result<Restoration, RestoreError> {
    // Its pages are read out of order, which a download or a decryption does not allow.
    let mut copy = PrivateFile::new(tempfile::tempfile_in(new.state.path())?);
    if request.identify(snapshot::copy_verified(file, &mut copy, progress)?) != checksum {
        return Err(RestoreError::Changed);
    }
    let snapshot = Snapshot::open(move |bytes, offset| copy.read_exact_at(bytes, offset))?;
    if let Some(manifest) = snapshot.manifest()? {
        let manifest: Manifest = serde_json::from_slice(&manifest).map_err(io::Error::from)?;
        new.inherit(manifest.access_mode().unwrap_or_default());
        // An etcd that was restored from such a snapshot passes the manifest on, and its writes begin two revisions later.
        let is_from_source = snapshot.revision()?.unsigned_abs() <= manifest.revision + 1;
        request.check_encryption(is_from_source && manifest.encrypted_at_rest)?;
        if is_from_source && request.kind != RestoreKind::Copy {
            new.replace(vec![cluster_of(&manifest)])?;
        }
    }
    let lineage = new.lineage(Revision::new(snapshot.revision()?.unsigned_abs()), None, Vec::new())?;
    // The owner of a lease may have taken a lock after the snapshot, and would hold it for as long as it can renew that lease.
    let ends_leases = request.kind == RestoreKind::Recovery || request.quiet_period() != QuietPeriod::NONE;
    let (summary, leases) = etcd::import(snapshot, ends_leases, |leases| {
        raft::EtcdImport::begin(&new.state, &lineage, &request.etcd_namespace, leases)
    })?;
    Ok(Restoration { etcd: Some(summary), ..new.finish(&lineage, leases, checksum)? })
}

impl RestoreRequest<'_> {
    /// Returns the checksum of an etcd snapshot together with its namespace.
    fn identify(&self, snapshot: [u8; 32]) -> [u8; 32] {
        self.with_kind(extend(snapshot, self.etcd_namespace.as_str()))
    }

    /// Gives restores of one file with different options different checksums, so that none counts as a retry of another.
    pub(crate) fn with_kind(&self, checksum: [u8; 32]) -> [u8; 32] {
        let mut checksum = if self.is_move { Sha256::digest(checksum).into() } else { checksum };
        if let Some(KeyFingerprint(key)) = self.encryption.key() {
            checksum = extend(checksum, key);
        }
        extend(checksum, format!("{:?} quiet {:?}", self.kind, self.quiet_period()))
    }

    /// Whether a directory already holds the result of this request, which may be a retry.
    pub(crate) fn is_met_by(&self, checksum: [u8; 32], node: &NodeIdentity, restored: &Restored) -> bool {
        restored.backup == checksum
            && self.revision_min.as_u64() <= restored.revision
            && self.name.as_ref().is_none_or(|name| *name == node.name)
    }
}

fn extend(checksum: [u8; 32], more: impl AsRef<[u8]>) -> [u8; 32] {
    Sha256::new_with_prefix(checksum).chain_update(more).finalize().into()
}
