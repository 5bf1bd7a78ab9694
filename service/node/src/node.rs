//! One node: opens its data directory, connects its parts, and stops them in order.
//!
//! ```text
//!   data directory ─► Raft ─► Notice ─► leases, waits, metrics, watch feed
//!        peers ◄───────┘ └──► Handle ─► Service, gossip
//! ```

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::{Command, HistoryCommand};
use holdfast_core::limits::CONVERT_ROWS_MAX;
use holdfast_peer::{self as peer, PeerIdentity, PeerKeys, PeerMetrics, PeerPool};
use holdfast_raft::{
    self as raft, ClassifiedError, Handle, RaftCounters, RaftPeers, StartError, StartedRaft,
};
use holdfast_runtime::drain::{DrainControl, DrainStage, drain};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::keys;
use holdfast_runtime::tls::Tls;
use holdfast_storage::data_dir::{DataDir, ExpectedIdentity, OpenError, StandbyMarker};
use holdfast_storage::encryption::Keys;
use holdfast_storage::record::FailureKind;
use holdfast_storage::space::{DiskSize, Fullness, Space};
use tokio::net::TcpListener;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::audit::Audit;
use crate::auth::Authenticator;
use crate::config::NodeConfig;
use crate::gossip::{self, Gossiper};
use crate::leases::Leases;
use crate::metrics::{ActivityMetrics, Metrics};
use crate::ports::{MemberListeners, MemberPorts};
use crate::ready::silence_max;
use crate::replacement::{self, Downtime, OldClusters};
use crate::service::{Apis, DenialLog, Forwarder, Service};
use crate::standby::{self, Following};
use crate::waits::Waits;
use crate::watch::{Feed, TreeFeed};

/// How long a stopping node is unready before it rejects new requests, so that load balancers can notice.
const UNREADY_PERIOD: Duration = Duration::from_secs(2);
/// How long the requests in flight may take at a graceful stop, before Raft and the peer connections end under them.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long Raft may take to stop.
const RAFT_STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the node checks that its disk is still usable.
const STORAGE_CHECK_PERIOD: Duration = Duration::from_millis(500);

/// The remedy for a node whose data is lost.
const REPLACE_ADVICE: &str = "if the cluster has a quorum without this node, remove it from the cluster and \
                              start a new node with an empty data directory";
/// The same for a standby, which is no member.
const RELOAD_ADVICE: &str = "if its primary is intact, start this standby with an empty data directory";
/// The remedy for a node that lacks an encryption key.
const KEY_ADVICE: &str =
    "the data is intact, so keep it, and start the node with an --encryption-key-file that has this key";
/// The warning that goes with an invalid encryption key file.
const KEY_FILE_ADVICE: &str =
    "a new key cannot read data that is already encrypted, so mend that file rather than replace it";

/// A running node.
pub struct Node {
    service: Arc<Service>,
    control: DrainControl,
    /// The tasks that run for the life of the node.
    loops: JoinSet<()>,
    /// The tasks of the front ends, which end after `stop_front_ends`.
    front_ends: JoinSet<()>,
    stop_front_ends: CancellationToken,
    stop_peers: CancellationToken,
    peer_server: tokio::task::JoinHandle<()>,
    zookeeper_listener: Option<oneshot::Receiver<TcpListener>>,
}

/// The reason why a node cannot go on.
#[derive(Debug)]
pub enum NodeEnd {
    Failed(Fatal),
    /// The cluster at `--standby-of` has replaced its own, or is enforced while it is open. The next start makes it a new standby,
    /// or refuses.
    StartsOver,
}

