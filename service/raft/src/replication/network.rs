//! Sends Raft messages over the peer transport, and encodes and decodes the envelope of responses.
//!
//! Appends have their own connection. Votes, pre-votes, heartbeats and leadership transfers share a second, so that
//! heartbeats never queue behind a megabyte of entries. Snapshots use a third.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{BoxStream, Stream, StreamExt as _};
use holdfast_core::{Member, NodeId};
use holdfast_peer::{CallChannel, CallError, NoResponse, NotSent, Peer, PeerPool, TransferError};
use holdfast_storage::record::RecordKind;
use openraft::AnyError;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::codec::{self, Encoded, Malformed, PayloadReader};
use crate::disk::disk_report_of;
use crate::health::Liveness;
use crate::replication::append_window::{Follower, pipeline};
use crate::replication::commit_notice::{Holding, UrgentCommits, coalesce};
use crate::snapshots::catch_up_tracker::CatchUpTracker;
use crate::snapshots::{OutgoingSnapshot, SnapshotFiles};
use crate::types::{
    AppendEntriesRequest, AppendEntriesResponse, AppendResult, LogId, SnapshotResponse,
    TransferLeaderRequest, TransferLeaderResponse, TypeConfig, Vote, VoteRequest, VoteResponse,
};

/// Entries, or a heartbeat when there are none.
pub(crate) const KIND_APPEND: u8 = 1;
/// A request for a vote.
pub(crate) const KIND_VOTE: u8 = 2;
/// A request for a pre-vote.
pub(crate) const KIND_PRE_VOTE: u8 = 3;
/// A leadership transfer.
pub(crate) const KIND_TRANSFER: u8 = 4;
/// The request for a node's disk report.
pub(crate) const KIND_DISK: u8 = 16;

/// The time that a follower has to make entries durable and respond. It exceeds any healthy fsync: heartbeats maintain
/// the leadership meanwhile, and an earlier timeout would only resend the same entries.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a follower has to acknowledge a heartbeat, unless their interval is longer: a round trip of 150 ms, and a margin
/// for jitter.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(250);
/// The time that a voter has to save its vote.
pub(crate) const VOTE_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval of pings while a voter syncs its vote. A control connection is closed after a second without any response.
const VOTE_PING_PERIOD: Duration = Duration::from_millis(250);

/// Creates openraft's connections to members.
pub(crate) struct ConnectionFactory {
    pool: PeerPool,
    node: NodeId,
    catch_up_tracker: Arc<CatchUpTracker>,
    urgent_commit: watch::Receiver<UrgentCommits>,
    liveness: watch::Receiver<Liveness>,
}

impl ConnectionFactory {
    /// Creates the factory of one node.
    pub(crate) fn new(
        pool: PeerPool,
        node: NodeId,
        catch_up_tracker: Arc<CatchUpTracker>,
        urgent_commit: watch::Receiver<UrgentCommits>,
        liveness: watch::Receiver<Liveness>,
    ) -> Self {
        Self { pool, node, catch_up_tracker, urgent_commit, liveness }
    }

