//! `holdfast config exec`: runs a program with the keys of a prefix as environment variables.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;

use clap::Args;
use holdfast_api::releases::{ConsumerReport, LABEL_EXIT_CODE};
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::config::source::{self, SourceArgs};
use crate::config::variables::AllowArg;
use crate::target::ClientTarget;
use crate::{child, names, output};

const REPORT_PERIOD: Duration = Duration::from_secs(5);
/// The longest delay of an exit. It outlasts an election.
const LAST_REPORT_TIME: Duration = Duration::from_secs(3);

/// The flags of `holdfast config exec`.
#[derive(Debug, Args)]
pub(super) struct ExecArgs {
    /// Prefix of the keys, such as app/. It is removed from the variable names. Of several, a later one overrides an earlier one
    #[arg(value_name = "PREFIX", required = true, value_parser = names::folder)]
    prefixes: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    /// Do not convert the names to upper case
    #[arg(long)]
    keep_case: bool,
    #[command(flatten)]
    allow: AllowArg,
    /// Command to run, with its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<String>,
}

/// `holdfast config exec`. The program replaces this process, unless that stays to report for it.
pub(super) async fn exec(args: ExecArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    let ExecArgs { prefixes, source, keep_case, allow, command } = args;
    let (program, arguments) = command.split_first().expect("a command is required");
    let cannot_run = |cause: &str| printable(&format!("cannot run {program}: {cause}"));
    let mut follower = source.consumer(target, &prefixes, program, true).follow();
    let snapshot = follower.next().await.map_err(|error| source::failed(target, &error))?;
    source::warn_if_cached(&follower, &snapshot);
    source::warnings(&prefixes, &snapshot).iter().for_each(|warning| output::warning(warning));
    let variables = allow.variables(source::files(&snapshot), |_| keep_case);
    match &variables {
        Ok(_) => {
            follower.applied(&snapshot).await.unwrap_or_else(|error| output::warning(&error.to_string()))
        }
        Err(cause) => follower.failed(&snapshot, cause),
    }
    target.mute_retry_warnings();
    let report = follower.finish().await;
    let variables = variables.map_err(|cause| Fatal::new(ExitReason::Refused, cannot_run(&cause)))?;
    let variables = variables.iter().map(|(name, value)| (name, OsStr::from_bytes(value)));
    let error = if source.released || source.name.is_some() {
        let mut supervised = child::command();
        supervised.args(&command).envs(variables);
        match run_and_report(supervised, report, target).await {
            Ok(status) => return Ok(child::end_like(status)),
            Err(error) => error,
        }
    } else {
        Command::new(program).args(arguments).envs(variables).exec()
    };
    output::notice(&format!("error: {}", cannot_run(&error.to_string())));
    Ok(ExitCode::from(if error.kind() == ErrorKind::NotFound { 127 } else { 126 }))
}

/// Reports while the program runs, and then how it has ended.
async fn run_and_report(
    command: Command,
    mut report: ConsumerReport,
    target: &ClientTarget,
) -> io::Result<ExitStatus> {
    let client = target.client().with_deadline(REPORT_PERIOD);
    let reporting = async {
        loop {
            tokio::time::sleep(REPORT_PERIOD).await;
            let assigned =
                client.report_consumer(&target.namespace, &report).await.ok().filter(|_| report.released);
            report.received = assigned.map_or(report.received, |assigned| assigned.value.revision);
        }
    };
    let child::Ended { status, has_succeeded } = tokio::select! {
        ended = child::run(command) => ended?,
        never = reporting => never,
    };
    report.sequence += 1;
    report.leaving = true;
    report.received = report.applied;
    if has_succeeded == Some(true) {
        report.labels.insert(LABEL_EXIT_CODE.to_owned(), "0".to_owned());
    } else if has_succeeded == Some(false) {
        report.applied = 0;
        report.failed = true;
        report.error = Some(format!("the program has ended with {status}"));
    }
    // The result of the program does not depend on the cluster.
    drop(client.with_deadline(LAST_REPORT_TIME).report_consumer(&target.namespace, &report).await);
    Ok(status)
}
