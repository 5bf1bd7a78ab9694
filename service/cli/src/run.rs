//! Runs a command and turns its result into an exit code.

use std::process::{ExitCode, Termination};

use holdfast_runtime::exit::{ExitReason, Fatal};
use tokio::runtime::Runtime;

use crate::output;
use crate::target::{ClientTarget, GlobalArgs};

pub fn runtime() -> Result<Runtime, Fatal> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(|error| no_runtime(&error))
}

/// Returns the error for a runtime that cannot be started.
pub fn no_runtime(error: &std::io::Error) -> Fatal {
    Fatal::new(ExitReason::ConsensusStopped, format!("cannot start the runtime: {error}"))
}

/// Converts the result of a command to an exit code. A command with several successful results returns its
/// own code.
pub fn finish<T: Termination>(outcome: Result<T, Fatal>) -> ExitCode {
    outcome.map_or_else(|fatal| explain(&fatal), T::report)
}

/// Runs a command that is a client of a cluster.
pub fn run_client_command<T: Termination>(
    globals: GlobalArgs,
    command: impl AsyncFnOnce(ClientTarget) -> Result<T, Fatal>,
) -> ExitCode {
    finish(runtime().and_then(|runtime| {
        let outcome =
            ClientTarget::of(globals).and_then(|target| runtime.block_on(Box::pin(command(target))));
        // No remaining task is worth waiting for, and a read from the terminal would block forever.
        runtime.shutdown_background();
        outcome
    }))
}

/// Prints the error and returns its exit code.
fn explain(fatal: &Fatal) -> ExitCode {
    if fatal.exit != ExitReason::OutputClosed {
        output::notice(&format!("error: {fatal}"));
    }
    ExitCode::from(fatal.exit.code())
}
