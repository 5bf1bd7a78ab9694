//! The rest of the program's view of the consensus: propose, read, look. No type of the consensus library leaves here.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use holdfast_core::domain::{Applied, Command, Fault, Level, Proposal, ReplayKey, View};
use holdfast_core::{LeaderId, LogTime, limits};
use holdfast_peer::PeerPool;
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::space::Fullness;
use holdfast_storage::state_db::StateHandle;
use holdfast_storage::sticky_error::StickyError;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{Fatal, LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::LinearizerOption;
use tokio::sync::{Semaphore, watch};

use crate::applied::AppliedPosition;
use crate::consistency::ConsistencyCheck;
use crate::counters::{IncomingBytes, RaftCounters};
use crate::disk::DiskState;
use crate::fast_failover::SuspendedLease;
use crate::level::{LevelUnsupported, Levels, level_of};
use crate::log_store::LogStore;
use crate::proposer::{ProposalPriority, Proposer};
use crate::read_index::ReadIndexBatcher;
use crate::state_machine::leader_of;
use crate::status::Status;
use crate::{HoldfastRaft, StateReader};

/// Proposals in flight on one node. Beyond that, more waiting does not make anything faster.
pub(super) const IN_FLIGHT_MAX: usize = 4_096;
/// Proposals in flight beyond that, for what frees something: under overload releases must still get through.
/// It exceeds the number of API connections, each of which has one request at a time, so no release is refused.
const IN_FLIGHT_RESERVE: usize = 32_768;
/// How long a proposal may take before its outcome is called unknown.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read waits for the round that confirms the leader.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a read waits for the revision that it asks for.
const REVISION_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a proposal has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// It was never handed to the log: certainly not applied.
    #[error("this node is not the leader")]
    NotLeading,
    /// It was never handed to the log, because those before it wait for a majority: certainly not applied.
    #[error("the leader cannot reach a quorum")]
    NoQuorum,
    /// It was never handed to the log: certainly not applied.
    #[error("too many proposals are in flight")]
    Overloaded,
    /// It was never handed to the log, because too little room is left on the disks for what it adds: certainly not applied.
    #[error("not enough free disk space")]
    DiskReserve,
    /// It was never handed to the log: certainly not applied.
    #[error("entry of {bytes} bytes exceeds the limit of {bytes_max} bytes")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The bound.
        bytes_max: usize,
    },
    /// It needs a cluster level that some members lack. It was never handed to the log: certainly not applied.
    #[error(transparent)]
    LevelUnsupported(#[from] LevelUnsupported),
    /// It may or may not be applied, now or later.
    #[error("{reason}")]
    Unknown {
        /// What happened.
        reason: String,
    },
}

/// Why a read could not be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Only the leader answers for the cluster.
    #[error("this node is not the leader")]
    NotLeading,
    /// No majority confirmed the leader in time.
    #[error("timed out waiting for a quorum to confirm the leader")]
    NoQuorum,
    /// The revision did not come in time.
    #[error("timed out waiting for revision {wanted}; this node is at revision {revision}")]
    NotReached {
        /// What was asked for.
        wanted: u64,
        /// Where this node is.
        revision: u64,
    },
    /// The state cannot be read; the node is about to end.
    #[error("{reason}")]
    Failed {
        /// What the storage said.
        reason: String,
    },
}

impl From<Fault> for ReadError {
    fn from(fault: Fault) -> Self {
        Self::Failed { reason: fault.to_string() }
    }
}

/// What only ends things goes before new work, and gets through when there is too much of that.
fn priority_of(command: &Command) -> ProposalPriority {
    match command {
        Command::EndSession { .. }
        | Command::Release { .. }
        | Command::ForceRelease { .. }
        | Command::CancelWait(_)
        | Command::Expire(_)
        | Command::Tick
        | Command::Compact(_)
        | Command::Found { .. } => ProposalPriority::High,
        Command::CreateNamespace { .. }
        | Command::DeleteNamespace { .. }
        | Command::CreateSession { .. }
        | Command::Acquire(_)
        | Command::PutConfig(_)
        | Command::DeleteConfig(_)
        | Command::RollbackConfig(_)
        | Command::Txn(_)
        | Command::AcquireSet(_)
        | Command::Proclaim(_) => ProposalPriority::Normal,
    }
}

/// What a round confirms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ConfirmedReadIndex {
    /// The leadership that lasted when the round began.
    leader: LeaderId,
    /// The index of what was committed then.
    committed: u64,
}

/// One round that confirms that this node leads.
pub(super) async fn confirm(raft: &HoldfastRaft) -> Result<ConfirmedReadIndex, ReadError> {
    let option = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(READ_TIMEOUT);
    match raft.get_read_linearizer(option).await {
        Ok(linearizer) => {
            let read = linearizer.read_log_id().log_id();
            Ok(ConfirmedReadIndex { leader: leader_of(read), committed: read.index })
        }
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Err(ReadError::NotLeading),
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(ReadError::NoQuorum),
        Err(RaftError::Fatal(fatal)) => Err(ReadError::Failed { reason: fatal.to_string() }),
    }
}

