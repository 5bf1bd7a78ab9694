//! Disk health and free space.
//!
//! ```text
//!   monitor ── own space ──┬─▶ admission: which commands and entries fit
//!   members ── theirs ─────┴─▶ reclaim: purges the log, and asks for compactions
//! ```
//!
//! All of this works with estimates. `holdfast_storage::volume` handles a write that finds the disk full nevertheless.

mod admission;
mod members;
mod monitor;
mod reclaim;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_peer::{CallChannel, Peer};
use holdfast_storage::log_db::LogDb;
use holdfast_storage::log_sync::SyncStats;
use holdfast_storage::record::RecordKind;
use holdfast_storage::space::Fullness;
use holdfast_storage::state_db::StateDb;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::members::CopiesBlocked;
pub(crate) use self::members::KIND_SPACE;
use crate::codec::{Encoded, Malformed, PayloadReader};
use crate::handle::Handle;
use crate::replication::network::{KIND_DISK, decode_response};
use crate::replication::retention::LogAdmission;

/// The time that a member has to return its disk report, which it serves from memory.
const REPORT_TIMEOUT: Duration = Duration::from_millis(500);
/// The time that a full node delays its rejection of entries or a snapshot, because the leader retries immediately.
pub(super) const FULL_BACKOFF: Duration = Duration::from_secs(1);

/// The health of a node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskReport {
    /// Whether it has free space for more data.
    pub has_space: bool,
    /// The log sync latency: the time that the next sync may take.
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
    /// On the leader: whether so many other members are full that no quorum can store more data.
    others_are_full: AtomicBool,
    /// The admission limits of this node's log.
    pub(super) log: LogAdmission,
    ledger: Mutex<admission::Ledger>,
    members: Mutex<members::MemberSpaces>,
    /// Makes the monitor measure now.
    measure: Notify,
    /// See [`Handle::is_compacting`].
    is_compacting: AtomicBool,
    compaction_warned_at: Mutex<Option<Instant>>,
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
        let sync = Some(self.syncs().expected());
        DiskReport { has_space: self.inner.data.space().fullness == Fullness::Ample, sync }
    }

    /// The databases of this node.
    pub fn databases(&self) -> (Arc<LogDb>, Arc<StateDb>) {
        (self.inner.log.db(), self.inner.state.current())
    }

    /// Measures the free space and reclaims it. Runs for the life of the node.
    pub async fn manage_space(self) {
        // Each may wait for the disk, and only another one may be able to free it.
        tokio::join!(
            self.monitor_space(),
            self.reclaim_log(),
            self.reclaim_state(),
            self.survey_files(),
            self.while_leading(|_| self.relieve_full_members())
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
