//! Measures that the command is dead before the service grants its lock to the next claim.
//!
//! In each case, a run holds one lock, its command ignores TERM and has children, and the next claim is queued. Then
//! the fault is injected. The time of the next grant comes from the nodes' logs and the times of death from this
//! process, on the same clock. A death is observed after it happens, so measurement error counts against the program.
//!
//! The fault hits all locks of a round at once, each at a different point of its renewal cycle.

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use holdfast_api::claims::{ClaimRequest, ClaimView};
use holdfast_api::client::Client;
use holdfast_api::sessions::SessionRequest;
use holdfast_tests::harness::soak::amount;
use holdfast_tests::harness::{Binary, Cluster};
use rustix::process::{Pid, Signal, kill_process};

use crate::lock_run::grants::{granted_at, logging_grants};
use crate::lock_run::process_watch::WatchedProcess;
use crate::lock_run::program::{LockRunCli, LockRunProcess};
use crate::lock_run::proxy::BlackholeProxy;

/// Runs to start together. Each is three processes, and their startup must not starve the runs that are renewing.
const STARTED_AT_ONCE: usize = 5;
/// The TTL of the runs: short for a quick test, but long enough for a busy machine to renew in time.
const TTL: Duration = Duration::from_secs(5);
/// The TTL of the waiters, which survive a round without keepalives.
const WAITER_TTL_MS: u64 = 600_000;
/// The flags of the runs. The command ignores TERM, so it ends by KILL. A lock delay would hide a late kill.
const FLAGS: [&str; 6] = ["--ttl", "5s", "--lock-delay", "0s", "--kill-after", "500ms"];
/// Prints its process id and those of a child in its group and one in another session, and keeps running.
const IGNORES_TERM: &str = "trap '' TERM; sleep 1000 & first=$!; setsid sleep 1000 & echo $$ $first $!; wait";

/// Rounds of a scenario.
fn rounds() -> usize {
    amount(1, 4)
}

/// Locks of a round.
fn locks() -> usize {
    amount(10, 25)
}

/// One lock with its holder and the claim that waits for it.
struct LockCase {
    run: LockRunProcess,
    /// The command and its children.
    processes: Vec<WatchedProcess>,
    command: Pid,
    next_claim: String,
}

impl LockCase {
    async fn start(program: LockRunCli, name: String) -> Result<Self> {
        let mut run =
            program.start([&[name.as_str()], &FLAGS[..], &["--", "sh", "-c", IGNORES_TERM]].concat())?;
        let line = run.line().await?;
        let processes = line.split(' ').map(WatchedProcess::new).collect::<Result<Vec<_>>>()?;
        let command = line.split(' ').next().and_then(|pid| pid.parse().ok()).and_then(Pid::from_raw);
        let command = command.context("no process id")?;
        Ok(Self { run, processes, command, next_claim: format!("next-{name}") })
    }

    /// The guard is the parent of the command.
    fn guard(&self) -> Result<Pid> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.command.as_raw_nonzero()))?;
        let parent = stat.rsplit(") ").next().and_then(|rest| rest.split(' ').nth(1));
        parent.and_then(|pid| pid.parse().ok()).and_then(Pid::from_raw).context("no parent")
    }

    /// When the last of its processes died.
    async fn died_at(&mut self) -> Result<SystemTime> {
        let mut last = SystemTime::UNIX_EPOCH;
        for process in &mut self.processes {
            last = last.max(process.died_at().await?);
        }
        Ok(last)
    }

    fn is_untouched(&self) -> bool {
        !self.processes.iter().any(WatchedProcess::is_dead)
    }
}

/// Starts runs that hold `count` locks, and queues the next claim for each.
///
/// If the machine is too busy for a run to renew its lease, the run correctly stops its command. That case proves
/// nothing about the fault, so it is replaced by a new one.
async fn start(cluster: &Cluster, program: &LockRunCli, round: &str, count: usize) -> Result<Vec<LockCase>> {
    let client = Client::new(cluster.endpoints())?;
    let waiter = format!("waiter-{round}");
    let session = SessionRequest { ttl_ms: Some(WAITER_TTL_MS), ..SessionRequest::default() };
    client.put_session(&waiter, &session).await?;
    let queue = ClaimRequest { session: Some(waiter), keep_waiting: true, ..ClaimRequest::default() };
    let mut cases: Vec<LockCase> = Vec::with_capacity(count);
    let mut names = (0..count * 3).map(|index| format!("{round}-{index}"));
    while cases.len() < count {
        let batch = names.by_ref().take(STARTED_AT_ONCE.min(count - cases.len()));
        let starting: Vec<_> =
            batch.map(|name| (name.clone(), tokio::spawn(LockCase::start(program.clone(), name)))).collect();
        ensure!(!starting.is_empty(), "the runs cannot keep their leases: the machine is too busy");
        for (name, started) in starting {
            let Ok(case) = started.await? else { continue };
            let response = client.put_claim("default", &name, &case.next_claim, &queue).await?.value;
            if matches!(response, ClaimView::Queued(_)) {
                cases.push(case);
            }
        }
        cases.retain(LockCase::is_untouched);
    }
    Ok(cases)
}

