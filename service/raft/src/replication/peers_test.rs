//! Tests of one node's handling of heartbeats, conflicting appends, rebuilds, and messages of an earlier leadership.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::domain::{
    Command, EtcdCommand, EtcdOp, EtcdPut, EtcdTxn, HistoryCommand, KeyFingerprint, KeySpan, Precondition,
    Proposal, PutConfig, Settings, TreeAction, TreeCommand, Trim, ZnodeOp,
};
use holdfast_core::{ConfigKey, LogTime, Member, NamespaceName, NodeId, Revision, SessionId};
use holdfast_peer::{
    CallChannel, Channel, FileSpec, Hello, PeerIdentity, PeerMetrics, PeerPool, PeerService as _,
};
use holdfast_storage::data_dir::{DataDir, ExpectedIdentity};
use holdfast_storage::record::FailureKind;
use holdfast_storage::space::{Fullness, Space};
use holdfast_storage::volume;
use openraft::storage::RaftSnapshotBuilder as _;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::handle::IN_FLIGHT_MAX;
use crate::replication::network::{KIND_APPEND, KIND_PRE_VOTE, SnapshotHeader, decode_response};
use crate::replication::peers::RaftPeers;
use crate::snapshots::SnapshotFiles;
use crate::snapshots::rebuild::KIND_REBUILD;
use crate::types::{
    AppendEntriesRequest, AppendEntriesResponse, Entry, Payload, ProposalBytes, SnapshotResponse, Vote,
    VoteRequest, VoteResponse, log_id,
};
use crate::{Handle, ProposeError, RaftConfig, RaftCounters, codec, start};

fn heartbeat(term: u64, matching: Option<u64>) -> AppendEntriesRequest {
    let leader = NodeId::new(7).unwrap();
    let prev_log_id = matching.map(|index| log_id(term, leader, index));
    AppendEntriesRequest {
        vote: Vote::new_committed(term, leader),
        prev_log_id,
        entries: Vec::new(),
        leader_commit: None,
    }
}

/// A node with an empty log.
async fn follower(dir: &TempDir) -> (RaftPeers, Handle) {
    let data = Arc::new(DataDir::open(dir.path(), "n", &ExpectedIdentity::default()).unwrap());
    let identity =
        PeerIdentity { tls: None, node: data.identity().node_id, software: String::new(), keys: None };
    let pool = PeerPool::new(identity, Arc::new(PeerMetrics::default()));
    let counters = Arc::new(RaftCounters::default());
    let config = RaftConfig {
        heartbeat_ms: 100,
        election_ms_min: 400,
        election_ms_max: 800,
        snapshot_entries: 1_000,
        snapshot_bytes: 64 << 20,
        keep_entries: 1_000,
    };
    let started = start(Arc::clone(&data), &config, pool.clone(), counters).await.unwrap();
    (RaftPeers::new(started.handle.clone(), pool, data, started.snapshots), started.handle)
}

fn hello(from: NodeId) -> Hello {
    Hello { from, to: from, channel: Channel::Control, cluster_id: "c".to_owned(), software: String::new() }
}

/// Sends an append request, and returns the response or the error message.
async fn send_append(
    peers: &RaftPeers,
    channel: CallChannel,
    request: AppendEntriesRequest,
) -> Result<AppendEntriesResponse, String> {
    let payload = codec::encode_append(&request).concat().into();
    let response = peers.handle(&hello(request.vote.leader_id.node_id), channel, KIND_APPEND, payload).await;
    decode_response(&response).map_err(|error| error.to_string())
}

#[tokio::test]
async fn only_heartbeats_of_the_current_leader_are_acknowledged() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    let respond_to = async |request| send_append(&peers, CallChannel::Control, request).await.unwrap();
    assert_eq!(respond_to(heartbeat(3, None)).await, AppendEntriesResponse::Success);
    assert_eq!(respond_to(heartbeat(4, None)).await, AppendEntriesResponse::Success);
    for matching in [None, Some(5)] {
        let deposed = respond_to(heartbeat(3, matching)).await;
        assert!(matches!(deposed, AppendEntriesResponse::HigherVote(_)), "{deposed:?}");
    }
    assert_eq!(handle.log_regression(), None, "a later leader may have truncated those entries");
    handle.shutdown().await;
}

