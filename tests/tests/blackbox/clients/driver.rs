//! One client behind the protocol of `clients/DRIVER.md`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_api::client::ClientSettings;
use holdfast_tests::harness::in_checkout;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdout};
use tokio::sync::{Mutex, OnceCell};

use super::rust_driver::RustDriver;
use super::{run, tool};

/// Longer than any wait of a scenario plus a client's deadline.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// The setting with which a client finds its cluster.
#[derive(Clone, Copy)]
pub(super) enum Connection<'a> {
    Endpoints(&'a [String]),
    PodDir(&'a Path),
}

enum Backend {
    InProcess(RustDriver),
    Process(Child, BufReader<ChildStdout>),
}

pub(super) struct Driver {
    pub(super) name: &'static str,
    backend: Mutex<Backend>,
}

impl Driver {
    /// Starts one driver for each language.
    pub(super) async fn start_all(connection: Connection<'_>) -> Result<Vec<Self>> {
        let script = in_checkout("clients/python/tests/driver.py");
        Ok(vec![
            Self::rust(connection)?,
            Self::spawn("python", &["python".as_ref(), script.as_ref()], connection)?,
            Self::spawn("go", &[go_driver().await?.as_ref()], connection)?,
        ])
    }

    pub(super) fn rust(connection: Connection<'_>) -> Result<Self> {
        let mut settings = ClientSettings::default();
        match connection {
            Connection::Endpoints(endpoints) => settings.endpoints = endpoints.to_vec(),
            Connection::PodDir(dir) => settings.pod_dir = Some(dir.to_owned()),
        }
        let driver = RustDriver::new(settings.builder()?.build()?);
        Ok(Self { name: "rust", backend: Mutex::new(Backend::InProcess(driver)) })
    }

    fn spawn(name: &'static str, words: &[&OsStr], connection: Connection<'_>) -> Result<Self> {
        let mut command = tool(words[0]);
        match connection {
            Connection::Endpoints(endpoints) => command.env("HOLDFAST_ENDPOINT", endpoints.join(",")),
            Connection::PodDir(dir) => command.env("HOLDFAST_POD_DIR", dir),
        };
        command.args(&words[1..]).env("PYTHONPATH", in_checkout("clients/python/src"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().context("the output is piped")?);
        Ok(Self { name, backend: Mutex::new(Backend::Process(child, output)) })
    }

    /// Executes a command, and returns its result or its error.
    pub(super) async fn send(&self, command: &Value) -> Result<Value> {
        let exchange = async {
            match &mut *self.backend.lock().await {
                Backend::InProcess(driver) => Box::pin(driver.execute(command)).await,
                Backend::Process(child, output) => {
                    let input = child.stdin.as_mut().context("the input is piped")?;
                    input.write_all(format!("{command}\n").as_bytes()).await?;
                    let mut line = String::new();
                    ensure!(output.read_line(&mut line).await? > 0, "the driver has exited");
                    Ok(serde_json::from_str(&line)?)
                }
            }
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
