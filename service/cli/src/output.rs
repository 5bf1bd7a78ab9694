//! Command output. Only this module writes to standard output and standard error.
//!
//! Data goes to standard output, and everything else to standard error. A failed write to standard output,
//! such as on a full disk, is an error. A closed pipe (`holdfast … | head`) ends the command silently.

use std::io::{ErrorKind, IsTerminal, Stdin, Write};

use clap::ValueEnum;
use holdfast_api::terminal;
use holdfast_runtime::exit::{ExitReason, Fatal};
use serde::Serialize;

/// The form of a command's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A human-readable table.
    Table,
    /// JSON, with the field names of the REST API.
    Json,
    /// YAML, with the same field names.
    Yaml,
}

/// Prints bytes as they are.
pub fn bytes(bytes: &[u8]) -> Result<(), Fatal> {
    let mut out = std::io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| {
        if error.kind() == ErrorKind::BrokenPipe {
            Fatal::new(ExitReason::OutputClosed, "standard output was closed")
        } else {
            Fatal::new(ExitReason::Refused, format!("cannot write the output: {error}"))
        }
    })
}

/// Prints a line.
pub fn line(text: &str) -> Result<(), Fatal> {
    bytes(format!("{text}\n").as_bytes())
}

/// Prints the result of a command: with `table` in the table format, and otherwise as JSON or YAML.
pub fn result<T: Serialize>(
    format: Format,
    value: &T,
    table: impl FnOnce(&T) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    match format {
        Format::Table => table(value),
        Format::Json => line(&pretty_json(value)),
        Format::Yaml => bytes(yaml(value).as_bytes()),
    }
}

/// Confirms an operation whose response has no body. Prints nothing in JSON or YAML.
pub fn done(format: Format, text: &str) -> Result<(), Fatal> {
    match format {
        Format::Table => line(text),
        Format::Json | Format::Yaml => Ok(()),
    }
}

/// Prints one event of a stream: a line of text, a line of JSON, or a YAML document that starts with `---`.
pub fn event<T: Serialize>(format: Format, value: &T, text: impl FnOnce(&T) -> String) -> Result<(), Fatal> {
    match format {
        Format::Table => line(&text(value)),
        Format::Json => line(&serde_json::to_string(value).expect("views hold only plain data")),
        Format::Yaml => bytes(format!("---\n{}", yaml(value)).as_bytes()),
    }
}

fn pretty_json(value: &impl Serialize) -> String {
    serde_json::to_string_pretty(value).expect("views hold only plain data")
}

fn yaml(value: &impl Serialize) -> String {
    serde_yaml::to_string(value).expect("views hold only plain data")
}

/// Prints rows under their headings, each column as wide as its widest cell.
pub fn table(headings: &[&str], rows: &[Vec<String>]) -> Result<(), Fatal> {
    bytes(terminal::table(headings, rows).as_bytes())
}

/// Returns standard input. On a terminal, first says that the command waits for input.
pub fn stdin() -> Stdin {
    let stdin = std::io::stdin();
    if stdin.is_terminal() {
        notice("reading from standard input; end with Ctrl-D");
    }
    stdin
}

/// Prints a warning to standard error.
pub fn warning(text: &str) {
    notice(&format!("warning: {text}"));
}

/// Prints to standard error.
pub fn notice(text: &str) {
    // A failed write to standard error cannot be reported anywhere.
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}
