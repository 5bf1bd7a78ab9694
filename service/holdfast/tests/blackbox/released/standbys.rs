//! The standbys of the releases follow and take over, and a cluster that was replaced never serves again.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_core::domain::FLOOR;
use holdfast_tests::harness::openapi::send;
use holdfast_tests::harness::{Metrics, Node, Polled, Shell, http_builder, poll};
use serde_json::{Value, json};

use super::exchanges::last_revision;
use super::fixture::Store;
use super::{EXIT_CONFLICT, Fixture, LEVEL_METRIC, RELEASES, TIMEOUT, VOTERS};

/// The releases before these had no standbys.
const WITH_STANDBY: &[Fixture] = RELEASES.split_at(5).1;
/// These primaries have no record of their standbys.
const AT_LEVEL_5: [Fixture; 2] = [Fixture("295b785a"), Fixture("4d293e7d-level-5")];
/// The time for which a cluster waits for the notice of a successor after an outage.
const NOTICE_WINDOW: Duration = Duration::from_secs(2);
const EXIT_DATA_FOREIGN: i32 = 12;

/// Starts the killed standby, and waits until it has everything. Its primary need not run.
async fn start_standby(release: Fixture, store: &Store, primary: &Node) -> Result<Node> {
    let mut standby = store.node("standby")?;
    let follow = format!("--standby-of={}", primary.api_url());
    standby.set_args([release.options().args, vec![follow]].concat());
    standby.start()?;
    wait_revision(&standby, last_revision(&release.exchanges()?)?).await?;
    Ok(standby)
}

async fn wait_revision(standby: &Node, revision: u64) -> Result<()> {
    let http = http_builder().build()?;
    let url =
        format!("{}/v1/namespaces/default?consistency=stale&min_revision={revision}", standby.api_url());
    let reached = poll("the standby", TIMEOUT, async || match send(http.get(&url)).await {
        Ok(response) if response.status.is_success() => Polled::Ready(()),
        other => Polled::NotYet(format!("{:?}", other.map(|response| response.text()))),
    });
    reached.await.with_context(|| standby.describe())
}

fn start_voters(store: &Store) -> Result<Vec<Node>> {
    let start = |name| {
        let mut node = store.node(name)?;
        node.start()?;
        Ok(node)
    };
    VOTERS.into_iter().map(start).collect()
}

async fn level_of(node: &Node, http: &reqwest::Client) -> Option<f64> {
    Metrics::scrape(http, &node.ops_url()).await.ok()?.value(LEVEL_METRIC, &[])
}