impl Node {
    /// Starts a node. It cancels `stop_front_ends` when it accepts no more requests. Without `listeners`, it binds them once it
    /// is a member.
    pub async fn start(
        config: NodeConfig,
        listeners: Option<MemberListeners>,
        stop_front_ends: CancellationToken,
    ) -> Result<Self, Fatal> {
        let mut loops = JoinSet::new();
        let peer_keys = keys::follow("peer-key-file", config.peer_key_file.as_deref(), &mut loops).await?;
        let admin_tokens =
            keys::follow("admin-token-file", config.admin_token_file.as_deref(), &mut loops).await?;
        let gossip_keys =
            keys::follow("gossip-key-file", config.gossip_key_file.as_deref(), &mut loops).await?;
        let encryption_keys =
            keys::follow("encryption-key-file", config.encryption_key_file.as_deref(), &mut loops)
                .await
                .map_err(|error| Fatal::new(error.exit, format!("{}; {KEY_FILE_ADVICE}", error.reason)))?;
        let tls = Tls::follow(config.access_mode, config.tls.as_ref(), &mut loops).await?;
        let readable_secrets = crate::warnings::readable_secrets(&config).into();
        let auth = Authenticator::new(admin_tokens);
        let audit = Audit::start(&config)?;
        let data = open_data(&config, Keys::new(encryption_keys)).await?;
        let listeners = match listeners {
            None if !data.is_standby() => Some(MemberListeners::bind(&config)?),
            listeners => listeners,
        };
        manage_volume(&config, &data)?;
        let checked = Arc::clone(&data);
        blocking_step(&config, move |config| crate::access_mode::check(config, &checked)).await?;
        let old = OldClusters::ask_before_start(data.root(), &config.api_advertised).await?;
        let identity = data.identity();
        let peer_metrics = Arc::new(PeerMetrics::default());
        let link_keys =
            peer_keys.clone().map(|file| PeerKeys { file, is_optional: config.peer_key_optional });
        let own = PeerIdentity {
            node: identity.node_id,
            software: peer::SOFTWARE.to_owned(),
            keys: link_keys.clone(),
            tls: tls.clone(),
        };
        let pool = PeerPool::new(own, Arc::clone(&peer_metrics));
        pool.limit_transfer_rate(config.snapshot_bytes_per_second);
        let address_book = watch::Sender::clone(pool.address_book());
        if let Some(cluster) = identity.cluster_id.as_ref().filter(|_| !data.is_standby()) {
            pool.join_cluster(cluster).map_err(|other| Fatal::new(ExitReason::DataForeign, other))?;
        }
        let downtime = Downtime::of(&data);
        bootstrap_restored(&config, &data, old.revisions_missed()).await?;
        let counters = Arc::new(RaftCounters::default());
        let started = raft::start(Arc::clone(&data), &config.raft, pool.clone(), Arc::clone(&counters)).await;
        let StartedRaft { handle, notices, snapshots, watcher, read_index_task } = started
            .map_err(|error| start_failed(&config.data_dir, &error, damage_advice(data.is_standby())))?;
        check_expected_cluster(&config, &data, &handle)?;
        if downtime.is_some_and(|it| it.admits_rival(&handle.lineage().succession)) {
            handle.note_downtime();
        }
        let served = Arc::clone(&data);
        blocking_step(&config, move |config| crate::access_mode::record(config, &served)).await?;
        let (control, drain) = drain();
        control.publish(crate::serving::state_of(&handle, false));
        loops.spawn(crate::serving::publish(handle.clone(), config.raft.election_ms_max, control.clone()));
        let (ports, awaited) = MemberPorts::new();
        if let Some(listeners) = listeners {
            ports.open(listeners);
        }
        let leases = Leases::default();
        let waits = Waits::default();
        // The feed begins after the applied revision. Watches read earlier changes from the state.
        let feed = Feed::new(handle.applied().revision);
        let tree_feed = TreeFeed::new(config.zookeeper.as_ref().map(|zookeeper| zookeeper.namespace.clone()));
        let stop_peers = CancellationToken::new();
        let gossip_counters = Arc::<gossip::GossipCounters>::default();
        let activity = Arc::new(ActivityMetrics::new(handle.clone()));
        let metrics = Arc::new(Metrics::new(
            &identity.node_id.to_string(),
            (Arc::clone(&activity), counters),
            Arc::clone(&peer_metrics),
            Arc::clone(&gossip_counters),
            tls.as_ref(),
            &auth,
            &audit,
        ));
        let parts = gossip::GossiperParts {
            keys: gossip_keys,
            raft: handle.clone(),
            data: Arc::clone(&data),
            drain: drain.clone(),
            counters: gossip_counters,
            address_book,
        };
        let (gossiper, gossip_snapshot) = Gossiper::new(&config, parts);
        loops.spawn(gossiper.run(awaited.gossip));
        let service = Arc::new_cyclic(|this| Service {
            this: this.clone(),
            node_id: identity.node_id,
            config,
            data: Arc::clone(&data),
            raft: handle.clone(),
            peers: pool.clone(),
            leases: leases.clone(),
            waits: waits.clone(),
            feed: feed.clone(),
            tree_feed: Arc::clone(&tree_feed),
            drain,
            tls: tls.clone(),
            peer_keys,
            readable_secrets,
            layerings: Default::default(),
            auth,
            audit,
            denials: DenialLog::default(),
            admission: Arc::default(),
            backups: crate::service::BackupPermits::default(),
            forwarder: Forwarder::default(),
            has_caught_up: false.into(),
            was_etcd_ready: false.into(),
            apis: Apis::default(),
            validators: Default::default(),
            consumers: Default::default(),
            config_release_waiters: Default::default(),
            leader_changed: Notify::new(),
            metrics,
            gossip: gossip_snapshot,
            following: Following::default(),
            findings: Default::default(),
            heeds_successors: old.heeds_successors(),
            last_lease: Default::default(),
            ports,
        });
        let calls = RaftPeers::new(handle.clone(), pool, Arc::clone(&data), snapshots);
        let calls = Arc::new(calls.with_forwarding(service.forward_handler()));
        let stop = stop_peers.clone();
        let peer_server = tokio::spawn(async move {
            if let Some(Ok(listener)) = stop.run_until_cancelled(awaited.peers).await {
                drop(peer::serve(listener, calls, peer_metrics, link_keys, tls, stop).await);
            }
        });
        loops.spawn(leases.follow(handle.clone(), waits, feed, tree_feed, activity, notices));
        loops.spawn(handle.manage_space());
        loops.spawn(async { drop(watcher.await) });
        loops.spawn(async { drop(read_index_task.await) });
        start_background_tasks(&service, &mut loops);
        Ok(Self {
            service,
            control,
            loops,
            front_ends: JoinSet::new(),
            stop_front_ends,
            stop_peers,
            peer_server,
            zookeeper_listener: Some(awaited.zookeeper),
        })
    }

