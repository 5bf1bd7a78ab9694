//! A conversion of the history that a release has left half done ends under this build, under load and with kills.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Cluster, Scratch, Workload, WorkloadOptions};
use holdfast_tests::history::{Budget, Recording, check};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::requests::{NodeApi, expect};
use super::{STEP_TIMEOUT, eventually, wait_for_equal_state_hashes};
use crate::released::{Fixture, VOTERS};

const HALF_CONVERTED: Fixture = Fixture("4d293e7d-cases/half-converted");
const NAMESPACE: &str = "aged";
const KEYS_PER_GROUP: usize = 100;
const PENDING: &str = "holdfast_history_conversion_pending";
const ABSENT: &str = "does not report its free disk space";

/// A recorded transaction, which wrote the next version of each key of a group.
#[derive(Debug, Clone, Copy, Deserialize)]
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
                exists.then(|| format!("{group} {number} {round};").repeat(number / 20 + 1)),
            )
        })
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

fn recorded() -> Result<Vec<Written>> {
    let written: Vec<Written> =
        serde_json::from_slice(&std::fs::read(HALF_CONVERTED.file("written.json")?)?)?;
    ensure!(written.len() == 26, "{written:?}");
    Ok(written)
}

async fn check_all(endpoint: &str) -> Result<()> {
    let api = NodeApi::new(endpoint, NAMESPACE)?;
    for written in recorded()? {
        written.check(&api).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn every_version_reads_the_same_during_and_after_a_conversion_with_kills() -> Result<()> {
    let store = HALF_CONVERTED.unpack_at_recorded_addresses().await?;
    // Without the third member, the history stays as it was recorded.
    let two = store.resume(&VOTERS[..2]).await?;
    for (index, endpoint) in two.endpoints().iter().enumerate() {
        check_all(endpoint).await?;
        ensure!(two.metric(index, PENDING).await? == 1.0, "the recorded conversion has ended");
    }
    drop(two);

    let mut cluster = store.resume(&VOTERS).await?;
    let result = Box::pin(convert(&mut cluster)).await;
    result.map_err(|error| cluster.explain(error))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn a_conversion_waits_for_a_member_that_is_full_or_down_and_says_so() -> Result<()> {
    let store = HALF_CONVERTED.unpack_at_recorded_addresses().await?;
    let mut nodes: Vec<_> = VOTERS.iter().map(|name| store.node(name)).collect::<Result<_>>()?;
    let full = &mut nodes[2];
    full.mount_disk(512 << 20)?;
    // The disk hides the member's directory.
    HALF_CONVERTED.unpack_into(full.data_dir().parent().context("a folder")?)?;
    full.disk()?.fill("filler", 4 << 20)?;
    let mut cluster = Cluster::resume(nodes, Scratch::new()?).await?;
    let result = wait_for_member(&mut cluster, 2).await;
    result.map_err(|error| cluster.explain(error))
}

async fn wait_for_member(cluster: &mut Cluster, member: usize) -> Result<()> {
    wait_for_metric(cluster, member, "holdfast_disk_is_full", 1.0).await?;
    let needs = format!("member n{member} needs");
    wait_for_warning(cluster, &needs, 0).await?;
    // The figure is the size of the state, which grows by a memtable block of 1 MiB with the first write-back.
    let is_logged = |mib| count_in_logs(cluster, &format!("{needs} {mib} MiB of free disk space")) > 0;
    ensure!(is_logged(1) || is_logged(2), "the warning has another figure than the size of the state");
    let earlier = count_in_logs(cluster, ABSENT);
    cluster.node_mut(member).kill()?;
    wait_for_warning(cluster, ABSENT, earlier).await?;
    let leader = cluster.wait_leader().await?;
    ensure!(cluster.metric(leader, PENDING).await? == 1.0, "the history was converted without the member");

    cluster.nodes()[member].disk()?.remove_file("filler")?;
    cluster.node_mut(member).start()?;
    wait_for_metric(cluster, member, PENDING, 0.0).await?;
    check_all(&cluster.endpoints()[member]).await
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

async fn convert(cluster: &mut Cluster) -> Result<()> {
    let endpoints = cluster.endpoints();
    let load =
        WorkloadOptions { rounds: u32::MAX, pace: Duration::from_millis(20), ..WorkloadOptions::default() };
    let workload = Workload::new(load, endpoints.clone());
    let stop = CancellationToken::new();
    let reads = async {
        for endpoint in endpoints.iter().cycle().take_while(|_| !stop.is_cancelled()) {
            check_all(endpoint).await?;
        }
        Ok(())
    };
    let kills = async {
        let _stops = stop.drop_guard_ref();
        // A follower, the leader and all members in turn, with some work in between.
        for turn in 0..3 {
            let leader = cluster.wait_leader().await?;
            restart(cluster, [&[(leader + 1) % 3][..], &[leader], &[0, 1, 2]][turn]).await?;
            let operations = workload.recorder().informative() + 100;
            workload.recorder().wait_informative(operations, STEP_TIMEOUT).await?;
        }
        for index in 0..3 {
            wait_for_metric(cluster, index, PENDING, 0.0).await?;
        }
        Ok(())
    };
    tokio::try_join!(kills, reads, workload.run(&stop))?;

    for endpoint in &endpoints {
        check_all(endpoint).await?;
    }
    wait_for_equal_state_hashes(&NodeApi::new(&endpoints[cluster.wait_leader().await?], NAMESPACE)?).await?;
    let recording = Recording { history: workload.recorder().history(), ..Recording::default() };
    let report = check(&recording, Budget::default());
    ensure!(report.is_clean(), "{}", report.explain(&recording.history.operations));
    Ok(())
}

async fn restart(cluster: &mut Cluster, members: &[usize]) -> Result<()> {
    members.iter().try_for_each(|index| cluster.node_mut(*index).kill())?;
    members.iter().try_for_each(|index| cluster.node_mut(*index).start())?;
    cluster.wait_serving().await
}
