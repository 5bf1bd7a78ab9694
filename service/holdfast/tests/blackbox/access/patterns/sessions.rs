//! Sessions, claims and waits belong to their subject, and end when it loses its right.

use anyhow::Result;
use holdfast_tests::harness::{AccessMode, Cluster, Polled, poll};
use serde_json::{Value, json};

use super::fixture::{TIMEOUT, TestCaller, shared_cluster, texts};

#[tokio::test]
async fn session_hides_its_keys() -> Result<()> {
    let cluster = shared_cluster().await?;
    let admin = TestCaller::admin(&cluster, "hidden").await?;
    let owner = admin.add_user(&cluster, "owner", &["write keys *", "acquire locks *"]).await?;
    let other = admin.add_user(&cluster, "other", &["write keys public"]).await?;
    let spec = json!({ "ttl_ms": 600_000 });
    owner.call("PUT", "/sessions/hidden", spec.clone(), 201).await?;
    owner.call("PUT", "config/classified?session=hidden", json!("x"), 201).await?;
    owner.call("PUT", "locks/classified/claims/a", json!({ "session": "hidden" }), 201).await?;
    other.call("PUT", "/sessions/hidden-other", spec.clone(), 201).await?;

    for (method, path, body) in [
        ("GET", "", Value::Null),
        ("GET", "?consistency=stale", Value::Null),
        ("GET", "/events?initial=state", Value::Null),
        ("POST", "/keepalive", Value::Null),
        ("POST", "/force-end", json!({})),
        ("DELETE", "", Value::Null),
    ] {
        let problem = other.call(method, &format!("/sessions/hidden{path}"), body, 403).await?;
        assert!(!problem.to_string().contains("classified"), "{problem}");
    }
    assert_eq!(texts(&other.get("/sessions", 200).await?["items"], "id"), ["hidden-other"]);
    let all = admin.get("/sessions?prefix=hidden", 200).await?;
    assert_eq!(texts(&all["items"], "id"), ["hidden", "hidden-other"]);
    let own = other.call("PUT", "/sessions/hidden", spec, 201).await?;
    assert!(!own.to_string().contains("classified") && own["keys"] == 0, "{own}");
    owner.get("config/classified", 200).await?;
    Ok(())
}

#[tokio::test]
async fn follower_forwards_the_caller() -> Result<()> {
    let cluster = shared_cluster().await?;
    let admin = TestCaller::admin(&cluster, "forward").await?;
    let owner = admin.add_user(&cluster, "owner", &["acquire locks *"]).await?;
    let other = admin.add_user(&cluster, "other", &["acquire locks *"]).await?;
    let body = json!({ "ttl_ms": 600_000 });
    for node in 0..3 {
        let claim = format!("locks/at-{node}/claims/a");
        let held = owner.at(&cluster, node).call("PUT", &claim, body.clone(), 201).await?;
        let session = format!("/sessions/{}", held["session"].as_str().expect("a session"));
        let keepalive = format!("{session}/keepalive");
        // Only the leader decides these two, so it must know the caller.
        for (caller, status) in [(&owner, 200), (&other, 403)] {
            caller.at(&cluster, node).call("POST", &keepalive, Value::Null, status).await?;
            caller.at(&cluster, node).get(&session, status).await?;
            let all = caller
                .at(&cluster, node)
                .call("POST", "/keepalives", json!({ "sessions": [held["session"]] }), 200)
                .await?;
            assert_eq!(all["renewed"] == json!({}), status == 403, "{all}");
        }
        let owner = owner.at(&cluster, (node + 1) % 3);
        let other = other.at(&cluster, (node + 1) % 3);
        assert_eq!(other.call("PUT", &claim, body.clone(), 409).await?["code"], "claim-conflict");
        other.call("DELETE", &claim, Value::Null, 403).await?;
        other
            .call(
                "PUT",
                &format!("{claim}2?release=a"),
                json!({ "ttl_ms": 600_000, "keep_waiting": true }),
                403,
            )
            .await?;
        assert!(texts(&admin.get(&format!("locks/at-{node}"), 200).await?["queue"], "claim").is_empty());
        assert_eq!(
            owner.call("PUT", &claim, body.clone(), 200).await?["fencing_token"],
            held["fencing_token"]
        );
    }
    Ok(())
}

