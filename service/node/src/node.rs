//! One node: opens its data directory, connects its parts, and stops them in order.
//!
//! ```text
//!   data directory ─► Raft ─► Notice ─► leases, waits, metrics, watch feed
//!        peers ◄───────┘ └──► Handle ─► Service, gossip
//! ```

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_auth::audit::Audit;
use holdfast_auth::{AuthCounters, Authenticator};
use holdfast_config::NodeConfig;
use holdfast_gossiper::{GossipCounters, Gossiper, GossiperParts};
use holdfast_peer::{self as peer, PeerIdentity, PeerKeys, PeerMetrics, PeerPool};
use holdfast_raft::exit::{
    damage_advice, data_refused, open_failed, start_failed, stopped_by, storage_failed,
};
use holdfast_raft::{self as raft, Handle, RaftCounters, RaftPeers, StartedRaft};
use holdfast_restore::OldClusters;
use holdfast_rollout::Rollouts;
use holdfast_runtime::drain::{DrainControl, DrainStage, drain};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::keys;
use holdfast_runtime::tls::Tls;
use holdfast_storage::data_dir::{DataDir, ExpectedIdentity, OpenError, StandbyMarker};
use holdfast_storage::encryption::Keys;
use holdfast_storage::space::{DiskSize, Fullness, Space};
use holdfast_succession::{Downtime, Rivals, Standby, StandbyParts, is_replaced_member, log_start_over};
use holdfast_watch::{Feed, TreeFeed};
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::applied::Subscribers;
use crate::leases::Leases;
use crate::metrics::{ActivityMetrics, Metrics};
use crate::ports::{MemberListeners, MemberPorts};
use crate::service::{Apis, DenialLog, Forwarder, Service};
use crate::waits::Waits;

/// How long a stopping node is unready before it rejects new requests, so that load balancers can notice.
const UNREADY_PERIOD: Duration = Duration::from_secs(2);
/// How long the requests in flight may take at a graceful stop, before Raft and the peer connections end under them.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long Raft may take to stop.
const RAFT_STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the node checks that its disk is still usable.
const STORAGE_CHECK_PERIOD: Duration = Duration::from_millis(500);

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
        let tls = Tls::follow(config.access.mode, config.tls.as_ref(), &mut loops).await?;
        let readable_secrets = crate::service::warnings::readable_secrets(&config).into();
        let audit = Arc::new(Audit::start(&config.name, &config.access)?);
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
        loops.spawn(handle.monitor_liveness(control.clone()));
        let (ports, awaited) = MemberPorts::new();
        if let Some(listeners) = listeners {
            ports.open(listeners);
        }
        let leases = Leases::new(handle.awake_clock());
        let waits = Waits::default();
        // The feed begins after the applied revision. Watches read earlier changes from the state.
        let feed = Feed::new(handle.applied().revision);
        let tree_feed = TreeFeed::new(config.zookeeper.as_ref().map(|zookeeper| zookeeper.namespace.clone()));
        let stop_peers = CancellationToken::new();
        let gossip_counters = Arc::<GossipCounters>::default();
        let activity = Arc::new(ActivityMetrics::new(handle.clone()));
        let auth_counters = Arc::new(AuthCounters::default());
        let metrics = Arc::new(Metrics::new(
            &identity.node_id.to_string(),
            (Arc::clone(&activity), counters),
            Arc::clone(&peer_metrics),
            Arc::clone(&gossip_counters),
            tls.as_ref(),
            &auth_counters,
            &audit,
        ));
        let parts = GossiperParts {
            keys: gossip_keys,
            raft: handle.clone(),
            data: Arc::clone(&data),
            drain: drain.clone(),
            counters: gossip_counters,
            address_book,
        };
        let (gossiper, gossip_snapshot) = Gossiper::new(&config, parts);
        loops.spawn(gossiper.run(awaited.gossip));
        let config = Arc::new(config);
        let standby = Arc::new(Standby::new(StandbyParts {
            config: Arc::clone(&config),
            data: Arc::clone(&data),
            raft: handle.clone(),
            peers: pool.clone(),
            drain: drain.clone(),
            tls: tls.clone(),
            bind_ports: ports.for_standby(Arc::clone(&config)),
        }));
        let rivals =
            Rivals::new(Arc::clone(&config), handle.clone(), Arc::clone(&standby), old.heeds_successors());
        let rollouts = Rollouts::new(handle.clone(), Arc::clone(&audit));
        let service = Arc::new_cyclic(|this: &Weak<Service>| Service {
            auth: Arc::new(Authenticator::new(
                &config.access,
                admin_tokens,
                handle.clone(),
                this.clone(),
                Arc::clone(&audit),
                auth_counters,
            )),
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
            audit,
            denials: DenialLog::default(),
            admission: Arc::default(),
            backups: crate::service::BackupPermits::default(),
            forwarder: Forwarder::default(),
            has_caught_up: false.into(),
            was_etcd_ready: false.into(),
            apis: Apis::default(),
            validators: Default::default(),
            rollouts,
            metrics,
            gossip: gossip_snapshot,
            standby,
            rivals,
        });
        let calls = RaftPeers::new(handle.clone(), pool, Arc::clone(&data), snapshots);
        let calls = Arc::new(calls.with_forwarding(service.forward_handler()));
        let stop = stop_peers.clone();
        let peer_server = tokio::spawn(async move {
            if let Some(Ok(listener)) = stop.run_until_cancelled(awaited.peers).await {
                drop(peer::serve(listener, calls, peer_metrics, link_keys, tls, stop).await);
            }
        });
        loops.spawn(Subscribers { raft: handle, leases, waits, feed, tree_feed, activity }.follow(notices));
        loops.spawn(async { drop(watcher.await) });
        loops.spawn(async { drop(read_index_task.await) });
        crate::tasks::start(&service, &mut loops);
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
            () = self.service.standby.must_start_over() => NodeEnd::StartsOver,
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
    if let Some(is_kept) = is_replaced_member(config, &data).await {
        data = blocking(config, move |config| {
            log_start_over(&data.start_over(is_kept)?, is_kept);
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
