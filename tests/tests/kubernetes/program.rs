//! Programs that people use, run to their end.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// Bound on one program; all that the suite runs are meant to end by themselves.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// As much of what a program said is shown when it failed.
const SHOWN_CHARS_MAX: usize = 4_000;

/// What a program said, and how it ended.
#[derive(Clone, Debug)]
#[must_use]
pub(crate) struct CommandOutput {
    /// The command line.
    command_line: String,
    /// The exit code; none when a signal ended it.
    pub(crate) code: Option<i32>,
    text: String,
    stderr: String,
}

impl CommandOutput {
    /// What it printed. It must have succeeded.
    pub(crate) fn text(self) -> Result<String> {
        if self.code == Some(0) {
            return Ok(self.text);
        }
        let Self { command_line, code, text, stderr } = self;
        let all: String = format!("{stderr}{text}").chars().take(SHOWN_CHARS_MAX).collect();
        bail!("`{command_line}` ended with {code:?}: {}", all.trim_end())
    }

    /// What it complained about. It must have failed.
    pub(crate) fn failure(self) -> Result<String> {
        let Self { command_line, code, text, stderr } = self;
        ensure!(code != Some(0), "`{command_line}` should have failed, and printed {text}{stderr}");
        Ok(stderr)
    }
}

/// Runs a program with this input.
pub(crate) async fn run(program: &str, args: &[&str], input: &str) -> Result<CommandOutput> {
    // Boxed, because everybody who asks for anything waits for this.
    Box::pin(run_to_exit(program, args, input)).await
}

async fn run_to_exit(program: &str, args: &[&str], input: &str) -> Result<CommandOutput> {
    let command_line = format!("{program} {}", args.join(" "));
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().with_context(|| format!("run {program}"))?;
    let mut stdin = child.stdin.take().context("the input is a pipe")?;
    // A program that ends without reading all of it tells more by what it says.
    let _ = stdin.write_all(input.as_bytes()).await;
    drop(stdin);
    let ended = tokio::time::timeout(COMMAND_TIMEOUT, child.wait_with_output()).await;
    let output = ended.with_context(|| format!("`{command_line}` took longer than {COMMAND_TIMEOUT:?}"))?;
    let output = output.with_context(|| format!("wait for `{command_line}`"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (text, stderr) = (text(&output.stdout), text(&output.stderr));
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
