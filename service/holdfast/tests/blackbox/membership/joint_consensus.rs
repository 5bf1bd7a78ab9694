//! A leader dies between the two entries of a joint-consensus membership change.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::cluster::MemberRole;
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Polled, poll};
use serde_json::json;

use crate::membership::admin::{MembershipAdmin, TargetRole};

/// Timeout for the exit of a process that kills itself.
const END_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for an election and one commit.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_completes_an_interrupted_membership_change() -> Result<()> {
    let mut cluster = Cluster::start_binary(&Binary::locate_seeded()?, 3, &NodeOptions::default()).await?;
    let result = die_halfway(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn die_halfway(cluster: &mut Cluster) -> Result<()> {
    let new = cluster.start_another(&NodeOptions::default()).await?;
    let admin = MembershipAdmin::of(cluster);
    admin.make(new, TargetRole::Learner).await?;
    let victim = (admin.leader().await?.0 + 1) % 3;
    let node = cluster.node_mut(victim);
    node.set_env("HOLDFAST_SEEDED_BUG", "change-left-half-done");
    node.restart()?;
    cluster.wait_serving().await?;
    admin.make_lead(victim).await?;
    admin.wait_settled(3).await?;

    let own = admin.view(new).await?;
    let expected = admin.view(victim).await?.membership_log_id.context("a leader has a membership")?;
    let body = json!({ "expected_membership_log_id": expected });
    let promote = |http: &reqwest::Client, url: &str| {
        http.post(format!("{url}/members/{}/promote", own.node_id)).json(&body)
    };
    let response = admin.send_to(victim, promote).await;
    ensure!(response.is_err(), "the leader lived on: {response:?}");
    cluster.node_mut(victim).wait_exit(END_TIMEOUT).await?;

    // No client retries the change, and the old leader stays down.
    let finished = poll("the change to be finished", FINISH_TIMEOUT, async || match admin.leader().await {
        Ok((_, view)) if view.joint.is_none() => Polled::Ready(view),
        other => Polled::NotYet(format!("{other:?}")),
    });
    let view = finished.await?;
    let member = view.members.iter().find(|member| member.id == own.node_id);
    ensure!(member.is_some_and(|member| member.role == MemberRole::Voter), "{view:?}");
    let node = cluster.node_mut(victim);
    node.set_env("HOLDFAST_SEEDED_BUG", "");
    node.start()?;
    admin.wait_settled(4).await?;
    Ok(())
}