async fn wait_for_floor(node: &Node) -> Result<()> {
    let http = http_builder().build()?;
    poll("the floor", TIMEOUT, async || match level_of(node, &http).await {
        Some(level) if level == f64::from(FLOOR.0) => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

/// Waits until a voter knows a leader. Returns the last time at which none did.
async fn wait_elected(voters: &[Node], began: Instant) -> Result<Instant> {
    let http = http_builder().build()?;
    let mut leaderless_at = began;
    poll("an election", TIMEOUT, async || {
        let asked_at = Instant::now();
        for voter in voters {
            let metrics = Metrics::scrape(&http, &voter.ops_url()).await;
            if metrics.is_ok_and(|metrics| metrics.value("holdfast_raft_has_leader", &[]) == Some(1.0)) {
                return Polled::Ready(leaderless_at);
            }
        }
        leaderless_at = asked_at;
        Polled::NotYet("no leader".to_owned())
    })
    .await
}

/// Asks a node for a lock again and again, until it says that its cluster is retired.
async fn check_grants_nothing(node: &Node) -> Result<()> {
    let http = http_builder().build()?;
    let url = format!("{}/v1/namespaces/default/locks/free/claims", node.api_url());
    let decided = poll("a grant or the retirement", TIMEOUT, async || {
        let request = http.post(&url).json(&json!({ "ttl_ms": 15_000 }));
        match async { request.send().await?.json::<Value>().await }.await {
            Ok(body) if body["cause"] == "cluster-retired" || body["fencing_token"].is_number() => {
                Polled::Ready(body)
            }
            other => Polled::NotYet(format!("{other:?}")),
        }
    });
    let body = decided.await.with_context(|| node.describe())?;
    ensure!(body["cause"] == "cluster-retired", "{} has granted a lock: {body}", node.name());
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_killed_standby_has_everything_and_follows_its_primary_again() -> Result<()> {
    for release in WITH_STANDBY {
        Box::pin(follow(*release)).await.context(release.0)?;
    }
    Ok(())
}

async fn follow(release: Fixture) -> Result<()> {
    let store = release.unpack_at_recorded_addresses().await?;
    let standby = start_standby(release, &store, &store.node("n0")?).await?;
    let http = http_builder().build()?;
    let mut reads = release.exchanges()?;
    reads.retain(|exchange| exchange.method == "GET" && !exchange.reads_policy());
    ensure!(reads.len() > 50, "only {} reads", reads.len());
    for read in &mut reads {
        read.path += if read.path.contains('?') { "&consistency=stale" } else { "?consistency=stale" };
        read.repeat(&standby, &http, &[]).await?;
    }

    let primary = store.resume(&VOTERS).await?;
    let written = Shell::at(&primary.endpoints())?.json(&["config", "put", "later", "1"])?;
    wait_revision(&standby, written["mod_revision"].as_u64().context("a write has a revision")?).await?;
    let level = level_of(&standby, &http).await;
    ensure!(level == Some(FLOOR.0.into()), "the standby is at level {level:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_primary_of_level_5_that_returns_after_a_forced_switch_grants_nothing() -> Result<()> {
    for release in AT_LEVEL_5 {
        Box::pin(return_after_switch(release)).await.context(release.0)?;
    }
    Ok(())
}

async fn return_after_switch(release: Fixture) -> Result<()> {
    let store = release.unpack_at_recorded_addresses().await?;
    let mut successor = start_standby(release, &store, &store.node("n0")?).await?;
    let shell = Shell::at(&[successor.api_url()])?;
    shell.text(&["standby", "switchover", &successor.api_url(), "--force"])?;

    // The notice comes only when the primary has a leader, which could have risen and granted by then.
    successor.pause()?;
    let primary = start_voters(&store)?;
    let notice = async {
        wait_elected(&primary, Instant::now()).await?;
        successor.resume()
    };
    tokio::try_join!(notice, try_join_all(primary.iter().map(check_grants_nothing)))?;
    shell.text(&["config", "put", "later", "1"]).map(drop)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_primary_of_level_5_rises_only_after_its_wait_for_a_successor() -> Result<()> {
    let store = AT_LEVEL_5[0].unpack_at_recorded_addresses().await?;
    let began = Instant::now();
    let primary = start_voters(&store)?;
    let leaderless_at = wait_elected(&primary, began).await?;
    // At level 6, it would know of no standby, and serve at once.
    wait_for_floor(&primary[0]).await?;
    let waited = leaderless_at.elapsed();
    ensure!(NOTICE_WINDOW <= waited, "it has risen {waited:?} after its election");
    Ok(())
}

#[tokio::test]
async fn a_primary_that_was_retired_at_level_5_hands_over_only_after_it_is_resumed() -> Result<()> {
    let case = Fixture("4d293e7d-cases/retired");
    let store = case.unpack_at_recorded_addresses().await?;
    let mut primary = store.node("n0")?;
    primary.start()?;
    check_grants_nothing(&primary).await?;
    let standby = start_standby(case, &store, &primary).await?;
    let shell = Shell::at(&[primary.api_url()])?;
    let id = shell.json(&["cluster", "status"])?["cluster_id"].as_str().context("it has an id")?.to_owned();
    // Its rise to level 6 must not make it forget that a successor can run.
    wait_for_floor(&primary).await?;

    let switch = ["standby", "switchover", &standby.api_url()];
    let error = shell.refusal(EXIT_CONFLICT, &switch)?;
    ensure!(error.contains("a successor may run"), "{error}");
    shell.text(&["cluster", "resume", "--yes", "--cluster-id", &id])?;
    shell.text(&switch)?;
    check_has_everything(case, &standby, &[]).await
}

#[tokio::test]
async fn a_primary_that_was_retired_at_level_5_is_recovered_only_by_force() -> Result<()> {
    let store = Fixture("4d293e7d-cases/retired").unpack_at_recorded_addresses().await?;
    let primary = store.node("n0")?;
    let shell = Shell::at(&[primary.api_url()])?;
    let dir = primary.data_dir().display().to_string();
    let preview = String::from_utf8(shell.run(&["recover", "--data-dir", &dir])?.stderr)?;
    let id = preview.split("--cluster-id ").nth(1).and_then(|rest| rest.split_whitespace().next());
    let recover = ["recover", "--data-dir", &dir, "--cluster-id", id.context("it names the id")?];
    let error = shell.refusal(EXIT_CONFLICT, &recover)?;
    ensure!(error.contains("a successor may run"), "{error}");
    shell.text(&[&recover[..], &["--force"]].concat()).map(drop)
}

#[tokio::test]
async fn after_a_planned_switch_and_a_kill_only_the_successor_serves() -> Result<()> {
    let case = Fixture("4d293e7d-cases/switched");
    let store = case.unpack()?;
    let mut retired = store.node("n0")?;
    retired.start()?;
    check_grants_nothing(&retired).await?;

    let successor = store.resume(&["standby"]).await?;
    check_has_everything(case, &successor.nodes()[0], &[]).await
}

async fn check_has_everything(case: Fixture, successor: &Node, ignored: &[&str]) -> Result<()> {
    let http = http_builder().build()?;
    for exchange in case.exchanges()? {
        exchange.repeat(successor, &http, ignored).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_copy_of_an_interrupted_promotion_says_how_to_finish_it() -> Result<()> {
    let case = Fixture("4d293e7d-cases/interrupted-promotion");
    let store = case.unpack_at_recorded_addresses().await?;
    let mut copy = store.node("promoted")?;
    copy.start()?;
    let status = copy.wait_exit(TIMEOUT).await?;
    let message = copy.log_tail();
    ensure!(status.code() == Some(EXIT_DATA_FOREIGN), "{status}: {message}");
    ensure!(message.contains("AWAITS_HANDOVER") && message.contains("standby switchover"), "{message}");

    // The primary has not named the copy, so the advice is to switch.
    let mut primary = store.node("n0")?;
    primary.start()?;
    check_grants_nothing(&primary).await?;
    let standby = start_standby(case, &store, &primary).await?;
    Shell::without_endpoint()?.text(&["standby", "switchover", &standby.api_url()])?;
    check_has_everything(case, &standby, &[]).await?;
    drop((primary, standby));

    // The advice for a copy that it has named. The promotion has moved the revision ahead.
    std::fs::remove_file(copy.data_dir().join("AWAITS_HANDOVER"))?;
    check_has_everything(case, &store.resume(&["promoted"]).await?.nodes()[0], &["revision"]).await
}
