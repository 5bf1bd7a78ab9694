//! `kubectl holdfast`, the plugin that inspects and manages clusters from a terminal.
//!
//! It is the operator's binary under the name `kubectl-holdfast`, because that has all it needs: the resource
//! types, the assessment of members and their client. It changes nothing that the operator decides.
//!
//! | Module | Job |
//! |---|---|
//! | `command_line` | Parses the arguments. |
//! | `target`, `forward` | Select the cluster, and reach its members through port-forwards or directly. |
//! | `status`, `why`, `warnings` | Show the resource, the evidence and the plan. |
//! | `locks`, `transfer`, `backup` | Send requests to the members. |
//! | `console` | Forwards a port to the web console. |
//! | `recover` | Confirms the recovery that the operator proposes. |
//! | `rotate` | Asks the operator for a new CA. |
//! | `output`, `error` | Print results, and map errors to exit codes. |

mod command_line;

mod target;

mod status;
mod warnings;
mod why;

mod backup;
mod console;
mod locks;
mod recover;
mod rotate;
mod switchover;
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

/// The exit code after Ctrl-C, by shell convention.
const INTERRUPTED: u8 = 130;

/// Runs the plugin. `arguments` excludes the program name.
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
            // Dropping the command removes its partial files.
            Ok(()) = tokio::signal::ctrl_c() => None,
        }
    });
    // No remaining task needs to finish.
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
        PluginCommand::Why { cluster } => why::run(&target.await?, cluster.as_deref(), format).await,
        PluginCommand::Locks { cluster, holdfast_namespace, prefix } => {
            locks::run(&target.await?, cluster.as_deref(), &holdfast_namespace, prefix, format).await
        }
        PluginCommand::Console { cluster, port } => {
            console::run(&target.await?, cluster.as_deref(), port, format).await
        }
        PluginCommand::TransferLeader { cluster, to } => {
            transfer::run(&target.await?, cluster.as_deref(), to.as_deref(), format).await
        }
        PluginCommand::Recover(args) => recover::run(&target.await?, args, format).await,
        PluginCommand::Switchover(args) => Box::pin(switchover::run(&target.await?, args, format)).await,
        PluginCommand::RotateCa { cluster } => rotate::run(&target.await?, cluster.as_deref(), format).await,
        PluginCommand::Backup(args) => {
            let encryption = args.encryption.clone();
            let (cluster, destination) = args.read().map_err(|why| {
                let next = "see `kubectl holdfast backup --help` for examples";
                PluginError::with_advice(ExitReason::Usage, "take a backup", why, next)
            })?;
            Box::pin(backup::run(&target.await?, cluster.as_deref(), destination, encryption, format)).await
        }
    }
}

/// Prints an error and returns its exit code.
fn report_error(error: &PluginError) -> ExitCode {
    if error.exit != ExitReason::OutputClosed {
        output::note(&format!("error: {error}"));
    }
    ExitCode::from(error.exit.code())
}