    /// Returns the node's operations.
    pub const fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// Runs the server of a front end. It must end within a bounded time after `stop_front_ends` is cancelled.
    pub fn spawn_front_end(&mut self, server: impl Future<Output = ()> + Send + 'static) {
        self.front_ends.spawn(server);
    }

    /// Returns the socket of the ZooKeeper API, which arrives once the node is a member.
    pub const fn take_zookeeper_listener(&mut self) -> Option<oneshot::Receiver<TcpListener>> {
        self.zookeeper_listener.take()
    }

    /// Waits until the node cannot go on.
    pub async fn ended(&self) -> NodeEnd {
        tokio::select! {
            fatal = self.failed() => NodeEnd::Failed(fatal),
            () = self.service.following.starts_over.cancelled() => NodeEnd::StartsOver,
        }
    }

    /// Waits for a fatal error.
    pub async fn failed(&self) -> Fatal {
        let mut status = self.service.raft.watch_status();
        // In a task, because the caller may run on the main thread, which every change of the status would then wake.
        let mut stopping = AbortOnDropHandle::new(tokio::spawn(async move {
            status.wait_for(|now| now.fatal.is_some()).await.ok().and_then(|now| now.fatal.clone())
        }));
        let mut check = tokio::time::interval(STORAGE_CHECK_PERIOD);
        let stopped = loop {
            tokio::select! {
                reason = &mut stopping => {
                    break reason.ok().flatten().unwrap_or_else(|| "Raft stopped unexpectedly".to_owned());
                }
                fatal = holdfast_runtime::exit::panicked() => return fatal,
                _ = check.tick() => {
                    if self.service.raft.storage_failure().is_some() {
                        break String::new();
                    }
                }
            }
        };
        if let Some(log_regression) = self.service.raft.log_regression() {
            return Fatal::new(
                ExitReason::DataDamaged,
                format!(
                    "node stopped on a fatal error: {log_regression}; {}",
                    damage_advice(self.service.raft.is_standby())
                ),
            );
        }
        // Raft stops when its storage fails, and the storage has the better reason.
        match self.service.raft.storage_failure() {
            Some(error) => storage_failed(error),
            None => stopped_by(ExitReason::ConsensusStopped, &stopped),
        }
    }

