//! Serves the Raft calls of peers: the receiving side of `network`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::NodeId;
use holdfast_core::domain::{Predecessor, Replacement};
use holdfast_peer::address_book::AddressSource;
use holdfast_peer::{CallChannel, Channel, FileSpec, HandshakeRejection, Hello, PeerPool, PeerService};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_storage::data_dir::{DataDir, OpenError};
use holdfast_storage::snapshot_store::SnapshotStore;
use holdfast_storage::state_db::StateDb;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::task::unconstrained;
use tokio_util::sync::CancellationToken;

use crate::codec;
use crate::disk::{FULL_BACKOFF, KIND_SPACE};
use crate::encryption::KIND_KEYS;
use crate::health::KIND_HEALTH;
use crate::health::consistency::KIND_HASH_REPORT;
use crate::health::log_regression::LogRegressionCheck;
use crate::membership::addresses::KIND_ADVERTISED;
use crate::membership::connectivity::KIND_CONNECTIVITY;
use crate::membership::level::{KIND_LEVEL, supported_level};
use crate::membership::locations::KIND_LOCATIONS;
use crate::milestones::{MILESTONES_KEY, Milestones};
use crate::replication::append_order::{AppendOrder, Turn};
use crate::replication::forward::{self, ForwardHandler, KIND_FORWARD};
use crate::replication::network::{
    KIND_APPEND, KIND_DISK, KIND_PRE_VOTE, KIND_TRANSFER, KIND_VOTE, SnapshotHeader, encode_error,
    encode_response,
};
use crate::snapshots::rebuild::KIND_REBUILD;
use crate::snapshots::receiver::SnapshotReceiver;
use crate::snapshots::{SnapshotFiles, meta_of};
use crate::types::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StoredSnapshot, VoteRequest,
};
use crate::{Handle, HoldfastRaft};

/// Serves Raft to the other members.
pub struct RaftPeers {
    handle: Handle,
    pool: PeerPool,
    data: Arc<DataDir>,
    snapshots: Arc<SnapshotStore>,
    snapshot_receiver: SnapshotReceiver,
    log_regression: LogRegressionCheck,
    append_order: AppendOrder,
    forwarded: Option<ForwardHandler>,
}

impl RaftPeers {
    /// Creates the service of one node.
    pub fn new(handle: Handle, pool: PeerPool, data: Arc<DataDir>, snapshots: Arc<SnapshotStore>) -> Self {
        let counters = Arc::clone(&handle.inner.counters);
        let snapshot_receiver = SnapshotReceiver::new(Arc::clone(&data), Arc::clone(&snapshots), counters);
        let log_regression = LogRegressionCheck::new(handle.inner.log.clone());
        let append_order = AppendOrder::default();
        Self {
            handle,
            pool,
            data,
            snapshots,
            snapshot_receiver,
            log_regression,
            append_order,
            forwarded: None,
        }
    }

    /// Also accepts forwarded client requests, and passes them to `handler`.
    #[must_use]
    pub fn with_forwarding(self, handler: ForwardHandler) -> Self {
        Self { forwarded: Some(handler), ..self }
    }

    /// Persists the cluster id before this node takes part in a cluster, so that its disk never serves another one.
    async fn join_cluster(&self, cluster_id: &str) -> Result<(), HandshakeRejection> {
        if self.pool.cluster_id() == Some(cluster_id) {
            return Ok(());
        }
        let data = Arc::clone(&self.data);
        let adopted = cluster_id.to_owned();
        match tokio::task::spawn_blocking(move || data.join_cluster(&adopted)).await {
            Ok(Ok(())) => {}
            Ok(Err(OpenError::AnotherCluster { found, .. })) => {
                return Err(HandshakeRejection::WrongCluster { actual: found });
            }
            Ok(Err(error)) => {
                tracing::error!(%error, "failed to persist the cluster ID");
                return Err(HandshakeRejection::NotAccepting);
            }
            Err(_) => return Err(HandshakeRejection::NotAccepting),
        }
        // Several connections can get here at once.
        if self.pool.cluster_id().is_none() {
            tracing::info!(cluster_id, "joined cluster");
        }
        self.pool.join_cluster(cluster_id).map_err(|actual| HandshakeRejection::WrongCluster { actual })
    }

