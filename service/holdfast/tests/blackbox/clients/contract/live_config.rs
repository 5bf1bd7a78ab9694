//! The rules for live config.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::ErrorCode;
use holdfast_tests::harness::{Polled, Scratch, poll, soak};
use reqwest::Method;
use serde_json::{Value, json};

use super::case::soon;
use super::{Action, ContractCase, EVENT_TIMEOUT, LONG_MS, TappedRequest, for_each_client};
use crate::clients::driver::Driver;

const REPORTS: &str = "POST /consumers";
/// The time for which a watch retries a 401 if its token is in a file.
const CALL_TIME: Duration = Duration::from_secs(30);

/// Creates a release of `base/` and `app/` with this color, and returns its revision.
async fn create_release(case: &ContractCase, color: &str) -> Result<u64> {
    case.put("base/color", "overridden").await?;
    case.put("base/shape", "round").await?;
    case.put("app/color", color).await?;
    let release = json!({ "prefixes": [case.below("base/"), case.below("app/")] });
    case.api(Method::POST, "releases", release).await?["revision"].as_u64().context("no revision")
}

/// Makes the first release, which is current at once.
pub(super) async fn publish(case: &ContractCase, color: &str) -> Result<u64> {
    let revision = create_release(case, color).await?;
    case.api(Method::POST, "rollout", json!({ "prefix": case.below("app/") })).await?;
    Ok(revision)
}

/// Rolls a further release out, which stays provisional.
async fn roll_out(case: &ContractCase, color: &str) -> Result<u64> {
    let revision = create_release(case, color).await?;
    let rollout = json!({ "prefix": case.below("app/"), "steps": [{ "percent": 50 }], "pause_ms": LONG_MS });
    // The report that withdraws the previous one may still be on its way.
    poll("the rollout to start", EVENT_TIMEOUT, async || {
        match case.api(Method::POST, "rollout", rollout.clone()).await {
            Ok(_) => Polled::Ready(revision),
            Err(error) => Polled::NotYet(format!("{error:#}")),
        }
    })
    .await
}

/// Returns the config of such a release.
fn released(color: &str) -> Value {
    json!({ "color": color, "shape": "round" })
}

/// Starts a live config that follows the releases, unless the fields name prefixes.
async fn start(case: &ContractCase, mut fields: Value) -> Result<()> {
    fields["op"] = json!("live");
    if fields["prefixes"].is_null() {
        fields["release"] = json!(case.below("app/"));
    }
    soon(case.driver.call(fields)).await.map(drop)
}

async fn end(case: &ContractCase) -> Result<()> {
    case.driver.call(json!({ "op": "end_live" })).await.map(drop)
}

async fn config(case: &ContractCase) -> Result<Value> {
    Ok(case.driver.call(json!({ "op": "config" })).await?["config"].take())
}

async fn expect_config(case: &ContractCase, expected: &Value) -> Result<()> {
    let config = config(case).await?;
    ensure!(config == *expected, "the config is {config}, not {expected}");
    Ok(())
}