/// Waits until a lock has this many holders or waiters, and returns it.
async fn wait_for_lock(admin: &TestCaller, lock: &str, field: &str, count: usize) -> Result<Value> {
    poll(&format!("{count} in {field} of {lock}"), TIMEOUT, async || match admin.get(lock, 200).await {
        Ok(view) if texts(&view[field], "claim").len() == count => Polled::Ready(view),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

#[tokio::test]
async fn a_held_lock_outlasts_its_right_but_is_not_renewed() -> Result<()> {
    let cluster = shared_cluster().await?;
    let admin = TestCaller::admin(&cluster, "held").await?;
    let user = admin.add_user(&cluster, "user", &["acquire locks *"]).await?;
    user.call("PUT", "/sessions/held", json!({ "ttl_ms": 600_000 }), 201).await?;
    for lock in ["kept", "withdrawn"] {
        user.call("PUT", &format!("locks/{lock}/claims/a"), json!({ "session": "held" }), 201).await?;
    }
    user.call("PUT", "locks/short/claims/a", json!({ "ttl_ms": 2_000 }), 201).await?;
    admin.set_rules("user", &["acquire locks kept"]).await?;

    user.call("PUT", "locks/short/claims/a", json!({ "ttl_ms": 2_000 }), 403).await?;
    user.call("PUT", "/sessions/held", json!({ "ttl_ms": 600_000 }), 403).await?;
    let problem = user.call("POST", "/sessions/held/keepalive", Value::Null, 403).await?;
    assert!(problem["detail"].as_str().is_some_and(|detail| detail.contains("withdrawn")), "{problem}");
    assert_eq!(texts(&admin.get("locks/withdrawn", 200).await?["holders"], "claim"), ["a"]);

    assert_eq!(
        user.call("POST", "/keepalives", json!({ "sessions": ["held"] }), 200).await?["renewed"],
        json!({})
    );

    user.call("DELETE", "locks/withdrawn/claims/a", Value::Null, 204).await?;
    user.call("POST", "/sessions/held/keepalive", Value::Null, 200).await?;
    wait_for_lock(&admin, "locks/short", "holders", 0).await.map(drop)
}

#[tokio::test]
async fn revocation_cancels_a_wait() -> Result<()> {
    let cluster = shared_cluster().await?;
    let admin = TestCaller::admin(&cluster, "wait").await?;
    let user = admin.add_user(&cluster, "user", &["acquire locks busy"]).await?;
    admin.call("PUT", "locks/busy/claims/holder", json!({ "ttl_ms": 600_000 }), 201).await?;
    let wait = async |node: usize| {
        let body = json!({ "ttl_ms": 600_000, "wait_ms": 60_000, "keep_waiting": node == 0 });
        user.at(&cluster, node).call("PUT", &format!("locks/busy/claims/at-{node}"), body, 403).await
    };
    let revoke = async {
        wait_for_lock(&admin, "locks/busy", "queue", 3).await?;
        admin.set_rules("user", &["read locks busy"]).await
    };
    tokio::try_join!(wait(0), wait(1), wait(2), revoke)?;
    let lock = admin.get("locks/busy", 200).await?;
    assert_eq!((texts(&lock["holders"], "claim"), &lock["queue"]), (vec!["holder"], &json!([])));
    Ok(())
}

/// The node repeats a wait after a leader change, and cannot know whether the first attempt was granted.
#[tokio::test]
async fn a_denial_after_a_lost_response_is_an_unknown_outcome() -> Result<()> {
    let cluster = Cluster::start_secure(2, AccessMode::Enforced).await?;
    let admin = TestCaller::admin(&cluster, "lost").await?;
    let user = admin.add_user(&cluster, "user", &["acquire locks busy"]).await?;
    admin.call("PUT", "locks/busy/claims/holder", json!({ "ttl_ms": 600_000 }), 201).await?;
    let body = json!({ "ttl_ms": 600_000, "wait_ms": 60_000 });
    let revoke = async {
        wait_for_lock(&admin, "locks/busy", "queue", 1).await?;
        admin.call("POST", "/cluster/transfer-leader", json!({}), 200).await?;
        admin.set_rules("user", &["read locks busy"]).await
    };
    let (problem, ()) = tokio::try_join!(user.call("PUT", "locks/busy/claims/a", body.clone(), 504), revoke)?;
    assert_eq!(problem["replayable"], true);
    user.call("PUT", "locks/busy/claims/a", body, 403).await.map(drop)
}
