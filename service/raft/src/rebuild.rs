//! Gives a member another state: that of the leader, below the log that the member has and keeps.
//!
//! ```text
//!   leader                                member
//!     order ────────────────────────────▶ expects a state
//!     fresh snapshot, sent as any other ▶ verified, its rows counted, unpacked beside the live state,
//!                                         brought up by the member's own log, and put in place between two batches
//! ```
//!
//! The consensus refuses a snapshot of entries that a member has, so it is not asked. It need not know: the same entries are
//! applied before and after. Log and vote stay as they are, and at any moment the data directory points to a whole state. A
//! crash leaves the member with one of the two.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::membership::CAUGHT_UP_LAG_MAX;
use holdfast_core::{Member, NodeId};
use holdfast_peer::{CallChannel, Peer, PeerPool, TransferError};
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::snapshot_store::{Incoming, Snapshot, SnapshotStore};
use holdfast_storage::state_db::StateDb;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftSnapshotBuilder;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::hash_tracker::{HashReport, verify_rows};
use crate::network::{SnapshotHeader, decode_response};
use crate::snapshot::{OutgoingSnapshot, SnapshotSource};
use crate::state_machine::StateMachine;
use crate::types::SnapshotResponse;
use crate::{Handle, MembershipError, codec};

/// The order to expect a state.
pub(super) const KIND_REBUILD: u8 = 0x21;

/// How long a member may take to answer the order.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request waits for a rebuild. One that takes longer goes on, and the next request waits for it again.
const REBUILD_WAIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long its outcome is kept for whoever asks next.
const OUTCOME_TTL: Duration = Duration::from_secs(60);
/// How long a member may need to apply what the snapshot contains.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a new state catches up with what was applied meanwhile, before nothing is applied for the last of it.
const CATCH_UP_ROUNDS: usize = 3;

/// Why nobody can say that a member has another state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    /// This node does not lead: nothing happened.
    #[error("this node is not the leader")]
    NotLeading,
    /// There is no such member.
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    /// It did not succeed.
    #[error("{reason}; the member's state is unchanged")]
    Failed {
        /// What went wrong.
        reason: String,
    },
    /// The answer was lost.
    #[error("{reason}; the member's state may or may not have been replaced; retry the rebuild")]
    Unknown {
        /// What went wrong.
        reason: String,
    },
}

/// What became of a rebuild; nothing while it is under way.
type RebuildOutcome = Option<Result<(), RebuildError>>;

/// What a node needs to give its state away, and to take another one.
pub(super) struct Rebuilds {
    pub(super) source: SnapshotSource,
    in_progress: Mutex<BTreeMap<NodeId, watch::Receiver<RebuildOutcome>>>,
    /// Whether the next snapshot that comes is to take the place of the live state.
    is_expecting: AtomicBool,
}

impl Rebuilds {
    pub(super) fn new(source: SnapshotSource) -> Self {
        Self { source, in_progress: Mutex::default(), is_expecting: AtomicBool::new(false) }
    }

    fn in_progress(&self) -> MutexGuard<'_, BTreeMap<NodeId, watch::Receiver<RebuildOutcome>>> {
        self.in_progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets an outcome, unless another rebuild of the member has begun since.
    fn forget(&self, id: NodeId, outcome: &watch::Receiver<RebuildOutcome>) {
        let mut in_progress = self.in_progress();
        if in_progress.get(&id).is_some_and(|known| known.same_channel(outcome)) {
            in_progress.remove(&id);
        }
    }

    /// Takes the order.
    pub(super) fn expect_snapshot(&self) {
        self.is_expecting.store(true, Ordering::Relaxed);
    }

    /// Whether a state was ordered that has not come yet; the question takes the order back.
    fn take_expectation(&self) -> bool {
        self.is_expecting.swap(false, Ordering::Relaxed)
    }
}

