//! One node: opens its disk, connects the parts, and takes them apart in order.
//!
//! ```text
//!   data directory ─► consensus ─► Notice ─► leases, waits, feed
//!        peers ◄────────┘  └─► Handle ─► REST API, ops port, gossip
//! ```

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::domain::Command;
use holdfast_node::auth::Policy;
use holdfast_node::compaction;
use holdfast_node::config::NodeConfig;
use holdfast_node::disk::{self, SpaceMonitor};
use holdfast_node::gossip::{self, Gossiper};
use holdfast_node::leases::Leases;
use holdfast_node::metrics::Metrics;
use holdfast_node::ready::silence_max;
use holdfast_node::service::Service;
use holdfast_node::waits::Waits;
use holdfast_node::watch::Feed;
use holdfast_peer::{self as peer, PeerIdentity, PeerMetrics, PeerPool};
use holdfast_raft::{self as raft, Handle, RaftCounters, RaftPeers, StartError, Started};
use holdfast_rest::{self as http, App, Connections, OpsPort, Signature};
use holdfast_runtime::drain::{DrainControl, DrainStage, drain};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_runtime::keys;
use holdfast_storage::data_dir::{DataDir, Expected, OpenError};
use holdfast_storage::record::Finding;
use holdfast_storage::space::Fullness;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long the node stays unready before it takes no new requests: load balancers need that to look elsewhere.
const ENDPOINTS_PATIENCE: Duration = Duration::from_secs(2);
/// How long the consensus may take to stop.
const CONSENSUS_STOP_PATIENCE: Duration = Duration::from_secs(5);

/// How often the node looks whether its disk can still be used.
const STORAGE_LOOK_PERIOD: Duration = Duration::from_millis(500);

/// What to do with a node whose disk is of no more use.
const REPLACE_ADVICE: &str = "if the cluster has a quorum without this node, remove it from the cluster and \
                              start a new node with an empty data directory";

/// A running node.
pub(crate) struct Node {
    app: Arc<App>,
    control: DrainControl,
    /// The HTTP servers: they end when they are told to.
    servers: JoinSet<()>,
    /// What runs for the life of the node.
    loops: JoinSet<()>,
    stop_http: CancellationToken,
    stop_peers: CancellationToken,
    peer_server: tokio::task::JoinHandle<()>,
}

impl Node {
    /// Starts a node.
    ///
    /// # Errors
    /// [`Fatal`] says what was refused; nothing was changed then.
    pub(crate) async fn start(config: NodeConfig) -> Result<Self, Fatal> {
        let listeners = Listeners::bind(&config).map_err(|error| not_listening(&error))?;
        Self::start_on(listeners, config).await
    }

