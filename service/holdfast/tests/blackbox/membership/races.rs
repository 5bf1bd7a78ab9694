//! Races: two concurrent changes, the promotion of a lagging learner, and a transfer target that dies during the
//! transfer.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_tests::harness::{Cluster, NodeOptions};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use reqwest::StatusCode;
use serde_json::json;
use tokio::task::JoinSet;

use crate::membership::admin::{MembershipAdmin, TargetRole, join_request};
use crate::membership::probe::{ScenarioStep, WriteProbe, check_gaps};

/// Pairs of changes.
const PAIRS: u64 = 5;
/// More entries than a learner may lag at its promotion.
const ENTRIES: u32 = 1_100;
const WRITERS: u32 = 10;
/// Transfer targets to kill.
const SUCCESSORS: usize = 3;
/// The delay from the transfer request to the kill. The leader first hears from the target, which takes over soon
/// after.
const KILL_AFTER_MS: RangeInclusive<u64> = 20..=80;
const SEED: u64 = 20_260_302;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn one_of_two_concurrent_changes_wins_and_a_lagging_learner_is_not_promoted() -> Result<()> {
    let mut cluster = Cluster::launch(3, &NodeOptions::default()).await?;
    let result = race(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn race(cluster: &mut Cluster) -> Result<()> {
    cluster.bootstrap().await?;
    cluster.add_voter(1).await?;
    for _ in 0..PAIRS {
        two_at_once(cluster).await?;
    }

    let admin = MembershipAdmin::of(cluster);
    admin.make(2, TargetRole::Learner).await?;
    let own = admin.view(2).await?;
    cluster.node_mut(2).pause()?;
    write_much(&cluster.endpoints()[..2]).await?;
    let (leader, view) = admin.leader().await?;
    let body = json!({ "expected_membership_log_id": view.membership_log_id });
    let promote = |http: &reqwest::Client, url: &str| {
        http.post(format!("{url}/members/{}/promote", own.node_id)).json(&body)
    };
    let rejected = admin.send_to(leader, promote).await?;
    ensure!(rejected.status == StatusCode::CONFLICT, "{}", rejected.text());
    ensure!(rejected.text().contains("not-caught-up"), "{}", rejected.text());
    cluster.node_mut(2).resume()?;
    admin.make(2, TargetRole::Voter).await
}

/// Sends two changes of the same membership to two nodes at once.
async fn two_at_once(cluster: &Cluster) -> Result<()> {
    let waiting = Cluster::launch(2, &NodeOptions::default()).await?;
    let admin = MembershipAdmin::of(cluster);
    let (_, view) = admin.leader().await?;
    let expected = view.membership_log_id.clone().context("there is a membership")?;
    let members = view.members.len();
    let join = async |index: usize| {
        let mut own = MembershipAdmin::of(&waiting).view(index).await?;
        own.this_node.name = format!("learner-{}", own.node_id);
        anyhow::Ok(join_request(&own, TargetRole::Learner, expected.clone()))
    };
    let one = join(0).await?;
    let other = join(1).await?;
    let (first, second) = tokio::join!(
        admin.send_to(0, |http, url| http.post(format!("{url}/members")).json(&one)),
        admin.send_to(1, |http, url| http.post(format!("{url}/members")).json(&other)),
    );
    let responses = [first?, second?];
    let made = responses.iter().filter(|response| response.status.is_success()).count();
    let texts = responses.each_ref().map(|response| format!("{} {}", response.status, response.text()));
    ensure!(made == 1, "{texts:?}");
    let rejected = [StatusCode::CONFLICT, StatusCode::PRECONDITION_FAILED];
    ensure!(responses.iter().any(|response| rejected.contains(&response.status)), "{texts:?}");
    let (_, after) = admin.leader().await?;
    ensure!(after.members.len() == members + 1, "{after:?}");
    Ok(())
}

async fn write_much(endpoints: &[String]) -> Result<()> {
    let client = Client::new(endpoints)?;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = client.clone();
        writers.spawn(async move {
            for _ in 0..ENTRIES / WRITERS {
                let key = format!("many/{writer}");
                let options = WriteOptions::default();
                client.put_config("default", &key, "x".to_owned(), "text/plain", &options).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = writers.join_next().await {
        ended??;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it measures gaps, so it needs the optimized server: make test-all"]
async fn a_new_leader_is_elected_when_the_transfer_target_dies() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = kill_successors(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn kill_successors(cluster: &mut Cluster) -> Result<()> {
    let admin = MembershipAdmin::of(cluster);
    let mut rng = StdRng::seed_from_u64(SEED);
    let probe = WriteProbe::start(cluster.http(), &cluster.endpoints())?;
    let mut steps = Vec::new();
    for _ in 0..SUCCESSORS {
        let (leader, _) = admin.leader().await?;
        let successor = (leader + rng.random_range(1..3)) % 3;
        let id = admin.view(successor).await?.node_id;
        let after = Duration::from_millis(rng.random_range(KILL_AFTER_MS));
        let transfer = json!({ "to": id });
        let from = Instant::now();
        let transferring =
            admin.send_to(leader, |http, url| http.post(format!("{url}/transfer-leader")).json(&transfer));
        let (transferred, killed) = tokio::join!(transferring, async {
            tokio::time::sleep(after).await;
            cluster.node_mut(successor).kill()
        });
        killed?;
        // The target may have taken over before it died, another node may have, or the outcome is unknown. There must
        // be a leader in each case.
        let transferred = transferred?;
        let led = cluster.wait_leader().await?;
        ensure!(led != successor, "the dead one leads: {}", transferred.text());
        cluster.node_mut(successor).start()?;
        // If the transfer was rejected, the leader has not noticed the restart and still reports the node as healthy.
        cluster.wait_node_serving(successor).await?;
        admin.wait_settled(3).await?;
        let name = format!("n{successor} killed {after:?} after it was asked to lead");
        steps.push(ScenarioStep { name, from, until: Instant::now(), has_kill: true, quorum_loss: None });
    }
    check_gaps(&probe.finish().await?, &steps)?;
    Ok(())
}
