//! Runs a command and turns its result into an exit code.

use std::process::{ExitCode, Termination};

use holdfast_runtime::exit::{ExitReason, Fatal};
use tokio::runtime::Runtime;

use crate::output;
use crate::target::{GlobalArgs, Target};

pub fn runtime() -> Result<Runtime, Fatal> {
    let built = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    built.map_err(|error| {
        Fatal::new(ExitReason::ConsensusStopped, format!("cannot start the runtime: {error}"))
    })
}

/// The exit code of a command that has ended. One that has more to say than "done" gives a code itself.
pub fn finish<T: Termination>(outcome: Result<T, Fatal>) -> ExitCode {
    outcome.map_or_else(|fatal| explain(&fatal), T::report)
}

/// Runs a command that asks a cluster.
pub fn ask<T: Termination>(
    globals: GlobalArgs,
    command: impl AsyncFnOnce(Target) -> Result<T, Fatal>,
) -> ExitCode {
    finish(runtime().and_then(|runtime| {
        let outcome = Target::of(globals).and_then(|target| runtime.block_on(Box::pin(command(target))));
        // Nothing that is left of it is worth waiting for, and a read of the terminal would never end.
        runtime.shutdown_background();
        outcome
    }))
}

/// Says to the person at the terminal why a command failed.
fn explain(fatal: &Fatal) -> ExitCode {
    if fatal.exit != ExitReason::ReaderGone {
        output::complaint(&format!("error: {fatal}"));
    }
    ExitCode::from(fatal.exit.code())
}
