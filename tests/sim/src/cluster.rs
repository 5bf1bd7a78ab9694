//! Starts and restarts the nodes, and makes clients for them.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use clap::Parser;
use holdfast::server::{self, Listeners};
use holdfast_api::client::{Client, ClientBuilder, TlsOptions};
use holdfast_core::NodeId;
use holdfast_node::NodeEnd;
use holdfast_node::config::{NodeConfig, ServeArgs};
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_tests::harness::{Access, AccessMode, GrpcClient, Security, Server, http_builder};
use rand::seq::SliceRandom;
use tokio_util::sync::CancellationToken;

use crate::coverage::Goal;
use crate::key_file::KeyFile;
use crate::model::model;
use crate::os::{self, HostId, ProcessId, host_name, secs};
use crate::settings::{Feature, Settings, random_ms};

/// The host of every node that has ever started. A wiped host gets a new node ID.
static NODES: Mutex<BTreeMap<NodeId, HostId>> = Mutex::new(BTreeMap::new());

pub fn host_of(node: u64) -> HostId {
    NODES.lock().expect("a panic ends the process")[&NodeId::new(node).expect("a node has a valid ID")]
}

/// Replaces the node IDs in a text by the names of their hosts.
pub fn with_node_names(text: String) -> String {
    let nodes = NODES.lock().expect("a panic ends the process");
    nodes.iter().fold(text, |text, (node, host)| text.replace(&node.to_string(), &host_name(*host)))
}

#[derive(Default)]
pub struct NodeProcess {
    pub id: ProcessId,
    /// Stands for SIGTERM.
    pub stop: CancellationToken,
    /// The number of faults that keep it from restarting.
    pub held_down: u32,
    /// The number of disk faults that may stop it, and whether this process has met one.
    pub fatal_faults: u32,
    pub may_exit: Arc<AtomicBool>,
    /// The hosts of its `--standby-of` at the next start.
    pub standby_of: Vec<HostId>,
}

pub struct Cluster {
    pub settings: Settings,
    security: Option<(Security, TlsOptions)>,
    pub key_file: KeyFile,
    nodes: RefCell<[NodeProcess; os::HOSTS]>,
}

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    serve: ServeArgs,
}

