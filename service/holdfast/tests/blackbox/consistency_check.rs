//! The consistency check: a member with a corrupt state stops serving until it is rebuilt, and a member whose state may
//! be correct keeps serving.
//!
//! Two seeded bugs drop a config item on the node whose name the key ends with. `row-lost` drops it before the node
//! hashes its writes, and `row-unwritten` after that.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Polled, Shell, poll};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::rest::wire::{RawRequest, RawResponse, exchange, raw_request};

/// Generous timeout; members compare their state hashes every two seconds.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Pause between two writes of the client that must see no error.
const WRITE_PAUSE: Duration = Duration::from_millis(10);
/// The writes of that client that count as evidence.
const WRITES_MIN: usize = 50;

async fn start(bug: &str) -> Result<Cluster> {
    let env = vec![("HOLDFAST_SEEDED_BUG".to_owned(), bug.to_owned())];
    Cluster::start_binary(&Binary::locate_seeded()?, 3, &NodeOptions { args: vec![], env }).await
}

/// The key that the seeded bug drops on `node`.
fn lost_by(cluster: &Cluster, node: usize) -> String {
    format!("lost-by/{}", cluster.nodes()[node].name())
}

fn config(key: &str) -> String {
    format!("/v1/namespaces/default/config/{key}")
}

fn rebuild(id: &str) -> RawRequest {
    raw_request("POST", format!("/v1/cluster/members/{id}/rebuild"))
}

async fn send(cluster: &Cluster, node: usize, request: &RawRequest) -> Result<RawResponse> {
    let response = exchange(cluster.nodes()[node].addresses().api, &request.bytes()).await;
    response.with_context(|| format!("{} {} at node {node}", request.method, request.target))
}

/// Returns member `of` as node `asked` reports it.
async fn member(cluster: &Cluster, asked: usize, of: usize) -> Result<Value> {
    let view = send(cluster, asked, &raw_request("GET", "/v1/cluster")).await?.value();
    let name = cluster.nodes()[of].name();
    let mut members = view["members"].as_array().into_iter().flatten();
    members
        .find(|member| member["name"] == name)
        .cloned()
        .with_context(|| format!("{name} is no member: {view}"))
}

