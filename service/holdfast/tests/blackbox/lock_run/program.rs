//! Runs `holdfast lock run` as a user does.

use std::ffi::OsStr;
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use holdfast_tests::harness::{Binary, Cluster, NodeOptions};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader, Lines};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::timeout;

/// Timeout of every wait, generous enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The binary, and the endpoints that it uses.
#[derive(Debug, Clone)]
pub(super) struct LockRunCli {
    binary: Binary,
    endpoints: String,
    env: Vec<(String, String)>,
    /// `lock` or `elect`.
    group: &'static str,
}

impl LockRunCli {
    /// The binary under test and these endpoints.
    pub(super) fn with_endpoints(endpoints: &[String]) -> Result<Self> {
        Ok(Self::of(Binary::locate()?, endpoints))
    }

    pub(super) fn of(binary: Binary, endpoints: &[String]) -> Self {
        Self { binary, endpoints: endpoints.join(","), env: Vec::new(), group: "lock" }
    }

    pub(super) fn with_env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Runs `holdfast elect run` instead.
    pub(super) fn for_elections(mut self) -> Self {
        self.group = "elect";
        self
    }

    /// Builds the command with these arguments.
    pub(super) fn command<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Command {
        let mut command = Command::new(self.binary.path());
        command.args([self.group, "run"]).args(args).env("HOLDFAST_ENDPOINT", &self.endpoints);
        command.env_remove("HOLDFAST_NAMESPACE").envs(self.env.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// The path of the binary.
    pub(super) fn path(&self) -> &std::path::Path {
        self.binary.path()
    }

    /// The endpoints as the flag takes them.
    pub(super) fn endpoints(&self) -> &str {
        &self.endpoints
    }

    /// Runs it to completion.
    pub(super) async fn output<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Result<Output> {
        let ended = timeout(TIMEOUT, self.command(args).output()).await;
        Ok(ended.context("it does not end")??)
    }

    /// Starts it.
    pub(super) fn start<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Result<LockRunProcess> {
        LockRunProcess::start(self.command(args))
    }
}

/// A running `lock run`. Dropping it kills the process, and its guard process then kills the command.
#[derive(Debug)]
pub(super) struct LockRunProcess {
    child: Child,
    out: Lines<BufReader<ChildStdout>>,
    errors: Lines<BufReader<ChildStderr>>,
}

impl LockRunProcess {
    pub(super) fn start(mut command: Command) -> Result<Self> {
        let mut child = command.spawn().context("start holdfast lock run")?;
        let out = child.stdout.take().context("its output")?;
        let errors = child.stderr.take().context("its standard error")?;
        let out = BufReader::new(out).lines();
        let errors = BufReader::new(errors).lines();
        Ok(Self { child, out, errors })
    }

    /// Its process id.
    pub(super) fn pid(&self) -> Result<Pid> {
        let id = self.child.id().context("it has ended")?;
        Pid::from_raw(i32::try_from(id)?).context("no process id")
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        kill_process(self.pid()?, signal).context("signal holdfast lock run")
    }

    /// The next line that the command prints.
    pub(super) async fn line(&mut self) -> Result<String> {
        match next_line(&mut self.out).await? {
            Some(line) => Ok(line),
            None => bail!("the command printed nothing more; {}", self.remaining_stderr().await),
        }
    }

    /// The next line on standard error that contains `with`.
    pub(super) async fn stderr_line(&mut self, with: &str) -> Result<String> {
        while let Some(line) = next_line(&mut self.errors).await? {
            if line.contains(with) {
                return Ok(line);
            }
        }
        bail!("standard error ended without {with:?}")
    }

    /// Waits for it to exit, and returns its exit code.
    pub(super) async fn exit_code(&mut self) -> Result<i32> {
        let status = timeout(TIMEOUT, self.child.wait()).await.context("it does not end")??;
        status.code().with_context(|| format!("it has no exit code: {status}"))
    }

    async fn remaining_stderr(&mut self) -> String {
        let mut words = Vec::new();
        while let Ok(Some(line)) = next_line(&mut self.errors).await {
            words.push(line);
        }
        words.join("\n")
    }
}

async fn next_line<R: AsyncRead + Unpin>(lines: &mut Lines<BufReader<R>>) -> Result<Option<String>> {
    Ok(timeout(TIMEOUT, lines.next_line()).await.context("no further line")??)
}

/// Starts one node, and returns it with a CLI that uses it.
pub(super) async fn one_node() -> Result<(Cluster, LockRunCli)> {
    let cluster = Cluster::start_with(1, &NodeOptions::default()).await?;
    let program = LockRunCli::with_endpoints(&cluster.endpoints())?;
    Ok((cluster, program))
}

/// Standard output and standard error of a finished run.
pub(super) fn texts(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}
