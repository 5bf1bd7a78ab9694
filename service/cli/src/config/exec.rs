//! `holdfast config exec`: runs a program with the keys of a prefix as environment variables.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use holdfast_api::releases::ConsumerReport;
use holdfast_api::terminal::printable;
use holdfast_runtime::exit::{ExitReason, Fatal};

use crate::config::formats::directory::Files;
use crate::config::source::{self, SourceArgs};
use crate::target::ClientTarget;
use crate::{names, output};

/// Linux's limit for one variable, with its name, `=` and terminator.
const VARIABLE_BYTES_MAX: usize = 128 << 10;
/// Makes this command the child process that reports for the program.
const REPORT_VARIABLE: &str = "_HOLDFAST_REPORT";
const REPORT_PERIOD: Duration = Duration::from_secs(5);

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
    /// Command to run, with its arguments
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<String>,
}

/// `holdfast config exec`. Replaces this process, and returns only if that fails.
pub(super) async fn exec(args: ExecArgs, target: &ClientTarget) -> Result<ExitCode, Fatal> {
    if let Some((parent, report)) =
        std::env::var(REPORT_VARIABLE).ok().and_then(|json| serde_json::from_str(&json).ok())
    {
        report_for(parent, report, target).await;
        return Ok(ExitCode::SUCCESS);
    }
    let ExecArgs { prefixes, source, keep_case, command } = args;
    let (program, arguments) = command.split_first().expect("a command is required");
    let cannot_run = |cause: &str| printable(&format!("cannot run {program}: {cause}"));
    let mut follower = source.consumer(target, &prefixes, program, true).follow();
    let snapshot = follower.next().await.map_err(|error| source::failed(target, &error))?;
    source::warn_if_cached(&follower, &snapshot);
    source::warnings(&prefixes, &snapshot).iter().for_each(|warning| output::warning(warning));
    let variables = variables(source::files(&snapshot), |_| keep_case);
    match &variables {
        Ok(_) => {
            follower.applied(&snapshot).await.unwrap_or_else(|error| output::warning(&error.to_string()))
        }
        Err(cause) => follower.failed(&snapshot, cause),
    }
    target.mute_retry_warnings();
    let report = follower.finish().await;
    let variables = variables.map_err(|cause| Fatal::new(ExitReason::Refused, cannot_run(&cause)))?;
    if source.released || source.name.is_some() {
        let mut reporter = Command::new("/proc/self/exe");
        reporter
            .arg0("holdfast")
            .args(std::env::args_os().skip(1))
            .env(REPORT_VARIABLE, serde_json::json!([std::process::id(), report]).to_string());
        if let Err(error) = reporter.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
        {
            output::warning(&format!("cannot start the process that reports this consumer: {error}"));
        }
    }
    let error = Command::new(program)
        .args(arguments)
        .envs(variables.iter().map(|(name, value)| (name, OsStr::from_bytes(value))))
        .exec();
    output::notice(&format!("error: {}", cannot_run(&error.to_string())));
    Ok(ExitCode::from(if error.kind() == ErrorKind::NotFound { 127 } else { 126 }))
}

/// Repeats a report for as long as the parent process runs.
async fn report_for(parent: u32, mut report: ConsumerReport, target: &ClientTarget) {
    let client = target.client().with_deadline(REPORT_PERIOD);
    let mut due = Instant::now() + REPORT_PERIOD;
    while !report.leaving {
        tokio::time::sleep(Duration::from_millis(200)).await;
        report.leaving = std::os::unix::process::parent_id() != parent;
        if report.leaving || due <= Instant::now() {
            due = Instant::now() + REPORT_PERIOD;
            let assigned =
                client.report_consumer(&target.namespace, &report).await.ok().filter(|_| report.released);
            report.received = assigned.map_or(report.received, |assigned| assigned.value.revision);
        }
    }
}

/// Returns the values by the names of their variables.
pub(super) fn variables(values: Files, keeps_case: impl Fn(&str) -> bool) -> Result<Files, String> {
    let mut variables = Files::new();
    let mut keys = BTreeMap::new();
    for (key, value) in values {
        let name = key.replace(|c: char| !c.is_alphanumeric(), "_");
        let name = if keeps_case(&key) { name } else { name.to_uppercase() };
        if value.contains(&0) {
            return Err(format!("the value of {key:?} contains a NUL byte; use `holdfast config sync`"));
        }
        if name.len() + value.len() + 2 > VARIABLE_BYTES_MAX {
            return Err(format!("{key:?} exceeds {VARIABLE_BYTES_MAX} bytes; use `holdfast config sync`"));
        }
        if let Some(other) = keys.insert(name.clone(), key.clone()) {
            return Err(format!("both {other:?} and {key:?} would be the variable {name}"));
        }
        variables.insert(name, value);
    }
    Ok(variables)
}
