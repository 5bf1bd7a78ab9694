//! A running cluster of Holdfast or etcd, and its resource usage.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_tests::harness::{Binary, Metrics};

use crate::client::BenchClient;
use crate::etcd::EtcdCluster;
use crate::etcd_client::EtcdClient;
use crate::holdfast::{Api, HoldfastCluster};
use crate::holdfast_client::HoldfastClient;
use crate::options::{AccessControl, BenchOptions, SystemKind, TargetNodes};
use crate::process;
use crate::scenario::Scenario;

/// The number of members of a cluster, unless a `ClusterShape` has another.
pub(super) const NODES: usize = 3;

/// The binaries to measure.
#[derive(Clone, Debug)]
pub(super) struct Binaries {
    /// `holdfast`.
    pub(super) holdfast: Binary,
    /// Another build of it.
    pub(super) baseline: Option<Binary>,
    /// `etcd`, if it is available.
    pub(super) etcd: Option<PathBuf>,
}

/// A running cluster. Dropping it kills its processes and removes its data.
pub(super) enum System {
    Holdfast(Box<HoldfastCluster>),
    Etcd(Box<EtcdCluster>),
}

/// Cumulative counters at one instant.
#[derive(Clone, Debug, Default)]
pub(super) struct ResourceCounters {
    /// CPU time of each server.
    pub(super) servers_cpu_seconds: Vec<f64>,
    /// CPU time of this program.
    pub(super) generator_cpu_seconds: f64,
    /// Log syncs, summed over all nodes.
    pub(super) log_syncs: f64,
    /// The time that these syncs took. Zero for etcd.
    pub(super) sync_seconds: f64,
    /// Requests to peers on the control channel, summed over all nodes. Zero for etcd.
    pub(super) round_trips: f64,
    /// The time that these requests took. Zero for etcd.
    pub(super) round_trip_seconds: f64,
    /// Log entries, summed over all nodes.
    pub(super) log_entries: f64,
    /// Time spent applying entries, summed over all nodes. Zero for etcd.
    pub(super) apply_seconds: f64,
    /// The part of that time spent on the state hash. Zero for etcd.
    pub(super) hash_seconds: f64,
}

impl System {
    /// Starts a cluster and waits until it serves.
    pub(super) async fn start(
        kind: SystemKind,
        control: AccessControl,
        scenario: Scenario,
        options: &BenchOptions,
        binaries: &Binaries,
    ) -> Result<Self> {
        let shape = scenario.shape(options.shape);
        ensure!(
            (shape.voters == NODES && shape.disk_delay.is_zero())
                || matches!(kind, SystemKind::Holdfast | SystemKind::Baseline),
            "only Holdfast can run as {shape:?}"
        );
        ensure!(
            shape.network_delay.is_zero() || kind != SystemKind::HoldfastEtcd,
            "the etcd API of Holdfast is measured only without a delay"
        );
        let binary =
            binaries.baseline.as_ref().filter(|_| kind == SystemKind::Baseline).unwrap_or(&binaries.holdfast);
        Ok(match kind {
            SystemKind::Holdfast | SystemKind::Baseline | SystemKind::HoldfastEtcd => {
                let serves_etcd = kind == SystemKind::HoldfastEtcd || scenario == Scenario::Ranges;
                let api = if serves_etcd { Api::Etcd } else { Api::Rest(control) };
                Self::Holdfast(Box::new(
                    HoldfastCluster::start(binary, api, shape, options.ages(scenario)).await?,
                ))
            }
            SystemKind::Etcd => {
                let binary = binaries.etcd.as_deref().context("no etcd binary")?;
                let cluster = EtcdCluster::start(binary, control, shape.network_delay).await?;
                cluster.wait_serving().await?;
                Self::Etcd(Box::new(cluster))
            }
        })
    }

    pub(super) fn kind(&self) -> SystemKind {
        match self {
            Self::Holdfast(holdfast) if holdfast.serves_etcd => SystemKind::HoldfastEtcd,
            Self::Holdfast(_) => SystemKind::Holdfast,
            Self::Etcd(_) => SystemKind::Etcd,
        }
    }