fn failed(reason: impl ToString) -> RebuildError {
    RebuildError::Failed { reason: reason.to_string() }
}

/// Lets a member expect a state.
async fn prepare_member(id: NodeId, peer: &Peer) -> Result<(), RebuildError> {
    let response = peer.call(CallChannel::Control, KIND_REBUILD, Bytes::new(), PREPARE_TIMEOUT).await;
    let response = response.map_err(|error| failed(format!("no response from node {id}: {error}")))?;
    decode_response::<HashReport>(&response).map_err(failed)?;
    Ok(())
}

fn transfer_error(error: TransferError) -> RebuildError {
    // Once all files are there, the member may put the state in place although nobody hears its answer.
    if matches!(error, TransferError::Broken(_) | TransferError::Cancelled) {
        return RebuildError::Unknown { reason: error.to_string() };
    }
    failed(error)
}

impl Handle {
    /// Gives a member the state of this leader. Whether it has it; if not, it is under way, and the next call waits on. The
    /// leader itself hands over first, and leaves it to its successor.
    ///
    /// # Errors
    /// [`RebuildError`]; the member has the state that it had unless it is `Unknown`.
    pub async fn rebuild(&self, id: NodeId, peers: &PeerPool) -> Result<bool, RebuildError> {
        let status = self.status();
        if status.leading.is_none() {
            return Err(RebuildError::NotLeading);
        }
        let Some(member) = status.membership.members.get(&id) else {
            return Err(RebuildError::NotMember(id));
        };
        if id == status.node {
            return Err(match self.transfer(None).await {
                Ok(now) if now.leader == Some(id) => {
                    failed("the member is the leader, and no other voter can provide the state")
                }
                Ok(_) | Err(MembershipError::NotLeading) => RebuildError::NotLeading,
                Err(error) => failed(format!("cannot transfer leadership away from the member: {error}")),
            });
        }
        let mut outcome = self.begin_rebuild(id, member, peers);
        let ended = match tokio::time::timeout(REBUILD_WAIT_TIMEOUT, outcome.wait_for(Option::is_some)).await
        {
            Err(_) => return Ok(false),
            Ok(Ok(ended)) => ended.clone().unwrap_or(Ok(())),
            Ok(Err(_)) => Err(failed("the rebuild was interrupted")),
        };
        self.consistency().rebuilds.forget(id, &outcome);
        ended.map(|()| true)
    }

    /// Begins to rebuild a member, unless that is under way.
    fn begin_rebuild(
        &self,
        id: NodeId,
        member: &Member,
        peers: &PeerPool,
    ) -> watch::Receiver<RebuildOutcome> {
        let mut in_progress = self.consistency().rebuilds.in_progress();
        if let Some(known) = in_progress.get(&id) {
            return known.clone();
        }
        let (sender, outcome) = watch::channel(None);
        in_progress.insert(id, outcome.clone());
        let (handle, member, peers, receiver) =
            (self.clone(), member.clone(), peers.clone(), outcome.clone());
        tokio::spawn(async move {
            let result = Box::pin(handle.send_state(id, &member, &peers)).await;
            match &result {
                Ok(()) => tracing::info!(member = %id, "rebuilt member from this node's state"),
                Err(error) => tracing::warn!(member = %id, %error, "failed to rebuild member"),
            }
            sender.send_replace(Some(result));
            tokio::time::sleep(OUTCOME_TTL).await;
            handle.consistency().rebuilds.forget(id, &receiver);
        });
        outcome
    }

