//! A cluster of Holdfast on loopback, with its default settings.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use holdfast_api::access::Quota;
use holdfast_api::client::Client;
use holdfast_api::config::RetentionChange;
use holdfast_tests::harness::issuer::MockIssuer;
use holdfast_tests::harness::{Access, AccessMode, Binary, Cluster, NodeOptions, Polled, Security, poll};
use tokio::task::JoinSet;

use crate::holdfast_client::HoldfastClient;
use crate::options::AccessControl;
use crate::preload::Preload;
use crate::system::NODES;

/// The Kubernetes namespace of the ServiceAccount that the measured clients use.
const TENANT: &str = "bench";
/// The timeout for the leader to fetch the keys of the issuer, far above the usual time.
const KEYS_TIMEOUT: Duration = Duration::from_secs(30);

/// The size of an open cluster, and the delays that are injected into it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterShape {
    pub(super) voters: usize,
    /// Added to every sync.
    pub(super) disk_delay: Duration,
    /// Added to each direction between two nodes.
    pub(super) network_delay: Duration,
    /// Whether the clock of the nodes can be moved, unless there is a disk delay.
    pub(super) has_movable_clock: bool,
}

impl Default for ClusterShape {
    fn default() -> Self {
        Self {
            voters: NODES,
            disk_delay: Duration::ZERO,
            network_delay: Duration::ZERO,
            has_movable_clock: false,
        }
    }
}

/// The API that the measured clients use.
#[derive(Clone, Copy, Debug)]
pub(super) enum Api {
    Rest(AccessControl),
    Etcd,
}

/// A running cluster.
pub(super) struct HoldfastCluster {
    pub(super) cluster: Cluster,
    pub(super) binary: Binary,
    /// The access of the measured clients.
    pub(super) access: Access,
    /// Whether they use the etcd API.
    pub(super) serves_etcd: bool,
    /// The stand-in for the Kubernetes API server, if the cluster is enforced.
    issuer: Option<MockIssuer>,
    pub(super) preload: Option<Arc<Preload>>,
    _relays: JoinSet<()>,
}

impl HoldfastCluster {
    /// Starts a cluster.
    pub(super) async fn start(binary: &Binary, api: Api, shape: ClusterShape, is_aged: bool) -> Result<Self> {
        // With the default of a minute, a measurement would include either all of the retention's work or none.
        let args = Vec::from_iter(is_aged.then(|| "--compaction-period-ms=1000".to_owned()));
        Ok(match api {
            Api::Rest(AccessControl::Open) => Box::pin(Self::start_open(binary, shape, args)).await?,
            Api::Rest(AccessControl::Enforced) => {
                Box::pin(Self::start_enforced(binary, shape.network_delay, args)).await?
            }
            Api::Etcd => Box::pin(Self::start_for_etcd(binary, args)).await?,
        })
    }

    fn admin(&self) -> Result<Client> {
        if self.issuer.is_some() {
            return self.cluster.admin();
        }
        Ok(Client::builder(self.cluster.endpoints()).build()?)
    }

    /// Sets the size of the superseded versions above which the oldest are deleted.
    pub(super) async fn limit_history(&self, bytes: u64) -> Result<()> {
        let mut change = RetentionChange::default();
        change.bytes = Some(bytes);
        self.admin()?.set_retention(None, &change).await?;
        Ok(())
    }

    async fn start_open(binary: &Binary, shape: ClusterShape, args: Vec<String>) -> Result<Self> {
        let ClusterShape { voters, disk_delay, network_delay, has_movable_clock } = shape;
        let preload = if disk_delay.is_zero() {
            has_movable_clock.then(Preload::movable_clock).transpose()?
        } else {
            Some(Preload::slow_disk(disk_delay)?)
        };
        let options = NodeOptions { args, env: preload.iter().map(Preload::variable).collect() };
        let (cluster, relays) = if network_delay.is_zero() {
            (Box::pin(Cluster::start_binary(binary, voters, &options)).await?, JoinSet::new())
        } else {
            Box::pin(Cluster::start_distant(binary, voters, &options, network_delay)).await?
        };
        Ok(Self {
            cluster,
            binary: binary.clone(),
            access: Access::default(),
            serves_etcd: false,
            issuer: None,
            preload: preload.map(Arc::new),
            _relays: relays,
        })
    }

    async fn start_for_etcd(binary: &Binary, args: Vec<String>) -> Result<Self> {
        let options = NodeOptions { args, ..NodeOptions::default() }.with_etcd();
        let cluster = Box::pin(Cluster::start_binary(binary, NODES, &options)).await?;
        cluster.wait_etcd().await?;
        Ok(Self {
            cluster,
            binary: binary.clone(),
            access: Access::default(),
            serves_etcd: true,
            issuer: None,
            preload: None,
            _relays: JoinSet::new(),
        })
    }

    async fn start_enforced(binary: &Binary, network_delay: Duration, mut args: Vec<String>) -> Result<Self> {
        let security = Security::generate()?;
        let issuer = MockIssuer::start().await?;
        args.extend(issuer.node_flags());
        let options = NodeOptions { args, ..NodeOptions::default() }.with_etcd();
        let (cluster, relays) = if network_delay.is_zero() {
            (
                Cluster::start_secured(binary, NODES, AccessMode::Enforced, &security, &options).await?,
                JoinSet::new(),
            )
        } else {
            Box::pin(Cluster::start_distant_with(binary, NODES, Some(&security), &options, network_delay))
                .await?
        };
        // The quotas are checked, but never reached.
        let high = Some(1 << 40);
        let quota = Quota {
            name: TENANT.to_owned(),
            namespace: Some("default".to_owned()),
            account: Some(format!("sa:{TENANT}/*")),
            bytes: high,
            keys: high,
            claims: high,
            sessions: high,
            writes_per_second: high,
            write_bytes_per_second: high,
            ..Quota::default()
        };
        cluster.put_record(&quota).await?;
        let anonymous = Self {
            cluster,
            binary: binary.clone(),
            access: Access::tls(&security, "http/1.1")?,
            serves_etcd: false,
            issuer: Some(issuer),
            preload: None,
            _relays: relays,
        };
        Ok(Self { access: anonymous.add_tenant(TENANT).await?, ..anonymous })
    }

    /// Makes a ServiceAccount of a Kubernetes namespace a user of `default`, and returns its access.
    pub(super) async fn add_tenant(&self, tenant: &str) -> Result<Access> {
        let issuer = self.issuer.as_ref().context("an open cluster has no tenants")?;
        self.cluster.bind(&format!("sa:{tenant}/client"), "user", Some("default")).await?;
        let access = self.access.with_token(issuer.service_account_token(tenant, "client"));
        let server = access.to(self.cluster.nodes()[0].addresses().api);
        let accepted = poll("the cluster to accept a ServiceAccount token", KEYS_TIMEOUT, async || {
            match async { HoldfastClient::new(server.clone())?.put("ready", "".into()).await }.await {
                Ok(()) => Polled::Ready(()),
                Err(error) => Polled::NotYet(format!("{error:#}")),
            }
        });
        accepted.await?;
        Ok(access)
    }
}
