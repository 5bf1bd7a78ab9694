//! `holdfast lock run` behind the commands of a driver that apply to it. Each lock has a process of its own.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin};
use tokio::time::timeout;

use super::{pid_of, without_settings};

/// Prints the token and its process id, and runs until its input is closed.
const HOLDING_COMMAND: [&str; 3] = ["sh", "-c", "echo $HOLDFAST_FENCING_TOKEN $$; exec cat"];

const NOT_ACQUIRED: i32 = 120;
const LOST: i32 = 121;
const DENIED: i32 = 123;

/// A `lock run` whose command has started.
struct HoldingRun {
    process: Child,
    input: ChildStdin,
    command_pid: u64,
}

impl HoldingRun {
    fn is_command_running(&self) -> bool {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.command_pid));
        status.is_ok_and(|status| !status.contains("(zombie)"))
    }
}

pub(super) struct LockRunDriver {
    program: PathBuf,
    variables: Vec<(&'static str, OsString)>,
    warnings: PathBuf,
    /// The commands that named a session. Each process has a session of its own, with those settings.
    sessions: RefCell<BTreeMap<String, Value>>,
    runs: RefCell<BTreeMap<String, HoldingRun>>,
    /// The process that was started last, until one is waited for.
    newest: Cell<Option<Pid>>,
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl LockRunDriver {
    pub(super) fn new(program: PathBuf, variables: Vec<(&'static str, OsString)>, warnings: PathBuf) -> Self {
        Self {
            program,
            variables,
            warnings,
            sessions: RefCell::default(),
            runs: RefCell::default(),
            newest: Cell::default(),
        }
    }

    pub(super) fn pid(&self) -> Result<Pid> {
        self.newest.get().context("no process is running")
    }

    pub(super) async fn execute(&self, command: &Value) -> Result<Value> {
        let lock = text(&command["lock"]);
        match text(&command["op"]) {
            "session" => {
                self.sessions.borrow_mut().insert(text(&command["session"]).to_owned(), command.clone());
                Ok(json!({ "id": "" }))
            }
            "lock" => self.lock(lock, command).await,
            "holding" => {
                let runs = self.runs.borrow();
                let held = runs.iter().filter(|(_, run)| run.is_command_running());
                Ok(json!({ "locks": held.map(|(name, _)| name).collect::<Vec<_>>() }))
            }
            "lost" => self.lost(lock).await,
            "release" => {
                let run = self.take(lock)?;
                drop(run.input);
                let status = self.wait(run.process).await?;
                Ok(if status.success() { json!({}) } else { self.error("", status) })
            }
            "interrupt" => self.interrupt(lock, command).await,
            other => bail!("`lock run` has no equivalent of {other}"),
        }
    }

    /// Starts a process with the claim fields of a command.
    fn start(&self, lock: &str, command: &Value, program: &[&str]) -> Result<Child> {
        let sessions = self.sessions.borrow();
        let session = sessions.get(text(&command["session"])).unwrap_or(command);
        let mut run = without_settings(&self.program);
        // Without a grace period for the command, a renewal has as much time as in a client.
        run.args(["lock", "run", lock, "--kill-after=100ms"]).envs(self.variables.clone());
        for (flag, time) in [
            ("--ttl", &session["ttl_ms"]),
            ("--lock-delay", &session["lock_delay_ms"]),
            ("--wait", &command["wait_ms"]),
            ("--min-hold", &command["min_hold_ms"]),
            ("--max-hold", &command["max_hold_ms"]),
        ] {
            if number(time) > 0 {
                run.arg(format!("{flag}={time}ms"));
            }
        }
        if command["forever"] == true {
            run.arg("--wait=forever");
        } else if number(&command["wait_ms"]) == 0 && number(&command["min_hold_ms"]) == 0 {
            // With a minimum hold, this must be the default.
            run.arg("--wait=0");
        }
        run.stderr(File::options().append(true).open(&self.warnings)?);
        let process = run.arg("--").args(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        self.newest.set(Some(pid_of(&process)?));
        Ok(process)
    }

    fn take(&self, lock: &str) -> Result<HoldingRun> {
        self.runs.borrow_mut().remove(lock).with_context(|| format!("no process has acquired {lock}"))
    }

    async fn wait(&self, mut process: Child) -> Result<ExitStatus> {
        self.newest.set(None);
        Ok(process.wait().await?)
    }

    /// Returns the last message on standard error.
    fn last_message(&self) -> String {
        let warnings = std::fs::read_to_string(&self.warnings).unwrap_or_default();
        warnings.rsplit("holdfast: ").next().unwrap_or_default().to_owned()
    }

    fn error(&self, code: &str, status: ExitStatus) -> Value {
        json!({ "error": { "code": code, "message": format!("{status}: {}", self.last_message()) } })
    }

    async fn lock(&self, lock: &str, command: &Value) -> Result<Value> {
        let mut process = self.start(lock, command, &HOLDING_COMMAND)?;
        let input = process.stdin.take().context("the input is piped")?;
        let mut output = BufReader::new(process.stdout.take().context("the output is piped")?).lines();
        let limit = command["cancel_ms"].as_u64().map_or(Duration::MAX, Duration::from_millis);
        let Ok(line) = timeout(limit, output.next_line()).await else {
            kill_process(pid_of(&process)?, Signal::TERM)?;
            let status = self.wait(process).await?;
            return Ok(if is_terminated(status) {
                json!({ "cancelled": true })
            } else {
                self.error("", status)
            });
        };
        if let Some(line) = line? {
            let (token, pid) =
                line.split_once(' ').with_context(|| format!("the command printed {line:?}"))?;
            let run = HoldingRun { process, input, command_pid: pid.parse()? };
            self.runs.borrow_mut().insert(lock.to_owned(), run);
            return Ok(json!({ "token": token.parse::<u64>()? }));
        }
        let status = self.wait(process).await?;
        let has_waited = command["forever"] == true || number(&command["wait_ms"]) > 0;
        let code = match status.code() {
            Some(NOT_ACQUIRED) if has_waited => "wait-timeout",
            Some(NOT_ACQUIRED) => "lock-held",
            Some(DENIED) => "forbidden",
            _ => "",
        };
        Ok(self.error(code, status))
    }

    async fn lost(&self, lock: &str) -> Result<Value> {
        let HoldingRun { process, input, .. } = self.take(lock)?;
        let status = self.wait(process).await?;
        drop(input);
        let message = self.last_message();
        ensure!(status.code() == Some(LOST), "{status}: {message}");
        let is_revoked = message.contains("was ended") || message.contains("was released");
        Ok(json!({ "reason": if is_revoked { "revoked" } else { "deadline" } }))
    }

    async fn interrupt(&self, prefix: &str, command: &Value) -> Result<Value> {
        let began = Instant::now();
        let status = self.wait(self.start(prefix, command, &["true"])?).await?;
        ensure!(status.success(), "{status}: {}", self.last_message());
        let usual = began.elapsed();
        let mut random = rand::rngs::StdRng::seed_from_u64(number(&command["seed"]));
        let mut interrupted = 0;
        for round in 0..number(&command["rounds"]) {
            let mut process = self.start(&format!("{prefix}/{}", round % 10), command, &["true"])?;
            if timeout(usual.mul_f64(random.random_range(0.0..1.2)), process.wait()).await.is_err() {
                kill_process(pid_of(&process)?, Signal::TERM)?;
            }
            let status = self.wait(process).await?;
            // On a slow machine, a run can lose its lock.
            let is_expected = status.success() || is_terminated(status) || status.code() == Some(LOST);
            ensure!(is_expected, "{status}: {}", self.last_message());
            interrupted += u64::from(!status.success());
        }
        Ok(json!({ "interrupted": interrupted }))
    }
}

/// Returns whether SIGTERM has ended the process or its command, with or without a handler.
fn is_terminated(status: ExitStatus) -> bool {
    let signal = Signal::TERM.as_raw();
    status.signal() == Some(signal) || status.code() == Some(128 + signal)
}
