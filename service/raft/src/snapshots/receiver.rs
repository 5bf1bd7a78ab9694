//! Receives snapshots, one at a time. A newer transfer replaces an older one.
//!
//! Received files stay in the [`SnapshotStore`], so a transfer resumes after a broken connection or a crash of either
//! node. A complete snapshot is verified before openraft sees it, because a storage error during installation stops the
//! node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_peer::FileSpec;
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::snapshot_store::{IncomingSnapshot, SnapshotError, SnapshotStore};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::counters::RaftCounters;
use crate::disk::FULL_BACKOFF;

/// The time that a new transfer waits for the previous one, which may have to write out its data.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(2);

/// Receives snapshots.
pub(crate) struct SnapshotReceiver {
    data: Arc<DataDir>,
    store: Arc<SnapshotStore>,
    counters: Arc<RaftCounters>,
    /// Has a single permit: see [`ReceivePermit`].
    permits: Arc<Semaphore>,
    current: Mutex<Option<IncomingTransfer>>,
}

/// A snapshot that is being received.
struct IncomingTransfer {
    incoming: IncomingSnapshot,
    /// Cancels the transfer.
    stop: CancellationToken,
    permit: ReceivePermit,
}

/// Exclusive access to the incoming snapshot. The node reports the snapshot's progress while it is held.
pub(crate) struct ReceivePermit {
    counters: Arc<RaftCounters>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for ReceivePermit {
    fn drop(&mut self) {
        self.counters.snapshot_ended();
    }
}

impl SnapshotReceiver {
    pub(crate) fn new(data: Arc<DataDir>, store: Arc<SnapshotStore>, counters: Arc<RaftCounters>) -> Self {
        Self { data, store, counters, permits: Arc::new(Semaphore::new(1)), current: Mutex::default() }
    }

    /// Starts or resumes receiving the snapshot that `manifest` describes, and returns the directory for its files.
    /// Cancels any other transfer, because an accepted sender supersedes the previous one.
    ///
    /// # Errors
    /// A message for the sender.
    pub(crate) async fn begin(
        &self,
        manifest: Bytes,
        files: &[FileSpec],
        stop: &CancellationToken,
    ) -> Result<PathBuf, String> {
        if let Some(earlier) = &*self.current.lock() {
            earlier.stop.cancel();
        }
        let acquired = tokio::time::timeout(REPLACE_TIMEOUT, Arc::clone(&self.permits).acquire_owned()).await;
        let Ok(Ok(acquired)) = acquired else { return Err("another snapshot is being installed".to_owned()) };
        let permit = ReceivePermit { counters: Arc::clone(&self.counters), _permit: acquired };
        self.make_room();
        let store = Arc::clone(&self.store);
        let received = tokio::task::spawn_blocking(move || {
            let incoming = store.receive(manifest)?;
            let resumed = incoming.is_resumed();
            let missing = incoming.missing_bytes();
            Ok::<_, SnapshotError>((incoming, resumed, missing))
        });
        let received = received.await.map_err(|error| error.to_string())?;
        let (incoming, resumed, missing) = received.map_err(|error| error.to_string())?;
        let announced = files.iter().map(|file| (file.name.as_str(), file.bytes));
        if !announced.eq(incoming.files().iter().map(|file| (file.name.as_str(), file.size))) {
            return Err("announced files do not match the snapshot manifest".to_owned());
        }
        if self.data.space().room_for_snapshot() < missing {
            tokio::time::sleep(FULL_BACKOFF).await;
            return Err(format!(
                "not enough free disk space for the remaining {missing} bytes of the snapshot"
            ));
        }
        let dir = incoming.files_dir();
        let bytes = incoming.size();
        tracing::info!(files = files.len(), bytes, resumed, "receiving snapshot");
        if resumed {
            self.counters.snapshot_resumed();
        }
        self.counters.snapshot_started(bytes);
        *self.current.lock() = Some(IncomingTransfer { incoming, stop: stop.clone(), permit });
        Ok(dir)
    }

    /// Records the number of bytes received so far.
    pub(crate) fn advance(&self, bytes: u64) {
        self.counters.snapshot_advanced(bytes);
        self.make_room();
    }

    /// A snapshot may use the reserve, because it replaces the state and the log.
    fn make_room(&self) {
        let space = self.data.space();
        if space.is_tight && space.room_for_snapshot() > 0 {
            self.data.volume().make_room();
        }
    }

    /// Ends an incomplete transfer. Its files are kept for the next one.
    pub(crate) fn abort(&self) {
        drop(self.current.lock().take());
    }

    /// Takes the completed snapshot and verifies every byte. No other snapshot is received while the permit is held.
    ///
    /// # Errors
    /// When a file is damaged. Only that file has to be sent again.
    pub(crate) async fn take_verified(
        &self,
    ) -> Result<(IncomingSnapshot, ReceivePermit), Box<dyn std::error::Error + Send + Sync>> {
        let transfer = self.current.lock().take().ok_or("snapshot transfer was aborted")?;
        let IncomingTransfer { mut incoming, stop: _, permit } = transfer;
        let verified = tokio::task::spawn_blocking(move || incoming.verify().map(|()| incoming));
        Ok((verified.await??, permit))
    }

