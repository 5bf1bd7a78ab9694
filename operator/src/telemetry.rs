//! The log: one subscriber for the process, on standard error. A healthy operator is quiet.

use clap::ValueEnum;
use tracing_subscriber::EnvFilter;

/// The libraries below tell their errors to their callers as well, and some put whole objects into the log.
const QUIET_BELOW: &str =
    "kube_client=off,kube_runtime=error,hyper=warn,hyper_util=warn,reqwest=warn,tower=warn";

/// How log lines look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts logging. A second call in one process changes nothing.
pub(crate) fn start(level: &str, format: LogFormat) {
    let builder = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(format!("{QUIET_BELOW},{level}")))
        .with_writer(std::io::stderr)
        .with_target(false);
    let outcome = match format {
        LogFormat::Json => builder.json().flatten_event(true).with_current_span(false).try_init(),
        LogFormat::Text => {
            let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
            builder.with_ansi(is_terminal && std::env::var_os("NO_COLOR").is_none()).try_init()
        }
    };
    // There is a subscriber already.
    drop(outcome);
}
