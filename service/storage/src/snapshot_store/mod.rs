//! Snapshots: complete, verified, immutable copies of the state.
//!
//! ```text
//! snapshots/<number>/
//! ├── manifest    a record: the caller's metadata, and of every file the name, size and CRC-32C
//! └── db/         a RocksDB checkpoint
//! ```
//!
//! A snapshot is written under a temporary name and renamed once it is durable, so a directory whose name is a number
//! is complete. Its metadata is read from the checkpoint itself, and so matches its content. A received snapshot
//! (`incoming`) becomes a snapshot like any other. Installing one copies it to a state directory, with hard links
//! for immutable files, and switches the data directory to that.

mod incoming;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
pub use incoming::IncomingSnapshot;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::data_dir::{DataDir, OpenError};
use crate::durable::{self, TEMPORARY};
use crate::record::{RecordError, RecordKind};
use crate::state_db::{RetiredDir, StateDb, StateView};
use crate::sticky_error::StorageError;
use crate::volume;

const MANIFEST: &str = "manifest";
const DB: &str = "db";
/// The number of snapshots kept: one may still be in transfer to a follower while the next is built.
const SNAPSHOTS_KEPT: usize = 2;
const READ_BYTES: usize = 256 << 10;
/// A checkpoint has a few files per 16 MiB, so a manifest with more than this is invalid.
const FILES_MAX: usize = 100_000;
const FILE_NAME_BYTES_MAX: usize = 64;

/// The format of a snapshot, on the disk and on its way to another node.
pub const MANIFEST_RECORD: RecordKind = RecordKind { what: "snapshot manifest", version: 1 };

