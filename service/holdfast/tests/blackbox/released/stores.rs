//! The data directories of a killed cluster give the same responses, and rise to the floor.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{AccessMode, Cluster, Polled, Security, Shell, poll, poll_every};
use serde_json::json;

use super::exchanges::{RecordedExchange, last_revision};
use super::{Fixture, RELEASES, TIMEOUT, VOTERS, wait_floor, wait_metric};

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_killed_cluster_opens_whole_and_does_so_again_after_another_kill() -> Result<()> {
    for release in RELEASES {
        Box::pin(open_twice(release)).await.context(release.0)?;
    }
    Ok(())
}

async fn open_twice(release: Fixture) -> Result<()> {
    let store = release.unpack_at_recorded_addresses().await?;
    let mut cluster = store.resume(&VOTERS).await?;
    wait_floor(&cluster).await?;
    repeat_on_every_node(release, &cluster).await?;
    wait_metric(&cluster, "holdfast_history_conversion_pending", 0.0).await?;

    // The state was not flushed, so one replay now has the entries of the release, and those of this build.
    cluster.kill_all()?;
    cluster.start_all()?;
    cluster.wait_serving().await?;
    wait_floor(&cluster).await?;
    repeat_on_every_node(release, &cluster).await.context("after the second kill")?;
    pass_locks_on(release, &cluster)?;
    wait_for_equal_hashes(&cluster).await?;
    repeat_policy(release, &mut cluster).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_killed_cluster_opens_whole_without_its_last_leader() -> Result<()> {
    for release in RELEASES {
        Box::pin(open_two_of_three(release)).await.context(release.0)?;
    }
    Ok(())
}

async fn open_two_of_three(release: Fixture) -> Result<()> {
    let store = release.unpack_at_recorded_addresses().await?;
    let two = store.resume(&VOTERS[1..]).await?;
    wait_floor(&two).await?;
    repeat_on_every_node(release, &two).await?;
    pass_locks_on(release, &two)?;

    let late = store.resume(&VOTERS[..1]).await?;
    wait_floor(&late).await?;
    wait_for_equal_hashes(&two).await
}

async fn repeat_on_every_node(release: Fixture, cluster: &Cluster) -> Result<()> {
    let mut exchanges = release.exchanges()?;
    exchanges.retain(|exchange| !exchange.reads_policy());
    ensure!(exchanges.iter().filter(|exchange| exchange.method != "GET").count() == 6, "idempotent requests");
    for node in cluster.nodes() {
        for exchange in &exchanges {
            exchange.repeat(node, cluster.http(), &[]).await?;
        }
    }
    Ok(())
}

/// Each queue continues where it was, with a larger token than any before the kill.
fn pass_locks_on(release: Fixture, cluster: &Cluster) -> Result<()> {
    let shell = Shell::at(&cluster.endpoints())?;
    let revision = last_revision(&release.exchanges()?)?;
    for part in ["snapshot", "log"] {
        shell.text(&["session", "end", &format!("{part}-one"), "--now"])?;
        let holder = &shell.json(&["lock", "get", &format!("{part}-exclusive")])?["holders"][0];
        ensure!(holder["session"] == json!(format!("{part}-two")), "{holder}");
        ensure!(Some(revision) < holder["fencing_token"].as_u64(), "{holder} after revision {revision}");
    }
    Ok(())
}

/// The members compare their hashes every two seconds.
async fn wait_for_equal_hashes(cluster: &Cluster) -> Result<()> {
    let shell = Shell::at(&cluster.endpoints())?;
    poll_every(Duration::from_millis(500), "all members to have the same state hash", TIMEOUT, async || {
        let status = shell.json(&["cluster", "status"]).unwrap_or_default();
        let members = status["members"].as_array().into_iter().flatten();
        let agreed = members.filter(|member| member["state_hash_ok"] == true).count();
        if agreed == 3 { Polled::Ready(()) } else { Polled::NotYet(status.to_string()) }
    })
    .await
}

async fn repeat_policy(release: Fixture, cluster: &mut Cluster) -> Result<()> {
    let mut exchanges = release.exchanges()?;
    exchanges.retain(RecordedExchange::reads_policy);
    if exchanges.is_empty() {
        return Ok(());
    }
    let security = Security::generate()?;
    cluster.kill_all()?;
    (0..3).for_each(|node| cluster.node_mut(node).secure(&security, AccessMode::Permissive));
    cluster.start_all()?;
    let http = security.http(Some(security.admin_token()))?;
    for exchange in exchanges {
        poll("the recorded policy", TIMEOUT, async || {
            let repeated = exchange.repeat(&cluster.nodes()[0], &http, &["revision"]).await;
            repeated.map_or_else(|error| Polled::NotYet(format!("{error:#}")), Polled::Ready)
        })
        .await?;
    }
    Ok(())
}
