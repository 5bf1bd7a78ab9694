//! Runs seeds, each in a process of its own, and sums up their results.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, Result};
use clap::ValueEnum;
use holdfast_runtime::seeded_bugs::SeededBug;
use parking_lot::Mutex;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use strum::VariantArray;
use tracing_subscriber::filter::Targets;

use crate::coverage::Goal;
use crate::os::{ms, secs};
use crate::report::{RESULT_FILE, RunResult};
use crate::settings::Focus;

/// The real time after which a run counts as hung. `make test-all` raises it, because its build is less optimized.
const RUN_TIMEOUT_SECONDS: u64 = 300;
/// A sweep must send every command from this many simulated seconds on, and reach every rare state from the second number on.
const COVERAGE_SECONDS: (f64, f64) = (5_000.0, 20_000.0);

const SAFETY_BUGS: &str = "result-depends-on-batch expiry-without-leader-check unknown-reported-as-refused
    forward-not-bound-to-term expiry-outcome-forgotten vote-not-fsynced answer-before-fsync session-check-dropped fifo-by-arrival
    release-by-lock-name replay-reevaluated guard-before-propose keepalive-from-memory leadership-unconfirmed watch-past-skipped
    watch-resume-inclusive row-lost row-unwritten zookeeper-reply-before-event key-list-shortened-early
    quiet-period-skipped renewal-during-retirement standby-time-from-response every-standby-succeeds predecessors-hidden
    appends-confirmed-out-of-order restore-ignores-old-cluster quiet-period-too-short isolation-unnoticed";
const LIVENESS_BUGS: &str = "probe-displaces-appends removal-ignores-lag locks-share-write-lane change-stops-writes
    log-dropped-under-join heartbeat-waits-for-disk hung-leader-stays starved-leader-stays stalled-follower-ready
    revision-without-notice slow-disk-is-dead scans-pause transfer-never-ends";

#[derive(clap::Args)]
pub struct SweepOptions {
    /// The first seed; random by default.
    #[arg(long, env = "HOLDFAST_SEED")]
    first: Option<u64>,
    /// The number of seeds.
    #[arg(long, required_unless_present = "minutes")]
    seeds: Option<u64>,
    /// The time after which no further seed starts.
    #[arg(long)]
    minutes: Option<f64>,
    /// Runs every Nth seed twice, and compares the trace hashes.
    #[arg(long, value_name = "N", default_value_t = 10)]
    repeat_every: u64,
    /// Fails unless every command was sent, however short the sweep is. Ends as soon as that holds.
    #[arg(long)]
    all_commands: bool,
}

fn run_seed(seed: u64, focus: Option<Focus>, bug: Option<&str>, log: Option<&Targets>) -> Result<RunResult> {
    if let Some(bug) = bug {
        SeededBug::from_str(bug, false).ok().with_context(|| format!("there is no seeded bug {bug:?}"))?;
    }
    let dir = tempfile::tempdir().context("create a directory for the run")?;
    let mut command = Command::new("/proc/self/exe");
    command
        .args(["run", &seed.to_string()])
        .args(focus.map(|focus| format!("--focus={focus}")))
        .args(bug.map(|bug| format!("--bug={bug}")))
        .args(log.map(|log| format!("--log={log}")));
    // Nodes read their flags from the environment too.
    command.current_dir(&dir).env_clear().envs([
        (
            "GLIBC_TUNABLES",
            "glibc.malloc.arena_max=1:glibc.malloc.tcache_count=256:glibc.malloc.top_pad=16777216",
        ),
        ("CARGO_TARGET_TMPDIR", "."),
        ("HOLDFAST_CLIENT_NAME", "simulation"),
    ]);
    command.env("CARGO_MANIFEST_DIR", holdfast_tests::harness::in_checkout("tests"));
    let timeout = std::env::var("HOLDFAST_SIM_TIMEOUT")
        .map_or(Ok(RUN_TIMEOUT_SECONDS), |text| text.parse())
        .context("parse HOLDFAST_SIM_TIMEOUT")?;
    let mut child = command.spawn().context("start the run")?;
    let began = Instant::now();
    let failure = loop {
        if let Some(status) = child.try_wait()? {
            break format!("crash: the process ended without a result ({status})");
        }
        if log.is_none() && began.elapsed() > secs(timeout) {
            child.kill().and_then(|()| child.wait())?;
            break format!("hang: the run did not end within {timeout} s of real time");
        }
        std::thread::sleep(ms(10));
    };
    let saved =
        std::fs::read(dir.path().join(RESULT_FILE)).ok().and_then(|json| serde_json::from_slice(&json).ok());
    Ok(saved.unwrap_or(RunResult { failure: Some(failure), ..RunResult::default() }))
}

