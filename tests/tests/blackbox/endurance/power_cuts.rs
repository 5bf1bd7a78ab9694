//! Power cuts under load, of one node and of all at once: everything that was not synced is gone, and nothing that was
//! acknowledged may be.
//!
//! ```text
//!   clients ─▶ history ─────────────────────────────────────────▶ linearizable? the lock contract kept?
//!   nodes   ─▶ ext4 on a disk of its own ─▶ cut: SIGKILL, shutdown ─▶ mounted again ─▶ started again
//! ```

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_tests::harness::soak::{self, amount};
use holdfast_tests::harness::{
    Binary, Cluster, LoopDisk, NodeOptions, OperationCounts, Workload, WorkloadOptions, cpu, save_recording,
};
use holdfast_tests::history::{Budget, Header, Ledger, Recording, Report, check};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;

const SEED_DEFAULT: u64 = 20_260_501;
/// Small, because each is made and mounted anew.
const DISK_BYTES: u64 = 192 << 20;
/// Cuts of one cluster: more would make its history long to judge.
const CUTS_PER_CLUSTER: u64 = 17;
/// One cut in so many takes all nodes; the others take one.
const CUTS_PER_CUT_OF_ALL: u64 = 3;
/// Bounds of the time between a whole cluster and the next cut.
const GAP_MS: std::ops::Range<u64> = 100..500;
/// The clients go on for so long after the last cut, to read what it left.
const READ_BACK_TIME: Duration = Duration::from_millis(700);
/// Acknowledged writes and grants for each cut, or it did not hit a busy cluster.
const WRITES_PER_CUT_MIN: u64 = 10;
const GRANTS_PER_CUT_MIN: u64 = 2;

/// One power cut.
struct PowerCut {
    /// How long the cluster is whole before it.
    after: Duration,
    /// The nodes that it takes.
    nodes: Vec<usize>,
}

/// Cuts of three nodes that follow from a seed.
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
async fn no_power_cut_loses_acknowledged_operations() -> Result<()> {
    if !LoopDisk::is_possible() {
        return Ok(());
    }
    let _cpu = cpu::all().await;
    let first = soak::seed(SEED_DEFAULT)?;
    let mut left = amount(6, 500);
    for seed in first.. {
        let count = left.min(CUTS_PER_CLUSTER);
        let cuts = seeded_cuts(seed, count);
        let (recording, report) =
            run_power_cuts(&Binary::locate()?, &NodeOptions::default(), seed, &cuts).await?;
        let history = &recording.history;
        let counts = OperationCounts::of(history);
        // Not through `println!`, which the test runner keeps to itself.
        writeln!(std::io::stdout(), "power cuts: seed {seed}, {count} cuts, {counts:?}")?;
        if !report.is_clean() {
            let kept = save_recording(&recording)?;
            let why = report.explain(&history.operations);
            anyhow::bail!("seed {seed}; recording kept as {}; it is rejected:\n{why}", kept.display());
        }
        let (writes, grants) = (u64::try_from(counts.writes)?, u64::try_from(counts.grants)?);
        ensure!(count * WRITES_PER_CUT_MIN <= writes, "seed {seed}: {writes} writes in {count} cuts");
        ensure!(count * GRANTS_PER_CUT_MIN <= grants, "seed {seed}: {grants} grants in {count} cuts");
        left -= count;
        if left == 0 {
            break;
        }
    }
    Ok(())
}

/// Cuts the power of a busy cluster again and again, and judges what its clients saw.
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
        pace: Duration::from_millis(10),
        ..WorkloadOptions::default()
    };
    let workload = Workload::new(work, cluster.endpoints());
    let (clients, faults) = (CancellationToken::new(), CancellationToken::new());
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
        // Without clients there is nobody to hurt.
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