    /// Stops gracefully: becomes unready, transfers the leadership, rejects new requests, and lets those in flight finish.
    ///
    /// # Errors
    /// As for [`Self::end`].
    pub async fn stop(mut self) -> Result<(), Fatal> {
        self.control.advance(DrainStage::TransferringLeadership);
        if self.service.raft.status().membership.members.len() > 1 {
            self.transfer_leadership().await;
            tokio::time::sleep(UNREADY_PERIOD).await;
            // Another node that stops may have transferred the leadership to this one meanwhile.
            self.transfer_leadership().await;
        }
        self.close_front_ends();
        // A forwarded request needs its peer connection until the response.
        let _ = tokio::time::timeout(IN_FLIGHT_TIMEOUT, self.join_front_ends()).await;
        self.end().await
    }

    fn close_front_ends(&self) {
        self.control.advance(DrainStage::Closing);
        self.stop_front_ends.cancel();
    }

    async fn join_front_ends(&mut self) {
        while self.front_ends.join_next().await.is_some() {}
    }

    async fn transfer_leadership(&self) {
        if self.service.raft.status().leading.is_none() {
            return;
        }
        match self.service.raft.transfer(None).await {
            Ok(status) => {
                tracing::info!(leader = status.leader.map(tracing::field::display), "transferred leadership")
            }
            Err(error) => tracing::warn!(%error, "leadership transfer failed"),
        }
    }

    /// Stops without a leadership transfer or a grace period.
    ///
    /// # Errors
    /// The last check of the Raft log's files has failed, which is also logged. The node has stopped all the same.
    pub async fn end(&mut self) -> Result<(), Fatal> {
        self.close_front_ends();
        self.stop_peers.cancel();
        self.service.peers.close().await;
        if tokio::time::timeout(RAFT_STOP_TIMEOUT, self.service.raft.shutdown()).await.is_err() {
            tracing::warn!("timed out waiting for Raft to shut down");
        }
        self.join_front_ends().await;
        self.loops.shutdown().await;
        if (&mut self.peer_server).await.is_err() {
            tracing::debug!("peer server had already stopped");
        }
        self.service.raft.stop_waiting_for_space();
        self.service.raft.flush().await;
        self.service.audit.flush().await;
        self.service.raft.check_log_files().await.map_err(|error| {
            tracing::error!(%error, "the last check of the Raft log failed");
            storage_failed(error)
        })
    }
}

fn storage_failed(ClassifiedError { kind, message, .. }: ClassifiedError) -> Fatal {
    match kind {
        FailureKind::Damaged => stopped_by(ExitReason::DataDamaged, &message),
        FailureKind::Newer => stopped_by(ExitReason::DataNewer, &message),
        FailureKind::KeyMissing => stopped_by(ExitReason::KeyMissing, &format!("{message}; {KEY_ADVICE}")),
        FailureKind::Nothing => stopped_by(ExitReason::StorageFailed, &message),
    }
}

fn stopped_by(exit: ExitReason, reason: &str) -> Fatal {
    Fatal::new(exit, format!("node stopped on a fatal error: {reason}"))
}