    /// Waits for a leader that serves.
    pub(super) async fn leader(&self) -> Result<usize> {
        match self {
            Self::Holdfast(holdfast) => holdfast.cluster.wait_leader().await,
            Self::Etcd(cluster) => cluster.wait_leader().await,
        }
    }

    /// Waits until every node serves.
    pub(super) async fn wait_serving(&self) -> Result<()> {
        match self {
            Self::Holdfast(holdfast) => holdfast.cluster.wait_serving().await,
            Self::Etcd(cluster) => cluster.wait_serving().await,
        }
    }

    /// Returns a node's client address.
    pub(super) fn address(&self, index: usize) -> SocketAddr {
        match self {
            Self::Holdfast(holdfast) if holdfast.serves_etcd => {
                holdfast.cluster.nodes()[index].etcd_address()
            }
            Self::Holdfast(holdfast) => holdfast.cluster.nodes()[index].addresses().api,
            Self::Etcd(cluster) => cluster.client(index),
        }
    }

    /// A client with a connection of its own to a node.
    pub(super) fn client(&self, index: usize) -> Result<BenchClient> {
        let address = self.address(index);
        Ok(match self {
            Self::Holdfast(holdfast) if holdfast.serves_etcd => {
                BenchClient::Etcd(Box::new(EtcdClient::new(holdfast.access.to(address))?))
            }
            Self::Holdfast(holdfast) => {
                BenchClient::Holdfast(Box::new(HoldfastClient::new(holdfast.access.to(address))?))
            }
            Self::Etcd(etcd) => BenchClient::Etcd(Box::new(EtcdClient::new(etcd.access.to(address))?)),
        })
    }

    /// Clients with a connection each. They are placed relative to the leader, so that both systems get the same number
    /// on it, whichever node leads.
    pub(super) async fn clients(&self, number: usize, target: TargetNodes) -> Result<Vec<BenchClient>> {
        let leader = self.leader().await?;
        let nodes = self.data_dirs().len();
        (0..number)
            .map(|client| match target {
                TargetNodes::Leader => self.client(leader),
                TargetNodes::Follower => self.client((leader + 1) % nodes),
                TargetNodes::All => self.client((leader + 1 + client) % nodes),
            })
            .collect()
    }

    /// Like [`Self::clients`], with the requests that the system's client libraries send.
    pub(super) async fn libraries(&self, number: usize, target: TargetNodes) -> Result<Vec<BenchClient>> {
        let mut clients = self.clients(number, target).await?;
        try_join_all(clients.iter_mut().map(BenchClient::act_like_library)).await?;
        Ok(clients)
    }

    /// The ids of the running processes.
    pub(super) fn pids(&self) -> Vec<u32> {
        match self {
            Self::Holdfast(holdfast) => {
                holdfast.cluster.nodes().iter().filter_map(|node| node.process_id()).collect()
            }
            Self::Etcd(cluster) => cluster.pids(),
        }
    }

    /// The directory of each node.
    pub(super) fn data_dirs(&self) -> Vec<PathBuf> {
        match self {
            Self::Holdfast(holdfast) => {
                holdfast.cluster.nodes().iter().map(|node| node.data_dir().to_owned()).collect()
            }
            Self::Etcd(cluster) => cluster.data_dirs(),
        }
    }

    /// Kills a node (SIGKILL).
    pub(super) fn kill(&mut self, index: usize) -> Result<()> {
        match self {
            Self::Holdfast(holdfast) => holdfast.cluster.node_mut(index).kill(),
            Self::Etcd(cluster) => cluster.kill(index),
        }
    }

    /// Starts a killed node on its data.
    pub(super) fn start_node(&mut self, index: usize) -> Result<()> {
        match self {
            Self::Holdfast(holdfast) => holdfast.cluster.node_mut(index).start(),
            Self::Etcd(cluster) => cluster.start_member(index),
        }
    }

