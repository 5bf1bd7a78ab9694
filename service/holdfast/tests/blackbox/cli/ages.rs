//! Ages and remaining times advance on a cluster that applies no entries, and `--timeout` shortens no wait.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::claims::{ClaimRequest, ClaimView};
use holdfast_api::client::Client;
use holdfast_api::locks::ForceReleaseRequest;
use holdfast_api::sessions::SessionRequest;
use holdfast_tests::harness::{Cluster, Polled, Shell, poll};
use serde_json::Value;

const LOCK_DELAY_MS: u64 = 60_000;
/// How far each time must move.
const ADVANCE_MS: u64 = 100;
/// Shorter than the period of the entries that an idle leader appends.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The paths below the namespace that report a time, each with the JSON pointer of that time.
const TIMES: [(&str, &str); 7] = [
    ("locks/held", "/holders/0/held_ms"),
    ("locks/held", "/queue/0/waiting_ms"),
    ("locks", "/items/1/holders/0/held_ms"),
    ("locks/held/claims/second", "/holders/0/held_ms"),
    ("locks/delayed", "/delay_remaining_ms"),
    ("elections/led", "/leader/held_ms"),
    ("history/color", "/versions/0/age_ms"),
];

fn claim(session: &str, wait_ms: u64) -> ClaimRequest {
    ClaimRequest {
        session: Some(session.to_owned()),
        wait_ms,
        keep_waiting: wait_ms > 0,
        ..ClaimRequest::default()
    }
}

/// Creates what [`TIMES`] reads, and returns the last revision.
async fn populate(client: &Client) -> Result<u64> {
    let session =
        SessionRequest { ttl_ms: Some(600_000), lock_delay_ms: Some(LOCK_DELAY_MS), ..Default::default() };
    client.put_session("alice", &session).await?;
    client.put_session("bob", &session).await?;
    client.put_claim("default", "held", "first", &claim("alice", 0)).await?;
    client.put_claim("default", "held", "second", &claim("bob", 1)).await?;
    client.put_candidate("default", "led", "first", &claim("alice", 0)).await?;
    client.put_config("default", "color", "blue", "text/plain", &Default::default()).await?;
    let ClaimView::Held(held) =
        client.put_claim("default", "delayed", "first", &claim("alice", 0)).await?.value
    else {
        bail!("a free lock is granted")
    };
    let force =
        ForceReleaseRequest { fencing_token: held.fencing_token, reason: "test".to_owned(), now: true };
    Ok(client.force_release("default", "delayed", &force).await?.value.revision)
}

/// Reads a time from one node's own state.
async fn time(cluster: &Cluster, url: &str, pointer: &str) -> Result<u64> {
    let body: Value = serde_json::from_slice(&cluster.http().get(url).send().await?.bytes().await?)?;
    body.pointer(pointer).and_then(Value::as_u64).with_context(|| format!("{url}: no {pointer} in {body}"))
}

#[tokio::test]
async fn times_advance_on_every_node_of_an_idle_cluster() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let client = Client::new(cluster.endpoints())?;
    let revision = populate(&client).await?;

    let mut starts = Vec::new();
    for endpoint in cluster.endpoints() {
        for (path, pointer) in TIMES {
            let url = format!("{endpoint}/v1/namespaces/default/{path}?min_revision={revision}");
            starts.push((time(&cluster, &url, pointer).await?, url, pointer));
        }
    }
    for (start, url, pointer) in starts {
        let has_advanced = |now| {
            if pointer.contains("remaining") { now + ADVANCE_MS <= start } else { start + ADVANCE_MS <= now }
        };
        poll(&format!("{pointer} of {url} to move from {start}"), TIMEOUT, async || {
            match time(&cluster, &url, pointer).await {
                Ok(now) if has_advanced(now) => Polled::Ready(()),
                other => Polled::NotYet(format!("{other:?}")),
            }
        })
        .await?;
    }

    // The response to a wait has the age at its end, not that at its start.
    let shell = Shell::at(&cluster.endpoints())?;
    let before = shell.json(&["lock", "get", "held"])?["holders"][0]["held_ms"].as_u64().context("an age")?;
    let waited = client.put_claim("default", "held", "second", &claim("bob", 2 * ADVANCE_MS)).await?.value;
    let ClaimView::Queued(waited) = waited else { bail!("the lock is held: {waited:?}") };
    ensure!(before + ADVANCE_MS <= waited.holders[0].held_ms, "{before}, then {waited:?}");

    outlast_the_timeout(&shell.with_env("HOLDFAST_TIMEOUT", "2s"))
}

/// Checks that a wait for the lock `held` and a watch both last longer than the timeout.
fn outlast_the_timeout(shell: &Shell) -> Result<()> {
    let mut watch =
        shell.command(&["config", "watch", "late", "--initial"]).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(watch.stdout.take().context("stdout is piped")?).lines();
    let mut check = || {
        let start = Instant::now();
        let stderr = shell.refusal(120, &["lock", "run", "held", "--wait", "2.5s", "--", "true"])?;
        ensure!(start.elapsed() >= Duration::from_millis(2_500), "the wait ended early: {stderr}");
        shell.text(&["config", "put", "late", "news"])?;
        let line = lines.next().context("the watch ended")??;
        ensure!(line.ends_with("late  news"), "{line}");
        Ok(())
    };
    let outcome = check();
    watch.kill()?;
    watch.wait()?;
    outcome
}
