//! An empty node joins a busy cluster with many keys, and is killed repeatedly while it catches up. It always converges
//! with the others, and resumes its snapshot transfer instead of restarting it forever.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_api::client::{Client, TxnOptions, WriteOptions};
use holdfast_api::cluster::{AddMemberRequest, ClusterView, JoinRole, SnapshotProgress};
use holdfast_api::config::{TxnOp, TxnPut, TxnRequest};
use holdfast_api::query::{Consistency, ListQuery};
use holdfast_tests::harness::soak::{self, amount};
use holdfast_tests::harness::{Cluster, NodeOptions, Polled, poll};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const NAMESPACE: &str = "default";
const SEED_DEFAULT: u64 = 20_260_104;
/// Keys per transaction. Small transactions make many entries, so the log is purged and a new node needs a snapshot.
const KEYS_PER_TXN: u64 = 25;
const LOADERS: u64 = 8;
const VALUE_BYTES: usize = 100;
/// Background writers, and the number of keys of each.
const WRITERS: u64 = 4;
const KEYS_PER_WRITER: u64 = 500;
/// Pause between two writes of a writer, because the joining node shares the CPUs with them.
const WRITE_INTERVAL: Duration = Duration::from_millis(2);
/// Timeout for reaching the next kill point, and for catching up.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const PAGE: u32 = 1_000;
/// Snapshots that the joining node may install after one start. A snapshot that the leader builds just as the transfer
/// starts can make a second one necessary.
const SNAPSHOTS_MAX: f64 = 2.0;
const INSTALLED: &str = "holdfast_raft_snapshots_installed";
const PURGED: &str = "holdfast_raft_purged_index";

/// Options with which the log is purged after a second of writes, and a snapshot takes seconds to transfer.
fn options(mb_per_s: u64) -> NodeOptions {
    let mb_per_s = mb_per_s.to_string();
    let args = [
        "--raft-snapshot-entries",
        "500",
        "--raft-keep-entries",
        "100",
        "--snapshot-mb-per-s",
        mb_per_s.as_str(),
    ];
    NodeOptions { args: args.map(str::to_owned).to_vec(), env: Vec::new() }
}

/// The progress of a joining node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum JoinStage {
    /// It has no data, or does not respond.
    Empty,
    /// It has received this part of its snapshot.
    Receiving { percent: u64 },
    /// It has the whole snapshot, and is verifying and installing it.
    Installing,
    /// It has a state and applies the log.
    Following,
}

/// A time to kill the node: `after` it has reached `stage`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KillPoint {
    stage: JoinStage,
    after: Duration,
}

/// Generates kill points of each stage, in the order in which a joining node reaches them.
fn kill_points(seed: u64, count: u64) -> Vec<KillPoint> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut kill_points: Vec<KillPoint> = (0..count)
        .map(|number| {
            let (stage, after_ms_max) = match number % 3 {
                0 => (JoinStage::Receiving { percent: random.random_range(1..=80) }, 0),
                1 => (JoinStage::Installing, 100),
                _ => (JoinStage::Following, 1_000),
            };
            KillPoint { stage, after: Duration::from_millis(random.random_range(0..=after_ms_max)) }
        })
        .collect();
    kill_points.sort_unstable();
    kill_points
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of the other tests of membership, and the joins of the simulation: make soak"]
async fn a_node_killed_while_joining_converges_with_the_others() -> Result<()> {
    let seed = soak::seed(SEED_DEFAULT)?;
    let mut cluster = Cluster::start_with(3, &options(amount(1, 20))).await?;
    let summary = join_under_kills(&mut cluster, seed).await;
    let summary = summary.map_err(|error| cluster.explain(error).context(format!("seed {seed}")))?;
    // Not through `println!`, which the test runner captures.
    writeln!(std::io::stdout(), "joins: seed {seed}, {summary}")?;
    Ok(())
}