    /// Removes the files of an incoming snapshot that openraft did not install, if any.
    pub(crate) async fn clear(&self) {
        let store = Arc::clone(&self.store);
        let cleared = tokio::task::spawn_blocking(move || store.forget_incoming(|_| true)).await;
        if let Err(error) = cleared {
            tracing::warn!(%error, "failed to remove a partially received snapshot");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use holdfast_peer::FileSpec;
    use holdfast_storage::data_dir::{DataDir, ExpectedIdentity};
    use holdfast_storage::snapshot_store::{Snapshot, SnapshotStore};
    use holdfast_storage::state_db::StateDb;
    use tempfile::TempDir;
    use tokio_util::sync::CancellationToken;

    use super::SnapshotReceiver;
    use crate::counters::{IncomingBytes, RaftCounters};

    struct Fixture {
        _dir: TempDir,
        sent: Arc<Snapshot>,
        files: Vec<FileSpec>,
        counters: Arc<RaftCounters>,
        snapshot_receiver: SnapshotReceiver,
    }

    fn store(dir: &TempDir, name: &str) -> (DataDir, SnapshotStore) {
        let data = DataDir::open(&dir.path().join(name), name, &ExpectedIdentity::default()).unwrap();
        let (store, _) = SnapshotStore::open(&data.snapshots_dir()).unwrap();
        (data, store)
    }

    fn fixture() -> Fixture {
        let dir = TempDir::new().unwrap();
        let (leader, of_leader) = store(&dir, "leader");
        let state = StateDb::open(&leader.current_state_dir().unwrap()).unwrap();
        state.write([("key", Some("value"))]).unwrap();
        let sent = of_leader.build(&state, |_| Ok(Bytes::from_static(b"meta"))).unwrap();
        let spec = |name: &str, bytes| FileSpec { name: name.to_owned(), bytes };
        let files = sent.files().iter().map(|file| spec(&file.name, file.size)).collect();
        let counters = Arc::new(RaftCounters::default());
        let (data, store) = store(&dir, "follower");
        let snapshot_receiver = SnapshotReceiver::new(Arc::new(data), Arc::new(store), Arc::clone(&counters));
        Fixture { _dir: dir, sent, files, counters, snapshot_receiver }
    }

    #[tokio::test]
    async fn a_new_transfer_cancels_the_previous_one_and_resumes_its_files() {
        let Fixture { _dir, sent, files, counters, snapshot_receiver } = fixture();
        let stop = CancellationToken::new();
        let dir = snapshot_receiver.begin(sent.manifest().clone(), &files, &stop).await.unwrap();
        let total = sent.size();
        assert_eq!(counters.incoming_snapshot(), Some(IncomingBytes { done: 0, total }));
        snapshot_receiver.advance(7);
        assert_eq!(counters.incoming_snapshot(), Some(IncomingBytes { done: 7, total }));
        std::fs::create_dir(&dir).unwrap();
        std::fs::copy(sent.file_path(&sent.files()[0]), dir.join(&files[0].name)).unwrap();

        let next = CancellationToken::new();
        let ending = async {
            stop.cancelled().await;
            snapshot_receiver.abort();
        };
        let (begun, ()) =
            tokio::join!(snapshot_receiver.begin(sent.manifest().clone(), &files, &next), ending);
        assert_eq!((begun, counters.snapshots_resumed()), (Ok(dir), 1));
        assert!(!next.is_cancelled());
    }

    #[tokio::test]
    async fn only_a_verified_snapshot_is_returned() {
        let Fixture { _dir, sent, files, counters, snapshot_receiver } = fixture();
        let stop = CancellationToken::new();
        let other = snapshot_receiver.begin(sent.manifest().clone(), &files[1..], &stop).await;
        assert_eq!(other, Err("announced files do not match the snapshot manifest".to_owned()));
        let dir = snapshot_receiver.begin(sent.manifest().clone(), &files, &stop).await.unwrap();
        std::fs::create_dir(&dir).unwrap();
        for file in &sent.files()[1..] {
            std::fs::copy(sent.file_path(file), dir.join(&file.name)).unwrap();
        }
        assert!(snapshot_receiver.take_verified().await.is_err(), "a file is missing");
        assert_eq!(counters.incoming_snapshot(), None);
        assert!(snapshot_receiver.take_verified().await.is_err(), "nothing is received");

        snapshot_receiver.begin(sent.manifest().clone(), &files, &stop).await.unwrap();
        std::fs::copy(sent.file_path(&sent.files()[0]), dir.join(&files[0].name)).unwrap();
        let (incoming, permit) = snapshot_receiver.take_verified().await.unwrap();
        assert_eq!(incoming.meta(), "meta");
        assert!(counters.incoming_snapshot().is_some(), "it is being installed");
        drop((incoming, permit));
        snapshot_receiver.clear().await;
        assert_eq!((counters.incoming_snapshot(), dir.exists()), (None, false));
    }
}