    async fn send_state(&self, id: NodeId, member: &Member, peers: &PeerPool) -> Result<(), RebuildError> {
        let peer = peers.peer(id, &member.peer);
        prepare_member(id, &peer).await?;
        let mut builder = self.consistency().rebuilds.source.clone().builder().await;
        let snapshot = builder.build_snapshot().await.map_err(failed)?;
        let OutgoingSnapshot { manifest, files } = snapshot.snapshot.to_send().map_err(failed)?;
        let vote = self.raft.metrics().borrow_watched().vote;
        let header = codec::encode(&[], &SnapshotHeader { vote, manifest });
        // A member that has restarted meanwhile forgot the order, and would say that it needs no snapshot.
        prepare_member(id, &peer).await?;
        let sent = peer.send_files(&header, &files, &CancellationToken::new(), &|| {}).await;
        // The snapshot is held until here, so that nobody removes its files.
        let response = sent.map_err(|error| {
            if error.is_damage_here() {
                snapshot.snapshot.mark_suspect();
            }
            transfer_error(error)
        })?;
        decode_response::<SnapshotResponse>(&response).map_err(failed)?;
        self.consistency().clear_result(id);
        Ok(())
    }

    /// Whether a snapshot that has come, up to the entry `last`, is one that was ordered. One of many entries that the node
    /// lacks is for the consensus, which needs it, and puts it in place too.
    pub(super) fn is_for_rebuild(&self, last: u64) -> bool {
        let known = self.status().last_log_index.unwrap_or(0);
        self.consistency().rebuilds.take_expectation() && last <= known + CAUGHT_UP_LAG_MAX
    }

    /// Puts a state that was ordered in the place of this node's own; `last` is the last entry in it.
    ///
    /// # Errors
    /// The state is the one that it was then, unless the error is fatal and ends the node.
    pub(super) async fn replace_state(
        &self,
        data: Arc<DataDir>,
        store: Arc<SnapshotStore>,
        last: u64,
        incoming: Incoming,
    ) -> io::Result<()> {
        if tokio::time::timeout(APPLY_TIMEOUT, self.wait_applied(last)).await.is_err() {
            let why = format!("the member has not applied entry {last} yet; retry when it has caught up");
            return Err(io::Error::other(why));
        }
        // The live state's files have all that the snapshot has: a node that restarts must not take the snapshot for newer.
        self.flush().await;
        let unpacking = tokio::task::spawn_blocking(move || unpack(incoming, &store, &data));
        let (snapshot, state) = unpacking.await.map_err(io::Error::other)??;
        let shadow = self.raft.with_state_machine(move |live| {
            let shadow = live.shadow(state);
            Box::pin(async move { shadow })
        });
        let shadow = self.catch_up(shadow.await.map_err(stopped)??).await?;
        let replaced = self.raft.with_state_machine(move |live| Box::pin(live.take_over(shadow, snapshot)));
        replaced.await.map_err(stopped)??;
        tracing::info!("replaced this node's state with the leader's");
        Ok(())
    }

    /// Brings a state near to the live one while that goes on.
    async fn catch_up(&self, mut shadow: StateMachine) -> io::Result<StateMachine> {
        for _ in 0..CATCH_UP_ROUNDS {
            if let Err(error) = shadow.catch_up(self.applied().index.unwrap_or(0)).await {
                shadow.discard();
                return Err(error);
            }
        }
        Ok(shadow)
    }
}

fn stopped(fatal: impl ToString) -> io::Error {
    io::Error::other(fatal.to_string())
}

/// Makes a state of what was received, if its rows are those that its hash was kept along with: a damaged state must not take
/// the place of another one.
fn unpack(incoming: Incoming, store: &SnapshotStore, data: &DataDir) -> io::Result<(Arc<Snapshot>, StateDb)> {
    let snapshot = store.accept(incoming).map_err(io::Error::other)?;
    let state = SnapshotStore::unpack(&snapshot, data).map_err(io::Error::other)?;
    match state.read(|view| verify_rows(view, || true)) {
        Ok(Some(true)) => Ok((snapshot, state)),
        Ok(Some(false) | None) | Err(_) => {
            state.retire();
            store.forget(&snapshot);
            let why = "the leader's state is damaged; transfer leadership and retry";
            Err(io::Error::other(why))
        }
    }
}
