//! How streams end.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_tests::harness::{Metrics, Polled, poll};
use reqwest::Method;
use serde_json::json;

use crate::watch::fixture::{EVENT_TIMEOUT, WatchFixture, code, data, id_of, start_position};

/// A node with open streams must stop within this time, which is far below its shutdown deadline.
const STOP_MAX: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_node_ends_its_streams_with_a_resume_position() -> Result<()> {
    let mut nodes = WatchFixture::start(3, &[]).await?;
    let path = "/v1/namespaces/default/watch";
    let mut streams = Vec::new();
    for _ in 0..20 {
        streams.push(nodes.open_after(1, path, None).await?);
    }
    let written = nodes.put("a", "1").await?;
    for stream in &mut streams {
        ensure!(
            id_of(&stream.next_non_progress(EVENT_TIMEOUT).await?)?.revision == written,
            "the write is missing"
        );
    }
    let terminated = Instant::now();
    nodes.cluster.node_mut(1).terminate()?;
    let mut resume = None;
    for stream in &mut streams {
        let event = stream.next_non_progress(EVENT_TIMEOUT).await?;
        let problem = data(&event, "error")?;
        ensure!(problem["code"] == "shutting-down" && event.id.is_none(), "{event:?}");
        resume = problem["resume"].as_str().map(str::to_owned);
        ensure!(stream.next().await?.is_none(), "more after an error");
    }
    let status = nodes.cluster.node_mut(1).wait_exit(STOP_MAX).await?;
    ensure!(
        status.code() == Some(0) && terminated.elapsed() < STOP_MAX,
        "{status} after {:?}",
        terminated.elapsed()
    );
    let missed = nodes.put("a", "2").await?;
    let mut resumed = nodes.open_after(2, path, resume.as_deref()).await?;
    ensure!(
        id_of(&resumed.next_non_progress(EVENT_TIMEOUT).await?)?.revision == missed,
        "{missed} is not the next one"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_ends_with_its_namespace_and_a_recreated_one_has_no_history() -> Result<()> {
    let nodes = WatchFixture::start(1, &[]).await?;
    let namespace = "/v1/namespaces/blue";
    let key = "/v1/namespaces/blue/config/a";
    nodes.done(Method::PUT, namespace, json!({})).await?;
    let put = nodes.done(Method::PUT, key, crate::watch::fixture::RequestBody::Bytes(b"1".to_vec())).await?;
    let mut keys = nodes.open("/v1/namespaces/blue/watch").await?;
    let mut lock = nodes.open("/v1/namespaces/blue/locks/l/events").await?;
    let seen = start_position(&mut keys).await?;
    nodes.done(Method::DELETE, key, ()).await?;
    nodes.done(Method::DELETE, namespace, ()).await?;
    ensure!(
        data(&keys.next_non_progress(EVENT_TIMEOUT).await?, "change")?["changes"][0]["op"] == "delete",
        "no delete"
    );
    for stream in [&mut keys, &mut lock] {
        let event = stream.next_non_progress(EVENT_TIMEOUT).await?;
        let problem = data(&event, "error")?;
        ensure!(problem["code"] == "namespace-not-found" && problem.get("resume").is_none(), "{event:?}");
        ensure!(stream.next().await?.is_none(), "more after an error");
    }
    let again = nodes.done(Method::PUT, namespace, json!({})).await?;
    for (path, id) in [
        (format!("/v1/namespaces/blue/watch?from_revision={put}"), None),
        ("/v1/namespaces/blue/watch".to_owned(), Some(seen.to_string())),
        (format!("/v1/namespaces/blue/locks/l/events?from_revision={put}"), None),
    ] {
        let rejected = nodes.rejected(&path, id.as_deref()).await?;
        ensure!(code(&rejected) == (410, "revision-compacted"), "{path}: {rejected:?}");
        ensure!(rejected.problem["revision"] == again, "{path}: {rejected:?}, created at {again}");
    }
    nodes.open(&format!("/v1/namespaces/blue/watch?from_revision={again}")).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stream_gauge_follows_connects_and_disconnects() -> Result<()> {
    let nodes = WatchFixture::start(1, &[]).await?;
    let ops = nodes.cluster.nodes()[0].ops_url();
    let open = async || -> Result<f64> {
        let metrics = Metrics::scrape(nodes.cluster.http(), &ops).await?;
        Ok(metrics.value("holdfast_watch_streams", &[]).unwrap_or(f64::NAN))
    };
    let mut streams = Vec::new();
    for _ in 0..5 {
        let mut stream = nodes.open("/v1/namespaces/default/watch").await?;
        start_position(&mut stream).await?;
        streams.push(stream);
    }
    ensure!((open().await? - 5.0).abs() < 0.5, "{} streams are open", open().await?);
    drop(streams);
    poll("the streams to be forgotten", EVENT_TIMEOUT, async || match open().await {
        Ok(open) if open < 0.5 => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}
