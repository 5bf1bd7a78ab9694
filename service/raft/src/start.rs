//! Opens the stores, starts Raft on them, and keeps [`Status`] up to date.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use holdfast_core::domain::Fault;
use holdfast_core::{LeaderId, NodeId, Term};
use holdfast_peer::PeerPool;
use holdfast_storage::data_dir::{DataDir, OpenError};
use holdfast_storage::log_db::LogOpenError;
use holdfast_storage::record::{FailureKind, RecordError};
use holdfast_storage::snapshot_store::{SnapshotError, SnapshotStore};
use holdfast_storage::state_db::{StateDb, StateHandle};
use holdfast_storage::sticky_error::StorageError;
use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftLogStorage as _;
use openraft::{Config, RaftMetrics, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::applied::{AppliedPosition, NOTICES_MAX, Notice};
use crate::counters::RaftCounters;
use crate::disk::DiskState;
use crate::encryption::Encryption;
use crate::fencing::FencingWindow;
use crate::handle::{Handle, IN_FLIGHT_MAX, IN_FLIGHT_RESERVE, Inner, confirm};
use crate::health::consistency::ConsistencyCheck;
use crate::health::fast_failover::SuspendedLease;
use crate::health::hash_tracker::HashTracker;
use crate::health::{Health, Liveness};
use crate::membership::level::{Levels, supported_level};
use crate::membership::log_id_text;
use crate::replication::commit_notice::UrgentCommits;
use crate::replication::log_store::LogStore;
use crate::replication::network::ConnectionFactory;
use crate::replication::read_index::{self, ReadIndexBatcher};
use crate::retirement::PendingRetirements;
use crate::snapshots::catch_up_tracker::CatchUpTracker;
use crate::snapshots::rebuild::Rebuilds;
use crate::snapshots::{SnapshotSource, meta_of};
use crate::state_machine::{StateMachine, StateMachineParts, applied_row};
use crate::status::{Membership, Role, Status};
use crate::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, Vote};
use crate::{ClassifiedError, HoldfastRaft, RaftConfig, ReadError, codec};

/// How long a follower may take to install a snapshot, in milliseconds.
const INSTALL_SNAPSHOT_MS: u64 = 300_000;
/// Entries in one message to a follower.
const PAYLOAD_ENTRIES: u64 = 300;

/// The interval at which changing log positions and acknowledgements are published.
const PROGRESS_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);

