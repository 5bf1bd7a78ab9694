//! The interface of the Raft layer: proposals, reads and status. It exposes no openraft type.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use holdfast_core::access::Policy;
use holdfast_core::domain::{Applied, Class, Command, EtcdCommand, Fault, Proposal, ReplayKey, View};
use holdfast_core::{LeaderId, LogTime, NodeId, Revision, limits};
use holdfast_peer::PeerPool;
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::state_db::StateHandle;
use holdfast_storage::sticky_error::StickyError;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::LinearizerOption;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};

use crate::applied::{AppliedPosition, ClusterLineage};
use crate::counters::{IncomingBytes, RaftCounters};
use crate::disk::DiskState;
use crate::encryption::Encryption;
use crate::failure::ClassifiedError;
use crate::fencing::FencingWindow;
use crate::health::Health;
use crate::health::consistency::ConsistencyCheck;
use crate::health::fast_failover::SuspendedLease;
use crate::membership::level::{LevelUnsupported, Levels, level_of};
use crate::replication::commit_notice::UrgentCommits;
use crate::replication::log_store::LogStore;
use crate::replication::proposer::Proposer;
use crate::replication::read_index::ReadIndexBatcher;
use crate::retirement::PendingRetirements;
use crate::state_machine::leader_of;
use crate::status::Status;
use crate::{HoldfastRaft, StateReader};

/// The limit of proposals in flight on one node. A longer queue would not increase throughput.
pub(super) const IN_FLIGHT_MAX: usize = 4_096;
/// Additional capacity for urgent proposals, so that releases succeed under overload. It exceeds the number of
/// API connections, each of which has one request at a time, so no release is rejected.
pub(super) const IN_FLIGHT_RESERVE: usize = 32_768;
/// A queued proposal of this size is rejected if the disk fills up meanwhile, because the queue could use up the disk reserve.
/// [`IN_FLIGHT_MAX`] smaller ones cannot.
const RECHECKED_BYTES_MIN: usize = 1 << 10;
/// The time after which the outcome of a proposal is reported as unknown.
pub(crate) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read waits for the round that confirms the leader.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a read waits for the revision that it asks for.
const REVISION_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a proposal has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not applied: the proposal was never appended.
    #[error("this node is not the leader")]
    NotLeading,
    /// Not applied: the proposal was never appended, because earlier ones are waiting for a quorum.
    #[error("the leader cannot reach a quorum")]
    NoQuorum,
    /// Not applied: the proposal was never appended.
    #[error("too many proposals are in flight")]
    Overloaded,
    /// Not applied: the proposal was never appended, because the disks lack free space for it.
    #[error("not enough free disk space")]
    DiskReserve,
    /// Not applied: the proposal was never appended. It adds no data, but the reserve has no room for it.
    #[error("the disk reserve is used up")]
    DiskExhausted,
    /// Not applied: the proposal was never appended.
    #[error("entry of {bytes} bytes exceeds the limit of {bytes_max} bytes")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// Not applied: the proposal was never appended, because it needs a cluster level that some members lack.
    #[error(transparent)]
    LevelUnsupported(#[from] LevelUnsupported),
    /// Not applied: the proposal was never appended.
    #[error("the cluster is retired")]
    Retired,
    /// The proposal may have been applied, or may be applied later.
    #[error("{reason}")]
    Unknown {
        /// The cause.
        reason: String,
    },
}

/// The reason why a read failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This node is not the leader.
    #[error("this node is not the leader")]
    NotLeading,
    /// No quorum confirmed the leader in time.
    #[error("timed out waiting for a quorum to confirm the leader")]
    NoQuorum,
    /// A successor may have newer data.
    #[error("the cluster is retired")]
    Retired,
    /// The node did not reach the revision in time.
    #[error("timed out waiting for revision {wanted}; this node is at revision {revision}")]
    NotReached {
        /// The requested revision.
        wanted: u64,
        /// This node's revision.
        revision: u64,
    },
    /// The state cannot be read, and the node is about to stop.
    #[error("{reason}")]
    Failed {
        /// The storage error.
        reason: String,
    },
}

impl From<Fault> for ReadError {
    fn from(fault: Fault) -> Self {
        Self::Failed { reason: fault.to_string() }
    }
}

/// The result of a read-index round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ConfirmedReadIndex {
    /// The leadership at the start of the round.
    leader: LeaderId,
    /// The commit index at the start of the round.
    committed: u64,
}

