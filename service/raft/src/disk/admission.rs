//! Admits only the commands and entries whose rows fit the disks. A committed entry cannot be refused any more, and until its rows
//! are flushed, no later delete can free anything.
//!
//! A measurement misses what is still on its way. So each admission is charged to a running total, and a measurement sets the limit
//! for that total.

use std::time::Duration;

use holdfast_core::SessionId;
use holdfast_core::domain::{
    Command, EtcdCommand, Fault, HistoryCommand, KEY_ROWS_MAX, LockCommand, Proposal, ReleaseAction,
    SessionRef, TxnOp, View,
};
use holdfast_core::limits::WRITTEN_BYTES_MAX;
use holdfast_storage::space::{EXHAUSTED_BYTES, Fullness};
use tokio::time::{Instant, sleep};

use super::FULL_BACKOFF;
use super::monitor::PORTION_BYTES_MIN;
use crate::types::{Entry, Payload};
use crate::{Handle, ProposeError, StateReader};

/// A value is in the log, in a flushed file, and in the output of that file's compaction.
pub(super) const VALUE_COPIES: u64 = 3;
/// A key is in the log and in its rows, each of them twice during a compaction. So is anything else in an entry.
const KEY_COPIES: u64 = 1 + 2 * KEY_ROWS_MAX;
/// A follower accepts this much before the blank entry of a new leader, however full it is.
const TAKEOVER_BYTES_MAX: usize = 64 << 10;
/// Records leave this much room for deletes, which can free space.
const LEFT_BY_RECORDS_BYTES: u64 = 16 << 20;
/// The time that a command waits for earlier ones to land, and for space to be reclaimed.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(3);
/// The disk is measured again after entries of this size. Another program may have taken space since the last measurement, and
/// a fast disk fills between two periodic ones.
const UNMEASURED_BYTES_MAX: usize = 4 << 20;
pub(super) const RECHECK_PERIOD: Duration = Duration::from_millis(10);

/// What a command does to the stored data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Demand {
    Data,
    /// Deleting a key adds to its history.
    Delete,
    /// So does the end of a session that has keys.
    SessionEnd,
    /// It ends nothing, but leaves a record that no delete can remove.
    Record,
    /// It deletes history. That takes space, and only the next compaction frees any.
    Trim,
    /// It ends something, or is small and rare.
    Essential,
}

/// The values of the running total at which new data, deletes and the ends of sessions stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) data: u64,
    pub(super) deletes: u64,
    pub(super) session_ends: u64,
}

impl Limits {
    pub(super) const NONE: Self = Self { data: u64::MAX, deletes: u64::MAX, session_ends: u64::MAX };
}

/// Running totals of the space that entries may take.
#[derive(Debug)]
pub(super) struct Ledger {
    admitted: u64,
    /// The part whose entries are applied or have failed.
    pub(super) settled: u64,
    /// The settled part at the start of this node's last measurement.
    pub(super) measured: u64,
    /// The limits that a quorum of the voters can follow.
    pub(super) quorum: Limits,
    /// The size of the entries since the last ones that caused a measurement.
    arrived: usize,
}

impl Default for Ledger {
    fn default() -> Self {
        Self { admitted: 0, settled: 0, measured: 0, quorum: Limits::NONE, arrived: 0 }
    }
}

/// The space of an entry that is not applied yet.
pub(crate) struct SpaceCharge {
    handle: Handle,
    bytes: u64,
}

impl Drop for SpaceCharge {
    fn drop(&mut self) {
        self.handle.inner.disks.ledger.lock().settled += self.bytes;
    }
}

/// Estimates the most space that a command takes at any time, from what it carries.
fn growth(command: &Command, entry_bytes: usize) -> u64 {
    let values = command.sent_value_bytes();
    VALUE_COPIES * values as u64 + KEY_COPIES * entry_bytes.saturating_sub(values) as u64
}

fn payload(entry: &Entry) -> Option<&bytes::Bytes> {
    if let Payload::Normal(proposal) = &entry.payload { Some(&proposal.0) } else { None }
}