#[tokio::test]
async fn a_leader_presumed_dead_regains_its_lease_with_its_next_heartbeat() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    let [leader, rival] = [7, 8].map(|id| NodeId::new(id).unwrap());
    let grants_pre_vote = async || {
        let request = codec::encode(&[], &VoteRequest::new(Vote::new(4, rival), None));
        let response = peers.handle(&hello(rival), CallChannel::Control, KIND_PRE_VOTE, request).await;
        decode_response::<VoteResponse>(&response).unwrap().vote_granted
    };
    send_append(&peers, CallChannel::Append, heartbeat(3, None)).await.unwrap();
    drop(handle.watch_status().wait_for(|now| now.leader == Some(leader)).await.unwrap());
    // Twice: the leader may really die later in the same term.
    for _ in 0..2 {
        handle.start_fast_failover(leader, "test").await;
        send_append(&peers, CallChannel::Append, heartbeat(3, None)).await.unwrap();
        assert!(grants_pre_vote().await, "a buffered append does not show that the leader lives");
        send_append(&peers, CallChannel::Control, heartbeat(3, None)).await.unwrap();
        assert!(!grants_pre_vote().await);
    }
    handle.shutdown().await;
}

#[tokio::test]
async fn a_conflict_is_reported_after_a_heartbeat_rules_out_a_regression() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    let responses = tokio::join!(
        send_append(&peers, CallChannel::Append, heartbeat(3, Some(5))),
        send_append(&peers, CallChannel::Control, heartbeat(3, None)),
    );
    assert_eq!(responses, (Ok(AppendEntriesResponse::Conflict), Ok(AppendEntriesResponse::Success)));
    assert_eq!(handle.log_regression(), None);
    handle.shutdown().await;
}

#[tokio::test]
async fn a_conflict_reaches_a_leader_that_sends_no_heartbeats() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    let probe = send_append(&peers, CallChannel::Append, heartbeat(3, Some(5)));
    let response = tokio::time::timeout(std::time::Duration::from_secs(20), probe).await;
    assert_eq!(response, Ok(Ok(AppendEntriesResponse::Conflict)));
    handle.shutdown().await;
}

#[tokio::test]
async fn a_leader_that_lacks_a_committed_entry_is_refused_and_the_log_does_not_fail() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    let id = |(term, index)| log_id(term, NodeId::new(7).unwrap(), index);
    let append = async |term, prev: Option<(u64, u64)>, entries: &[(u64, u64)]| {
        let entries = entries.iter().map(|entry| Entry { log_id: id(*entry), payload: Payload::Blank });
        let request = AppendEntriesRequest {
            prev_log_id: prev.map(id),
            entries: entries.collect(),
            leader_commit: Some(id((3, 2))),
            ..heartbeat(term, None)
        };
        send_append(&peers, CallChannel::Append, request).await
    };
    append(3, None, &[(1, 0), (3, 1), (3, 2), (3, 3)]).await.unwrap();
    handle.wait_applied(2).await;
    let deposed = append(2, Some((1, 0)), &[(2, 1)]).await;
    assert!(matches!(deposed, Ok(AppendEntriesResponse::HigherVote(_))), "{deposed:?}");
    let replaces_uncommitted = append(4, Some((1, 0)), &[(3, 1), (3, 2), (4, 3)]).await;
    assert_eq!(replaces_uncommitted, Ok(AppendEntriesResponse::Success));

    let (newer, older) = tokio::join!(append(5, Some((3, 1)), &[(5, 2)]), append(6, Some((1, 1)), &[]));
    let longer = append(7, Some((1, 9)), &[(7, 10)]).await;
    let heartbeat = send_append(&peers, CallChannel::Control, heartbeat(7, None)).await;
    for refusal in [newer, older, longer, heartbeat].map(Result::unwrap_err) {
        assert!(refusal.contains("lacks log entry 2, which is committed"), "{refusal}");
    }
    assert_eq!((handle.log_regression(), handle.storage_failure()), (None, None));
    assert!(!handle.wait_applied_for(2, std::time::Duration::ZERO).await, "a read index would be served");
    handle.shutdown().await;
}

#[tokio::test]
async fn a_regressed_log_fails_and_reports_no_conflict() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    // openraft responds in order, and the append is submitted first.
    let refusal = tokio::select! {
        biased;
        response = send_append(&peers, CallChannel::Append, heartbeat(3, Some(5))) => panic!("the leader received {response:?}"),
        refusal = send_append(&peers, CallChannel::Control, heartbeat(3, Some(5))) => refusal.unwrap_err(),
    };
    assert!(refusal.contains("log entry 5 is missing although this node acknowledged it"), "{refusal}");
    assert!(handle.log_regression().is_some());
    handle.shutdown().await;
}