    fn raft(&self) -> &HoldfastRaft {
        &self.handle.raft
    }

    async fn call(
        &self,
        channel: CallChannel,
        kind: u8,
        payload: &Bytes,
    ) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        if let (KIND_FORWARD, Some(handler)) = (kind, &self.forwarded) {
            return Ok(forward::serve(handler, payload).await);
        }
        if matches!(kind, KIND_HASH_REPORT | KIND_REBUILD) {
            self.handle.check_same_history()?;
        }
        Ok(match kind {
            KIND_APPEND => {
                let request = without_later_commit(codec::decode_append(payload)?);
                self.handle.check_not_refused(request.vote).await?;
                self.handle.record_leader_contact(request.vote);
                self.handle.inner.health.record_leader_commit(request.leader_commit.map_or(0, |id| id.index));
                // Only heartbeats name an entry that this node has acknowledged. Empty appends also probe for one.
                if channel == CallChannel::Control && request.entries.is_empty() {
                    return self.heartbeat(request).await;
                }
                // Nothing has waited up to here, so this is still the order in which the appends were sent.
                let turn = self.append_order.arrive(&request);
                self.append(request, turn).await?
            }
            KIND_VOTE | KIND_PRE_VOTE => {
                let mut request: VoteRequest = codec::decode(&[], payload)?;
                if request.leadership_transfer_from.is_some() {
                    // A successor campaigns for the term after that of its leader. Any other request is a delayed one.
                    let term = request.vote.leader_id.term;
                    let followed = self.handle.inner.log.vote()?;
                    request.leadership_transfer_from =
                        followed.filter(|vote| vote.leader_id.term + 1 == term);
                }
                encode_response(&match self.handle.reject_under_lease(&request) {
                    Some(rejection) => rejection,
                    None if kind == KIND_VOTE => self.raft().vote(request).await?,
                    None => self.raft().pre_vote(request).await?,
                })
            }
            KIND_TRANSFER => {
                self.handle.inner.suspended_lease.end();
                encode_response(&self.raft().handle_transfer_leader(codec::decode(&[], payload)?).await?)
            }
            KIND_CONNECTIVITY => encode_response(&self.handle.reachable(codec::decode(&[], payload)?).await),
            KIND_LOCATIONS => encode_response(&self.handle.exchange_locations(codec::decode(&[], payload)?)),
            KIND_ADVERTISED => encode_response(&self.handle.advertised()),
            KIND_LEVEL => encode_response(&supported_level()),
            KIND_KEYS => encode_response(&self.handle.key_report_with_space().await),
            KIND_HEALTH => encode_response(&self.handle.health_report()),
            KIND_DISK => encode_response(&self.handle.disk_report()),
            KIND_SPACE => encode_response(&self.handle.space_report()),
            KIND_HASH_REPORT => encode_response(&self.handle.consistency().hash_tracker.report().1),
            KIND_REBUILD if self.handle.status().leading.is_some() => {
                encode_error(&"cannot rebuild the leader")
            }
            KIND_REBUILD => {
                self.handle.consistency().rebuilds.expect_snapshot();
                encode_response(&self.handle.consistency().hash_tracker.report().1)
            }
            unknown => encode_error(&format_args!("unknown message kind {unknown}")),
        })
    }

    /// Appends as many of the entries as the disk has space for.
    async fn append(
        &self,
        mut request: AppendEntriesRequest,
        mut turn: Turn,
    ) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        let sent = request.entries.len();
        let follows_log = turn.wait().await;
        if sent > 0 {
            if !follows_log {
                return Ok(encode_error(&"the preceding entries were not appended"));
            }
            if self.handle.is_log_full() {
                tokio::time::sleep(FULL_BACKOFF).await;
                return Ok(encode_error(&"the Raft log is at its size limit"));
            }
            if !self.handle.wait_for_apply().await {
                return Ok(encode_error(&"too many committed entries are not applied yet"));
            }
            // Without any entry, the request still shows whether the logs conflict, and so whether a snapshot is needed.
            let admitted = self.handle.admit_entries(&request.entries).await;
            request.entries.truncate(admitted);
        }
        let admitted = request.entries.len();
        let ids = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
        self.handle.check_leader_log(request.vote, ids).await?;
        // The first poll puts the request into openraft's queue, or in line for it. Only then does the next append continue.
        let appending = unconstrained(self.raft().append_entries(request));
        let passing = async move {
            if admitted == sent {
                turn.pass();
            }
        };
        let (appended, ()) = tokio::join!(biased; appending, passing);
        let response = match appended? {
            Ok(_) if admitted == 0 && sent > 0 => {
                return Ok(encode_error(&"not enough free disk space to append to the Raft log"));
            }
            Ok(last) if admitted < sent => AppendEntriesResponse::PartialSuccess(last),
            result => AppendEntriesResponse::of(&result),
        };
        self.log_regression.append(&response).await;
        Ok(encode_response(&response))
    }

    /// Handles a heartbeat. openraft responds without waiting for entries that the heartbeat does not name.
    async fn heartbeat(
        &self,
        request: AppendEntriesRequest,
    ) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        let matching = request.prev_log_id;
        self.handle.inner.suspended_lease.renew(request.vote);
        let response = AppendEntriesResponse::of(&self.raft().append_entries(request).await?);
        if seeded_bugs::active(SeededBug::HeartbeatWaitsForDisk) {
            self.handle.inner.log.wait_synced().await?;
        }
        self.log_regression.heartbeat(matching, &response).await?;
        Ok(encode_response(&response))
    }

    async fn install(&self, header: &Bytes) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        let SnapshotHeader { vote, manifest: _ } = codec::decode(&[], header)?;
        let (incoming, permit) = self.snapshot_receiver.take_verified().await?;
        let meta = meta_of(incoming.meta())?;
        let files = incoming.files_dir();
        let data = Arc::clone(&self.data);
        // The installation reports a state that cannot be opened.
        let read = move || {
            StateDb::open_checkpoint(&files).ok()?.unlock(data.keys()).ok()?.get(&MILESTONES_KEY).ok()?
        };
        let Milestones(earlier) = Milestones::of(tokio::task::spawn_blocking(read).await?);
        self.handle
            .check_leader_log(vote, earlier.into_iter().map(|it| it.id).chain(meta.last_log_id))
            .await?;
        let last = meta.last_log_id.map_or(0, |id| id.index());
        let is_for_rebuild = self.handle.consistency().rebuilds.take_expectation();
        if is_for_rebuild && self.handle.status().leading.is_some() {
            return Ok(encode_error(&"cannot rebuild a member that has become the leader"));
        }
        let bypasses_raft = is_for_rebuild && self.handle.commits_soon(last).await?;
        let installed_before = self.handle.inner.counters.snapshots_installed();
        let response = if bypasses_raft {
            let data = Arc::clone(&self.data);
            let store = Arc::clone(&self.snapshots);
            Box::pin(self.handle.replace_state(data, store, last, SnapshotFiles::Received(incoming))).await?;
            SnapshotResponse::new(vote)
        } else {
            let snapshot = StoredSnapshot { meta, snapshot: SnapshotFiles::Received(incoming) };
            self.raft().install_full_snapshot(vote, snapshot).await?
        };
        // The snapshot has moved into the store, or was not needed.
        self.snapshot_receiver.clear().await;
        drop(permit);
        if bypasses_raft {
            // The old snapshots were removed with the old state, so openraft needs a new one. Fails only during
            // shutdown.
            let _ = self.raft().trigger().snapshot().await;
        } else if is_for_rebuild && self.handle.inner.counters.snapshots_installed() == installed_before {
            return Err(
                "the member did not install the snapshot, because it caught up or the leader changed".into(),
            );
        }
        Ok(encode_response(&response))
    }
}