/// Sets up the disk reserve and measures the disk, before the databases are opened.
fn manage_volume(config: &NodeConfig, data: &DataDir) -> Result<(), Fatal> {
    let place = config.data_dir.display();
    let unreadable = |error| {
        Fatal::new(ExitReason::DataUnwritable, format!("cannot read the free disk space of {place}: {error}"))
    };
    let disk = DiskSize::of(data.root()).map_err(unreadable)?;
    let wanted_reserve_bytes = config.disk_reserve_bytes.unwrap_or_else(|| disk.default_reserve());
    data.volume().manage();
    let usage = data.volume().usage().map_err(unreadable)?;
    // The size of the databases is not known yet, so the largest is assumed.
    let space = Space { wanted_reserve_bytes, ..Space::default() }.next(usage, 0, u64::MAX);
    // A node that has data waits for space. A new one has nothing to serve.
    if space.fullness == Fullness::Exhausted && data.cluster_id().is_none() {
        return Err(Fatal::new(
            ExitReason::DiskFull,
            format!("the disk of {place} is full; free up space or expand the volume"),
        ));
    }
    data.report_space(space);
    Ok(())
}

async fn open_data(config: &NodeConfig, keys: Keys) -> Result<Arc<DataDir>, Fatal> {
    let mut data = blocking(config, open_directory).await?;
    if let Some(is_kept) = standby::is_replaced_member(config, &data).await {
        data = blocking(config, move |config| {
            standby::log_start_over(&data.start_over(is_kept)?, is_kept);
            drop(data);
            open_directory(config)
        })
        .await?;
    }
    let data = blocking(config, |config| data.assume_role(config.standby.is_some()).map(|()| data)).await?;
    let is_open = |dir: &Path| dir.metadata().is_ok_and(|found| found.mode() & 0o1 != 0);
    if is_open(data.root()) && is_open(&data.log_dir()) {
        tracing::warn!(path = %data.root().display(), "all local users can read the data directory; restrict it with `chmod o=`");
    }
    Ok(Arc::new(data.with_keys(keys)))
}

fn open_directory(config: &NodeConfig) -> Result<DataDir, OpenError> {
    DataDir::open(&config.data_dir, &config.name, &ExpectedIdentity { cluster_id: config.cluster_id.clone() })
}

/// Runs a step of opening the data directory on a thread that may block.
async fn blocking(
    config: &NodeConfig,
    step: impl FnOnce(&NodeConfig) -> Result<DataDir, OpenError> + Send + 'static,
) -> Result<DataDir, Fatal> {
    let failed = |config: &NodeConfig, error| {
        open_failed(&error, damage_advice(StandbyMarker::is_in(&config.data_dir)))
    };
    blocking_step(config, move |config| step(config).map_err(|error| failed(config, error))).await
}

/// The same for any step of the start.
async fn blocking_step<T: Send + 'static>(
    config: &NodeConfig,
    step: impl FnOnce(&NodeConfig) -> Result<T, Fatal> + Send + 'static,
) -> Result<T, Fatal> {
    let config = config.clone();
    let done = tokio::task::spawn_blocking(move || step(&config)).await;
    done.map_err(|error| Fatal::new(ExitReason::StorageFailed, error.to_string()))?
}

/// Checks `--cluster-id` for a node that is or was a standby. Its cluster may have replaced the one that the flag names.
fn check_expected_cluster(config: &NodeConfig, data: &DataDir, handle: &Handle) -> Result<(), Fatal> {
    let Some((expected, found)) = config.cluster_id.clone().zip(data.cluster_id()) else { return Ok(()) };
    let is_replaced = handle.lineage().succession.predecessors.iter().any(|old| old.cluster_id == expected);
    if expected == found || is_replaced {
        return Ok(());
    }
    Err(data_refused(&OpenError::AnotherCluster { path: data.root().to_owned(), found, expected }))
}

