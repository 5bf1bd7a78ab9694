//! The levels that a cluster has without an administrator.

use std::process::Command;

use anyhow::{Result, ensure};
use holdfast_core::domain::FLOOR;
use holdfast_tests::harness::{Binary, Cluster, Node, NodeOptions, Scratch, Shell};
use serde_json::json;

use super::{LevelCluster, NEXT, TIMEOUT};
use crate::released::Fixture;
use crate::rest::wire::{exchange, raw_request};

const EXIT_USAGE: i32 = 2;

#[tokio::test]
async fn a_new_cluster_has_every_feature_while_a_member_is_down() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let leader = cluster.wait_leader().await?;
    cluster.node_mut((leader + 1) % 3).kill()?;
    let api = cluster.nodes()[leader].addresses().api;
    let shell = Shell::at(&[cluster.nodes()[leader].api_url()])?;
    let claim =
        raw_request("PUT", "/v1/namespaces/default/locks/delayed/claims/a").json(&json!({ "session": "s" }));
    let session =
        raw_request("PUT", "/v1/sessions/s").json(&json!({ "ttl_ms": 600_000, "lock_delay_ms": 600_000 }));
    for request in [session, claim] {
        exchange(api, &request.bytes()).await?.expect(201);
    }
    for command in [
        "lock run user@example.org -- true",
        "lock run /absolute -- true",
        "lock run daily --min-hold 23h -- true",
        "lock hold deploy --for 1h -m incident",
        "config put app/a 1 -m why",
        "config put old/a 1",
        "config rm --prefix old/",
        "config retention --versions 5 --yes",
        "config erase old/a --yes",
        "config release create app/",
        "session end s --now",
    ] {
        shell.text(&Vec::from_iter(command.split(' ')))?;
    }
    ensure!(shell.json(&["lock", "get", "delayed"])?["delay_remaining_ms"].as_u64() > Some(0));
    ensure!(cluster.metric(leader, "holdfast_history_conversion_pending").await? == 0.0);
    let id = shell.json(&["cluster", "status"])?["cluster_id"].clone();
    shell.text(&["cluster", "retire", "--cluster-id", id.as_str().unwrap_or_default()]).map(drop)
}

#[tokio::test]
async fn a_new_cluster_starts_at_the_level_of_its_build_or_at_its_limit() -> Result<()> {
    let env = vec![("HOLDFAST_SEEDED_BUG".to_owned(), "next-level".to_owned())];
    let options = NodeOptions { args: Vec::new(), env };
    for (options, level) in [(options.clone(), NEXT), (options.with_level_max(FLOOR.0), FLOOR.0)] {
        let cluster = Cluster::start_binary(&Binary::locate_seeded()?, 1, &options).await?;
        let status = Shell::at(&cluster.endpoints())?.json(&["cluster", "status"])?;
        ensure!(status["levels"]["level"] == level, "{status}");
    }
    Ok(())
}

#[tokio::test]
async fn an_old_store_rises_to_the_floor_and_no_further() -> Result<()> {
    let store = Fixture("4d293e7d-cases/compaction").unpack()?;
    let mut node = store.node("n0")?;
    let new = Binary::locate_seeded()?;
    node.set_binary(&new);
    node.set_env("HOLDFAST_SEEDED_BUG", "next-level");
    let cluster = Cluster::resume(vec![node], Scratch::new()?).await?;
    let options = NodeOptions::default();
    let mut nodes = LevelCluster { cluster, options, old: Binary::locate()?, old_level: FLOOR.0, new };
    nodes.wait_levels(0, FLOOR.0, json!([NEXT])).await?;
    nodes.rejected_command().await;
    // The way back to the last release is still open.
    nodes.restart(0, false)?;
    nodes.cluster.wait_node_serving(0).await
}

#[tokio::test]
async fn a_limit_below_the_floor_is_refused_before_the_data_is_touched() -> Result<()> {
    let store = Fixture("4d293e7d-cases/blocking-set").unpack()?;
    let below = (FLOOR.0 - 1).to_string();
    let mut with_flag = store.node("n0")?;
    with_flag.set_args(vec![format!("--max-cluster-level={below}")]);
    let mut with_variable = store.node("n0")?;
    with_variable.set_env("HOLDFAST_MAX_CLUSTER_LEVEL", &below);
    let files = |node: &Node| {
        let mut find = Command::new("find");
        anyhow::Ok(String::from_utf8(
            find.arg(node.data_dir()).args(["-printf", "%p %s %C@\\n"]).output()?.stdout,
        )?)
    };
    let before = files(&with_flag)?;
    ensure!(before.contains("identity"), "{before}");
    for mut node in [with_flag, with_variable] {
        std::fs::write(node.log(), "")?;
        node.start()?;
        let status = node.wait_exit(TIMEOUT).await?;
        let message = node.log_tail();
        ensure!(status.code() == Some(EXIT_USAGE), "{status}: {message}");
        ensure!(message.contains("max-cluster-level") && message.contains(&FLOOR.0.to_string()), "{message}");
        ensure!(files(&node)? == before, "the data directory has changed");
    }
    Ok(())
}