/// The time that openraft has to publish the persisted vote after it starts.
const VOTE_LOAD_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// The reason why Raft could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory.
    #[error(transparent)]
    Data(#[from] OpenError),
    /// The log.
    #[error(transparent)]
    Log(#[from] LogOpenError),
    /// The state.
    #[error(transparent)]
    State(#[from] StorageError),
    /// The snapshots.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The log holds an entry of a cluster level that this build does not support.
    #[error("cannot open the Raft log: {0}")]
    Level(Fault),
    /// The state machine cannot read its own state.
    #[error("cannot load the state: {0}")]
    Load(std::io::Error),
    /// openraft rejected the configuration or the stored data.
    #[error("cannot start Raft: {0}")]
    Consensus(ClassifiedError),
}

impl StartError {
    /// Classifies what the error reveals about the stored data.
    pub fn failure_kind(&self) -> FailureKind {
        match self {
            Self::Log(error) => error.failure_kind(),
            Self::State(error) => error.failure_kind(),
            Self::Level(_) => FailureKind::Newer,
            Self::Load(error) => failure_kind_of_load(error),
            Self::Consensus(error) => error.kind,
            // Snapshots are only copies, and the data directory reports its own errors.
            Self::Snapshot(_) | Self::Data(_) => FailureKind::Nothing,
        }
    }
}

/// Classifies an error from loading the state machine.
fn failure_kind_of_load(error: &std::io::Error) -> FailureKind {
    let Some(inner) = error.get_ref() else { return FailureKind::Nothing };
    if let Some(error) = inner.downcast_ref::<StorageError>() {
        return error.failure_kind();
    }
    match inner.downcast_ref::<Fault>() {
        Some(Fault::Damaged { .. }) => FailureKind::Damaged,
        Some(Fault::NewerFormat { .. } | Fault::LevelTooHigh { .. }) => FailureKind::Newer,
        Some(Fault::Read { kind, .. }) => *kind,
        Some(Fault::Proposal(_)) | None => FailureKind::Nothing,
    }
}

/// A running Raft instance.
pub struct StartedRaft {
    /// The interface to it.
    pub handle: Handle,
    /// The changes of the state, in order.
    pub notices: mpsc::Receiver<Notice>,
    /// The snapshot store, which also holds incoming snapshots.
    pub snapshots: Arc<SnapshotStore>,
    /// Keeps the status up to date and polls the members' levels; ends when Raft stops.
    pub watcher: JoinHandle<()>,
    /// Confirms the leadership for reads; ends with the last [`Handle`].
    pub read_index_task: JoinHandle<()>,
}

fn consensus_config(settings: &RaftConfig, node: holdfast_core::NodeId) -> Config {
    // With one interval, all members would flush and compact at the same entry, and no quorum would be fast meanwhile.
    let earlier = node.as_u64() % (settings.snapshot_entries / 5 + 1);
    Config {
        cluster_name: "holdfast".to_owned(),
        install_snapshot_timeout: INSTALL_SNAPSHOT_MS,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(settings.snapshot_entries - earlier),
        // `retention` decides what is purged.
        max_in_snapshot_log_to_keep: u64::MAX,
        // A follower that lacks more than what is kept needs a snapshot anyway.
        replication_lag_threshold: settings.keep_entries.max(1_000),
        max_payload_entries: PAYLOAD_ENTRIES,
        enable_pre_vote: Some(true),
        // `health::quorum` takes its place.
        quorum_loss_probe_interval: None,
        // A restarted leader starts as a follower, because its lease state is lost.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        heartbeat_interval: settings.heartbeat_ms,
        election_timeout_min: settings.election_ms_min,
        election_timeout_max: settings.election_ms_max,
        ..Config::default()
    }
}

/// Opens the log, state and snapshots of a data directory, and starts Raft on them.
///
/// # Errors
/// [`StartError`] names the file; nothing was changed then.
pub async fn start(
    data: Arc<DataDir>,
    settings: &RaftConfig,
    pool: PeerPool,
    counters: Arc<RaftCounters>,
) -> Result<StartedRaft, StartError> {
    let opened = tokio::task::spawn_blocking({
        let data = Arc::clone(&data);
        move || open(&data)
    });
    let OpenedStores { mut log, state, snapshots } =
        opened.await.map_err(|error| StartError::Consensus(ClassifiedError::of(&error)))??;
    counters.attach_log(log.stats());
    let (applied, applied_watch) = watch::channel(AppliedPosition::default());
    let (lineage, lineage_watch) = watch::channel(Arc::default());
    let (policy, policy_watch) = watch::channel(Arc::default());
    let (notices, mut notice_receiver) = mpsc::channel(NOTICES_MAX);
    let catch_up_tracker = Arc::new(CatchUpTracker::default());
    let hash_tracker = Arc::new(HashTracker::new(state.clone()));
    let source = SnapshotSource {
        state: state.clone(),
        store: Arc::clone(&snapshots),
        catch_up_tracker: Arc::clone(&catch_up_tracker),
        counters: Arc::clone(&counters),
    };
    let consistency = ConsistencyCheck::new(Arc::clone(&hash_tracker), Rebuilds::new(source));
    let withdrawn = hash_tracker.watch_withdrawn();
    let (releases_changed, releases_watch) = watch::channel(());
    let parts = StateMachineParts {
        releases_changed,
        state: state.clone(),
        hash_tracker,
        data: Arc::clone(&data),
        log: log.clone(),
        snapshots: Arc::clone(&snapshots),
        catch_up_tracker: Arc::clone(&catch_up_tracker),
        counters: Arc::clone(&counters),
        applied,
        lineage,
        policy,
        notices,
    };
    let state_machine = StateMachine::load(parts).map_err(StartError::Load)?;
    let node = data.identity().node_id;
    let consensus =
        |error: &(dyn std::error::Error + 'static)| StartError::Consensus(ClassifiedError::of(error));
    let config = consensus_config(settings, node).validate().map_err(|error| consensus(&error))?;
    let mut voted = log.vote().map_err(|error| consensus(&error))?;
    // After `holdfast repair` the state can be ahead of the log, and the node must not campaign for a term that it has seen.
    let applied_leader = applied_watch.borrow().leader;
    if let Some(leader) = applied_leader
        && voted.map_or(0, |voted| voted.leader_id.term) < leader.term.0
    {
        log.save_vote(voted.insert(Vote::new(leader.term.0, leader.node))).await.map_err(StartError::Load)?;
    }
    let (urgent_commit, urgent_commit_watch) = watch::channel(UrgentCommits::default());
    let liveness = watch::Sender::<Liveness>::default();
    let network = ConnectionFactory::new(
        pool.clone(),
        node,
        catch_up_tracker,
        urgent_commit_watch,
        liveness.subscribe(),
    );
    let starting = HoldfastRaft::new(node, Arc::new(config), network, log.clone(), state_machine);
    let raft = discard_notices_during(Box::pin(starting), &mut notice_receiver).await.map_err(|error| {
        // openraft turns some errors of the log into text.
        let failure = log.sticky_error().error().map(|error| ClassifiedError::of(error));
        failure
            .or_else(|| ClassifiedError::in_fatal(error.fatal()?))
            .map_or_else(|| consensus(&error), StartError::Consensus)
    })?;
    // The status must never show a term older than the persisted vote.
    let known = |metrics: &RaftMetrics<TypeConfig>| voted.is_none_or(|voted| voted <= metrics.vote);
    let loaded = raft.wait(Some(VOTE_LOAD_TIMEOUT)).metrics(known, "persisted vote is loaded").await;
    loaded.map_err(|error| consensus(&error))?;
    let is_standby = watch::Sender::new(data.is_standby());
    let first = status_of(
        &raft.metrics().borrow_watched(),
        *applied_watch.borrow(),
        *withdrawn.borrow(),
        data.is_standby(),
    );
    let (status, status_watch) = watch::channel(Arc::new(first));
    let leadership_changed = Arc::new(Notify::new());
    let watching = watch_status(
        raft.clone(),
        applied_watch.clone(),
        withdrawn,
        status,
        Arc::clone(&leadership_changed),
        Arc::clone(&counters),
        is_standby.subscribe(),
    );
    let levels = Arc::new(Levels::default());
    let polling = Arc::clone(&levels).run(pool.clone(), status_watch.clone());
    let watcher = tokio::spawn(async {
        tokio::join!(watching, polling);
    });
    let (read_index, requests) = ReadIndexBatcher::new();
    let confirming = raft.clone();
    let found = liveness.subscribe();
    let read_index_task = tokio::spawn(read_index::run(requests, async move || {
        let mut found = found.clone();
        tokio::select! {
            confirmed = confirm(&confirming) => confirmed,
            () = async { drop(found.wait_for(|found| found.has_lost_quorum).await) } => Err(ReadError::NoQuorum),
        }
    }));
    let inner = Arc::new(Inner {
        pool,
        data,
        log,
        state,
        counters,
        consistency,
        levels,
        status: status_watch,
        leadership_changed,
        applied: applied_watch,
        lineage: lineage_watch,
        is_standby,
        policy: policy_watch,
        releases_changed: releases_watch,
        read_index,
        health: Health::new(settings, liveness),
        urgent_commit,
        in_flight: Semaphore::new(IN_FLIGHT_MAX),
        reserve: Semaphore::new(IN_FLIGHT_RESERVE),
        advertised: OnceLock::default(),
        suspended_lease: SuspendedLease::default(),
        disks: DiskState::default(),
        encryption: Encryption::default(),
        retirements: PendingRetirements::default(),
        fencing: FencingWindow::default(),
        scrubbing: tokio::sync::Mutex::default(),
        scrubbed: AtomicU64::default(),
        scrub_failure: Mutex::default(),
        clock: Mutex::default(),
        proposer: Arc::default(),
    });
    let handle = Handle { raft, inner };
    Ok(StartedRaft { handle, notices: notice_receiver, snapshots, watcher, read_index_task })
}

/// Runs openraft's startup, which replays entries lost in a crash, and discards the notices of the replay. No client
/// can be waiting for them yet.
async fn discard_notices_during<T>(
    mut starting: impl Future<Output = T> + Unpin,
    notice_receiver: &mut mpsc::Receiver<Notice>,
) -> T {
    loop {
        tokio::select! {
            biased;
            started = &mut starting => return started,
            Some(_) = notice_receiver.recv() => {}
        }
    }
}

pub(crate) struct OpenedStores {
    pub(crate) log: LogStore,
    pub(crate) state: StateHandle,
    snapshots: Arc<SnapshotStore>,
}

pub(crate) fn open(data: &DataDir) -> Result<OpenedStores, StartError> {
    let (snapshots, unreadable) = SnapshotStore::open(&data.snapshots_dir())?;
    if data.space().is_low {
        free_space(data, &snapshots);
    }
    let log = LogStore::open(&data.log_dir(), data.keys()).map_err(|error| match error {
        LogOpenError::Rows(StorageError::Record {
            source: RecordError::Newer { what, found, .. }, ..
        }) if what == codec::ENTRY.what => {
            StartError::Level(Fault::LevelTooHigh { needed: found.into(), known: supported_level().0 })
        }
        LogOpenError::Absent { .. } | LogOpenError::Files(_) | LogOpenError::Rows(_) => error.into(),
    })?;
    let bounds = log.db().bounds();
    if bounds.last.or(bounds.purged).is_some() {
        data.check_has_cluster()?;
    }
    let state = StateDb::open(&data.current_state_dir()?)?.unlock(data.keys())?;
    for error in unreadable {
        tracing::warn!(%error, "ignoring unreadable snapshot");
    }
    if let Some(purged) = bounds.purged {
        check_reaches_log(&state, &snapshots, purged)?;
    }
    Ok(OpenedStores { log, state: StateHandle::new(state), snapshots: Arc::new(snapshots) })
}

/// Removes the files that the node can do without, and writes nothing. Opening the state reports any error afterwards.
fn free_space(data: &DataDir, snapshots: &SnapshotStore) -> Option<()> {
    let state = StateDb::open_to_free_space(&data.current_state_dir().ok()?).ok()?;
    let applied = applied_row(|key| state.get(key)).ok()?.last_log_id;
    // A crash can leave a received snapshot that is ahead of the state.
    snapshots
        .forget_unless(|snapshot| !meta_of(snapshot.meta()).is_ok_and(|meta| meta.last_log_id <= applied));
    Some(())
}

/// Checks that the state or an intact snapshot contains the entries up to `purged`, which the log no longer has.
fn check_reaches_log(state: &StateDb, snapshots: &SnapshotStore, purged: u64) -> Result<(), StorageError> {
    let reaches = |meta: SnapshotMeta| meta.last_log_id.is_some_and(|last| purged <= last.index());
    if reaches(applied_row(|key| state.get(key))?)
        || snapshots.newest_valid().0.is_some_and(|snapshot| meta_of(snapshot.meta()).is_ok_and(reaches))
    {
        return Ok(());
    }
    let detail = format!(
        "the state in {} ends before log entry {purged}, which was purged, and no intact snapshot contains that entry",
        state.path().display()
    );
    Err(StorageError::Damaged { detail })
}

/// The part of openraft's metrics whose changes are published immediately, because tasks wait for them.
#[derive(PartialEq)]
struct LeadershipMetrics {
    role: ServerState,
    term: u64,
    leader: Option<NodeId>,
    vote: Vote,
    newest_membership: Option<LogId>,
    committed_membership: Option<LogId>,
    stopped: bool,
}

impl LeadershipMetrics {
    fn of(metrics: &RaftMetrics<TypeConfig>) -> Self {
        Self {
            role: metrics.state,
            term: metrics.current_term,
            leader: metrics.current_leader,
            vote: metrics.vote,
            newest_membership: *metrics.membership_config.log_id(),
            committed_membership: *metrics.committed_membership_config.log_id(),
            stopped: metrics.running_state.is_err(),
        }
    }
}

/// Converts openraft's metrics to [`Status`] until Raft stops. Under load they change with every batch, so only
/// [`LeadershipMetrics`] are published immediately, and positions and acknowledgements every [`PROGRESS_INTERVAL`].
async fn watch_status(
    raft: HoldfastRaft,
    mut applied: watch::Receiver<AppliedPosition>,
    mut withdrawn: watch::Receiver<bool>,
    status: watch::Sender<Arc<Status>>,
    leadership_changed: Arc<Notify>,
    counters: Arc<RaftCounters>,
    mut role: watch::Receiver<bool>,
) {
    let mut metrics = raft.metrics();
    let mut server_metrics = raft.server_metrics();
    loop {
        let published = LeadershipMetrics::of(&metrics.borrow_watched());
        let is_withdrawn = *withdrawn.borrow_and_update();
        let is_standby = *role.borrow_and_update();
        let now =
            status_of(&metrics.borrow_watched(), *applied.borrow_and_update(), is_withdrawn, is_standby);
        let stopped = now.fatal.is_some();
        let published_at = Instant::now();
        let is_new_leadership = status.borrow().leadership() != now.leadership();
        status.send_if_modified(|before| {
            if let Some(leader) = now.leader
                && before.leader != now.leader
            {
                counters.leader_changed();
                tracing::info!(term = now.term, %leader, "leader changed");
            }
            crate::status::log_membership(before, &now);
            let changed = **before != now;
            *before = Arc::new(now);
            changed
        });
        if is_new_leadership {
            leadership_changed.notify_waiters();
        }
        if stopped {
            return;
        }
        let mut positions_moved = false;
        let mut is_changing = false;
        loop {
            tokio::select! {
                changed = metrics.changed(), if !positions_moved || is_changing => {
                    if changed.is_err() {
                        return;
                    }
                    positions_moved = true;
                    if LeadershipMetrics::of(&metrics.borrow_watched()) != published {
                        break;
                    }
                }
                // These change only with the leadership, the membership or a stop, a moment before the full metrics do.
                _ = server_metrics.changed(), if positions_moved && !is_changing => is_changing = true,
                // A leader serves once the first entry of its term is applied. Later entries need no immediate update.
                changed = applied.changed(), if published.role == ServerState::Leader && status.borrow().leading.is_none() => {
                    if changed.is_err() {
                        return;
                    }
                    break;
                }
                changed = withdrawn.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    break;
                }
                Ok(()) = role.changed() => break,
                () = tokio::time::sleep_until(published_at + PROGRESS_INTERVAL), if positions_moved => break,
            }
        }
    }
}

/// Builds the status. A withdrawn node never counts as leading, so it neither serves nor proposes from its state.
/// A standby has no leader and no members, so nothing on it contacts those of its primary.
fn status_of(
    metrics: &RaftMetrics<TypeConfig>,
    applied: AppliedPosition,
    is_withdrawn: bool,
    is_standby: bool,
) -> Status {
    let role = match metrics.state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Idle,
    };
    let vote = &metrics.vote;
    let leadership = LeaderId { term: Term(vote.leader_id().term), node: vote.leader_id().node_id };
    let leads = role == Role::Leader
        && vote.is_committed()
        && leadership.node == metrics.id
        && !is_withdrawn
        && !is_standby;
    Status {
        node: metrics.id,
        role,
        term: metrics.current_term,
        leader: metrics.current_leader.filter(|_| !is_standby),
        leading: (leads && applied.leader == Some(leadership)).then_some(leadership),
        membership: if is_standby {
            Membership::default()
        } else {
            membership_of(&metrics.membership_config, &metrics.committed_membership_config)
        },
        last_log_index: metrics.last_log_index,
        committed_index: metrics.local_committed.map(|id| id.index()),
        applied_index: applied.index,
        snapshot_index: metrics.snapshot.map(|id| id.index()),
        purged_index: metrics.purged.map(|id| id.index()),
        quorum_acked: metrics.last_quorum_acked.as_ref().map(|acked| instant(acked.elapsed())),
        matched: matched_of(metrics),
        last_acked: metrics
            .heartbeat
            .iter()
            .flatten()
            .map(|(node, acked)| (*node, acked.as_ref().map(|acked| instant(acked.elapsed()))))
            .collect(),
        fatal: metrics.running_state.as_ref().err().map(ToString::to_string),
    }
}

/// Returns the instant `elapsed` ago.
fn instant(elapsed: std::time::Duration) -> Instant {
    let now = Instant::now();
    now.checked_sub(elapsed).unwrap_or(now)
}

fn matched_of(metrics: &RaftMetrics<TypeConfig>) -> BTreeMap<NodeId, Option<u64>> {
    let replication = metrics.replication.iter().flatten();
    replication.map(|(node, matched)| (*node, matched.as_ref().map(|id| id.index()))).collect()
}

fn membership_of(newest: &StoredMembership, committed: &StoredMembership) -> Membership {
    Membership {
        log_id: newest.log_id().as_ref().map(log_id_text),
        voter_sets: newest.get_joint_config().clone(),
        members: newest.nodes().map(|(node, member)| (*node, member.clone())).collect(),
        committed: newest.log_id() == committed.log_id(),
    }
}