impl Handle {
    /// Returns this node's spare bytes, less what was admitted since they were measured.
    fn uncharged(&self, ledger: &Ledger) -> u64 {
        self.inner.data.space().spare_bytes.saturating_sub(ledger.admitted - ledger.measured)
    }

    /// Returns the bytes that this node and a quorum have left for each purpose.
    fn room(&self, ledger: &Ledger) -> Limits {
        let space = self.inner.data.space();
        let spare = self.uncharged(ledger);
        let left =
            |own: u64, quorum: u64| spare.saturating_sub(own).min(quorum.saturating_sub(ledger.admitted));
        Limits {
            data: left(space.left_by_data(), ledger.quorum.data),
            deletes: left(space.left_by_deletes(), ledger.quorum.deletes),
            session_ends: left(space.left_by_session_ends(), ledger.quorum.session_ends),
        }
    }

    pub(super) fn room_for_deletes(&self) -> u64 {
        self.room(&self.inner.disks.ledger.lock()).deletes
    }

    /// Counts entries on their way to this node's log.
    fn note_arrival(&self, entry_bytes: usize) {
        let mut ledger = self.inner.disks.ledger.lock();
        ledger.arrived += entry_bytes;
        if UNMEASURED_BYTES_MAX <= ledger.arrived {
            ledger.arrived = 0;
            self.inner.disks.measure.notify_one();
        }
    }

    fn charge_if(&self, bytes: u64, fits: impl FnOnce(&Ledger) -> bool) -> Option<SpaceCharge> {
        let mut ledger = self.inner.disks.ledger.lock();
        fits(&ledger).then(|| {
            ledger.admitted += bytes;
            SpaceCharge { handle: self.clone(), bytes }
        })
    }

    /// On the leader, reserves the space for a command. The result must be kept until the command is applied.
    pub(crate) async fn admit_command(
        &self,
        command: &Command,
        entry_bytes: usize,
    ) -> Result<SpaceCharge, ProposeError> {
        self.note_arrival(entry_bytes);
        let bytes = growth(command, entry_bytes);
        let ends_sessions = self.inner.data.space().is_tight && !command.ended_sessions().is_empty();
        let most =
            if command.has_stored_cost() || ends_sessions { KEY_COPIES * WRITTEN_BYTES_MAX } else { 0 };
        match self.charge_if(bytes, |ledger| bytes + most < self.room(ledger).data) {
            Some(charge) => Ok(charge),
            None => Box::pin(self.admit_when_it_fits(command, bytes)).await,
        }
    }

    async fn admit_when_it_fits(
        &self,
        command: &Command,
        mut bytes: u64,
    ) -> Result<SpaceCharge, ProposeError> {
        let demand = self.demand(command);
        if command.has_stored_cost() {
            let handle = self.clone();
            let copy = command.clone();
            // Apply rejects a command whose cost cannot be found.
            if let Ok(Ok(Ok(cost))) =
                tokio::task::spawn_blocking(move || handle.read(|view| view.write_cost(&copy))).await
            {
                bytes =
                    bytes.max(cost.written * if demand == Demand::Data { VALUE_COPIES } else { KEY_COPIES });
            }
        }
        if demand == Demand::SessionEnd {
            let ended = command.ended_sessions();
            let handle = self.clone();
            let total = move || ended.iter().map(|id| handle.session_end_growth(id, u64::MAX)).sum();
            bytes = tokio::task::spawn_blocking(total).await.unwrap_or(bytes);
        }
        let fits = |ledger: &Ledger| {
            let room = self.room(ledger);
            match demand {
                // The last one crosses the limit, so that a node which refuses data also reports that it is full.
                Demand::Data => room.data > 0 && bytes <= room.deletes,
                Demand::Delete => bytes <= room.deletes,
                Demand::SessionEnd => bytes <= room.session_ends,
                Demand::Record => room.data > 0 || bytes + LEFT_BY_RECORDS_BYTES <= room.deletes,
                // Their jobs pace the trims.
                Demand::Trim | Demand::Essential => true,
            }
        };
        let deadline = Instant::now() + ADMISSION_TIMEOUT;
        while Instant::now() < deadline {
            self.check_space_for(command)?;
            if let Some(charge) = self.charge_if(bytes, fits) {
                return Ok(charge);
            }
            self.inner.disks.measure.notify_one();
            // While it waited, it would hold a permit that real releases need.
            if demand == Demand::Record {
                break;
            }
            sleep(RECHECK_PERIOD).await;
        }
        Err(if demand == Demand::Data { ProposeError::DiskReserve } else { ProposeError::DiskExhausted })
    }

