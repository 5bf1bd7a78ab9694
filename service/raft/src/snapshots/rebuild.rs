//! Rebuilds a member: replaces its state with a copy of the leader's, and keeps its log.
//!
//! ```text
//!   leader                         member
//!     rebuild request ───────────▶ expects a snapshot
//!     new snapshot, sent as usual ▶ verifies files and rows, unpacks it as a shadow state,
//!                                   catches that up from its own log, and switches between two batches
//! ```
//!
//! openraft ignores a snapshot of entries that the member already has, so a rebuild bypasses it. That is safe because
//! the last applied entry is the same before and after, and the log and the vote are untouched. The data directory
//! always points to a complete state, so a crash leaves either the old or the new one.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::{Member, NodeId};
use holdfast_peer::{CallChannel, Peer, PeerPool, TransferError};
use holdfast_storage::data_dir::DataDir;
use holdfast_storage::snapshot_store::{Snapshot, SnapshotStore};
use holdfast_storage::state_db::StateDb;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftSnapshotBuilder;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::health::hash_tracker::{HashReport, verify_rows};
use crate::replication::network::{SnapshotHeader, decode_response};
use crate::snapshots::{OutgoingSnapshot, SnapshotFiles, SnapshotSource};
use crate::state_machine::StateMachine;
use crate::types::SnapshotResponse;
use crate::{Handle, MembershipError, codec};

/// The request to treat the next snapshot as a rebuild.
pub(crate) const KIND_REBUILD: u8 = 0x21;

/// The time that a member has to respond to that request.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a client request waits for a rebuild. A longer rebuild continues, and the next request waits for it
/// again.
const REBUILD_WAIT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that the outcome of a rebuild is kept for the next request.
const OUTCOME_TTL: Duration = Duration::from_secs(60);
/// The time that a member has to commit the entries that the snapshot covers. It accepts no other snapshot meanwhile.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that it then has to apply them.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of times that the shadow state catches up in the background. The final catch-up pauses the live state
/// machine.
const CATCH_UP_ROUNDS: usize = 3;

/// The reason why a rebuild is not known to have succeeded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    /// This node is not the leader. Nothing changed.
    #[error("this node is not the leader")]
    NotLeading,
    /// There is no such member.
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    /// The rebuild failed.
    #[error("{reason}; the member's state is unchanged")]
    Failed {
        /// The cause.
        reason: String,
    },
    /// The member's response was lost.
    #[error("{reason}; the member's state may or may not have been replaced; retry the rebuild")]
    Unknown {
        /// The cause.
        reason: String,
    },
}

/// The outcome of a rebuild, or `None` while it is in progress.
type RebuildOutcome = Option<Result<(), RebuildError>>;

/// The rebuilds that this node sends as leader, or expects as a member.
pub(crate) struct Rebuilds {
    pub(crate) source: SnapshotSource,
    in_progress: Mutex<BTreeMap<NodeId, watch::Receiver<RebuildOutcome>>>,
    /// Whether the next incoming snapshot is for a rebuild.
    is_expecting: AtomicBool,
}

impl Rebuilds {
    pub(crate) fn new(source: SnapshotSource) -> Self {
        Self { source, in_progress: Mutex::default(), is_expecting: AtomicBool::new(false) }
    }

    /// Removes an outcome, unless another rebuild of the member has started since.
    fn forget(&self, id: NodeId, outcome: &watch::Receiver<RebuildOutcome>) {
        let mut in_progress = self.in_progress.lock();
        if in_progress.get(&id).is_some_and(|known| known.same_channel(outcome)) {
            in_progress.remove(&id);
        }
    }

    /// Marks the next incoming snapshot as a rebuild.
    pub(crate) fn expect_snapshot(&self) {
        self.is_expecting.store(true, Ordering::Relaxed);
    }

    /// Returns and clears the mark that [`Self::expect_snapshot`] sets.
    pub(crate) fn take_expectation(&self) -> bool {
        self.is_expecting.swap(false, Ordering::Relaxed)
    }
}

fn failed(reason: impl ToString) -> RebuildError {
    RebuildError::Failed { reason: reason.to_string() }
}

