//! L3 and L4: how the lifetime of a session governs its locks.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use holdfast_tests::harness::{Cluster, Polled, poll};
use tokio::task::JoinSet;

use crate::contract::api::{ContractApi, SETTLE_TIMEOUT};
use crate::contract::runner::{RuleFailure, RuleResult, caught, check_rule, vacuous, violation};

/// The shortest TTL that the service grants.
const SHORT_TTL_MS: u64 = 1_000;
const LONG_TTL_MS: u64 = 60_000;
/// Conclusive pauses of the leader that the test needs.
const PAUSES: u32 = 3;
/// Keepalives that wait in a paused leader's socket buffers.
const BUFFERED_KEEPALIVES: usize = 8;
/// Tolerance for an expiry that appears earlier than one TTL after its keepalive was sent. It covers only the time
/// between two clock reads.
const CLOCK_SLACK: Duration = Duration::from_millis(20);

#[tokio::test]
async fn l3_a_grant_needs_a_live_session() -> Result<()> {
    check_rule(l3).await
}

#[tokio::test]
async fn l3_a_dropped_session_check_is_caught() -> Result<()> {
    caught("session-check-dropped", l3).await
}

/// A session that has ended gets no lock, neither by a new claim nor from the queue.
async fn l3(cluster: &mut Cluster) -> RuleResult {
    let apis = ContractApi::of_all(cluster)?;
    apis[0].open_session("keeper", LONG_TTL_MS).await?;
    apis[0].try_lock("busy", "kept", "keeper").await?.expect(201)?;
    for (session, ttl_ms) in [("ended", LONG_TTL_MS), ("expired", SHORT_TTL_MS)] {
        apis[1].open_session(session, ttl_ms).await?;
        apis[1].join_queue("busy", session, session).await?;
    }
    apis[2].end_session("ended").await?;
    wait_ended(&apis[2], "expired").await?;
    for (api, session) in apis.iter().zip(["ended", "expired"]) {
        let response = api.try_lock("free", session, session).await?;
        if response.status != 410 || response.code() != "session-expired" {
            return Err(violation(format!(
                "session {session} has ended, but the claim returned {response:?}"
            )));
        }
    }
    let unseen = apis[0].try_lock("free", "unseen", "unseen").await?;
    if unseen.status != 404 {
        return Err(violation(format!("a claim of an unknown session returned {unseen:?}")));
    }
    apis[0].release("busy", "kept").await?;
    for lock in ["busy", "free"] {
        let holders = apis[1].holders(lock).await?;
        if !holders.is_empty() {
            return Err(violation(format!("{holders:?} hold {lock} without a session")));
        }
    }
    apis[2].try_lock("busy", "after", "keeper").await?.expect(201)?;
    Ok(())
}

