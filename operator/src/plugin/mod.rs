//! `kubectl holdfast`: looks after clusters from a terminal. The operator's own program is it under the name
//! `kubectl-holdfast`, because it has all that this needs: the resources, the evidence and the client of the members.
//!
//! ```text
//!   command_line ──▶ target ──▶ status · why                   the resource, and the evidence that the operator goes by
//!                      └─ forward ──▶ locks · transfer · backup   the members, through the API server or directly
//! ```
//!
//! It changes nothing that the operator decides. `output` is the only place that prints, `ending` has the exit codes.

mod command_line;

mod target;

mod status;
mod warnings;
mod why;

mod backup;
mod locks;
mod transfer;

mod forward;

mod error;
mod output;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Parser;

use crate::exit::ExitReason;
use crate::plugin::command_line::{CommandLine, PluginCommand};
use crate::plugin::error::PluginError;
use crate::plugin::target::KubeTarget;

/// The exit code of a command that was stopped by Ctrl-C, as shells have it.
const INTERRUPTED: u8 = 130;

/// Runs the command that the arguments name. They begin after the name of the program.
#[must_use]
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    let line = CommandLine::parse_from(arguments);
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            return report_error(&PluginError::new(
                ExitReason::Refused,
                format!("cannot start the async runtime: {error}"),
            ));
        }
    };
    let outcome = runtime.block_on(async {
        tokio::select! {
            outcome = Box::pin(run(line)) => Some(outcome),
            // A command that is dropped removes what it has half written.
            Ok(()) = tokio::signal::ctrl_c() => None,
        }
    });
    // Nothing that is left of it is worth waiting for.
    runtime.shutdown_background();
    match outcome {
        Some(Ok(())) => ExitCode::SUCCESS,
        Some(Err(error)) => report_error(&error),
        None => ExitCode::from(INTERRUPTED),
    }
}

async fn run(CommandLine { globals, command }: CommandLine) -> Result<(), PluginError> {
    let format = globals.output;
    let target = Box::pin(KubeTarget::of(&globals));
    match command {
        PluginCommand::Status { cluster } => status::run(&target.await?, cluster.as_deref(), format).await,
        PluginCommand::PlanReport { cluster } => why::run(&target.await?, cluster.as_deref(), format).await,
        PluginCommand::Locks { cluster, holdfast_namespace, prefix } => {
            locks::run(&target.await?, cluster.as_deref(), &holdfast_namespace, prefix, format).await
        }
        PluginCommand::TransferLeader { cluster, to } => {
            transfer::run(&target.await?, cluster.as_deref(), to.as_deref(), format).await
        }
        PluginCommand::Backup(args) => {
            let (cluster, destination) = args.read().map_err(|why| {
                let next = "see `kubectl holdfast backup --help` for examples";
                PluginError::with_advice(ExitReason::Usage, "take a backup", why, next)
            })?;
            backup::run(&target.await?, cluster.as_deref(), destination, format).await
        }
    }
}

/// Says why a command failed, and gives its exit code.
fn report_error(error: &PluginError) -> ExitCode {
    if error.exit != ExitReason::ReaderGone {
        output::note(&format!("error: {error}"));
    }
    ExitCode::from(error.exit.code())
}
