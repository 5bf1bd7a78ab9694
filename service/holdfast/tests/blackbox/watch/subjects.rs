//! Streams of locks, elections and sessions.

use anyhow::{Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};

use crate::watch::fixture::{EVENT_TIMEOUT, WatchFixture, code, data, id_of, start_position};

const LOCK: &str = "/v1/namespaces/default/locks/jobs%2Fa";
const ELECTION: &str = "/v1/namespaces/default/elections/jobs%2Fa";

async fn sessions(nodes: &WatchFixture, ids: &[&str]) -> Result<()> {
    for id in ids {
        nodes.done(Method::PUT, &format!("/v1/sessions/{id}"), json!({"ttl_ms": 60_000})).await?;
    }
    Ok(())
}

/// Creates a claim that may stay queued, and returns the revision after it.
async fn claim(nodes: &WatchFixture, place: &str, id: &str, session: &str) -> Result<u64> {
    let body = json!({"session": session, "wait_ms": 1, "keep_waiting": true});
    nodes.done(Method::PUT, &format!("{place}/{id}"), body).await
}

fn op(event: &Value) -> Value {
    event["changes"][0].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_and_election_streams_report_queueing_grants_and_releases() -> Result<()> {
    let nodes = WatchFixture::start(1, &[]).await?;
    sessions(&nodes, &["s1", "s2"]).await?;
    // The lock and the election share a name and nothing else.
    let mut quiet = nodes.open("/v1/namespaces/default/locks/jobs/events").await?;
    start_position(&mut quiet).await?;
    for (place, claims) in [(LOCK, format!("{LOCK}/claims")), (ELECTION, format!("{ELECTION}/candidates"))] {
        let mut stream = nodes.open(&format!("{place}/events?initial=state")).await?;
        let event = stream.next_within(EVENT_TIMEOUT).await?;
        let state = data(&event, "state")?;
        let empty = json!([]);
        ensure!(state["lock"]["name"] == "jobs/a" && state["lock"]["holders"] == empty, "{event:?}");
        ensure!(id_of(&event)?.revision == state["revision"], "{event:?}");

        let token = claim(&nodes, &claims, "c1", "s1").await?;
        let event = stream.next_non_progress(EVENT_TIMEOUT).await?;
        let granted = json!({"op": "granted", "claim": "c1", "session": "s1", "mode": "exclusive", "fencing_token": token});
        ensure!(op(&data(&event, "change")?) == granted, "{event:?}");
        claim(&nodes, &claims, "c2", "s2").await?;
        let event = stream.next_non_progress(EVENT_TIMEOUT).await?;
        ensure!(
            op(&data(&event, "change")?)
                == json!({"op": "queued", "claim": "c2", "session": "s2", "mode": "exclusive"})
        );

        nodes.done(Method::DELETE, &format!("{claims}/c1"), ()).await?;
        let event = stream.next_non_progress(EVENT_TIMEOUT).await?;
        let ended = json!({"op": "ended", "claim": "c1", "session": "s1", "reason": "released", "fencing_token": token});
        ensure!(op(&data(&event, "change")?) == ended, "{event:?}");
        let event = stream.next_non_progress(EVENT_TIMEOUT).await?;
        let next = op(&data(&event, "change")?);
        ensure!(next["op"] == "granted" && next["claim"] == "c2", "{event:?}");
        ensure!(next["fencing_token"] == id_of(&event)?.revision, "{event:?}");

        let mut from_history = nodes.open(&format!("{place}/events?from_revision={token}")).await?;
        let ops: Vec<String> = {
            let mut ops = Vec::new();
            for _ in 0..4 {
                let event = from_history.next_non_progress(EVENT_TIMEOUT).await?;
                ops.push(op(&data(&event, "change")?)["op"].as_str().unwrap_or_default().to_owned());
            }
            ops
        };
        ensure!(ops == ["granted", "queued", "ended", "granted"], "{place}: {ops:?}");
        nodes.done(Method::DELETE, &format!("{claims}/c2"), ()).await?;
    }
    let event = quiet.next_within(EVENT_TIMEOUT).await?;
    ensure!(event.kind == "progress", "a stream about another lock: {event:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_stream_reports_its_claims_and_ends_with_it() -> Result<()> {
    let nodes = WatchFixture::start(1, &[]).await?;
    sessions(&nodes, &["s1", "s2"]).await?;
    let mut stream = nodes.open("/v1/sessions/s2/events?initial=state").await?;
    let event = stream.next_within(EVENT_TIMEOUT).await?;
    let state = data(&event, "state")?;
    ensure!(state["session"]["id"] == "s2" && state["session"]["claims"] == json!([]), "{event:?}");
    let claims = format!("{LOCK}/claims");
    claim(&nodes, &claims, "c1", "s1").await?;
    claim(&nodes, &claims, "c2", "s2").await?;
    nodes.done(Method::DELETE, "/v1/sessions/s1", ()).await?;
    let ended = nodes.done(Method::DELETE, "/v1/sessions/s2", ()).await?;
    let mut received = Vec::new();
    let mut last = String::new();
    while let Some(event) = stream.next().await? {
        if event.kind == "change" {
            received.extend(data(&event, "change")?["changes"].as_array().cloned().unwrap_or_default());
        }
        last = event.id.unwrap_or_default();
    }
    let token = received.get(1).map(|granted| granted["fencing_token"].clone()).unwrap_or_default();
    let place = |op: &str| json!({"op": op, "namespace": "default", "lock": "jobs/a", "claim": "c2"});
    let mut granted = place("granted");
    granted["fencing_token"] = token.clone();
    let mut released = place("ended");
    released["fencing_token"] = token;
    released["reason"] = "released".into();
    let over = json!({"op": "session-ended", "session": "s2", "reason": "released"});
    ensure!(received == [place("queued"), granted, released, over], "{received:?}");
    ensure!(last.ends_with(&format!("-{ended}")), "{last} is not the end at {ended}");

    // A client that has seen the end gets `session-expired`; one that has not gets the remaining events.
    for (path, id) in [("/v1/sessions/s2/events", None), ("/v1/sessions/s2/events", Some(last.as_str()))] {
        let rejected = nodes.rejected(path, id).await?;
        ensure!(code(&rejected) == (410, "session-expired"), "{id:?}: {rejected:?}");
    }
    let mut rest = nodes.open(&format!("/v1/sessions/s2/events?from_revision={ended}")).await?;
    let event = rest.next_non_progress(EVENT_TIMEOUT).await?;
    ensure!(event.data.contains("session-ended"), "{event:?}");
    ensure!(rest.next().await?.is_none(), "more after the end");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_stream_of_an_implicit_session_starts_with_its_creation() -> Result<()> {
    let nodes = WatchFixture::start(1, &[]).await?;
    let made = nodes.send(Method::PUT, &format!("{LOCK}/claims/c"), json!({"ttl_ms": 60_000})).await?;
    let session =
        serde_json::from_str::<Value>(&made.body)?["session"].as_str().unwrap_or_default().to_owned();
    let path = format!("/v1/sessions/{session}/events?from_revision={}", made.revision);
    let mut stream = nodes.open(&path).await?;
    let event = stream.next_non_progress(EVENT_TIMEOUT).await?;
    let changes = data(&event, "change")?["changes"].clone();
    ensure!(changes[0] == json!({"op": "created", "session": session, "ttl_ms": 60_000}), "{event:?}");
    ensure!(changes[1]["op"] == "granted" && changes[1]["claim"] == "c", "{event:?}");
    Ok(())
}
