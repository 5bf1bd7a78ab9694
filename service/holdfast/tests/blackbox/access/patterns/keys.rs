//! Transactions, guards, replays and lists need the right to everything that they touch or show.

use anyhow::Result;
use serde_json::{Value, json};

use super::fixture::{TestCaller, expect, shared_cluster, texts};

/// A transaction cannot contain another one, so what it nests are its compares and its two branches.
#[tokio::test]
async fn nested_txn_is_authorized() -> Result<()> {
    let cluster = shared_cluster().await?;
    let admin = TestCaller::admin(&cluster, "nested").await?;
    let user = admin.add_user(&cluster, "user", &["write keys own/*", "read keys shared"]).await?;
    admin.call("PUT", "config/secret", json!("classified"), 201).await?;

    let own = json!({ "put": { "key": "own/a", "value": "x" } });
    let denied = [
        json!({ "get": { "key": "secret" } }),
        json!({ "put": { "key": "shared", "value": "x" } }),
        json!({ "delete": { "key": "secret" } }),
    ];
    for operation in denied {
        user.call("POST", "txn", json!({ "success": [own, operation] }), 403).await?;
        // This branch would not run.
        user.call("POST", "txn", json!({ "success": [own], "failure": [operation] }), 403).await?;
    }
    let guess = json!({ "key": "secret", "target": "value", "op": "=", "value": "classified" });
    for compare in [guess, json!({ "lock": "nightly", "token": 1 })] {
        user.call("POST", "txn", json!({ "compare": [compare], "success": [own] }), 403).await?;
    }
    let guarded = user.request("POST", "txn", json!({ "success": [own] }));
    expect(guarded.header("Holdfast-Guard", "lock=nightly; token=1"), 403).await?;
    assert_eq!(texts(&admin.get("config", 200).await?["items"], "key"), ["secret"]);

    user.call("POST", "txn", json!({ "success": [own, { "get": { "key": "shared" } }] }), 200).await?;
    Ok(())
}

#[tokio::test]
async fn txn_put_neither_reads_nor_attaches_unasked() -> Result<()> {
    let cluster = shared_cluster().await?;
    let admin = TestCaller::admin(&cluster, "attach").await?;
    let owner = admin.add_user(&cluster, "owner", &["write keys *"]).await?;
    let other = admin.add_user(&cluster, "other", &["write keys *"]).await?;
    owner.call("PUT", "/sessions/attach", json!({ "ttl_ms": 600_000 }), 201).await?;
    owner.call("PUT", "config/key", json!("previous"), 201).await?;

    let attached = json!({ "put": { "key": "key", "value": "next", "session": "attach" } });
    for branch in ["success", "failure"] {
        other.call("POST", "txn", json!({ branch: [attached] }), 403).await?;
    }
    other.call("PUT", "config/key?session=attach", json!("next"), 403).await?;
    assert_eq!(owner.get("config/key", 200).await?, "previous");

    let written = owner.call("POST", "txn", json!({ "success": [attached] }), 200).await?;
    assert!(!written.to_string().contains("previous"), "{written}");
    Ok(())
}

#[tokio::test]
async fn a_replay_is_authorized_and_a_denial_is_not_stored() -> Result<()> {
    let cluster = shared_cluster().await?;
    let admin = TestCaller::admin(&cluster, "replay").await?;
    let user = admin.add_user(&cluster, "user", &["read keys key"]).await?;
    let put = || user.request("PUT", "config/key", json!("x")).header("Idempotency-Key", "once");
    for (rule, status) in
        [("read keys key", 403), ("write keys key", 201), ("read keys key", 403), ("write keys key", 201)]
    {
        admin.set_rules("user", &[rule]).await?;
        expect(put(), status).await?;
    }
    assert_eq!(admin.get("config", 200).await?["items"][0]["version"], 1);
    Ok(())
}

#[tokio::test]
async fn the_namespace_list_and_its_cursor_show_only_namespaces_with_a_right() -> Result<()> {
    let cluster = shared_cluster().await?;
    let admin = TestCaller::admin(&cluster, "list-b").await?;
    let user = admin.add_user(&cluster, "user", &["read keys a"]).await?;
    for name in ["list-a", "list-c", "list-d", "list-e"] {
        admin.call("PUT", &format!("/namespaces/{name}"), Value::Null, 201).await?;
    }
    let binding = json!({ "role": "viewer", "subjects": ["token:list-b-user"], "namespace": "list-d" });
    admin.call("PUT", "/access/bindings/list-d", binding, 200).await?;

    let first = user.get("/namespaces?limit=1", 200).await?;
    let cursor = first["next_cursor"].as_str().expect("a second page");
    let second = user.get(&format!("/namespaces?limit=1&cursor={cursor}"), 200).await?;
    assert_eq!([texts(&first["items"], "name"), texts(&second["items"], "name")], [["list-b"], ["list-d"]]);
    assert_eq!(second["next_cursor"], Value::Null);
    for path in
        ["/namespaces/list-c", "/namespaces/list-absent", "/namespaces/list-absent/config/a", "config/absent"]
    {
        user.get(path, 403).await?;
    }
    user.get("config/a", 404).await?;
    Ok(())
}
