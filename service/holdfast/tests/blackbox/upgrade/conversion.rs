//! The history of a release moves to the layout of cluster level 5, under load and while members are killed.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_api::client::Client;
use holdfast_tests::harness::{
    Binary, Cluster, NodeOptions, OperationCounts, Workload, WorkloadOptions, soak,
};
use holdfast_tests::history::{Budget, Recording, check};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::requests::{NodeApi, expect};
use super::{STEP_TIMEOUT, eventually, versions, wait_for_equal_state_hashes};

const NAMESPACE: &str = "aged";
const KEYS_PER_GROUP: usize = 100;
const PENDING: &str = "holdfast_history_conversion_pending";
const ABSENT: &str = "does not report its free disk space";
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(600);

/// One transaction, which writes the next version of each key of a group.
#[derive(Debug, Clone, Copy)]
struct Written {
    group: usize,
    round: usize,
    revision: u64,
}

impl Written {
    /// Returns its keys with their values. Each key is deleted now and then, and some stay deleted.
    fn changes(self) -> impl Iterator<Item = (String, Option<String>)> {
        let Self { group, round, revision: _ } = self;
        (0..KEYS_PER_GROUP).map(move |number| {
            let exists = round == 0 || (round + number) % 37 != 0;
            (
                format!("{group}/{number:02}"),
                exists.then(|| format!("{group} {number} {round};").repeat(number / 2 + 1)),
            )
        })
    }

    async fn write(api: &NodeApi, group: usize, round: usize) -> Result<Self> {
        let planned = Self { group, round, revision: 0 };
        let operations = planned.changes().map(|(key, value)| match value {
            Some(value) => json!({ "put": { "key": key, "value": value } }),
            None => json!({ "delete": { "key": key } }),
        });
        let request = api.post("txn").json(&json!({ "success": Vec::from_iter(operations) }));
        let revision = expect(request, 200).await?["revision"].as_u64().context("no revision")?;
        Ok(Self { revision, ..planned })
    }

