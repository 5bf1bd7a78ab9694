//! Requests to a node that is not the leader: it forwards them on the peer port, and serves reads and lock waits itself.

mod combined;
mod late;
mod waits;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use holdfast_tests::harness::openapi::{BufferedResponse, send};
use holdfast_tests::harness::{Binary, Cluster, Metrics, NodeOptions, Polled, Relay, Shell, poll};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

const TIMEOUT: Duration = Duration::from_secs(30);
const CONFIG: &str = "/v1/namespaces/default/config";
const LOCKS: &str = "/v1/namespaces/default/locks";
/// Longer than any test, for sessions and waits that must not time out.
const LONG_MS: u64 = 600_000;

/// The REST API of one node.
#[derive(Clone)]
struct NodeApi {
    http: reqwest::Client,
    url: String,
}

async fn succeed(request: RequestBuilder) -> Result<BufferedResponse> {
    let response = send(request.timeout(TIMEOUT)).await?;
    ensure!(response.status.is_success(), "{}: {}", response.status, response.text());
    Ok(response)
}

async fn json_of(request: RequestBuilder) -> Result<Value> {
    Ok(serde_json::from_slice(&succeed(request).await?.body)?)
}

impl NodeApi {
    fn of(cluster: &Cluster, node: usize) -> Self {
        Self { http: cluster.http().clone(), url: cluster.nodes()[node].api_url() }
    }

    async fn write(&self, key: &str, value: &str) -> Result<()> {
        let put = self.http.put(format!("{}{CONFIG}/{key}", self.url));
        succeed(put.header("Content-Type", "text/plain").body(value.to_owned())).await.map(drop)
    }

    async fn read(&self, key: &str) -> Result<String> {
        Ok(succeed(self.http.get(format!("{}{CONFIG}/{key}", self.url))).await?.text())
    }

    async fn create_session(&self, id: &str, body: &Value) -> Result<()> {
        succeed(self.http.put(format!("{}/v1/sessions/{id}", self.url)).json(body)).await.map(drop)
    }

    fn claim_url(&self, lock: &str, claim: &str) -> String {
        format!("{}{LOCKS}/{lock}/claims/{claim}", self.url)
    }

    /// Acquires a free lock with the claim `holder`.
    async fn hold(&self, lock: &str) -> Result<()> {
        let body = json!({ "ttl_ms": LONG_MS });
        succeed(self.http.put(self.claim_url(lock, "holder")).json(&body)).await.map(drop)
    }

    async fn release(&self, lock: &str) -> Result<()> {
        succeed(self.http.delete(self.claim_url(lock, "holder"))).await.map(drop)
    }

    /// Waits for a lock with the claim `waiter`, in a new session that is named after the lock.
    async fn begin_wait(&self, lock: &str) -> Result<JoinHandle<Result<Value>>> {
        self.create_session(lock, &json!({ "ttl_ms": LONG_MS })).await?;
        let body = json!({ "session": lock, "wait_ms": LONG_MS });
        Ok(tokio::spawn(json_of(self.http.put(self.claim_url(lock, "waiter")).json(&body))))
    }
}

