//! The rules for watches.

use anyhow::{Context, Result, ensure};
use holdfast_api::{ErrorCode, Problem};
use holdfast_tests::harness::{Binary, Polled, Scratch, poll};
use reqwest::Method;
use serde_json::{Value, json};

use super::case::{during, soon};
use super::{Action, ContractCase, EVENT_TIMEOUT, at, for_each, for_each_client};
use crate::clients::driver::{Driver, LOCK_RUN};
use crate::clients::without_settings;

const WATCHES: &str = "GET /watch";

/// Starts a watch of the keys below the client's name.
pub(super) async fn watch(case: &ContractCase, driver: &Driver) -> Result<()> {
    driver.call(json!({ "op": "watch", "key": case.below("") })).await.map(drop)
}

pub(super) async fn expect_next(driver: &Driver, values: &[&str]) -> Result<()> {
    let event = soon(driver.call(json!({ "op": "next" }))).await?;
    ensure!(event["values"] == json!(values), "the next event is {event}, not {values:?}");
    Ok(())
}

/// Returns the id of an event of a made-up history.
fn event_id(revision: u64) -> String {
    format!("14f14b01394b40-{revision}")
}

fn event(id: Option<u64>, name: &str, data: &Value) -> String {
    let id = id.map(|revision| format!("id: {}\n", event_id(revision))).unwrap_or_default();
    format!("{id}event: {name}\ndata: {data}\n\n")
}

fn item(case: &ContractCase, value: &str, revision: u64) -> Value {
    json!({
        "key": case.below(value), "value": value, "content_type": "text/plain",
        "create_revision": revision, "mod_revision": revision, "version": 1,
    })
}

/// Returns a part of the state at revision 5.
fn state(case: &ContractCase, value: &str, is_last: bool) -> String {
    event(
        is_last.then_some(5),
        "state",
        &json!({ "revision": 5, "items": [item(case, value, 5)], "more": !is_last }),
    )
}

fn change(case: &ContractCase, value: &str, revision: u64) -> String {
    let mut put = item(case, value, revision);
    put["op"] = json!("put");
    event(Some(revision), "change", &json!({ "revision": revision, "changes": [put] }))
}

fn error(code: ErrorCode) -> String {
    event(None, "error", &json!(Problem::new(code, "ended by the test")))
}

