//! The Rust, Python, Go, TypeScript and Java clients against real nodes.
//!
//! [`contract`] has a scenario for each clause of the client contract. [`scenarios`] runs all clients at once through each fault, and
//! [`under_faults`] does so with hundreds of locks. [`behind_nginx`] and [`lost_quorum`] have long waits with the usual settings, and
//! [`switchover`] moves them to another region. [`rollouts`] gives releases to ordinary programs.
//! [`packages`] installs the clients as a user does, and runs the examples of the manual and the clients' own tests.
//! [`mod@java`] does that for Java and Spring Boot.

mod behind_nginx;
mod contenders;
mod contract;
mod driver;
mod java;
mod journal;
mod lock_run;
mod lossy_proxy;
mod lost_quorum;
mod packages;
mod rollouts;
mod scenarios;
mod switchover;
mod tap;
mod under_faults;

use std::ffi::OsStr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::in_checkout;
use rustix::process::Pid;
use tokio::process::{Child, Command};

/// A TTL or a wait that outlasts every scenario of the contract.
const LONG_MS: u64 = 600_000;
/// The time for an event that a client must bring about.
const EVENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Builds a command that has none of this process's Holdfast variables.
fn without_settings(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("HOLDFAST_")) {
        command.env_remove(name);
    }
    command.kill_on_drop(true);
    command
}

/// Builds such a command with Python and Go on its `PATH`.
pub(crate) fn tool(program: impl AsRef<OsStr>) -> Command {
    let mut command = without_settings(in_checkout(".ci/tools/get-client-tools"));
    command.arg(program).env_remove("PYTHONPATH");
    command
}

fn pid_of(child: &Child) -> Result<Pid> {
    child.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("the process has ended")
}

/// Builds a command that runs in a built copy of the TypeScript client.
fn typescript(words: &[&str]) -> Command {
    let mut command = tool(in_checkout(".ci/tools/get-typescript-client"));
    command.args(words);
    command
}

/// Builds a command that runs in a built copy of the Java client.
fn java(words: &[&str]) -> Command {
    let mut command = without_settings(in_checkout(".ci/tools/get-java-client"));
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
