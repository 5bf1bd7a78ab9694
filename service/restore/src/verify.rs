//! Checks a file as a restore would, without making a data directory.

use std::io::Read;

use holdfast_etcd_wire::snapshot::{self, Snapshot};
use holdfast_storage::encryption::PrivateFile;

use super::compression::decompress;
use super::{BackupSummary, EtcdSummary, RestoreError, etcd, read};

/// The contents of an intact file.
#[derive(Debug)]
#[non_exhaustive]
pub struct Verified {
    /// `None` for an etcd snapshot.
    pub backup: Option<BackupSummary>,
    pub etcd: Option<EtcdSummary>,
}

/// Reads a backup or an etcd snapshot to its end. `progress` receives the number of bytes read. Blocks.
///
/// # Errors
/// Its first defect.
pub fn verify(file: impl Read, progress: impl FnMut(u64)) -> Result<Verified, RestoreError> {
    let (is_of_etcd, file) = etcd::detect(decompress(file)?)?;
    if !is_of_etcd {
        return Ok(Verified { backup: Some(read::<RestoreError>(file, progress, |_| Ok(()))?), etcd: None });
    }
    // Its pages are read out of order.
    let mut copy = PrivateFile::new(tempfile::tempfile()?);
    snapshot::copy_verified(file, &mut copy, progress)?;
    let snapshot = Snapshot::open(move |bytes, offset| copy.read_exact_at(bytes, offset))?;
    let summary = etcd::read_keys(&snapshot, &etcd::leases_of(&snapshot)?, |_| Ok(()))?;
    Ok(Verified { backup: None, etcd: Some(summary) })
}