/// Adds a rule for one more watch request: it gets these events, and then its connection is closed.
async fn stream(case: &ContractCase, events: &[String]) -> Result<()> {
    let response = case.request(Method::GET, "locks", &json!(null)).await?;
    let cluster = response.headers().get("Cluster-Id").context("a node names its cluster")?.to_str()?;
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nCluster-Id: {cluster}\r\nConnection: close"
    );
    case.tap.on_next(1, WATCHES, Action::Respond(format!("{head}\r\n\r\n{}", events.concat())));
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c18_a_watch_resumes_after_its_last_id_and_discards_a_state_that_is_cut_short() -> Result<()> {
    for_each_client(async |case| {
        // The first request of a JVM can be slow enough to be hedged, and the second attempt would take a stream of the script.
        case.driver.call(case.put_command()).await?;
        let progress = event(Some(7), "progress", &json!({ "revision": 7 }));
        stream(case, &[state(case, "cut", false)]).await?;
        stream(case, &[state(case, "a", false), state(case, "b", true), progress]).await?;
        stream(case, &[change(case, "c", 8), error(ErrorCode::NoLeader)]).await?;
        stream(case, &[change(case, "d", 9), error(ErrorCode::Unauthenticated)]).await?;
        stream(case, &[change(case, "e", 10)]).await?;
        case.tap.on(WATCHES, Action::Freeze);
        watch(case, &case.driver).await?;
        for values in [&["a", "b"][..], &["c"], &["d"], &["e"]] {
            expect_next(&case.driver, values).await?;
        }

        let requests = case.tap.requests(WATCHES);
        for (request, id) in requests.iter().zip([None, None, Some(7), Some(8), Some(9)]) {
            let sent = request.header("Last-Event-ID");
            ensure!(
                sent == id.map(event_id).as_deref(),
                "Last-Event-ID is {sent:?}, not that of revision {id:?}"
            );
        }
        ensure!(requests[1].text.contains("initial=state"), "it has not asked for the state again");
        ensure!(
            requests[3].endpoint != requests[2].endpoint,
            "it has stayed at its endpoint after an error event"
        );
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c18_a_silent_stream_goes_on_at_the_next_endpoint() -> Result<()> {
    for_each_client(async |case| {
        case.put("key", "old").await?;
        watch(case, &case.driver).await?;
        expect_next(&case.driver, &["old"]).await?;
        let frozen = case.tap.current();
        case.tap.reset();
        case.tap.on(at(frozen, ""), Action::Freeze);
        case.put("key", "new").await?;
        expect_next(&case.driver, &["new"]).await?;
        ensure!(case.tap.count(at(frozen, WATCHES)) == 0, "it has tried the frozen endpoint again");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c18_a_watch_waits_for_its_token_file_to_be_replaced() -> Result<()> {
    for_each_client(async |case| {
        let scratch = Scratch::new()?;
        let file = scratch.path().join("token");
        std::fs::write(&file, "old-token")?;
        let variables =
            [("HOLDFAST_ENDPOINT", &*case.tap.url(0)), ("HOLDFAST_TOKEN_FILE", &file.to_string_lossy())];
        let driver = case.driver_with(&variables).await?;
        stream(case, &[state(case, "a", true), error(ErrorCode::Unauthenticated)]).await?;
        case.tap.on("old-token", Action::problem(ErrorCode::Unauthenticated));
        stream(case, &[change(case, "b", 6)]).await?;
        case.tap.on(WATCHES, Action::Freeze);
        watch(case, &driver).await?;
        expect_next(&driver, &["a"]).await?;
        let replace = async {
            case.tap.wait_for("retries after a 401", 5, WATCHES, |_| true).await?;
            Ok(std::fs::write(&file, "new-token")?)
        };
        during(expect_next(&driver, &["b"]), replace).await.map(drop)
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c18_a_gap_in_the_history_is_passed_on_to_the_program() -> Result<()> {
    for_each_client(async |case| {
        for code in [ErrorCode::RevisionCompacted, ErrorCode::HistoryChanged] {
            for is_event in [true, false] {
                case.tap.reset();
                let last = if is_event { error(code) } else { String::new() };
                stream(case, &[state(case, "a", true), last]).await?;
                case.tap.on(WATCHES, if is_event { Action::Freeze } else { Action::problem(code) });
                watch(case, &case.driver).await?;
                expect_next(&case.driver, &["a"]).await?;
                soon(case.driver.expect_error(json!({ "op": "next" }), code.as_str())).await?;
            }
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn a_stale_sync_does_not_go_back_to_the_state_of_a_node_that_lags() -> Result<()> {
    for_each(&[LOCK_RUN], async |case| {
        while case.put("key", "v").await? <= 5 {}
        let scratch = Scratch::new()?;
        let log = scratch.path().join("log");
        let mut sync = without_settings(Binary::locate()?.path());
        sync.args(["config", "sync", "--stale", "--endpoint", &case.tap.url(0), &case.below("")]);
        let _sync = sync.arg(scratch.path().join("files")).stderr(std::fs::File::create(&log)?).spawn()?;
        let wait_logged = async |text: &str| {
            poll(text, EVENT_TIMEOUT, async || match std::fs::read_to_string(&log) {
                Ok(logged) if logged.contains(text) => Polled::Ready(logged),
                other => Polled::NotYet(format!("{other:?}")),
            })
            .await
        };
        wait_logged("synced revision").await?;
        case.tap.wait_success(WATCHES).await?;

        stream(case, &[error(ErrorCode::RevisionCompacted)]).await?;
        stream(case, &[state(case, "lagging", true)]).await?;
        stream(case, &[change(case, "later", 1_000)]).await?;
        case.tap.on(WATCHES, Action::Freeze);
        case.tap.disconnect();
        let logged = wait_logged("synced revision 1000 ").await?;
        ensure!(!logged.contains("synced revision 5 "), "{logged}");
        Ok(())
    })
    .await
}
