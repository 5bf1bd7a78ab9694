//! Receives a snapshot from another node.
//!
//! ```text
//! snapshots/incoming/
//! ├── manifest    the sender's, written before the first file
//! └── db/         complete files, and the start of the one in transfer
//! ```
//!
//! There is at most one. It survives broken connections and crashes, so that only the rest has to be sent. It is
//! removed when another snapshot arrives, or when the node already has its content. It is used only after every byte
//! was checked against the manifest.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::durable;
use crate::snapshot_store::{
    DB, MANIFEST, Snapshot, SnapshotError, SnapshotFile, SnapshotManifest, SnapshotStore, UnfinishedSnapshot,
    copy, damaged_files, io_error,
};
use crate::state_db::RetiredDir;

/// The name of its directory. It is not a number, so it never counts as a complete snapshot.
const INCOMING: &str = "incoming";

/// A snapshot on its way from another node.
pub struct IncomingSnapshot {
    path: PathBuf,
    manifest: Bytes,
    meta: Bytes,
    files: Vec<SnapshotFile>,
    verified: bool,
}

impl IncomingSnapshot {
    /// The sender's metadata.
    pub fn meta(&self) -> &Bytes {
        &self.meta
    }

    /// The files to receive, sorted by name.
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// The size of all files, in bytes.
    pub fn size(&self) -> u64 {
        self.files.iter().map(|file| file.size).sum()
    }

    /// The directory for the files, with those received earlier. The receiver creates it if it does not exist.
    pub fn files_dir(&self) -> PathBuf {
        self.path.join(DB)
    }

    /// Whether this transfer resumes an earlier one.
    pub fn is_resumed(&self) -> bool {
        durable::names_in(&self.files_dir()).is_ok_and(|names| !names.is_empty())
    }

    /// Returns the bytes that remain to be received. Blocks.
    pub fn missing_bytes(&self) -> u64 {
        let dir = self.files_dir();
        let here = |name: &str| fs::metadata(dir.join(name)).map_or(0, |found| found.len());
        self.files.iter().map(|file| file.size.saturating_sub(here(&file.name))).sum()
    }

    /// Reads every byte and removes the files that are not what the manifest says: only they have to be sent again. Blocks.
    ///
    /// # Errors
    /// [`SnapshotError::Damaged`] with the first such file, or one that is missing.
    pub fn verify(&mut self) -> Result<(), SnapshotError> {
        let damaged = damaged_files(&self.files_dir(), &self.files)?.collect::<Result<Vec<_>, _>>()?;
        for path in &damaged {
            remove_file(path).map_err(|source| io_error("remove", path, source))?;
        }
        self.verified = damaged.is_empty();
        match damaged.into_iter().next() {
            None => Ok(()),
            Some(path) => Err(SnapshotError::Damaged { path }),
        }
    }
}

impl SnapshotStore {
    /// Begins or resumes receiving the snapshot that `manifest` describes. The caller must have given up any other
    /// transfer. Blocks.
    ///
    /// # Errors
    /// When the manifest is damaged or newer than this build, or the directory cannot be made.
    pub fn receive(&self, manifest: Bytes) -> Result<IncomingSnapshot, SnapshotError> {
        let path = self.root.join(INCOMING);
        let SnapshotManifest { meta, files } = SnapshotManifest::decode(&manifest)
            .map_err(|source| SnapshotError::Manifest { path: path.clone(), source })?;
        if !fs::read(path.join(MANIFEST)).is_ok_and(|found| found == manifest) {
            self.begin(&path, &manifest).map_err(|source| io_error("initialize", &path, source))?;
        }
        Ok(IncomingSnapshot { path, manifest, meta: meta.into(), files, verified: false })
    }

    fn begin(&self, path: &Path, manifest: &Bytes) -> io::Result<()> {
        durable::remove_dir(path)?;
        fs::create_dir(path)?;
        // A node that crashed between installing a snapshot and responding is sent the same one again.
        let same = self.kept().iter().find(|kept| kept.manifest() == manifest).cloned();
        if let Some(same) = same {
            let db = path.join(DB);
            fs::create_dir(&db)?;
            for file in same.files() {
                let from = same.file_path(file);
                // The transfer would append to a shorter file, which other snapshots share.
                if fs::metadata(&from)?.len() == file.size {
                    copy(&from, &db.join(&file.name))?;
                }
            }
        }
        durable::replace_file(path, MANIFEST, manifest)
    }

    /// Makes a received snapshot one of this node's: verified and durable when this returns. Blocks.
    ///
    /// # Errors
    /// [`SnapshotError::Damaged`] with the first file that is incomplete or differs; the others are kept. After a
    /// failed sync nothing is kept, because data that reads back correctly may still not be on the disk.
    pub fn accept(&self, mut incoming: IncomingSnapshot) -> Result<Arc<Snapshot>, SnapshotError> {
        if !incoming.verified {
            incoming.verify()?;
        }
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let dir = RetiredDir::new(&incoming.path);
        self.finish(UnfinishedSnapshot { number, dir }, &incoming.manifest).inspect_err(|_| {
            self.forget_incoming(|_| true);
        })
    }

    /// Removes the partial snapshot if `is_useless` holds for its metadata. Blocks.
    pub fn forget_incoming(&self, is_useless: impl FnOnce(&Bytes) -> bool) {
        let path = self.root.join(INCOMING);
        // A transfer cannot resume without a readable manifest.
        let manifest =
            fs::read(path.join(MANIFEST)).ok().and_then(|found| SnapshotManifest::decode(&found.into()).ok());
        let useless = manifest.is_none_or(|manifest| is_useless(&manifest.meta.into()));
        if useless && let Err(error) = durable::remove_dir(&path) {
            tracing::warn!(path = %path.display(), %error, "failed to remove a partially received snapshot");
        }
    }
}

fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod incoming_test;
