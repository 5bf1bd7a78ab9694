//! A leader whose followers do not respond rejects requests at once, and recovers by itself when they return.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_api::cluster::Phase;
use holdfast_tests::harness::openapi::{BufferedResponse, send};
use holdfast_tests::harness::soak::is_too_slow;
use holdfast_tests::harness::{Cluster, Polled, poll};
use reqwest::{RequestBuilder, StatusCode};

use crate::membership::admin::MembershipAdmin;

/// Timeout for the leader to notice the loss of its quorum, and to recover.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(20);
/// The limit for an immediate error on a busy machine. A request that waits for a leader takes five times as long.
const AT_ONCE: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_fails_fast_and_recovers() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = lose_quorum(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

/// Sends a request, and returns the response with its latency.
async fn timed(request: RequestBuilder) -> Result<(BufferedResponse, Duration)> {
    let sent = Instant::now();
    Ok((send(request).await?, sent.elapsed()))
}

async fn lose_quorum(cluster: &mut Cluster) -> Result<()> {
    let admin = MembershipAdmin::of(cluster);
    let leader = cluster.wait_leader().await?;
    let url = format!("{}/v1/namespaces/default/config/kept", cluster.endpoints()[leader]);
    let http = cluster.http().clone();
    let put = |value: &'static str| http.put(&url).header("Content-Type", "text/plain").body(value);
    ensure!(send(put("before")).await?.status.is_success());
    for follower in (0..3).filter(|index| *index != leader) {
        cluster.node_mut(follower).pause()?;
    }
    let alone = poll("the leader to notice", NOTICE_TIMEOUT, async || match admin.view(leader).await {
        Ok(view) if view.phase == Phase::NoQuorum => Polled::Ready(()),
        Ok(view) => Polled::NotYet(format!("{:?}", view.phase)),
        Err(error) => Polled::NotYet(format!("{error:#}")),
    });
    alone.await?;
    for request in [put("lost"), http.get(&url)] {
        let (response, took) = timed(request).await?;
        ensure!(response.status == StatusCode::SERVICE_UNAVAILABLE, "{}", response.text());
        ensure!(response.text().contains("cannot reach a quorum"), "{}", response.text());
        ensure!(!is_too_slow(took, AT_ONCE), "refused after {took:?}");
    }
    let (stale, _) = timed(http.get(format!("{url}?consistency=stale"))).await?;
    ensure!(stale.status == StatusCode::OK && stale.text() == "before", "{}", stale.text());

    for follower in (0..3).filter(|index| *index != leader) {
        cluster.node_mut(follower).resume()?;
    }
    let back = poll("writes to succeed again", NOTICE_TIMEOUT, async || match send(put("after")).await {
        Ok(response) if response.status.is_success() => Polled::Ready(()),
        Ok(response) => Polled::NotYet(response.text()),
        Err(error) => Polled::NotYet(error.to_string()),
    });
    back.await?;
    cluster.wait_serving().await
}