impl Cluster {
    /// Starts the nodes, which then wait for the bootstrap, and restarts any that exits.
    pub fn start(settings: Settings) -> &'static Self {
        os::with(|kernel| {
            kernel.links.latency = settings.latency.clone();
            kernel.preemption = settings.preemption;
        });
        let security = settings.has(Feature::Tenants).then(|| {
            let security = Security::generate().expect("generate certificates");
            use_cheap_keys(&security).expect("replace the certificates");
            let tls = security.tls().expect("read the CA");
            (security, tls)
        });
        let key_file = KeyFile::default();
        if settings.has(Feature::Encryption) && rand::random_bool(0.3) {
            key_file.add_key();
        }
        let cluster: &Self =
            Box::leak(Box::new(Self { settings, security, key_file, nodes: RefCell::default() }));
        for host in cluster.hosts().chain(cluster.settings.has(Feature::Standby).then_some(os::STANDBY)) {
            let drift = cluster.settings.drift * rand::random_range(-1.0..1.0);
            os::with(|kernel| {
                let host = &mut kernel.hosts[host];
                host.drift = drift;
                host.disk.sync_time = cluster.settings.sync_time.clone();
            });
            if host == os::STANDBY {
                cluster.node(host).standby_of = cluster.hosts().collect();
            }
            cluster.keep_running(host);
        }
        cluster
    }

    /// Starts a node, and restarts it whenever it has exited.
    pub fn keep_running(&'static self, host: HostId) {
        self.start_node(host);
        tokio::task::spawn_local(async move {
            loop {
                tokio::time::sleep(random_ms(500..1_500)).await;
                self.restart_if_dead(host);
            }
        });
    }

    pub fn hosts(&self) -> RangeInclusive<HostId> {
        1..=self.settings.hosts
    }

    pub fn node(&self, host: HostId) -> RefMut<'_, NodeProcess> {
        RefMut::map(self.nodes.borrow_mut(), |nodes| &mut nodes[host])
    }

    pub fn restart_if_dead(&self, host: HostId) {
        let NodeProcess { id, held_down, .. } = *self.node(host);
        if held_down == 0 && os::with(|kernel| kernel.host_of(id)).is_none() {
            self.start_node(host);
        }
    }

    /// Replaces a node by one with an empty disk.
    pub fn replace(&self, host: HostId) {
        tracing::info!("wipe n{host}");
        os::with(|kernel| {
            kernel.kill(self.node(host).id);
            kernel.wipe(host);
        });
        model().log.forget(host);
        self.start_node(host);
    }

    /// Runs a command on the data directory of a host that runs no node.
    pub async fn run_offline<T: Send + 'static>(
        &self,
        host: HostId,
        command: impl FnOnce(&Path) -> T + Send + 'static,
    ) -> T {
        let (send, result) = tokio::sync::oneshot::channel();
        let process = os::spawn(host, move |process| {
            drop(send.send(command(&os::disk::data_dir(process))));
            os::exit();
        });
        let result = result.await.expect("no fault ends the command");
        while os::with(|kernel| kernel.host_of(process)).is_some() {
            tokio::time::sleep(os::ms(1)).await;
        }
        result
    }

    pub fn start_node(&self, host: HostId) {
        let config = self.config(host);
        let workers = self.settings.workers;
        let mut node = self.node(host);
        node.stop = CancellationToken::new();
        node.may_exit = Arc::new((node.fatal_faults > 0).into());
        let stop = node.stop.clone();
        let may_exit = Arc::clone(&node.may_exit);
        node.id = os::spawn(host, move |process| {
            tracing::info!("process started");
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build();
            let runtime = runtime.expect("start a runtime");
            let config = NodeConfig { data_dir: os::disk::data_dir(process), ..config };
            let is_new =
                !config.data_dir.join("identity").exists() || config.data_dir.join("FIRST_START").exists();
            let result = runtime.block_on(serve(host, config, stop));
            tracing::info!("process exited: {result:?}");
            if let Err(Fatal { exit, reason }) = result {
                let is_disk = matches!(exit, ExitReason::StorageFailed | ExitReason::DataUnwritable);
                // Only a node that belongs to no cluster gives up on a full disk.
                let lacks_space =
                    exit == ExitReason::DiskFull || (is_new && reason.contains("No space left"));
                // An old member that cannot reach its successor does not start.
                let lacks_successor = exit == ExitReason::DataForeign && reason.contains("--standby-of");
                check!(
                    "exit",
                    lacks_space || lacks_successor || (is_disk && may_exit.load(Ordering::Relaxed)),
                    "n{host} exited with {exit:?}: {reason}"
                );
                Goal::NodeExited.reach();
            }
            os::exit();
        });
    }

    fn config(&self, host: HostId) -> NodeConfig {
        let Settings { heartbeat_ms, retention_ms, .. } = self.settings;
        let ip = os::with(|kernel| kernel.address(host));
        let mut text = format!(
            "serve --name n{host} --advertise-host n{host} --api-addr {ip}:7700 --peer-addr {ip}:7701 --gossip-addr {ip}:7702 \
             --ops-addr {ip}:7703 --disk-reserve-bytes 1048576 --compaction-period-ms 7000 --raft-heartbeat-ms {heartbeat_ms} \
             --raft-election-ms-min {} --raft-election-ms-max {} --found-history-versions 2 --found-history-ms {retention_ms} \
             --found-events-ms {retention_ms} --audit-file /dev/null",
            4 * heartbeat_ms,
            8 * heartbeat_ms
        );
        let standby_of = self.node(host).standby_of.clone();
        if self.settings.has(Feature::Etcd) {
            text += &format!(" --etcd-listen {ip}:2379");
        }
        if self.settings.has(Feature::Zookeeper) {
            text += &format!(" --zookeeper-listen {ip}:2181");
        }
        if !standby_of.is_empty() {
            let urls = Vec::from_iter(standby_of.into_iter().map(|host| self.url(host)));
            text += &format!(" --standby-of {} --standby-plaintext", urls.join(","));
            text.extend(self.security.iter().map(|(security, _)| {
                let token = security.admin_token_file();
                let ca = security.ca_file();
                let name = Security::TLS_NAME;
                format!(
                    " --standby-token-file {} --standby-ca-file {} --standby-tls-name {name}",
                    token.display(),
                    ca.display()
                )
            }));
        }
        if self.security.is_none() {
            text += " --access open";
        }
        let secure = self.security.iter().flat_map(|(security, _)| security.flags(AccessMode::Enforced));
        let flags = text
            .split(' ')
            .map(OsString::from)
            .chain(secure.flat_map(|(flag, value)| [flag.into(), value.into()]));
        let mut config = NodeConfig::resolve(Flags::try_parse_from(flags).expect("valid flags").serve)
            .expect("valid settings");
        config.raft.snapshot_bytes = self.settings.snapshot_bytes;
        config.encryption_key_file = self.key_file.path().filter(|_| self.hosts().contains(&host));
        config.snapshot_bytes_per_second =
            self.settings.transfer_bytes_per_second.try_into().expect("not zero");
        config
    }

    pub fn url(&self, host: HostId) -> String {
        format!("{}://n{host}:7700", if self.security.is_some() { "https" } else { "http" })
    }

    /// Prepares an administrator's client, which tries these hosts in a random order.
    pub fn client_builder(&self, hosts: impl IntoIterator<Item = HostId>) -> ClientBuilder {
        let mut endpoints: Vec<_> = hosts.into_iter().map(|host| self.url(host)).collect();
        endpoints.shuffle(&mut rand::rng());
        match &self.security {
            Some((security, tls)) => {
                Client::builder(endpoints).tls(tls.clone()).token(security.admin_token())
            }
            None => Client::builder(endpoints),
        }
    }

    pub fn client_of(&self, host: HostId) -> Client {
        self.client_builder([host]).deadline(secs(5)).build().expect("valid endpoints")
    }

    pub fn http_builder(&self) -> reqwest::ClientBuilder {
        let secure =
            self.security.as_ref().map(|(security, _)| security.http_builder(Some(security.admin_token())));
        secure.map_or_else(http_builder, |builder| builder.expect("read the CA")).connect_timeout(secs(1))
    }

    pub fn http(&self) -> reqwest::Client {
        self.http_builder().build().expect("valid settings")
    }

    pub fn zookeeper(&self, host: HostId, has_token: bool) -> Server {
        static ACCESS: [OnceLock<Access>; 2] = [const { OnceLock::new() }; 2];
        let secure = |(security, tls): &(Security, TlsOptions)| {
            if has_token {
                return Access::with_config(tls.rustls_config(), "");
            }
            let own = security.client_ca().issue("tree", &[]).expect("a valid name");
            let tls = tls
                .clone()
                .identity_pem(own.cert_pem.as_bytes(), own.key_pem.as_bytes())
                .expect("a valid certificate");
            Access::with_config(tls.rustls_config(), "")
        };
        let access = ACCESS[usize::from(has_token)]
            .get_or_init(|| self.security.as_ref().map(secure).unwrap_or_default());
        access.to(SocketAddr::from((os::with(|kernel| kernel.address(host)), 2181)))
    }

    pub fn grpc(&self, host: HostId) -> GrpcClient {
        let secure = self.security.as_ref().map(|(security, tls)| {
            Access::with_config(tls.rustls_config(), "h2").with_token(security.admin_token().to_owned())
        });
        let address = SocketAddr::from((os::with(|kernel| kernel.address(host)), 2379));
        GrpcClient::new(secure.unwrap_or_default().to(address)).expect("a valid address")
    }
}

