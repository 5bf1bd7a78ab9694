//! The levels that a cluster has without an administrator.

use anyhow::{Result, ensure};
use holdfast_core::domain::RELEASED_LEVEL;
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Shell};
use serde_json::json;

use super::{EXIT_CONFLICT, LevelCluster, NEXT};
use crate::rest::wire::{exchange, raw_request};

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
        "session end s",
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
    for (options, level) in [(options.clone(), NEXT), (options.with_level_max(3), 3)] {
        let cluster = Cluster::start_binary(&Binary::locate_seeded()?, 1, &options).await?;
        let status = Shell::at(&cluster.endpoints())?.json(&["cluster", "status"])?;
        ensure!(status["levels"]["level"] == level, "{status}");
    }
    Ok(())
}

#[tokio::test]
async fn an_upgraded_cluster_rises_by_itself_but_only_to_the_level_of_the_last_release() -> Result<()> {
    let mut nodes = LevelCluster::start(3, &[]).await?;
    nodes.cluster.node_mut(2).kill()?;
    (0..3).for_each(|index| nodes.cluster.node_mut(index).lift_level_max());
    nodes.restart(0, true)?;
    nodes.upgrade(1).await?;
    nodes.transfer_to_first().await?;
    // The member that is down may be of any release.
    nodes.rejected_command().await;
    nodes.wait_levels(0, 1, json!([NEXT, NEXT, null])).await?;

    nodes.upgrade(2).await?;
    nodes.wait_levels(0, RELEASED_LEVEL.0, json!([NEXT, NEXT, NEXT])).await?;
    nodes.transfer_to_first().await?;
    nodes.rejected_command().await;
    nodes.wait_levels(0, RELEASED_LEVEL.0, json!([NEXT, NEXT, NEXT])).await?;
    if nodes.old_level >= RELEASED_LEVEL.0 {
        nodes.restart(1, false)?;
        nodes.cluster.wait_node_serving(1).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_session_is_not_ended_without_its_lock_delay() -> Result<()> {
    let cluster = Cluster::start_with(1, &NodeOptions::default().with_level_max(4)).await?;
    let session =
        raw_request("PUT", "/v1/sessions/s").json(&json!({ "ttl_ms": 600_000, "lock_delay_ms": 30_000 }));
    exchange(cluster.nodes()[0].addresses().api, &session.bytes()).await?.expect(201);
    let shell = Shell::at(&cluster.endpoints())?;
    let message = shell.refusal(EXIT_CONFLICT, &["session", "end", "s"])?;
    ensure!(message.contains("cluster level 5"), "{message}");
    shell.text(&["session", "get", "s"]).map(drop)
}