/// The node ends.
pub(super) fn stopped() -> ReadError {
    ReadError::Failed { reason: "Raft has stopped".to_owned() }
}

/// The consensus of one node. Cheap to clone.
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
    status: watch::Receiver<Arc<Status>>,
    applied: watch::Receiver<AppliedPosition>,
    pub(super) in_flight: Semaphore,
    reserve: Semaphore,
    clock: Mutex<Option<ClockBase>>,
    pub(super) proposer: Arc<Proposer>,
    read_index: ReadIndexBatcher<ConfirmedReadIndex>,
    /// Whether this node leads without a majority; kept by `majority`.
    pub(super) quorum_lost: watch::Sender<bool>,
    /// Whether this node was removed from its cluster; kept by `removal`.
    pub(super) removed: watch::Sender<bool>,
    /// When a leader last sent something to this node.
    last_leader_contact: Mutex<Option<Instant>>,
    pub(super) counters: Arc<RaftCounters>,
    consistency: ConsistencyCheck,
    pub(super) levels: Arc<Levels>,
}

/// What a handle is made of.
pub(super) struct HandleParts {
    pub(super) raft: HoldfastRaft,
    pub(super) pool: PeerPool,
    pub(super) data: Arc<DataDir>,
    pub(super) log: LogStore,
    pub(super) state: StateHandle,
    pub(super) counters: Arc<RaftCounters>,
    pub(super) consistency: ConsistencyCheck,
    pub(super) levels: Arc<Levels>,
    pub(super) status: watch::Receiver<Arc<Status>>,
    pub(super) applied: watch::Receiver<AppliedPosition>,
    pub(super) read_index: ReadIndexBatcher<ConfirmedReadIndex>,
    pub(super) quorum_lost: watch::Sender<bool>,
}

/// The reading of the replicated clock when a leadership began to serve: the leader adds its own monotonic time.
#[derive(Debug, Clone, Copy)]
struct ClockBase {
    leader: LeaderId,
    time: LogTime,
    at: Instant,
}

impl Handle {
    /// The handle of a running consensus.
    pub(super) fn new(parts: HandleParts) -> Self {
        let HandleParts {
            raft,
            pool,
            data,
            log,
            state,
            counters,
            consistency,
            levels,
            status,
            applied,
            read_index,
            quorum_lost,
        } = parts;
        let (in_flight, reserve) = (Semaphore::new(IN_FLIGHT_MAX), Semaphore::new(IN_FLIGHT_RESERVE));
        Self {
            raft,
            inner: Arc::new(Inner {
                pool,
                advertised: OnceLock::new(),
                suspended_lease: SuspendedLease::default(),
                data,
                log,
                state,
                disks: DiskState::default(),
                status,
                applied,
                in_flight,
                reserve,
                clock: Mutex::default(),
                proposer: Arc::default(),
                read_index,
                quorum_lost,
                removed: watch::Sender::default(),
                last_leader_contact: Mutex::default(),
                counters,
                consistency,
                levels,
            }),
        }
    }

    /// The cluster as this node knows it.
    pub fn status(&self) -> Arc<Status> {
        self.inner.status.borrow().clone()
    }

    /// The cluster as this node knows it, and its changes.
    pub fn watch_status(&self) -> watch::Receiver<Arc<Status>> {
        self.inner.status.clone()
    }

