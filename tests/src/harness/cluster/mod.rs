//! A cluster of real nodes, formed as an administrator would: one node bootstraps it, and each other node joins as a
//! learner and is promoted when it has caught up.

mod distant;
mod relayed;
mod secure;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use holdfast_api::access::AccessStatus;
use reqwest::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

pub use self::distant::add_delayed_relay;
pub use self::relayed::Relays;
use crate::harness::binary::Binary;
use crate::harness::http::http_builder;
use crate::harness::loop_disk::{DiskSpec, LoopDisk};
use crate::harness::metrics::Metrics;
use crate::harness::network::Network;
use crate::harness::node::{Node, NodeOptions};
use crate::harness::openapi::send;
use crate::harness::poll::{Polled, poll};
use crate::harness::scratch::Scratch;
use crate::harness::security::Security;

/// Timeout of the harness's own requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for bootstrap, joins and recovery; generous enough for a loaded machine.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Attempts at a first start, each with new addresses, in case one is in use.
const START_ATTEMPTS: usize = 5;

/// The identity and addresses that a node reports for itself.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct SelfRecord {
    /// Its id, 16 hex digits.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its advertised REST address.
    pub api: String,
    /// Its Raft address.
    pub peer: String,
    /// Its gossip address.
    pub gossip: String,
}

/// A member as a node reports it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Member {
    /// Its id.
    pub id: String,
    /// `voter`, `learner` or `observer`.
    pub role: String,
    /// Its lag behind the leader's log, if the leader reported it.
    #[serde(default)]
    pub lag: Option<u64>,
}

/// The part of `GET /v1/cluster` that the harness reads.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ClusterStatus {
    /// The node that responded.
    #[serde(rename = "self")]
    pub this: SelfRecord,
    /// The leader's id, if the node knows one.
    #[serde(default)]
    pub leader: Option<String>,
    /// `waiting`, `electing`, `synchronizing`, `serving`, `no-quorum` or `removed`.
    pub phase: String,
    /// The Raft term.
    #[serde(default)]
    pub term: Option<u64>,
    /// The store's revision.
    #[serde(default)]
    pub revision: Option<u64>,
    /// The last applied log index.
    #[serde(default)]
    pub applied_index: Option<u64>,
    /// The log id of the current membership, which a membership change passes as its precondition.
    #[serde(default)]
    pub membership_log_id: Option<String>,
    /// The members.
    #[serde(default)]
    pub members: Vec<Member>,
    /// The access mode and the certificates, unless the node is in mode `open`.
    #[serde(default)]
    pub access: Option<AccessStatus>,
}

impl ClusterStatus {
    fn leads(&self) -> bool {
        self.leader.as_ref() == Some(&self.this.id)
    }
}

/// A running cluster. Dropping it ends all processes and removes their data.
#[derive(Debug)]
pub struct Cluster {
    // Declared before `scratch`, so that the processes exit before their data is removed.
    nodes: Vec<Node>,
    http: reqwest::Client,
    security: Option<Security>,
    scratch: Scratch,
}

impl Cluster {
    /// Starts `count` nodes with their data on disk, and waits until all are serving voters.
    pub async fn start(count: usize) -> Result<Self> {
        Self::start_with(count, &NodeOptions::default()).await
    }

    /// Like [`Self::start`], with extra arguments and environment for every node.
    pub async fn start_with(count: usize, options: &NodeOptions) -> Result<Self> {
        Self::start_binary(&Binary::locate()?, count, options).await
    }

    /// Like [`Self::start_with`], with a given binary.
    pub async fn start_binary(binary: &Binary, count: usize, options: &NodeOptions) -> Result<Self> {
        Self::launch_binary(binary, count, options, None).await?.formed().await
    }

    /// Like [`Self::start_binary`], with a [`LoopDisk`] for every node.
    pub async fn start_on_disks(
        binary: &Binary,
        count: usize,
        options: &NodeOptions,
        disk: impl Into<DiskSpec>,
    ) -> Result<Self> {
        Self::launch_binary(binary, count, options, Some(disk.into())).await?.formed().await
    }

    /// Starts nodes whose data directories in `scratch` already form a cluster, and waits until all serve.
    pub async fn resume(nodes: Vec<Node>, scratch: Scratch) -> Result<Self> {
        let mut cluster = Self::empty(scratch)?;
        cluster.nodes = nodes;
        cluster.start_all()?;
        cluster.wait_serving().await?;
        Ok(cluster)
    }