    fn connection(&self, target: NodeId, member: &Member, appends: CallChannel) -> RaftConnection {
        let peer = self.pool.peer(target, &member.peer);
        let catch_up_tracker = Arc::clone(&self.catch_up_tracker);
        RaftConnection {
            node: self.node,
            target,
            peer,
            appends,
            catch_up_tracker,
            urgent_commit: self.urgent_commit.clone(),
            liveness: self.liveness.clone(),
            has_changed_snapshot: false,
            acknowledged: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for ConnectionFactory {
    type Network = RaftConnection;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> RaftConnection {
        self.connection(target, member, CallChannel::Append)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, member: &Member) -> RaftConnection {
        self.connection(target, member, CallChannel::Control)
    }
}

/// One of openraft's connections to a peer.
pub(crate) struct RaftConnection {
    node: NodeId,
    target: NodeId,
    peer: Peer,
    /// The channel for append requests. Heartbeats use another one than entries.
    appends: CallChannel,
    catch_up_tracker: Arc<CatchUpTracker>,
    urgent_commit: watch::Receiver<UrgentCommits>,
    liveness: watch::Receiver<Liveness>,
    /// Whether a snapshot was given up on it for a newer one. That happens only once, because the newer one may be damaged.
    has_changed_snapshot: bool,
    /// The last entry that the peer has acknowledged on it.
    acknowledged: Option<LogId>,
}

impl RaftConnection {
    async fn call<T: Encoded>(
        &self,
        channel: CallChannel,
        kind: u8,
        payload: Bytes,
        timeout: Duration,
        action: RPCTypes,
    ) -> Result<T, RPCError<TypeConfig>> {
        self.decode(self.peer.call(channel, kind, payload, timeout).await, action, timeout)
    }

    fn decode<T: Encoded>(
        &self,
        response: Result<Bytes, CallError>,
        action: RPCTypes,
        timeout: Duration,
    ) -> Result<T, RPCError<TypeConfig>> {
        let response = response.map_err(|error| self.failed(&error, action, timeout))?;
        decode_response(&response).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    /// Maps a failed call to openraft's error. openraft backs off after `Unreachable`, and retries the others
    /// immediately.
    fn failed(&self, error: &CallError, action: RPCTypes, timeout: Duration) -> RPCError<TypeConfig> {
        match error {
            CallError::NotSent(NotSent::Unreachable(_) | NotSent::Closed) => {
                RPCError::Unreachable(Unreachable::new(error))
            }
            CallError::NotSent(NotSent::TimedOut) | CallError::NoResponse(NoResponse::TimedOut) => {
                RPCError::Timeout(Timeout { action, id: self.node, target: self.target, timeout })
            }
            CallError::NotSent(NotSent::Broken(_) | NotSent::WindowFull | NotSent::TooLarge { .. })
            | CallError::NoResponse(NoResponse::Broken(_) | NoResponse::Closed) => {
                RPCError::Network(NetworkError::new(error))
            }
        }
    }
}

/// Joins the chunks of a request into one frame.
fn join(chunks: &[Bytes]) -> Bytes {
    if let [only] = chunks {
        return only.clone();
    }
    let mut frame = BytesMut::with_capacity(chunks.iter().map(Bytes::len).sum());
    chunks.iter().for_each(|chunk| frame.extend_from_slice(chunk));
    frame.freeze()
}

/// Waits until the leader may send, because each message renews the lease at its receiver.
async fn until_not_quiet(mut liveness: watch::Receiver<Liveness>) {
    // This fails only during shutdown.
    drop(liveness.wait_for(|found| !found.is_quiet).await);
}

/// An append that was passed to the transport.
pub(crate) struct AppendCall {
    response: BoxFuture<'static, Result<Bytes, CallError>>,
    timeout: Duration,
}

impl Follower for RaftConnection {
    type Call = AppendCall;

    fn send(&self, request: &AppendEntriesRequest) -> (AppendCall, usize) {
        let frame = join(&codec::encode_append(request));
        let bytes = frame.len();
        let timeout = APPEND_TIMEOUT + holdfast_peer::arrival_time(bytes);
        let call = self.peer.start(CallChannel::Append, KIND_APPEND, frame, timeout);
        // The time counts from the response to the previous append.
        let response = Box::pin(async move { call?.response_within(timeout).await });
        (AppendCall { response, timeout }, bytes)
    }

    async fn receive(
        &self,
        request: &AppendEntriesRequest,
        call: &mut AppendCall,
    ) -> Result<AppendEntriesResponse, RPCError<TypeConfig>> {
        let response =
            async { self.decode(call.response.as_mut().await, RPCTypes::AppendEntries, call.timeout) };
        self.catch_up_tracker.unless_interrupted(request, response).await
    }

    fn settle(
        &mut self,
        request: &AppendEntriesRequest,
        response: AppendEntriesResponse,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        // openraft takes that for impossible. The next heartbeat makes the peer record its loss and exit.
        let has_regressed =
            response == AppendEntriesResponse::Conflict && request.prev_log_id <= self.acknowledged;
        let Some(result) = response.result_of(request).filter(|_| !has_regressed) else {
            let error = std::io::Error::other("the member lacks a log entry that it has acknowledged");
            return Err(RPCError::Unreachable(Unreachable::new(&error)));
        };
        if self.appends == CallChannel::Append
            && let Ok(last) = result
        {
            self.acknowledged = self.acknowledged.max(last);
            let index = |id: Option<LogId>| id.map(|id| id.index());
            self.catch_up_tracker.acknowledged(
                self.target,
                index(last),
                index(request.leader_commit),
                Instant::now(),
            );
        }
        Ok(result)
    }
}

type AppendResults<'s> = BoxStream<'s, Result<AppendResult, RPCError<TypeConfig>>>;

impl RaftNetworkV2<TypeConfig> for RaftConnection {
    type SnapshotData = SnapshotFiles;

    /// Sends a heartbeat. Entries go through [`pipeline`].
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest,
        option: RPCOption,
    ) -> Result<AppendResult, RPCError<TypeConfig>> {
        until_not_quiet(self.liveness.clone()).await;
        let frame = join(&codec::encode_append(&request));
        let timeout = HEARTBEAT_TIMEOUT.max(option.hard_ttl());
        let response = self.call(self.appends, KIND_APPEND, frame, timeout, RPCTypes::AppendEntries).await?;
        self.settle(&request, response)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest> + Send + Unpin + 'static,
    {
        if self.appends == CallChannel::Control {
            return stream_append_sequential(self, requests, option);
        }
        let liveness = self.liveness.clone();
        let requests = coalesce(requests, self.target, self.urgent_commit.clone(), Holding::DEFAULT)
            .then(move |request| until_not_quiet(liveness.clone()).map(|()| request));
        Box::pin(std::future::ready(Ok(pipeline(self, requests.boxed()).boxed())))
    }

    async fn vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RPCError<TypeConfig>> {
        let payload = codec::encode(&[], &request);
        let timeout = VOTE_TIMEOUT.max(option.hard_ttl());
        let keep_alive = async {
            loop {
                tokio::time::sleep(VOTE_PING_PERIOD).await;
                disk_report_of(&self.peer).await;
            }
        };
        tokio::select! {
            response = self.call(CallChannel::Control, KIND_VOTE, payload, timeout, RPCTypes::Vote) => response,
            never = keep_alive => never,
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RPCError<TypeConfig>> {
        let payload = codec::encode(&[], &request);
        self.call(CallChannel::Control, KIND_PRE_VOTE, payload, option.hard_ttl(), RPCTypes::Vote).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse, RPCError<TypeConfig>> {
        let payload = codec::encode(&[], &request);
        self.call(CallChannel::Control, KIND_TRANSFER, payload, option.hard_ttl(), RPCTypes::TransferLeader)
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, SnapshotFiles>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse, StreamingError<TypeConfig>> {
        until_not_quiet(self.liveness.clone()).await;
        let OutgoingSnapshot { manifest, files } = snapshot
            .snapshot
            .to_send()
            .map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
        let header = codec::encode(&[], &SnapshotHeader { vote, manifest });
        let stop = CancellationToken::new();
        let began = Notify::new();
        let moved = || {
            self.catch_up_tracker.record_snapshot_progress(self.target, Instant::now());
            began.notify_one();
        };
        // Builds stop only once the member responds, so that an absent one does not keep the log.
        let is_outdated = async {
            began.notified().await;
            self.catch_up_tracker.has_built_after(snapshot.meta.last_log_id).await
        };
        let sending = self.peer.send_files(&header, &files, &stop, &moved);
        let sent = tokio::select! {
            biased;
            true = is_outdated, if !self.has_changed_snapshot => {
                stop.cancel();
                self.has_changed_snapshot = true;
                let newer = std::io::Error::other("a newer snapshot is available");
                return Err(StreamingError::Network(NetworkError::new(&newer)));
            }
            sent = sending => sent,
            closed = cancel => {
                stop.cancel();
                return Err(StreamingError::Closed(closed));
            }
        };
        // Holding the snapshot until here keeps its files from being removed.
        let response = sent.map_err(|error| {
            if error.is_source_damaged() {
                tracing::warn!(%error, "local snapshot is damaged");
                snapshot.snapshot.mark_suspect();
            }
            transfer_failed(&error)
        })?;
        decode_response(&response).map_err(|error| StreamingError::Network(NetworkError::new(&error)))
    }
}

fn transfer_failed(error: &TransferError) -> StreamingError<TypeConfig> {
    match error {
        TransferError::Unreachable(_) => StreamingError::Unreachable(Unreachable::new(error)),
        TransferError::InProgress
        | TransferError::Cancelled
        | TransferError::ReadFile { .. }
        | TransferError::FileShrank { .. }
        | TransferError::SourceDamaged { .. }
        | TransferError::InvalidFiles(_)
        | TransferError::Refused(_)
        | TransferError::Broken(_) => StreamingError::Network(NetworkError::new(error)),
    }
}

/// The header that precedes the files of a snapshot.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotHeader {
    /// The sender's vote.
    pub vote: Vote,
    /// The snapshot's manifest: its metadata, and its files with their checksums.
    pub manifest: Bytes,
}

impl Encoded for SnapshotHeader {
    const KIND: RecordKind = RecordKind { what: "snapshot header", version: 1 };

    fn write(&self, out: &mut Vec<u8>) {
        self.vote.write(out);
        out.extend_from_slice(&self.manifest);
    }

    fn read(input: &mut PayloadReader) -> Result<Self, Malformed> {
        Ok(Self { vote: Vote::read(input)?, manifest: input.rest() })
    }
}

/// The first byte of a response that carries a message.
const RESPONSE_OK: u8 = 0;
/// The first byte of a response that carries an error text.
const RESPONSE_ERROR: u8 = 1;

/// Encodes a successful response.
pub(crate) fn encode_response<T: Encoded>(message: &T) -> Bytes {
    let record = codec::encode(&[], message);
    let mut out = BytesMut::with_capacity(1 + record.len());
    out.extend_from_slice(&[RESPONSE_OK]);
    out.extend_from_slice(&record);
    out.freeze()
}

/// Encodes an error response.
pub(crate) fn encode_error(reason: &dyn std::fmt::Display) -> Bytes {
    let mut out = vec![RESPONSE_ERROR];
    out.extend_from_slice(reason.to_string().as_bytes());
    Bytes::from(out)
}

/// Decodes a peer's response.
///
/// # Errors
/// The peer's error, or a decoding error.
pub(crate) fn decode_response<T: Encoded>(response: &Bytes) -> Result<T, AnyError> {
    match response.first() {
        Some(&RESPONSE_OK) => codec::decode(&[], &response.slice(1..)).map_err(|error| AnyError::new(&error)),
        Some(&RESPONSE_ERROR) => Err(AnyError::error(String::from_utf8_lossy(&response[1..]).into_owned())),
        Some(_) | None => Err(AnyError::error("unknown response type from peer")),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_core::NodeId;

    use super::{SnapshotHeader, decode_response, encode_error, encode_response};
    use crate::codec;
    use crate::types::{Vote, VoteResponse};

    fn vote() -> Vote {
        Vote::new_committed(3, NodeId::new(0x1122).unwrap())
    }

    #[test]
    fn golden_bytes_of_the_snapshot_header() {
        let header = SnapshotHeader { vote: vote(), manifest: Bytes::from_static(b"manifest") };
        let record = codec::encode(&[], &header);
        let payload = [&3_u64.to_le_bytes()[..], &0x1122_u64.to_le_bytes(), &[1], b"manifest"].concat();
        assert_eq!((record[0], &record[5..]), (1, payload.as_slice()));
        let read: SnapshotHeader = codec::decode(&[], &record).unwrap();
        assert_eq!((read.vote, read.manifest), (header.vote, header.manifest));
    }

    #[test]
    fn a_response_is_a_message_or_an_error() {
        let message = VoteResponse::new(vote(), None, true);
        let response = encode_response(&message);
        assert_eq!(response[0], 0);
        assert_eq!(decode_response::<VoteResponse>(&response).unwrap(), message);
        let refused = decode_response::<VoteResponse>(&encode_error(&"not today")).unwrap_err();
        assert!(refused.to_string().contains("not today"));
        assert!(decode_response::<VoteResponse>(&Bytes::from_static(&[7])).is_err());
        assert!(decode_response::<VoteResponse>(&Bytes::new()).is_err());
    }
}
