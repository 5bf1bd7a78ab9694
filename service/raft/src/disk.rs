//! Disk health and free space: the report that a node gives the leader, the rejection of writes when space is low, and
//! the reclaiming of space.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::domain::{
    Command, EtcdCommand, Fault, HistoryCommand, LockCommand, ReleaseAction, TxnOp, View,
};
use holdfast_core::{Member, NodeId};
use holdfast_peer::{CallChannel, Peer, PeerPool};
use holdfast_storage::log_db::LogDb;
use holdfast_storage::log_sync::SyncStats;
use holdfast_storage::record::RecordKind;
use holdfast_storage::snapshot_store::SnapshotStore;
use holdfast_storage::space::Fullness;
use holdfast_storage::state_db::StateDb;
use parking_lot::Mutex;

use crate::StateReader;
use crate::codec::{Encoded, Malformed, PayloadReader};
use crate::handle::Handle;
use crate::network::{KIND_DISK, decode_response};
use crate::retention::LogAdmission;

/// The time that a member has to return its disk report, which it serves from memory.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// The time that a full node delays its rejection of entries or a snapshot, because the leader retries immediately.
pub(super) const FULL_BACKOFF: Duration = Duration::from_secs(1);
/// A smaller log is not worth a snapshot to reclaim its space.
const LOG_BYTES_MIN: u64 = 16 << 20;
/// The time to wait for the snapshot that lets the log be purged.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);
/// The time to wait for the purge, which is postponed while the entries are being replicated.
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The health of a node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskReport {
    /// Whether it has free space for more data.
    pub has_space: bool,
    /// The log sync latency: the time that the next sync may take. Earlier releases report `None` after too few syncs.
    pub sync: Option<Duration>,
}

impl Encoded for DiskReport {
    const KIND: RecordKind = RecordKind { what: "disk report", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        let micros = self.sync.and_then(|sync| u64::try_from(sync.as_micros()).ok()).unwrap_or(u64::MAX);
        out.push(u8::from(self.has_space));
        out.extend_from_slice(&micros.to_le_bytes());
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let payload = input.rest();
        let [has_space, micros @ ..] = <[u8; 9]>::try_from(&payload[..]).map_err(|_| Malformed)?;
        let has_space = match has_space {
            0 => false,
            1 => true,
            _ => return Err(Malformed),
        };
        let micros = Some(u64::from_le_bytes(micros)).filter(|micros| *micros != u64::MAX);
        Ok(Self { has_space, sync: micros.map(Duration::from_micros) })
    }
}

/// This node's view of its own disk and those of the other members.
#[derive(Debug, Default)]
pub(super) struct DiskState {
    own_sync: Mutex<Option<Duration>>,
    /// On the leader: whether so many other members are full that no quorum can store more data.
    others_are_full: AtomicBool,
    /// The admission limits of this node's log.
    pub(super) log: LogAdmission,
}

pub(super) async fn disk_report_of(peer: &Peer) -> Option<DiskReport> {
    let response = peer.call(CallChannel::Control, KIND_DISK, Bytes::new(), REPORT_TIMEOUT).await;
    decode_response(&response.ok()?).ok()
}

impl Handle {
    /// Returns the sync statistics of this node's log.
    pub fn syncs(&self) -> Arc<SyncStats> {
        self.inner.log.stats()
    }

    /// Overrides the sync latency that this node measures and reports.
    pub fn set_sync_latency(&self, sync: Option<Duration>) {
        *self.inner.disks.own_sync.lock() = sync;
    }

    /// Records whether so many other members are full that no quorum can store more data. Returns the previous value.
    pub fn set_others_full(&self, full: bool) -> bool {
        self.inner.disks.others_are_full.swap(full, Ordering::Relaxed)
    }

    /// Whether this node, as leader, rejects commands that add data.
    pub fn is_full(&self) -> bool {
        let own = self.inner.data.space().fullness != Fullness::Ample;
        own || self.inner.disks.others_are_full.load(Ordering::Relaxed)
    }

    /// Returns this node's disk report.
    pub fn disk_report(&self) -> DiskReport {
        let sync = *self.inner.disks.own_sync.lock();
        let sync = sync.or_else(|| Some(self.syncs().expected()));
        DiskReport { has_space: self.inner.data.space().fullness == Fullness::Ample, sync }
    }

    /// Fetches the disk report of another member. Returns `None` if the call fails.
    pub async fn fetch_disk_report(
        &self,
        peers: &PeerPool,
        node: NodeId,
        member: &Member,
    ) -> Option<DiskReport> {
        disk_report_of(&peers.peer(node, &member.peer)).await
    }

    /// The databases of this node.
    pub fn databases(&self) -> (Arc<LogDb>, Arc<StateDb>) {
        (self.inner.log.db(), self.inner.state.current())
    }

    /// Whether a command must be rejected for lack of space. Commands that add no data are always accepted.
    pub(super) fn lacks_space_for(&self, command: &Command) -> bool {
        self.is_full() && self.adds_data(command)
    }

