//! The policy through restarts, snapshots, a lock-out and mode `permissive`.

use anyhow::Result;
use holdfast_tests::harness::{AccessMode, Binary, Cluster, NodeOptions, Polled, Security, poll};
use serde_json::{Value, json};

use super::fixture::{TIMEOUT, TestCaller, texts};

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn policy_survives_restart_and_snapshot() -> Result<()> {
    let args = ["--raft-snapshot-bytes", "1048576"].map(str::to_owned).to_vec();
    let binary = Binary::locate()?;
    let options = NodeOptions { args, env: Vec::new() };
    let mut cluster =
        Cluster::start_secured(&binary, 3, AccessMode::Enforced, &Security::generate()?, &options).await?;
    let leader = cluster.wait_leader().await?;
    let lagging = (leader + 1) % 3;
    let admin = TestCaller::admin(&cluster, "kept").await?.at(&cluster, leader);
    let user = admin.add_user(&cluster, "user", &["write keys *"]).await?;
    let other = admin.add_user(&cluster, "other", &["write keys *"]).await?;
    admin.call("PUT", "config/public", json!("x"), 201).await?;
    // This node has cached the policy that is about to change.
    user.at(&cluster, lagging).get("config/secret", 404).await?;

    cluster.node_mut(lagging).kill()?;
    admin.set_rules("user", &["write keys public"]).await?;
    user.call("PUT", "/sessions/kept", json!({ "ttl_ms": 600_000 }), 201).await?;
    let changed_at = cluster.metric(leader, "holdfast_raft_last_log_index").await?;
    poll("the leader to purge the change from its log", TIMEOUT, async || {
        let written = admin.call("PUT", "config/public", json!("x".repeat(256 << 10)), 200).await;
        match written.and(cluster.metric(leader, "holdfast_raft_purged_index").await) {
            Ok(purged) if changed_at < purged => Polled::Ready(()),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await?;
    cluster.node_mut(lagging).start()?;
    cluster.wait_metric_above(lagging, "holdfast_raft_snapshots_installed", 0.0, TIMEOUT).await?;

    let check = async |cluster: &Cluster, node| {
        cluster.wait_node_serving(node).await?;
        let user = user.at(cluster, node);
        let other = other.at(cluster, node);
        user.get("config/public", 200).await?;
        user.get("config/secret?consistency=stale", 403).await?;
        user.get("/sessions/kept?consistency=stale", 200).await?;
        other.get("/sessions/kept?consistency=stale", 403).await.map(drop)
    };
    check(&cluster, lagging).await?;
    cluster.kill_all()?;
    cluster.start_all()?;
    for node in 0..3 {
        check(&cluster, node).await?;
    }

    // Without a quorum, the admin token and an unchanged right still work.
    cluster.node_mut(1).kill()?;
    cluster.node_mut(2).kill()?;
    assert_eq!(admin.at(&cluster, 0).get("/cluster", 200).await?["access"]["mode"], "enforced");
    user.at(&cluster, 0).get("config/public?consistency=stale", 200).await.map(drop)
}

#[tokio::test]
async fn the_admin_token_recovers_from_an_empty_policy() -> Result<()> {
    let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
    let admin = TestCaller::admin(&cluster, "recover").await?;
    let token = cluster.create_token("operator").await?;
    let binding = format!("/access/bindings/{}", cluster.bind("token:operator", "admin", None).await?);
    let operator = TestCaller::new(&cluster, Some(&token), "recover")?;
    operator.call("DELETE", &binding, Value::Null, 200).await?;
    let restored = json!({ "role": "admin", "subjects": ["token:operator"], "namespace": "*" });
    operator.call("PUT", &binding, restored.clone(), 403).await?;
    admin.call("DELETE", "/access/tokens/operator", Value::Null, 200).await?;
    operator.get("/access/self", 401).await?;
    for kind in ["roles", "bindings", "tokens"] {
        assert_eq!(admin.get(&format!("/access/{kind}"), 200).await?["items"], json!([]));
    }

    admin.call("PUT", "config/key", json!("x"), 201).await?;
    admin.call("PUT", &binding, restored, 200).await?;
    let operator = TestCaller::new(&cluster, Some(&cluster.create_token("operator").await?), "recover")?;
    operator.get("config/key", 200).await.map(drop)
}

#[tokio::test]
async fn permissive_mode_reports_what_it_allows_and_enforces_administration() -> Result<()> {
    let cluster = Cluster::start_secure(2, AccessMode::Permissive).await?;
    let admin = TestCaller::admin(&cluster, "report").await?;
    let user = admin.add_user(&cluster, "user", &["write keys own", "break locks own"]).await?;
    user.call("PUT", "config/own", json!("x"), 201).await?;
    for (node, status) in [(0, 201), (1, 200)] {
        user.at(&cluster, node).call("PUT", "config/foreign", json!("x"), status).await?;
    }
    let anonymous = TestCaller::new(&cluster, None, "report")?;
    anonymous.get("config/own", 200).await?;

    let report = admin.get("/access/report", 200).await?;
    let denials = &report["denials"];
    let mut subjects = texts(denials, "subject");
    subjects.sort_unstable();
    assert_eq!((subjects, &report["unreachable"]), (vec!["anonymous", "token:report-user"], &json!([])));
    let is_write =
        |row: &&Value| row["reason"].as_str().is_some_and(|reason| reason.contains("keys/foreign"));
    assert_eq!(
        denials.as_array().into_iter().flatten().find(is_write).map(|row| &row["count"]),
        Some(&json!(2))
    );

    for (lock, status) in [("own", 200), ("foreign", 403)] {
        let held =
            admin.call("PUT", &format!("locks/{lock}/claims/a"), json!({ "ttl_ms": 600_000 }), 201).await?;
        let path = format!("locks/{lock}/force-release");
        let body = json!({ "fencing_token": held["fencing_token"], "reason": "test" });
        anonymous.call("POST", &path, body.clone(), 401).await?;
        user.call("POST", &path, body, status).await?;
    }
    for path in ["/access/bindings", "/cluster/snapshot"] {
        anonymous.get(path, 401).await?;
        user.get(path, 403).await?;
    }
    Ok(())
}
