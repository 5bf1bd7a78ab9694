//! With the default settings, a cluster works at a round trip of 150 ms between its nodes.

use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::soak::amount;
use holdfast_tests::harness::{Binary, Cluster, NodeOptions};
use serde_json::json;

use crate::membership::admin::MembershipAdmin;

/// The delay in each direction.
const DELAY: Duration = Duration::from_millis(75);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn distant_nodes_keep_their_leader_confirm_reads_and_fail_over() -> Result<()> {
    let (mut cluster, _relays) =
        Cluster::start_distant(&Binary::locate()?, 3, &NodeOptions::default(), DELAY).await?;
    let result = work_at_a_distance(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn work_at_a_distance(cluster: &mut Cluster) -> Result<()> {
    // Each election adds a term, and the first was that of the bootstrap.
    let term = Some(1);
    let session = format!("{}/v1/sessions/distant", cluster.endpoints()[0]);
    let created = send(cluster.http().put(&session).json(&json!({ "ttl_ms": 60_000 }))).await?;
    ensure!(created.status.is_success(), "{}", created.text());
    // Each needs a round of heartbeats, and together they outlast a lease and an election timeout.
    for _ in 0..amount(8, 200) {
        let renewed = send(cluster.http().post(format!("{session}/keepalive"))).await?;
        ensure!(renewed.status.is_success(), "{}", renewed.text());
    }
    ensure!(cluster.status(0).await?.term == term, "there was an election");

    let admin = MembershipAdmin::of(cluster);
    let transferred = admin.transfer(None).await?;
    ensure!(transferred.status.is_success(), "{}", transferred.text());
    let leader = cluster.wait_leader().await?;
    ensure!(leader != 0, "the leader stayed");
    cluster.node_mut(leader).kill()?;
    admin.write(cluster.wait_leader().await?).await
}
