//! `--scaling`: Holdfast alone at ten times the size, with five voters, and with slow disks or a slow network.
//!
//! Each table is printed in Markdown as soon as it is complete.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::aged::AgedClusters;
use crate::figures::{Figure, Measurement, count, median_of};
use crate::holdfast::ClusterShape;
use crate::markdown::{self, number};
use crate::options::{AccessControl, BenchOptions, SystemKind};
use crate::report::{self, HostInfo};
use crate::scenario::Scenario;
use crate::schedule;
use crate::system::Binaries;

/// The TTL at which two cores keep 50,000 sessions alive with capacity to spare.
const SESSION_TTL_SECONDS: u32 = 30;
const CLIENTS: [usize; 2] = [1, 64];
const DELAYS_MS: [u64; 2] = [1, 10];

/// A label, the start of the names of the cases that supply the value, and the figure.
type Selector = (&'static str, &'static str, Figure);

const MEMORY: Selector = ("Memory of the largest node, MB", "", Figure::MemoryMb);
const DISK: Selector = ("Disk of the largest node, MB", "", Figure::DiskMb);

/// A scenario that is measured at one size and at ten times that size.
struct Growth {
    title: &'static str,
    scenario: Scenario,
    size: usize,
    set_size: fn(&mut BenchOptions, usize),
    rows: &'static [Selector],
}

const GROWTHS: [Growth; 4] = [
    Growth {
        title: "Keys",
        scenario: Scenario::Million,
        size: 100_000,
        set_size: |options, size| options.keys = size,
        rows: &[
            ("Keys loaded per second", "load", Figure::PerSecond),
            ("Writes/s, 64 clients", "put", Figure::PerSecond),
            ("Write p99, ms", "put", Figure::P99Ms),
            ("Reads/s, 64 clients", "get", Figure::PerSecond),
            ("Read p99, ms", "get", Figure::P99Ms),
            ("Restart of all nodes to the first read, s", "load", Figure::RestartSeconds),
            ("Memory of the largest node after loading, MB", "load", Figure::MemoryMb),
            ("Memory of the largest node after the restart, MB", "load", Figure::MemoryAfterRestartMb),
            DISK,
        ],
    },
    Growth {
        title: "Sessions",
        scenario: Scenario::Sessions,
        size: 5_000,
        set_size: |options, size| options.sessions = size,
        rows: &[
            ("Keepalives/s", "", Figure::PerSecond),
            ("Keepalive p50, ms", "", Figure::MedianMs),
            ("Keepalive p99, ms", "", Figure::P99Ms),
            ("CPU of all nodes, % of a core", "", Figure::ServersCpuPercent),
            MEMORY,
            DISK,
        ],
    },
    Growth {
        title: "Waiters on one lock",
        scenario: Scenario::Contended,
        size: 100,
        set_size: |options, size| options.contenders = vec![size],
        rows: &[
            ("Handoffs/s", "", Figure::PerSecond),
            ("Handoff p50, ms", "", Figure::MedianMs),
            ("Handoff p99, ms", "", Figure::P99Ms),
            MEMORY,
            DISK,
        ],
    },
    Growth {
        title: "Watchers",
        scenario: Scenario::Watch,
        size: 1_000,
        set_size: |options, size| options.watchers = size,
        rows: &[
            ("Events/s", "", Figure::EventsPerSecond),
            ("Writes/s that all watchers follow", "", Figure::PerSecond),
            ("Lag p50, ms", "", Figure::LagMedianMs),
            ("Lag p99, ms", "", Figure::LagP99Ms),
            MEMORY,
            DISK,
        ],
    },
];

/// The columns of the tables of voters and delays. The first two are the delays as the nodes measure them.
const SHAPE_COLUMNS: [Selector; 9] = [
    ("Log sync, ms", "put", Figure::SyncMs),
    ("Peer round trip, ms", "", Figure::RoundTripMs),
    ("Writes/s", "put", Figure::PerSecond),
    ("p50, ms", "put", Figure::MedianMs),
    ("Reads/s", "get", Figure::PerSecond),
    ("p50, ms", "get", Figure::MedianMs),
    ("Lock cycles/s", "lock", Figure::PerSecond),
    ("p50, ms", "lock", Figure::MedianMs),
    ("Memory, MB", "put", Figure::MemoryMb),
];

