//! `config watch`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::{Scratch, Shell, write_program};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{FAILED, node, put, text};

/// Timeout for one line of output on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A running watch and its output lines.
struct WatchProcess {
    child: Child,
    lines: Receiver<String>,
}

impl WatchProcess {
    fn start(shell: &Shell, args: &[&str]) -> Result<Self> {
        let mut child = shell.command(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let output = child.stdout.take().context("the output is piped")?;
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                // The receiver is gone only if the test has already failed.
                let _ = sender.send(line);
            }
        });
        Ok(Self { child, lines })
    }

    fn line(&self) -> Result<String> {
        self.lines.recv_timeout(TIMEOUT).context("the watch prints a line")
    }

    fn json(&self) -> Result<Value> {
        let line = self.line()?;
        serde_json::from_str(&line).with_context(|| format!("{line} is JSON"))
    }

    /// Stops it with a signal, as a user or Kubernetes would, and returns its standard error.
    fn stop(self, signal: Signal) -> Result<String> {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw).context("it has an id")?;
        kill_process(pid, signal)?;
        let output = self.child.wait_with_output()?;
        ensure!(output.status.code() == Some(0), "{output:?}");
        Ok(String::from_utf8(output.stderr)?)
    }
}

#[tokio::test]
async fn changes_are_printed_as_they_happen() -> Result<()> {
    let (_cluster, shell) = node().await?;
    put(&shell, "app/a", "1")?;
    put(&shell, "jobs/a", "1")?;
    let watching = WatchProcess::start(&shell, &["config", "watch", "app/", "--initial", "-o", "json"])?;
    let table = WatchProcess::start(&shell, &["config", "watch", "app/", "jobs/", "--initial"])?;
    let state = watching.json()?;
    ensure!(super::keys(&state) == ["app/a"] && state["more"] == false, "{state}");
    let shown = [table.line()?, table.line()?];
    ensure!(shown[0].ends_with("state   app/a  1") && shown[1].ends_with("state   jobs/a  1"), "{shown:?}");

    let put_at = put(&shell, "app/b", "blue")?;
    put(&shell, "jobs/b", "2")?;
    shell.text(&["config", "rm", "app/a"])?;
    let change = watching.json()?;
    ensure!(change["revision"] == put_at && change["changes"][0]["op"] == "put", "{change}");
    ensure!(change["changes"][0]["value"] == "blue", "{change}");
    let change = watching.json()?;
    ensure!(change["changes"][0]["op"] == "delete" && change["changes"][0]["key"] == "app/a", "{change}");
    let shown = [table.line()?, table.line()?, table.line()?];
    ensure!(
        shown[0].ends_with("put     app/b  blue") && shown[1].ends_with("put     jobs/b  2"),
        "{shown:?}"
    );
    ensure!(shown[2].ends_with("delete  app/a"), "{shown:?}");
    ensure!(watching.stop(Signal::TERM)?.is_empty());
    ensure!(table.stop(Signal::INT)?.is_empty());

    put(&shell, "app/bb", "longer")?;
    put(&shell, "app/b", "red")?;
    let exact =
        WatchProcess::start(&shell, &["config", "watch", "--key", "app/b", "--from", &put_at.to_string()])?;
    let shown = [exact.line()?, exact.line()?];
    ensure!(shown[0].ends_with("app/b  blue") && shown[1].ends_with("app/b  red"), "{shown:?}");
    ensure!(exact.stop(Signal::INT)?.is_empty());
    Ok(())
}

#[tokio::test]
async fn a_command_runs_once_for_each_change_in_their_order() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let scratch = Scratch::new()?;
    let handler = scratch.path().join("handler");
    let expected = r#"printf '%s %s %s %s %s [%s]\n' "$1" "$HOLDFAST_OP" "$HOLDFAST_KEY" "$HOLDFAST_REVISION" "$HOLDFAST_NAMESPACE" "$(cat)""#;
    write_program(&handler, &format!("{expected}\n[ \"$HOLDFAST_KEY\" != app/bad ]"))?;
    let first = put(&shell, "app/a b", "it's\n$HOME")?;
    let bad = put(&shell, "app/bad", "2")?;
    let from = first.to_string();
    let args = ["config", "watch", "app/", "--from", &from, "--exec", "--", text(&handler)?, "one word"];
    let watching = WatchProcess::start(&shell, &args)?;
    ensure!(watching.line()? == format!("one word put app/a b {first} default [it's"));
    ensure!(watching.line()? == "$HOME]");
    ensure!(watching.line()? == format!("one word put app/bad {bad} default [2]"));
    shell.text(&["config", "rm", "app/a b"])?;
    ensure!(watching.line()?.starts_with("one word delete app/a b "));
    let message = watching.stop(Signal::TERM)?;
    ensure!(message.contains("app/bad") && message.contains("exit status: 1"), "{message}");
    ensure!(message.lines().count() == 1, "{message}");

    let first_failure = [&args[..5], &["--exec", "--exit-on-error", "--", text(&handler)?, "x"]].concat();
    let screen = shell.terminal(&first_failure)?;
    ensure!(screen.code == Some(FAILED) && screen.text.contains("app/bad"), "{screen:?}");
    ensure!(!screen.text.contains("delete"), "nothing runs after the failure: {screen:?}");
    Ok(())
}

