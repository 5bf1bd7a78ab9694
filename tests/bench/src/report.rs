//! Prints each measurement to standard error as it completes, and the medians and their ratios, or JSON, to standard output.

use std::fmt::Write as _;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde::Serialize;

use crate::figures::{Figure, Measurement, median_of};
use crate::options::SystemKind;
use crate::system::Binaries;

/// The hardware and software that the benchmark ran on.
#[derive(Clone, Debug, Serialize)]
pub(super) struct HostInfo {
    processor: String,
    cores: usize,
    memory_mb: u64,
    kernel: String,
    /// The type of the file system that holds the data.
    file_system: String,
    holdfast: String,
    etcd: Option<String>,
    /// The one-minute load average at the start.
    load: String,
}

impl HostInfo {
    /// Describes this host.
    pub(super) fn detect(data: &Path, binaries: &Binaries) -> Self {
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        let field = |text: &str, name: &str| {
            let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_default();
            line.split(':').nth(1).unwrap_or_default().trim().to_owned()
        };
        let memory_kib = field(&read("/proc/meminfo"), "MemTotal");
        let memory_kib: u64 = memory_kib.trim_end_matches(" kB").parse().unwrap_or_default();
        Self {
            processor: field(&read("/proc/cpuinfo"), "model name").replace(" Processor", ""),
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            memory_mb: memory_kib * 1_024 / 1_000_000,
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            file_system: file_system(data),
            holdfast: version(binaries.holdfast.path()),
            etcd: binaries.etcd.as_deref().map(version),
            load: read("/proc/loadavg").split(' ').next().unwrap_or_default().to_owned(),
        }
    }

    /// Formats the description on one line.
    pub(super) fn line(&self) -> String {
        let Self { processor, cores, memory_mb, kernel, file_system, holdfast, etcd, load } = self;
        let etcd = etcd.as_deref().unwrap_or("no etcd");
        format!(
            "{holdfast}; {etcd}; {processor}, {cores} cores, {memory_mb} MB, Linux {kernel}, data on {file_system}; load {load}"
        )
    }
}

fn version(binary: &Path) -> String {
    let output = Command::new(binary).arg("--version").output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    text.lines().next().unwrap_or("unknown version").to_owned()
}

/// Returns the type of a directory's file system, from the mount table.
fn file_system(dir: &Path) -> String {
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let fields = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?, fields.next()?))
    });
    let holding = fields.filter(|(point, _)| dir.starts_with(point)).max_by_key(|(point, _)| point.len());
    holding.map_or_else(|| "unknown".to_owned(), |(_, kind)| kind.to_owned())
}

/// Prints a progress message.
#[expect(clippy::print_stderr, reason = "standard output is reserved for the results")]
pub(super) fn progress(line: &str) {
    eprintln!("{line}");
}

/// Prints an error message.
pub(super) fn error(line: &str) {
    progress(line);
}

/// Formats a measurement on one line.
pub(super) fn run_line(run: &Measurement) -> String {
    let figures: Vec<String> =
        run.figures.iter().map(|(figure, value)| format!("{} {}", figure.label(), rounded(*value))).collect();
    let mut line = format!("{:8} {}: {}", run.system.name(), run.case, figures.join(", "));
    if run.failed != 0 {
        let first = run.first_failure.as_deref().unwrap_or_default();
        write!(line, "; {} of {} failed: {first}", run.failed, run.failed + run.succeeded)
            .expect("writing to a string cannot fail");
    }
    if run.is_invalid() {
        line.push_str("; INVALID");
    }
    line
}

/// Prints the results.
pub(super) fn print(machine: &HostInfo, runs: &[Measurement], as_json: bool) -> Result<()> {
    let summary = summarize(runs);
    let text = if as_json {
        let all = serde_json::json!({ "machine": machine, "medians": summary, "runs": runs });
        format!("{all:#}\n")
    } else {
        let has_baseline = runs.iter().any(|run| run.system == SystemKind::Baseline);
        format!("{}\n\n{}", machine.line(), table(&summary, if has_baseline { "baseline" } else { "etcd" }))
    };
    output(&text)
}