/// Why a snapshot cannot be made, read, received or installed.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file system operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The manifest is damaged or newer than this build.
    #[error("in {}: {source}", path.display())]
    Manifest {
        /// The snapshot's directory.
        path: PathBuf,
        /// The cause.
        source: RecordError,
    },
    /// A file is not what the manifest says.
    #[error("snapshot file {} is damaged", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// The state's database failed.
    #[error("{0}")]
    State(#[from] StorageError),
    /// The data directory cannot be switched to the new state. Fatal: see [`DataDir::switch_state`].
    #[error("{0}")]
    Switch(#[from] OpenError),
}

/// One file of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// Its name in the checkpoint: no path.
    pub name: String,
    /// In bytes.
    pub size: u64,
    /// CRC-32C of its content.
    pub crc: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SnapshotManifest {
    meta: Vec<u8>,
    files: Vec<SnapshotFile>,
}

impl SnapshotManifest {
    fn encode(&self) -> Bytes {
        let payload = postcard::to_stdvec(self).expect("a manifest is a list of names and numbers");
        MANIFEST_RECORD.seal(&[], |out| out.extend_from_slice(&payload)).into()
    }

    /// Names are checked: a manifest comes from a peer, and a name must not lead out of the directory.
    fn decode(record: &Bytes) -> Result<Self, RecordError> {
        let payload = MANIFEST_RECORD.open(&[], record)?;
        let damaged = MANIFEST_RECORD.damaged(None);
        let manifest: Self = postcard::from_bytes(&payload).map_err(|_| damaged.clone())?;
        let sorted = manifest.files.is_sorted_by(|a, b| a.name < b.name);
        let named = manifest.files.iter().all(|file| is_file_name(&file.name));
        if sorted && named && manifest.files.len() <= FILES_MAX { Ok(manifest) } else { Err(damaged) }
    }
}

fn is_file_name(name: &str) -> bool {
    let plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'));
    plain && !name.is_empty() && !name.starts_with('.') && name.len() <= FILE_NAME_BYTES_MAX
}

/// A complete snapshot. Its directory stays at least as long as this value.
pub struct Snapshot {
    number: u64,
    dir: RetiredDir,
    record: Bytes,
    meta: Bytes,
    files: Vec<SnapshotFile>,
    /// Whether this process has verified every byte, and has seen no mismatch since.
    verified: AtomicBool,
}

impl Snapshot {
    fn load(dir: &Path, number: u64) -> Result<Self, SnapshotError> {
        let path = dir.join(MANIFEST);
        let record = Bytes::from(fs::read(&path).map_err(|source| io_error("read", &path, source))?);
        let decoded = SnapshotManifest::decode(&record);
        let SnapshotManifest { meta, files } =
            decoded.map_err(|source| SnapshotError::Manifest { path: dir.to_owned(), source })?;
        let dir = RetiredDir::new(dir);
        let verified = AtomicBool::new(false);
        Ok(Self { number, dir, record, meta: meta.into(), files, verified })
    }

    /// Its directory.
    pub fn path(&self) -> &Path {
        &self.dir.path
    }

    /// The metadata that the caller read from the checkpoint when it was built.
    pub fn meta(&self) -> &Bytes {
        &self.meta
    }

    /// The manifest's bytes, to begin a transfer with.
    pub fn manifest(&self) -> &Bytes {
        &self.record
    }

    /// Its files, sorted by name.
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    pub fn file_path(&self, file: &SnapshotFile) -> PathBuf {
        self.path().join(DB).join(&file.name)
    }

    /// The size of all files, in bytes.
    pub fn size(&self) -> u64 {
        self.files.iter().map(|file| file.size).sum()
    }

    /// Returns the size and checksum of the file at `path`, if it is a hard link to this snapshot's file `name`.
    /// Table files are immutable, so a shared one need not be read twice. [`Self::verify`] detects later damage.
    fn checksum_of(&self, name: &str, path: &Path) -> Option<(u64, u32)> {
        if !is_immutable(path) {
            return None;
        }
        let place = self.files.binary_search_by(|file| file.name.as_str().cmp(name)).ok()?;
        let file = &self.files[place];
        let own = fs::metadata(self.file_path(file)).ok()?;
        let other = fs::metadata(path).ok()?;
        let same = (own.dev(), own.ino(), own.len()) == (other.dev(), other.ino(), file.size);
        same.then_some((file.size, file.crc))
    }

    /// Reads every byte. Blocks.
    ///
    /// # Errors
    /// [`SnapshotError::Damaged`] with the first file that is not what the manifest says, or is not in it.
    pub fn verify(&self) -> Result<(), SnapshotError> {
        let loaded = Self::load(self.path(), self.number)?;
        if loaded.record != self.record {
            return Err(SnapshotError::Damaged { path: self.path().join(MANIFEST) });
        }
        match damaged_files(&self.path().join(DB), &self.files)?.next() {
            None => Ok(()),
            Some(damaged) => Err(SnapshotError::Damaged { path: damaged? }),
        }
    }

    /// Reads every byte, unless that was done since the process began. Blocks.
    pub fn verify_once(&self) -> Result<(), SnapshotError> {
        if !self.verified.load(Ordering::Acquire) {
            self.verify()?;
            self.verified.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Records that a reader found a wrong byte, so that the snapshot is verified again before its next use.
    pub fn mark_unverified(&self) {
        self.verified.store(false, Ordering::Release);
    }
}

/// Lazily finds the files in `dir` that are not in the manifest or differ from it, and those that are missing.
fn damaged_files(
    dir: &Path,
    files: &[SnapshotFile],
) -> Result<impl Iterator<Item = Result<PathBuf, SnapshotError>>, SnapshotError> {
    let names = durable::names_in(dir).map_err(|source| io_error("list", dir, source))?;
    let is_known = |name: &String| files.binary_search_by(|file| file.name.cmp(name)).is_ok();
    let unknown: Vec<PathBuf> =
        names.iter().filter(|name| !is_known(name)).map(|name| dir.join(name)).collect();
    let damaged = files.iter().filter_map(move |file| {
        let path = dir.join(&file.name);
        if names.binary_search(&file.name).is_err() {
            return Some(Ok(path));
        }
        match checksum(&path) {
            Ok(found) => (found != (file.size, file.crc)).then_some(Ok(path)),
            Err(error) => Some(Err(error)),
        }
    });
    Ok(unknown.into_iter().map(Ok).chain(damaged))
}

fn checksum(path: &Path) -> Result<(u64, u32), SnapshotError> {
    let read = || {
        let mut file = File::open(path)?;
        let mut buffer = vec![0; READ_BYTES];
        let mut size = 0;
        let mut crc = 0;
        loop {
            let len = file.read(&mut buffer)?;
            if len == 0 {
                return Ok((size, crc));
            }
            size += u64::try_from(len).unwrap_or(u64::MAX);
            crc = crc32c::crc32c_append(crc, &buffer[..len]);
        }
    };
    read().map_err(|source| io_error("read", path, source))
}

/// The inode of a file and the time of its last change. The inode alone can be reused.
type FileIdentity = (u64, std::time::SystemTime);

fn identity_of(path: &Path) -> Option<FileIdentity> {
    let found = fs::metadata(path).ok().filter(|_| is_immutable(path))?;
    Some((found.ino(), found.modified().ok()?))
}

/// The snapshots of this node.
pub struct SnapshotStore {
    root: PathBuf,
    next_number: AtomicU64,
    /// Oldest first.
    kept: Mutex<Vec<Arc<Snapshot>>>,
    /// The checksums of the last snapshot that was removed for its space, so that the next one need not read all files again.
    released: Mutex<BTreeMap<FileIdentity, (u64, u32)>>,
}

impl SnapshotStore {
    /// Reads the manifests in the directory `root`. Snapshots whose manifest cannot be read are returned as errors and
    /// left where they are; [`Self::build`] removes them once it has better ones.
    ///
    /// # Errors
    /// When the directory cannot be listed.
    pub fn open(root: &Path) -> Result<(Self, Vec<SnapshotError>), SnapshotError> {
        let names = durable::names_in(root).map_err(|source| io_error("list", root, source))?;
        let mut kept = Vec::new();
        let mut errors = Vec::new();
        let mut last = 0;
        for (number, name) in names.iter().filter_map(|name| Some((durable::number_of(name)?, name))) {
            last = last.max(number);
            match Snapshot::load(&root.join(name), number) {
                Ok(snapshot) => kept.push(Arc::new(snapshot)),
                Err(error) => errors.push(error),
            }
        }
        let next_number = AtomicU64::new(last + 1);
        Ok((
            Self { root: root.to_owned(), next_number, kept: Mutex::new(kept), released: Mutex::default() },
            errors,
        ))
    }

    /// The newest snapshot whose manifest is intact. Its files are not read.
    pub fn newest(&self) -> Option<Arc<Snapshot>> {
        self.kept().last().cloned()
    }

    /// The snapshot before [`Self::newest`].
    pub fn second_newest(&self) -> Option<Arc<Snapshot>> {
        self.kept().iter().nth_back(1).cloned()
    }

    /// Returns the newest fully intact snapshot, and the errors of newer ones. Blocks if this process has not
    /// verified one of them yet.
    pub fn newest_valid(&self) -> (Option<Arc<Snapshot>>, Vec<SnapshotError>) {
        let candidates = self.kept().clone();
        let mut errors = Vec::new();
        for snapshot in candidates.into_iter().rev() {
            match snapshot.verify_once() {
                Ok(()) => return (Some(snapshot), errors),
                Err(error) => errors.push(error),
            }
        }
        (None, errors)
    }

    /// Builds a durable snapshot of `state` while writes continue. `describe` reads its metadata from the checkpoint.
    /// Blocks while it reads the files that are new since the previous snapshot.
    ///
    /// # Errors
    /// When a part of it fails; nothing of the snapshot is left then.
    pub fn build(
        &self,
        state: &StateDb,
        describe: impl FnOnce(&StateView<'_>) -> Result<Bytes, StorageError>,
    ) -> Result<Arc<Snapshot>, SnapshotError> {
        state.flush()?;
        self.build_without_flush(state, describe)
    }

    /// Like [`Self::build`], for the state as of its last flush. That is no older than any earlier snapshot of it, and needs hardly
    /// any space.
    pub fn build_without_flush(
        &self,
        state: &StateDb,
        describe: impl FnOnce(&StateView<'_>) -> Result<Bytes, StorageError>,
    ) -> Result<Arc<Snapshot>, SnapshotError> {
        let work = self.unfinished()?;
        let db = work.dir.path.join(DB);
        state.checkpoint(&db)?;
        let meta = StateDb::open_checkpoint(&db)?.read(describe)?;
        let before = self.kept().last().cloned();
        let mut files = Vec::new();
        for name in durable::names_in(&db).map_err(|source| io_error("list", &db, source))? {
            let path = db.join(&name);
            // Opening the checkpoint leaves an information log behind.
            if name.starts_with("LOG") {
                fs::remove_file(&path).map_err(|source| io_error("remove", &path, source))?;
                continue;
            }
            let known = before.as_ref().and_then(|before| before.checksum_of(&name, &path));
            let known = known.or_else(|| self.released.lock().get(&identity_of(&path)?).copied());
            let (size, crc) = known.map_or_else(|| checksum(&path), Ok)?;
            files.push(SnapshotFile { name, size, crc });
        }
        self.finish(work, &SnapshotManifest { meta: meta.into(), files }.encode())
    }

    /// Verifies `snapshot`, opens a copy of it and, if `check` accepts the copy, durably makes it the live state of `data`. The
    /// caller then passes it to [`crate::state_db::StateHandle::replace`]. Log truncations must be synced first. Blocks.
    ///
    /// # Errors
    /// [`SnapshotError::Switch`] is fatal, and a failed `check` sets the sticky error of `data`. After any error but
    /// the first, the previous state is still the live one.
    pub fn install(
        snapshot: &Snapshot,
        data: &DataDir,
        check: impl FnOnce(&StateDb) -> io::Result<()>,
    ) -> Result<StateDb, SnapshotError> {
        let state = Self::unpack(snapshot, data)?;
        if let Err(source) = check(&state) {
            state.retire();
            // Raft's own report of the failure may come too late to decide the exit code.
            let error = StorageError::failed("install the snapshot", snapshot.path(), &source);
            return Err(data.sticky_error().fail(error).into());
        }
        data.switch_state(state.path())?;
        Ok(state)
    }

    /// Verifies `snapshot` and opens a copy of it, without making it the live state. The caller retires a copy that
    /// it does not use. Blocks.
    ///
    /// # Errors
    /// Nothing is left of the copy then. A missing encryption key sets the sticky error of `data`.
    pub fn unpack(snapshot: &Snapshot, data: &DataDir) -> Result<StateDb, SnapshotError> {
        snapshot.verify_once()?;
        let dir = new_state_dir(data)?;
        let unused = RetiredDir::new(&dir);
        unused.retire();
        for file in snapshot.files() {
            let from = snapshot.file_path(file);
            let to = dir.join(&file.name);
            copy(&from, &to).map_err(|source| io_error("copy", &from, source))?;
        }
        durable::sync_dir(&dir).map_err(|source| io_error("sync", &dir, source))?;
        let state =
            StateDb::open(&dir)?.unlock(data.keys()).map_err(|error| data.sticky_error().fail(error))?;
        unused.keep();
        Ok(state)
    }

    /// Opens an empty state that is removed when it is dropped, for rows that become a snapshot. It has the first key of `data`.
    /// Blocks.
    pub fn scratch_state(data: &DataDir) -> Result<StateDb, SnapshotError> {
        let dir = new_state_dir(data)?;
        let unused = RetiredDir::new(&dir);
        unused.retire();
        StateDb::create(&dir)?;
        let state = StateDb::open(&dir)?.unlock(data.keys())?;
        state.retire();
        unused.keep();
        data.keys().first().map(|key| state.switch_key(key)).transpose()?;
        Ok(state)
    }

    /// Removes all snapshots but the newest. An older one may hold the last link to obsolete files.
    pub fn keep_newest(&self) {
        let newest = self.newest().map(|newest| newest.number);
        self.forget_unless(|kept| newest <= Some(kept.number));
    }

    /// Like [`Self::keep_newest`], and also removes the older ones that are unreadable.
    pub fn keep_newest_only(&self) {
        self.keep_newest();
        self.remove_unreadable(self.newest().map_or(0, |newest| newest.number));
    }

    /// Removes all snapshots but one, because the others hold a state that must not be sent to any member.
    pub fn keep_only(&self, snapshot: &Arc<Snapshot>) {
        self.forget_unless(|kept| Arc::ptr_eq(kept, snapshot));
    }

    /// Removes the snapshots that take space of their own: all older ones, and the newest if the state has replaced one of its
    /// files. The flushed state contains them, and another is built when a member needs one. Blocks.
    pub fn release_replaced_files(&self) {
        self.keep_newest();
        let Some(newest) = self.newest() else { return };
        let paths = || newest.files.iter().map(|file| (newest.file_path(file), file));
        if paths()
            .any(|(path, _)| is_immutable(&path) && fs::metadata(path).is_ok_and(|found| found.nlink() == 1))
        {
            *self.released.lock() = paths()
                .filter_map(|(path, file)| Some((identity_of(&path)?, (file.size, file.crc))))
                .collect();
            self.forget(&newest);
        }
    }

    /// Returns whether an older snapshot is still on the disk. A removed one stays there while it is being sent.
    pub fn has_older_files(&self, snapshot: &Snapshot) -> bool {
        let names = durable::names_in(&self.root).unwrap_or_default();
        names.iter().filter_map(|name| durable::number_of(name)).any(|number| number < snapshot.number)
    }

    /// Removes one snapshot.
    pub fn forget(&self, snapshot: &Arc<Snapshot>) {
        self.forget_unless(|kept| !Arc::ptr_eq(kept, snapshot));
    }

    /// Removes the snapshots for which `stays` is false.
    pub fn forget_unless(&self, stays: impl Fn(&Arc<Snapshot>) -> bool) {
        let forgotten: Vec<_> = self.kept().extract_if(.., |kept| !stays(kept)).collect();
        // Each directory is removed when its last user drops it.
        forgotten.iter().for_each(|snapshot| snapshot.dir.retire());
    }

    fn kept(&self) -> MutexGuard<'_, Vec<Arc<Snapshot>>> {
        self.kept.lock()
    }

    fn unfinished(&self) -> Result<UnfinishedSnapshot, SnapshotError> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let path = self.root.join(format!("{}.{TEMPORARY}", durable::numbered(number)));
        durable::remove_dir(&path).map_err(|source| io_error("remove", &path, source))?;
        volume::retry(&path, || fs::create_dir(&path)).map_err(|source| io_error("create", &path, source))?;
        let dir = RetiredDir::new(&path);
        dir.retire();
        Ok(UnfinishedSnapshot { number, dir })
    }

    /// Completes a snapshot that lacks only its manifest: syncs and renames it, and removes the oldest.
    fn finish(&self, work: UnfinishedSnapshot, manifest: &[u8]) -> Result<Arc<Snapshot>, SnapshotError> {
        let path = &work.dir.path;
        let complete = self.root.join(durable::numbered(work.number));
        let sync = || {
            let db = path.join(DB);
            for name in durable::names_in(&db)? {
                durable::sync_file(&db.join(name))?;
            }
            durable::sync_dir(&db)?;
            durable::replace_file(path, MANIFEST, manifest)?;
            volume::retry(path, || fs::rename(path, &complete))?;
            durable::sync_dir(&self.root)
        };
        sync().map_err(|source| io_error("finalize", path, source))?;
        let snapshot = Arc::new(Snapshot::load(&complete, work.number)?);
        // Its checksums were just computed from its files, or compared with them.
        snapshot.verified.store(true, Ordering::Release);
        let mut kept = self.kept();
        kept.push(Arc::clone(&snapshot));
        kept.sort_unstable_by_key(|snapshot| snapshot.number);
        let surplus = kept.len().saturating_sub(SNAPSHOTS_KEPT);
        for old in kept.drain(..surplus) {
            old.dir.retire();
        }
        if let [oldest, ..] = &kept[..]
            && kept.len() == SNAPSHOTS_KEPT
        {
            self.remove_unreadable(oldest.number);
        }
        Ok(snapshot)
    }

    /// Removes unreadable snapshots numbered below `before`. A loaded snapshot is removed when its last user drops
    /// it.
    fn remove_unreadable(&self, before: u64) {
        for name in durable::names_in(&self.root).unwrap_or_default() {
            let path = self.root.join(&name);
            let old = durable::number_of(&name).is_some_and(|number| number < before);
            if old
                && Snapshot::load(&path, 0).is_err()
                && let Err(error) = durable::remove_dir(&path)
            {
                tracing::warn!(path = %path.display(), %error, "failed to remove an unreadable snapshot");
            }
        }
    }
}

/// Creates a directory for a new state. If two calls race, one retries with the next name.
fn new_state_dir(data: &DataDir) -> Result<PathBuf, SnapshotError> {
    loop {
        let dir = data.unused_state_dir()?;
        match volume::retry(&dir, || fs::create_dir(&dir)) {
            Ok(()) => return Ok(dir),
            Err(taken) if taken.kind() == io::ErrorKind::AlreadyExists => {}
            Err(source) => return Err(io_error("create", &dir, source)),
        }
    }
}

/// Whether RocksDB writes a file once and then only reads it.
fn is_immutable(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sst")
}

/// Hard-links an immutable file, and copies the few small ones that RocksDB replaces or appends to.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if is_immutable(from) {
        return volume::retry(to, || fs::hard_link(from, to));
    }
    volume::retry(to, || fs::copy(from, to))?;
    durable::sync_file(to)
}

/// A snapshot directory that is removed on drop unless it was finished.
struct UnfinishedSnapshot {
    number: u64,
    dir: RetiredDir,
}

fn io_error(action: &'static str, path: &Path, source: io::Error) -> SnapshotError {
    SnapshotError::Io { action, path: path.to_owned(), source }
}

#[cfg(test)]
mod snapshot_store_test;
