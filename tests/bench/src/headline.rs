//! `--headline`: the loads of the published comparison with etcd, and no others.

use anyhow::{Context, Result, ensure};

use crate::figures::{Figure, Measurement, median_of};
use crate::options::{AccessControl, BenchOptions, SystemKind};
use crate::report::{self, HostInfo};
use crate::scenario::Scenario;
use crate::schedule;
use crate::summary::{self, Comparison, Summary};
use crate::system::Binaries;

/// The rows of the table: the published names of the load and of the figure, then the case and the figure that supply it.
#[rustfmt::skip]
const ROWS: [(&str, &str, &str, Figure); 17] = [
    ("Writes, 64 clients", "writes/s", "put, 64 clients", Figure::PerSecond),
    ("Writes, 64 clients", "p99 ms", "put, 64 clients", Figure::P99Ms),
    ("Linearizable reads, 64 clients", "reads/s", "get, 64 clients", Figure::PerSecond),
    ("Lock cycles, 64 clients", "cycles/s", "lock and unlock, 64 clients", Figure::PerSecond),
    ("Writes, 1 client on a follower", "p50 ms", "put, 1 clients", Figure::MedianMs),
    ("Lock cycles, 1 client on a follower", "p50 ms", "lock and unlock, 1 clients", Figure::MedianMs),
    ("One lock, 16 clients", "handoffs/s", "one lock, 16 clients", Figure::PerSecond),
    ("One lock, 100 clients", "handoffs/s", "one lock, 100 clients", Figure::PerSecond),
    ("1,000 watchers", "events/s", "1000 watchers, as fast as they follow", Figure::EventsPerSecond),
    ("10,000 sessions", "CPU of all nodes, % of a core", "10000 sessions", Figure::ServersCpuPercent),
    ("Leader killed", "median ms to the next write", "leader killed", Figure::MedianMs),
    ("Leader silent", "median ms to the next write", "leader silent", Figure::MedianMs),
    ("Idle", "CPU of the busiest node, % of a core", "idle", Figure::NodeCpuPercent),
    ("Idle", "memory of the largest node, MB", "idle", Figure::MemoryMb),
    ("Writes, 64 clients, enforced", "writes/s", "put, 64 clients, enforced", Figure::PerSecond),
    ("Linearizable reads, 64 clients, enforced", "reads/s", "get, 64 clients, enforced", Figure::PerSecond),
    ("Lock cycles, 64 clients, enforced", "cycles/s", "lock and unlock, 64 clients, enforced", Figure::PerSecond),
];

/// Measures the rows, prints the table, and writes the files of `--summary`. Returns all measurements.
pub(super) async fn run(
    options: &BenchOptions,
    binaries: &Binaries,
    machine: &HostInfo,
) -> Result<Vec<Measurement>> {
    ensure!(binaries.etcd.is_some(), "--headline needs etcd");
    let with = |access: AccessControl, clients: &[usize]| BenchOptions {
        access: vec![access],
        clients: clients.to_vec(),
        contenders: vec![16, 100],
        watchers: 1_000,
        sessions: 10_000,
        ..options.clone()
    };
    let open = with(AccessControl::Open, &[64]);
    let also_alone = with(AccessControl::Open, &[1, 64]);
    let enforced = with(AccessControl::Enforced, &[64]);
    let mut runs = Vec::new();
    for (scenario, options) in [
        (Scenario::Put, &also_alone),
        (Scenario::Get, &open),
        (Scenario::LockCycle, &also_alone),
        (Scenario::Contended, &open),
        (Scenario::Watch, &open),
        (Scenario::Sessions, &open),
        (Scenario::Failover, &open),
        (Scenario::SilentLeader, &open),
        (Scenario::Idle, &open),
        (Scenario::Put, &enforced),
        (Scenario::Get, &enforced),
        (Scenario::LockCycle, &enforced),
    ] {
        runs.extend(schedule::measure(scenario, options, binaries).await?);
    }
    let command = format!("{} --kills {}", options.arguments("--headline"), options.kills);
    let command = format!("make bench BENCH=\"{command}\"");
    let summary = Summary { command, machine: machine.line(), rows: comparisons(&runs)? };
    report::output(&summary.markdown())?;
    if let Some(path) = &options.summary {
        summary.write(path)?;
        summary::render(path)?;
    }
    Ok(runs)
}

fn comparisons(runs: &[Measurement]) -> Result<Vec<Comparison>> {
    let mut rows = Vec::new();
    for (load, name, case, figure) in ROWS {
        let of = |system: SystemKind| {
            median_of(runs.iter().filter(|run| run.case == case && run.system == system), figure)
                .map(|median| (median * 1e3).round() / 1e3)
                .with_context(|| format!("{} has no valid measurement of {case:?}", system.name()))
        };
        rows.push(Comparison {
            load: load.to_owned(),
            figure: name.to_owned(),
            higher_is_better: matches!(figure, Figure::PerSecond | Figure::EventsPerSecond),
            holdfast: of(SystemKind::Holdfast)?,
            etcd: of(SystemKind::Etcd)?,
        });
    }
    Ok(rows)
}