#[tokio::test]
async fn a_commit_index_of_a_later_leadership_commits_nothing() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    let [leader, rival] = [7, 8].map(|id| NodeId::new(id).unwrap());
    let entries = (0..3).map(|index| Entry { log_id: log_id(3, leader, index), payload: Payload::Blank });
    let append = AppendEntriesRequest { entries: entries.collect(), ..heartbeat(3, None) };
    send_append(&peers, CallChannel::Append, append).await.unwrap();
    // Several nodes can lead in one term, in the order of their ids.
    for (leader_commit, expected) in
        [(log_id(5, leader, 9), None), (log_id(3, rival, 9), None), (log_id(3, leader, 1), Some(1))]
    {
        for channel in [CallChannel::Append, CallChannel::Control] {
            let request =
                AppendEntriesRequest { leader_commit: Some(leader_commit), ..heartbeat(3, Some(2)) };
            assert_eq!(send_append(&peers, channel, request).await, Ok(AppendEntriesResponse::Success));
            let committed = handle.raft.with_raft_state(|state| state.local_committed().map(|id| id.index));
            assert_eq!(committed.await.unwrap(), expected, "{leader_commit}");
        }
    }
    handle.shutdown().await;
}

#[tokio::test]
async fn a_proposal_of_another_term_is_not_appended() {
    let dir = TempDir::new().unwrap();
    let (_peers, handle) = follower(&dir).await;
    handle.initialize(Member::default()).await.unwrap();
    let term = handle.watch_status().wait_for(|now| now.leading.is_some()).await.unwrap().term;
    let before = handle.applied().index.unwrap();
    let propose_in = |term| Handle::only_in_term(term, handle.propose(Command::Tick, None));
    let (stale, current) = tokio::join!(propose_in(term - 1), propose_in(term));
    assert_eq!((stale.map(drop), current.map(drop)), (Err(ProposeError::NotLeading), Ok(())));
    assert_eq!(handle.applied().index, Some(before + 1));
    handle.shutdown().await;
}

#[tokio::test]
async fn an_overloaded_leader_admits_the_releases_of_every_protocol() {
    let dir = TempDir::new().unwrap();
    let (_peers, handle) = follower(&dir).await;
    handle.initialize(Member::default()).await.unwrap();
    handle.wait_for_leadership(|now| now.leading.is_some()).await;
    let found = Command::Found { cluster_id: "c".to_owned(), history_id: 1, settings: Settings::default() };
    let namespace = NamespaceName::default_namespace;
    let etcd = |op| Command::Etcd(EtcdCommand::Txn { namespace: namespace(), txn: EtcdTxn::of(op) });
    let put = |key: &str, lease| {
        etcd(EtcdOp::Put(EtcdPut {
            key: ConfigKey::from_bytes(key.as_bytes()).unwrap(),
            value: Some(Bytes::new()),
            lease: Some(lease),
            prev_kv: false,
        }))
    };
    let delete =
        |key: &'static str| etcd(EtcdOp::Delete { span: KeySpan::single(key.into()), prev_kv: false });
    let lease = Command::Etcd(EtcdCommand::GrantLease { id: 7, ttl_ms: 60_000 });
    for command in [found, lease, put("/lock", 7), put("/plain", 0)] {
        handle.propose(command, None).await.unwrap().outcome.unwrap();
    }
    let delete_znode = |path: &str| {
        let requests = vec![vec![ZnodeOp::Delete { path: path.to_owned(), version: -1 }]];
        let action =
            TreeAction::Write { session: 1, connection: Revision::ZERO, identities: Vec::new(), requests };
        Command::Tree(TreeCommand { namespace: namespace(), unix_ms: 0, action })
    };

    let taken = handle.inner.in_flight.acquire_many(u32::try_from(IN_FLIGHT_MAX).unwrap()).await.unwrap();
    for ordinary in [put("/lock", 7), delete("/plain"), delete_znode("/plain")] {
        assert_eq!(handle.propose(ordinary, None).await.map(drop), Err(ProposeError::Overloaded));
    }
    for release in [delete_znode("/lock"), delete("/lock"), Command::EndSession { id: SessionId::lease(7) }] {
        assert_eq!(handle.propose(release, None).await.map(drop), Ok(()));
    }
    drop(taken);
    handle.shutdown().await;
}

