//! The disks of a cluster: what a node tells the leader of its own, what the leader refuses for want of room, and what each
//! node does to need less of it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::domain::{Command, Fault, TxnOp, View};
use holdfast_core::{Member, NodeId};
use holdfast_peer::{CallChannel, PeerPool};
use holdfast_storage::log_db::LogDb;
use holdfast_storage::log_sync::SyncStats;
use holdfast_storage::record::Kind;
use holdfast_storage::snapshot_store::SnapshotStore;
use holdfast_storage::space::Fullness;
use holdfast_storage::state_db::StateDb;

use crate::StateReader;
use crate::codec::{Encoded, Malformed, PayloadReader};
use crate::handle::Handle;
use crate::network::{KIND_DISK, decode_response};
use crate::retention::LogAdmission;

/// How long a member may take to say how its disk does. It reads that from memory.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a node without room keeps the leader waiting that wants to send it something: it would ask again at once.
pub(super) const FULL_BACKOFF: Duration = Duration::from_secs(1);
/// A log with less on the disk is not worth a snapshot.
const LOG_BYTES_MIN: u64 = 16 << 20;
/// How long the snapshot may take for which the log is given up.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the log may take to be purged: followers that are just being sent it are waited for.
const PURGE_TIMEOUT: Duration = Duration::from_secs(30);

/// How a node's disk does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskReport {
    /// Whether it has room for more data.
    pub takes_data: bool,
    /// In each of the last seconds a sync of the log took no longer; nothing when there were too few.
    pub sync: Option<Duration>,
}

impl Encoded for DiskReport {
    const KIND: Kind = Kind { what: "disk report", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        let micros = self.sync.and_then(|sync| u64::try_from(sync.as_micros()).ok()).unwrap_or(u64::MAX);
        out.push(u8::from(self.takes_data));
        out.extend_from_slice(&micros.to_le_bytes());
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        let payload = input.rest();
        let [takes_data, micros @ ..] = <[u8; 9]>::try_from(&payload[..]).map_err(|_| Malformed)?;
        let takes_data = match takes_data {
            0 => false,
            1 => true,
            _ => return Err(Malformed),
        };
        let micros = Some(u64::from_le_bytes(micros)).filter(|micros| *micros != u64::MAX);
        Ok(Self { takes_data, sync: micros.map(Duration::from_micros) })
    }
}

/// What a node knows of the disks of its cluster.
#[derive(Debug, Default)]
pub(super) struct DiskState {
    own_sync: Mutex<Option<Duration>>,
    /// On the leader: so many others have no room that no majority could take more data.
    others_are_full: AtomicBool,
    /// What this node's log accepts.
    pub(super) log: LogAdmission,
}

impl Handle {
    /// The syncs of this node's log.
    pub fn syncs(&self) -> Arc<SyncStats> {
        self.inner.log.stats()
    }

    /// Notes how quick they are, for the leader to ask.
    pub fn note_sync(&self, sync: Option<Duration>) {
        *self.inner.disks.own_sync.lock().unwrap_or_else(PoisonError::into_inner) = sync;
    }

    /// Notes whether so many others are full that no majority could take more data; gives back what was noted before.
    pub fn note_others_full(&self, full: bool) -> bool {
        self.inner.disks.others_are_full.swap(full, Ordering::Relaxed)
    }

    /// Whether this node refuses more data when it leads.
    pub fn is_full(&self) -> bool {
        let own = self.inner.data.space().fullness != Fullness::Ample;
        own || self.inner.disks.others_are_full.load(Ordering::Relaxed)
    }

    /// How this node's disk does.
    pub fn disk_report(&self) -> DiskReport {
        let sync = *self.inner.disks.own_sync.lock().unwrap_or_else(PoisonError::into_inner);
        DiskReport { takes_data: self.inner.data.space().fullness == Fullness::Ample, sync }
    }

    /// How the disk of another member does; nothing when it does not say.
    pub async fn fetch_disk_report(
        &self,
        peers: &PeerPool,
        node: NodeId,
        member: &Member,
    ) -> Option<DiskReport> {
        let peer = peers.peer(node, &member.peer);
        let response = peer.call(CallChannel::Control, KIND_DISK, Bytes::new(), REPORT_TIMEOUT).await;
        decode_response(&response.ok()?).ok()
    }

    /// The databases of this node.
    pub fn databases(&self) -> (Arc<LogDb>, Arc<StateDb>) {
        (self.inner.log.db(), self.inner.state.current())
    }

    /// Whether the disks have no room for what a command adds. What frees something always has room.
    pub(super) fn lacks_space_for(&self, command: &Command) -> bool {
        self.is_full() && self.adds_data(command)
    }

    fn adds_data(&self, command: &Command) -> bool {
        match command {
            Command::Found { .. }
            | Command::Tick
            | Command::DeleteNamespace { .. }
            | Command::EndSession { .. }
            | Command::CancelWait(_)
            | Command::Release { .. }
            | Command::ForceRelease { .. }
            | Command::DeleteConfig(_)
            | Command::Expire(_)
            | Command::Compact(_) => false,
            Command::CreateNamespace { .. }
            | Command::PutConfig(_)
            | Command::RollbackConfig(_)
            | Command::Proclaim(_) => true,
            Command::Txn(txn) => {
                txn.success.iter().chain(&txn.failure).any(|op| matches!(op, TxnOp::Put { .. }))
            }
            // A repetition of one that is there renews it or waits on.
            Command::CreateSession { id, .. } => !self.exists(|view| Ok(view.session(id)?.is_some())),
            Command::Acquire(acquire) => !self.exists(|view| Ok(view.claim(&acquire.claim)?.is_some())),
            Command::AcquireSet(acquire) => {
                !self.exists(|view| Ok(view.lock_set(&acquire.namespace, &acquire.claim)?.is_some()))
            }
        }
    }

    fn exists(&self, lookup: impl FnOnce(&View<'_, StateReader<'_>>) -> Result<bool, Fault>) -> bool {
        self.read(lookup).unwrap_or(false)
    }

    /// Gives up what this node can do without: the log that a snapshot can stand for, and older snapshots. A member that lacks
    /// some of that log gets the snapshot instead.
    pub async fn reclaim_space(&self, snapshots: &Arc<SnapshotStore>) {
        let Some(applied) = self.status().applied_index else { return };
        let (log, _) = self.databases();
        let held = log.maintenance().space_demand();
        if held.files + held.owed < LOG_BYTES_MIN || self.raft.trigger().snapshot().await.is_err() {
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
        // Whether or not it succeeds is for the log to tell.
        let _ = tokio::task::spawn_blocking(move || log.write_out()).await;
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
        let report = DiskReport { takes_data: true, sync: Some(Duration::from_micros(0x0201)) };
        let record = codec::encode(&[], &report);
        assert_eq!((record[0], &record[5..]), (1, &[1, 1, 2, 0, 0, 0, 0, 0, 0][..]));
        assert_eq!(codec::decode(&[], &record), Ok(report));
        let unknown = DiskReport { takes_data: false, sync: None };
        assert_eq!(codec::decode(&[], &codec::encode(&[], &unknown)), Ok(unknown));
    }
}