    fn empty(scratch: Scratch) -> Result<Self> {
        let http = http_builder().timeout(REQUEST_TIMEOUT).build()?;
        Ok(Self { nodes: Vec::new(), http, security: None, scratch })
    }

    async fn formed(mut self) -> Result<Self> {
        match self.form().await {
            Ok(()) => Ok(self),
            Err(error) => Err(self.explain(error)),
        }
    }

    /// Starts one node on each host of `network`, and waits until all are serving voters. Must be called inside
    /// [`Network::run`].
    pub async fn start_in(network: &Network, binary: &Binary, options: &NodeOptions) -> Result<Self> {
        let mut cluster = Self::empty(Scratch::durable()?)?;
        for (index, host) in network.hosts().iter().enumerate() {
            let node = Node::new(binary, cluster.scratch.path(), &format!("n{index}"), options.clone())?;
            cluster.nodes.push(node.on(host));
            cluster.first_start(index).await?;
        }
        cluster.formed().await
    }

    /// Starts `count` nodes in the `waiting` phase, without bootstrapping or joining them.
    pub async fn launch(count: usize, options: &NodeOptions) -> Result<Self> {
        Self::launch_binary(&Binary::locate()?, count, options, None).await
    }

    async fn launch_binary(
        binary: &Binary,
        count: usize,
        options: &NodeOptions,
        disk: Option<DiskSpec>,
    ) -> Result<Self> {
        let mut cluster = Self::empty(Scratch::durable()?)?;
        for index in 0..count {
            let name = format!("n{index}");
            let mut node = Node::new(binary, cluster.scratch.path(), &name, options.clone())?;
            if let Some(disk) = disk {
                node.mount_disk(disk)?;
            }
            cluster.nodes.push(node);
            cluster.first_start(index).await?;
        }
        Ok(cluster)
    }

    /// Starts a node for the first time. If it exits at once, an address may be in use, so this retries with new ones.
    async fn first_start(&mut self, index: usize) -> Result<()> {
        for _ in 0..START_ATTEMPTS {
            self.nodes[index].start()?;
            if self.wait_responding(index).await? {
                return Ok(());
            }
            self.nodes[index].pick_other_addresses()?;
        }
        bail!("start failed {START_ATTEMPTS} times: {}", self.nodes[index].describe())
    }

    /// Starts one more node with the binary and the access mode of the first, which waits to be added. Returns its index.
    pub async fn start_another(&mut self, options: &NodeOptions) -> Result<usize> {
        let binary = self.nodes.first().context("there is a first node")?.binary().clone();
        let index = self.nodes.len();
        let mut node = Node::new(&binary, self.scratch.path(), &format!("n{index}"), options.clone())?;
        if let Some(security) = &self.security {
            node.secure(security, self.nodes[0].mode());
        }
        self.nodes.push(node);
        self.first_start(index).await?;
        Ok(index)
    }

    /// Waits until the node responds (true) or its process has exited (false).
    async fn wait_responding(&mut self, index: usize) -> Result<bool> {
        let node = &mut self.nodes[index];
        let http = &self.http;
        let url = node.api_url();
        let responding =
            poll("the node to respond or exit", SETTLE_TIMEOUT, async || match node.is_running() {
                Ok(false) => Polled::Ready(false),
                Ok(true) => match status_at(http, &url).await {
                    Ok(_) => Polled::Ready(true),
                    Err(error) => Polled::NotYet(format!("{error:#}")),
                },
                Err(error) => Polled::NotYet(format!("{error:#}")),
            });
        responding.await.with_context(|| self.nodes[index].describe())
    }

    /// Bootstraps a cluster on the first node, and waits until it serves.
    pub async fn bootstrap(&self) -> Result<()> {
        let first = self.status(0).await?;
        let bootstrap = json!({ "node_id": first.this.id });
        let (status, body) = self.post(0, "/v1/cluster/bootstrap", &bootstrap).await?;
        if !status.is_success() {
            bail!("bootstrap returned {status}: {body}");
        }
        self.wait_node_serving(0).await
    }

    async fn form(&mut self) -> Result<()> {
        self.bootstrap().await?;
        for index in 1..self.nodes.len() {
            self.add_voter(index).await?;
        }
        self.wait_serving().await
    }