async fn join_under_kills(cluster: &mut Cluster, seed: u64) -> Result<String> {
    let keys = amount(20_000, 1_000_000);
    let (joining, client, writers) = begin_join(cluster, &options(amount(1, 20)), keys).await?;
    let began = Instant::now();
    let mut faults = Vec::new();
    for point in kill_points(seed, amount(3, 10)) {
        let seen = wait_stage(cluster, joining, point.stage).await?;
        tokio::time::sleep(point.after).await;
        cluster.node_mut(joining).restart()?;
        faults.push(seen);
        if let JoinStage::Receiving { .. } = seen {
            wait_resumed(cluster, joining).await?;
        }
    }
    ensure!(matches!(faults[0], JoinStage::Receiving { .. }), "no kill hit the transfer: {faults:?}");
    wait_stage(cluster, joining, JoinStage::Following).await?;
    cluster.add_voter(joining).await?;
    let took = began.elapsed();
    let installed = cluster.metric(joining, INSTALLED).await?;
    ensure!(installed <= SNAPSHOTS_MAX, "{installed} snapshots were installed since the last start");

    let written = writers.finish().await?;
    ensure!(written > 100, "only {written} writes while the node joined");
    cluster.wait_serving().await?;
    let revision = client.list_config(NAMESPACE, &ListQuery::default()).await?.value.revision;
    let mut reads = JoinSet::new();
    for endpoint in cluster.endpoints() {
        reads.spawn(async move {
            let seen = content(&endpoint, revision).await;
            seen.with_context(|| format!("read all keys of {endpoint}"))
        });
    }
    let contents: Vec<ContentDigest> = reads.join_all().await.into_iter().collect::<Result<_>>()?;
    let first = contents[0];
    ensure!(keys <= first.keys, "{} keys of {keys}", first.keys);
    ensure!(contents.iter().all(|content| *content == first), "the nodes differ: {contents:?}");
    wait_agreed(&client).await?;
    Ok(format!("{} keys, killed at {faults:?}, joined in {took:.1?} beside {written} writes", first.keys))
}

/// Fills a cluster and keeps it busy, and adds an empty node that needs a snapshot.
async fn begin_join(
    cluster: &mut Cluster,
    options: &NodeOptions,
    keys: u64,
) -> Result<(usize, Client, JoinWriters)> {
    let client = Client::new(cluster.endpoints())?;
    load(&client, keys).await.context("load the keys")?;
    let joining = cluster.start_another(options).await?;
    let writers = JoinWriters::start(&client);
    let leader = cluster.wait_leader().await?;
    cluster.wait_metric_above(leader, PURGED, 0.0, STEP_TIMEOUT).await?;
    add_learner(cluster, &client, joining).await?;
    Ok((joining, client, writers))
}

