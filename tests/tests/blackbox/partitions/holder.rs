//! A leader that is cut off from all others, and a client that reaches no other node and holds a lock.
//!
//! ```text
//!   holder ─▶ old leader  ╳  new leader ◀─ rival
//!             refuses         grants, once the holder's lease is over
//! ```

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{CallClient, Polled, poll};
use holdfast_tests::history::{
    Budget, Call, CallRejection, ClaimName, Condition, Key, LockName, Outcome, Recording, Rule, SessionName,
    ValueId, check,
};
use reqwest::StatusCode;
use tokio::task::JoinSet;

use crate::partitions::scenario::{FAILOVER_MAX, PartitionedCluster, run_scenario, run_seeded};

/// The names of the clients' sessions and claims.
const HOLDER: &str = "holder";
const RIVAL: &str = "rival";
/// How long the holder's session lives without a keepalive.
const TTL_MS: u64 = 2_000;
/// Pause between two keepalives.
const KEEPALIVE_PAUSE: Duration = Duration::from_millis(100);
/// The rival's session lives longer than the scenario, without any.
const RIVAL_TTL_MS: u64 = 120_000;
/// Bound on every change that is waited for.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// What "at once" may take on a busy machine; a request that waits for a leader takes five times as long.
const AT_ONCE: Duration = Duration::from_secs(1);

#[test]
fn a_partitioned_leader_rejects_requests_and_its_clients_keep_locks_until_expiry() -> Result<()> {
    run_scenario("a leader that is cut off", 3, async |fixture: &PartitionedCluster| -> Result<()> {
        let isolated = isolate_leader(fixture).await?;
        rejects_at_once(fixture, isolated.old).await?;
        isolated.take_over(fixture).await
    })
}

#[test]
fn a_leader_that_does_not_confirm_its_leadership_is_caught() -> Result<()> {
    let scenario = async |fixture: &PartitionedCluster| -> Result<()> {
        isolate_leader(fixture).await?.take_over(fixture).await
    };
    run_seeded("leadership-unconfirmed", 3, scenario, |recording: &Recording| -> Result<()> {
        let report = check(recording, Budget::default());
        let broken = report.broken_rules();
        // It read what others had overwritten, and told a client that it holds what another one was granted.
        for rule in [Rule::Linearizable, Rule::L1] {
            ensure!(broken.contains(&rule), "{rule:?} is not among the rules found broken: {broken:?}");
        }
        Ok(())
    })
}

fn lock() -> LockName {
    LockName::new("contested")
}

/// A leader on its own with the client of a lock, and two nodes that have another leader.
struct IsolatedLeader {
    old: usize,
    /// One of the others.
    other: usize,
    /// Keeps the lock's session alive through the old leader, until it is told that it is over.
    holder: JoinSet<Result<()>>,
}

/// Lets a client take a lock, cuts the leader off, and waits until the others serve.
async fn isolate_leader(fixture: &PartitionedCluster) -> Result<IsolatedLeader> {
    let old = fixture.cluster.wait_leader().await?;
    // The old leader has something to show later.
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

/// Sends a call until it ends in a way that is enough.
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

/// Opens a session, and asks for the lock until it is granted.
async fn acquire(client: &CallClient, api: &str, name: &str, ttl_ms: u64) -> Result<()> {
    let session = SessionName::new(name);
    let open = Call::OpenSession { session: session.clone(), ttl_ms };
    retry_until(client, api, || open.clone(), is_done).await?;
    let claim = Call::Acquire { lock: lock(), claim: ClaimName::new(name), session, wait_ms: 0 };
    retry_until(client, api, || claim.clone(), is_done).await
}

impl IsolatedLeader {
    /// Lets a rival take the lock from the others, asks the old leader about what it does not know, and brings all together.
    async fn take_over(mut self, fixture: &PartitionedCluster) -> Result<()> {
        let [old, other] = [self.old, self.other].map(|index| fixture.cluster.nodes()[index].api_url());
        let client = fixture.client(1)?;
        acquire(&client, &other, RIVAL, RIVAL_TTL_MS).await?;
        // Values are unique in a history, and the upper half of the workload's values is the id of its client.
        let (key, mut values) = (Key::new("news"), u64::from(u32::MAX) << 32);
        let write = || {
            values += 1;
            let (key, value) = (key.clone(), ValueId(values));
            Call::Write { key, value, condition: Condition::Always, guard: None }
        };
        retry_until(&client, &other, write, is_done).await?;
        // Whatever it answers is judged with all else.
        retry_until(&client, &old, || Call::Read { key: key.clone() }, is_known).await?;
        retry_until(&client, &old, || Call::LookAtLock { lock: lock() }, is_known).await?;

        fixture.heal().await?;
        let ended = tokio::time::timeout(CHANGE_TIMEOUT, self.holder.join_next()).await;
        ended.context("the holder does not learn that its session expired")?.context("it is one task")??
    }
}

/// A leader without a majority says so, answers no more than what it has, and takes no write.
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
        ensure!(took < AT_ONCE, "refused after {took:?}");
    }
    let stale = send(http.get(format!("{url}?consistency=stale"))).await?;
    ensure!(stale.status == StatusCode::OK && stale.text() == "beat", "{}", stale.text());
    Ok(())
}
