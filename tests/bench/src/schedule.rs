//! Runs each scenario on both systems in alternating order (A B, then B A).

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::ValueEnum as _;
use holdfast_tests::harness::{Binary, Scratch, raise_open_files};
use tokio::signal::unix::{SignalKind, signal};

use crate::aged::AgedClusters;
use crate::figures::Measurement;
use crate::holdfast::ClusterShape;
use crate::options::{AccessControl, BenchOptions, SystemKind, TargetNodes};
use crate::report::{self, HostInfo};
use crate::scenario::Scenario;
use crate::system::{Binaries, etcd_on_path};
use crate::{headline, scaling, summary};

/// The pause between two clusters, in which the disk completes the previous cluster's writes.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs the benchmark and returns the exit code of the program.
pub(super) fn main(options: &BenchOptions) -> ExitCode {
    raise_open_files();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let measured = runtime.context("start the runtime").and_then(|runtime| {
        runtime.block_on(async {
            tokio::select! {
                measured = Box::pin(run(options)) => measured,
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
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = interrupt.recv() => Ok("SIGINT"),
        _ = terminate.recv() => Ok("SIGTERM"),
    }
}

/// Runs what the options select, and returns whether every measurement was valid.
async fn run(options: &BenchOptions) -> Result<bool> {
    if let Some(path) = &options.render {
        report::output(&summary::render(path)?.markdown())?;
        return Ok(true);
    }
    let binaries = binaries(options)?;
    let machine = HostInfo::detect(Scratch::durable()?.path(), &binaries);
    report::progress(&machine.line());
    if options.zookeeper {
        return Box::pin(crate::zookeeper::run(options, &binaries.holdfast)).await.map(|()| true);
    }
    report::save(options.save.as_deref(), &[&machine])?;
    if let Some(path) = &options.save {
        report::progress(&format!("saving each measurement in {}", path.display()));
    }
    let runs = if options.headline {
        headline::run(options, &binaries, &machine).await?
    } else if options.scaling {
        scaling::run(&BenchOptions { new_store: true, ..options.clone() }, &binaries, &machine).await?
    } else {
        run_scenarios(options, &binaries, &machine).await?
    };
    let invalid = runs.iter().filter(|run| run.is_invalid()).count();
    if invalid != 0 {
        report::error(&format!(
            "{invalid} runs are invalid: they ended with an error, or too many of their requests failed"
        ));
    }
    Ok(invalid == 0)
}

/// Measures the scenarios of the command line, and prints all their figures.
async fn run_scenarios(
    options: &BenchOptions,
    binaries: &Binaries,
    machine: &HostInfo,
) -> Result<Vec<Measurement>> {
    let mut options = options.clone();
    options.systems.dedup();
    if options.baseline.is_some() {
        options.systems = vec![SystemKind::Holdfast, SystemKind::Baseline];
    } else if binaries.etcd.is_none() {
        options.systems.retain(|system| *system != SystemKind::Etcd);
        report::progress("no etcd found: measuring Holdfast alone");
    }
    let scenarios =
        if options.scenarios.is_empty() { Scenario::value_variants() } else { &options.scenarios };
    let mut runs = Vec::new();
    for &round_trip_ms in &options.round_trip_ms {
        let network_delay = Duration::from_millis(round_trip_ms) / 2;
        let options =
            BenchOptions { shape: ClusterShape { network_delay, ..options.shape }, ..options.clone() };
        let mut aged = AgedClusters::default();
        for scenario in scenarios {
            runs.extend(measure(*scenario, &options, binaries, &mut aged).await?);
        }
    }
    report::print(machine, &runs, options.json)?;
    Ok(runs)
}

/// Measures all repetitions of a scenario, on each system and with each access control that it applies to.
pub(super) async fn measure(
    scenario: Scenario,
    options: &BenchOptions,
    binaries: &Binaries,
    aged: &mut AgedClusters,
) -> Result<Vec<Measurement>> {
    let mut order: Vec<_> = options
        .systems
        .iter()
        .flat_map(|system| options.access.iter().map(|control| (*system, *control)))
        .filter(|(system, control)| scenario.is_for(*system, *control))
        .collect();
    let repeats = if scenario.is_measured_once() { 1 } else { options.repeats };
    let mut runs = Vec::new();
    for _ in 0..repeats {
        for &(system, control) in &order {
            let measured = Box::pin(measure_one(scenario, system, control, binaries, options, aged)).await;
            let measured = measured.unwrap_or_else(|error| vec![aborted(scenario, system, &error)]);
            measured.iter().for_each(|run| report::progress(&report::run_line(run)));
            report::save(options.save.as_deref(), &measured)?;
            runs.extend(measured);
            tokio::time::sleep(PAUSE).await;
        }
        order.reverse();
    }
    Ok(runs)
}

/// Returns the invalid measurement that stands for an error, after which the other scenarios still run.
fn aborted(scenario: Scenario, system: SystemKind, error: &anyhow::Error) -> Measurement {
    let case = format!("{scenario:?}");
    let first_failure = Some(format!("{error:#}"));
    Measurement { case, system, figures: Vec::new(), succeeded: 0, failed: 1, first_failure }
}

async fn measure_one(
    scenario: Scenario,
    kind: SystemKind,
    control: AccessControl,
    binaries: &Binaries,
    options: &BenchOptions,
    aged: &mut AgedClusters,
) -> Result<Vec<Measurement>> {
    let mut cluster = Box::pin(aged.take(scenario, (kind, control), options, binaries)).await?;
    let measured = Box::pin(scenario.measure(&mut cluster, options)).await;
    let mut runs = measured.with_context(|| format!("measure {scenario:?} of {}", kind.name()))?;
    // Its sessions would expire during the next measurement.
    if scenario != Scenario::Sessions {
        aged.put_back((kind, control), cluster)?;
    }
    runs.iter_mut().for_each(|run| run.system = kind);
    if scenario.uses_only_the_leader() {
        runs.iter_mut().for_each(|run| run.case = TargetNodes::Leader.name_case(&run.case));
    }
    if options.round_trip_ms != [0] {
        let round_trip = (2 * scenario.shape(options.shape).network_delay).as_millis();
        runs.iter_mut().for_each(|run| run.case = format!("{}, {round_trip} ms apart", run.case));
    }
    if control == AccessControl::Enforced {
        runs.iter_mut().for_each(|run| run.case.push_str(", enforced"));
    }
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
    Ok(Binaries {
        holdfast: Binary::at(holdfast)?,
        baseline: options.baseline.clone().map(Binary::at).transpose()?,
        etcd,
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[tokio::test]
    async fn an_error_is_saved_and_the_next_scenario_runs() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let line = "bench put get --systems holdfast --access open --repeats 1 --holdfast Cargo.toml --save";
        let options = BenchOptions::parse_from(line.split(' ').chain(file.path().to_str()));
        assert!(!Box::pin(run(&options)).await.unwrap());
        let saved = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(saved.lines().filter(|line| line.contains("start holdfast")).count(), 2, "{saved}");
    }
}