    /// Starts a node on addresses that were taken before.
    ///
    /// # Errors
    /// [`Fatal`] says what was refused; nothing was changed then.
    pub(crate) async fn start_on(listeners: Listeners, config: NodeConfig) -> Result<Self, Fatal> {
        let Listeners { api, ops, peers, gossip } = listeners;
        let stop_http = CancellationToken::new();
        // A start that fails closes the port.
        let starting = stop_http.clone().drop_guard();
        let ops = OpsPort::open(ops, config.hosts, stop_http.clone()).map_err(|error| {
            Fatal::new(
                ExitReason::ConsensusStopped,
                format!("cannot start the thread for the ops port: {error}"),
            )
        })?;
        let mut loops = JoinSet::new();
        let peer_keys = keys::follow("peer-key-file", config.peer_key_file.as_deref(), &mut loops).await?;
        let admin_tokens =
            keys::follow("admin-token-file", config.admin_token_file.as_deref(), &mut loops).await?;
        let gossip_keys =
            keys::follow("gossip-key-file", config.gossip_key_file.as_deref(), &mut loops).await?;
        let data = open_data(&config).await?;
        let space = SpaceMonitor::open(Arc::clone(&data), config.disk_reserve_bytes).await?;
        let identity = data.identity();
        let peer_metrics = Arc::new(PeerMetrics::default());
        let own = PeerIdentity {
            node: identity.node_id,
            software: peer::SOFTWARE.to_owned(),
            keys: peer_keys.clone(),
        };
        let pool = PeerPool::new(own, Arc::clone(&peer_metrics));
        pool.limit_transfer_rate(config.snapshot_bytes_per_second);
        let heard_at = watch::Sender::clone(pool.address_book());
        let address_book = heard_at.subscribe();
        if let Some(cluster) = &identity.cluster_id {
            pool.join_cluster(cluster).map_err(|other| Fatal::new(ExitReason::DataForeign, other))?;
        }
        settle_restored(&config, &data).await?;
        let counters = Arc::new(RaftCounters::default());
        let started = raft::start(Arc::clone(&data), &config.raft, pool.clone(), Arc::clone(&counters)).await;
        let Started { handle, notices, snapshots, watcher, rounds } =
            started.map_err(|error| start_failed(&config, &error))?;
        let (control, drain) = drain();
        let drain = drain.with_withdrawal(handle.watch_withdrawn()).with_removal(handle.watch_removed());
        let (isolation, isolated) = watch::channel(false);
        let drain = drain.with_isolation(isolated);
        loops.spawn(holdfast_node::ready::detect_isolation(
            handle.clone(),
            config.raft.election_ms_max,
            isolation,
        ));
        let (leases, waits) = (Leases::default(), Waits::default());
        // What is applied by now is not told again; whoever asks for it is answered from the state.
        let feed = Feed::new(handle.applied().revision);
        let stop_peers = CancellationToken::new();
        let kept = Arc::clone(&snapshots);
        let service = Arc::new(RaftPeers::new(handle.clone(), pool.clone(), Arc::clone(&data), snapshots));
        let peer_server =
            peer::serve(peers, service, Arc::clone(&peer_metrics), peer_keys, stop_peers.clone());
        let metrics = Arc::new(Metrics::new(&identity.node_id.to_string(), counters, peer_metrics));
        let parts = gossip::Parts {
            sockets: gossip,
            keys: gossip_keys,
            raft: handle.clone(),
            data: Arc::clone(&data),
            drain: drain.clone(),
            metrics: Arc::clone(&metrics),
            address_book: heard_at,
        };
        let (gossiper, gossip_snapshot) = Gossiper::new(&config, parts);
        loops.spawn(gossiper.run());
        let service = Arc::new(Service {
            node_id: identity.node_id,
            config,
            data,
            raft: handle.clone(),
            leases: leases.clone(),
            waits: waits.clone(),
            feed: feed.clone(),
            drain,
            policy: admin_tokens.map_or(Policy::Open, Policy::Administered),
            metrics,
            gossip_snapshot,
            address_book,
            peers: pool,
        });
        let app = Arc::new(App {
            service,
            admission: Arc::default(),
            connections: Connections::of_api(http::raise_open_files()),
            forward: http::LeaderClient::default(),
            signature: Signature::of(identity.node_id),
        });
        loops.spawn(leases.follow(handle.clone(), waits, feed, notices));
        loops.spawn(space.run(handle.clone()));
        loops.spawn(disk::reclaim_space(handle, Arc::clone(&app.data), kept));
        loops.spawn(async { drop(watcher.await) });
        loops.spawn(async { drop(rounds.await) });
        look_after(&app, &mut loops);
        let connections = Arc::clone(&app.connections);
        let mut servers = JoinSet::new();
        // First, so that whoever has an answer of the API finds the metrics, too.
        servers.spawn(ops.tell_of(&app));
        servers.spawn(http::serve(api, http::router(Arc::clone(&app)), connections, stop_http.clone()));
        starting.disarm();
        Ok(Self { app, control, servers, loops, stop_http, stop_peers, peer_server })
    }

    /// What its handlers work with.
    pub(crate) fn app(&self) -> &Arc<App> {
        &self.app
    }

    /// Waits until the node cannot go on.
    pub(crate) async fn failed(&self) -> Fatal {
        let mut status = self.app.raft.watch_status();
        let mut look = tokio::time::interval(STORAGE_LOOK_PERIOD);
        let stopped = loop {
            tokio::select! {
                changed = status.changed() => {
                    if let Some(reason) = status.borrow_and_update().fatal.clone() {
                        break reason;
                    }
                    if changed.is_err() {
                        break "Raft stopped unexpectedly".to_owned();
                    }
                }
                fatal = holdfast_runtime::exit::panicked() => return fatal,
                _ = look.tick() => {
                    if self.app.raft.storage_failure().is_some() {
                        break String::new();
                    }
                    if self.app.data.space().fullness == Fullness::Exhausted {
                        return disk_is_full(&self.app.config);
                    }
                }
            }
        };
        if let Some(log_regression) = self.app.raft.log_regression() {
            return Fatal::new(
                ExitReason::DataDamaged,
                format!("node stopped on a fatal error: {log_regression}; {REPLACE_ADVICE}"),
            );
        }
        // The consensus stops when its storage fails, and the storage knows better why.
        let (ending, reason) = match self.app.raft.storage_failure() {
            Some(reason) => match Finding::of_text(&reason) {
                Finding::Damaged => (ExitReason::DataDamaged, reason),
                Finding::Newer => (ExitReason::DataNewer, reason),
                Finding::Nothing => (ExitReason::StorageFailed, reason),
            },
            None => (ExitReason::ConsensusStopped, stopped),
        };
        Fatal::new(ending, format!("node stopped on a fatal error: {reason}; no acknowledged write is lost"))
    }

