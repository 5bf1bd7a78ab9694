//! `holdfast dev`: a whole cluster in one process, to try things out.
//!
//! The nodes are the same as those of `serve`, and the cluster is formed through the REST API
//! like any other.

mod ports;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::future::{join_all, select_all};
use holdfast_api::client::{Client, TlsOptions};
use holdfast_api::cluster::{BootstrapRequest, ClusterView, Phase};
use holdfast_cli::membership::{ClusterClient, JoinGoal};
use holdfast_cli::output::{self, Format};
use holdfast_cli::signal::StopSignal;
use holdfast_config::{
    AccessArgs, BootstrapArgs, EtcdArgs, Hosts, LogFormat, NodeConfig, RaftArgs, ServeArgs, StandbyArgs,
    ZookeeperArgs,
};
use holdfast_node::Node;
use holdfast_runtime::exit::{ExitReason, Fatal};

use self::ports::NodePorts;
use crate::cli::server::banner::{self, BannerNode, DataLocation};
use crate::cli::server::secure_files::SecureFiles;
use crate::server::{self, Listeners};
use crate::telemetry;

/// The largest cluster, which bounds the directories to check.
const NODES_MAX: u16 = 5;
/// The disk reserve of each node. It is small because the nodes share one disk, and `dev` is not meant for
/// testing a full one.
const DISK_RESERVE_BYTES: u64 = 4 << 20;
/// The time for all nodes to start serving. It allows for elections on a loaded machine.
const SERVING_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval at which the nodes' status is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The flags of `holdfast dev`.
#[derive(Debug, Clone, Args)]
pub(crate) struct DevArgs {
    /// Number of nodes: 1, 3 or 5
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = node_count)]
    nodes: u16,
    /// Directory that keeps the data across restarts
    /// [default: a temporary directory, removed on exit]
    #[arg(long, value_name = "PATH")]
    data_dir: Option<PathBuf>,
    /// API port of the first node. Its peer, gossip and health/metrics ports are the next
    /// three; each further node's ports are 10 higher. 0 picks free ports
    #[arg(long, value_name = "PORT", default_value_t = 7700, value_parser = clap::value_parser!(u16).range(0..=65_492))]
    base_port: u16,
    /// Also serve the etcd API: the first node on this port, and each further one 10 higher. With 0,
    /// the port follows the node's others
    /// [default port: 2379]
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "2379",
        value_parser = clap::value_parser!(u16).range(0..=65_495))]
    etcd: Option<u16>,
    /// Also serve the ZooKeeper API: the first node on this port, and each further one 10 higher. With 0,
    /// the port follows the node's others
    /// [default port: 2181]
    #[arg(long, value_name = "PORT", num_args = 0..=1, default_missing_value = "2181",
        value_parser = clap::value_parser!(u16).range(0..=65_495))]
    zookeeper: Option<u16>,
    /// Require TLS and credentials, as `serve --access enforced` does. Creates a CA, a
    /// certificate, a peer key and an admin token in the data directory, or reuses those from the
    /// last start
    #[arg(long)]
    secure: bool,
    /// Output format once the cluster serves: table for people, or json for one line with the
    /// `endpoint` for clients and the addresses of the `nodes`
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t = Format::Table, hide_possible_values = true)]
    output: Format,
    /// Also stop when standard input closes. A test that keeps a pipe to it open then leaves no
    /// node behind, even if it is killed
    #[arg(long)]
    stop_with_stdin: bool,
    /// Log level: error, warn, info, debug or trace, or a filter such as warn,holdfast=debug
    #[arg(long, value_name = "LEVEL", default_value = "warn", value_parser = holdfast_api::log_level::parse)]
    log_level: String,
}

fn node_count(text: &str) -> Result<u16, &'static str> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(NODES_MAX),
        _ => Err("expected 1, 3 or 5; an even number of nodes adds no fault tolerance"),
    }
}

