//! Exit codes of the operator and the plugin, and the termination message. The codes are those of `holdfast`.
//!
//! A fatal error of the operator is reported once, as a line of JSON that both users and Kubernetes read.

use std::io::Write;
use std::process::ExitCode;

pub(crate) use holdfast_runtime::exit::ExitReason;
use serde::Serialize;

/// The plugin's exit codes, for its help.
pub(crate) const EXIT_CODES: &str = "Exit codes:
  0  success
  1  rejected or failed
  2  usage error
  3  not found
  4  conflict with the current state
  5  unavailable, timed out, or outcome unknown
  6  permission denied";

/// The file from which Kubernetes reads a container's termination message.
const TERMINATION_LOG: &str = "/dev/termination-log";

/// An error that ends the operator process.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FatalError {
    /// There is no usable Kubernetes configuration.
    #[error("cannot configure the Kubernetes client: run the operator in a pod, or set KUBECONFIG ({0})")]
    Usage(String),
    /// The port for probes and metrics is in use, or its socket failed.
    #[error("cannot listen on {addr} for probes and metrics: {source}")]
    Address {
        addr: std::net::SocketAddr,
        #[source]
        source: std::io::Error,
    },
    /// The runtime, the signal handlers or the controllers failed. A restart may help.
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

    /// Writes the termination message and returns the exit code.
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

/// Writes `message` as a line of JSON to the log and to the termination log.
pub(crate) fn write_termination_message(message: &impl Serialize) {
    let line = serde_json::to_string(message).expect("the termination message serializes to JSON");
    crate::telemetry::write_last_line(&line);
    // The file exists only in Kubernetes.
    if let Ok(mut file) = std::fs::OpenOptions::new().write(true).truncate(true).open(TERMINATION_LOG) {
        let _ = writeln!(file, "{line}");
    }
}