/// Writes the keys with values that do not compress.
async fn load(client: &Client, keys: u64) -> Result<()> {
    let mut loaders = JoinSet::new();
    for loader in 0..LOADERS {
        let client = client.clone();
        loaders.spawn(async move {
            let mut random = StdRng::seed_from_u64(loader);
            let mut value =
                || (0..VALUE_BYTES).map(|_| random.random_range(b' '..=b'~')).collect::<Vec<u8>>();
            for first in (loader * KEYS_PER_TXN..keys).step_by(usize::try_from(LOADERS * KEYS_PER_TXN)?) {
                let put = |number: u64| {
                    TxnOp::Put(TxnPut {
                        key: format!("loaded/{number:08}"),
                        value: value(),
                        content_type: None,
                        session: None,
                        managed_by: None,
                    })
                };
                let success = (first..keys.min(first + KEYS_PER_TXN)).map(put).collect();
                let request = TxnRequest { success, ..TxnRequest::default() };
                client.txn(NAMESPACE, &request, &TxnOptions::default()).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = loaders.join_next().await {
        ended??;
    }
    Ok(())
}

/// Clients that keep overwriting their own keys.
struct JoinWriters {
    tasks: JoinSet<u64>,
    stop: CancellationToken,
}

impl JoinWriters {
    fn start(client: &Client) -> Self {
        let mut tasks = JoinSet::new();
        let stop = CancellationToken::new();
        for writer in 0..WRITERS {
            let client = client.clone();
            let stop = stop.clone();
            tasks.spawn(async move {
                let mut acknowledged = 0;
                let options = WriteOptions::default();
                for number in 0.. {
                    if stop.is_cancelled() {
                        break;
                    }
                    let key = format!("busy/{writer}/{}", number % KEYS_PER_WRITER);
                    let put = client.put_config(NAMESPACE, &key, number.to_string(), "text/plain", &options);
                    // Errors caused by a leader change do not matter here.
                    acknowledged += u64::from(put.await.is_ok());
                    tokio::time::sleep(WRITE_INTERVAL).await;
                }
                acknowledged
            });
        }
        Self { tasks, stop }
    }

    /// Stops the writers, and returns the number of acknowledged writes.
    async fn finish(mut self) -> Result<u64> {
        self.stop.cancel();
        let mut all = 0;
        while let Some(acknowledged) = self.tasks.join_next().await {
            all += acknowledged?;
        }
        Ok(all)
    }
}

async fn add_learner(cluster: &Cluster, client: &Client, joining: usize) -> Result<()> {
    let record = cluster.status(joining).await?.this;
    let leader = cluster.status(cluster.wait_leader().await?).await?;
    let request = AddMemberRequest {
        id: record.id.parse()?,
        name: record.name,
        api: record.api,
        peer: record.peer,
        gossip: record.gossip,
        role: JoinRole::Voter,
        expected_membership_log_id: leader.membership_log_id.context("a leader has a membership")?,
    };
    client.add_member(&request).await.context("add the node")?;
    Ok(())
}

async fn stage(client: &Client) -> JoinStage {
    let Ok(response) = client.cluster().await else { return JoinStage::Empty };
    let ClusterView { snapshot_progress, applied_index, .. } = response.value;
    match snapshot_progress {
        Some(SnapshotProgress { bytes_done, bytes_total }) if bytes_done < bytes_total => {
            JoinStage::Receiving { percent: 100 * bytes_done / bytes_total }
        }
        Some(_) => JoinStage::Installing,
        None if applied_index > 0 => JoinStage::Following,
        None => JoinStage::Empty,
    }
}

/// Waits until the joining node has reached at least `wanted`, and returns its stage.
async fn wait_stage(cluster: &Cluster, joining: usize, wanted: JoinStage) -> Result<JoinStage> {
    let client = Client::builder([cluster.nodes()[joining].api_url()]).deadline(Duration::from_secs(1));
    let client = client.build()?;
    poll(&format!("the joining node to be {wanted:?}"), STEP_TIMEOUT, async || match stage(&client).await {
        reached if wanted <= reached => Polled::Ready(reached),
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

/// Waits until the killed node resumes its transfer, or until there is a new leader, which sends another snapshot.
async fn wait_resumed(cluster: &Cluster, joining: usize) -> Result<()> {
    let term = cluster.status(cluster.wait_leader().await?).await?.term;
    poll("the transfer to resume", STEP_TIMEOUT, async || {
        let resumed = cluster.metric(joining, "holdfast_raft_snapshots_resumed").await;
        if resumed.as_ref().is_ok_and(|resumed| *resumed > 0.5) {
            return Polled::Ready(());
        }
        match cluster.status(0).await {
            Ok(status) if status.term != term => Polled::Ready(()),
            other => Polled::NotYet(format!("{resumed:?}, {other:?}")),
        }
    })
    .await
}

/// Waits until the members have compared the hashes of their states, and found them equal.
async fn wait_agreed(client: &Client) -> Result<()> {
    poll("all members to agree on their state", STEP_TIMEOUT, async || match client.cluster().await {
        Ok(response) if response.value.members.iter().all(|member| member.state_hash_ok == Some(true)) => {
            Polled::Ready(())
        }
        other => Polled::NotYet(format!("{other:?}")),
    })
    .await
}

/// A digest of all config on one node at one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ContentDigest {
    keys: u64,
    hash: u64,
}

async fn content(endpoint: &str, revision: u64) -> Result<ContentDigest> {
    let client = Client::new([endpoint])?;
    let mut query = ListQuery {
        values: true,
        limit: Some(PAGE),
        at_revision: Some(revision),
        consistency: Some(Consistency::Stale),
        min_revision: Some(revision),
        ..ListQuery::default()
    };
    let mut keys = 0;
    let mut hasher = DefaultHasher::new();
    loop {
        let page = client.list_config(NAMESPACE, &query).await?.value;
        for item in page.items {
            keys += 1;
            (item.key, item.value, item.create_revision, item.mod_revision, item.version).hash(&mut hasher);
        }
        let Some(cursor) = page.next_cursor else { return Ok(ContentDigest { keys, hash: hasher.finish() }) };
        query.cursor = Some(cursor);
    }
}

#[test]
#[ignore = "the long form of the other tests of membership, and the joins of the simulation: make soak"]
fn every_seed_has_kill_points_of_each_stage_in_order() {
    for seed in 0..100 {
        let three = kill_points(seed, 3);
        let [receiving, installing, following] = three.as_slice() else { panic!("{three:?}") };
        assert!(matches!(receiving.stage, JoinStage::Receiving { percent: 1..=80 }), "{three:?}");
        assert_eq!((installing.stage, following.stage), (JoinStage::Installing, JoinStage::Following));
        assert_eq!(kill_points(seed, 10).len(), 10);
    }
}
