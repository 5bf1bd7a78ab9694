//! An observer serves reads and streams, and never votes, however many voters are down.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::client::{Client, WriteOptions};
use holdfast_api::cluster::{MemberRole, Phase};
use holdfast_api::query::{Consistency, ReadQuery};
use holdfast_tests::harness::{Cluster, EventStream, NodeOptions, Shell, http_builder};
use reqwest::StatusCode;

use crate::membership::admin::{MembershipAdmin, TargetRole, join_request};

/// The observer's index; the nodes before it are voters.
const OBSERVER: usize = 3;
/// Timeout for a change to reach the observer.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long there must be no leader: several election timeouts.
const LEADERLESS: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn an_observer_serves_reads_and_watches_and_never_votes() -> Result<()> {
    let mut cluster = Cluster::launch(4, &NodeOptions::default()).await?;
    let result = observe(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn write(client: &Client, value: &str) -> Result<u64> {
    let options = WriteOptions::default();
    let written = client.put_config("default", "seen", value.to_owned(), "text/plain", &options).await?;
    Ok(written.value.mod_revision)
}

async fn observe(cluster: &mut Cluster) -> Result<()> {
    cluster.bootstrap().await?;
    for index in 1..OBSERVER {
        cluster.add_voter(index).await?;
    }
    let admin = MembershipAdmin::of(cluster);
    let shell = Shell::at(&cluster.endpoints()[..1])?;
    let added = shell.text(&["cluster", "add", "--observer", &cluster.endpoints()[OBSERVER]])?;
    ensure!(added.contains("is an observer"), "{added}");
    let view = admin.wait_settled(OBSERVER).await?;
    let own = admin.view(OBSERVER).await?;
    let member = view.members.iter().find(|member| member.id == own.node_id).context("it is a member")?;
    ensure!(member.role == MemberRole::Observer, "{member:?}");
    let versions: Vec<_> = view.members.iter().map(|member| &member.version).collect();
    ensure!(versions.iter().all(|version| **version == view.version), "{versions:?}, {:?}", view.version);
    let table = shell.text(&["cluster", "status"])?;
    ensure!(table.lines().any(|line| line.contains(" observer ") && line.contains(" ok ")), "{table}");
    has_no_way_to_vote(&admin).await?;

    // Writes through the voters appear in its local state and in its streams.
    let voters = Client::new(&cluster.endpoints()[..OBSERVER])?;
    let here = Client::new([&cluster.endpoints()[OBSERVER]])?;
    let url = format!("{}/v1/namespaces/default/watch?prefix=seen", cluster.endpoints()[OBSERVER]);
    let streaming = http_builder().build()?;
    let mut stream = match EventStream::open(&streaming, &url, None).await? {
        Ok(stream) => stream,
        Err(rejected) => bail!("no stream: {rejected:?}"),
    };
    let revision = write(&voters, "early").await?;
    let query = ReadQuery { min_revision: Some(revision), ..ReadQuery::default() };
    ensure!(here.get_config("default", "seen", &query).await?.value.bytes == "early".as_bytes());
    ensure!(
        here.get_config("default", "seen", &ReadQuery::default()).await?.value.bytes == "early".as_bytes()
    );
    ensure!(stream.next_non_progress(DELIVERY_TIMEOUT).await?.data.contains("early"));

    // Leave one voter. The observer must not form a quorum with it.
    let leader = cluster.wait_leader().await?;
    let survivor = (leader + 1) % OBSERVER;
    let term = admin.view(survivor).await?.term;
    // Kill the leader last, or the other two could elect a new one in between.
    let gone = [(leader + 2) % OBSERVER, leader];
    for index in gone {
        cluster.node_mut(index).kill()?;
    }
    let since = Instant::now();
    while since.elapsed() < LEADERLESS {
        for index in [survivor, OBSERVER] {
            let view = admin.view(index).await?;
            ensure!(view.leader != Some(view.node_id), "n{index} leads: {view:?}");
            ensure!(view.term == term, "n{index} is in term {}, not {term}", view.term);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    ensure!(admin.view(OBSERVER).await?.phase == Phase::Electing);
    let end: serde_json::Value = stream.next_non_progress(DELIVERY_TIMEOUT).await?.parse()?;
    ensure!(end["code"] == "no-leader", "{end}");
    let stale = ReadQuery { consistency: Some(Consistency::Stale), ..ReadQuery::default() };
    ensure!(here.get_config("default", "seen", &stale).await?.value.bytes == "early".as_bytes());

    for index in gone {
        cluster.node_mut(index).start()?;
    }
    cluster.wait_serving().await?;
    write(&voters, "late").await?;
    let resumed = EventStream::open(&streaming, &url, end["resume"].as_str()).await?;
    let mut stream = resumed.map_err(|rejected| anyhow::anyhow!("no stream: {rejected:?}"))?;
    ensure!(stream.next_non_progress(DELIVERY_TIMEOUT).await?.data.contains("late"), "the stream resumes");
    admin.make(OBSERVER, TargetRole::Removed).await
}

/// Checks that every request to make the observer a voter or the leader is rejected with the reason.
async fn has_no_way_to_vote(admin: &MembershipAdmin) -> Result<()> {
    let (leader, view) = admin.leader().await?;
    let own = admin.view(OBSERVER).await?;
    let expected = view.membership_log_id.context("there is a membership")?;
    let body = serde_json::json!({ "expected_membership_log_id": expected });
    let promote = |http: &reqwest::Client, url: &str| {
        http.post(format!("{url}/members/{}/promote", own.node_id)).json(&body)
    };
    let rejected = admin.send_to(leader, promote).await?;
    ensure!(rejected.status == StatusCode::BAD_REQUEST, "{}", rejected.text());
    ensure!(rejected.text().contains("observers never vote"), "{}", rejected.text());
    let transferred = admin.transfer(Some(own.node_id)).await?;
    ensure!(
        transferred.status == StatusCode::CONFLICT && transferred.text().contains("is not a voter"),
        "{}",
        transferred.text()
    );
    let request = join_request(&own, TargetRole::Voter, expected);
    let again = admin.send_to(leader, |http, url| http.post(format!("{url}/members")).json(&request)).await?;
    ensure!(
        again.status == StatusCode::PRECONDITION_FAILED && again.text().contains("role"),
        "{}",
        again.text()
    );
    Ok(())
}