async fn wait_config(case: &ContractCase, expected: &Value) -> Result<()> {
    poll(&format!("the config {expected}"), EVENT_TIMEOUT, async || match config(case).await {
        Ok(config) if config == *expected => Polled::Ready(()),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

/// Returns whether a report has these fields. An absent one is 0 or false.
fn has(request: &TappedRequest, fields: &Value) -> bool {
    let report = request.body();
    fields.as_object().into_iter().flatten().all(|(name, value)| {
        report[name] == *value || (report[name].is_null() && (*value == 0 || *value == false))
    })
}

/// Waits for this many reports with these fields, and returns all that have them.
async fn wait_reports(case: &ContractCase, count: usize, fields: Value) -> Result<Vec<TappedRequest>> {
    case.tap.wait_for(&format!("reports with {fields}"), count, REPORTS, |it| has(it, &fields)).await
}

fn expect_no_report(case: &ContractCase, fields: &Value) -> Result<()> {
    let found = case.tap.requests(REPORTS).into_iter().find(|it| has(it, fields));
    ensure!(found.is_none(), "a report has {fields}: {found:?}");
    Ok(())
}

/// Waits until a file has other contents than these, and returns them.
async fn wait_saved(cache: &Path, old: &[u8]) -> Result<Vec<u8>> {
    poll("the cache file to be saved", EVENT_TIMEOUT, async || match std::fs::read(cache) {
        Ok(new) if new != old => Polled::Ready(new),
        other => Polled::NotYet(format!("{:?}", other.map(|_| "the old contents"))),
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c19_keys_are_merged_as_layers_followed_and_reported() -> Result<()> {
    for_each_client(async |case| {
        let keys = [
            ("base/db/host", "replaced"),
            ("base/db/user", "kept"),
            ("base/leaf", "replaced"),
            ("base/map/key", "replaced"),
            ("base/other/key", "kept"),
            ("app/db/host", "remote"),
            ("app/leaf/key", "below"),
            ("app/map", "above"),
            ("app/other", "{}"),
        ];
        for (key, value) in keys {
            case.put(key, value).await?;
        }
        let mut expected = json!({
            "db": { "host": "remote", "user": "kept" },
            "leaf": { "key": "below" },
            "map": "above",
            "other": { "key": "kept" },
        });
        start(case, json!({ "prefixes": [case.below("base/"), case.below("app/")], "reject": "poison" }))
            .await?;
        expect_config(case, &expected).await?;

        let revision = case.put("app/map", "changed").await?;
        expected["map"] = json!("changed");
        wait_config(case, &expected).await?;
        let report =
            json!({ "received": revision, "applied": revision, "keys": keys.len(), "released": false });
        wait_reports(case, 1, report).await?;

        let rejected = case.put("app/map", "poison").await?;
        wait_reports(case, 1, json!({ "received": rejected, "applied": revision, "failed": true })).await?;
        expect_config(case, &expected).await?;

        case.tap.reset();
        case.tap.on(REPORTS, Action::problem(ErrorCode::Forbidden));
        for value in ["first", "second"] {
            let revision = case.put("app/map", value).await?;
            expected["map"] = json!(value);
            wait_config(case, &expected).await.context("while its reports are rejected")?;
            wait_reports(case, 1, json!({ "applied": revision })).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c19_an_idle_consumer_reports_every_10_s_and_reports_that_it_leaves() -> Result<()> {
    for_each_client(async |case| {
        publish(case, "blue").await?;
        let follows_keys = json!({ "prefixes": [case.below("app/")] });
        for fields in soak::amount(vec![json!({})], vec![json!({}), follows_keys]) {
            case.tap.reset();
            start(case, fields).await?;
            let is_applied = |it: &TappedRequest| it.body()["applied"].as_u64() > Some(0);
            let first =
                case.tap.wait_for("a report of the config", 1, REPORTS, is_applied).await?[0].arrived_at;
            let is_later = |it: &TappedRequest| it.arrived_at > first + Duration::from_secs(3);
            let next =
                case.tap.wait_for("a report without a change", 1, REPORTS, is_later).await?[0].arrived_at;
            ensure!(
                !soak::is_too_slow(next - first, Duration::from_secs(13)),
                "silent for {:?}",
                next - first
            );
            ensure!(case.tap.count(REPORTS) < 20, "it does not wait between its reports");
            expect_no_report(case, &json!({ "leaving": true }))?;
            end(case).await?;
            wait_reports(case, 1, json!({ "leaving": true })).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c19_without_a_release_a_start_fails_and_a_config_stays() -> Result<()> {
    for_each_client(async |case| {
        case.put("app/color", "not released").await?;
        let live = json!({ "op": "live", "release": case.below("app/") });
        let result = soon(case.driver.send(&live)).await?;
        ensure!(!result["error"].is_null(), "it has started without a release");

        let revision = publish(case, "blue").await?;
        start(case, json!({})).await?;
        expect_config(case, &released("blue")).await?;
        wait_reports(case, 1, json!({ "released": true, "received": revision, "applied": revision })).await?;

        case.tap.reset();
        case.api(Method::DELETE, &format!("release?prefix={}&name=*", case.below("app/")), json!(null))
            .await?;
        wait_reports(case, 1, json!({ "received": 0 })).await?;
        expect_config(case, &released("blue")).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c19_a_release_that_the_callback_rejects_is_withdrawn() -> Result<()> {
    for_each_client(async |case| {
        let good = publish(case, "blue").await?;
        let bad = roll_out(case, "poison").await?;
        start(case, json!({ "reject": "poison" })).await.context("a start during a bad rollout")?;
        expect_config(case, &released("blue")).await?;
        wait_reports(case, 1, json!({ "received": bad, "failed": true })).await?;

        let bad = roll_out(case, "more poison").await?;
        let failed = wait_reports(case, 1, json!({ "received": bad, "failed": true })).await?.remove(0);
        ensure!(failed.body()["error"].as_str().is_some_and(|it| !it.is_empty()), "no error in {failed:?}");
        expect_config(case, &released("blue")).await?;
        let is_back = |it: &TappedRequest| {
            it.arrived_at > failed.arrived_at
                && has(it, &json!({ "received": good, "applied": good, "failed": false }))
        };
        case.tap.wait_for("a report of the current release", 1, REPORTS, is_back).await?;
        expect_no_report(case, &json!({ "applied": bad }))
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c19_the_fifth_failed_health_check_after_a_pass_withdraws_a_release() -> Result<()> {
    for_each_client(async |case| {
        let scratch = Scratch::new()?;
        let health = scratch.path().join("healthy");
        File::create(&health)?;
        publish(case, "blue").await?;
        start(case, json!({ "health_file": health })).await?;
        let revision = roll_out(case, "green").await?;
        wait_config(case, &released("green")).await?;
        let passes = wait_reports(case, 4, json!({ "applied": revision })).await?;
        let took = passes[3].arrived_at - passes[0].arrived_at;
        ensure!(!soak::is_too_slow(took, Duration::from_secs(5)), "four reports took {took:?}");

        case.tap.reset();
        std::fs::remove_file(&health)?;
        let failed = wait_reports(case, 1, json!({ "received": revision, "failed": true })).await?.remove(0);
        let failures =
            wait_reports(case, 1, json!({ "received": revision, "applied": 0, "failed": false })).await?;
        let errors: BTreeSet<_> = failures.iter().map(|it| it.body()["error"].to_string()).collect();
        ensure!(errors.len() == 4 && !errors.contains("null"), "before {failed:?}, it reported {errors:?}");
        wait_config(case, &released("blue")).await
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c19_a_provisional_release_needs_a_pass_and_is_not_saved() -> Result<()> {
    for_each_client(async |case| {
        let scratch = Scratch::new()?;
        let health = scratch.path().join("healthy");
        let cache = scratch.path().join("cache");
        publish(case, "blue").await?;
        start(case, json!({ "health_file": health, "cache": cache })).await?;
        let saved = wait_saved(&cache, b"").await?;
        let first_file = File::open(&cache)?;

        // Failures do not count before the first pass.
        let revision = roll_out(case, "green").await?;
        wait_config(case, &released("green")).await?;
        wait_reports(case, 8, json!({ "received": revision })).await?;
        expect_no_report(case, &json!({ "applied": revision }))?;
        expect_no_report(case, &json!({ "failed": true }))?;
        File::create(&health)?;
        wait_reports(case, 2, json!({ "applied": revision })).await?;
        ensure!(std::fs::read(&cache)? == saved, "it has saved a provisional release");

        case.api(Method::POST, "rollout", json!({ "prefix": case.below("app/"), "action": "promote" }))
            .await?;
        wait_saved(&cache, &saved).await?;
        let file = std::fs::metadata(&cache)?;
        ensure!(file.ino() != first_file.metadata()?.ino(), "it has overwritten the cache file in place");
        ensure!(file.mode() & 0o077 == 0, "the cache file has the mode {:o}", file.mode());
        end(case).await?;

        // The leader gets the reports of the next start, but the client gets no response.
        case.tap.reset();
        case.tap.on("", Action::HoldResponse);
        start(case, json!({ "cache": cache })).await.context("a start from the cache file")?;
        expect_config(case, &released("green")).await?;
        end(case).await?;
        wait_reports(case, 1, json!({ "leaving": true })).await.map(drop)
    })
    .await
}

/// Rejects all requests from now on, and ends those that are open.
fn refuse(case: &ContractCase, code: ErrorCode) {
    case.tap.reset();
    case.tap.on("", Action::problem(code));
    case.tap.disconnect();
}

/// Waits until a live config has this color, and its status and its log name this refusal. Without one, the status must be clear.
async fn wait_status(driver: &Driver, color: &str, refusal: Option<ErrorCode>) -> Result<()> {
    let code = refusal.map(|code| code.to_string());
    let what = format!("the color {color} with the refusal {code:?}");
    poll(&what, CALL_TIME + EVENT_TIMEOUT, async || {
        let status = driver.call(json!({ "op": "config" })).await.unwrap_or_default();
        let log = driver.file("warnings");
        let is_told = match &code {
            Some(code) => status["follow_error"].to_string().contains(code) && log.contains(code),
            None => status["follow_error"].is_null(),
        };
        if is_told && status["config"]["color"] == color {
            return Polled::Ready(());
        }
        Polled::NotYet(format!("{status}, with the log {log:?}"))
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c19_a_refusal_is_in_the_log_and_the_status_and_only_forbidden_stops_a_start() -> Result<()> {
    for_each_client(async |case| {
        let scratch = Scratch::new()?;
        let endpoint = case.tap.url(0);
        publish(case, "blue").await?;
        for (field, value) in
            [("prefixes", json!([case.below("app/")])), ("release", json!(case.below("app/")))]
        {
            let cache = scratch.path().join(field);
            let live = json!({ "op": "live", field: value, "cache": cache });
            let new_driver = async || case.driver_with(&[("HOLDFAST_ENDPOINT", &endpoint)]).await;

            let running = new_driver().await?;
            running.call(live.clone()).await?;
            wait_saved(&cache, b"").await?;
            for code in [ErrorCode::Unauthenticated, ErrorCode::Forbidden] {
                refuse(case, code);
                wait_status(&running, "blue", Some(code)).await.context(field)?;
            }
            let log = running.file("warnings");
            let enough = case.tap.count("") + 4;
            case.tap.wait_for("further attempts", enough, "", |_| true).await?;
            ensure!(running.file("warnings") == log, "it repeats its warning: {}", running.file("warnings"));

            let starting = new_driver().await?;
            starting.expect_error(live.clone(), "forbidden").await.context(field)?;
            refuse(case, ErrorCode::Unauthenticated);
            let without_cache = json!({ "op": "live", field: value });
            starting.expect_error(without_cache, "unauthenticated").await.context(field)?;
            let starting = new_driver().await?;
            soon(starting.call(live)).await.context("a start from the cache file")?;
            wait_status(&starting, "blue", Some(ErrorCode::Unauthenticated)).await.context(field)?;

            case.tap.reset();
            for driver in [&running, &starting] {
                wait_status(driver, "blue", None).await.context(field)?;
            }
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c19_a_token_file_that_is_not_renewed_is_a_refusal_too() -> Result<()> {
    for_each_client(async |case| {
        let scratch = Scratch::new()?;
        let file = scratch.path().join("token");
        std::fs::write(&file, "expiring")?;
        let variables =
            [("HOLDFAST_ENDPOINT", &*case.tap.url(0)), ("HOLDFAST_TOKEN_FILE", &file.to_string_lossy())];
        let driver = case.driver_with(&variables).await?;
        case.put("app/color", "blue").await?;
        driver.call(json!({ "op": "live", "prefixes": [case.below("app/")] })).await?;
        refuse(case, ErrorCode::Unauthenticated);
        case.put("app/color", "green").await?;
        wait_status(&driver, "blue", Some(ErrorCode::Unauthenticated)).await?;
        case.tap.reset();
        wait_status(&driver, "green", None).await
    })
    .await
}
