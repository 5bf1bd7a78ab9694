//! Steps that meet: two changes at once, a learner that lags, and a successor that dies while it takes over.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::cluster::NodeId;
use holdfast_tests::harness::{Cluster, NodeOptions};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use reqwest::StatusCode;
use serde_json::json;
use tokio::task::JoinSet;

use crate::life::admin::{Admin, Goal, join_request};
use crate::life::probe::{Probe, Step, judge};

/// Pairs of changes.
const PAIRS: u64 = 5;
/// More than a learner may lack.
const ENTRIES: u32 = 1_100;
const WRITERS: u32 = 10;
/// Successors that are killed.
const SUCCESSORS: usize = 3;
/// When, after the leader is asked to hand over: it hears its successor first, which takes over soon after that.
const KILL_AFTER_MS: RangeInclusive<u64> = 20..=80;
const SEED: u64 = 20_260_302;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_changes_at_once_one_is_made_and_a_learner_that_lags_stays_one() -> Result<()> {
    let mut cluster = Cluster::launch(3, &NodeOptions::default()).await?;
    let result = meet(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn meet(cluster: &mut Cluster) -> Result<()> {
    cluster.bootstrap().await?;
    cluster.add_voter(1).await?;
    let admin = Admin::of(cluster);
    for pair in 0..PAIRS {
        two_at_once(&admin, pair).await?;
    }

    admin.make(2, Goal::Learner).await?;
    let own = admin.view(2).await?;
    cluster.node_mut(2).pause()?;
    write_much(&cluster.endpoints()[..2]).await?;
    let (leader, view) = admin.leader().await?;
    let body = json!({ "expected_membership_log_id": view.membership_log_id });
    let promote = |http: &reqwest::Client, url: &str| {
        http.post(format!("{url}/members/{}/promote", own.node_id)).json(&body)
    };
    let refused = admin.ask(leader, promote).await?;
    ensure!(refused.status == StatusCode::CONFLICT, "{}", refused.text());
    ensure!(refused.text().contains("not-caught-up"), "{}", refused.text());
    cluster.node_mut(2).resume()?;
    admin.make(2, Goal::Voter).await
}

/// Two nodes are asked for two changes of the same membership.
async fn two_at_once(admin: &Admin, pair: u64) -> Result<()> {
    let (_, view) = admin.leader().await?;
    let expected = view.membership_log_id.clone().context("there is a membership")?;
    let members = view.members.len();
    // Nobody lives there: a learner need not answer to be added.
    let absent = |number: u64| {
        let mut own = view.clone();
        own.this_node.id = NodeId(0xa000 + 2 * pair + number);
        own.this_node.peer = "127.0.0.1:1".to_owned();
        join_request(&own, Goal::Learner, expected.clone())
    };
    let (one, other) = (absent(0), absent(1));
    let (first, second) = tokio::join!(
        admin.ask(0, |http, url| http.post(format!("{url}/members")).json(&one)),
        admin.ask(1, |http, url| http.post(format!("{url}/members")).json(&other)),
    );
    let answers = [first?, second?];
    let made = answers.iter().filter(|answer| answer.status.is_success()).count();
    let texts = answers.each_ref().map(|answer| format!("{} {}", answer.status, answer.text()));
    ensure!(made == 1, "{texts:?}");
    let refused = [StatusCode::CONFLICT, StatusCode::PRECONDITION_FAILED];
    ensure!(answers.iter().any(|answer| refused.contains(&answer.status)), "{texts:?}");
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
                let (key, options) = (format!("many/{writer}"), WriteOptions::default());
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
async fn a_successor_that_dies_while_it_takes_over_is_followed_by_another_one() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let result = kill_successors(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn kill_successors(cluster: &mut Cluster) -> Result<()> {
    let admin = Admin::of(cluster);
    let mut rng = StdRng::seed_from_u64(SEED);
    let probe = Probe::start(cluster.http(), &cluster.endpoints())?;
    let mut steps = Vec::new();
    for _ in 0..SUCCESSORS {
        let (leader, _) = admin.leader().await?;
        let successor = (leader + rng.random_range(1..3)) % 3;
        let id = admin.view(successor).await?.node_id;
        let after = Duration::from_millis(rng.random_range(KILL_AFTER_MS));
        let transfer = json!({ "to": id });
        let from = Instant::now();
        let handing =
            admin.ask(leader, |http, url| http.post(format!("{url}/transfer-leader")).json(&transfer));
        let (handed, killed) = tokio::join!(handing, async {
            tokio::time::sleep(after).await;
            cluster.node_mut(successor).kill()
        });
        killed?;
        // It took over and died then, or another one did, or nobody knows: what counts is that somebody leads.
        let (handed, led) = (handed?, cluster.wait_leader().await?);
        ensure!(led != successor, "the dead one leads: {}", handed.text());
        cluster.node_mut(successor).start()?;
        // If the transfer was refused, the leader has not noticed the restart and still reports the node as healthy.
        cluster.wait_node_serving(successor).await?;
        admin.wait_settled(3).await?;
        let name = format!("n{successor} killed {after:?} after it was asked to lead");
        steps.push(Step { name, from, until: Instant::now(), has_kill: true, standstill: None });
    }
    judge(&probe.finish().await?, &steps)?;
    Ok(())
}