#[tokio::test]
async fn a_job_of_the_leader_is_bound_to_its_term_and_dropped_at_its_end() {
    let dir = TempDir::new().unwrap();
    let (_peers, handle) = follower(&dir).await;
    let (started, mut terms) = tokio::sync::mpsc::unbounded_channel();
    let jobs = handle.while_leading(|leader| {
        let running = scopeguard::guard(started.clone(), |ended| ended.send(None).unwrap());
        async move {
            running.send(Handle::bound_term().filter(|term| *term == leader.term.0)).unwrap();
            std::future::pending::<()>().await;
        }
    });
    let test = async {
        handle.initialize(Member::default()).await.unwrap();
        assert_eq!(terms.recv().await, Some(Some(handle.status().term)));
        handle.shutdown().await;
        assert_eq!(terms.recv().await, Some(None));
    };
    tokio::select! {
        () = jobs => panic!("it never returns"),
        done = tokio::time::timeout(Duration::from_secs(60), test) => done.unwrap(),
    }
}

#[tokio::test]
async fn a_queued_value_is_not_appended_once_the_disk_is_full() {
    let dir = TempDir::new().unwrap();
    let (_peers, handle) = follower(&dir).await;
    handle.initialize(Member::default()).await.unwrap();
    drop(handle.watch_status().wait_for(|now| now.leading.is_some()).await.unwrap());
    let before = handle.applied().index.unwrap();
    let put = Command::PutConfig(PutConfig {
        namespace: NamespaceName::default_namespace(),
        key: ConfigKey::new("key").unwrap(),
        value: vec![0; 64 << 10].into(),
        content_type: "text/plain".to_owned(),
        session: None,
        guard: None,
        managed_by: String::new(),
        precondition: Precondition::None,
    });
    let fill =
        async { handle.inner.data.report_space(Space { fullness: Fullness::Reserve, ..Space::default() }) };
    let (put, tick, ()) =
        tokio::join!(biased; handle.propose(put, None), handle.propose(Command::Tick, None), fill);
    assert_eq!((put.map(drop), tick.map(drop)), (Err(ProposeError::DiskReserve), Ok(())));
    assert_eq!(handle.applied().index, Some(before + 1));
    handle.shutdown().await;
}

#[tokio::test]
async fn a_full_follower_accepts_trims_only_as_fast_as_it_reclaims_their_space() {
    let dir = TempDir::new().unwrap();
    let (_peers, handle) = follower(&dir).await;
    let key = |number| ConfigKey::from_bytes(format!("{number:04000}").as_bytes()).unwrap();
    let keys = (0..100).map(|number| (key(number), Revision::default())).collect();
    let trim = Trim { namespace: NamespaceName::default_namespace(), keys, keep: 0, generation: 0 };
    let entries_of = |command: Command| {
        let proposal =
            Proposal { level: holdfast_core::domain::FLOOR, time: handle.log_time(), replay: None, command }
                .encode();
        let entry = |index| Entry {
            log_id: log_id(1, NodeId::new(7).unwrap(), index),
            payload: Payload::Normal(ProposalBytes(proposal.clone())),
        };
        Vec::from_iter((1..=10).map(entry))
    };
    let trims = entries_of(Command::History(HistoryCommand::Trim(trim)));
    let free_bytes = 9 << 20;
    let space = Space {
        fullness: Fullness::Spent,
        free_bytes,
        spare_bytes: free_bytes,
        is_tight: true,
        ..Space::default()
    };
    handle.inner.data.report_space(space);
    handle.inner.health.record_leader_commit(10);
    assert_eq!(handle.admit_entries(&trims).await, 1);
    assert_eq!(handle.admit_entries(&trims).await, 0);
    assert_eq!(handle.admit_entries(&entries_of(Command::Tick)).await, 10);
    handle.shutdown().await;
}

#[tokio::test]
async fn calls_fail_without_a_panic_after_a_shutdown_that_timed_out() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    tokio::select! {
        biased;
        () = handle.shutdown() => panic!("Raft cannot stop before its task has run"),
        () = std::future::ready(()) => {}
    }
    handle.shutdown().await;
    let error = send_append(&peers, CallChannel::Append, heartbeat(3, None)).await.unwrap_err();
    assert!(error.contains("stopped"), "{error}");
}

/// The node of a new one-node cluster.
async fn founder(dir: &TempDir) -> Handle {
    let (_, leader) = follower(dir).await;
    leader.initialize(Member::default()).await.unwrap();
    leader
}

/// Asks `member` for a rebuild, and sends it a snapshot of a new one-node cluster. Returns the snapshot's last index.
async fn send_rebuild(member: &RaftPeers, before_install: impl Future<Output = ()>) -> Result<u64, String> {
    let dir = TempDir::new().unwrap();
    let leader = founder(&dir).await;
    let result = send_rebuild_from(&leader, member, before_install).await;
    leader.shutdown().await;
    result
}

