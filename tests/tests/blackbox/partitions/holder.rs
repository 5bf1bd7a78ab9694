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

use crate::partitions::scene::{FAILOVER_MAX, Scene, play, play_seeded};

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
const CHANGE_LIMIT: Duration = Duration::from_secs(20);
/// What "at once" may take on a busy machine; a request that waits for a leader takes five times as long.
const AT_ONCE: Duration = Duration::from_secs(1);

#[test]
fn a_leader_that_is_cut_off_refuses_and_its_clients_lose_their_locks_only_with_their_leases() -> Result<()> {
    play("a leader that is cut off", 3, async |scene: &Scene| -> Result<()> {
        let parted = part(scene).await?;
        refuses_at_once(scene, parted.old).await?;
        parted.take_over(scene).await
    })
}

#[test]
fn a_leader_that_does_not_ask_whether_it_still_leads_is_caught() -> Result<()> {
    let scenario = async |scene: &Scene| -> Result<()> { part(scene).await?.take_over(scene).await };
    play_seeded("leadership-unconfirmed", 3, scenario, |recording: &Recording| -> Result<()> {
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
struct Parted {
    old: usize,
    /// One of the others.
    other: usize,
    /// Keeps the lock's session alive through the old leader, until it is told that it is over.
    holder: JoinSet<Result<()>>,
}

/// Lets a client take a lock, cuts the leader off, and waits until the others serve.
async fn part(scene: &Scene) -> Result<Parted> {
    let old = scene.cluster.wait_leader().await?;
    // The old leader has something to show later.
    scene.pulse.goes_on(Instant::now(), CHANGE_LIMIT).await?;
    let api = scene.cluster.nodes()[old].api_url();
    let client = scene.client(0)?;
    acquire(&client, &api, HOLDER, TTL_MS).await?;
    let mut holder = JoinSet::new();
    holder.spawn(keep_alive(client, api));

    let cut = scene.cut(|from, to| (from == old) != (to == old))?;
    scene.pulse.goes_on(cut, FAILOVER_MAX).await?;
    Ok(Parted { old, other: (old + 1) % 3, holder })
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
async fn insist(
    client: &CallClient,
    api: &str,
    mut call: impl FnMut() -> Call,
    is_enough: fn(&Outcome) -> bool,
) -> Result<()> {
    poll("an answer that is enough", CHANGE_LIMIT, async || match client.send(api, call()).await {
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
    insist(client, api, || open.clone(), is_done).await?;
    let claim = Call::Acquire { lock: lock(), claim: ClaimName::new(name), session, wait_ms: 0 };
    insist(client, api, || claim.clone(), is_done).await
}

impl Parted {
    /// Lets a rival take the lock from the others, asks the old leader about what it does not know, and brings all together.
    async fn take_over(mut self, scene: &Scene) -> Result<()> {
        let [old, other] = [self.old, self.other].map(|index| scene.cluster.nodes()[index].api_url());
        let client = scene.client(1)?;
        acquire(&client, &other, RIVAL, RIVAL_TTL_MS).await?;
        // Values are unique in a history, and the upper half of the workload's values is the id of its client.
        let (key, mut values) = (Key::new("news"), u64::from(u32::MAX) << 32);
        let write = || {
            values += 1;
            let (key, value) = (key.clone(), ValueId(values));
            Call::Write { key, value, condition: Condition::Always, guard: None }
        };
        insist(&client, &other, write, is_done).await?;
        // Whatever it answers is judged with all else.
        insist(&client, &old, || Call::Read { key: key.clone() }, is_known).await?;
        insist(&client, &old, || Call::LookAtLock { lock: lock() }, is_known).await?;

        scene.heal().await?;
        let told = tokio::time::timeout(CHANGE_LIMIT, self.holder.join_next()).await;
        told.context("the holder is not told that its session is over")?.context("it is one task")??
    }
}

/// A leader without a majority says so, answers no more than what it has, and takes no write.
async fn refuses_at_once(scene: &Scene, old: usize) -> Result<()> {
    let alone = poll("the leader to notice", CHANGE_LIMIT, async || match scene.cluster.status(old).await {
        Ok(status) if status.phase == "no-quorum" => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    });
    alone.await?;
    let http = scene.cluster.http();
    let url = format!("{}/v1/namespaces/default/config/pulse", scene.cluster.nodes()[old].api_url());
    for request in [http.put(&url).header("Content-Type", "text/plain").body("lost"), http.get(&url)] {
        let sent = Instant::now();
        let answer = send(request).await?;
        let took = sent.elapsed();
        ensure!(answer.status == StatusCode::SERVICE_UNAVAILABLE, "{}", answer.text());
        ensure!(answer.text().contains("cannot reach a quorum"), "{}", answer.text());
        ensure!(took < AT_ONCE, "refused after {took:?}");
    }
    let stale = send(http.get(format!("{url}?consistency=stale"))).await?;
    ensure!(stale.status == StatusCode::OK && stale.text() == "beat", "{}", stale.text());
    Ok(())
}
