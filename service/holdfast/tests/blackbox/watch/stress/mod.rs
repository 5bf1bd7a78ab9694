//! Many watchers on a cluster under faults: each receives every change once, in order and without a gap.
//!
//! ```text
//!   writers, lockers ──▶ cluster: kills, a restart, a snapshot installed under open streams, a compaction every second
//!        │                  │
//!        │ acknowledged     └──▶ watchers: config keys, locks, sessions, on all nodes; resumed by the last event id
//!        ▼ operations                                          │ received events
//!      checker ◀───────────────────────────────────────────────┘
//! ```

mod checker;
mod lockers;
mod watchers;
mod writers;

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::soak::amount;
use holdfast_tests::harness::{Cluster, FaultMix, Nemesis, NodeOptions, Polled, Schedule, poll};
use tokio_util::sync::CancellationToken;

use checker::RunRecord;
use lockers::Lockers;
use watchers::{NodeAffinity, StartPosition, WatchTarget, WatcherPool};
use writers::{KeyWriters, PREFIXES};

/// Determines the kills and the writes.
const SEED: u64 = 20;
/// A short log, so that a node that is down soon needs a snapshot, and history that is retained only a little longer
/// than that takes.
const OPTIONS: [&str; 14] = [
    "--raft-snapshot-entries",
    "200",
    "--raft-keep-entries",
    "50",
    "--compaction-period-ms",
    "1000",
    "--found-history-versions",
    "10",
    "--found-history-ms",
    "20000",
    "--found-events-ms",
    "20000",
    "--found-events",
    "20000",
];
/// The longest time for which a node is down; less than the history retention.
const AWAY_MAX: Duration = Duration::from_secs(15);
/// Watchers of config keys that are pinned to the node that gets a snapshot.
const PINNED: usize = 20;
/// Timeout for the last watcher to reach the last revision.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// How many revisions back the late watchers start.
const LATE_BY: u64 = 200;

/// The size of a run.
#[derive(Clone, Copy, Debug)]
struct StressPlan {
    /// The initial watchers of config keys; more are added later.
    keys: usize,
    /// Watchers of each lock, and of each session.
    each: usize,
    /// Watchers that start late, at a node that was restarted.
    late: usize,
    kills: usize,
}

const ALL: StressPlan = StressPlan { keys: 170, each: 2, late: 20, kills: 20 };
const SHORT: StressPlan = StressPlan { keys: 30, each: 1, late: 5, kills: 4 };

/// The faults that a run injected, and their effects.
#[derive(Debug, Default)]
struct FaultStats {
    kills: usize,
    leader_kills: usize,
    snapshots_installed: f64,
    /// Streams that stayed open on the node while it installed the snapshot.
    unbroken: usize,
    away_ms: u64,
    compacted_revision: f64,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of the watchers of upgrade, and those of the simulation: make soak"]
async fn watchers_receive_every_change_once_and_in_order_under_faults() -> Result<()> {
    let began = Instant::now();
    let mut cluster =
        Cluster::start_with(3, &NodeOptions { args: OPTIONS.map(str::to_owned).to_vec(), env: Vec::new() })
            .await?;
    // The short run is a fifth of the full one, and must show a fifth of the evidence.
    let (plan, part) = amount((SHORT, 5), (ALL, 1));
    let result = run(&mut cluster, plan).await;
    let (stats, record) = result.map_err(|error| cluster.explain(error))?;
    let summary = record.check()?;
    // Not through `println!`, which the test runner captures.
    writeln!(std::io::stdout(), "watch: {summary}; {stats:?}; {} s", began.elapsed().as_secs())?;
    ensure!(200 / part <= summary.watchers, "{} watchers", summary.watchers);
    ensure!(plan.kills <= stats.kills && 5 / part <= stats.leader_kills, "{stats:?}");
    ensure!(stats.snapshots_installed > 0.5 && stats.unbroken >= 10, "{stats:?}");
    ensure!(stats.compacted_revision > 0.5, "nothing was compacted: {stats:?}");
    ensure!(
        200 / part <= summary.resumptions && 2_000 / part <= summary.writes && 100 / part <= summary.grants,
        "{summary}"
    );
    ensure!(50_000 / part <= summary.changes, "{summary}");
    Ok(())
}

async fn run(cluster: &mut Cluster, plan: StressPlan) -> Result<(FaultStats, RunRecord)> {
    let endpoints = cluster.endpoints();
    let mut lockers = Lockers::new(&endpoints).await?;
    let mut watchers = WatcherPool::new(&endpoints)?;
    for number in 0..plan.keys {
        watchers.add(target(number), NodeAffinity::Any(number % 3), StartPosition::Now);
    }
    for number in 0..plan.each * lockers::LOCKS {
        watchers.add(
            WatchTarget::Lock(number % lockers::LOCKS),
            NodeAffinity::Any(number % 3),
            StartPosition::Now,
        );
    }
    for number in 0..plan.each * lockers::SESSIONS {
        watchers.add(
            WatchTarget::Session(number % lockers::SESSIONS),
            NodeAffinity::Any(number % 3),
            StartPosition::Now,
        );
    }
    watchers.all_began().await?;
    lockers.start();
    let mut writers = KeyWriters::start(&endpoints, SEED)?;
    let mut stats = FaultStats::default();

    let mut nemesis = Nemesis::default();
    let mix = FaultMix {
        kill_leader: 3,
        kill_node: 2,
        pause_leader: 0,
        pause_node: 0,
        kill_all: 0,
        gap_ms_max: 400,
        down_ms_max: 800,
    };
    let schedule = Schedule::seeded(SEED, plan.kills, 3, mix);
    nemesis.run(&schedule, cluster, &CancellationToken::new()).await?;
    stats.kills = nemesis.injected().len();
    stats.leader_kills = nemesis.leader_kills();

    restart(cluster, &mut watchers, &writers, plan.late).await?;
    install_snapshot(cluster, &mut watchers, &mut writers, &mut stats).await?;
    stats.compacted_revision = wait_compacted(cluster).await?;
    let (written, state) = writers.finish(&endpoints).await?;
    let (acked_grants, last) = lockers.finish().await?;
    let received = watchers.finish(last, ARRIVAL_TIMEOUT).await?;
    Ok((stats, RunRecord { written, state, acked_grants, received, last }))
}

/// A different set of prefixes for each watcher of config keys; the first few watch every key.
fn target(number: usize) -> WatchTarget {
    let prefix = |number: usize| writers::prefix(number % PREFIXES);
    match number {
        0..6 => WatchTarget::Keys(Vec::new()),
        _ => {
            let count = 1 + number % 4;
            let prefixes = (0..count).map(|more| prefix(number + more * (1 + number / PREFIXES)));
            WatchTarget::Keys(prefixes.collect())
        }
    }
}

/// Restarts a node cleanly, and starts watchers on it at a revision older than the events in its memory.
async fn restart(
    cluster: &mut Cluster,
    watchers: &mut WatcherPool,
    writers: &KeyWriters,
    count: usize,
) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let node = (leader + 1) % 3;
    let before = writers.last_revision().saturating_sub(LATE_BY).max(1);
    let status = cluster.node_mut(node).stop().await?;
    ensure!(status.code() == Some(0), "the node ended with {status}");
    cluster.node_mut(node).start()?;
    cluster.wait_serving().await?;
    for number in 0..count {
        watchers.add(target(number), NodeAffinity::Only(node), StartPosition::From(before));
    }
    for number in 0..count.min(4) {
        watchers.add(
            WatchTarget::Lock(number % lockers::LOCKS),
            NodeAffinity::Only(node),
            StartPosition::From(before),
        );
    }
    watchers.all_began().await
}

