//! One client behind the protocol of `clients/DRIVER.md`.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use holdfast_tests::harness::{Binary, Scratch, in_checkout};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::{Mutex, OnceCell};

use super::lock_run::LockRunDriver;
use super::{java, pid_of, run, tool, typescript};

/// Longer than any wait of a scenario plus a client's deadline.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// The settings with which a client finds its cluster.
#[derive(Clone, Copy)]
pub(super) enum Connection<'a> {
    Endpoints(&'a [String]),
    PodDir(&'a Path),
    Variables(&'a [(&'static str, &'a str)]),
}

impl Connection<'_> {
    fn variables(self) -> Vec<(&'static str, OsString)> {
        // The machine's own proxy must not take part. An empty variable counts as unset.
        let proxies = ["HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"];
        let mut variables = proxies.map(|name| (name, OsString::new())).to_vec();
        match self {
            Self::Endpoints(endpoints) => variables.push(("HOLDFAST_ENDPOINT", endpoints.join(",").into())),
            Self::PodDir(dir) => variables.push(("HOLDFAST_POD_DIR", dir.into())),
            Self::Variables(given) => {
                variables.extend(given.iter().map(|(name, value)| (*name, value.into())))
            }
        }
        variables
    }
}

pub(super) const CLIENTS: [&str; 6] = ["rust", "python", "python-async", "go", "typescript", "java"];
pub(super) const LOCK_RUN: &str = "lock-run";
/// The clients, and `holdfast lock run`.
pub(super) const HOLDERS: [&str; 7] =
    ["rust", "python", "python-async", "go", "typescript", "java", LOCK_RUN];

/// Returns those of some holders that `HOLDFAST_CLIENTS` lists, with commas between them. Without it, returns all.
pub(super) fn selected(holders: &[&'static str]) -> Result<Vec<&'static str>> {
    let Ok(list) = std::env::var("HOLDFAST_CLIENTS") else { return Ok(holders.to_vec()) };
    let names: Vec<_> = list.split(',').collect();
    ensure!(
        names.iter().all(|name| HOLDERS.contains(name)),
        "HOLDFAST_CLIENTS={list}: choose from {HOLDERS:?}"
    );
    Ok(holders.iter().copied().filter(|name| names.contains(name)).collect())
}

/// Runs the parts of a scenario at once. Each has the name of its client, and the error has all that failed.
pub(super) async fn run_all(
    parts: impl IntoIterator<Item = (&'static str, impl Future<Output = Result<()>>)>,
) -> Result<()> {
    let named = parts.into_iter().map(async |(name, part)| part.await.context(name));
    let results = join_all(named).await;
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).map(|it| format!("{it:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

enum DriverProcess {
    Program { pid: Pid, pipes: Mutex<(Child, BufReader<ChildStdout>)> },
    LockRun(LockRunDriver),
}

pub(super) struct Driver {
    pub(super) name: &'static str,
    process: DriverProcess,
    scratch: Scratch,
}

/// Returns the path of a program in `HOLDFAST_DRIVERS`. That names a folder with other programs for [`HOLDERS`], such as those
/// of the previous release.
fn replacement(name: &str) -> Option<PathBuf> {
    std::env::var_os("HOLDFAST_DRIVERS").map(|folder| Path::new(&folder).join(name))
}

/// Returns the command of a driver.
async fn program(name: &str) -> Result<Command> {
    if let Some(path) = replacement(name) {
        return Ok(tool(path));
    }
    let script = match name {
        "rust" => return Ok(tool(Binary::built("holdfast-driver")?.path())),
        "go" => return Ok(tool(go_driver().await?)),
        "typescript" => return Ok(typescript(&["node", "tests/driver.js"])),
        "java" => return Ok(java(&["java", "@driver.args"])),
        "python" => "clients/python/tests/driver.py",
        _ => "clients/python/tests/async_driver.py",
    };
    let mut command = tool("python");
    command.arg(in_checkout(script)).env("PYTHONPATH", in_checkout("clients/python/src"));
    Ok(command)
}

impl Driver {
    /// Starts one driver for each client.
    pub(super) async fn start_all(connection: Connection<'_>) -> Result<Vec<Self>> {
        futures_util::future::try_join_all(CLIENTS.map(|name| Self::start(name, connection))).await
    }

    pub(super) async fn start(name: &'static str, connection: Connection<'_>) -> Result<Self> {
        let scratch = Scratch::new()?;
        let warnings = scratch.path().join("warnings");
        let errors = File::create(&warnings)?;
        let process = if name == LOCK_RUN {
            let cli = replacement(name).map_or_else(Binary::locate, Binary::at)?;
            DriverProcess::LockRun(LockRunDriver::new(
                cli.path().to_owned(),
                connection.variables(),
                warnings,
            ))
        } else {
            let mut command = program(name).await?;
            command.envs(connection.variables()).env("DRIVER_JOURNAL", scratch.path().join("journal"));
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors).spawn()?;
            let output = BufReader::new(child.stdout.take().context("the output is piped")?);
            DriverProcess::Program { pid: pid_of(&child)?, pipes: Mutex::new((child, output)) }
        };
        let driver = Self { name, process, scratch };
        driver.holding().await?;
        Ok(driver)
    }

    /// Returns its `journal` or its `warnings`.
    pub(super) fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.scratch.path().join(name)).unwrap_or_default()
    }

    pub(super) fn pid(&self) -> Result<Pid> {
        match &self.process {
            DriverProcess::Program { pid, .. } => Ok(*pid),
            DriverProcess::LockRun(runs) => runs.pid(),
        }
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(self.pid()?, signal)?)
    }

    /// Returns the number of its handles that are held.
    pub(super) async fn holding(&self) -> Result<usize> {
        let result = self.call(serde_json::json!({ "op": "holding" })).await?;
        result["locks"].as_array().map(Vec::len).with_context(|| format!("{}: {result}", self.name))
    }

    /// Executes a command, and returns its result or its error.
    pub(super) async fn send(&self, command: &Value) -> Result<Value> {
        self.send_within(command, TIMEOUT).await
    }

    async fn send_within(&self, command: &Value, limit: Duration) -> Result<Value> {
        let exchange = async {
            let pipes = match &self.process {
                DriverProcess::Program { pipes, .. } => pipes,
                DriverProcess::LockRun(runs) => return Box::pin(runs.execute(command)).await,
            };
            let (child, output) = &mut *pipes.lock().await;
            let input = child.stdin.as_mut().context("the input is piped")?;
            // If this fails, the driver has exited, which the read reports with its reason.
            let _ = input.write_all(format!("{command}\n").as_bytes()).await;
            let mut line = String::new();
            ensure!(
                output.read_line(&mut line).await? > 0,
                "the driver has exited: {}",
                self.file("warnings")
            );
            Ok(serde_json::from_str(&line)?)
        };
        let result = async { tokio::time::timeout(limit, exchange).await? };
        result.await.with_context(|| format!("{}: {command}", self.name))
    }

    /// Executes a command that must succeed.
    pub(super) async fn call(&self, command: Value) -> Result<Value> {
        self.call_within(command, TIMEOUT).await
    }

    /// Like [`Self::call`], for a command that may take longer than [`TIMEOUT`].
    pub(super) async fn call_within(&self, command: Value, limit: Duration) -> Result<Value> {
        let result = self.send_within(&command, limit).await?;
        ensure!(result["error"].is_null(), "{}: {command}: {result}", self.name);
        Ok(result)
    }

    /// Executes a command that the server must reject with this error code.
    pub(super) async fn expect_error(&self, command: Value, code: &str) -> Result<()> {
        let result = self.send(&command).await?;
        ensure!(result["error"]["code"] == code, "{}: {command}: {result}, not {code}", self.name);
        Ok(())
    }
}

/// Builds the Go driver once, beside the test binary.
async fn go_driver() -> Result<&'static PathBuf> {
    static PATH: OnceCell<PathBuf> = OnceCell::const_new();
    PATH.get_or_try_init(async || {
        let path = std::env::current_exe()?.with_file_name("go-driver");
        let module = in_checkout("clients/go");
        run(tool("go").args(["build", "-o"]).arg(&path).arg("./internal/driver").current_dir(module)).await?;
        Ok(path)
    })
    .await
}