/// Runs the cluster until a stop signal arrives.
///
/// # Errors
/// [`Fatal`] if a node cannot start or fails. All nodes are then stopped.
pub(super) async fn run(args: DevArgs) -> Result<(), Fatal> {
    let mut stop = StopSignal::catch()?;
    let data_dir = DevDataDir::choose(args.data_dir.as_deref())?;
    let files = SecureFiles::at(data_dir.path().join("secure"));
    if !args.secure && files.ca().exists() {
        let dir = data_dir.path().display();
        let reason =
            format!("{dir} contains a secured cluster: start it with --secure, or use another directory");
        return Err(Fatal::new(ExitReason::Usage, reason));
    }
    let files = args.secure.then_some(&files);
    telemetry::start(&args.log_level, LogFormat::Text);
    check_node_count(data_dir.path(), args.nodes)?;
    let (configs, listeners) =
        ports::bind(&args, |index, ports| node_config(&args, data_dir.path(), files, index, ports))?;
    let mut nodes = start_all(&configs, listeners, files).await?;
    let outcome = tokio::select! {
        () = stop.received() => Ok(()),
        () = end_of_stdin(), if args.stop_with_stdin => Ok(()),
        fatal = any_failed(&nodes) => Err(fatal),
        Err(fatal) = serve(&configs, &nodes, &data_dir, files, args.output) => Err(fatal),
    };
    let ended = join_all(nodes.iter_mut().map(Node::end)).await;
    drop(nodes);
    data_dir.clean_up();
    outcome.and(ended.into_iter().collect())
}

/// Waits until standard input is closed. It has a thread of its own, because the runtime would wait for a blocked read at exit.
async fn end_of_stdin() {
    let (reading, ended) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || {
        // An input that cannot be read has ended too.
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        drop(reading);
    });
    let _ = ended.await;
}

/// The directory that contains the nodes' data directories.
enum DevDataDir {
    Persistent(PathBuf),
    Temporary(tempfile::TempDir),
}

impl DevDataDir {
    fn choose(given: Option<&Path>) -> Result<Self, Fatal> {
        let failed = |error: std::io::Error| {
            Fatal::new(ExitReason::DataUnwritable, format!("cannot set up the data directory: {error}"))
        };
        match given {
            Some(path) => std::path::absolute(path).map(Self::Persistent).map_err(failed),
            None => tempfile::Builder::new()
                .prefix("holdfast-dev-")
                .tempdir()
                .map(Self::Temporary)
                .map_err(failed),
        }
    }

    fn path(&self) -> &Path {
        match self {
            Self::Persistent(path) => path,
            Self::Temporary(dir) => dir.path(),
        }
    }

    fn data(&self) -> DataLocation<'_> {
        match self {
            Self::Persistent(path) => DataLocation::Persistent(path),
            Self::Temporary(dir) => DataLocation::Temporary(dir.path()),
        }
    }

    fn clean_up(self) {
        match self {
            Self::Persistent(_) => {}
            Self::Temporary(dir) => {
                let path = dir.path().to_owned();
                if let Err(error) = dir.close() {
                    tracing::error!("cannot remove {}: {error}", path.display());
                }
            }
        }
    }
}

fn node_name(index: u16) -> String {
    format!("n{}", index + 1)
}

fn node_config(
    args: &DevArgs,
    data_dir: &Path,
    files: Option<&SecureFiles>,
    index: u16,
    ports: NodePorts,
) -> Result<NodeConfig, Fatal> {
    let name = node_name(index);
    let on_loopback = |port: u16| format!("127.0.0.1:{port}");
    let address = |offset: u16| Some(on_loopback(ports.api + offset));
    // Standard output is for the banner.
    let audit_file = files.map(|files| files.path(&format!("audit-{name}.log")));
    let flags = ServeArgs {
        data_dir: Some(data_dir.join(&name)),
        name: Some(name),
        api_addr: address(0),
        peer_addr: address(1),
        gossip_addr: address(2),
        gossip_seeds: None,
        gossip_key_file: None,
        ops_addr: address(3),
        advertise_host: None,
        cluster_id: None,
        peer_key_file: files.map(SecureFiles::peer_key),
        admin_token_file: files.map(SecureFiles::admin_token),
        peer_key_optional: None,
        encryption_key_file: None,
        console: None,
        config: None,
        log_level: Some(args.log_level.clone()),
        log_format: None,
        compaction_period_ms: None,
        streams_max: None,
        snapshot_mb_per_s: None,
        disk_reserve_bytes: Some(DISK_RESERVE_BYTES),
        max_cluster_level: None,
        tls: files.map(SecureFiles::flags).unwrap_or_default(),
        access: AccessArgs { audit_file, ..AccessArgs::default() },
        zookeeper: ZookeeperArgs::listening_on(ports.zookeeper.map(on_loopback)),
        etcd: EtcdArgs::listening_on(ports.etcd.map(on_loopback)),
        standby: StandbyArgs::default(),
        raft: RaftArgs::default(),
        bootstrap: BootstrapArgs::default(),
    };
    let config =
        NodeConfig::resolve(flags).map_err(|error| Fatal::new(ExitReason::Usage, error.to_string()))?;
    Ok(NodeConfig { hosts: Hosts::Loopback, ..config })
}