    /// Estimates the space for the history of a session's keys. It stops counting above `limit`.
    fn session_end_growth(&self, id: &SessionId, limit: u64) -> u64 {
        // A failed read stops the node.
        KEY_COPIES * self.read(|view| view.session_end_bytes(id, limit / KEY_COPIES)).unwrap_or(0)
    }

    /// Returns those of the due sessions whose keys cannot be deleted yet for lack of space. The others fit into one entry.
    pub async fn sessions_without_space(&self, due: &[SessionRef]) -> Vec<SessionRef> {
        if !self.inner.data.space().is_tight || due.is_empty() {
            return Vec::new();
        }
        let handle = self.clone();
        let due = due.to_vec();
        let mut room = self.room(&self.inner.disks.ledger.lock()).session_ends;
        let lacks_space = move |session: &SessionRef| {
            let left = room.checked_sub(handle.session_end_growth(&session.id, room));
            room = left.unwrap_or(room);
            left.is_none()
        };
        tokio::task::spawn_blocking(|| due.into_iter().filter(lacks_space).collect())
            .await
            .unwrap_or_default()
    }

    /// On a follower, returns how many of the leader's entries it has space for. It waits a moment before it returns 0.
    pub(crate) async fn admit_entries(&self, entries: &[Entry]) -> usize {
        self.note_arrival(entries.iter().filter_map(payload).map(bytes::Bytes::len).sum());
        if !self.inner.data.space().is_tight {
            return entries.len();
        }
        // A new leader serves nothing, not even keepalives, until its blank entry is committed.
        if let Some(blank) = entries.iter().rposition(|entry| matches!(entry.payload, Payload::Blank))
            && entries[..blank].iter().filter_map(payload).map(bytes::Bytes::len).sum::<usize>()
                <= TAKEOVER_BYTES_MAX
            && self.inner.health.leader_commit() < entries[blank].log_id.index
        {
            return blank + 1;
        }
        let deadline = Instant::now() + FULL_BACKOFF;
        loop {
            let is_last_try = deadline <= Instant::now();
            let mut log_bytes = 0;
            let admit = |entry: &Entry| {
                log_bytes += payload(entry).map_or(0, |bytes| bytes.len() as u64);
                // No quorum has stored it meanwhile, and releases could not be committed after it.
                let is_needed = is_last_try && self.inner.health.leader_commit() < entry.log_id.index;
                self.admit_entry(entry, log_bytes, is_needed)
            };
            let charges: Vec<_> = entries.iter().map_while(admit).collect();
            let count = charges.len();
            if let Some(last) = entries[..count].last().map(|entry| entry.log_id.index) {
                let handle = self.clone();
                tokio::spawn(async move {
                    handle.wait_applied_for(last, ADMISSION_TIMEOUT).await;
                    drop(charges);
                });
            }
            if count > 0 || is_last_try {
                return count;
            }
            self.inner.disks.measure.notify_one();
            sleep(RECHECK_PERIOD).await;
        }
    }

