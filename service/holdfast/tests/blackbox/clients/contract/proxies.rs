//! The rules of C2 that make a proxy with its default settings harmless.

use anyhow::{Context, Result, ensure};
use holdfast_api::query::ReadQuery;
use serde_json::json;

use super::case::during;
use super::live_config::publish;
use super::watches::{expect_next, watch};
use super::{
    Action, CLAIMS, ContractCase, KEEPALIVES, LONG_MS, TTL_MS, at, for_each_client, for_each_holder,
};

/// The statuses of an ingress that has lost its route, a default backend, a firewall, and an API gateway.
const STATUSES: [u16; 4] = [404, 200, 403, 400];

/// The gateway's error resembles a problem document.
fn foreign(status: u16) -> Action {
    match status {
        400 => Action::response(
            status,
            &["Content-Type: application/json"],
            r#"{"status":400,"code":"no_route"}"#,
        ),
        _ => Action::page(status),
    }
}

/// Puts a web server at one endpoint, and runs a step that must meet it.
async fn with_page(
    case: &ContractCase,
    endpoint: usize,
    status: u16,
    step: impl Future<Output = Result<()>>,
) -> Result<()> {
    case.tap.reset();
    case.tap.on(at(endpoint, ""), foreign(status));
    Box::pin(step).await.with_context(|| format!("with a plain {status} at endpoint {endpoint}"))?;
    ensure!(case.tap.count(at(endpoint, "")) > 0, "no call began at endpoint {endpoint}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_a_response_that_is_not_from_a_node_fails_no_call() -> Result<()> {
    for_each_holder(async |case| {
        for status in STATUSES {
            let first = if case.is_lock_run() { 0 } else { case.tap.current() };
            let acquire = async { case.expect_grant(&case.call("lock", json!({})).await?).await };
            with_page(case, first, status, acquire).await?;
            let release = async {
                case.call("release", json!({})).await?;
                ensure!(case.status().await?.lock.holders.is_empty(), "the lock was not released");
                Ok(())
            };
            with_page(case, case.tap.current(), status, release).await?;
            if !case.is_lock_run() {
                let write = async { case.driver.call(case.put_command()).await.map(drop) };
                with_page(case, case.tap.current(), status, write).await?;
                let read = async {
                    let item = case.driver.call(json!({ "op": "get", "key": case.name })).await?;
                    ensure!(item["value"] == "v", "it has read {item}");
                    Ok(())
                };
                with_page(case, case.tap.current(), status, read).await?;
            }
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_a_response_that_is_not_from_a_node_costs_no_lock() -> Result<()> {
    for_each_holder(async |case| {
        case.call("lock", json!({ "ttl_ms": TTL_MS })).await?;
        for status in STATUSES {
            let renewal = async {
                case.tap.wait_success(KEEPALIVES).await?;
                case.expect_holding(1).await
            };
            with_page(case, case.tap.current(), status, renewal).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_a_response_that_is_not_from_a_node_ends_no_watch() -> Result<()> {
    for_each_client(async |case| {
        for status in STATUSES {
            case.put("key", "old").await?;
            // A read makes it certain where the watch begins.
            case.driver.call(json!({ "op": "get", "key": case.below("key") })).await?;
            let start = async {
                watch(case, &case.driver).await?;
                expect_next(&case.driver, &["old"]).await
            };
            with_page(case, case.tap.current(), status, start).await?;

            case.tap.reset();
            case.tap.on_next(2, "/watch", foreign(status));
            case.tap.disconnect();
            case.put("key", "new").await?;
            expect_next(&case.driver, &["new"])
                .await
                .with_context(|| format!("resume after a plain {status}"))?;
            ensure!(case.tap.count("/watch") > 2, "the watch did not connect again");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_a_request_that_is_too_large_for_a_proxy_fails_within_a_round() -> Result<()> {
    for_each_client(async |case| {
        for status in [413, 414, 431] {
            case.tap.reset();
            case.tap.on("PUT", Action::page(status));
            let result = case.driver.send(&case.put_command()).await?;
            ensure!(!result["error"].is_null(), "{status}: {result}");
            let attempts = case.tap.count("PUT");
            ensure!(attempts <= 3, "{attempts} attempts after a {status}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_no_request_asks_for_a_silence_of_more_than_25_s() -> Result<()> {
    for_each_holder(async |case| {
        let mut waits = vec![json!({ "forever": true }), json!({ "wait_ms": LONG_MS })];
        if !case.is_lock_run() {
            waits.push(json!({ "wait_ms": LONG_MS, "also": [case.below("second")] }));
            publish(case, "first").await?;
            case.driver.call(json!({ "op": "live", "release": case.below("app/") })).await?;
            case.tap.wait_for("a report that waits", 1, "/consumers", |it| it.wait_ms() > 0).await?;
        }
        for wait in waits {
            let rival = case.take_over().await?;
            let earlier = case.tap.requests("PUT").iter().filter(|it| it.wait_ms() > 0).count();
            let release = async {
                case.tap.wait_for("a request that waits", earlier + 1, "PUT", |it| it.wait_ms() > 0).await?;
                Ok(rival.release().await?)
            };
            during(case.call("lock", wait), release).await?;
            case.call("release", json!({})).await?;
        }
        let long = case.tap.requests("").into_iter().find(|it| it.wait_ms() > 25_000);
        ensure!(long.is_none(), "{long:?}");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c2_names_survive_a_proxy_that_decodes_paths() -> Result<()> {
    for_each_holder(async |case| {
        // Like nginx, it also merges slashes.
        case.tap
            .on("", Action::EditPath(|path| path.replace("%2F", "/").replace("%3A", ":").replace("//", "/")));
        // Decoded, the second is the path of a claim. The third has no slash.
        for lock in
            [format!("https://example.org/{}", case.name), case.below("claims/a"), format!("ä{}", case.name)]
        {
            let granted = case.call("lock", json!({ "lock": lock })).await?;
            let status = case.admin.get_lock_status("default", &lock, &ReadQuery::default()).await?.value;
            ensure!(granted["token"] == status.lock.last_token, "{granted} is not a grant of {lock}");
            case.call("release", json!({ "lock": lock })).await?;
        }
        if !case.is_lock_run() {
            case.driver.call(json!({ "op": "put", "key": case.below("a b"), "value": "v" })).await?;
        }
        ensure!(case.tap.requests(CLAIMS).iter().all(|it| it.path().contains('%')));
        for request in case.tap.requests("").iter().filter(|it| it.path().contains('%')) {
            let repeated = request.header("Holdfast-Path");
            ensure!(repeated == Some(request.path()), "Holdfast-Path is {repeated:?} in {request:?}");
        }
        Ok(())
    })
    .await
}