/// Calls `work` with 0, 1, 2 and so on until it returns `None`, on one thread for each CPU. A run inherits the one CPU of its
/// thread, which makes its switches between threads fast, and its view of the machine always the same.
fn on_all_cpus<T: Send>(work: impl Fn(u64) -> Option<Result<T>> + Sync) -> Result<Vec<T>> {
    let allowed = sched_getaffinity(None)?;
    let next = AtomicU64::new(0);
    let cpus = (0..CpuSet::MAX_CPU)
        .filter(|cpu| allowed.is_set(*cpu))
        .take(std::thread::available_parallelism()?.get());
    let work_on = &|cpu| -> Result<Vec<T>> {
        let mut only = CpuSet::new();
        only.set(cpu);
        sched_setaffinity(None, &only)?;
        std::iter::from_fn(|| work(next.fetch_add(1, Ordering::Relaxed))).collect()
    };
    std::thread::scope(|scope| {
        let mut results = Vec::new();
        for thread in cpus.map(|cpu| scope.spawn(move || work_on(cpu))).collect::<Vec<_>>() {
            results.extend(thread.join().expect("a worker does not panic")?);
        }
        Ok(results)
    })
}

/// Returns the variables of `make sim` that replay a run.
fn variables(seed: u64, focus: Option<Focus>) -> String {
    format!("SEED={seed}{}", focus.map(|focus| format!(" FOCUS={focus}")).unwrap_or_default())
}

pub fn replay(seed: u64, focus: Option<Focus>, bug: Option<&str>, log: &Targets) -> Result<bool> {
    let RunResult { seconds, trace_hash, failure, .. } =
        on_all_cpus(|number| (number == 0).then(|| run_seed(seed, focus, bug, Some(log))))?.remove(0);
    let verdict = failure.as_ref().map_or("passed".to_owned(), |failure| format!("FAILED {failure}"));
    println!("{seconds:9.3} == seed {seed}, trace hash {trace_hash:016x}: {verdict}");
    Ok(failure.is_none())
}