/// Asks a member to treat the next snapshot as a rebuild.
async fn prepare_member(id: NodeId, peer: &Peer) -> Result<(), RebuildError> {
    let response = peer.call(CallChannel::Control, KIND_REBUILD, Bytes::new(), PREPARE_TIMEOUT).await;
    let response = response.map_err(|error| failed(format!("no response from node {id}: {error}")))?;
    decode_response::<HashReport>(&response).map_err(failed)?;
    Ok(())
}

fn transfer_error(error: TransferError) -> RebuildError {
    // Once it has all files, the member may switch states even if its response is lost.
    if matches!(error, TransferError::Broken(_) | TransferError::Cancelled) {
        return RebuildError::Unknown { reason: error.to_string() };
    }
    failed(error)
}

impl Handle {
    /// Replaces a member's state with this leader's. Returns `false` if the rebuild is still in progress; the next call
    /// keeps waiting for it. To rebuild itself, the leader transfers its leadership and leaves the rebuild to its
    /// successor.
    ///
    /// # Errors
    /// [`RebuildError`]. The member's state is unchanged unless it is `Unknown`.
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

    /// Starts a rebuild of a member, unless one is in progress.
    fn begin_rebuild(
        &self,
        id: NodeId,
        member: &Member,
        peers: &PeerPool,
    ) -> watch::Receiver<RebuildOutcome> {
        let mut in_progress = self.consistency().rebuilds.in_progress.lock();
        if let Some(known) = in_progress.get(&id) {
            return known.clone();
        }
        let (sender, outcome) = watch::channel(None);
        in_progress.insert(id, outcome.clone());
        let handle = self.clone();
        let member = member.clone();
        let peers = peers.clone();
        let receiver = outcome.clone();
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
        // The member's openraft may see this vote, and takes it for the leader's.
        if !vote.committed || vote.leader_id.node_id != self.status().node {
            return Err(RebuildError::NotLeading);
        }
        let header = codec::encode(&[], &SnapshotHeader { vote, manifest });
        // A member that restarted meanwhile has lost the first request, and would ignore the snapshot.
        prepare_member(id, &peer).await?;
        let sent = peer.send_files(&header, &files, &CancellationToken::new(), &|| {}).await;
        // Holding the snapshot until here keeps its files from being removed.
        let response = sent.map_err(|error| {
            if error.is_source_damaged() {
                snapshot.snapshot.mark_suspect();
            }
            transfer_error(error)
        })?;
        decode_response::<SnapshotResponse>(&response).map_err(failed)?;
        self.consistency().clear_result(id);
        Ok(())
    }

    /// Whether replication commits entry `last` on this node in time for a rebuild. If not, the leader may have purged
    /// the missing entries. The snapshot must then go to openraft, which replaces the state as well.
    pub(crate) async fn commits_soon(&self, last: u64) -> io::Result<bool> {
        if tokio::time::timeout(COMMIT_TIMEOUT, self.wait_applied(last)).await.is_ok() {
            return Ok(true);
        }
        let committed = self.raft.with_raft_state(|state| state.local_committed().map(|id| id.index));
        Ok(Some(last) <= committed.await.map_err(stopped)?)
    }

    /// Replaces this node's state with a rebuild snapshot that ends at index `last`.
    ///
    /// # Errors
    /// The state is unchanged, unless the error is fatal and stops the node.
    pub(crate) async fn replace_state(
        &self,
        data: Arc<DataDir>,
        store: Arc<SnapshotStore>,
        last: u64,
        files: SnapshotFiles,
    ) -> io::Result<()> {
        if tokio::time::timeout(APPLY_TIMEOUT, self.wait_applied(last)).await.is_err() {
            let why = format!("the member has not applied entry {last} yet; retry when it has caught up");
            return Err(io::Error::other(why));
        }
        // Make the live state durable up to the snapshot, so that a restart does not consider the snapshot newer.
        self.flush().await;
        let unpacking = tokio::task::spawn_blocking(move || unpack(files, &store, &data));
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

    /// Brings the shadow state close to the live one, which keeps applying entries.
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

/// Unpacks a received snapshot and verifies its rows against its hash, so that a damaged state never replaces another.
fn unpack(
    files: SnapshotFiles,
    store: &SnapshotStore,
    data: &DataDir,
) -> io::Result<(Arc<Snapshot>, StateDb)> {
    let snapshot = files.into_local(store)?;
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