    /// Stops in order: unready and leadership handed over, then no new requests, then what waits ends, then the disk.
    pub(crate) async fn stop(mut self) {
        self.control.advance(DrainStage::HandingOver);
        if 1 < self.app.raft.status().membership.members.len() {
            self.hand_over().await;
            tokio::time::sleep(ENDPOINTS_PATIENCE).await;
            // Another node that stops may have handed over to this one meanwhile.
            self.hand_over().await;
        }
        self.end().await;
    }

    /// Gives up the leadership, if the node has it.
    async fn hand_over(&self) {
        if self.app.raft.status().leading.is_none() {
            return;
        }
        match self.app.raft.transfer(None).await {
            Ok(status) => {
                tracing::info!(leader = status.leader.map(tracing::field::display), "transferred leadership")
            }
            Err(error) => tracing::warn!(%error, "leadership transfer failed"),
        }
    }

    /// Stops at once, in order.
    pub(crate) async fn end(&mut self) {
        self.control.advance(DrainStage::Closing);
        self.stop_http.cancel();
        self.stop_peers.cancel();
        self.app.peers.close().await;
        if tokio::time::timeout(CONSENSUS_STOP_PATIENCE, self.app.raft.shutdown()).await.is_err() {
            tracing::warn!("timed out waiting for Raft to shut down");
        }
        // Each server bounds what it waits for.
        while self.servers.join_next().await.is_some() {}
        self.loops.shutdown().await;
        if (&mut self.peer_server).await.is_err() {
            tracing::debug!("peer server had already stopped");
        }
        self.app.raft.flush().await;
    }
}

/// The addresses that a node listens on, taken and not served yet.
pub(crate) struct Listeners {
    api: TcpListener,
    ops: TcpListener,
    peers: TcpListener,
    /// None when the node is not to gossip.
    gossip: Option<gossip::Sockets>,
}

impl Listeners {
    /// Takes the addresses of a node; writes nothing.
    ///
    /// # Errors
    /// [`ListenError`] names the address that cannot be taken.
    pub(crate) fn bind(config: &NodeConfig) -> Result<Self, ListenError> {
        Ok(Self {
            api: listen("api-addr", config.api_addr)?,
            ops: listen("ops-addr", config.ops_addr)?,
            peers: listen("peer-addr", config.peer_addr)?,
            gossip: listen_for_gossip(config)?,
        })
    }
}

/// An address cannot be listened on.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}")]
pub(crate) struct ListenError {
    /// The flag that sets it.
    pub(crate) field: &'static str,
    /// The address.
    pub(crate) address: SocketAddr,
    /// What the system said.
    pub(crate) source: std::io::Error,
}

fn listen(field: &'static str, address: SocketAddr) -> Result<TcpListener, ListenError> {
    holdfast_runtime::socket::listen(address).map_err(|source| ListenError { field, address, source })
}

fn listen_for_gossip(config: &NodeConfig) -> Result<Option<gossip::Sockets>, ListenError> {
    let Some(address) = gossip::listens_at(config) else { return Ok(None) };
    let sockets = gossip::Sockets::bind(address);
    sockets.map(Some).map_err(|source| ListenError { field: "gossip-addr", address, source })
}

fn not_listening(error: &ListenError) -> Fatal {
    let ListenError { field, address, source } = error;
    Fatal::new(
        ExitReason::AddressInUse,
        format!(
            "cannot listen on {address} (--{field}): {source}; stop the process that uses this address, or \
             choose another one"
        ),
    )
}

fn disk_is_full(config: &NodeConfig) -> Fatal {
    Fatal::new(
        ExitReason::DiskFull,
        format!(
            "the disk of {} is full and the disk reserve is exhausted; free up space or expand the volume, \
             then restart the node; no acknowledged write is lost",
            config.data_dir.display()
        ),
    )
}

async fn open_data(config: &NodeConfig) -> Result<Arc<DataDir>, Fatal> {
    let (dir, name) = (config.data_dir.clone(), config.name.clone());
    let expected = Expected { cluster_id: config.cluster_id.clone() };
    let opened = tokio::task::spawn_blocking(move || DataDir::open(&dir, &name, &expected)).await;
    match opened {
        Ok(Ok(data)) => Ok(Arc::new(data)),
        Ok(Err(error)) => Err(data_refused(&error)),
        Err(error) => Err(Fatal::new(ExitReason::StorageFailed, error.to_string())),
    }
}

