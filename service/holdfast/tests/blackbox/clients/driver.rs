//! One client behind the protocol of `clients/DRIVER.md`.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Binary, Scratch, in_checkout};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::{Mutex, OnceCell};

use super::{run, tool, typescript};

/// Longer than any wait of a scenario plus a client's deadline.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// The setting with which a client finds its cluster.
#[derive(Clone, Copy)]
pub(super) enum Connection<'a> {
    Endpoints(&'a [String]),
    PodDir(&'a Path),
}

pub(super) const CLIENTS: [&str; 5] = ["rust", "python", "python-async", "go", "typescript"];

pub(super) struct Driver {
    pub(super) name: &'static str,
    pub(super) pid: Pid,
    process: Mutex<(Child, BufReader<ChildStdout>)>,
    scratch: Scratch,
}

/// Returns the command of a driver. `HOLDFAST_DRIVERS` names a folder with other programs for [`CLIENTS`], such as those
/// of an earlier release.
async fn program(name: &str) -> Result<Command> {
    if let Some(folder) = std::env::var_os("HOLDFAST_DRIVERS") {
        return Ok(tool(Path::new(&folder).join(name)));
    }
    let script = match name {
        "rust" => return Ok(tool(Binary::built("holdfast-driver")?.path())),
        "go" => return Ok(tool(go_driver().await?)),
        "typescript" => return Ok(typescript(&["node", "tests/driver.js"])),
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
        let mut command = program(name).await?;
        match connection {
            Connection::Endpoints(endpoints) => command.env("HOLDFAST_ENDPOINT", endpoints.join(",")),
            Connection::PodDir(dir) => command.env("HOLDFAST_POD_DIR", dir),
        };
        let scratch = Scratch::new()?;
        command.env("DRIVER_JOURNAL", scratch.path().join("journal"));
        command.stderr(std::fs::File::create(scratch.path().join("warnings"))?);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().context("the output is piped")?);
        let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("it has just started")?;
        let driver = Self { name, pid, process: Mutex::new((child, output)), scratch };
        driver.holding().await?;
        Ok(driver)
    }

    /// Returns its `journal` or its `warnings`.
    pub(super) fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.scratch.path().join(name)).unwrap_or_default()
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(self.pid, signal)?)
    }

    /// Returns the number of its handles that are held.
    pub(super) async fn holding(&self) -> Result<usize> {
        let result = self.call(serde_json::json!({ "op": "holding" })).await?;
        result["locks"].as_array().map(Vec::len).with_context(|| format!("{}: {result}", self.name))
    }

    /// Executes a command, and returns its result or its error.
    pub(super) async fn send(&self, command: &Value) -> Result<Value> {
        let exchange = async {
            let (child, output) = &mut *self.process.lock().await;
            let input = child.stdin.as_mut().context("the input is piped")?;
            input.write_all(format!("{command}\n").as_bytes()).await?;
            let mut line = String::new();
            ensure!(
                output.read_line(&mut line).await? > 0,
                "the driver has exited: {}",
                self.file("warnings")
            );
            Ok(serde_json::from_str(&line)?)
        };
        let result = async { tokio::time::timeout(TIMEOUT, exchange).await? };
        result.await.with_context(|| format!("{}: {command}", self.name))
    }

    /// Executes a command that must succeed.
    pub(super) async fn call(&self, command: Value) -> Result<Value> {
        let result = self.send(&command).await?;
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