#[tokio::test]
async fn a_command_that_ignores_its_input_or_is_terminated_does_not_hang() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let large = "x".repeat(1 << 20);
    super::with_input(&shell, &["config", "put", "app/large", "-"], large.as_bytes())?;
    let args = ["config", "watch", "--initial", "--exec", "--", "sh", "-c", "echo ready; exec sleep 600"];
    let watching = WatchProcess::start(&shell, &args)?;
    ensure!(watching.line()? == "ready");
    watching.stop(Signal::TERM)?;
    let args = ["config", "watch", "--initial", "--exec", "--", "echo", "done"];
    let watching = WatchProcess::start(&shell, &args)?;
    ensure!(watching.line()? == "done");
    ensure!(watching.stop(Signal::TERM)?.is_empty(), "not reading the input is no failure");
    Ok(())
}

#[tokio::test]
async fn descendants_of_a_command_get_sigterm_and_then_sigkill_when_the_watch_ends() -> Result<()> {
    let (_cluster, shell) = node().await?;
    put(&shell, "app/a", "1")?;
    // The command exits at once. Its child, in another session, survives SIGTERM.
    let child = "trap 'echo got TERM' TERM; echo $$; while :; do sleep 0.05 & wait $!; done";
    let args = ["config", "watch", "--initial", "--exec", "--kill-after", "1s", "--"];
    let watching =
        WatchProcess::start(&shell, &[&args[..], &["setsid", "--fork", "sh", "-c", child]].concat())?;
    let process = format!("/proc/{}", watching.line()?);
    kill_process(Pid::from_child(&watching.child), Signal::TERM)?;
    ensure!(watching.line()? == "got TERM");
    watching.stop(Signal::TERM)?;
    ensure!(!std::fs::exists(&process)?, "{process} outlives the watch");
    Ok(())
}

#[tokio::test]
async fn every_signal_that_ends_a_watch_or_a_sync_ends_its_command() -> Result<()> {
    let (_cluster, shell) = node().await?;
    put(&shell, "app/a", "1")?;
    let scratch = Scratch::new()?;
    let watch = ["watch", "app/", "--initial"];
    let sync = ["sync", "app/", text(scratch.path())?];
    // `env` decides which signals the process starts with as ignored, whatever this test has inherited.
    let run = |dispositions: &str, args: [&str; 3], signals: &str| {
        let script = format!(
            "setsid sleep 100 >/dev/null 2>&1 & echo $!; for s in {signals}; do kill -$s $PPID; done; wait"
        );
        let holdfast =
            shell.command(&[&["config"], &args[..], &["--exec", "--", "sh", "-c", &script]].concat());
        let mut command = Command::new("env");
        command
            .args(["--default-signal", dispositions])
            .arg(holdfast.get_program())
            .args(holdfast.get_args());
        command.envs(holdfast.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut id = String::new();
        BufReader::new(child.stdout.take().context("the output is piped")?).read_line(&mut id)?;
        let id = Pid::from_raw(id.trim().parse()?).context("a process id")?;
        let status = child.wait()?;
        ensure!(kill_process(id, Signal::KILL).is_err(), "a process outlives {args:?} after {signals}");
        Ok(status.code())
    };
    for args in [watch, sync] {
        for signal in [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::ALARM]
            .map(Signal::as_raw)
            .into_iter()
            .chain([40])
        {
            assert_eq!(run("--", args, &signal.to_string())?, Some(128 + signal));
        }
        assert_eq!(run("--ignore-signal=HUP", args, "HUP USR2")?, Some(128 + Signal::USR2.as_raw()));
    }
    Ok(())
}

#[tokio::test]
async fn a_watch_that_cannot_start_reports_the_cause() -> Result<()> {
    let (_cluster, shell) = node().await?;
    let message = shell.refusal(super::NOT_FOUND, &["config", "watch", "-n", "nowhere"])?;
    ensure!(message.contains("nowhere"), "{message}");
    let message = shell.refusal(FAILED, &["config", "watch", "--from", "999999999"])?;
    ensure!(message.contains("future-revision"), "{message}");
    Ok(())
}
