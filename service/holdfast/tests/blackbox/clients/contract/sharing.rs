//! The rules for threads and processes.

use anyhow::{Result, ensure};
use serde_json::json;

use super::{LONG_MS, for_each_client};
use crate::clients::journal::check_no_overlap;

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c13_the_users_of_a_session_take_turns() -> Result<()> {
    const WORKERS: [&str; 4] = ["a", "b", "c", "d"];
    const ROUNDS: usize = 8;
    for_each_client(1, async |case| {
        case.session(LONG_MS, 0).await?;
        for worker in WORKERS {
            let work = json!({ "worker": worker, "session": "s", "rounds": ROUNDS, "work_ms": 40, "wait_ms": LONG_MS });
            case.call("work", work).await?;
        }
        for worker in WORKERS {
            case.driver.event(worker, "done").await?;
        }
        let mut events = case.driver.events();
        ensure!(check_no_overlap(&events)? == WORKERS.len() * ROUNDS, "{events:?}");
        events.retain(|event| event.event == "end");
        let order: String = events.iter().map(|event| event.worker.as_str()).collect();
        for worker in WORKERS {
            // One more round may pass before a worker that has released asks again.
            let is_fair = order.split(worker).take(ROUNDS).all(|others| others.len() <= 2 * (WORKERS.len() - 1));
            ensure!(is_fair, "{order}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c14_only_a_wait_that_cannot_succeed_is_refused() -> Result<()> {
    for_each_client(1, async |case| {
        case.session(LONG_MS, 0).await?;
        let nest = |fields| case.command("nest", fields);
        case.driver
            .expect_error(nest(json!({ "session": "s", "wait_ms": LONG_MS })), "would-deadlock")
            .await?;
        case.driver.call(nest(json!({ "shared": true, "wait_ms": LONG_MS }))).await?;
        if case.driver.name != "rust" {
            case.driver.expect_error(nest(json!({ "wait_ms": LONG_MS })), "would-deadlock").await?;
        }
        // Another thread could release a handle.
        case.call("lock", json!({})).await?;
        case.driver.expect_error(case.command("lock", json!({ "wait_ms": 2_500 })), "wait-timeout").await?;
        let warnings = case.driver.file("warnings");
        ensure!(warnings.lines().count() == usize::from(case.driver.name != "rust"), "{warnings}");
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn c15_a_forked_child_has_only_its_own_sessions() -> Result<()> {
    for_each_client(1, async |case| {
        // The runtimes of the other languages do not survive a fork.
        if !case.driver.name.starts_with("python") {
            return Ok(());
        }
        case.session(LONG_MS, 0).await?;
        let granted = case.call("lock", json!({ "session": "s" })).await?;
        let child = case.call("fork", json!({ "session": "s" })).await?;
        ensure!(child["held"] == false && child["in_session"].to_string().contains("fork"), "{child}");
        ensure!(child["token"].as_u64() > granted["token"].as_u64(), "{child}");
        ensure!(case.driver.holding().await? == 1 && case.status().await?.lock.holders.len() == 1);
        Ok(())
    })
    .await
}