    /// Reads its versions. Only a failed request is repeated, never a wrong answer.
    async fn check(self, api: &NodeApi) -> Result<()> {
        let path =
            format!("config?prefix={}/&at_revision={}&values=true&limit=1000", self.group, self.revision);
        let page = eventually("a list", async || expect(api.get(&path), 200).await).await?;
        let fields = |item: &Value| json!([item["key"], item["value"], item["mod_revision"]]);
        let found = page["items"].as_array().context("no items")?.iter().map(fields);
        let expected = self.changes().filter_map(|(key, value)| Some(json!([key, value?, self.revision])));
        ensure!(found.eq(expected), "{self:?} reads as {page}");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn every_version_reads_the_same_during_and_after_a_conversion_with_kills() -> Result<()> {
    let versions = versions()?;
    // Snapshots flush the state, so that a restart finds it partly converted.
    let options = NodeOptions { args: vec!["--raft-snapshot-entries=1000".to_owned()], env: Vec::new() }
        .with_level_max(4);
    let mut cluster = Cluster::start_binary(&versions[0], 3, &options).await?;
    let result = Box::pin(convert(&mut cluster, &versions[1])).await;
    result.map_err(|error| cluster.explain(error))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn a_conversion_waits_for_a_member_that_is_full_or_down_and_says_so() -> Result<()> {
    let mut cluster =
        Cluster::start_on_disks(&Binary::locate()?, 3, &NodeOptions::default().with_level_max(4), 512 << 20)
            .await?;
    let result = wait_for_member(&mut cluster).await;
    result.map_err(|error| cluster.explain(error))
}

async fn wait_for_member(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let member = (leader + 1) % 3;
    let api = NodeApi::new(&cluster.endpoints()[leader], NAMESPACE)?;
    api.create_namespace().await?;
    let written = [Written::write(&api, 0, 0).await?, Written::write(&api, 0, 1).await?];

    cluster.nodes()[member].disk()?.fill("filler", 4 << 20)?;
    wait_for_metric(cluster, member, "holdfast_disk_is_full", 1.0).await?;
    // After a restart, no member has a report from before the disk was filled.
    restart(cluster, &[leader, (leader + 2) % 3]).await?;
    Client::builder(cluster.endpoints()).build()?.raise_cluster_level(5).await?;
    let needs = format!("member n{member} needs");
    wait_for_warning(cluster, &needs, 0).await?;
    // The figure is the size of the state, which grows by a memtable block of 1 MiB with the first write-back.
    let is_logged = |mib| count_in_logs(cluster, &format!("{needs} {mib} MiB of free disk space")) > 0;
    ensure!(is_logged(1) || is_logged(2), "the warning has another figure than the size of the state");
    let earlier = count_in_logs(cluster, ABSENT);
    cluster.node_mut(member).kill()?;
    wait_for_warning(cluster, ABSENT, earlier).await?;
    ensure!(cluster.metric(leader, PENDING).await? == 1.0, "the history was converted without the member");
    written[0].check(&api).await?;

    cluster.nodes()[member].disk()?.remove_file("filler")?;
    cluster.node_mut(member).start()?;
    wait_for_metric(cluster, leader, PENDING, 0.0).await?;
    written[0].check(&api).await?;
    written[1].check(&api).await
}

async fn wait_for_metric(cluster: &Cluster, index: usize, metric: &str, value: f64) -> Result<()> {
    let check =
        async || (cluster.metric(index, metric).await? == value).then_some(()).context("another value");
    eventually(metric, check).await
}

fn count_in_logs(cluster: &Cluster, text: &str) -> usize {
    cluster
        .nodes()
        .iter()
        .map(|node| std::fs::read_to_string(node.log()).unwrap_or_default().matches(text).count())
        .sum()
}

async fn wait_for_warning(cluster: &Cluster, text: &str, earlier: usize) -> Result<()> {
    eventually(text, async || (count_in_logs(cluster, text) > earlier).then_some(()).context("not logged"))
        .await
}

async fn convert(cluster: &mut Cluster, new: &Binary) -> Result<()> {
    let apis: Vec<_> =
        cluster.endpoints().iter().map(|url| NodeApi::new(url, NAMESPACE)).collect::<Result<_>>()?;
    let admin = Client::builder(cluster.endpoints()).build()?;
    admin.raise_cluster_level(4).await?;
    let written = write_history(&apis[0]).await?;
    for index in 0..3 {
        cluster.node_mut(index).set_binary(new);
        restart(cluster, &[index]).await?;
    }
    ensure!(cluster.metric(0, PENDING).await? == 0.0, "an upgrade alone has started the conversion");

    let load =
        WorkloadOptions { rounds: u32::MAX, pace: Duration::from_millis(20), ..WorkloadOptions::default() };
    let workload = Workload::new(load, cluster.endpoints());
    let stop = CancellationToken::new();
    let reads = async {
        for (written, api) in written.iter().cycle().step_by(7).zip(apis.iter().cycle()) {
            written.check(api).await?;
            if stop.is_cancelled() {
                break;
            }
        }
        Ok(())
    };
    let began = Instant::now();
    let kills = async {
        let _stops = stop.drop_guard_ref();
        admin.raise_cluster_level(5).await?;
        kill_until_converted(cluster, &workload).await
    };
    let (kills, ..) = tokio::try_join!(kills, reads, workload.run(&stop))?;
    let took = began.elapsed();
    ensure!(kills >= soak::amount(1, 4), "the conversion ended after only {kills} kills");

    let checks = written.iter().zip(apis.iter().cycle()).map(|(written, api)| written.check(api));
    stream::iter(checks).buffer_unordered(3).try_collect::<()>().await?;
    wait_for_equal_state_hashes(&apis[cluster.wait_leader().await?]).await?;
    let recording = Recording { history: workload.recorder().history(), ..Recording::default() };
    let report = check(&recording, Budget::default());
    ensure!(report.is_clean(), "{}", report.explain(&recording.history.operations));
    let counts = OperationCounts::of(&recording.history);
    let versions = written.len() * KEYS_PER_GROUP;
    // Not through `println!`, which the test runner captures.
    writeln!(std::io::stdout(), "conversion: {versions} versions in {took:.0?}, {kills} kills, {counts:?}")?;
    Ok(())
}

async fn write_history(api: &NodeApi) -> Result<Vec<Written>> {
    api.create_namespace().await?;
    let mut written = Vec::new();
    for round in 0..soak::amount(25, 100) {
        let writes = (0..soak::amount(2, 100)).map(|group| Written::write(api, group, round));
        written.extend(stream::iter(writes).buffered(4).try_collect::<Vec<_>>().await?);
    }
    Ok(written)
}

/// Kills the leader, a follower and all members in turn, with some work in between. Returns how often.
async fn kill_until_converted(cluster: &mut Cluster, workload: &Workload) -> Result<usize> {
    let began = Instant::now();
    let mut kills = 0;
    loop {
        let operations = workload.recorder().informative() + soak::amount(100, 1_500);
        workload.recorder().wait_informative(operations, STEP_TIMEOUT).await?;
        let leader = cluster.wait_leader().await?;
        if kills > 0 && cluster.metric(leader, PENDING).await? == 0.0 {
            return Ok(kills);
        }
        ensure!(began.elapsed() < CONVERSION_TIMEOUT, "the conversion has not ended");
        if kills < soak::amount(1, 12) {
            restart(cluster, [&[leader][..], &[(leader + 1) % 3], &[0, 1, 2]][kills % 3]).await?;
            kills += 1;
        }
    }
}

async fn restart(cluster: &mut Cluster, members: &[usize]) -> Result<()> {
    members.iter().try_for_each(|index| cluster.node_mut(*index).kill())?;
    members.iter().try_for_each(|index| cluster.node_mut(*index).start())?;
    cluster.wait_serving().await
}
