//! Forwarded requests that are delayed on their way to the leader.

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::{BufferedResponse, send};
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, Relay, Shell, poll};
use reqwest::RequestBuilder;
use serde_json::json;

use super::{CONFIG, LONG_MS, NodeApi, TIMEOUT, json_of, succeed};

/// The observer, which forwards the requests.
const SENDER: usize = 2;
/// The name by which the relay recognizes the request to delay.
const LATE: &str = "arrives-late";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attempt_from_an_earlier_term_is_not_executed() -> Result<()> {
    let (cluster, relays) = Cluster::start_relayed(3, 2, &NodeOptions::default().with_workers()).await?;
    let result = async {
        let endpoints = cluster.endpoints();
        Shell::at(&endpoints[..1])?.text(&["cluster", "add", "--observer", &endpoints[SENDER]])?;
        make_lead(&cluster, 0).await?;
        let leader = NodeApi::of(&cluster, 0);
        let sender = NodeApi::of(&cluster, SENDER);

        leader.hold("lock").await?;
        let url = sender.claim_url("lock", LATE);
        let claim = sender.http.put(&url).json(&json!({ "ttl_ms": LONG_MS }));
        let rejected = delay(&cluster, &relays.peers[0], claim, leader.release("lock")).await?;
        ensure!(rejected.status == 409, "{}", rejected.text());
        let claim = send(sender.http.get(&url)).await?;
        ensure!(claim.status == 404, "the rejected claim exists: {}", claim.text());

        // A write that is not retried must not overwrite the one with which its client has replaced it.
        let put = sender.http.put(format!("{}{CONFIG}/{LATE}", sender.url));
        let put = put.header("Content-Type", "text/plain").body("old");
        let unknown = delay(&cluster, &relays.peers[0], put, leader.write(LATE, "new")).await?;
        ensure!(unknown.status == 504, "{}", unknown.text());
        ensure!(sender.read(LATE).await? == "new", "the late write was applied");
        Ok(())
    };
    result.await.map_err(|error| cluster.explain(error))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_connection_to_the_leader_ends_no_session() -> Result<()> {
    let (cluster, relays) = Cluster::start_relayed(2, 2, &NodeOptions::default()).await?;
    let result = async {
        make_lead(&cluster, 0).await?;
        let follower = NodeApi::of(&cluster, 1);
        // That is less than it takes to replace the connection.
        follower.create_session(LATE, &json!({ "ttl_ms": 4_000 })).await?;
        let hold = relays.peers[0].hold(LATE, 1);
        succeed(follower.http.post(format!("{}/v1/sessions/{LATE}/keepalive", follower.url))).await?;
        hold.wait_held(TIMEOUT).await
    };
    result.await.map_err(|error| cluster.explain(error))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_late_copy_of_a_keepalive_does_not_lengthen_its_session() -> Result<()> {
    let (cluster, relays) = Cluster::start_relayed(3, 2, &NodeOptions::default().with_workers()).await?;
    let result = async {
        let endpoints = cluster.endpoints();
        Shell::at(&endpoints[..1])?.text(&["cluster", "add", "--observer", &endpoints[SENDER]])?;
        make_lead(&cluster, 0).await?;
        let leader = NodeApi::of(&cluster, 0);
        let sender = NodeApi::of(&cluster, SENDER);
        sender.create_session(LATE, &json!({ "ttl_ms": LONG_MS })).await?;
        let remaining_ms = async || {
            let session = json_of(leader.http.get(format!("{}/v1/sessions/{LATE}", leader.url))).await?;
            session["remaining_ms"].as_u64().context("the leader knows the time")
        };

        let hold = relays.peers[0].hold(LATE, 1);
        succeed(sender.http.post(format!("{}/v1/sessions/{LATE}/keepalive", sender.url))).await?;
        hold.wait_held(TIMEOUT).await?;
        let before = poll("the session to age", TIMEOUT, async || match remaining_ms().await {
            Ok(ms) if ms < LONG_MS - 1_000 => Polled::Ready(ms),
            other => Polled::NotYet(format!("{other:?}")),
        });
        let before = before.await?;
        drop(hold);
        // This follows the delayed copy on its connection.
        sender.write("connected", "y").await?;
        ensure!(remaining_ms().await? <= before, "the copy has renewed the session");
        Ok(())
    };
    result.await.map_err(|error| cluster.explain(error))
}

/// Delays the forwarding of a request until it has a response, `meanwhile` has run, and the first node leads again.
async fn delay(
    cluster: &Cluster,
    relay: &Relay,
    request: RequestBuilder,
    meanwhile: impl Future<Output = Result<()>>,
) -> Result<BufferedResponse> {
    let sender = NodeApi::of(cluster, SENDER);
    sender.write("connected", "x").await?;
    let hold = relay.hold(LATE, 1);
    let response = tokio::spawn(send(request.timeout(TIMEOUT)));
    hold.wait_held(TIMEOUT).await?;
    make_lead(cluster, 1).await?;
    let response = response.await??;
    meanwhile.await?;
    make_lead(cluster, 0).await?;
    drop(hold);
    // This follows the delayed request on its connection.
    sender.write("connected", "y").await?;
    Ok(response)
}

async fn make_lead(cluster: &Cluster, node: usize) -> Result<()> {
    let api = NodeApi::of(cluster, node);
    let target = json!({ "to": cluster.status(node).await?.this.id });
    poll("the transfer", TIMEOUT, async || {
        match send(api.http.post(format!("{}/v1/cluster/transfer-leader", api.url)).json(&target)).await {
            Ok(response) if response.status.is_success() => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await?;
    cluster.wait_serving().await
}