async fn send_rebuild_from(
    leader: &Handle,
    member: &RaftPeers,
    before_install: impl Future<Output = ()>,
) -> Result<u64, String> {
    let term = leader.watch_status().wait_for(|now| now.leading.is_some()).await.unwrap().term;
    let from = leader.status().node;
    let mut builder = leader.consistency().rebuilds.source.clone().builder().await;
    let snapshot = builder.build_snapshot().await.unwrap();
    let SnapshotFiles::Local(sent) = &snapshot.snapshot else { panic!("it was built here") };
    let header = SnapshotHeader { vote: Vote::new_committed(term, from), manifest: sent.manifest().clone() };
    let header = codec::encode(&[], &header);
    let files: Vec<_> =
        sent.files().iter().map(|file| FileSpec { name: file.name.clone(), bytes: file.size }).collect();

    member.handle(&hello(from), CallChannel::Control, KIND_REBUILD, Bytes::new()).await;
    let target = member.snapshot_begin(from, &header, &files, &CancellationToken::new()).await.unwrap();
    std::fs::create_dir_all(&target).unwrap();
    // An earlier transfer of the same snapshot may have left files.
    for file in sent.files().iter().filter(|file| !target.join(&file.name).exists()) {
        std::fs::copy(sent.file_path(file), target.join(&file.name)).unwrap();
    }
    before_install.await;
    let response = member.snapshot_finish(from, &header, &target).await;
    decode_response::<SnapshotResponse>(&response).map_err(|error| error.to_string())?;
    Ok(snapshot.meta.last_log_id.unwrap().index)
}

#[tokio::test]
async fn a_rebuild_of_a_member_that_receives_no_entries_installs_the_snapshot() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    let last = send_rebuild(&peers, async {}).await.unwrap();
    assert_eq!(handle.applied().index, Some(last));
    handle.shutdown().await;
}

#[tokio::test]
async fn a_rebuilt_member_still_guards_its_writes_against_a_full_disk() {
    let [dir, leader_dir] = [(); 2].map(|()| TempDir::new().unwrap());
    let (peers, handle) = follower(&dir).await;
    let leader = founder(&leader_dir).await;
    let data = &handle.inner.data;
    data.volume().manage();
    // The first snapshot goes to openraft. The second replaces a state that has applied as much.
    for _ in 0..2 {
        send_rebuild_from(&leader, &peers, async {}).await.unwrap();
        assert!(!volume::has_room(data.root(), u64::MAX / 2), "the volume is no longer managed");
    }
    leader.shutdown().await;
    handle.shutdown().await;
}

#[tokio::test]
async fn a_rebuild_fails_if_raft_ignores_its_snapshot() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    let depose = async {
        send_append(&peers, CallChannel::Append, heartbeat(9, None)).await.unwrap();
    };
    let error = send_rebuild(&peers, depose).await.unwrap_err();
    assert!(error.contains("did not install the snapshot"), "{error}");
    assert_eq!(handle.applied().index, None);
    handle.shutdown().await;
}

#[tokio::test]
async fn an_entry_with_an_unknown_encryption_key_stops_the_node_without_a_verdict_of_damage() {
    let dir = TempDir::new().unwrap();
    let (peers, handle) = follower(&dir).await;
    let leader = NodeId::new(7).unwrap();
    let found = Command::Found { cluster_id: "c".to_owned(), history_id: 1, settings: Settings::default() };
    let commands = [found, Command::SetEncryptionKey { fingerprint: KeyFingerprint([0xab; 8]) }];
    let entries = (0..).zip(commands).map(|(index, command)| {
        let proposal = Proposal { level: command.level(), time: LogTime::ZERO, replay: None, command };
        Entry { log_id: log_id(3, leader, index), payload: Payload::Normal(ProposalBytes(proposal.encode())) }
    });
    let leader_commit = Some(log_id(3, leader, 1));
    let request = AppendEntriesRequest { entries: entries.collect(), leader_commit, ..heartbeat(3, None) };
    send_append(&peers, CallChannel::Append, request).await.unwrap();

    let failed = async {
        loop {
            tokio::time::sleep(Duration::from_millis(20)).await;
            if let Some(failure) = handle.storage_failure() {
                break failure;
            }
        }
    };
    let failure = tokio::select! {
        failure = tokio::time::timeout(Duration::from_secs(30), failed) => failure.unwrap(),
        () = Box::pin(handle.clone().manage_encryption()) => unreachable!("it runs for the life of the node"),
    };

    assert_eq!(failure.kind, FailureKind::KeyMissing);
    assert!(failure.message.contains("abababababababab"), "{failure}");
    handle.shutdown().await;
}
