//! Runs the `holdfast` CLI as a user would, with piped output or on a terminal.

use std::ffi::OsStr;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::harness::binary::Binary;
use crate::harness::deadline;

/// Variables that affect the CLI. They are not inherited, so that only the test sets them.
const REMOVED_ENV: [&str; 13] = [
    "HOLDFAST_TIMEOUT",
    "HOLDFAST_ENDPOINT",
    "HOLDFAST_NAMESPACE",
    "HOLDFAST_TOKEN",
    "HOLDFAST_TOKEN_FILE",
    "HOLDFAST_CA_FILE",
    "HOLDFAST_CERT_FILE",
    "HOLDFAST_KEY_FILE",
    "HOLDFAST_TLS_SERVER_NAME",
    "HOLDFAST_POD_DIR",
    "NO_COLOR",
    "CLICOLOR",
    "CLICOLOR_FORCE",
];

/// Runs `holdfast` with a fixed environment.
#[derive(Clone, Debug)]
pub struct Shell {
    binary: Binary,
    environment: Vec<(String, String)>,
}

/// The terminal output and exit code of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TerminalOutput {
    /// Standard output and standard error, interleaved; lines end with `\n`.
    pub text: String,
    /// The exit code.
    pub code: Option<i32>,
}

impl Shell {
    /// A shell with `HOLDFAST_ENDPOINT` set to these endpoints.
    pub fn at(endpoints: &[String]) -> Result<Self> {
        Ok(Self::without_endpoint()?.with_env("HOLDFAST_ENDPOINT", &endpoints.join(",")))
    }

    /// A shell without an endpoint.
    pub fn without_endpoint() -> Result<Self> {
        Ok(Self { binary: Binary::locate()?, environment: Vec::new() })
    }

    /// Adds an environment variable.
    #[must_use]
    pub fn with_env(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Builds the command, with an empty standard input.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = self.prepare(self.binary.path().as_os_str());
        command.args(args);
        command
    }

    fn prepare(&self, program: &OsStr) -> Command {
        let mut command = Command::new(program);
        for name in REMOVED_ENV {
            command.env_remove(name);
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value))).stdin(Stdio::null());
        command
    }

    /// Runs a command to completion.
    pub fn run(&self, args: &[&str]) -> Result<Output> {
        deadline::output(&mut self.command(args)).with_context(|| format!("run holdfast {args:?}"))
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub fn text(&self, args: &[&str]) -> Result<String> {
        let output = self.run(args)?;
        let (text, message) = texts(&output);
        ensure!(output.status.success(), "holdfast {args:?}: {}: {text}{message}", output.status);
        Ok(text)
    }

    /// Like [`Self::text`] with `-o json`; parses the output.
    pub fn json(&self, args: &[&str]) -> Result<Value> {
        let text = self.text(&[args, &["-o", "json"]].concat())?;
        serde_json::from_str(&text).with_context(|| format!("holdfast {args:?} printed {text}"))
    }

    /// Like [`Self::text`] with `-o yaml`; parses the output.
    pub fn yaml(&self, args: &[&str]) -> Result<Value> {
        let text = self.text(&[args, &["-o", "yaml"]].concat())?;
        serde_yaml::from_str(&text).with_context(|| format!("holdfast {args:?} printed {text}"))
    }

    /// Runs a command that must exit with `code` and print nothing on standard output. Returns its standard error.
    pub fn refusal(&self, code: i32, args: &[&str]) -> Result<String> {
        let output = self.run(args)?;
        let (text, message) = texts(&output);
        ensure!(
            output.status.code() == Some(code),
            "holdfast {args:?}: {}, not {code}: {text}{message}",
            output.status
        );
        ensure!(text.is_empty(), "holdfast {args:?} failed and printed {text}");
        Ok(message)
    }

    /// Runs a command to completion on a pseudo-terminal (util-linux `script`).
    pub fn terminal(&self, args: &[&str]) -> Result<TerminalOutput> {
        self.terminal_typing(args, "")
    }

    /// Like [`Self::terminal`], with text that is typed into it.
    pub fn terminal_typing(&self, args: &[&str], typed: &str) -> Result<TerminalOutput> {
        let binary = self.binary.path().to_str().context("the binary has a path in UTF-8")?;
        let words: Vec<String> = std::iter::once(&binary).chain(args).map(|word| quoted(word)).collect();
        let mut command = self.prepare(OsStr::new("script"));
        command.args(["--quiet", "--return", "--echo", "never", "--command", &words.join(" "), "/dev/null"]);
        // `script` would type an end-of-file into the terminal, so its input stays open until it exits.
        let mut child = command
            .env("TERM", "xterm")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("run script, which is part of util-linux")?;
        let mut input = child.stdin.take().context("the input is piped")?;
        std::io::Write::write_all(&mut input, typed.as_bytes())?;
        let output = deadline::finish(child).with_context(|| format!("run holdfast {args:?}"))?;
        drop(input);
        let (text, message) = texts(&output);
        ensure!(message.is_empty(), "script: {message}");
        Ok(TerminalOutput { text: text.replace("\r\n", "\n"), code: output.status.code() })
    }

    /// Runs a command on a terminal, where it must succeed, and returns its output.
    pub fn screen(&self, args: &[&str]) -> Result<String> {
        let TerminalOutput { text, code } = self.terminal(args)?;
        ensure!(code == Some(0), "holdfast {args:?} on a terminal: {code:?}: {text}");
        Ok(text)
    }
}

/// Standard output and standard error as strings.
fn texts(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}

/// Quotes a word for the shell.
fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn a_quoted_word_is_one_word_whatever_is_in_it() {
        assert_eq!(quoted("a b"), "'a b'");
        assert_eq!(quoted("it's"), r"'it'\''s'");
    }
}
