//! The Rust, Python, Go and TypeScript clients against real nodes.
//!
//! [`contract`] has a scenario for each rule of the client contract. [`scenarios`] runs all clients at once through each fault, and
//! [`under_faults`] does so with hundreds of locks.
//! [`packages`] installs the clients as a user does, and runs the examples of the manual and the clients' own tests.

mod contenders;
mod contract;
mod driver;
mod journal;
mod lossy_proxy;
mod packages;
mod scenarios;
mod tap;
mod under_faults;

use std::ffi::OsStr;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::in_checkout;
use tokio::process::Command;

/// Builds a command that has Python and Go on its `PATH`, and none of this process's Holdfast variables.
pub(crate) fn tool(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(in_checkout(".ci/tools/get-client-tools"));
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("HOLDFAST_")) {
        command.env_remove(name);
    }
    command.arg(program).env_remove("PYTHONPATH").kill_on_drop(true);
    command
}

/// Builds a command that runs in a built copy of the TypeScript client.
fn typescript(words: &[&str]) -> Command {
    let mut command = tool(in_checkout(".ci/tools/get-typescript-client"));
    command.args(words);
    command
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) async fn run(command: &mut Command) -> Result<String> {
    let output = command.output().await.with_context(|| format!("run {command:?}"))?;
    let printed = String::from_utf8(output.stdout)?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}\n{printed}{errors}", output.status);
    Ok(printed)
}
