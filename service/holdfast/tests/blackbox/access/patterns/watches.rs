//! A watch shows only what its caller may read at that moment.

use anyhow::{Result, ensure};
use holdfast_tests::harness::{AccessMode, Binary, Cluster, NodeOptions, Security};
use serde_json::{Value, json};

use super::fixture::{TIMEOUT, TestCaller, shared_cluster, texts};

#[tokio::test]
async fn watch_of_one_key_shows_no_other() -> Result<()> {
    let cluster = shared_cluster().await?;
    let admin = TestCaller::admin(&cluster, "one-key").await?;
    let user = admin.add_user(&cluster, "user", &["read keys app/a", "read keys app/b/*"]).await?;
    // A prefix that equals the key also matches longer keys.
    for query in ["prefix=app/a", "prefix=app/b", "prefix=app/b/&prefix=app/c", "initial=state"] {
        user.get(&format!("watch?{query}"), 403).await?;
    }
    user.get("config?prefix=app/a", 403).await?;

    let mut stream = user.watch("watch?prefix=app/b/").await?;
    let puts = ["app/ab", "app/b/1", "app/b0"].map(|key| json!({ "put": { "key": key, "value": "x" } }));
    admin.call("POST", "txn", json!({ "success": puts }), 200).await?;
    let event: Value = stream.next_non_progress(TIMEOUT).await?.parse()?;
    assert_eq!(texts(&event["changes"], "key"), ["app/b/1"]);
    Ok(())
}

/// Withdraws the right of an open watch, and checks that it ends before the next change.
async fn revoke_open_watch(cluster: &Cluster) -> Result<()> {
    let admin = TestCaller::admin(cluster, "revoked").await?;
    let user = admin.add_user(cluster, "user", &["read keys *"]).await?;
    let mut stream = user.watch("watch").await?;
    admin.set_rules("user", &["write keys *"]).await?;
    admin.call("PUT", "config/before", json!("x"), 201).await?;
    let event = stream.next_non_progress(TIMEOUT).await?;
    ensure!(event.kind == "change", "a policy change that keeps the right ended the watch: {event:?}");

    admin.set_rules("user", &["read keys before"]).await?;
    admin.call("PUT", "config/after", json!("x"), 201).await?;
    let event = stream.next_non_progress(TIMEOUT).await?;
    ensure!(event.kind == "error", "an event after the revocation: {event:?}");
    let problem: Value = event.parse()?;
    ensure!(problem["code"] == "forbidden" && stream.next().await?.is_none(), "{problem}");

    // The position in the error loses no change.
    admin.set_rules("user", &["read keys *"]).await?;
    let mut resumed = user.resume("watch", problem["resume"].as_str()).await?;
    let event: Value = resumed.next_non_progress(TIMEOUT).await?.parse()?;
    ensure!(texts(&event["changes"], "key") == ["after"], "{event}");

    let mut idle = user.watch("watch").await?;
    admin.call("DELETE", "/access/tokens/revoked-user", Value::Null, 200).await?;
    let problem: Value = idle.next_non_progress(TIMEOUT).await?.parse()?;
    ensure!(problem["code"] == "unauthenticated", "{problem}");
    Ok(())
}

#[tokio::test]
async fn watch_ends_at_revocation() -> Result<()> {
    revoke_open_watch(&*shared_cluster().await?).await
}

#[tokio::test]
async fn a_watch_that_is_not_checked_again_is_caught() -> Result<()> {
    let env = vec![("HOLDFAST_SEEDED_BUG".to_owned(), "watch-not-rechecked".to_owned())];
    let binary = Binary::locate_seeded()?;
    let options = NodeOptions { args: Vec::new(), env };
    let cluster =
        Cluster::start_secured(&binary, 1, AccessMode::Enforced, &Security::generate()?, &options).await?;
    let error = revoke_open_watch(&cluster).await.expect_err("the seeded bug is caught");
    assert!(error.to_string().starts_with("an event after the revocation"), "{error:#}");
    Ok(())
}

#[tokio::test]
async fn the_history_of_an_ended_session_shows_no_lock_that_the_caller_may_not_read() -> Result<()> {
    let cluster = shared_cluster().await?;
    let admin = TestCaller::admin(&cluster, "session-watch").await?;
    let user = admin.add_user(&cluster, "user", &["acquire locks *"]).await?;
    user.call("PUT", "/sessions/watched", json!({ "ttl_ms": 600_000 }), 201).await?;
    let mut live = user.watch("/sessions/watched/events").await?;
    let start = live.next_within(TIMEOUT).await?.id;
    for lock in ["own", "classified"] {
        user.call("PUT", &format!("locks/{lock}/claims/a"), json!({ "session": "watched" }), 201).await?;
    }
    admin.set_rules("user", &["acquire locks own"]).await?;
    user.call("DELETE", "/sessions/watched", Value::Null, 204).await?;
    // The owner's open watch still reports that it has lost the lock.
    while let Some(event) = live.next().await? {
        assert_ne!(event.kind, "error", "{event:?}");
    }

    let mut history = user.resume("/sessions/watched/events", start.as_deref()).await?;
    for kind in ["change", "error"] {
        let event = history.next_non_progress(TIMEOUT).await?;
        assert!(event.kind == kind && !event.data.contains("classified"), "{event:?}");
    }
    Ok(())
}