async fn wait_for_waiting_requests(cluster: &Cluster, leader: usize, expected: f64) -> Result<()> {
    poll(&format!("the leader to count {expected} waiting requests"), TIMEOUT, async || {
        match cluster.metric(leader, "holdfast_lock_waiting_requests").await {
            Ok(count) if (count - expected).abs() < 0.5 => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await
}

/// Returns the bytes that a node has received from its peers.
async fn peer_bytes_received(cluster: &Cluster, node: usize) -> Result<f64> {
    let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[node].ops_url()).await?;
    metrics.sum("holdfast_raft_peer_bytes", &[("direction", "in")]).context("no peer byte metric")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn a_follower_and_an_observer_use_the_peer_port_and_read_their_own_state() -> Result<()> {
    let mut cluster = Cluster::start(2).await?;
    let result = async {
        let observer = cluster.start_another(&NodeOptions::default()).await?;
        let endpoints = cluster.endpoints();
        Shell::at(&endpoints[..1])?.text(&["cluster", "add", "--observer", &endpoints[observer]])?;
        cluster.wait_serving().await?;
        let leader = cluster.wait_leader().await?;
        for node in [1 - leader, observer] {
            check_no_http_connection(&cluster, leader, node).await?;
            check_local_reads(&cluster, leader, node).await?;
        }
        check_large_result(&cluster, leader, observer).await?;
        check_frozen_waiter(&mut cluster, leader, observer).await
    };
    let result = result.await;
    result.map_err(|error| cluster.explain(error))
}

async fn check_no_http_connection(cluster: &Cluster, leader: usize, node: usize) -> Result<()> {
    let connections = async || cluster.metric(leader, "holdfast_http_connections").await;
    let api = &NodeApi::of(cluster, node);
    let before = connections().await?;
    try_join_all((0..16).map(|client| async move {
        let key = format!("client-{node}-{client}");
        api.write(&key, "x").await?;
        ensure!(api.read(&key).await? == "x");
        anyhow::Ok(())
    }))
    .await?;
    let after = connections().await?;
    ensure!(after <= before, "the leader's HTTP connections rose from {before} to {after}");
    Ok(())
}

async fn check_local_reads(cluster: &Cluster, leader: usize, node: usize) -> Result<()> {
    const VALUE_BYTES: u32 = 256 << 10;

    let writer = NodeApi::of(cluster, leader);
    let reader = NodeApi::of(cluster, node);
    for round in 0..30 {
        let value = format!("{node}-{round}");
        writer.write("counter", &value).await?;
        let read = reader.read("counter").await?;
        ensure!(read == value, "read {read} after {value} was acknowledged");
    }

    let key = format!("large-{node}");
    let value = "x".repeat(VALUE_BYTES.try_into()?);
    writer.write(&key, &value).await?;
    wait_for_value(&reader, &format!("{key}?consistency=stale"), &value).await?;
    let before = peer_bytes_received(cluster, node).await?;
    for _ in 0..10 {
        ensure!(reader.read(&key).await? == value, "the large value differs");
    }
    let received = peer_bytes_received(cluster, node).await? - before;
    ensure!(received < f64::from(VALUE_BYTES), "ten reads fetched {received} bytes from peers");
    Ok(())
}

/// Only the leader can list sessions. This list does not fit in one frame of the peer protocol.
async fn check_large_result(cluster: &Cluster, leader: usize, node: usize) -> Result<()> {
    const FRAME_BYTES_MAX: usize = 8 << 20;
    const SESSIONS: usize = 540;

    let labels: BTreeMap<_, _> = (0..32).map(|label| (format!("{label:0256}"), "v".repeat(256))).collect();
    let writer = NodeApi::of(cluster, leader);
    let body = json!({ "ttl_ms": LONG_MS, "labels": labels });
    let ids: Vec<_> = (0..SESSIONS).map(|session| format!("large-{session:03}")).collect();
    for ids in ids.chunks(60) {
        try_join_all(ids.iter().map(|id| writer.create_session(id, &body))).await?;
    }
    let api = NodeApi::of(cluster, node);
    let list = succeed(api.http.get(format!("{}/v1/sessions", api.url))).await?;
    ensure!(list.body.len() > FRAME_BYTES_MAX, "only {} bytes", list.body.len());
    let list: Value = serde_json::from_slice(&list.body)?;
    let items = list["items"].as_array().context("no items")?;
    ensure!(items.len() == SESSIONS, "{} sessions are listed", items.len());
    for (item, id) in items.iter().zip(&ids) {
        ensure!(item["id"] == *id && item["labels"] == body["labels"], "session {id} differs");
        ensure!(item["remaining_ms"].is_u64(), "session {id} has no remaining time");
    }
    Ok(())
}

async fn check_frozen_waiter(cluster: &mut Cluster, leader: usize, node: usize) -> Result<()> {
    let holder = NodeApi::of(cluster, leader);
    holder.hold("frozen").await?;
    let wait = NodeApi::of(cluster, node).begin_wait("frozen").await?;
    wait_for_waiting_requests(cluster, leader, 1.0).await?;
    cluster.node_mut(node).pause()?;
    wait_for_waiting_requests(cluster, leader, 0.0).await?;
    let claim = json_of(holder.http.get(holder.claim_url("frozen", "waiter"))).await?;
    ensure!(claim["state"] == "queued", "the claim lost its position: {claim}");
    wait.abort();
    cluster.node_mut(node).resume()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_receives_no_log_reads_the_newest_value_and_gets_a_grant() -> Result<()> {
    /// The leader reaches the member only through a relay at this loopback address.
    const RELAY_HOST: &str = "127.0.0.2";

    let mut cluster = Cluster::start(1).await?;
    let result = async {
        let args = ["--advertise-host", RELAY_HOST].map(str::to_owned).to_vec();
        let node = cluster.start_another(&NodeOptions { args, env: vec![] }).await?;
        let peer = cluster.nodes()[node].addresses().peer;
        let endpoints = cluster.endpoints();
        let relay = Relay::start(SocketAddr::new(RELAY_HOST.parse()?, peer.port()), peer).await?;
        Shell::at(&endpoints[..1])?.text(&["cluster", "add", "--observer", &endpoints[node]])?;
        cluster.wait_node_serving(node).await?;
        let leader = NodeApi::of(&cluster, 0);
        let member = NodeApi::of(&cluster, node);
        leader.write("key", "old").await?;
        wait_for_value(&member, "key?consistency=stale", "old").await?;

        drop(relay);
        // A node ends its requests at the moment at which it becomes isolated, and closes its connections from then on.
        let isolated = poll("the member to become isolated", TIMEOUT, async || {
            match succeed(member.http.get(format!("{}/v1/cluster", member.url))).await {
                Ok(response) if response.headers.contains_key("connection") => Polled::Ready(()),
                other => Polled::NotYet(format!("{:?}", other.map(|response| response.headers))),
            }
        });
        isolated.await?;
        leader.write("key", "new").await?;
        let read = member.read("key").await?;
        ensure!(read == "new", "a linearizable read returned {read}");

        leader.hold("lock").await?;
        let wait = member.begin_wait("lock").await?;
        wait_for_waiting_requests(&cluster, 0, 1.0).await?;
        leader.release("lock").await?;
        let grant = wait.await??;
        let claim = json_of(leader.http.get(leader.claim_url("lock", "waiter"))).await?;
        ensure!(grant["state"] == "held" && grant["fencing_token"] == claim["fencing_token"], "{grant}");
        ensure!(member.read("key?consistency=stale").await? == "old", "the member did receive the log");
        anyhow::Ok(())
    };
    let result = result.await;
    result.map_err(|error| cluster.explain(error))
}

async fn wait_for_value(api: &NodeApi, key: &str, expected: &str) -> Result<()> {
    poll(&format!("{key} to be replicated"), TIMEOUT, async || match api.read(key).await {
        Ok(value) if value == expected => Polled::Ready(()),
        Ok(_) => Polled::NotYet("it has another value".to_owned()),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keepalive_lists_a_grant_that_a_follower_applied_before_the_leader() -> Result<()> {
    // With these timeouts, a sync of the seeded slow disk is too short to make the leader step down.
    let args =
        ["--raft-election-ms-min", "1000", "--raft-election-ms-max", "1500"].map(str::to_owned).to_vec();
    let options = NodeOptions { args, env: vec![] };
    let mut cluster = Cluster::start_binary(&Binary::locate_seeded()?, 3, &options).await?;
    let result = keepalive_after_early_grant(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn keepalive_after_early_grant(cluster: &mut Cluster) -> Result<()> {
    const ATTEMPTS: usize = 5;

    let fast = cluster.wait_leader().await?;
    let slow = (fast + 1) % 3;
    cluster.node_mut(slow).set_env("HOLDFAST_SEEDED_BUG", "slow-disk");
    cluster.node_mut(slow).restart()?;
    cluster.wait_serving().await?;
    let leader = NodeApi::of(cluster, slow);
    let follower = NodeApi::of(cluster, fast);
    let target = json!({ "to": cluster.status(slow).await?.this.id });
    let transferred = poll("the slow node to lead", TIMEOUT, async || {
        let transfer = follower.http.post(format!("{}/v1/cluster/transfer-leader", follower.url));
        match (succeed(transfer.json(&target)).await, cluster.leader().await) {
            (_, Ok(Some(node))) if node == slow => Polled::Ready(()),
            (transfer, leader) => Polled::NotYet(format!("{:?}, leader {leader:?}", transfer.err())),
        }
    });
    transferred.await?;

    for attempt in 0..ATTEMPTS {
        let lock = format!("lock-{attempt}");
        leader.hold(&lock).await?;
        let wait = follower.begin_wait(&lock).await?;
        wait_for_waiting_requests(cluster, slow, 1.0).await?;
        // The two followers commit the release without the leader, which responds only after its own sync.
        let release = tokio::spawn({
            let leader = leader.clone();
            let lock = lock.clone();
            async move { leader.release(&lock).await }
        });
        let grant = wait.await??;
        let is_early = !release.is_finished();
        let renewed =
            json_of(leader.http.post(format!("{}/v1/sessions/{lock}/keepalive", leader.url))).await?;
        let claim = &renewed["claims"][0];
        ensure!(
            claim["state"] == "held" && claim["fencing_token"] == grant["fencing_token"],
            "the keepalive returned {renewed} after the grant {grant}"
        );
        release.await??;
        if is_early {
            return Ok(());
        }
    }
    bail!("the follower never reported a grant before the leader had applied it")
}

#[tokio::test]
async fn locks_and_plain_writes_do_not_wait_for_writes_that_the_leader_holds_back() -> Result<()> {
    const ROUNDS: usize = 12;
    let env = vec![("HOLDFAST_SEEDED_BUG".to_owned(), "next-level".to_owned())];
    let options = NodeOptions { args: Vec::new(), env }.with_level_max(holdfast_core::domain::FLOOR.0);
    let mut cluster = Cluster::start_binary(&Binary::locate_seeded()?, 3, &options).await?;
    let leader = cluster.wait_leader().await?;
    let follower = NodeApi::of(&cluster, (leader + 1) % 3);
    // The key needs a higher cluster level, so the leader waits for this member and then rejects the write.
    cluster.node_mut((leader + 2) % 3).pause()?;
    let (rejected, mut rejections) = tokio::sync::mpsc::unbounded_channel();
    let mut writers = tokio::task::JoinSet::new();
    for number in 0..3 {
        let api = follower.clone();
        let rejected = rejected.clone();
        writers.spawn(async move {
            for _ in 0..ROUNDS {
                let put = api.http.put(format!("{}{CONFIG}/next-level/key", api.url)).body("1");
                // Only the seeded build gives this response, so the OpenAPI document lacks it.
                rejected.send(put.send().await?.status())?;
            }
            anyhow::Ok(())
        });
        // The next writer does not share a batch with this one.
        follower.write("plain", &number.to_string()).await?;
    }
    drop(rejected);
    for round in 0..ROUNDS {
        follower.hold(&format!("lock-{round}")).await?;
        follower.write("plain", "1").await?;
        ensure!(rejections.len() < ROUNDS, "after {round} rounds, {ROUNDS} slow writes have ended");
    }
    ensure!(rejections.recv().await.is_some_and(|status| status == 409));
    Ok(())
}