/// Makes the node of a restored backup the first member of its cluster.
async fn bootstrap_restored(config: &NodeConfig, data: &Arc<DataDir>, skipped: u64) -> Result<(), Fatal> {
    let data = Arc::clone(data);
    let bootstrap = move |config: &NodeConfig| {
        raft::bootstrap_restored(&data, config.member(), skipped)
            .map_err(|error| start_failed(&config.data_dir, &error, damage_advice(config.standby.is_some())))
    };
    blocking_step(config, bootstrap).await
}

/// Returns the remedy for damaged data.
pub const fn damage_advice(is_standby: bool) -> &'static str {
    if is_standby { RELOAD_ADVICE } else { REPLACE_ADVICE }
}

/// Returns the exit reason for a member's data directory that cannot be used.
pub fn data_refused(error: &OpenError) -> Fatal {
    open_failed(error, REPLACE_ADVICE)
}

/// The same for any node. `if_damaged` is the remedy for damage.
pub fn open_failed(error: &OpenError, if_damaged: &str) -> Fatal {
    let exit = match error {
        OpenError::InUse { .. } => ExitReason::DataInUse,
        OpenError::Unwritable { .. } | OpenError::Io { .. } | OpenError::Create(_) => {
            ExitReason::DataUnwritable
        }
        OpenError::AnotherCluster { .. }
        | OpenError::AnotherNode { .. }
        | OpenError::OtherRole { .. }
        | OpenError::AwaitsHandover { .. }
        | OpenError::NotOurs { .. } => ExitReason::DataForeign,
        OpenError::Newer { .. } => ExitReason::DataNewer,
        OpenError::Older { .. } => ExitReason::DataOlder,
        OpenError::Damaged { .. } | OpenError::Missing { .. } => ExitReason::DataDamaged,
    };
    let advice = if exit == ExitReason::DataDamaged { format!("; {if_damaged}") } else { String::new() };
    Fatal::new(exit, format!("{error}; the data directory was not changed{advice}"))
}

/// Returns the exit reason for data that cannot be opened. `if_damaged` is the remedy for damage.
pub(crate) fn start_failed(dir: &Path, error: &StartError, if_damaged: &str) -> Fatal {
    if let StartError::Data(error) = error {
        return open_failed(error, if_damaged);
    }
    let (exit, advice) = match error.failure_kind() {
        FailureKind::Damaged => (ExitReason::DataDamaged, if_damaged),
        FailureKind::Newer => (ExitReason::DataNewer, "run the version that wrote the data, or a later one"),
        FailureKind::KeyMissing => (ExitReason::KeyMissing, KEY_ADVICE),
        FailureKind::Nothing => (
            ExitReason::StorageFailed,
            "the data may be intact: check the disk, its free space and its mount, then restart the node",
        ),
    };
    let dir = dir.display();
    Fatal::new(
        exit,
        format!("cannot start with data directory {dir}: {error}; nothing was changed; {advice}"),
    )
}

/// Starts the tasks that run for the life of the node.
fn start_background_tasks(service: &Arc<Service>, loops: &mut JoinSet<()>) {
    let handle = &service.raft;
    loops.spawn(service.feed.clone().wake());
    loops.spawn(Arc::clone(service).wake_consumers());
    loops.spawn(handle.clone().scrub_after_erasures());
    loops.spawn(Arc::clone(service).audit_key_changes());
    loops.spawn(handle.clone().manage_encryption());
    loops.spawn(handle.clone().bound_log(service.config.raft));
    loops.spawn(handle.clone().run_integrity_scan());
    loops.spawn(crate::warnings::run(Arc::clone(service)));
    if !handle.is_standby() {
        return start_member_tasks(service, loops);
    }
    let service = Arc::clone(service);
    loops.spawn(async move {
        let mut tasks = JoinSet::new();
        tasks.spawn(standby::follow(Arc::clone(&service)));
        tasks.spawn(standby::find_promoted_standby(Arc::clone(&service)));
        service.raft.wait_until_member().await;
        start_member_tasks(&service, &mut tasks);
        while tasks.join_next().await.is_some() {}
    });
}

