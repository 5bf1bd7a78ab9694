//! How the operator ends when it should not: each way has its own exit code and says why, once, in a form that people
//! and Kubernetes read. A wrong command line and a taken address have the codes that they have for `holdfast`.

use std::io::Write;
use std::process::ExitCode;

pub(crate) use holdfast_runtime::exit::ExitReason;
use serde::Serialize;

/// The exit codes, for the help.
pub(crate) const EXIT_CODES: &str = "Exit codes:
  0  success
  1  rejected or failed
  2  usage error
  3  not found
  4  conflict with the current state
  5  unavailable, timed out, or outcome unknown
  6  permission denied";

/// Where Kubernetes looks for a container's last words.
const TERMINATION_LOG: &str = "/dev/termination-log";

/// Why the process ends.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FatalError {
    /// Nothing says where Kubernetes is.
    #[error("cannot configure the Kubernetes client: run the operator in a pod, or set KUBECONFIG ({0})")]
    Usage(String),
    /// The port for probes and metrics is taken, or failed.
    #[error("cannot listen on {addr} for probes and metrics: {source}")]
    Address {
        /// Where.
        addr: std::net::SocketAddr,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// Threads, signals or the controllers failed. A new process may do better.
    #[error("fatal operator error: {0}")]
    Defect(String),
}

impl FatalError {
    pub(crate) const fn code(&self) -> u8 {
        match self {
            Self::Usage(_) => ExitReason::Usage.code(),
            Self::Address { .. } => ExitReason::AddressInUse.code(),
            Self::Defect(_) => ExitReason::ConsensusStopped.code(),
        }
    }

    const fn name(&self) -> &'static str {
        match self {
            Self::Usage(_) => "usage",
            Self::Address { .. } => "address-in-use",
            Self::Defect(_) => "defect",
        }
    }

    /// Says why on standard error and to Kubernetes, and gives the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        write_termination_message(&serde_json::json!({
            "level": "FATAL",
            "ending": self.name(),
            "exit_code": self.code(),
            "message": self.to_string(),
        }));
        ExitCode::from(self.code())
    }
}

/// Leaves the last words of this process, a line of JSON, in its log and where Kubernetes looks for them.
pub(crate) fn write_termination_message(message: &impl Serialize) {
    let line = serde_json::to_string(message).expect("the termination message serializes to JSON");
    crate::telemetry::write_last_line(&line);
    // Outside of Kubernetes there is no such file.
    if let Ok(mut file) = std::fs::OpenOptions::new().write(true).truncate(true).open(TERMINATION_LOG) {
        let _ = writeln!(file, "{line}");
    }
}
