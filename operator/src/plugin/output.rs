//! The only module of the plugin that writes to standard output and standard error.
//!
//! Data goes to standard output, and everything else to standard error. A closed pipe (`kubectl holdfast … |
//! head`) ends the command silently.

use std::io::{ErrorKind, Write};

use clap::ValueEnum;
use holdfast_api::duration;
use jiff::Timestamp;
use serde::Serialize;

use crate::exit::ExitReason;
use crate::plugin::error::PluginError;

/// The form of a command's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum OutputFormat {
    /// Human-readable tables.
    Table,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
}

/// Prints a command's result as JSON, as YAML, or as the table that `text` formats.
pub(super) fn print_result<T: Serialize>(
    format: OutputFormat,
    value: &T,
    text: impl FnOnce(&T) -> String,
) -> Result<(), PluginError> {
    print(&match format {
        OutputFormat::Table => text(value),
        OutputFormat::Json => {
            serde_json::to_string_pretty(value).expect("the output serializes to JSON") + "\n"
        }
        OutputFormat::Yaml => serde_yaml::to_string(value).expect("the output serializes to YAML"),
    })
}

fn print(text: &str) -> Result<(), PluginError> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(|error| {
        if error.kind() == ErrorKind::BrokenPipe {
            PluginError::new(ExitReason::OutputClosed, "standard output was closed")
        } else {
            PluginError::new(ExitReason::Refused, format!("cannot write the output: {error}"))
        }
    })
}

/// Prints to standard error.
pub(super) fn note(text: &str) {
    // A failure to write to standard error cannot be reported.
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

/// Prints a warning to standard error.
pub(super) fn warning(text: &str) {
    note(&format!("warning: {text}"));
}

/// Formats the time since `since` in whole seconds, the resolution of Kubernetes timestamps. A time in the
/// future, caused by clock skew, counts as now.
pub(super) fn age(since: Timestamp, now: Timestamp) -> String {
    let seconds = u64::try_from(now.duration_since(since).as_secs()).unwrap_or(0);
    if seconds == 0 { "0s".to_owned() } else { duration::brief(seconds.saturating_mul(1_000)) }
}

#[cfg(test)]
mod tests {
    use super::age;

    #[test]
    fn an_age_is_never_negative() {
        let now = "2026-03-01T12:00:00Z".parse().unwrap();
        assert_eq!(age("2026-03-01T11:57:55Z".parse().unwrap(), now), "2m5s");
        assert_eq!(age("2026-03-01T12:00:03Z".parse().unwrap(), now), "0s");
    }
}