/// Removes a commit index of a later leadership than the one that sends the request.
///
/// The leaders of early releases check the leadership of a replication stream before they read the commit index.
/// If the thread is descheduled in between while the node is elected again, a follower would commit entries of the old
/// leadership that were replaced meanwhile. A leader commits only up to an entry of its own, so the index gives this away.
fn without_later_commit(mut request: AppendEntriesRequest) -> AppendEntriesRequest {
    let sender = request.vote.leader_id;
    request.leader_commit.take_if(|committed| sender < *committed.committed_leader_id());
    request
}

impl PeerService for RaftPeers {
    async fn admit(&self, hello: &Hello) -> Result<(), HandshakeRejection> {
        let node = self.handle.status().node;
        // This is first, because a member of a recovered cluster dials the node that had this address. It must learn that it is
        // out, or it would form a quorum with the other old members. A copy has replaced no cluster, and so ends none.
        let lineage = self.handle.lineage();
        let mut related = lineage
            .cluster_id
            .iter()
            .chain(lineage.succession.predecessors.iter().map(|old| &old.cluster_id));
        let is_related = related.any(|id| *id == hello.cluster_id);
        match self.handle.read(|view| Ok(is_related && view.is_removed(hello.from)?)) {
            Ok(false) => {}
            Ok(true) => return Err(HandshakeRejection::Removed),
            Err(_) => return Err(HandshakeRejection::NotAccepting),
        }
        let is_restored = |old: &Predecessor| old.replacement == Replacement::Restored;
        if lineage
            .succession
            .predecessors
            .iter()
            .any(|old| old.cluster_id == hello.cluster_id && is_restored(old))
        {
            self.handle.note_old_member(hello.from);
        }
        if hello.to != node {
            return Err(HandshakeRejection::WrongNode { actual: node });
        }
        if let Some(own) = self.data.cluster_id() {
            return if own == hello.cluster_id {
                Ok(())
            } else {
                Err(HandshakeRejection::WrongCluster { actual: own })
            };
        }
        if hello.cluster_id.is_empty() {
            return Err(HandshakeRejection::NotAccepting);
        }
        // A leader may still reject this node after its first questions on the control channel.
        if hello.channel == Channel::Control { Ok(()) } else { self.join_cluster(&hello.cluster_id).await }
    }

