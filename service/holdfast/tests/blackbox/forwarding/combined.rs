//! Requests that stand for several others, and the leader's address, which no client uses.

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_api::client::{Client, WriteOptions};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, Metrics, Polled, poll};
use serde_json::json;

use super::{CONFIG, Duration, LONG_MS, NodeApi, TIMEOUT, json_of, succeed, wait_for_waiting_requests};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn requests_are_combined_and_stay_on_their_endpoints() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let leader = cluster.wait_leader().await?;
    let follower = (leader + 1) % 3;
    for node in [leader, follower] {
        let api = NodeApi::of(&cluster, node);
        check_requeue(&cluster, leader, &api, &format!("turns-{node}")).await?;
        check_keepalives(&api, &format!("of-{node}")).await?;
    }
    check_client(&cluster, follower).await?;
    check_leader_address(&cluster, leader, follower).await
}

async fn check_requeue(cluster: &Cluster, leader: usize, api: &NodeApi, lock: &str) -> Result<()> {
    let session = format!("{lock}-own");
    api.create_session(&session, &json!({ "ttl_ms": LONG_MS })).await?;
    let claim = |id: &str, wait_ms: u64| {
        api.http.put(api.claim_url(lock, id)).json(&json!({ "session": session, "wait_ms": wait_ms }))
    };
    let token = async |request| json_of(request).await?["fencing_token"].as_u64().context("no token");
    let state = async |id| anyhow::Ok(json_of(api.http.get(api.claim_url(lock, id))).await?["state"].clone());
    let first = token(claim("a", 0)).await?;
    let second = token(claim("b?release=a", 0)).await?;
    ensure!(
        first < second && token(claim("b?release=a", 0)).await? == second && state("a").await? == "released"
    );
    for bad in ["b?release=b", "c?release=", "c?release=b&release=a", "c?releases=b"] {
        ensure!(send(claim(bad, 0)).await?.status == 400 && state("b").await? == "held", "{bad}");
    }

    // A waiter goes first.
    let waiter = api.begin_wait(lock).await?;
    wait_for_waiting_requests(cluster, leader, 1.0).await?;
    let again = tokio::spawn(json_of(claim("c?release=b", LONG_MS)));
    let third = waiter.await??["fencing_token"].as_u64();
    wait_for_waiting_requests(cluster, leader, 1.0).await?;
    ensure!(state("c").await? == "queued");
    // A try releases although it fails.
    let tried = api.http.put(api.claim_url(lock, "d?release=waiter")).json(&json!({ "session": lock }));
    ensure!(send(tried).await?.text().contains("lock-held"));
    ensure!(Some(second) < third && third < again.await??["fencing_token"].as_u64());
    Ok(())
}

async fn check_keepalives(api: &NodeApi, prefix: &str) -> Result<()> {
    let [small, large, ended, unknown] =
        ["small", "large", "ended", "unknown"].map(|name| format!("{prefix}-{name}"));
    for (id, locks) in [(&small, 16), (&large, 17), (&ended, 0)] {
        api.create_session(id, &json!({ "ttl_ms": LONG_MS })).await?;
        let claim =
            |lock| api.http.put(api.claim_url(&format!("{id}-{lock}"), "a")).json(&json!({ "session": id }));
        try_join_all((0..locks).map(claim).map(succeed)).await?;
    }
    succeed(api.http.delete(format!("{}/v1/sessions/{ended}", api.url))).await?;
    let renew =
        |ids: &[&str]| api.http.post(format!("{}/v1/keepalives", api.url)).json(&json!({ "sessions": ids }));
    let mut alone = json_of(api.http.post(format!("{}/v1/sessions/{small}/keepalive", api.url))).await?;
    // A follower decides by its own state which sessions are large.
    succeed(api.http.get(format!("{}{CONFIG}", api.url))).await?;
    let together = json_of(renew(&[&unknown, &small, &large, &ended, &small])).await?;
    alone["remaining_ms"] = together["renewed"][&small]["remaining_ms"].clone();
    ensure!(together == json!({ "renewed": { small: alone } }), "{together}");
    for (ids, status) in [(&[][..], 200), (&["a"; 256], 200), (&["a"; 257], 400), (&["a b"], 400)] {
        ensure!(send(renew(ids)).await?.status == status, "{ids:?}");
    }
    Ok(())
}

async fn requests(cluster: &Cluster, node: usize, route: &str) -> Result<f64> {
    let metrics = Metrics::scrape(cluster.http(), &cluster.nodes()[node].ops_url()).await?;
    Ok(metrics.sum("holdfast_http_request_duration_seconds_count", &[("route", route)]).unwrap_or(0.0))
}

async fn check_client(cluster: &Cluster, node: usize) -> Result<()> {
    let client = Client::new([cluster.nodes()[node].api_url()])?;
    let lock = |name: u32| client.lock("default", format!("kept-{name}")).ttl(Duration::from_secs(3));
    let before = requests(cluster, node, "/v1/keepalives").await?;
    let mut guards = try_join_all((0..20).map(|name| lock(name).acquire())).await?;
    poll("shared keepalives for longer than the TTL", TIMEOUT, async || {
        match requests(cluster, node, "/v1/keepalives").await {
            Ok(count) if before + 4.0 <= count => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await?;
    ensure!(guards.iter().all(|guard| guard.is_held()));
    let old = guards[0].lost();
    let token = guards[0].fencing_token();
    ensure!(token < lock(0).acquire_after(guards.remove(0)).await?.fencing_token());
    ensure!(old.await == holdfast_api::client::Lost::GivenUp);
    Ok(())
}

async fn check_leader_address(cluster: &Cluster, leader: usize, follower: usize) -> Result<()> {
    const ROUTE: &str = "/v1/namespaces/{namespace}/config/{*key}";
    let api = NodeApi::of(cluster, follower);
    let ask = || api.http.put(format!("{}{CONFIG}/asked", api.url)).header("Prefer", "leader-address");
    ensure!(
        succeed(ask()).await?.headers["leader-address"]
            == cluster.nodes()[leader].addresses().api.to_string()
    );
    ensure!(
        !succeed(ask().header("X-Forwarded-For", "192.0.2.1")).await?.headers.contains_key("leader-address")
    );

    let write = async |client: &Client, times| {
        let options = WriteOptions::default();
        try_join_all((0..times).map(|_| client.put_config("default", "k", "v", "text/plain", &options))).await
    };
    let client = Client::new([&api.url])?;
    for _ in 0..30 {
        write(&client, 10).await?;
    }
    ensure!(requests(cluster, leader, ROUTE).await? < 1.0);
    Ok(())
}