pub fn sweep(options: &SweepOptions, focus: Option<Focus>) -> Result<bool> {
    let first = options.first.unwrap_or_else(|| rand::random::<u32>().into());
    let began = Instant::now();
    println!("Simulating seeds from {first} on.");
    let unsent = Mutex::new(Goal::VARIANTS.iter().filter(|goal| goal.is_command()).collect::<Vec<_>>());
    let run = |number: u64| {
        let seed = first.wrapping_add(number);
        let began = Instant::now();
        let mut result = run_seed(seed, focus, None, None)?;
        let cost = began.elapsed().as_secs_f64();
        unsent.lock().retain(|goal| result.reached.get(*goal).is_none_or(|count| *count == 0));
        let is_repeated = (number + 1).is_multiple_of(options.repeat_every);
        if is_repeated && run_seed(seed, focus, None, None)?.trace_hash != result.trace_hash {
            result.failure =
                Some(format!("determinism: a second run has another trace hash; {:?}", result.failure));
        }
        if let Some(failure) = &result.failure {
            println!(
                "FAILED at {:.3} s, replay with `make sim {}`: {failure}",
                result.seconds,
                variables(seed, focus)
            );
        }
        Ok((result, cost, is_repeated))
    };
    let runs = on_all_cpus(|number| {
        let has_time = options.minutes.is_none_or(|minutes| began.elapsed().as_secs_f64() < minutes * 60.0);
        let is_done = options.all_commands && unsent.lock().is_empty();
        (has_time && !is_done && options.seeds.is_none_or(|seeds| number < seeds)).then(|| run(number))
    })?;
    anyhow::ensure!(!runs.is_empty(), "no seed was run: --seeds and --minutes must be above zero");

    let (seconds, cost) =
        runs.iter().fold((0.0, 0.0), |sum, (result, cost, _)| (sum.0 + result.seconds, sum.1 + cost));
    let count = |goal| runs.iter().filter_map(|(result, ..)| result.reached.get(goal)).sum::<u64>();
    let reached: BTreeMap<_, _> = Goal::VARIANTS.iter().map(|goal| (*goal, count(goal))).collect();
    let is_due = |goal: Goal| {
        if focus.is_some() {
            false
        } else if goal.is_command() {
            options.all_commands || COVERAGE_SECONDS.0 <= seconds
        } else {
            COVERAGE_SECONDS.1 <= seconds
        }
    };
    let missed: Vec<_> = reached.keys().filter(|goal| reached[goal] == 0 && is_due(**goal)).collect();
    let failed = runs.iter().filter(|(result, ..)| result.failure.is_some()).count();
    println!("Reached: {reached:?}");
    if !missed.is_empty() {
        println!("FAILED coverage: no seed reached {missed:?}");
    }
    println!(
        "{} seeds, {failed} failed, {} run twice; {:.2} simulated hours, {:.0} simulated seconds per CPU minute",
        runs.len(),
        runs.iter().filter(|(.., is_repeated)| *is_repeated).count(),
        seconds / 3600.0,
        seconds / cost * 60.0
    );
    Ok(failed == 0 && missed.is_empty())
}

pub fn find_bugs(names: &[String], focus: Option<Focus>, first: u64, seeds: u64) -> Result<bool> {
    let groups = names.iter().map(|name| match name.as_str() {
        "safety" => SAFETY_BUGS,
        "liveness" => LIVENESS_BUGS,
        bug => bug,
    });
    let bugs: Vec<_> = groups.flat_map(str::split_whitespace).collect();
    let find = |bug: &&str| {
        let focus = focus.or(match *bug {
            "quiet-period-skipped" | "renewal-during-retirement" | "standby-time-from-response" => {
                Some(Focus::Promotion)
            }
            "every-standby-succeeds" | "predecessors-hidden" => Some(Focus::Regions),
            "restore-ignores-old-cluster" | "quiet-period-too-short" | "isolation-unnoticed" => {
                Some(Focus::Restores)
            }
            "expiry-outcome-forgotten" => Some(Focus::HungDisks),
            "transfer-never-ends" => Some(Focus::FailedTransfer),
            "log-dropped-under-join" | "change-stops-writes" => Some(Focus::SlowJoin),
            "hung-leader-stays" => Some(Focus::HungLeader),
            "starved-leader-stays" => Some(Focus::StarvedLeader),
            "probe-displaces-appends" => Some(Focus::UnreachableFollower),
            "removal-ignores-lag" | "stalled-follower-ready" => Some(Focus::HungFollower),
            "result-depends-on-batch" | "watch-past-skipped" => Some(Focus::RestartedFollower),
            "forward-not-bound-to-term" => Some(Focus::LateMessages),
            "unknown-reported-as-refused" => Some(Focus::StoppedForwarder),
            "locks-share-write-lane" => Some(Focus::SlowValidation),
            _ => None,
        });
        for seed in first..first + seeds {
            let Some(failure) = run_seed(seed, focus, Some(bug), None)?.failure else { continue };
            if let Some(failure) = run_seed(seed, focus, None, None)?.failure {
                println!("FAILED {bug}: {} also fails without the bug: {failure}", variables(seed, focus));
                return Ok(false);
            }
            println!("{bug}: found by {}: {failure:.200}", variables(seed, focus));
            return Ok(true);
        }
        println!("FAILED {bug}: not found in {seeds} seeds");
        Ok(false)
    };
    Ok(!on_all_cpus(|number| bugs.get(number as usize).map(find))?.contains(&false))
}