/// Stops a follower until the others have purged the entries that it lacks. Pauses them while it restarts, so that the
/// pinned streams are open on it when it receives their snapshot.
async fn install_snapshot(
    cluster: &mut Cluster,
    watchers: &mut WatcherPool,
    writers: &mut KeyWriters,
    stats: &mut FaultStats,
) -> Result<()> {
    let leader = cluster.wait_leader().await?;
    let node = (leader + 1) % 3;
    for number in 0..PINNED {
        watchers.add(target(number + 2), NodeAffinity::Only(node), StartPosition::Now);
    }
    for number in 0..lockers::LOCKS {
        watchers.add(WatchTarget::Lock(number), NodeAffinity::Only(node), StartPosition::Now);
    }
    watchers.all_began().await?;
    // A clean shutdown persists everything that its watchers have received, so they can resume without the other nodes.
    let status = cluster.node_mut(node).stop().await?;
    ensure!(status.code() == Some(0), "the node ended with {status}");
    let last_index = cluster.metric(cluster.wait_leader().await?, "holdfast_raft_last_log_index").await?;
    let burst = writers.burst();
    let away = Instant::now();
    let purged = poll("the others to purge what the node lacks", AWAY_MAX, async || {
        let purged = async {
            let leader = cluster.wait_leader().await?;
            cluster.metric(leader, "holdfast_raft_purged_index").await
        };
        match purged.await {
            Ok(purged) if last_index < purged => Polled::Ready(()),
            other => Polled::NotYet(format!("purged {other:?}, the node ends before {last_index}")),
        }
    });
    purged.await.with_context(|| format!("away for {:?}", away.elapsed()))?;
    drop(burst);

    let others = [(node + 1) % 3, (node + 2) % 3];
    for other in others {
        cluster.node_mut(other).pause()?;
    }
    cluster.node_mut(node).start()?;
    let open = poll("streams on the node", ARRIVAL_TIMEOUT, async || {
        let connections = watchers.connections(node);
        if connections.len() >= PINNED {
            Polled::Ready(connections)
        } else {
            Polled::NotYet(connections.len().to_string())
        }
    });
    let open = open.await?;
    for other in others {
        cluster.node_mut(other).resume()?;
    }
    let installed =
        cluster.wait_metric_above(node, "holdfast_raft_snapshots_installed", 0.0, ARRIVAL_TIMEOUT);
    stats.snapshots_installed = installed.await?;
    cluster.wait_serving().await?;
    stats.unbroken = watchers.connections(node).intersection(&open).count();
    stats.away_ms = u64::try_from(away.elapsed().as_millis())?;
    Ok(())
}

/// Waits until some history is compacted, and returns the compacted revision. The run so far may have been shorter than
/// the retention.
async fn wait_compacted(cluster: &Cluster) -> Result<f64> {
    poll("a compaction", ARRIVAL_TIMEOUT, async || {
        let compacted = async {
            cluster.metric(cluster.wait_leader().await?, "holdfast_config_compacted_revision").await
        };
        match compacted.await {
            Ok(revision) if revision > 0.5 => Polled::Ready(revision),
            other => Polled::NotYet(format!("{other:?}")),
        }
    })
    .await
}