/// Waits until the leader reports this health and hash status for a member.
async fn wait_reported(cluster: &Cluster, of: usize, health: &str, state_hash_ok: bool) -> Result<()> {
    let reported = poll("the leader to know the state of a member", TIMEOUT, async || {
        let reported = async { member(cluster, cluster.wait_leader().await?, of).await };
        match reported.await {
            Ok(member) if member["health"] == health && member["state_hash_ok"] == state_hash_ok => {
                Polled::Ready(())
            }
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    reported.await
}

/// Waits until a node logs that it stops serving, which it does after it has persisted that.
async fn wait_out_of_service(cluster: &Cluster, node: usize) -> Result<()> {
    let left = poll("the node to leave service", TIMEOUT, async || {
        let log = std::fs::read_to_string(cluster.nodes()[node].log()).unwrap_or_default();
        let reported = log.matches("this node's state differs").count();
        if reported == 0 { Polled::NotYet("it serves".to_owned()) } else { Polled::Ready(reported) }
    });
    let reported = left.await?;
    ensure!(reported == 1, "the mismatch was logged {reported} times");
    Ok(())
}

/// Checks that a node rejects client requests with the reason, but still serves the cluster status.
async fn check_out_of_service(cluster: &Cluster, node: usize) -> Result<()> {
    let read = raw_request("GET", config("a?consistency=stale"));
    let problem = send(cluster, node, &read).await?.rejected(503, "shutting-down");
    ensure!(problem["detail"].as_str().is_some_and(|why| why.contains("its state differs")), "{problem}");
    let ready = cluster.http().get(format!("{}/readyz", cluster.nodes()[node].ops_url())).send().await?;
    let status = ready.status().as_u16();
    let reasons = ready.text().await?;
    ensure!(status == 503 && reasons.contains("differs from that of a quorum"), "{status}: {reasons}");
    ensure!(cluster.metric(node, "holdfast_state_differs").await? > 0.5, "holdfast_state_differs is not set");
    let view = send(cluster, node, &raw_request("GET", "/v1/cluster")).await?.expect(200).value();
    ensure!(view["phase"] == "synchronizing", "{view}");
    Ok(())
}

/// Checks that a node has the lost key again and is healthy.
async fn check_rebuilt(cluster: &Cluster, node: usize) -> Result<()> {
    cluster.wait_serving().await?;
    let lost = config(&lost_by(cluster, node)) + "?consistency=stale";
    let read = send(cluster, node, &raw_request("GET", lost)).await?.expect(200);
    ensure!(read.text() == "x", "{}", read.shown());
    wait_reported(cluster, node, "ok", true).await
}

/// A client that writes continuously, through any node that responds.
struct SteadyWriter {
    stop: CancellationToken,
    writing: JoinHandle<Result<usize>>,
    written: watch::Receiver<usize>,
}

impl SteadyWriter {
    fn start(endpoints: &[String]) -> Result<Self> {
        let client = Client::new(endpoints)?;
        let stop = CancellationToken::new();
        let (progress, written) = watch::channel(0);
        Ok(Self { writing: tokio::spawn(write(client, stop.clone(), progress)), stop, written })
    }

    /// Waits for further writes, or for an error, which `finish` returns.
    async fn wait_for_more(&mut self, writes: usize) {
        let goal = *self.written.borrow() + writes;
        drop(self.written.wait_for(|written| goal <= *written).await);
    }

    /// Stops the writer. Returns its number of writes, or its first error.
    async fn finish(self) -> Result<usize> {
        self.stop.cancel();
        self.writing.await?
    }
}

async fn write(client: Client, stop: CancellationToken, progress: watch::Sender<usize>) -> Result<usize> {
    let mut written = 0;
    while !stop.is_cancelled() {
        let key = format!("steady/{}", written % 100);
        let response = client.put_config("default", &key, "x", "text/plain", &WriteOptions::default()).await;
        response.with_context(|| format!("write {written}"))?;
        written += 1;
        progress.send_replace(written);
        tokio::time::sleep(WRITE_PAUSE).await;
    }
    Ok(written)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_lost_a_row_stops_serving_without_client_errors() -> Result<()> {
    let mut cluster = start("row-lost").await?;
    let result = lose_on_the_leader(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn lose_on_the_leader(cluster: &mut Cluster) -> Result<()> {
    let mut writer = SteadyWriter::start(&cluster.endpoints())?;
    let wrong = cluster.wait_leader().await?;
    let lost = config(&lost_by(cluster, wrong));
    send(cluster, wrong, &raw_request("PUT", lost).body("x")).await?.expect(201);
    wait_out_of_service(cluster, wrong).await?;
    check_out_of_service(cluster, wrong).await?;
    wait_reported(cluster, wrong, "state-differs", false).await?;
    writer.wait_for_more(WRITES_MIN).await;

    // Check the first response after a restart, before the node can have compared any hashes.
    cluster.node_mut(wrong).restart()?;
    let back = poll("the node to respond", TIMEOUT, async || {
        match send(cluster, wrong, &raw_request("GET", "/v1/cluster")).await {
            Ok(_) => Polled::Ready(()),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        }
    });
    back.await?;
    check_out_of_service(cluster, wrong).await?;

    let mut others = cluster.endpoints();
    others.remove(wrong);
    let name = cluster.nodes()[wrong].name();
    let done = Shell::at(&others)?.text(&["cluster", "rebuild", name])?;
    ensure!(done.contains("was rebuilt from the leader's state"), "{done}");
    check_rebuilt(cluster, wrong).await?;
    let written = writer.finish().await?;
    ensure!(written >= WRITES_MIN, "{written} writes prove nothing");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_that_is_not_on_the_disk_is_found_without_a_write() -> Result<()> {
    let mut cluster = start("row-unwritten").await?;
    let result = lose_on_the_disk(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn lose_on_the_disk(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let wrong = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let lost = config(&lost_by(cluster, wrong));
    let written = send(cluster, leader, &raw_request("PUT", lost).body("x")).await?.expect(201).revision();
    // Two of three nodes committed that. Wait until the third has applied it, so that its log has it after the restart.
    let applied = raw_request("GET", config(&format!("a?min_revision={written}")));
    send(cluster, wrong, &applied).await?.rejected(404, "key-not-found");
    // A node recounts its rows at startup, and otherwise once an hour.
    cluster.node_mut(wrong).restart()?;
    wait_out_of_service(cluster, wrong).await?;
    check_out_of_service(cluster, wrong).await?;

    send(cluster, other, &rebuild("00000000000000ab")).await?.rejected(404, "member-not-found");
    let id = member(cluster, other, wrong).await?["id"].as_str().context("an id")?.to_owned();
    cluster.node_mut(wrong).kill()?;
    send(cluster, other, &rebuild(&id)).await?.rejected(409, "not-caught-up");
    cluster.node_mut(wrong).start()?;
    let rebuilt =
        poll("the member to be rebuilt", TIMEOUT, async || match send(cluster, other, &rebuild(&id)).await {
            Ok(response) if response.status == 200 && response.value()["rebuilt"] == true => {
                Polled::Ready(())
            }
            response => Polled::NotYet(format!("{response:?}")),
        });
    rebuilt.await?;
    check_rebuilt(cluster, wrong).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_matching_quorum_all_members_raise_an_alarm_and_keep_serving() -> Result<()> {
    let cluster = start("row-lost").await?;
    let result = lose_on_two_nodes(&cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn lose_on_two_nodes(cluster: &Cluster) -> Result<()> {
    // Use one log entry, so that there is no moment at which two nodes agree and the third differs.
    let put = |node| json!({ "put": { "key": lost_by(cluster, node), "value": "x" } });
    let txn = raw_request("POST", "/v1/namespaces/default/txn").json(&json!({ "success": [put(0), put(1)] }));
    send(cluster, 2, &txn).await?.expect(200);
    for node in 0..3 {
        let alarmed = poll("the node to report a hash mismatch for all members", TIMEOUT, async || {
            let view = send(cluster, node, &raw_request("GET", "/v1/cluster"))
                .await
                .map(|response| response.value());
            let members = view.as_ref().ok().and_then(|view| view["members"].as_array());
            match members {
                Some(members) if members.iter().all(|member| member["state_hash_ok"] == false) => {
                    Polled::Ready(())
                }
                Some(_) | None => Polled::NotYet(format!("{view:?}")),
            }
        });
        alarmed.await?;
    }
    for node in 0..3 {
        ensure!(cluster.metric(node, "holdfast_state_disputed").await? > 0.5, "node {node} raises no alarm");
        ensure!(cluster.metric(node, "holdfast_state_differs").await? < 0.5, "node {node} left service");
        send(cluster, node, &raw_request("PUT", config(&format!("after/{node}"))).body("x"))
            .await?
            .expect(201);
        let ready = cluster.http().get(format!("{}/readyz", cluster.nodes()[node].ops_url())).send().await?;
        let status = ready.status();
        let reasons = ready.text().await?;
        ensure!(status.is_success(), "node {node}: {reasons}");
    }
    Ok(())
}
