//! A claim can create the session that it names.

use anyhow::{Result, ensure};
use holdfast_tests::harness::Cluster;
use holdfast_tests::harness::openapi::send;
use reqwest::Method;
use serde_json::{Value, json};

const LOCKS: &str = "namespaces/default/locks";

async fn call(
    cluster: &Cluster,
    node: usize,
    method: Method,
    path: &str,
    body: Value,
) -> Result<(u16, Value)> {
    let request = cluster.http().request(method, format!("{}/v1/{path}", cluster.nodes()[node].api_url()));
    let response = send(if body.is_null() { request } else { request.json(&body) }).await?;
    Ok((response.status.as_u16(), serde_json::from_str(&response.text()).unwrap_or_default()))
}

#[tokio::test]
async fn the_session_has_its_settings_and_outlives_the_claim() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    for node in 0..3 {
        let call = async |method, path: &str, body| call(&cluster, node, method, path, body).await;
        let settings = json!({ "ttl_ms": 600_000, "name": "worker", "lock_delay_ms": 7 });
        let body = |id: &str| json!({ "session": format!("{id}-{node}"), "new_session": settings });
        let claim = format!("{LOCKS}/job-{node}/claims/first");
        let (status, granted) = call(Method::PUT, &claim, body("holder")).await?;
        ensure!(status == 201, "{granted}");
        let (status, repeated) = call(Method::PUT, &claim, body("holder")).await?;
        ensure!(status == 200 && repeated["fencing_token"] == granted["fencing_token"], "{repeated}");
        let (_, rejected) =
            call(Method::PUT, &format!("{LOCKS}/job-{node}/claims/second"), body("rival")).await?;
        ensure!(rejected["code"] == "lock-held", "{rejected}");
        let mut set = body("set");
        set["locks"] = json!([{ "name": format!("other-{node}") }]);
        let (status, held) =
            call(Method::PUT, &format!("namespaces/default/lock-sets/set-{node}"), set).await?;
        ensure!(status == 201, "{held}");

        ensure!(call(Method::DELETE, &claim, Value::Null).await?.0 == 204);
        for id in ["holder", "rival", "set"] {
            let (_, session) = call(Method::GET, &format!("sessions/{id}-{node}"), Value::Null).await?;
            for field in ["ttl_ms", "name", "lock_delay_ms"] {
                ensure!(session[field] == settings[field], "{session}");
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_session_that_cannot_be_created_leaves_the_lock_free() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    ensure!(call(&cluster, 0, Method::DELETE, "sessions/ended", Value::Null).await?.0 == 204);
    ensure!(call(&cluster, 0, Method::PUT, "sessions/live", json!({})).await?.0 == 201);
    for (body, code, pointer) in [
        (json!({ "session": "live", "new_session": { "lock_delay_ms": 7 } }), "session-exists", None),
        (json!({ "session": "ended", "new_session": {} }), "session-expired", None),
        (json!({ "session": "c-7", "new_session": {} }), "invalid-name", None),
        (json!({ "ttl_ms": 1_000, "new_session": {} }), "invalid-field", Some("/new_session")),
        (
            json!({ "session": "a", "new_session": { "ttl_ms": 1 } }),
            "out-of-range",
            Some("/new_session/ttl_ms"),
        ),
    ] {
        let (_, problem) = call(&cluster, 0, Method::PUT, &format!("{LOCKS}/job/claims/a"), body).await?;
        ensure!(problem["code"] == code && problem["pointer"].as_str() == pointer, "{problem}");
    }
    let (_, lock) = call(&cluster, 0, Method::GET, &format!("{LOCKS}/job"), Value::Null).await?;
    ensure!(lock["holders"] == json!([]), "{lock}");
    Ok(())
}

#[tokio::test]
async fn every_kind_of_claim_rejects_a_session_that_exists_with_other_settings() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    ensure!(call(&cluster, 0, Method::PUT, "sessions/live", json!({ "ttl_ms": 600_000 })).await?.0 == 201);
    let claim = json!({ "session": "live", "new_session": { "lock_delay_ms": 7 } });
    let mut set = claim.clone();
    set["locks"] = json!([{ "name": "job" }]);
    for (method, path, body) in [
        (Method::POST, "locks/job/claims", &claim),
        (Method::POST, "elections/chair/candidates", &claim),
        (Method::PUT, "elections/chair/candidates/a", &claim),
        (Method::PUT, "lock-sets/a", &set),
    ] {
        let path = format!("namespaces/default/{path}");
        let (status, problem) = call(&cluster, 0, method, &path, body.clone()).await?;
        ensure!(status == 409 && problem["code"] == "session-exists", "{path}: {problem}");
    }
    let (_, session) = call(&cluster, 0, Method::GET, "sessions/live", Value::Null).await?;
    ensure!(session["claims"] == json!([]), "{session}");
    Ok(())
}

#[tokio::test]
async fn a_rejection_does_not_deny_that_the_session_was_created() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let body = json!({ "session": "a", "new_session": {} });
    let (status, problem) =
        call(&cluster, 0, Method::PUT, "namespaces/none/locks/job/claims/a", body).await?;
    ensure!(status == 404 && !problem.to_string().contains("nothing was changed"), "{problem}");
    ensure!(call(&cluster, 0, Method::GET, "sessions/a", Value::Null).await?.0 == 200);
    Ok(())
}