/// Appends records to the file of `--save`, if there is one.
pub(super) fn save(path: Option<&Path>, records: &[impl Serialize]) -> Result<()> {
    let Some(path) = path else { return Ok(()) };
    let file = File::options().create(true).append(true).open(path);
    let mut file = file.with_context(|| format!("open {}", path.display()))?;
    records.iter().try_for_each(|record| Ok(writeln!(file, "{}", serde_json::to_string(record)?)?))
}

/// Writes results to standard output.
pub(super) fn output(text: &str) -> Result<()> {
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

/// One figure of one case: each system's median over its valid measurements, and their ratio.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct SummaryRow {
    case: String,
    figure: Figure,
    holdfast: Option<f64>,
    etcd: Option<f64>,
    ratio: Option<f64>,
}

fn summarize(runs: &[Measurement]) -> Vec<SummaryRow> {
    let mut rows: Vec<(&str, Figure)> = Vec::new();
    for run in runs {
        for (figure, _) in &run.figures {
            if !rows.contains(&(run.case.as_str(), *figure)) {
                rows.push((&run.case, *figure));
            }
        }
    }
    let of = |case: &str, figure: Figure, system: SystemKind| {
        median_of(runs.iter().filter(|run| run.case == case && run.system == system), figure)
    };
    let summary = |(case, figure): (&str, Figure)| {
        let holdfast =
            of(case, figure, SystemKind::Holdfast).or_else(|| of(case, figure, SystemKind::HoldfastEtcd));
        let etcd = of(case, figure, SystemKind::Etcd).or_else(|| of(case, figure, SystemKind::Baseline));
        let ratio = holdfast.zip(etcd).map(|(holdfast, etcd)| holdfast / etcd);
        SummaryRow { case: case.to_owned(), figure, holdfast, etcd, ratio }
    };
    let mut summaries: Vec<SummaryRow> = rows.into_iter().map(summary).collect();
    // Group the rows by case, in the order in which the cases ran.
    let mut cases: Vec<String> = Vec::new();
    summaries.iter().for_each(|row| {
        if !cases.contains(&row.case) {
            cases.push(row.case.clone());
        }
    });
    summaries.sort_by_key(|row| cases.iter().position(|case| *case == row.case));
    summaries
}

fn table(summaries: &[SummaryRow], other: &str) -> String {
    let mut text = String::new();
    let mut case = "";
    for row in summaries {
        if row.case != case {
            case = &row.case;
            writeln!(text, "{case:<52} {:>12} {:>12} {:>8}", "holdfast", other, "ratio")
                .expect("writing to a string cannot fail");
        }
        let cell = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), rounded);
        writeln!(
            text,
            "  {:<50} {:>12} {:>12} {:>8}",
            row.figure.label(),
            cell(row.holdfast),
            cell(row.etcd),
            cell(row.ratio)
        )
        .expect("writing to a string cannot fail");
    }
    text
}

/// Formats a value with about three significant digits.
pub(super) fn rounded(value: f64) -> String {
    match value.abs() {
        size if size < 10.0 => format!("{value:.2}"),
        size if size < 100.0 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(system: SystemKind, per_second: f64, failed: usize) -> Measurement {
        Measurement {
            case: "put".to_owned(),
            system,
            figures: vec![(Figure::PerSecond, per_second)],
            succeeded: 1_000,
            failed,
            first_failure: None,
        }
    }

    #[test]
    fn medians_and_ratios_use_only_valid_runs() {
        let runs = [
            run(SystemKind::Holdfast, 300.0, 0),
            run(SystemKind::Etcd, 100.0, 0),
            run(SystemKind::Etcd, 120.0, 0),
            run(SystemKind::Holdfast, 9_999.0, 500),
            run(SystemKind::Holdfast, 360.0, 0),
        ];
        let summaries = summarize(&runs);
        let [only] = summaries.as_slice() else { panic!("{summaries:?}") };
        assert_eq!((only.holdfast, only.etcd, only.ratio), (Some(330.0), Some(110.0), Some(3.0)));
        assert!(table(&summaries, "etcd").contains("operations/s"), "{}", table(&summaries, "etcd"));
    }

    #[test]
    fn a_run_reports_its_failures() {
        let line = run_line(&run(SystemKind::Etcd, 1.0, 500));
        assert!(line.contains("500 of 1500 failed") && line.ends_with("INVALID"), "{line}");
    }
}