/// Starts the tasks that lead, or contact other members.
fn start_member_tasks(service: &Arc<Service>, loops: &mut JoinSet<()>) {
    let handle = &service.raft;
    let peers = &service.peers;
    let settings = &service.config.raft;
    let signaller = Arc::clone(service);
    loops.spawn(async move { signaller.signal_leader_changes().await });
    loops.spawn(service.waits.clone().close_expired());
    loops.spawn(Arc::clone(service).withdraw_unconfirmed());
    loops.spawn(service.leases.clone().expire(handle.clone()));
    loops.spawn(Arc::clone(service).compact_periodically());
    loops.spawn(Arc::clone(service).convert_history());
    loops.spawn(Arc::clone(service).drive_rollouts());
    loops.spawn(initialize_store(handle.clone(), Arc::clone(service)));
    loops.spawn(handle.clone().rise_to_floor());
    loops.spawn(Arc::clone(service).fetch_keys());
    loops.spawn(Arc::clone(service).compare_settings());
    loops.spawn(Arc::clone(service).advertise_etcd());
    loops.spawn(Arc::clone(service).create_tree());
    loops.spawn(Arc::clone(service).delete_containers());
    loops.spawn(replacement::retire_predecessors(Arc::clone(service)));
    loops.spawn(replacement::forget_old_leases(Arc::clone(service)));
    loops.spawn(standby::follow_successor(Arc::clone(service)));

    let silence_max = silence_max(settings.election_ms_max);
    loops.spawn(handle.clone().watch_quorum(silence_max));
    loops.spawn(handle.clone().check_quorum());
    loops.spawn(handle.clone().replace_silent_leaders());
    loops.spawn(handle.clone().monitor_health());
    loops.spawn(handle.clone().finish_joint_changes());
    loops.spawn(handle.clone().detect_removal(peers.clone(), silence_max));
    loops.spawn(forget_removed(handle.clone(), peers.clone()));
    loops.spawn(handle.clone().follow_addresses(service.config.member()));

    loops.spawn(handle.clone().run_consistency_check(peers.clone()));
    loops.spawn(handle.clone().avoid_leading_while_withdrawn(settings.election_ms_max));
}

/// Closes the connections to nodes that are no longer members. Runs for the life of the node.
async fn forget_removed(handle: Handle, peers: PeerPool) {
    let mut status = handle.watch_status();
    let mut seen = None;
    loop {
        let now = Arc::clone(&status.borrow_and_update());
        if seen.as_ref() != Some(&now.membership.log_id) {
            peers.retain(|node| now.membership.members.contains_key(&node));
            seen = Some(now.membership.log_id.clone());
        }
        if status.changed().await.is_err() {
            return;
        }
    }
}

/// Proposes the identity of a new store when this node becomes its leader. Ends once the store has one.
async fn initialize_store(handle: Handle, service: Arc<Service>) {
    let mut status = handle.watch_status();
    loop {
        if status.wait_for(|status| status.leading.is_some()).await.is_err() {
            return;
        }
        let is_initialized = handle.read(|view| Ok(view.meta()?.is_founded()));
        if !matches!(is_initialized, Ok(false)) {
            return;
        }
        let Some(cluster_id) = service.data.cluster_id() else { return };
        let history_id = crate::backup::new_history_id();
        service.consumers.founded_by(handle.status().leading);
        let command = Command::Found { cluster_id, history_id, settings: service.config.bootstrap.clone() };
        if let Err(error) = Box::pin(handle.found(command, service.config.level_max)).await {
            tracing::debug!(%error, "failed to initialize the store; retrying");
            tokio::time::sleep(Duration::from_millis(100)).await;
        } else if handle.read(|view| view.is_conversion_due()) == Ok(true) {
            // A new store has no history to convert. If this fails, `convert_history` finds that out later.
            let _ = handle
                .propose(Command::History(HistoryCommand::Convert { rows: CONVERT_ROWS_MAX }), None)
                .await;
        }
    }
}
