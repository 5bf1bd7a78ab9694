//! Power cuts under load, of one node and of all at once. All unsynced data is lost, but no acknowledged operation may
//! be.
//!
//! ```text
//!   clients ─▶ history ─────────────────────────────────────────▶ linearizability and contract checkers
//!   nodes   ─▶ ext4 on a private disk ─▶ cut: SIGKILL, shutdown ─▶ remount ─▶ restart
//! ```

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::soak::{self, amount};
use holdfast_tests::harness::{
    Binary, Cluster, NodeOptions, OperationCounts, Workload, WorkloadOptions, save_recording,
};
use holdfast_tests::history::{Budget, Header, Ledger, Recording, Report, check};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;

const SEED_DEFAULT: u64 = 20_260_501;
/// Small, because each disk is created and remounted during the test.
const DISK_BYTES: u64 = 192 << 20;
/// Cuts per cluster; with more, its history would take long to check.
const CUTS_PER_CLUSTER: u64 = 17;
/// One in this many cuts hits all nodes; the others hit one.
const CUTS_PER_CUT_OF_ALL: u64 = 3;
/// The range of the delay between the cluster's recovery and the next cut.
const GAP_MS: std::ops::Range<u64> = 100..500;
/// How long the clients continue after the last cut, to read the surviving data.
const READ_BACK_TIME: Duration = Duration::from_millis(700);
/// The minimum acknowledged writes and grants per cut, which show that the cluster was busy.
const WRITES_PER_CUT_MIN: u64 = 10;
const GRANTS_PER_CUT_MIN: u64 = 2;

/// One power cut.
struct PowerCut {
    /// The delay between the cluster's recovery and this cut.
    after: Duration,
    /// The nodes that it hits.
    nodes: Vec<usize>,
}

/// Generates `count` cuts for three nodes from a seed.
fn seeded_cuts(seed: u64, count: u64) -> Vec<PowerCut> {
    let mut rng = StdRng::seed_from_u64(seed);
    let cut = |number: u64| {
        let after = Duration::from_millis(rng.random_range(GAP_MS));
        let one = rng.random_range(0..3);
        let nodes = if number.is_multiple_of(CUTS_PER_CUT_OF_ALL) { vec![0, 1, 2] } else { vec![one] };
        PowerCut { after, nodes }
    };
    (1..=count).map(cut).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root: make test-all"]
async fn no_power_cut_loses_acknowledged_operations() -> Result<()> {
    let first = soak::seed(SEED_DEFAULT)?;
    let mut left = amount(6, 250);
    for seed in first.. {
        let count = left.min(CUTS_PER_CLUSTER);
        let cuts = seeded_cuts(seed, count);
        let (recording, report) =
            run_power_cuts(&Binary::locate()?, &NodeOptions::default(), seed, &cuts).await?;
        let history = &recording.history;
        let counts = OperationCounts::of(history);
        // Not through `println!`, which the test runner captures.
        writeln!(std::io::stdout(), "power cuts: seed {seed}, {count} cuts, {counts:?}")?;
        if !report.is_clean() {
            let kept = save_recording(&recording)?;
            let why = report.explain(&history.operations);
            anyhow::bail!("seed {seed}; recording kept as {}; it is rejected:\n{why}", kept.display());
        }
        let writes = u64::try_from(counts.writes)?;
        let grants = u64::try_from(counts.grants)?;
        ensure!(count * WRITES_PER_CUT_MIN <= writes, "seed {seed}: {writes} writes in {count} cuts");
        ensure!(count * GRANTS_PER_CUT_MIN <= grants, "seed {seed}: {grants} grants in {count} cuts");
        left -= count;
        if left == 0 {
            break;
        }
    }
    Ok(())
}

/// Cuts the power of a busy cluster repeatedly, and checks the history of its clients.
async fn run_power_cuts(
    binary: &Binary,
    options: &NodeOptions,
    seed: u64,
    cuts: &[PowerCut],
) -> Result<(Recording, Report)> {
    let mut cluster = Cluster::start_on_disks(binary, 3, options, DISK_BYTES).await?;
    let work = WorkloadOptions {
        seed,
        keys: 8,
        rounds: u32::MAX,
        // Each election restarts the TTLs, so a lock that a client abandons would stay held until the last cut.
        end_session_attempts: 100,
        pace: Duration::from_millis(10),
        ..WorkloadOptions::default()
    };
    let workload = Workload::new(work, cluster.endpoints());
    let clients = CancellationToken::new();
    let faults = CancellationToken::new();
    let injecting = async {
        let inject = async {
            for PowerCut { after, nodes } in cuts {
                if faults.run_until_cancelled(tokio::time::sleep(*after)).await.is_none() {
                    return Ok(());
                }
                cluster.cut_power(nodes)?;
                cluster.wait_serving().await?;
            }
            tokio::time::sleep(READ_BACK_TIME).await;
            anyhow::Ok(())
        };
        let ended = inject.await;
        clients.cancel();
        ended
    };
    let working = async {
        let ended = workload.run(&clients).await;
        // Faults are pointless once the clients have stopped.
        faults.cancel();
        ended
    };
    let (history, ended) = tokio::join!(working, injecting);
    let history = history.and_then(|history| ended.map(|()| history));
    let history = history.map_err(|error| cluster.explain(error.context(format!("seed {seed}"))))?;
    drop(cluster);
    let about = format!("three nodes, {} power cuts", cuts.len());
    let header = Header { about, breaks: Vec::new(), seed: Some(seed) };
    let recording = Recording { header, history, ledger: Ledger::default() };
    let report = check(&recording, Budget::default());
    Ok((recording, report))
}
