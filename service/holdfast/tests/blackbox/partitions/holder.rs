//! A leader is partitioned from all other nodes, together with a client that holds a lock.
//!
//! ```text
//!   holder ─▶ old leader  ╳  new leader ◀─ rival
//!             rejects        grants, once the holder's lease has expired
//! ```

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::soak::is_too_slow;
use holdfast_tests::harness::{CallClient, Polled, poll};
use holdfast_tests::history::{
    Call, CallRejection, ClaimName, Condition, Key, LockName, Outcome, SessionName, ValueId,
};
use reqwest::StatusCode;
use tokio::task::JoinSet;

use crate::partitions::scenario::{FAILOVER_MAX, PartitionedCluster, run_scenario};

/// The names of the clients' sessions and claims.
const HOLDER: &str = "holder";
const RIVAL: &str = "rival";
/// How long the holder's session lives without a keepalive.
const TTL_MS: u64 = 2_000;
/// Pause between two keepalives.
const KEEPALIVE_PAUSE: Duration = Duration::from_millis(100);
/// The rival's session outlives the scenario without keepalives.
const RIVAL_TTL_MS: u64 = 120_000;
/// Timeout for every expected change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// The limit for an immediate error on a busy machine. A request that waits for a leader takes five times as long.
const AT_ONCE: Duration = Duration::from_secs(1);

#[test]
#[ignore = "needs root: make test-all"]
fn a_partitioned_leader_rejects_requests_and_its_clients_keep_locks_until_expiry() -> Result<()> {
    run_scenario("a leader that is cut off", 3, async |fixture: &PartitionedCluster| -> Result<()> {
        let isolated = isolate_leader(fixture).await?;
        rejects_at_once(fixture, isolated.old).await?;
        isolated.take_over(fixture).await
    })
}

fn lock() -> LockName {
    LockName::new("contested")
}

/// A partitioned leader with the lock's holder, while the other two nodes have a new leader.
struct IsolatedLeader {
    old: usize,
    /// One of the other two nodes.
    other: usize,
    /// Renews the holder's session through the old leader, until it is reported as expired.
    holder: JoinSet<Result<()>>,
}

/// Acquires a lock, partitions the leader, and waits until the others serve.
async fn isolate_leader(fixture: &PartitionedCluster) -> Result<IsolatedLeader> {
    let old = fixture.cluster.wait_leader().await?;
    // Give the old leader a value for the later stale read.
    fixture.probe.wait_write(Instant::now(), CHANGE_TIMEOUT).await?;
    let api = fixture.cluster.nodes()[old].api_url();
    let client = fixture.client(0)?;
    acquire(&client, &api, HOLDER, TTL_MS).await?;
    let mut holder = JoinSet::new();
    holder.spawn(keep_alive(client, api));

    let cut = fixture.cut(|from, to| (from == old) != (to == old))?;
    fixture.probe.wait_write(cut, FAILOVER_MAX).await?;
    Ok(IsolatedLeader { old, other: (old + 1) % 3, holder })
}

async fn keep_alive(client: CallClient, api: String) -> Result<()> {
    let session = SessionName::new(HOLDER);
    loop {
        let kept = client.send(&api, Call::KeepAlive { session: session.clone() }).await?;
        if matches!(kept, Outcome::Refused { refusal: CallRejection::SessionExpired, .. }) {
            return Ok(());
        }
        tokio::time::sleep(KEEPALIVE_PAUSE).await;
    }
}

/// Repeats a call until its outcome satisfies `is_enough`.
async fn retry_until(
    client: &CallClient,
    api: &str,
    mut call: impl FnMut() -> Call,
    is_enough: fn(&Outcome) -> bool,
) -> Result<()> {
    poll("a sufficient outcome", CHANGE_TIMEOUT, async || match client.send(api, call()).await {
        Ok(outcome) if is_enough(&outcome) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

fn is_done(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Ok { .. })
}

fn is_known(outcome: &Outcome) -> bool {
    *outcome != Outcome::Unknown
}

/// Opens a session, and retries the claim until it is granted.
async fn acquire(client: &CallClient, api: &str, name: &str, ttl_ms: u64) -> Result<()> {
    let session = SessionName::new(name);
    let open = Call::OpenSession { session: session.clone(), ttl_ms };
    retry_until(client, api, || open.clone(), is_done).await?;
    let claim = Call::Acquire { lock: lock(), claim: ClaimName::new(name), session, wait_ms: 0 };
    retry_until(client, api, || claim.clone(), is_done).await
}

impl IsolatedLeader {
    /// Acquires the lock for a rival through the new leader, reads the new state from the old leader, and heals the
    /// network.
    async fn take_over(mut self, fixture: &PartitionedCluster) -> Result<()> {
        let [old, other] = [self.old, self.other].map(|index| fixture.cluster.nodes()[index].api_url());
        let client = fixture.client(1)?;
        acquire(&client, &other, RIVAL, RIVAL_TTL_MS).await?;
        // Values are unique in a history, and the upper half of the workload's values is the id of its client.
        let key = Key::new("news");
        let mut values = u64::from(u32::MAX) << 32;
        let write = || {
            values += 1;
            let key = key.clone();
            let value = ValueId(values);
            Call::Write { key, value, condition: Condition::Always, guard: None }
        };
        retry_until(&client, &other, write, is_done).await?;
        // The checkers verify these results together with the rest of the history.
        retry_until(&client, &old, || Call::Read { key: key.clone() }, is_known).await?;
        retry_until(&client, &old, || Call::LookAtLock { lock: lock() }, is_known).await?;

        fixture.heal().await?;
        let ended = tokio::time::timeout(CHANGE_TIMEOUT, self.holder.join_next()).await;
        ended.context("the holder does not learn that its session expired")?.context("it is one task")??
    }
}

/// Checks that a leader without a quorum reports that, serves only stale reads, and accepts no write.
async fn rejects_at_once(fixture: &PartitionedCluster, old: usize) -> Result<()> {
    let alone =
        poll("the leader to notice", CHANGE_TIMEOUT, async || match fixture.cluster.status(old).await {
            Ok(status) if status.phase == "no-quorum" => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        });
    alone.await?;
    let http = fixture.cluster.http();
    let url = format!("{}/v1/namespaces/default/config/pulse", fixture.cluster.nodes()[old].api_url());
    for request in [http.put(&url).header("Content-Type", "text/plain").body("lost"), http.get(&url)] {
        let sent = Instant::now();
        let response = send(request).await?;
        let took = sent.elapsed();
        ensure!(response.status == StatusCode::SERVICE_UNAVAILABLE, "{}", response.text());
        ensure!(response.text().contains("cannot reach a quorum"), "{}", response.text());
        ensure!(!is_too_slow(took, AT_ONCE), "refused after {took:?}");
    }
    let stale = send(http.get(format!("{url}?consistency=stale"))).await?;
    ensure!(stale.status == StatusCode::OK && stale.text() == "beat", "{}", stale.text());
    Ok(())
}
