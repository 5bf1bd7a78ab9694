//! Logging to standard error, with one subscriber for the process. A healthy operator logs nothing.

use std::backtrace::{Backtrace, BacktraceStatus};

use clap::ValueEnum;
use holdfast_runtime::log_queue::{LogQueue, dropped_lines};
pub(crate) use holdfast_runtime::log_queue::{flush, write_last_line};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use tracing_subscriber::EnvFilter;

use crate::exit::FatalError;

/// Quiets libraries that also return their errors to the caller. Some of them would log whole objects.
const LIBRARY_FILTER: &str =
    "kube_client=off,kube_runtime=error,hyper=warn,hyper_util=warn,reqwest=warn,tower=warn";

/// Format of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts logging. A second call in one process changes nothing.
pub(crate) fn start(level: &str, format: LogFormat) {
    LogQueue::start();
    let builder = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(format!("{LIBRARY_FILTER},{level}")))
        .with_writer(|| LogQueue)
        .with_target(false);
    let outcome = match format {
        LogFormat::Json => builder.json().flatten_event(true).with_current_span(false).try_init(),
        LogFormat::Text => {
            let is_terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
            builder.with_ansi(is_terminal && std::env::var_os("NO_COLOR").is_none()).try_init()
        }
    };
    // An error means that a subscriber is installed already.
    drop(outcome);
}

/// Makes a panic in any task or thread end the process, which would otherwise keep its Lease without doing all of its work.
pub(crate) fn exit_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            tracing::error!(%backtrace, "panic");
        }
        let defect = FatalError::Defect(panic.to_string().replace('\n', " "));
        defect.report();
        std::process::exit(defect.code().into());
    }));
}

/// The metric of log lines that never reached standard error.
#[derive(Debug)]
pub(crate) struct DroppedLogLines;

impl Collector for DroppedLogLines {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let counter = ConstCounter::new(dropped_lines());
        let help = "Number of log lines dropped since process start because standard error was blocked, closed \
                    or failing.";
        let name = "operator_log_lines_dropped";
        counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::{LogFormat, dropped_lines, exit_on_panic, start};

    const CHILD: &str = "HOLDFAST_TELEMETRY_TEST_CHILD";
    const TEST: &str = "telemetry::tests::a_panic_in_any_thread_ends_the_process_even_if_the_log_is_blocked";

    /// The hook and the subscriber are global, so the test runs itself again as a child process.
    #[test]
    fn a_panic_in_any_thread_ends_the_process_even_if_the_log_is_blocked() {
        if let Some(mode) = std::env::var_os(CHILD) {
            start("info", LogFormat::Json);
            exit_on_panic();
            tracing::info!("before the panic");
            while mode == "blocked" && dropped_lines() == 0 {
                tracing::info!("filler");
            }
            drop(std::thread::spawn(|| panic!("seeded defect")).join());
            return;
        }
        let child = |mode: &str| {
            let mut command = Command::new(std::env::current_exe().unwrap());
            command.args(["--exact", TEST]).env(CHILD, mode).stdout(Stdio::null()).stderr(Stdio::piped());
            command.spawn().unwrap()
        };
        let output = child("read").wait_with_output().unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(21), "{log}");
        let last = log.lines().last().unwrap();
        assert!(
            log.contains("before the panic") && last.contains("FATAL") && last.contains("seeded defect"),
            "{log}"
        );
        assert_eq!(child("blocked").wait().unwrap().code(), Some(21));
    }
}