/// Measures and prints all tables. Returns all measurements.
pub(super) async fn run(
    options: &BenchOptions,
    binaries: &Binaries,
    machine: &HostInfo,
) -> Result<Vec<Measurement>> {
    let options = BenchOptions {
        systems: vec![SystemKind::Holdfast],
        access: vec![AccessControl::Open],
        clients: CLIENTS.to_vec(),
        session_ttl: SESSION_TTL_SECONDS,
        ..options.clone()
    };
    let arguments = options.arguments("--scaling");
    let machine = machine.line();
    report::output(&format!(
        "- **Command:** `make bench BENCH=\"{arguments}\"`\n- **Machine:** {machine}\n"
    ))?;
    let mut runs = Vec::new();
    for growth in &GROWTHS {
        runs.extend(measure_growth(growth, options.clone(), binaries).await?);
    }
    runs.extend(measure_shapes(options, binaries).await?);
    Ok(runs)
}

async fn measure_growth(
    growth: &Growth,
    mut options: BenchOptions,
    binaries: &Binaries,
) -> Result<Vec<Measurement>> {
    let sizes = [growth.size, 10 * growth.size];
    let mut runs = Vec::new();
    for size in sizes {
        (growth.set_size)(&mut options, size);
        runs.push(
            schedule::measure(growth.scenario, &options, binaries, &mut AgedClusters::default()).await?,
        );
    }
    let mut rows = Vec::new();
    for selector in growth.rows {
        let small = select(&runs[0], selector);
        let large = select(&runs[1], selector);
        let factor = small.zip(large).map(|(small, large)| large / small);
        rows.push(vec![selector.0.to_owned(), cell(small), cell(large), cell(factor)]);
    }
    let [small, large] = sizes.map(|size| number(count(size)));
    print(growth.title, &["Figure", small.as_str(), large.as_str(), "Factor"], &rows)?;
    Ok(runs.concat())
}

async fn measure_shapes(mut options: BenchOptions, binaries: &Binaries) -> Result<Vec<Measurement>> {
    let mut measured = Vec::new();
    for (name, shape) in shapes() {
        report::progress(&name);
        options.shape = shape;
        let mut runs = Vec::new();
        for scenario in [Scenario::Put, Scenario::Get, Scenario::LockCycle] {
            runs.extend(schedule::measure(scenario, &options, binaries, &mut AgedClusters::default()).await?);
        }
        ensure_delayed(&runs, Figure::SyncMs, shape.disk_delay)?;
        ensure_delayed(&runs, Figure::RoundTripMs, 2 * shape.network_delay)?;
        measured.push((name, runs));
    }
    let mut header = vec!["Cluster"];
    header.extend(SHAPE_COLUMNS.map(|(label, _, _)| label));
    for clients in CLIENTS {
        let suffix = format!(", {clients} clients");
        let mut rows = Vec::new();
        for (name, runs) in &measured {
            let runs: Vec<_> = runs.iter().filter(|run| run.case.ends_with(&suffix)).cloned().collect();
            let mut cells = vec![name.clone()];
            cells.extend(SHAPE_COLUMNS.iter().map(|selector| cell(select(&runs, selector))));
            rows.push(cells);
        }
        let plural = if clients == 1 { "" } else { "s" };
        print(&format!("Voters and delays, {clients} client{plural}"), &header, &rows)?;
    }
    Ok(measured.into_iter().flat_map(|(_, runs)| runs).collect())
}

fn shapes() -> Vec<(String, ClusterShape)> {
    let plain = ClusterShape::default();
    let mut shapes = Vec::new();
    shapes.extend([3, 5].map(|voters| (format!("{voters} voters"), ClusterShape { voters, ..plain })));
    shapes.extend(DELAYS_MS.map(|ms| {
        (format!("Each sync +{ms} ms"), ClusterShape { disk_delay: Duration::from_millis(ms), ..plain })
    }));
    shapes.extend(DELAYS_MS.map(|ms| {
        (
            format!("Network +{ms} ms each way"),
            ClusterShape { network_delay: Duration::from_millis(ms), ..plain },
        )
    }));
    shapes
}

/// Fails if the nodes did not see an injected delay, for example because they sync without the C library.
fn ensure_delayed(runs: &[Measurement], figure: Figure, injected: Duration) -> Result<()> {
    let measured = median_of(runs.iter(), figure).unwrap_or_default();
    let label = figure.label();
    ensure!(
        injected.as_secs_f64() * 1e3 <= measured,
        "{injected:?} were injected, but {label} is {measured}"
    );
    Ok(())
}

fn select(runs: &[Measurement], &(_, case, figure): &Selector) -> Option<f64> {
    median_of(runs.iter().filter(|run| run.case.starts_with(case)), figure)
}

fn cell(value: Option<f64>) -> String {
    value.map_or_else(|| "-".to_owned(), number)
}

fn print(title: &str, header: &[&str], rows: &[Vec<String>]) -> Result<()> {
    report::output(&format!("\n## {title}\n\n{}", markdown::table(header, 1, rows)))
}
