//! The positions at which a watch may start, on the leader and on followers.

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Metrics, Polled, SentEvent, poll};
use reqwest::Method;

use crate::watch::fixture::{EVENT_TIMEOUT, WatchFixture, code, id_of, start_position};

const WATCH: &str = "/v1/namespaces/default/watch";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_that_cannot_start_reports_the_cause() -> Result<()> {
    let nodes = WatchFixture::start(1, &[]).await?;
    let revision = nodes.put("a", "1").await?;
    let history = start_position(&mut nodes.open(WATCH).await?).await?.history_id;
    let other = format!("{:x}-{revision}", history ^ 1);
    let ahead = format!("{history:x}-{}", revision + 1);
    let from = |revision: u64| format!("{WATCH}?from_revision={revision}");
    for (path, id, expected) in [
        (from(revision + 2), None, (400, "future-revision")),
        (from(1 << 53), None, (400, "future-revision")),
        (from(u64::MAX), None, (400, "future-revision")),
        (WATCH.to_owned(), Some(ahead.as_str()), (400, "future-revision")),
        (WATCH.to_owned(), Some(other.as_str()), (410, "history-changed")),
        (WATCH.to_owned(), Some("7"), (400, "invalid-header")),
        (format!("{WATCH}?from_revision=1&initial=state"), None, (400, "invalid-field")),
        (format!("{WATCH}?initial=nothing"), None, (400, "invalid-field")),
        (format!("{WATCH}?from_revision=-1"), None, (400, "invalid-field")),
        (format!("{WATCH}?at_revision=1"), None, (400, "invalid-field")),
        (format!("{WATCH}?{}", "prefix=a&".repeat(129)), None, (400, "invalid-field")),
        ("/v1/namespaces/nothing/watch".to_owned(), None, (404, "namespace-not-found")),
        ("/v1/namespaces/nothing/locks/l/events".to_owned(), None, (404, "namespace-not-found")),
        ("/v1/sessions/nothing/events".to_owned(), None, (404, "session-not-found")),
        ("/v1/namespaces/NO/watch".to_owned(), None, (400, "invalid-name")),
    ] {
        let rejected = nodes.rejected(&path, id).await?;
        ensure!(code(&rejected) == expected, "{path}, last seen {id:?}: {rejected:?}");
    }
    // The next revision may be waited for.
    let mut stream = nodes.open(&from(revision + 1)).await?;
    start_position(&mut stream).await?;
    let next = nodes.put("a", "2").await?;
    ensure!(
        id_of(&stream.next_non_progress(EVENT_TIMEOUT).await?)?.revision == next,
        "the next revision is missing"
    );
    let posted = nodes.send(Method::POST, WATCH, ()).await?;
    ensure!(posted.status == 405, "{posted:?}");
    let head = nodes.send(Method::HEAD, WATCH, ()).await?;
    ensure!(head.status == 200 && head.body.is_empty(), "{head:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_from_a_compacted_revision_fails_with_the_oldest_revision() -> Result<()> {
    let args = ["--compaction-period-ms", "100", "--found-history-versions", "1", "--found-history-ms", "1"];
    let nodes = WatchFixture::start(1, &args).await?;
    nodes.put("kept", "1").await?;
    let mut newest = 0;
    for _ in 0..5 {
        newest = nodes.put("a", "1").await?;
    }
    let ops = nodes.cluster.nodes()[0].ops_url();
    poll("the history to be compacted", EVENT_TIMEOUT, async || {
        let metrics = Metrics::scrape(nodes.cluster.http(), &ops).await;
        let compacted =
            metrics.ok().and_then(|metrics| metrics.value("holdfast_config_compacted_revision", &[]));
        match compacted {
            Some(compacted) if newest as f64 <= compacted => Polled::Ready(()),
            other => Polled::NotYet(format!("compacted {other:?} of {newest}")),
        }
    })
    .await?;
    let rejected = nodes.rejected(&format!("{WATCH}?from_revision=1"), None).await?;
    ensure!(code(&rejected) == (410, "revision-compacted"), "{rejected:?}");
    let oldest = rejected.problem["revision"].as_u64().context("no revision")?;
    ensure!(oldest == newest + 1, "{rejected:?} at {newest}");
    nodes.open(&format!("{WATCH}?from_revision={oldest}")).await?;
    let mut state = nodes.open(&format!("{WATCH}?initial=state")).await?;
    ensure!(state.next_within(EVENT_TIMEOUT).await?.data.contains("\"kept\""), "the state is not complete");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn a_watch_on_any_node_starts_after_all_acknowledged_writes() -> Result<()> {
    let mut nodes = WatchFixture::start(3, &[]).await?;
    for round in 0..30 {
        let written = nodes.put("a", format!("{round}")).await?;
        for node in 0..3 {
            let mut stream = nodes.open_after(node, WATCH, None).await?;
            let began = start_position(&mut stream).await?.revision;
            ensure!(written == began, "through {node}: starts at {began}, but {written} was acknowledged");
        }
    }
    // A lagging follower waits until it has the event that its client saw elsewhere, and then delivers the following
    // ones.
    let leader = nodes.cluster.wait_leader().await?;
    let behind = (leader + 1) % 3;
    let mut id = start_position(&mut nodes.open_after(leader, WATCH, None).await?).await?;
    nodes.cluster.node_mut(behind).pause()?;
    let path = "/v1/namespaces/default/config/a";
    let mut missed = 0;
    for round in 0..200 {
        let body = crate::watch::fixture::RequestBody::Bytes(format!("{round}").into_bytes());
        missed = nodes.send_to(leader, Method::PUT, path, body).await?.revision;
    }
    id.revision = missed - 1;
    nodes.cluster.node_mut(behind).resume()?;
    let mut resumed = nodes.open_after(behind, WATCH, Some(&id.to_string())).await?;
    ensure!(
        id_of(&resumed.next_non_progress(EVENT_TIMEOUT).await?)?.revision == missed,
        "{missed} is not the next one"
    );
    let mut local = nodes.open_after(behind, &format!("{WATCH}?consistency=stale"), None).await?;
    start_position(&mut local).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_resumes_from_local_state_without_a_leader() -> Result<()> {
    let mut nodes = WatchFixture::start(3, &[]).await?;
    let mut id = start_position(&mut nodes.open(WATCH).await?).await?;
    let written = nodes.put("a", "1").await?;
    nodes.cluster.wait_serving().await?;
    nodes.open_after(1, &format!("{WATCH}?from_revision={}", written + 1), None).await?;
    nodes.cluster.node_mut(0).kill()?;
    nodes.cluster.node_mut(2).kill()?;
    id.revision = written - 1;
    let mut stream = nodes.open_after(1, WATCH, Some(&id.to_string())).await?;
    ensure!(
        id_of(&stream.next_non_progress(EVENT_TIMEOUT).await?)?.revision == written,
        "the write is missing"
    );
    let mut stale = nodes.open_after(1, &format!("{WATCH}?initial=state&consistency=stale"), None).await?;
    ensure!(stale.next_within(EVENT_TIMEOUT).await?.kind == "state", "no state without a leader");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn a_watch_that_waits_for_memory_keeps_its_client_and_gets_its_turn() -> Result<()> {
    let nodes = WatchFixture::start(1, &[]).await?;
    for key in 0..8 {
        nodes.put(&format!("large/{key}"), vec![b'x'; 1 << 20]).await?;
    }
    let target = format!("{WATCH}?initial=state");
    let is_waiting = |event: &SentEvent| event.kind == "state" && event.data.contains(r#""items":[]"#);
    // These are never read, so each keeps the memory of a page.
    let mut stalled = Vec::new();
    let mut waiting = loop {
        let mut stream = nodes.open(&target).await?;
        if is_waiting(&stream.next_within(EVENT_TIMEOUT).await?) {
            break stream;
        }
        for _ in 0..12 {
            stalled.push(nodes.open(&target).await?);
        }
        ensure!(stalled.len() < 100, "no watch had to wait");
    };
    drop(stalled);
    let mut items = 0;
    while items < 8 {
        let event = waiting.next_within(EVENT_TIMEOUT).await?;
        ensure!(event.kind == "state", "{event:?}");
        items += event.data.matches("large/").count();
    }
    Ok(())
}