    /// Stops a node (SIGSTOP). Its connections stay open.
    pub(super) fn pause(&mut self, index: usize) -> Result<()> {
        match self {
            Self::Holdfast(holdfast) => holdfast.cluster.node_mut(index).pause(),
            Self::Etcd(cluster) => cluster.pause(index),
        }
    }

    /// Resumes a stopped node (SIGCONT).
    pub(super) fn resume(&mut self, index: usize) -> Result<()> {
        match self {
            Self::Holdfast(holdfast) => holdfast.cluster.node_mut(index).resume(),
            Self::Etcd(cluster) => cluster.resume(index),
        }
    }

    /// Reads the current counters.
    pub(super) async fn counters(&self) -> Result<ResourceCounters> {
        let mut counters = ResourceCounters::default();
        match self {
            Self::Holdfast(holdfast) => {
                // No pooling: the node may close an idle connection just as it is reused.
                let http = holdfast_tests::harness::http_builder().pool_max_idle_per_host(0).build()?;
                for node in holdfast.cluster.nodes() {
                    let metrics = Metrics::scrape(&http, &node.ops_url()).await?;
                    let value = |name| metrics.value(name, &[]).with_context(|| format!("no metric {name}"));
                    counters.log_syncs += value("holdfast_raft_log_fsyncs")?;
                    counters.sync_seconds += value("holdfast_raft_log_fsync_duration_seconds_sum")?;
                    counters.round_trips += value("holdfast_raft_peer_round_trips")?;
                    counters.round_trip_seconds += value("holdfast_raft_peer_round_trip_seconds")?;
                    counters.log_entries += value("holdfast_raft_last_log_index")?;
                    counters.apply_seconds += value("holdfast_state_apply_seconds")?;
                    counters.hash_seconds += value("holdfast_state_hash_seconds")?;
                }
            }
            Self::Etcd(cluster) => {
                let names =
                    ["etcd_disk_wal_fsync_duration_seconds_count", "etcd_server_proposals_applied_total"];
                [counters.log_syncs, counters.log_entries] = cluster.metrics(names).await?;
            }
        }
        counters.servers_cpu_seconds = self.servers_cpu_seconds()?;
        counters.generator_cpu_seconds = process::cpu_seconds(std::process::id())?;
        Ok(counters)
    }

    /// The CPU time of each server.
    pub(super) fn servers_cpu_seconds(&self) -> Result<Vec<f64>> {
        self.pids().into_iter().map(process::cpu_seconds).collect()
    }

    /// The memory of the largest node, in megabytes.
    pub(super) fn memory_mb(&self) -> Result<f64> {
        largest(self.pids().into_iter().map(process::resident_mb))
    }

    /// The disk space of the largest node, in megabytes.
    pub(super) fn disk_mb(&self) -> Result<f64> {
        largest(self.data_dirs().iter().map(|dir| process::disk_mb(dir)))
    }
}

impl ResourceCounters {
    /// Returns the CPU time of all servers since an earlier sample.
    pub(super) fn servers_since(&self, earlier: &Self) -> f64 {
        self.each_since(earlier).sum()
    }

    /// Returns the CPU time of the busiest server since an earlier sample.
    pub(super) fn busiest_since(&self, earlier: &Self) -> f64 {
        self.each_since(earlier).fold(0.0, f64::max)
    }

    fn each_since(&self, earlier: &Self) -> impl Iterator<Item = f64> {
        self.servers_cpu_seconds
            .iter()
            .zip(&earlier.servers_cpu_seconds)
            .map(|(later, earlier)| later - earlier)
    }
}

fn largest(values: impl Iterator<Item = Result<f64>>) -> Result<f64> {
    values.reduce(|one, other| Ok(one?.max(other?))).context("no process runs")?
}

/// An etcd binary on the PATH.
pub(super) fn etcd_on_path() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join("etcd")).find(|file| is_executable(file))
}

fn is_executable(file: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}
