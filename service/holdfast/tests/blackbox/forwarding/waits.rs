//! What a wait costs while its request is repeated, and what it leaves behind when its node fails.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Cluster, Polled, poll};
use serde_json::{Value, json};

use super::{LOCKS, LONG_MS, NodeApi, TIMEOUT, json_of, wait_for_waiting_requests};

#[tokio::test]
async fn a_repeated_wait_writes_nothing_and_has_the_results_of_a_proposal() -> Result<()> {
    const REPEATS: u32 = 20;
    let cluster = Cluster::start(2).await?;
    let leader = cluster.wait_leader().await?;
    let api = NodeApi::of(&cluster, 1 - leader);
    api.hold("a").await?;
    api.hold("b").await?;
    api.create_session("s", &json!({ "ttl_ms": LONG_MS })).await?;
    let set = format!("{}/v1/namespaces/default/lock-sets/set", api.url);
    let claims = [
        (api.claim_url("a", "plain"), json!({ "ttl_ms": LONG_MS })),
        (api.claim_url("a", "job"), json!({ "ttl_ms": LONG_MS, "min_hold_ms": 1_000 })),
        (set, json!({ "session": "s", "locks": [{ "name": "b" }, { "name": "c" }] })),
    ];
    let wait = async |url: &str, body: &Value| {
        let mut body = body.clone();
        body["wait_ms"] = json!(1);
        body["keep_waiting"] = json!(true);
        anyhow::Ok(send(api.http.put(url).json(&body)).await?.status)
    };

    let entries = async || cluster.metric(leader, "holdfast_raft_last_log_index").await;
    for (url, body) in &claims {
        let before = entries().await?;
        for _ in 0..REPEATS {
            ensure!(wait(url, body).await? == 202);
        }
        // The leader also writes for its own reasons, such as its clock.
        let written = entries().await? - before;
        ensure!(written < f64::from(REPEATS / 2), "{url}: {written} entries");
    }

    let [(plain, body), _, (set, set_body)] = &claims;
    ensure!(wait(plain, &json!({ "ttl_ms": LONG_MS, "mode": "shared" })).await? == 409);
    ensure!(wait(set, &json!({ "session": "s", "locks": [{ "name": "b" }] })).await? == 409);
    api.release("a").await?;
    api.release("b").await?;
    ensure!(wait(plain, body).await? == 200 && wait(set, set_body).await? == 200);
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_claim_that_cannot_be_resumed_leaves_its_queue_after_its_node_has_died() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let leader = cluster.wait_leader().await?;
    let [dying, other] = [1, 2].map(|offset| (leader + offset) % 3);
    let api = NodeApi::of(&cluster, other);
    api.hold("a").await?;
    let mut waits = Vec::new();
    for (count, node) in [(1.0, dying), (2.0, other)] {
        let NodeApi { http, url } = NodeApi::of(&cluster, node);
        api.create_session(&format!("s{node}"), &json!({ "ttl_ms": LONG_MS })).await?;
        let body = json!({ "session": format!("s{node}"), "wait_ms": LONG_MS });
        let request =
            http.post(format!("{url}{LOCKS}/a/claims")).json(&body).timeout(Duration::from_millis(LONG_MS));
        waits.push(tokio::spawn(request.send()));
        wait_for_waiting_requests(&cluster, leader, count).await?;
    }

    cluster.node_mut(dying).kill()?;
    poll("the claim to leave its queue", 2 * TIMEOUT, async || {
        match json_of(api.http.get(format!("{}{LOCKS}/a", api.url))).await {
            Ok(lock) if lock["queue"].as_array().is_some_and(|queue| queue.len() == 1) => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await?;
    // The other request has waited as long, and still does.
    api.release("a").await?;
    ensure!(waits.remove(1).await??.status() == 201);
    Ok(())
}