/// Rejects a node count below that of the existing cluster, which might then have no quorum and seem to hang.
fn check_node_count(data_dir: &Path, nodes: u16) -> Result<(), Fatal> {
    let left_out = (nodes..NODES_MAX).rev().find(|index| data_dir.join(node_name(*index)).exists());
    let Some(last) = left_out else { return Ok(()) };
    // Node counts are odd, so nodes are added in pairs.
    let count = (last + 1) | 1;
    Err(Fatal::new(
        ExitReason::Usage,
        format!(
            "{} contains a cluster of {count} nodes: start it with --nodes {count}, or use another directory",
            data_dir.display()
        ),
    ))
}

/// Starts all nodes or none.
async fn start_all(
    configs: &[NodeConfig],
    listeners: Vec<Listeners>,
    files: Option<&SecureFiles>,
) -> Result<Vec<Node>, Fatal> {
    files.map(|files| files.prepare(&[])).transpose()?;
    let mut nodes = Vec::with_capacity(configs.len());
    for (config, listeners) in configs.iter().zip(listeners) {
        match server::start(listeners, config.clone()).await {
            Ok(node) => nodes.push(node),
            Err(fatal) => {
                for node in nodes.iter_mut().rev() {
                    // The first failure decides the exit code.
                    let _ = node.end().await;
                }
                return Err(Fatal::new(fatal.exit, format!("node {}: {}", config.name, fatal.reason)));
            }
        }
    }
    Ok(nodes)
}

async fn any_failed(nodes: &[Node]) -> Fatal {
    select_all(nodes.iter().map(|node| Box::pin(node.failed()))).await.0
}

/// Forms the cluster, prints the banner, and never returns unless that fails.
async fn serve(
    configs: &[NodeConfig],
    nodes: &[Node],
    data_dir: &DevDataDir,
    files: Option<&SecureFiles>,
    format: Format,
) -> Result<std::convert::Infallible, Fatal> {
    form(configs, data_dir.path(), files).await?;
    let view = wait_serving(configs, nodes, files).await?;
    let scheme = if files.is_some() { "https" } else { "http" };
    let banner_nodes: Vec<BannerNode> = configs
        .iter()
        .map(|config| BannerNode {
            name: config.name.clone(),
            api: format!("{scheme}://{}", config.api_advertised),
            ops: format!("http://{}", config.ops_advertised),
            zookeeper: config.zookeeper.as_ref().map(|zookeeper| zookeeper.addr.to_string()),
            etcd: config.etcd.as_ref().map(|etcd| etcd.url.clone()),
            is_leader: view.members.iter().any(|m| m.name == config.name && Some(m.id) == view.leader),
        })
        .collect();
    let cluster_id = view.cluster_id.as_deref().unwrap_or("none");
    let banner = match (format, files) {
        // JSON is YAML too.
        (Format::Json | Format::Yaml, _) => banner::json(cluster_id, &banner_nodes, data_dir.path(), files),
        (Format::Table, None) => banner::banner(cluster_id, &banner_nodes, data_dir.data()),
        (Format::Table, Some(files)) => {
            banner::secure_banner(cluster_id, &banner_nodes, data_dir.data(), files)
        }
    };
    // The cluster serves whether or not the banner is read. A blocked standard output must not keep this task
    // from handling a signal or a failed node.
    drop(std::thread::Builder::new().spawn(move || output::line(&banner)));
    std::future::pending().await
}

/// Returns a client for these API addresses, which in a secure cluster has the admin token.
fn client(addresses: &[String], files: Option<&SecureFiles>) -> Result<ClusterClient, Fatal> {
    let Some(files) = files else { return ClusterClient::at(addresses) };
    let tls = TlsOptions::default().ca_file(files.ca());
    let builder = tls.and_then(|tls| Client::builder(addresses).tls(tls).token_file(files.admin_token()));
    ClusterClient::with(builder.map_err(|error| Fatal::new(ExitReason::Usage, error.to_string()))?)
}

async fn views(configs: &[NodeConfig], files: Option<&SecureFiles>) -> Result<Vec<ClusterView>, Fatal> {
    let mut views = Vec::with_capacity(configs.len());
    for config in configs {
        views.push(client(std::slice::from_ref(&config.api_advertised), files)?.view().await?);
    }
    Ok(views)
}