    /// Reserves the space for an entry, which makes the log grow by `log_bytes` together with those before it.
    fn admit_entry(&self, entry: &Entry, log_bytes: u64, is_needed: bool) -> Option<SpaceCharge> {
        let space = self.inner.data.space();
        if space.fullness == Fullness::Exhausted
            || space.free_bytes + space.reserve_bytes < EXHAUSTED_BYTES + log_bytes
        {
            return None;
        }
        let Some((encoded, Ok(Proposal { command, .. }))) =
            payload(entry).map(|bytes| (bytes, Proposal::decode(bytes)))
        else {
            return self.charge_if(0, |_| true);
        };
        let bytes = growth(&command, encoded.len());
        // The other half is for the compaction, for which the margin leaves some room.
        self.charge_if(bytes, |ledger| space.left_by_replication() + bytes / 2 <= self.uncharged(ledger))
            .or_else(|| {
                let demand = self.demand(&command);
                self.charge_if(bytes, |ledger| {
                    is_needed
                        || demand == Demand::Essential
                        || (demand == Demand::Trim && self.has_reclaimed(ledger))
                })
            })
    }

    /// Whether flushes and compactions have caught up with the admitted entries. The leader paces trims only by a quorum, so a
    /// slower member that took them all would fill the space in which it has to compact them.
    fn has_reclaimed(&self, ledger: &Ledger) -> bool {
        let space = self.inner.data.space();
        let unflushed = (space.free_bytes + space.reserve_bytes).saturating_sub(self.uncharged(ledger));
        unflushed < PORTION_BYTES_MIN && !self.inner.state.current().is_compacting()
    }

    fn demand(&self, command: &Command) -> Demand {
        if self.adds_data(command) {
            return Demand::Data;
        }
        if matches!(
            command.inner(),
            Command::Compact(_) | Command::History(HistoryCommand::Trim(_) | HistoryCommand::Erase(_))
        ) {
            return Demand::Trim;
        }
        if self.read(|view| view.leaves_only_a_record(command)) == Ok(true) {
            return Demand::Record;
        }
        if command.ended_sessions().iter().any(|id| self.session_end_growth(id, 0) > 0) {
            Demand::SessionEnd
        } else if command.writes_keys() && self.read(|view| view.only_releases(command)) != Ok(true) {
            Demand::Delete
        } else {
            Demand::Essential
        }
    }

    /// Rejects a command for which there is no space, whatever its size.
    pub(crate) fn check_space_for(&self, command: &Command) -> Result<(), ProposeError> {
        if self.is_full() && self.adds_data(command) {
            Err(ProposeError::DiskReserve)
        } else if self.inner.data.space().fullness == Fullness::Exhausted {
            Err(ProposeError::DiskExhausted)
        } else {
            Ok(())
        }
    }

    /// Waits until this node's own disk has no space for more data.
    pub(crate) async fn wait_until_full(&self) {
        // The sender lives as long as the handle.
        let _ = self.inner.data.watch_space().wait_for(|space| space.fullness != Fullness::Ample).await;
    }

    fn adds_data(&self, command: &Command) -> bool {
        match command {
            Command::As { command, .. }
            | Command::Annotated { command, .. }
            | Command::Holding { command, .. } => self.adds_data(command),
            // The policy is small and bounded, and a full disk must not prevent a revocation or a key rotation.
            Command::Access(_)
            | Command::SetEncryptionKey { .. }
            | Command::NoteLease(_)
            | Command::Operate(_)
            | Command::Succession(_) => false,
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
                LockCommand::Forfeit { .. }
                | LockCommand::Downgrade { .. }
                | LockCommand::Close(_)
                | LockCommand::Revoke { .. }
                | LockCommand::RevokeSession { .. }
                | LockCommand::Confirm { .. }
                | LockCommand::Withdraw { .. },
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
            Command::Acquire(acquire)
            | Command::Lock(
                LockCommand::Acquire { acquire, .. } | LockCommand::AcquireProvisionally { acquire, .. },
            ) => !self.exists(|view| Ok(view.claim(&acquire.claim)?.is_some())),
            Command::AcquireSet(acquire) => {
                !self.exists(|view| Ok(view.lock_set(&acquire.namespace, &acquire.claim)?.is_some()))
            }
        }
    }

    fn exists(&self, lookup: impl FnOnce(&View<'_, StateReader<'_>>) -> Result<bool, Fault>) -> bool {
        self.read(lookup).unwrap_or(false)
    }
}