/// With the usual P-384 keys, signatures would take a fifth of a run's CPU time.
fn use_cheap_keys(security: &Security) -> anyhow::Result<()> {
    let mut ca = rcgen::CertificateParams::default();
    let new_key = || rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519);
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca = rcgen::CertifiedIssuer::self_signed(ca, new_key()?)?;
    let key = new_key()?;
    let certificate = rcgen::CertificateParams::new([Security::TLS_NAME.to_owned()])?.signed_by(&key, &ca)?;
    security.replace_file(&security.ca_file(), &ca.pem())?;
    security.replace_file(&security.cert_file(), &certificate.pem())?;
    security.replace_file(&security.key_file(), &key.serialize_pem())
}

/// `holdfast serve`, without its signals.
async fn serve(host: HostId, config: NodeConfig, stop: CancellationToken) -> Result<(), Fatal> {
    let mut node = server::start(Listeners::bind(&config)?, config).await?;
    NODES.lock().expect("a panic ends the process").insert(node.service().node_id(), host);
    match stop.run_until_cancelled(node.ended()).await {
        None => node.stop().await,
        Some(NodeEnd::StartsOver) => {
            Goal::StartedOver.reach();
            node.end().await
        }
        Some(NodeEnd::Failed(fatal)) => {
            // The first failure decides the exit code.
            let _ = node.end().await;
            Err(fatal)
        }
    }
}