/// Runs one heartbeat round to confirm that this node leads.
pub(super) async fn confirm(raft: &HoldfastRaft) -> Result<ConfirmedReadIndex, ReadError> {
    let option = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(READ_TIMEOUT);
    match raft.get_read_linearizer(option).await {
        Ok(linearizer) => {
            let read = *linearizer.read_log_id().log_id();
            Ok(ConfirmedReadIndex { leader: leader_of(&read), committed: read.index })
        }
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(ReadError::NotLeading),
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(ReadError::NoQuorum),
        Err(RaftError::Fatal(fatal)) => Err(ReadError::Failed { reason: fatal.to_string() }),
    }
}

/// The error for a read during shutdown.
pub(super) fn stopped() -> ReadError {
    ReadError::Failed { reason: "Raft has stopped".to_owned() }
}

/// The Raft instance of one node. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(super) raft: HoldfastRaft,
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) pool: PeerPool,
    /// The peer address that this process advertises; set by `addresses`.
    pub(super) advertised: OnceLock<String>,
    pub(super) suspended_lease: SuspendedLease,
    pub(super) data: Arc<DataDir>,
    pub(super) log: LogStore,
    pub(super) state: StateHandle,
    pub(super) disks: DiskState,
    pub(super) encryption: Encryption,
    pub(super) health: Health,
    pub(super) retirements: PendingRetirements,
    pub(super) fencing: FencingWindow,
    /// It changes once, after the data directory has.
    pub(super) is_standby: watch::Sender<bool>,
    pub(super) lineage: watch::Receiver<Arc<ClusterLineage>>,
    /// Held during a scrub.
    pub(super) scrubbing: tokio::sync::Mutex<()>,
    /// The erasures that are known to be scrubbed.
    pub(super) scrubbed: AtomicU64,
    pub(super) scrub_failure: Mutex<Option<String>>,
    pub(super) status: watch::Receiver<Arc<Status>>,
    /// Notified after each change of [`Status::leadership`].
    pub(super) leadership_changed: Arc<Notify>,
    pub(super) applied: watch::Receiver<AppliedPosition>,
    pub(super) releases_changed: watch::Receiver<()>,
    pub(super) policy: watch::Receiver<Arc<Policy>>,
    pub(super) in_flight: Semaphore,
    pub(super) reserve: Semaphore,
    pub(super) clock: Mutex<Option<ClockBase>>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) read_index: ReadIndexBatcher<ConfirmedReadIndex>,
    /// Maintained by `commit_notice`.
    pub(super) urgent_commit: watch::Sender<UrgentCommits>,
    pub(super) counters: Arc<RaftCounters>,
    pub(super) consistency: ConsistencyCheck,
    pub(super) levels: Arc<Levels>,
}

/// The replicated clock when a leadership began to serve. The leader adds its own monotonic time to it.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClockBase {
    leader: LeaderId,
    time: LogTime,
    at: Instant,
}

impl Handle {
    /// Returns this node's view of the cluster.
    pub fn status(&self) -> Arc<Status> {
        self.inner.status.borrow().clone()
    }

    /// Subscribes to [`Handle::status`].
    pub fn watch_status(&self) -> watch::Receiver<Arc<Status>> {
        self.inner.status.clone()
    }

    /// Returns the progress of the snapshot that this node is receiving or installing.
    pub fn incoming_snapshot(&self) -> Option<IncomingBytes> {
        self.inner.counters.incoming_snapshot()
    }

    /// Returns the position up to which this node has applied the log.
    pub fn applied(&self) -> AppliedPosition {
        *self.inner.applied.borrow()
    }

    /// Returns the revision that this node has applied.
    pub fn revision(&self) -> Revision {
        self.applied().revision
    }

    /// Returns the id of this node.
    pub fn node_id(&self) -> NodeId {
        self.inner.status.borrow().node
    }

    /// Returns the id of the cluster, once this node belongs to one. It changes only on a standby, at a takeover.
    pub fn cluster_id(&self) -> Option<String> {
        self.inner.data.cluster_id()
    }

    /// Returns the cluster of this node's state, with its predecessors and its successor.
    pub fn lineage(&self) -> Arc<ClusterLineage> {
        Arc::clone(&self.inner.lineage.borrow())
    }

    /// Subscribes to [`Handle::lineage`].
    pub fn watch_lineage(&self) -> watch::Receiver<Arc<ClusterLineage>> {
        self.inner.lineage.clone()
    }

