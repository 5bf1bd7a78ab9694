//! One scenario for each rule of `docs/reference/client-contract.md`, which runs against every client.

mod holding;
mod requests;
mod sharing;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_api::client::{Client, LockGuard, LockRequest};
use holdfast_api::holds::LockStatus;
use holdfast_api::query::ReadQuery;
use holdfast_tests::harness::{Cluster, Polled, in_checkout, poll};
use serde_json::{Value, json};

use super::driver::{CLIENTS, Connection, Driver};
use super::tap::Tap;

/// A TTL or a wait that outlasts every scenario.
const LONG_MS: u64 = 600_000;
const EVENT_TIMEOUT: Duration = Duration::from_secs(20);

/// One client with two endpoints, and a lock that has the client's name.
struct ContractCase {
    driver: Driver,
    taps: [Tap; 2],
    node: SocketAddr,
    admin: Client,
}

/// Runs a scenario for all clients at once. With several nodes, their endpoints lead to a follower.
async fn for_each_client(nodes: usize, scenario: impl AsyncFn(&ContractCase) -> Result<()>) -> Result<()> {
    let cluster = Cluster::start(nodes).await?;
    let node = cluster.nodes()[(cluster.wait_leader().await? + 1) % nodes].addresses().api;
    let cases = try_join_all(CLIENTS.map(async |name| {
        let taps = [Tap::start(node).await?, Tap::start(node).await?];
        let endpoints = taps.each_ref().map(|tap| tap.endpoint.clone());
        let driver = Driver::start(name, Connection::Endpoints(&endpoints)).await?;
        anyhow::Ok(ContractCase { driver, taps, node, admin: Client::new([node.to_string()])? })
    }))
    .await?;
    try_join_all(cases.iter().map(async |case| scenario(case).await.context(case.driver.name)))
        .await
        .map(drop)
}

impl ContractCase {
    /// Completes a command. By default it names the client's lock, with a session of its own.
    fn command(&self, op: &str, mut fields: Value) -> Value {
        fields["op"] = json!(op);
        if fields["lock"].is_null() {
            fields["lock"] = json!(self.driver.name);
        }
        if fields["session"].is_null() && fields["ttl_ms"].is_null() {
            fields["ttl_ms"] = json!(LONG_MS);
        }
        fields
    }

    async fn call(&self, op: &str, fields: Value) -> Result<Value> {
        self.driver.call(self.command(op, fields)).await
    }

    /// Starts the session `s`, and returns its id.
    async fn session(&self, ttl_ms: u64, lock_delay_ms: u64) -> Result<String> {
        let command =
            json!({ "op": "session", "session": "s", "ttl_ms": ttl_ms, "lock_delay_ms": lock_delay_ms });
        Ok(self.driver.call(command).await?["id"].as_str().context("no id")?.to_owned())
    }

    fn requests(&self, text: &str) -> usize {
        self.taps.iter().map(|tap| tap.count(text)).sum()
    }

    fn rival(&self) -> LockRequest {
        self.admin.lock("default", self.driver.name)
    }

    /// Waits for the lock as another client.
    async fn take_over(&self) -> Result<LockGuard> {
        Ok(Box::pin(self.rival().wait(EVENT_TIMEOUT).acquire()).await?)
    }

    async fn status(&self) -> Result<LockStatus> {
        Ok(self.admin.get_lock_status("default", self.driver.name, &ReadQuery::default()).await?.value)
    }

    async fn wait_for_queue(&self, length: usize) -> Result<()> {
        poll("the queue", EVENT_TIMEOUT, async || match self.status().await {
            Ok(status) if status.lock.queue.len() == length => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        })
        .await
    }
}

#[test]
#[ignore = "needs an outside program: make test-ecosystem"]
fn every_rule_has_a_scenario() -> Result<()> {
    let page = std::fs::read_to_string(in_checkout("docs/reference/client-contract.md"))?;
    let sources = [
        include_str!("../contract/requests.rs"),
        include_str!("../contract/holding.rs"),
        include_str!("../contract/sharing.rs"),
    ]
    .concat();
    let rules: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("### C")?.split_once('.')).collect();
    ensure!(!rules.is_empty());
    for (number, title) in rules {
        ensure!(sources.contains(&format!("async fn c{number}_")), "C{number}.{title}");
    }
    Ok(())
}
