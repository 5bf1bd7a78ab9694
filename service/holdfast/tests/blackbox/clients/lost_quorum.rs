//! All holders wait without a limit while their cluster has no quorum, as standby workers do.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use holdfast_api::client::Client;
use holdfast_api::query::ReadQuery;
use holdfast_tests::harness::{Cluster, Polled, poll, soak};
use serde_json::json;
use tokio::time::sleep;

use super::driver::{Connection, Driver, HOLDERS, run_all, selected};
use super::{EVENT_TIMEOUT, LONG_MS};

async fn wait_until_queued(admin: &Client, lock: &str) -> Result<()> {
    poll(&format!("the wait of {lock} to be queued"), EVENT_TIMEOUT, async || {
        match admin.get_lock_status("default", lock, &ReadQuery::default()).await {
            Ok(status) if !status.value.lock.queue.is_empty() => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await
}

/// Waits for the lock that has the name of the client.
async fn acquire(driver: &Driver, admin: &Client) -> Result<()> {
    let ttl_ms = soak::amount(6_000, 15_000);
    let granted =
        driver.call(json!({ "op": "lock", "lock": driver.name, "ttl_ms": ttl_ms, "forever": true })).await?;
    let holders =
        admin.get_lock_status("default", driver.name, &ReadQuery::default()).await?.value.lock.holders;
    ensure!(holders.iter().any(|it| granted["token"] == it.fencing_token), "{granted}, but {holders:?}");
    ensure!(driver.holding().await? == 1, "it does not hold the lock that it was granted");
    Ok(())
}

/// The short form outlasts only the TTL. The scenarios of C4 have an outage that outlasts a call.
#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn waits_without_a_limit_outlast_the_outage() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let endpoints = cluster.endpoints();
    let admin = Client::new(&endpoints)?;
    let names = selected(&HOLDERS)?;
    let drivers =
        try_join_all(names.iter().map(|name| Driver::start(name, Connection::Endpoints(&endpoints)))).await?;
    let ttl = Duration::from_millis(LONG_MS);
    let rivals =
        try_join_all(names.iter().map(|name| admin.lock("default", *name).ttl(ttl).acquire())).await?;

    let waits = run_all(drivers.iter().map(|driver| (driver.name, acquire(driver, &admin))));
    let outage = async {
        for name in &names {
            wait_until_queued(&admin, name).await?;
        }
        cluster.node_mut(0).kill()?;
        cluster.node_mut(1).kill()?;
        sleep(Duration::from_secs(soak::amount(13, 60))).await;
        cluster.node_mut(0).start()?;
        cluster.node_mut(1).start()?;
        cluster.wait_serving().await?;
        for rival in rivals {
            rival.release().await?;
        }
        Ok(())
    };
    tokio::try_join!(waits, Box::pin(outage)).map(drop)
}