    /// Adds a running, waiting node as a learner, waits until it has caught up, and promotes it.
    pub async fn add_voter(&self, index: usize) -> Result<()> {
        let record = self.status(index).await?.this;
        let SelfRecord { id, name, api, peer, gossip } = &record;
        let what = format!("{name} to be a voter");
        poll(&what, SETTLE_TIMEOUT, async || {
            let step = async {
                let leader = self.leader().await?.context("no leader")?;
                let status = self.status(leader).await?;
                let expected = &status.membership_log_id;
                let (path, body) = match status.members.iter().find(|member| member.id == *id) {
                    Some(member) if member.role == "voter" => return Ok(true),
                    Some(_) => {
                        let path = format!("/v1/cluster/members/{id}/promote");
                        (path, json!({ "expected_membership_log_id": expected }))
                    }
                    None => {
                        let body = json!({
                            "id": id, "name": name, "api": api, "peer": peer, "gossip": gossip,
                            "role": "voter", "expected_membership_log_id": expected,
                        });
                        ("/v1/cluster/members".to_owned(), body)
                    }
                };
                let (response, body) = self.post(leader, &path, &body).await?;
                // On 409 (not-caught-up, change-in-flight), 412 and 5xx, the next poll reads the membership again.
                if response.is_success() {
                    Ok(false)
                } else {
                    Err(anyhow!("{path} returned {response}: {body}"))
                }
            };
            match step.await {
                Ok(true) => Polled::Ready(()),
                Ok(false) => Polled::NotYet("not a voter yet".to_owned()),
                Err(error) => Polled::NotYet(format!("{error:#}")),
            }
        })
        .await
    }

    /// Reads `GET /v1/cluster` from a node.
    pub async fn status(&self, index: usize) -> Result<ClusterStatus> {
        status_at(&self.http, &self.nodes[index].api_url()).await
    }

    /// Reads a node's metric that has no labels.
    pub async fn metric(&self, index: usize, name: &str) -> Result<f64> {
        let metrics = Metrics::scrape(&self.http, &self.nodes[index].ops_url()).await?;
        metrics.value(name, &[]).with_context(|| format!("no metric {name}"))
    }

    /// Waits at most `limit` until [`Self::metric`] is above `bound`, and returns its value.
    pub async fn wait_metric_above(
        &self,
        index: usize,
        name: &str,
        bound: f64,
        limit: Duration,
    ) -> Result<f64> {
        poll(&format!("{name} to be above {bound}"), limit, async || match self.metric(index, name).await {
            Ok(value) if bound < value => Polled::Ready(value),
            other => Polled::NotYet(format!("{other:?}")),
        })
        .await
    }

    /// Returns the serving leader. If several nodes claim to be one, the highest term wins.
    pub async fn leader(&self) -> Result<Option<usize>> {
        let mut leader = None;
        for index in 0..self.nodes.len() {
            // A node that is down or paused does not respond; the others may still have a leader.
            let Ok(status) = self.status(index).await else { continue };
            if status.leads() && status.phase == "serving" {
                leader = leader.max(Some((status.term, index)));
            }
        }
        Ok(leader.map(|(_, index)| index))
    }

    /// Waits for a serving leader, and returns its index.
    pub async fn wait_leader(&self) -> Result<usize> {
        let leader = poll("a serving leader", SETTLE_TIMEOUT, async || match self.leader().await {
            Ok(Some(index)) => Polled::Ready(index),
            Ok(None) => Polled::NotYet(self.phases().await),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        });
        leader.await.map_err(|error| self.explain(error))
    }

    /// Waits until every node serves and sees the same leader.
    pub async fn wait_serving(&self) -> Result<()> {
        let serving = poll("all nodes to serve", SETTLE_TIMEOUT, async || {
            let mut leaders = Vec::new();
            for index in 0..self.nodes.len() {
                match self.status(index).await {
                    Ok(status) if status.phase == "serving" && status.leader.is_some() => {
                        leaders.push(status.leader);
                    }
                    Ok(_) | Err(_) => return Polled::NotYet(self.phases().await),
                }
            }
            leaders.dedup();
            if leaders.len() <= 1 {
                Polled::Ready(())
            } else {
                Polled::NotYet(format!("leaders {leaders:?}"))
            }
        });
        serving.await.map_err(|error| self.explain(error))
    }

