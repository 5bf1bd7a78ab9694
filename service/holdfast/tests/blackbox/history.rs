//! Histories of many clients through all nodes under kills and pauses, checked for linearizability and the contract.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{
    Cluster, FaultMix, Nemesis, NodeOptions, OperationCounts, Schedule, Workload, WorkloadOptions,
    save_recording, soak,
};
use holdfast_tests::history::{
    Budget, Call, CallRejection, CallResult, Condition, Header, History, Ledger, Recording, check,
};
use tokio_util::sync::CancellationToken;

const SEED_DEFAULT: u64 = 20_260_101;
/// Timeout for the history to reach its minimum size after the last fault.
const OPERATIONS_TIMEOUT: Duration = Duration::from_secs(90);

const KILLS: FaultMix = FaultMix {
    kill_leader: 5,
    kill_node: 1,
    pause_leader: 0,
    pause_node: 0,
    kill_all: 0,
    gap_ms_max: 1_200,
    down_ms_max: 2_000,
};
const PAUSES: FaultMix = FaultMix { kill_leader: 0, kill_node: 0, pause_leader: 5, pause_node: 1, ..KILLS };

/// The minimum number of informative operations in the history.
fn operations_min() -> usize {
    soak::amount(3_000, 10_000)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an optimized server: make test-all"]
async fn histories_under_kills_and_pauses_are_linearizable_and_keep_the_lock_contract() -> Result<()> {
    let seed = soak::seed(SEED_DEFAULT)?;
    let mut cluster = Cluster::start_with(3, &NodeOptions::default().with_workers()).await?;
    let run = run(&mut cluster, seed).await;
    let (history, nemesis) = run.map_err(|error| cluster.explain(error))?;
    let header = Header {
        about: format!("three nodes, {} faults", nemesis.injected().len()),
        breaks: Vec::new(),
        seed: Some(seed),
    };
    let recording = Recording { header, history, ledger: Ledger::default() };
    let verdict = check_history(&recording, &nemesis);
    verdict.map_err(|error| match save_recording(&recording) {
        Ok(path) => {
            cluster.explain(error).context(format!("seed {seed}; recording kept as {}", path.display()))
        }
        Err(unwritten) => error.context(format!("seed {seed}; the recording was not kept: {unwritten:#}")),
    })
}

/// Alternates kills and pauses, so that every seed has both.
fn schedule(seed: u64, nodes: usize) -> Schedule {
    let faults = soak::amount(2, 7);
    let kills = Schedule::seeded(seed, faults, nodes, KILLS).faults;
    let pauses = Schedule::seeded(seed ^ 1, faults, nodes, PAUSES).faults;
    Schedule { faults: kills.into_iter().zip(pauses).flat_map(<[_; 2]>::from).collect() }
}

async fn run(cluster: &mut Cluster, seed: u64) -> Result<(History, Nemesis)> {
    let options = WorkloadOptions {
        seed,
        rounds: u32::MAX,
        pace: Duration::from_millis(10),
        ..WorkloadOptions::default()
    };
    let workload = Workload::new(options, cluster.endpoints());
    let schedule = schedule(seed, cluster.nodes().len());
    let mut nemesis = Nemesis::default();
    let clients = CancellationToken::new();
    let faults = CancellationToken::new();
    let leader = cluster.wait_leader().await?;
    let first_term = cluster.status(leader).await?.term.context("a leader has a term")?;
    let injecting = async {
        let injecting = async {
            nemesis.run(&schedule, cluster, &faults).await?;
            workload.recorder().wait_informative(operations_min(), OPERATIONS_TIMEOUT).await
        };
        let ended = injecting.await;
        clients.cancel();
        ended
    };
    let work = async {
        let ended = workload.run(&clients).await;
        // Faults are pointless once the clients have stopped.
        faults.cancel();
        ended
    };
    let (history, ended) = tokio::join!(work, injecting);
    let history = history?;
    ended?;
    let leader = cluster.wait_leader().await?;
    let last_term = cluster.status(leader).await?.term.context("a leader has a term")?;
    let kills = u64::try_from(nemesis.leader_kills())?;
    ensure!(first_term + kills <= last_term, "{kills} kills led from term {first_term} to {last_term}");
    Ok((history, nemesis))
}

fn check_history(recording: &Recording, nemesis: &Nemesis) -> Result<()> {
    let history = &recording.history;
    let kills = nemesis.leader_kills();
    let pauses = nemesis.leader_pauses();
    let counts = CountsByKind::of(history);
    // Not through `println!`, which the test runner captures.
    writeln!(
        std::io::stdout(),
        "history: seed {:?}, {kills} leader kills, {pauses} leader pauses, {:?}, {counts:?}",
        recording.header.seed,
        OperationCounts::of(history),
    )?;
    let report = check(recording, Budget::default());
    ensure!(report.is_clean(), "the history is rejected:\n{}", report.explain(&history.operations));
    let informative = history.operations.iter().filter(|operation| operation.is_informative()).count();
    ensure!(operations_min() <= informative, "{informative} operations");
    let faults_min = soak::amount(1, 3);
    ensure!(faults_min <= kills && faults_min <= pauses, "{kills} kills and {pauses} pauses");
    counts.are_enough()
}

/// Informative operations, counted by kind.
#[derive(Clone, Copy, Debug, Default)]
struct CountsByKind {
    reads: usize,
    writes: usize,
    swaps: usize,
    swaps_refused: usize,
    deletes: usize,
    fenced_writes: usize,
    grants: usize,
    tries_refused: usize,
    releases: usize,
    renewals: usize,
    lock_reads: usize,
    unknown: usize,
}

impl CountsByKind {
    fn of(history: &History) -> Self {
        let mut counts = Self::default();
        for operation in &history.operations {
            if operation.completed_ns().is_none() {
                counts.unknown += 1;
            }
            match operation.refusal() {
                Some(CallRejection::RevisionMismatch) => counts.swaps_refused += 1,
                Some(CallRejection::LockHeld) => counts.tries_refused += 1,
                Some(
                    CallRejection::StaleToken
                    | CallRejection::WaitTimeout
                    | CallRejection::ClaimEnded
                    | CallRejection::SessionExpired
                    | CallRejection::NotServed { .. },
                )
                | None => {}
            }
            let Some(answer) = operation.answer() else { continue };
            match answer {
                CallResult::Item { .. } | CallResult::NoItem => counts.reads += 1,
                CallResult::Written { .. } => counts.count_write(&operation.call),
                CallResult::Deleted => counts.deletes += 1,
                CallResult::Held { .. } => counts.grants += 1,
                CallResult::Released => counts.releases += 1,
                CallResult::Renewed => counts.renewals += 1,
                CallResult::Lock { .. } => counts.lock_reads += 1,
                CallResult::SessionOpen | CallResult::SessionEnded => {}
            }
        }
        counts
    }

    fn count_write(&mut self, call: &Call) {
        let Call::Write { condition, guard, .. } = call else { return };
        match (guard, condition) {
            (Some(_), _) => self.fenced_writes += 1,
            (None, Condition::Always) => self.writes += 1,
            (None, Condition::Absent | Condition::Revision(_)) => self.swaps += 1,
        }
    }

    /// Fails if a kind of operation is too rare for the history to test it. The minimums are for 10,000 operations.
    fn are_enough(&self) -> Result<()> {
        for (kind, count, min) in [
            ("reads", self.reads, 1_000),
            ("writes", self.writes, 500),
            ("compare-and-sets", self.swaps, 100),
            ("refused compare-and-sets", self.swaps_refused, 100),
            ("deletes", self.deletes, 100),
            ("fenced writes", self.fenced_writes, 100),
            ("grants", self.grants, 200),
            ("refused tries", self.tries_refused, 100),
            ("releases", self.releases, 100),
            ("renewals", self.renewals, 200),
            ("lock reads", self.lock_reads, 20),
            ("unknown outcomes", self.unknown, 1),
        ] {
            let min = usize::div_ceil(min * operations_min(), 10_000);
            ensure!(min <= count, "{count} {kind}, fewer than {min}: {self:?}");
        }
        Ok(())
    }
}