/// Makes all nodes voters of one cluster. On existing data, this only completes steps that were interrupted.
async fn form(configs: &[NodeConfig], data_dir: &Path, files: Option<&SecureFiles>) -> Result<(), Fatal> {
    let views = views(configs, files).await?;
    check_data_matches(&views, data_dir)?;
    let mut members: Vec<String> =
        views.iter().filter(|view| !view.members.is_empty()).map(|view| view.this_node.api.clone()).collect();
    if members.is_empty() {
        let first = &views[0];
        let first_node = client(std::slice::from_ref(&first.this_node.api), files)?;
        let request = BootstrapRequest { node_id: first.node_id, cluster_id: first.cluster_id.clone() };
        let bootstrapped = first_node.client().bootstrap(&request).await;
        bootstrapped.map_err(|error| first_node.failed("bootstrap the cluster", &error))?;
        members.push(first.this_node.api.clone());
    }
    let cluster = client(&members, files)?;
    for view in &views {
        let joining = client(std::slice::from_ref(&view.this_node.api), files)?;
        cluster.join(&joining, &view.this_node, JoinGoal::Voter, |step| tracing::info!("{step}")).await?;
    }
    Ok(())
}

/// Rejects directories from different clusters or for other ports, whose nodes would never find each other.
fn check_data_matches(views: &[ClusterView], data_dir: &Path) -> Result<(), Fatal> {
    let data_dir = data_dir.display();
    let foreign = |why: String| Err(Fatal::new(ExitReason::DataForeign, why));
    let mut clusters: Vec<&str> = views.iter().filter_map(|view| view.cluster_id.as_deref()).collect();
    clusters.dedup();
    if let [one, other, ..] = clusters.as_slice() {
        return foreign(format!(
            "{data_dir} contains nodes of different clusters ({one} and {other}): use another directory"
        ));
    }
    for member in views.iter().flat_map(|view| &view.members) {
        let by_id = views.iter().find(|view| view.node_id == member.id);
        let by_address = views.iter().find(|view| view.this_node.api == member.api);
        match (by_id, by_address) {
            (Some(node), _) if node.this_node.api != member.api => {
                let port =
                    views.iter().flat_map(|view| &view.members).find(|member| member.name == node_name(0));
                let port = port.and_then(|first| first.api.rsplit(':').next()).unwrap_or("?");
                return foreign(format!(
                    "the cluster in {data_dir} was created with other ports: start it with --base-port {port}, \
                     or use another directory"
                ));
            }
            (None, Some(node)) => {
                return foreign(format!(
                    "the data of node {} in {data_dir} does not match the cluster's membership: use another \
                     directory",
                    node.name
                ));
            }
            (Some(_) | None, _) => {}
        }
    }
    Ok(())
}

async fn is_policy_ready(configs: &[NodeConfig], files: Option<&SecureFiles>) -> Result<bool, Fatal> {
    for config in configs {
        let node = client(std::slice::from_ref(&config.api_advertised), files)?;
        let status = node.client().cluster_status().await;
        let status = status.map_err(|error| node.failed("get the cluster status", &error))?.value;
        if !status.access.is_some_and(|access| access.policy_ready) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Waits until all nodes serve under one leader, and can store a policy if they are secure.
async fn wait_serving(
    configs: &[NodeConfig],
    nodes: &[Node],
    files: Option<&SecureFiles>,
) -> Result<ClusterView, Fatal> {
    let deadline = Instant::now() + SERVING_TIMEOUT;
    loop {
        let mut views = views(configs, files).await?;
        let leader = views[0].leader;
        let is_serving = views.iter().all(|view| view.phase == Phase::Serving && view.leader == leader);
        let has_etcd =
            nodes.iter().map(Node::service).all(|node| node.config().etcd.is_none() || node.is_etcd_ready());
        let has_tree = nodes
            .iter()
            .map(Node::service)
            .all(|node| node.config().zookeeper.iter().all(|it| node.is_tree_open(&it.namespace).is_some()));
        if is_serving && has_etcd && has_tree && (files.is_none() || is_policy_ready(configs, files).await?) {
            return Ok(views.swap_remove(0));
        }
        if deadline <= Instant::now() {
            let phases: Vec<String> =
                views.iter().map(|view| format!("{}: {:?}", view.name, view.phase)).collect();
            return Err(Fatal::new(
                ExitReason::ConsensusStopped,
                format!(
                    "the nodes did not agree on a leader within {} s ({}); run with --log-level info for \
                     details",
                    SERVING_TIMEOUT.as_secs(),
                    phases.join(", ")
                ),
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