    /// Waits until every node's etcd API is healthy.
    pub async fn wait_etcd(&self) -> Result<()> {
        for node in &self.nodes {
            let url = format!("http://{}/health", node.etcd_address());
            let healthy =
                poll("the etcd API", SETTLE_TIMEOUT, async || match self.http.get(&url).send().await {
                    Ok(response) if response.status().is_success() => Polled::Ready(()),
                    other => Polled::NotYet(format!("{other:?}")),
                });
            healthy.await.with_context(|| node.describe())?;
        }
        Ok(())
    }

    /// Waits until this node serves.
    pub async fn wait_node_serving(&self, index: usize) -> Result<()> {
        let serving = poll("the node to serve", SETTLE_TIMEOUT, async || match self.status(index).await {
            Ok(status) if status.phase == "serving" => Polled::Ready(()),
            Ok(status) => Polled::NotYet(format!("{status:?}")),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        });
        serving.await.with_context(|| self.nodes[index].describe())
    }

    async fn phases(&self) -> String {
        let mut seen = Vec::new();
        for (index, node) in self.nodes.iter().enumerate() {
            seen.push(match self.status(index).await {
                Ok(status) => {
                    format!(
                        "{}: {} term {:?} leader {:?}",
                        node.name(),
                        status.phase,
                        status.term,
                        status.leader
                    )
                }
                Err(error) => format!("{}: {error:#}", node.name()),
            });
        }
        seen.join("; ")
    }

    async fn post(&self, index: usize, path: &str, body: &Value) -> Result<(StatusCode, String)> {
        let url = format!("{}{path}", self.nodes[index].api_url());
        let response = send(self.http.post(&url).json(body)).await.with_context(|| format!("post {url}"))?;
        Ok((response.status, response.text()))
    }

    /// The nodes, in the order in which they were started.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// One node, for fault injection.
    pub fn node_mut(&mut self, index: usize) -> &mut Node {
        &mut self.nodes[index]
    }

    /// Sends SIGKILL to all nodes before it waits for any, so that none observes the failure of another.
    pub fn kill_all(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            node.send_kill()?;
        }
        self.nodes.iter_mut().try_for_each(Node::kill)
    }

    /// Cuts the power of these nodes and their disks at once, then restarts them on the data that survived.
    pub fn cut_power(&mut self, nodes: &[usize]) -> Result<()> {
        // Kill the processes first. ext4 can report success for a sync that its shutdown interrupted, and a node must
        // not acknowledge a write on that basis. A program that only appends and syncs sees this in one of twenty cuts.
        for index in nodes {
            // The node may already have exited on a Raft error.
            if self.nodes[*index].is_running()? {
                self.nodes[*index].send_kill()?;
            }
        }
        let disks: Vec<&LoopDisk> =
            nodes.iter().map(|index| self.nodes[*index].disk()).collect::<Result<_>>()?;
        std::thread::scope(|scope| {
            let cuts: Vec<_> = disks.iter().map(|disk| scope.spawn(move || disk.cut_power())).collect();
            cuts.into_iter().try_for_each(|cut| cut.join().expect("it does not panic"))
        })?;
        for index in nodes {
            if self.nodes[*index].is_running()? {
                self.nodes[*index].kill()?;
            }
        }
        for index in nodes {
            self.nodes[*index].disk()?.restore_power()?;
            self.nodes[*index].start()?;
        }
        Ok(())
    }

    /// Starts all nodes on their existing data.
    pub fn start_all(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(Node::start)
    }

    /// The base URLs of all REST APIs.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(Node::api_url).collect()
    }

    /// The harness's own HTTP client, which has a short timeout. It sends the admin token of a secure cluster.
    pub fn http(&self) -> &reqwest::Client {
        &self.http
    }

    /// Adds the log tails of all nodes to an error.
    pub fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let tails: Vec<String> = self.nodes.iter().map(Node::describe).collect();
        error.context(tails.join("\n\n"))
    }
}

async fn status_at(http: &reqwest::Client, api_url: &str) -> Result<ClusterStatus> {
    let url = format!("{api_url}/v1/cluster");
    let response = send(http.get(&url)).await.with_context(|| format!("get {url}"))?;
    let text = || format!("{url} returned {}: {}", response.status, response.text());
    serde_json::from_slice(&response.body).with_context(text)
}
