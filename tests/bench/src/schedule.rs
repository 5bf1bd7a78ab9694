//! Runs each scenario on both systems in alternating order (A B, then B A), each time on a new cluster.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::ValueEnum as _;
use holdfast_tests::harness::{Binary, Scratch, raise_open_files};
use tokio::signal::unix::{SignalKind, signal};

use crate::figures::Measurement;
use crate::options::{AccessControl, BenchOptions, SystemKind};
use crate::report::{self, HostInfo};
use crate::scenario::Scenario;
use crate::system::{Binaries, System, etcd_on_path};

/// The pause between two clusters, in which the disk completes the previous cluster's writes.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs the benchmark and returns the exit code of the program.
pub(super) fn main(options: &BenchOptions) -> ExitCode {
    raise_open_files();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let measured = runtime.context("start the runtime").and_then(|runtime| {
        runtime.block_on(async {
            tokio::select! {
                measured = measure(options) => measured,
                signal = stopped() => bail!("stopped by {}", signal?),
            }
        })
    });
    match measured {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            report::error(&format!("holdfast-bench: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Waits for a stop signal. Dropping the measurement is enough to stop the clusters and remove their data.
async fn stopped() -> Result<&'static str> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        _ = interrupt.recv() => Ok("SIGINT"),
        _ = terminate.recv() => Ok("SIGTERM"),
    }
}

/// Runs all scenarios and returns whether every measurement was valid.
async fn measure(options: &BenchOptions) -> Result<bool> {
    let binaries = binaries(options)?;
    let machine = HostInfo::detect(Scratch::durable()?.path(), &binaries);
    report::progress(&machine.line());
    let mut systems = options.systems.clone();
    systems.dedup();
    if binaries.etcd.is_none() {
        systems.retain(|system| *system != SystemKind::Etcd);
        report::progress("no etcd found: measuring Holdfast alone");
    }
    let scenarios =
        if options.scenarios.is_empty() { Scenario::value_variants() } else { &options.scenarios };
    let mut runs = Vec::new();
    for scenario in scenarios {
        let repeats = if scenario.is_measured_once() { 1 } else { options.repeats };
        for repeat in 0..repeats {
            let clusters =
                systems.iter().flat_map(|system| options.access.iter().map(|control| (*system, *control)));
            let mut order: Vec<_> =
                clusters.filter(|(system, control)| scenario.is_for(*system, *control)).collect();
            if !repeat.is_multiple_of(2) {
                order.reverse();
            }
            for (system, control) in order {
                runs.extend(measure_one(*scenario, system, control, &binaries, options).await?);
            }
        }
    }
    report::print(&machine, &runs, options.json)?;
    let invalid = runs.iter().filter(|run| run.is_invalid()).count();
    if invalid != 0 {
        report::error(&format!("{invalid} runs are invalid: too many of their requests failed"));
    }
    Ok(invalid == 0)
}

async fn measure_one(
    scenario: Scenario,
    kind: SystemKind,
    control: AccessControl,
    binaries: &Binaries,
    options: &BenchOptions,
) -> Result<Vec<Measurement>> {
    let mut system = Box::pin(System::start(kind, control, binaries))
        .await
        .with_context(|| format!("start {}", kind.name()))?;
    let measured = scenario.measure(&mut system, options).await;
    let mut runs = measured.with_context(|| format!("measure {scenario:?} of {}", kind.name()))?;
    drop(system);
    if control == AccessControl::Enforced {
        runs.iter_mut().for_each(|run| run.case.push_str(", enforced"));
    }
    runs.iter().for_each(|run| report::progress(&report::run_line(run)));
    tokio::time::sleep(PAUSE).await;
    Ok(runs)
}

fn binaries(options: &BenchOptions) -> Result<Binaries> {
    let holdfast = match &options.holdfast {
        Some(path) => path.clone(),
        None => std::env::current_exe()?.with_file_name("holdfast"),
    };
    let etcd = options.etcd.clone().or_else(etcd_on_path);
    if let Some(named) = options.etcd.as_ref().filter(|named| !named.is_file()) {
        bail!("no etcd binary at {}", named.display());
    }
    Ok(Binaries { holdfast: Binary::at(holdfast)?, etcd })
}