async fn wait_ended(api: &ContractApi, session: &str) -> Result<()> {
    poll("the session to end", SETTLE_TIMEOUT, async || match api.session(session).await {
        Ok(response) if response.status == 410 => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn l4_an_acknowledged_keepalive_keeps_a_session_for_its_ttl() -> Result<()> {
    check_rule(l4).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn l4_a_keepalive_acknowledged_from_memory_is_caught() -> Result<()> {
    caught("keepalive-from-memory", l4).await
}

/// A deposed leader does not acknowledge a keepalive that it reads after its successor has expired the session.
async fn l4(cluster: &mut Cluster) -> RuleResult {
    lives_its_ttl(cluster).await?;
    // A resumed leader may reject all keepalives with 503 before it checks their sessions. Such a round proves nothing.
    let mut conclusive = 0;
    for round in 0..4 * PAUSES {
        conclusive += u32::from(paused_leader_renews_nothing(cluster, round).await?);
        if conclusive == PAUSES {
            return Ok(());
        }
    }
    Err(vacuous(format!("keepalives got a definite response in only {conclusive} rounds")))
}

/// Without faults, keepalives extend a session far beyond its TTL, and it lasts at least one TTL after the last one.
async fn lives_its_ttl(cluster: &Cluster) -> RuleResult {
    let api = ContractApi::of(cluster, cluster.wait_leader().await?)?;
    api.open_session("plain", SHORT_TTL_MS).await?;
    let mut renewed = Instant::now();
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_millis(SHORT_TTL_MS / 2)).await;
        renewed = Instant::now();
        let response = api.keepalive("plain").await?;
        if response.status != 200 {
            return Err(violation(format!("a timely keepalive returned {response:?}")));
        }
    }
    stays_for_its_ttl(&api, "plain", renewed, SHORT_TTL_MS).await
}

/// Checks that a session lasts for its TTL after `renewed`, when its last acknowledged keepalive was sent.
async fn stays_for_its_ttl(api: &ContractApi, session: &str, renewed: Instant, ttl_ms: u64) -> RuleResult {
    let ended = poll("the session to end", SETTLE_TIMEOUT, async || match api.session(session).await {
        Ok(response) if response.status == 410 => Polled::Ready(renewed.elapsed()),
        other => Polled::NotYet(format!("{other:?}")),
    });
    let lived = ended.await?;
    if lived + CLOCK_SLACK < Duration::from_millis(ttl_ms) {
        return Err(violation(format!(
            "{session} ended {lived:?} after a keepalive, its TTL is {ttl_ms} ms"
        )));
    }
    Ok(())
}

async fn paused_leader_renews_nothing(cluster: &mut Cluster, round: u32) -> Result<bool, RuleFailure> {
    let leader = cluster.wait_leader().await?;
    let old = ContractApi::of(cluster, leader)?;
    let sessions: Vec<String> = (0..BUFFERED_KEEPALIVES).map(|one| format!("buried-{round}-{one}")).collect();
    for session in &sessions {
        old.open_session(session, SHORT_TTL_MS).await?;
    }
    cluster.node_mut(leader).pause()?;
    let conclusive = keepalives_after_expiry(cluster, leader, &sessions).await;
    cluster.wait_serving().await?;
    conclusive
}

/// Sends keepalives to the paused leader, waits until its successor has expired the sessions, and resumes it. Returns
/// whether any keepalive got a definite response.
async fn keepalives_after_expiry(
    cluster: &mut Cluster,
    paused: usize,
    sessions: &[String],
) -> Result<bool, RuleFailure> {
    let mut keepalives = JoinSet::new();
    for session in sessions {
        // One client, and so one connection, for each keepalive, so that the leader reads them concurrently.
        let api = ContractApi::of(cluster, paused)?;
        let session = session.clone();
        keepalives.spawn(async move { api.keepalive(&session).await });
    }
    let successor = wait_leader_but(cluster, paused).await;
    let ended = match &successor {
        Ok(successor) => {
            let api = ContractApi::of(cluster, *successor)?;
            let mut ended = Ok(());
            for session in sessions {
                ended = ended.and(wait_ended(&api, session).await);
            }
            ended
        }
        Err(_) => Ok(()),
    };
    cluster.node_mut(paused).resume()?;
    successor?;
    ended?;
    let mut responses = Vec::new();
    while let Some(response) = keepalives.join_next().await {
        responses.push(response.context("a keepalive panicked")??);
    }
    if let Some(promise) = responses.iter().find(|response| response.status == 200) {
        return Err(violation(format!("a deposed leader renewed a session that had ended: {promise:?}")));
    }
    Ok(responses.iter().any(|response| response.status == 410))
}

async fn wait_leader_but(cluster: &Cluster, index: usize) -> Result<usize> {
    let others: Vec<usize> = (0..cluster.nodes().len()).filter(|other| *other != index).collect();
    poll("another leader", SETTLE_TIMEOUT, async || {
        let mut seen = Vec::new();
        for other in &others {
            match cluster.status(*other).await {
                Ok(status) if status.phase == "serving" && status.leader == Some(status.this.id.clone()) => {
                    return Polled::Ready(*other);
                }
                status => seen.push(format!("{status:?}")),
            }
        }
        Polled::NotYet(seen.join("; "))
    })
    .await
}