    /// Returns this node's access policy. A change is published before its entry is written or notified, so the result is
    /// never older than a view or an event that the caller already has.
    pub fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.inner.policy.borrow())
    }

    /// Subscribes to [`Handle::policy`].
    pub fn watch_policy(&self) -> watch::Receiver<Arc<Policy>> {
        self.inner.policy.clone()
    }

    /// Returns the policy at the revision of `view`. It is read from the view only if it has changed since.
    ///
    /// # Errors
    /// [`Fault`] when the view cannot be read.
    pub fn policy_of(&self, view: &View<'_, StateReader<'_>>) -> Result<Arc<Policy>, Fault> {
        let latest = self.policy();
        if latest.revision() == view.policy_revision()? { Ok(latest) } else { view.policy().map(Arc::new) }
    }

    /// Returns a channel that changes after this node has applied a command on releases, or has replaced its state.
    pub fn watch_releases(&self) -> watch::Receiver<()> {
        self.inner.releases_changed.clone()
    }

    /// Waits, without a timeout, until this node has applied the entry at `index`.
    pub(crate) async fn wait_applied(&self, index: u64) {
        let mut applied = self.inner.applied.clone();
        // The channel closes only during shutdown.
        let _ = applied.wait_for(|mark| Some(index) <= mark.index).await;
    }

    /// Returns the state of the consistency check.
    pub(super) fn consistency(&self) -> &ConsistencyCheck {
        &self.inner.consistency
    }

    /// Proposals that have no outcome yet.
    pub fn proposals_pending(&self) -> usize {
        let free = self.inner.in_flight.available_permits() + self.inner.reserve.available_permits();
        IN_FLIGHT_MAX + IN_FLIGHT_RESERVE - free
    }

    /// The leader's reading of the replicated clock: never a wall clock, and the same base for a whole leadership.
    fn time_of(&self, leader: LeaderId) -> LogTime {
        let mut base = self.inner.clock.lock();
        let current = match *base {
            Some(current) if current.leader == leader => current,
            Some(_) | None => {
                let time = self.applied().time.max(self.inner.log.clock.lock().reading());
                *base.insert(ClockBase { leader, time, at: Instant::now() })
            }
        };
        let elapsed_ms = u64::try_from(current.at.elapsed().as_millis()).unwrap_or(u64::MAX);
        current.time.after_ms(elapsed_ms)
    }

    /// The replicated clock as this node reads it: moving while it leads, at the last applied entry otherwise.
    pub fn log_time(&self) -> LogTime {
        match self.status().leading {
            Some(leader) => self.time_of(leader),
            None => self.applied().time,
        }
    }

    /// Returns the replicated clock for display. A node that does not lead adds the time since it applied the last entry.
    pub fn current_time(&self) -> LogTime {
        if self.status().leading.is_some() {
            return self.log_time();
        }
        let applied = self.applied();
        let elapsed_ms = applied.at.map_or(0, |at| at.elapsed().as_millis());
        applied.time.after_ms(u64::try_from(elapsed_ms).unwrap_or(u64::MAX))
    }

    /// Returns the class of a command in this node's state.
    pub fn class_of(&self, command: &Command) -> Class {
        // Most commands need no view. A failed read stops the node.
        let of_state = command.may_release_keys().then(|| self.read(|view| view.class_of(command)).ok());
        of_state.flatten().unwrap_or_else(|| command.class())
    }

    /// Appends a command to the log, and waits until it is committed and applied on this node.
    pub async fn propose(
        &self,
        command: Command,
        replay: Option<ReplayKey>,
    ) -> Result<Applied, ProposeError> {
        let Some(leader) = self.inner.status.borrow().leading else { return Err(ProposeError::NotLeading) };
        if self.awaits_first_key() {
            return Err(ProposeError::NotLeading);
        }
        self.check_may_propose(&command)?;
        self.check_space_for(&command)?;
        let level = level_of(&command);
        self.require_level(&command).await?;
        let class = self.class_of(&command);
        if class.is_awaited {
            self.announce_next_commit();
        }
        let permit = self.inner.in_flight.try_acquire();
        let permit =
            permit.or_else(|full| if class.is_urgent { self.inner.reserve.try_acquire() } else { Err(full) });
        let Ok(permit) = permit else { return Err(ProposeError::Overloaded) };
        let proposal = Proposal { level, time: self.time_of(leader), replay, command };
        let bytes = proposal.encode();
        let is_batch = matches!(
            proposal.command.inner(),
            Command::WriteBatch(_) | Command::Tree(_) | Command::Etcd(EtcdCommand::Txn { .. })
        );
        let bytes_max = if matches!(proposal.command.inner(), Command::Tree(_)) {
            limits::TREE_ENTRY_BYTES_MAX
        } else if is_batch {
            limits::BATCH_ENTRY_BYTES_MAX
        } else {
            limits::ENTRY_BYTES_MAX
        };
        if bytes_max < bytes.len() {
            return Err(ProposeError::TooLarge { bytes: bytes.len(), bytes_max });
        }
        if !class.is_urgent && !self.log_admits(bytes.len()) {
            return Err(ProposeError::Overloaded);
        }
        let _space = self.admit_command(&proposal.command, bytes.len()).await?;
        let term = Self::bound_term().unwrap_or(leader.term.0);
        let is_large = bytes.len() >= RECHECKED_BYTES_MIN;
        let mut proposed = self.inner.proposer.propose(&self.raft, bytes, class, term);
        // Checked after queueing, so that a concurrent quorum loss either rejects this proposal or is seen here.
        if self.has_lost_quorum() && proposed.cancel() {
            return Err(ProposeError::NoQuorum);
        }
        let outcome = tokio::time::timeout(PROPOSE_TIMEOUT, async {
            if is_large {
                tokio::select! {
                    biased;
                    outcome = proposed.outcome() => return outcome,
                    () = Box::pin(self.wait_until_full()) => {}
                }
                if let Err(error) = self.check_space_for(&proposal.command)
                    && proposed.cancel()
                {
                    return Err(error);
                }
            }
            proposed.outcome().await
        })
        .await;
        drop(permit);
        if class.is_awaited {
            // The index above was an estimate.
            self.announce_commit();
        }
        match outcome {
            Ok(outcome) => outcome,
            Err(_) if proposed.cancel() => Err(ProposeError::NoQuorum),
            Err(_) => Err(ProposeError::Unknown { reason: "timed out waiting for a quorum".to_owned() }),
        }
    }

    /// Waits at most `timeout` until another proposal is queued. One that is made right after that joins the same group.
    pub async fn wait_for_next_proposal(&self, timeout: Duration) {
        let _ = tokio::time::timeout(timeout, self.inner.proposer.queued.notified()).await;
    }

    /// Waits until a quorum has confirmed this node's leadership in a round that began after this call, and until the
    /// entries committed by then are applied. Concurrent reads share a round.
    ///
    /// # Errors
    /// [`ReadError`] when this node does not lead or cannot reach a quorum, or the cluster is retired.
    pub async fn confirm_leadership(&self) -> Result<(), ReadError> {
        self.confirm_even_if_retired().await?;
        self.check_not_retired()
    }

    /// Like [`Handle::confirm_leadership`], for work that concerns this cluster alone, and not its successor.
    pub async fn confirm_even_if_retired(&self) -> Result<(), ReadError> {
        self.confirm(|_, _| true).await.map(drop)
    }

    /// Like [`Handle::confirm_leadership`], but does not wait for committed entries to be applied if the leadership is
    /// unchanged. Returns the commit index.
    ///
    /// The state then contains every write that was acknowledged to its client: a leader responds only after applying,
    /// and applies all entries of earlier leaders before it serves. Unlike a linearizable read, it may miss a change
    /// that another node has applied and shown to its clients. It never waits for a disk.
    ///
    /// # Errors
    /// [`ReadError`] when this node does not lead or cannot reach a quorum, or the cluster may be retired.
    pub async fn confirm_unbroken_leadership(&self) -> Result<u64, ReadError> {
        let committed = self.confirm(|before, now| before != now).await?;
        self.check_may_renew()?;
        Ok(committed)
    }

    /// Confirms the leadership. `catches_up` receives the leadership before and during the round, and returns whether
    /// to wait until the commit index is applied.
    async fn confirm(&self, catches_up: impl Fn(LeaderId, LeaderId) -> bool) -> Result<u64, ReadError> {
        let Some(before) = self.inner.status.borrow().leading else { return Err(ReadError::NotLeading) };
        if seeded_bugs::active(SeededBug::LeadershipUnconfirmed) {
            return Ok(0);
        }
        if self.has_lost_quorum() {
            return Err(ReadError::NoQuorum);
        }
        let confirmed = async {
            let ConfirmedReadIndex { leader, committed } = self.inner.read_index.confirm().await?;
            if catches_up(before, leader) {
                let mut applied = self.inner.applied.clone();
                let reached = applied.wait_for(|mark| Some(committed) <= mark.index).await;
                reached.map_err(|_| stopped())?;
            }
            Ok(committed)
        };
        tokio::time::timeout(READ_TIMEOUT, confirmed).await.unwrap_or(Err(ReadError::NoQuorum))
    }

    /// Waits at most `timeout` until this node has applied an entry. Returns whether it has.
    pub async fn wait_applied_for(&self, index: u64, timeout: Duration) -> bool {
        // In another history than the leader's, the index names another entry.
        let is_applied = || Some(index) <= self.applied().index && self.check_same_history().is_ok();
        // The wait also ends when Raft stops.
        is_applied()
            || (tokio::time::timeout(timeout, self.wait_applied(index)).await.is_ok() && is_applied())
    }

    /// Waits until this node has applied a revision.
    ///
    /// # Errors
    /// [`ReadError::NotReached`] on timeout.
    pub async fn wait_revision(&self, wanted: u64) -> Result<(), ReadError> {
        let mut applied = self.inner.applied.clone();
        let reached = applied.wait_for(|mark| wanted <= mark.revision.as_u64());
        match tokio::time::timeout(REVISION_TIMEOUT, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => {
                Err(ReadError::NotReached { wanted, revision: self.applied().revision.as_u64() })
            }
        }
    }

    /// Stops Raft: the node proposes, votes and applies no more. Cancel-safe.
    pub async fn shutdown(&self) {
        // If openraft's future is dropped while it waits, every later call to openraft panics.
        let raft = self.raft.clone();
        if let Ok(Err(error)) | Err(error) = tokio::spawn(async move { raft.shutdown().await }).await {
            tracing::warn!(%error, "Raft shutdown failed");
        }
    }

    /// Returns the first failure of this node's storage. After any such failure the node must stop.
    pub fn storage_failure(&self) -> Option<ClassifiedError> {
        let state = self.inner.state.current();
        let sticky_errors =
            [self.inner.log.sticky_error(), state.sticky_error(), self.inner.data.sticky_error()];
        if let Some(error) = sticky_errors.into_iter().find_map(StickyError::error) {
            return Some(ClassifiedError::of(error));
        }
        self.raft.metrics().borrow_watched().running_state.as_ref().err().and_then(ClassifiedError::in_fatal)
    }

    /// Lets the writes that wait for disk space fail, and all later ones that find none. Only for a node that stops.
    pub fn stop_waiting_for_space(&self) {
        self.inner.data.volume().stop_waiting();
    }

    /// Checks the log's files a last time, while the content of a lost one can still be saved from memory.
    ///
    /// # Errors
    /// The storage error that this check detects. The check is skipped if the log has already failed.
    pub async fn check_log_files(&self) -> Result<(), ClassifiedError> {
        let failure = self.inner.log.sticky_error();
        if failure.error().is_some() {
            return Ok(());
        }
        let handle = self.clone();
        // A failure is sticky.
        let _ = tokio::task::spawn_blocking(move || handle.databases().0.recheck_files()).await;
        failure.error().map_or(Ok(()), |error| Err(ClassifiedError::of(error)))
    }

    /// Makes the state durable, so that the next start replays fewer entries.
    pub async fn flush(&self) {
        let state = self.inner.state.current();
        let can_flush = state.maintenance().space_demand().unflushed < self.inner.data.space().free_bytes;
        // A failed disk is left untouched, and a full one keeps its reserve for the next start.
        if self.storage_failure().is_some() || !can_flush {
            return;
        }
        match tokio::task::spawn_blocking(move || state.flush()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to flush the state; the next start replays the Raft log")
            }
            Err(error) => {
                tracing::warn!(%error, "failed to flush the state; the next start replays the Raft log")
            }
        }
    }

    /// Passes a consistent view of this node's state to `reader`, which must not wait for anything.
    ///
    /// # Errors
    /// [`ReadError::Failed`] when the storage fails.
    pub fn read<T>(
        &self,
        reader: impl FnOnce(&View<'_, StateReader<'_>>) -> Result<T, Fault>,
    ) -> Result<T, ReadError> {
        let state = self.inner.state.current();
        Ok(state.read(|rows| reader(&View::new(&StateReader::new(rows))))?)
    }
}