    /// A leader sent something.
    pub(super) fn record_leader_contact(&self) {
        *self.inner.last_leader_contact.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// How long no leader sent anything to this node. The consensus itself remembers a leader that is dead until it knows
    /// another one.
    pub fn leader_silence(&self) -> Option<Duration> {
        let heard = *self.inner.last_leader_contact.lock().unwrap_or_else(PoisonError::into_inner);
        heard.map(|at| at.elapsed())
    }

    /// The snapshot that this node receives or installs.
    pub fn arriving(&self) -> Option<IncomingBytes> {
        self.inner.counters.arriving()
    }

    /// What this node has applied.
    pub fn applied(&self) -> AppliedPosition {
        *self.inner.applied.borrow()
    }

    /// Waits until this node has applied an entry, for ever if it never does.
    pub async fn wait_applied(&self, index: u64) {
        let mut applied = self.inner.applied.clone();
        // A closed channel means that the node ends.
        let _ = applied.wait_for(|mark| Some(index) <= mark.index).await;
    }

    /// What this node knows of the members' states.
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
        let mut base = self.inner.clock.lock().unwrap_or_else(PoisonError::into_inner);
        let current = match *base {
            Some(current) if current.leader == leader => current,
            Some(_) | None => {
                *base.insert(ClockBase { leader, time: self.applied().time, at: Instant::now() })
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

    /// Puts a command into the log and waits until it is durable on a majority and applied here. First raises the cluster
    /// level, if the command needs a higher one.
    ///
    /// # Errors
    /// [`ProposeError`] tells whether the command can still happen.
    pub async fn propose(
        &self,
        command: Command,
        replay: Option<ReplayKey>,
    ) -> Result<Applied, ProposeError> {
        let Some(leader) = self.inner.status.borrow().leading else { return Err(ProposeError::NotLeading) };
        if self.lacks_space_for(&command) {
            return Err(ProposeError::DiskReserve);
        }
        let level = level_of(&command);
        if Level::FIRST < level {
            match Box::pin(self.raise_level(level)).await {
                // Only the outcome of the raise is unknown. The command itself was not proposed.
                Err(ProposeError::Unknown { .. }) => return Err(ProposeError::NoQuorum),
                raised => raised?,
            }
        }
        let priority = priority_of(&command);
        let permit = self.inner.in_flight.try_acquire().or_else(|full| match priority {
            ProposalPriority::High => self.inner.reserve.try_acquire(),
            ProposalPriority::Normal => Err(full),
        });
        let Ok(permit) = permit else { return Err(ProposeError::Overloaded) };
        let proposal = Proposal { level, time: self.time_of(leader), replay, command };
        let bytes = proposal.encode();
        if limits::ENTRY_BYTES_MAX < bytes.len() {
            return Err(ProposeError::TooLarge { bytes: bytes.len(), bytes_max: limits::ENTRY_BYTES_MAX });
        }
        if priority == ProposalPriority::Normal && !self.log_admits(bytes.len()) {
            return Err(ProposeError::Overloaded);
        }
        let mut proposed = self.inner.proposer.propose(&self.raft, bytes, priority);
        // Looked at after it was handed in: whoever refuses those that wait has seen it, or is seen here.
        if self.has_lost_quorum() && proposed.cancel() {
            return Err(ProposeError::NoQuorum);
        }
        let outcome = tokio::time::timeout(PROPOSE_TIMEOUT, proposed.outcome()).await;
        drop(permit);
        match outcome {
            Ok(outcome) => outcome,
            Err(_) if proposed.cancel() => Err(ProposeError::NoQuorum),
            Err(_) => Err(ProposeError::Unknown { reason: "timed out waiting for a quorum".to_owned() }),
        }
    }

    /// Waits until a majority has confirmed, in a round that began after this call, that this node leads, and until
    /// everything committed by then is applied here. Rounds are shared by all reads that wait.
    ///
    /// # Errors
    /// [`ReadError`] when this node does not lead or cannot reach a majority.
    pub async fn confirm_leadership(&self) -> Result<(), ReadError> {
        self.confirm(|_, _| true).await
    }

    /// The same, but without waiting for what is committed and not applied here while the leadership that served before
    /// still lasts. What anybody was answered is in the state then: a leadership answers only what it has applied, and has
    /// applied all earlier ones before it serves. Unlike a read it may miss what a watcher on another node knows already,
    /// and it never waits for a disk.
    ///
    /// # Errors
    /// [`ReadError`] when this node does not lead or cannot reach a majority.
    pub async fn confirm_unbroken_leadership(&self) -> Result<(), ReadError> {
        self.confirm(|before, now| before != now).await
    }

    /// Confirms the leadership; `catches_up` says by that before and that of the round whether to wait for the state.
    async fn confirm(&self, catches_up: impl Fn(LeaderId, LeaderId) -> bool) -> Result<(), ReadError> {
        let Some(before) = self.inner.status.borrow().leading else { return Err(ReadError::NotLeading) };
        if seeded_bugs::active(SeededBug::LeadershipUnconfirmed) {
            return Ok(());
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
            Ok(())
        };
        tokio::time::timeout(READ_TIMEOUT, confirmed).await.unwrap_or(Err(ReadError::NoQuorum))
    }

    /// Waits until this node has applied a revision.
    ///
    /// # Errors
    /// [`ReadError::NotReached`] when it does not come in time.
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

    /// Stops the consensus: nothing is proposed, voted or applied any more.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft shutdown failed");
        }
    }

    /// The first failure of this node's storage: the node must end, whatever it could still do.
    pub fn storage_failure(&self) -> Option<String> {
        let state = self.inner.state.current();
        let sticky_errors =
            [self.inner.log.sticky_error(), state.sticky_error(), self.inner.data.sticky_error()];
        if let Some(error) = sticky_errors.into_iter().find_map(StickyError::error) {
            return Some(error.to_string());
        }
        let metrics = self.raft.metrics();
        match &metrics.borrow_watched().running_state {
            Err(Fatal::StorageError(error)) => Some(error.to_string()),
            Ok(()) | Err(Fatal::Panicked | Fatal::Stopped) => None,
        }
    }

    /// Makes the state durable, so that the next start has less to apply again.
    pub async fn flush(&self) {
        // What is on a disk that failed is left as it is, and a full one has no room for it.
        if self.storage_failure().is_some() || Fullness::Spent <= self.inner.data.space().fullness {
            return;
        }
        let state = self.inner.state.current();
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

    /// Looks at this node's state at one moment. `reader` must not wait for anything.
    ///
    /// # Errors
    /// [`ReadError::Failed`] when the storage cannot answer.
    pub fn read<T>(
        &self,
        reader: impl FnOnce(&View<'_, StateReader<'_>>) -> Result<T, Fault>,
    ) -> Result<T, ReadError> {
        let state = self.inner.state.current();
        Ok(state.read(|rows| reader(&View::new(&StateReader::new(rows))))?)
    }
}
