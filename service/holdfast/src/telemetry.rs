//! Logging: one subscriber for the process, on standard error. A healthy node logs little.

use holdfast_config::LogFormat;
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
    let filter = EnvFilter::new(format!("{QUIET_BELOW},{}", with_crate_targets(level)));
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

/// Returns a filter in which a target such as `holdfast::raft` also selects the crate that has this part of the program.
fn with_crate_targets(filter: &str) -> String {
    let in_crate = |directive: &str| {
        let path = directive.strip_prefix("holdfast::")?;
        let (module, rest) = path.split_at(path.find([':', '=', '[']).unwrap_or(path.len()));
        Some(match module {
            "http" => format!("holdfast_rest{rest}"),
            "drain" | "exit" | "keys" | "socket" => format!("holdfast_runtime::{path}"),
            _ => format!("holdfast_{path},holdfast_node::{path}"),
        })
    };
    let added = filter.split(',').filter_map(in_crate);
    [filter.to_owned()].into_iter().chain(added).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::with_crate_targets;

    #[test]
    fn a_target_below_holdfast_selects_its_crate() {
        assert_eq!(with_crate_targets("info,holdfast=debug"), "info,holdfast=debug");
        let filter =
            "info,holdfast::raft::start=off,holdfast::http=debug,holdfast::keys,holdfast::leases=debug";
        let added = "holdfast_raft::start=off,holdfast_node::raft::start=off,holdfast_rest=debug,holdfast_runtime::keys,\
                     holdfast_leases=debug,holdfast_node::leases=debug";
        assert_eq!(with_crate_targets(filter), format!("{filter},{added}"));
    }
}