    /// Waits until this node's own disk has no space for more data.
    pub(super) async fn wait_until_full(&self) {
        // The sender lives as long as the handle.
        let _ = self.inner.data.watch_space().wait_for(|space| space.fullness != Fullness::Ample).await;
    }

    fn adds_data(&self, command: &Command) -> bool {
        match command {
            Command::As { command, .. } | Command::Annotated { command, .. } => self.adds_data(command),
            // The policy is small and bounded, and a full disk must not prevent a revocation or a key rotation.
            Command::Access(_) => false,
            Command::History(HistoryCommand::Release(release)) => {
                matches!(release.action, ReleaseAction::Create(_))
            }
            Command::Found { .. }
            | Command::Tick
            | Command::DeleteNamespace { .. }
            | Command::EndSession { .. }
            | Command::CancelWait(_)
            | Command::Release { .. }
            | Command::ForceRelease { .. }
            | Command::DeleteConfig(_)
            | Command::Expire(_)
            | Command::Compact(_)
            | Command::HoldLock { .. }
            | Command::Lock(
                LockCommand::Forfeit { .. } | LockCommand::Downgrade { .. } | LockCommand::Close(_),
            )
            | Command::History(_) => false,
            Command::CreateNamespace { .. }
            | Command::PutConfig(_)
            | Command::RollbackConfig(_)
            | Command::RollbackPrefix(_)
            | Command::Proclaim(_) => true,
            Command::WriteBatch(batch) => batch.puts().next().is_some(),
            Command::Etcd(EtcdCommand::Txn { txn, .. }) => txn.puts().next().is_some(),
            Command::Etcd(command) => matches!(command, EtcdCommand::GrantLease { .. }),
            Command::Tree(tree) => tree.adds_data(),
            Command::SetSchema(set) => set.document.is_some(),
            Command::Txn(txn) => {
                txn.success.iter().chain(&txn.failure).any(|op| matches!(op, TxnOp::Put { .. }))
            }
            // A retry for an existing session or claim only renews it or keeps waiting.
            Command::CreateSession { id, .. } => !self.exists(|view| Ok(view.session(id)?.is_some())),
            Command::Acquire(acquire) | Command::Lock(LockCommand::Acquire { acquire, .. }) => {
                !self.exists(|view| Ok(view.claim(&acquire.claim)?.is_some()))
            }
            Command::AcquireSet(acquire) => {
                !self.exists(|view| Ok(view.lock_set(&acquire.namespace, &acquire.claim)?.is_some()))
            }
        }
    }

    fn exists(&self, lookup: impl FnOnce(&View<'_, StateReader<'_>>) -> Result<bool, Fault>) -> bool {
        self.read(lookup).unwrap_or(false)
    }

    /// Frees disk space: takes a snapshot, purges the log up to it, and removes older snapshots. A member that still
    /// needs the purged entries is sent the snapshot instead.
    pub async fn reclaim_space(&self, snapshots: &Arc<SnapshotStore>) {
        let Some(applied) = self.status().applied_index else { return };
        let (log, _) = self.databases();
        let held = log.maintenance().space_demand();
        if held.files + held.unflushed < LOG_BYTES_MIN || self.raft.trigger().snapshot().await.is_err() {
            return;
        }
        let mut status = self.watch_status();
        let made = status.wait_for(|now| Some(applied) <= now.snapshot_index);
        if !matches!(tokio::time::timeout(SNAPSHOT_TIMEOUT, made).await, Ok(Ok(_))) {
            return;
        }
        let snapshots = Arc::clone(snapshots);
        let alone = tokio::task::spawn_blocking(move || snapshots.keep_newest()).await;
        if alone.is_err() || self.raft.trigger().purge_log(applied).await.is_err() {
            return;
        }
        let purged = status.wait_for(|now| Some(applied) <= now.purged_index);
        if !matches!(tokio::time::timeout(PURGE_TIMEOUT, purged).await, Ok(Ok(_))) {
            return;
        }
        // The log reports a failure through its sticky error.
        let _ = tokio::task::spawn_blocking(move || log.flush_memtable()).await;
        tracing::info!(
            last = applied,
            "purged the Raft log up to the latest snapshot because the disk is nearly full"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::DiskReport;
    use crate::codec;

    #[test]
    fn golden_bytes_of_a_report() {
        let report = DiskReport { has_space: true, sync: Some(Duration::from_micros(0x0201)) };
        let record = codec::encode(&[], &report);
        assert_eq!((record[0], &record[5..]), (1, &[1, 1, 2, 0, 0, 0, 0, 0, 0][..]));
        assert_eq!(codec::decode(&[], &record), Ok(report));
        let unknown = DiskReport { has_space: false, sync: None };
        assert_eq!(codec::decode(&[], &codec::encode(&[], &unknown)), Ok(unknown));
    }
}