/// Waits for the grants and compares them with the deaths. Returns a line for each case in which a process of the
/// command was alive at the next grant.
async fn find_violations(cluster: &Cluster, cases: &mut [LockCase]) -> Result<Vec<String>> {
    let mut violations = Vec::new();
    for (lock, case) in cases.iter_mut().enumerate() {
        let granted_at = granted_at(cluster, &case.next_claim).await?;
        if !case.processes.iter().all(WatchedProcess::is_dead) {
            violations.push(format!("lock {lock}: runs on"));
            continue;
        }
        if let Ok(late) = case.died_at().await?.duration_since(granted_at)
            && !late.is_zero()
        {
            violations.push(format!("lock {lock}: died {late:?} late"));
        }
    }
    Ok(violations)
}

/// Runs all rounds of a scenario on three nodes, and fails on any violation.
async fn run_scenario(
    scenario: &str,
    inject: impl AsyncFn(&mut Cluster, &[LockCase]) -> Result<()>,
) -> Result<()> {
    let mut cluster = Cluster::start_with(3, &logging_grants()).await?;
    let program = LockRunCli::with_endpoints(&cluster.endpoints())?;
    for round in 0..rounds() {
        let mut cases = start(&cluster, &program, &format!("{scenario}-{round}"), locks()).await?;
        inject(&mut cluster, &cases).await?;
        let violations = find_violations(&cluster, &mut cases).await?;
        if !violations.is_empty() {
            let error =
                anyhow::anyhow!("{scenario}, round {round}: alive after the next grant: {violations:?}");
            return Err(cluster.explain(error));
        }
    }
    Ok(())
}

fn signal_all(cases: &[LockCase], signal: Signal) -> Result<()> {
    cases.iter().try_for_each(|case| case.run.signal(signal))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an optimized server: make test-all"]
async fn the_command_is_dead_before_the_next_grant_when_the_process_is_stopped() -> Result<()> {
    run_scenario("stopped", async |_, cases| signal_all(cases, Signal::STOP)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an optimized server: make test-all"]
async fn the_command_is_dead_before_the_next_grant_when_the_process_is_killed() -> Result<()> {
    run_scenario("killed", async |_, cases| signal_all(cases, Signal::KILL)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an optimized server: make test-all"]
async fn the_command_is_dead_before_the_next_grant_when_its_guard_is_killed() -> Result<()> {
    run_scenario("unguarded", async |_, cases| {
        for case in cases {
            kill_process(case.guard()?, Signal::KILL)?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the long form of the cases of lock_run::lease_loss with a partition, a kill and a stop: make soak"]
async fn the_command_is_dead_before_its_lease_ends_when_the_cluster_is_lost() -> Result<()> {
    let mut cluster = Cluster::start_with(3, &logging_grants()).await?;
    let program = LockRunCli::with_endpoints(&cluster.endpoints())?;
    for round in 0..rounds() {
        let mut cases = start(&cluster, &program, &format!("lost-{round}"), locks()).await?;
        cluster.kill_all()?;
        // No keepalive sent after this moment can have been acknowledged.
        let last_lease_end = SystemTime::now() + TTL;
        for (lock, case) in cases.iter_mut().enumerate() {
            let late = case.died_at().await?.duration_since(last_lease_end);
            ensure!(late.is_err(), "round {round}: lock {lock} ran on after its lease, by {late:?}");
            let code = case.run.exit_code().await?;
            ensure!(code == 121, "round {round}: lock {lock} ended with {code}");
        }
        cluster.start_all()?;
        cluster.wait_serving().await?;
        let violations = find_violations(&cluster, &mut cases).await?;
        ensure!(violations.is_empty(), "round {round}: alive after the next grant: {violations:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an optimized server: make test-all"]
async fn the_command_is_dead_before_the_next_grant_when_the_network_is_partitioned() -> Result<()> {
    let cluster = Cluster::start_with(3, &logging_grants()).await?;
    for round in 0..rounds() {
        // Each round uses another node, so that both leaders and followers are covered.
        let node = cluster.nodes()[round % cluster.nodes().len()].addresses().api;
        let proxy = BlackholeProxy::start(node).await?;
        let program = LockRunCli::with_endpoints(&[proxy.endpoint()])?;
        let mut cases = start(&cluster, &program, &format!("cut-{round}"), locks()).await?;
        proxy.cut();
        let violations = find_violations(&cluster, &mut cases).await?;
        ensure!(violations.is_empty(), "round {round}: alive after the next grant: {violations:?}");
        for case in &mut cases {
            ensure!(case.run.exit_code().await? == 121, "lock run did not report the lost lock");
        }
    }
    Ok(())
}

/// Shows that the measurement can fail, with a guard process that ignores the end of the lease.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "the long form of the cases of lock_run::lease_loss with a partition, a kill and a stop: make soak"]
async fn a_guard_that_ignores_the_end_of_the_lease_is_caught() -> Result<()> {
    let cluster = Cluster::start_with(3, &logging_grants()).await?;
    let program = LockRunCli::of(Binary::locate_seeded()?, &cluster.endpoints())
        .with_env("HOLDFAST_SEEDED_BUG", "guard-ignores-deadline");
    let mut cases = start(&cluster, &program, "seeded", 5).await?;
    signal_all(&cases, Signal::STOP)?;
    let violations = find_violations(&cluster, &mut cases).await?;
    if violations.len() != cases.len() {
        bail!("of {} commands that ran on, {violations:?} were noticed", cases.len());
    }
    Ok(())
}