/// Lets the node of a restored backup begin its cluster.
async fn settle_restored(config: &NodeConfig, data: &Arc<DataDir>) -> Result<(), Fatal> {
    let (data, member) = (Arc::clone(data), config.member());
    match tokio::task::spawn_blocking(move || raft::settle_restored(&data, member)).await {
        Ok(settled) => settled.map_err(|error| start_failed(config, &error)),
        Err(error) => Err(Fatal::new(ExitReason::StorageFailed, error.to_string())),
    }
}

/// Why a data directory cannot be used, as the process ends with it.
pub(crate) fn data_refused(error: &OpenError) -> Fatal {
    let ending = match error {
        OpenError::InUse { .. } => ExitReason::DataInUse,
        OpenError::Unwritable { .. } | OpenError::Io { .. } | OpenError::Create(_) => {
            ExitReason::DataUnwritable
        }
        OpenError::AnotherCluster { .. } | OpenError::AnotherNode { .. } | OpenError::NotOurs { .. } => {
            ExitReason::DataForeign
        }
        OpenError::Newer { .. } => ExitReason::DataNewer,
        OpenError::Older { .. } => ExitReason::DataOlder,
        OpenError::Damaged { .. } | OpenError::Missing { .. } => ExitReason::DataDamaged,
    };
    Fatal::new(ending, format!("{error}; the data directory was not changed"))
}

fn start_failed(config: &NodeConfig, error: &StartError) -> Fatal {
    if let StartError::Data(error) = error {
        return data_refused(error);
    }
    let (ending, advice) = match error.finding() {
        Finding::Damaged => (ExitReason::DataDamaged, REPLACE_ADVICE),
        Finding::Newer => (ExitReason::DataNewer, "run the version that wrote the data, or a later one"),
        Finding::Nothing => (
            ExitReason::StorageFailed,
            "the data may be intact: check the disk, its free space and its mount, then restart the node",
        ),
    };
    let dir = config.data_dir.display();
    Fatal::new(
        ending,
        format!("cannot start with data directory {dir}: {error}; nothing was changed; {advice}"),
    )
}

/// Begins what a node does by itself for as long as it lives.
fn look_after(app: &Arc<App>, loops: &mut JoinSet<()>) {
    let (handle, peers, settings) = (&app.raft, &app.peers, &app.config.raft);
    loops.spawn(app.feed.clone().wake());
    loops.spawn(app.leases.clone().expire(handle.clone()));
    loops.spawn(compaction::run(handle.clone(), Arc::clone(&app.metrics), app.config.compaction_period));
    loops.spawn(found(handle.clone(), Arc::clone(app)));

    let silence_max = silence_max(settings.election_ms_max);
    loops.spawn(handle.clone().watch_quorum(silence_max));
    loops.spawn(handle.clone().finish_joint_changes());
    loops.spawn(handle.clone().learn_removal(peers.clone(), silence_max));
    loops.spawn(forget_removed(handle.clone(), peers.clone()));
    loops.spawn(handle.clone().follow_addresses(app.config.member()));

    loops.spawn(handle.clone().bound_log(*settings));
    loops.spawn(handle.clone().scan_state());
    loops.spawn(handle.clone().compare_states(peers.clone()));
    loops.spawn(handle.clone().avoid_leading_while_withdrawn(settings.election_ms_max));
    let slow = Duration::from_millis(settings.election_ms_min / 2);
    loops.spawn(disk::transfer_on_bad_disk(handle.clone(), peers.clone(), slow));
}

/// Closes the connections to nodes that are no longer members. Runs for the life of the node.
async fn forget_removed(handle: Handle, peers: PeerPool) {
    let mut status = handle.watch_status();
    let mut seen = None;
    loop {
        let members = status.borrow_and_update().membership.clone();
        if seen.as_ref() != Some(&members.log_id) {
            peers.retain(|node| members.members.contains_key(&node));
            seen = Some(members.log_id);
        }
        if status.changed().await.is_err() {
            return;
        }
    }
}

/// Gives a new store its identity: whoever leads a store without one proposes it. Ends once it is there.
async fn found(handle: Handle, app: Arc<App>) {
    let mut status = handle.watch_status();
    loop {
        if status.wait_for(|status| status.leading.is_some()).await.is_err() {
            return;
        }
        let founded = handle.read(|view| Ok(view.meta()?.is_founded()));
        if !matches!(founded, Ok(false)) {
            return;
        }
        let Some(cluster_id) = app.data.cluster_id() else { return };
        // 53 bits, so that a client that reads it as a number reads it exactly.
        let history_id = rand::random::<u64>() >> 11;
        let command = Command::Found { cluster_id, history_id, settings: app.config.founding.clone() };
        if let Err(error) = handle.propose(command, None).await {
            tracing::debug!(%error, "failed to initialize the store; retrying");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
