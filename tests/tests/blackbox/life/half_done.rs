//! A leader that dies between the two entries of a change of the voters.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::cluster::MemberRole;
use holdfast_tests::harness::{Binary, Cluster, NodeOptions, Polled, poll};
use serde_json::json;

use crate::life::admin::{Admin, Goal};

/// Bound on the end of a process that kills itself.
const END_LIMIT: Duration = Duration::from_secs(20);
/// Bound on an election and one entry.
const FINISH_LIMIT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_whose_leader_died_halfway_is_finished_by_the_next_one() -> Result<()> {
    let mut cluster = Cluster::start_binary(&Binary::locate_seeded()?, 3, &NodeOptions::default()).await?;
    let result = die_halfway(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn die_halfway(cluster: &mut Cluster) -> Result<()> {
    let new = cluster.start_another(&NodeOptions::default()).await?;
    let admin = Admin::of(cluster);
    admin.make(new, Goal::Learner).await?;
    let mortal = (admin.leader().await?.0 + 1) % 3;
    let node = cluster.node_mut(mortal);
    node.set_env("HOLDFAST_SEEDED_BUG", "change-left-half-done");
    node.restart()?;
    cluster.wait_serving().await?;
    admin.make_lead(mortal).await?;
    admin.wait_settled(3).await?;

    let own = admin.view(new).await?;
    let expected = admin.view(mortal).await?.membership_log_id.context("a leader has a membership")?;
    let body = json!({ "expected_membership_log_id": expected });
    let promote = |http: &reqwest::Client, url: &str| {
        http.post(format!("{url}/members/{}/promote", own.node_id)).json(&body)
    };
    let answer = admin.ask(mortal, promote).await;
    ensure!(answer.is_err(), "the leader lived on: {answer:?}");
    cluster.node_mut(mortal).wait_exit(END_LIMIT).await?;

    // Nobody asks again, and the dead one does not come back.
    let finished = poll("the change to be finished", FINISH_LIMIT, async || match admin.leader().await {
        Ok((_, view)) if view.joint.is_none() => Polled::Ready(view),
        other => Polled::NotYet(format!("{other:?}")),
    });
    let view = finished.await?;
    let member = view.members.iter().find(|member| member.id == own.node_id);
    ensure!(member.is_some_and(|member| member.role == MemberRole::Voter), "{view:?}");
    let node = cluster.node_mut(mortal);
    node.set_env("HOLDFAST_SEEDED_BUG", "");
    node.start()?;
    admin.wait_settled(4).await?;
    Ok(())
}
