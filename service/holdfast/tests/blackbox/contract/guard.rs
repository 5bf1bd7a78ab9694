//! The client library's lock guard reports the loss of its lock in time while the whole cluster is paused.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_api::client::{Client, Lost};
use holdfast_tests::harness::{Cluster, Polled, poll};

use crate::contract::api::ContractApi;
use crate::contract::runner::{RuleResult, check_rule};

const TTL: Duration = Duration::from_secs(2);
const WAIT: Duration = Duration::from_secs(30);

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_guard_is_lost_before_another_client_is_granted_its_lock() -> Result<()> {
    check_rule(async |cluster| lost_in_time(cluster, false).await).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_guard_is_lost_before_a_new_leader_grants_its_lock() -> Result<()> {
    check_rule(async |cluster| lost_in_time(cluster, true).await).await
}

async fn lost_in_time(cluster: &mut Cluster, replaces_leader: bool) -> RuleResult {
    let client = Client::new(cluster.endpoints()).context("build a client")?;
    let guard = client.lock("default", "l").ttl(TTL).acquire().await.context("acquire the lock")?;
    // Hold it for longer than the TTL, which needs keepalives.
    tokio::time::sleep(TTL + Duration::from_millis(500)).await;
    ensure_that(guard.is_held() && guard.remaining() <= TTL, "a kept guard is held")?;
    let leader = cluster.wait_leader().await?;
    let term = cluster.status(leader).await?.term;
    // The pause outlasts the election timeout, so the leader may change. That ends a wait with a retryable error, which the
    // client library handles.
    let rival = Client::new([cluster.nodes()[leader].api_url()]).context("build a client")?;
    let rival = rival.lock("default", "l").ttl(2 * WAIT).wait(WAIT);
    let rival = tokio::spawn(async move {
        let granted = rival.acquire().await;
        (Instant::now(), granted)
    });
    ContractApi::of(cluster, 0)?.wait_queued("l", 1).await?;

    for index in 0..cluster.nodes().len() {
        cluster.node_mut(index).pause()?;
    }
    let paused = Instant::now();
    let left = guard.remaining();
    ensure_that(guard.is_held() && left <= TTL, "a pause alone loses nothing")?;
    let lost = tokio::time::timeout(TTL * 2, guard.lost()).await;
    let lost_at = Instant::now();
    let is_held = guard.is_held();
    let remaining = guard.remaining();
    if !replaces_leader {
        cluster.node_mut(leader).resume()?;
    }
    for offset in [1, 2] {
        cluster.node_mut((leader + offset) % 3).resume()?;
    }
    if replaces_leader {
        poll("an election", WAIT, async || match cluster.status((leader + 1) % 3).await {
            Ok(status) if term < status.term => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        })
        .await?;
        cluster.node_mut(leader).resume()?;
    }
    ensure_that(lost == Ok(Lost::LeaseRanOut), "the lease ran out")?;
    ensure_that(!is_held && remaining.is_zero(), "a lost guard is not held")?;
    let lasted = lost_at - paused;
    ensure_that(lasted <= TTL, "the guard is believed for a TTL at most")?;
    ensure_that(left <= lasted + Duration::from_millis(50), "the guard is believed for all of its time")?;

    let (granted_at, granted) = rival.await.context("the rival panicked")?;
    let token = granted.context("the rival acquires the lock")?.fencing_token();
    ensure_that(lost_at < granted_at, "the guard is lost before the rival is granted")?;
    ensure_that(guard.fencing_token() < token, "the rival's token is larger")?;
    ensure_that(!guard.is_held(), "a lost guard never comes back")?;
    Ok(())
}

fn ensure_that(holds: bool, what: &str) -> Result<()> {
    ensure!(holds, "it is not so that {what}");
    Ok(())
}
