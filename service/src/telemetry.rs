//! Logging: one subscriber for the process, on standard error. A healthy node logs little.

use holdfast_node::config::LogFormat;
use holdfast_runtime::log_queue::LogQueue;
pub(crate) use holdfast_runtime::log_queue::flush;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::FmtSpan;

/// Libraries log only their failures: openraft reports every election step at info level.
const QUIET_BELOW: &str = "openraft=error,hyper=warn";

/// Returns whether standard error is a terminal and `NO_COLOR` is not set (<https://no-color.org>).
fn shows_colours() -> bool {
    let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    !plain && std::io::IsTerminal::is_terminal(&std::io::stderr())
}

/// Starts logging. A second call in one process changes nothing.
pub(crate) fn start(level: &str, format: LogFormat) {
    LogQueue::start();
    let filter = EnvFilter::new(format!("{QUIET_BELOW},{level}"));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| LogQueue)
        .with_span_events(FmtSpan::NONE)
        .with_target(false);
    let outcome = match format {
        LogFormat::Json => builder.json().flatten_event(true).with_current_span(false).try_init(),
        LogFormat::Text => builder.with_ansi(shows_colours()).try_init(),
    };
    // Tests start several nodes in one process; the first subscriber serves them all.
    drop(outcome);
}
