//! Runs a command to completion, and captures its output.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// The timeout of one command. All commands that the suites run should exit by themselves.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// An error shows at most this much of a failed command's output.
const SHOWN_CHARS_MAX: usize = 4_000;

/// The output and exit code of a command.
#[derive(Clone, Debug)]
#[must_use]
pub(crate) struct CommandOutput {
    /// The command line.
    command_line: String,
    /// The exit code; `None` if a signal ended the command.
    pub(crate) code: Option<i32>,
    text: String,
    stderr: String,
}

impl CommandOutput {
    /// Returns stdout. The command must have succeeded.
    pub(crate) fn text(self) -> Result<String> {
        if self.code == Some(0) {
            return Ok(self.text);
        }
        let Self { command_line, code, text, stderr } = self;
        let all: String = format!("{stderr}{text}").chars().take(SHOWN_CHARS_MAX).collect();
        bail!("`{command_line}` ended with {code:?}: {}", all.trim_end())
    }

    /// Returns stderr. The command must have failed.
    pub(crate) fn failure(self) -> Result<String> {
        let Self { command_line, code, text, stderr } = self;
        ensure!(code != Some(0), "`{command_line}` should have failed, and printed {text}{stderr}");
        Ok(stderr)
    }
}

/// Runs a program with this input.
pub(crate) async fn run(program: &str, args: &[&str], input: &str) -> Result<CommandOutput> {
    // Boxed, because nearly every future of the suites contains this one.
    Box::pin(run_to_exit(program, args, input, COMMAND_TIMEOUT)).await
}

/// Runs a program that is meant to take `time`.
pub(crate) async fn run_for(program: &str, args: &[&str], time: Duration) -> Result<CommandOutput> {
    Box::pin(run_to_exit(program, args, "", time + COMMAND_TIMEOUT)).await
}

async fn run_to_exit(program: &str, args: &[&str], input: &str, limit: Duration) -> Result<CommandOutput> {
    let command_line = format!("{program} {}", args.join(" "));
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().with_context(|| format!("run {program}"))?;
    let mut stdin = child.stdin.take().context("the input is a pipe")?;
    // If the command exits without reading its input, its own output explains more than this error.
    let _ = stdin.write_all(input.as_bytes()).await;
    drop(stdin);
    let ended = tokio::time::timeout(limit, child.wait_with_output()).await;
    let output = ended.with_context(|| format!("`{command_line}` took longer than {limit:?}"))?;
    let output = output.with_context(|| format!("wait for `{command_line}`"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let stderr = text(&output.stderr);
    let text = text(&output.stdout);
    Ok(CommandOutput { command_line, code: output.status.code(), text, stderr })
}

#[cfg(test)]
mod tests {
    use super::run;

    #[tokio::test]
    async fn a_command_gets_its_input_and_reports_its_exit_code() {
        assert_eq!(run("cat", &[], "a\n").await.unwrap().text().unwrap(), "a\n");
        let failed = run("cat", &["/nonexistent"], "").await.unwrap();
        assert_eq!(failed.code, Some(1));
        assert!(failed.clone().text().unwrap_err().to_string().starts_with("`cat /nonexistent` ended with"));
        assert!(failed.failure().unwrap().contains("No such file"));
        assert!(run("true", &[], "").await.unwrap().failure().is_err());
    }
}