    fn connected(&self, from: NodeId, remote: SocketAddr) {
        self.pool.note_address(from, AddressSource::Inbound, remote);
        if let Some(peer) = self.pool.latest(from) {
            peer.reset_backoff();
        }
    }

    async fn handle(&self, caller: &Hello, channel: CallChannel, kind: u8, payload: Bytes) -> Bytes {
        if !matches!(kind, KIND_LEVEL | KIND_KEYS)
            && let Err(rejection) = self.join_cluster(&caller.cluster_id).await
        {
            return encode_error(&rejection);
        }
        match self.call(channel, kind, &payload).await {
            Ok(response) => response,
            Err(error) => encode_error(&error),
        }
    }

    async fn disconnected(&self, from: NodeId) {
        if self.handle.status().leader == Some(from) {
            self.handle.replace_exited_leader().await;
        }
    }

    async fn snapshot_begin(
        &self,
        from: NodeId,
        header: &Bytes,
        files: &[FileSpec],
        stop: &CancellationToken,
    ) -> Result<PathBuf, String> {
        let header: SnapshotHeader = codec::decode(&[], header).map_err(|error| error.to_string())?;
        // A deposed leader may still be sending, and must not displace the current leader's transfer.
        let known = self.raft().metrics().borrow_watched().vote;
        if header.vote < known {
            return Err(format!("node {from} is no longer the leader"));
        }
        self.snapshot_receiver.begin(header.manifest, files, stop).await
    }

    fn snapshot_progress(&self, bytes: u64) {
        self.snapshot_receiver.advance(bytes);
    }

    async fn snapshot_finish(&self, _from: NodeId, header: &Bytes, _dir: &Path) -> Bytes {
        match self.install(header).await {
            Ok(response) => response,
            Err(error) => {
                tracing::warn!(%error, "failed to install received snapshot");
                encode_error(&error)
            }
        }
    }

    async fn snapshot_abort(&self, _dir: &Path) {
        self.snapshot_receiver.abort();
    }
}
