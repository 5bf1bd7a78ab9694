//! Exit reasons. Each startup failure and fatal error has its own exit code, and is reported once,
//! in a form that both people and Kubernetes can read.

mod panic;

use std::io::Write;
use std::process::ExitCode;

pub use panic::{panicked, supervise};

use crate::log_queue;

/// The file from which Kubernetes reads a container's termination message.
const TERMINATION_LOG: &str = "/dev/termination-log";

/// The reason why the process exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitReason {
    /// A flag or the configuration is wrong.
    Usage,
    /// The reader of the output closed it. The process exits silently.
    OutputClosed,
    /// The cluster rejected the request for a reason without an exit code of its own, or a check
    /// had a negative result.
    Refused,
    /// The requested object does not exist.
    NotFound,
    /// The request conflicts with the current state, or its precondition failed.
    Conflict,
    /// No response arrived in time, or the outcome of the request is unknown.
    Unavailable,
    /// The caller is not authorized.
    Denied,
    /// Another session holds the lock.
    Held,
    /// The data directory is in use by another process.
    DataInUse,
    /// The data directory cannot be written. The data in it is untouched.
    DataUnwritable,
    /// The data directory belongs to another cluster, or is not a node's data directory.
    DataForeign,
    /// The data directory is written in a newer format.
    DataNewer,
    /// The data directory is written in a format that is too old.
    DataOlder,
    /// The data is corrupt or incomplete. This is the only reason that justifies discarding the
    /// disk.
    DataDamaged,
    /// The data is encrypted with a key that the node does not have. The data is intact.
    KeyMissing,
    /// A listen address cannot be bound.
    AddressInUse,
    /// The log or the state could not be read or written. This does not imply that the data is
    /// corrupt.
    StorageFailed,
    /// Raft stopped, or another internal error: a panic, or a failure to start a thread or runtime.
    ConsensusStopped,
    /// The disk has no space for the node's writes. The data on it is intact.
    DiskFull,
}

impl ExitReason {
    /// The failures of a client command, in the order of their exit codes.
    pub const OF_CLIENT_COMMANDS: [Self; 7] = [
        Self::Refused,
        Self::Usage,
        Self::NotFound,
        Self::Conflict,
        Self::Unavailable,
        Self::Denied,
        Self::Held,
    ];

    pub const fn code(self) -> u8 {
        match self {
            Self::OutputClosed => 0,
            Self::Refused => 1,
            Self::Usage => 2,
            Self::NotFound => 3,
            Self::Conflict => 4,
            Self::Unavailable => 5,
            Self::Denied => 6,
            Self::Held => 7,
            Self::DataInUse => 10,
            Self::DataUnwritable => 11,
            Self::DataForeign => 12,
            Self::DataNewer => 13,
            Self::DataOlder => 16,
            Self::DataDamaged => 14,
            Self::KeyMissing => 17,
            Self::AddressInUse => 15,
            Self::StorageFailed => 20,
            Self::ConsensusStopped => 21,
            Self::DiskFull => 22,
        }
    }

    /// Returns the stable, machine-readable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Usage => "usage",
            Self::OutputClosed => "reader-gone",
            Self::Refused => "refused",
            Self::NotFound => "not-found",
            Self::Conflict => "conflict",
            Self::Unavailable => "unavailable",
            Self::Denied => "denied",
            Self::Held => "held",
            Self::DataInUse => "data-in-use",
            Self::DataUnwritable => "data-unwritable",
            Self::DataForeign => "data-foreign",
            Self::DataNewer => "data-newer",
            Self::DataOlder => "data-older",
            Self::DataDamaged => "data-damaged",
            Self::KeyMissing => "key-missing",
            Self::AddressInUse => "address-in-use",
            Self::StorageFailed => "storage-failed",
            Self::ConsensusStopped => "consensus-stopped",
            Self::DiskFull => "disk-full",
        }
    }
}

/// An error that ends the process.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Fatal {
    /// The exit reason, which determines the exit code.
    pub exit: ExitReason,
    /// The message: the cause, the paths involved and the remedy.
    pub reason: String,
}

impl Fatal {
    /// Creates a fatal error.
    pub fn new(exit: ExitReason, reason: impl Into<String>) -> Self {
        Self { exit, reason: reason.into() }
    }

    /// Writes the error as a JSON line to standard error and to the termination log, if there is
    /// one. Returns the exit code.
    pub fn report(&self) -> ExitCode {
        let line = serde_json::json!({
            "level": "FATAL",
            "ending": self.exit.name(),
            "exit_code": self.exit.code(),
            "message": self.reason,
        });
        if let Ok(mut file) = std::fs::OpenOptions::new().append(true).open(TERMINATION_LOG) {
            let _ = writeln!(file, "{line}");
        }
        log_queue::write_last_line(&line.to_string());
        ExitCode::from(self.exit.code())
    }

    /// Writes the reason as plain text after the queued log lines, and returns the exit code.
    pub fn report_as_text(&self) -> ExitCode {
        log_queue::write_last_line(&format!("error: {self}"));
        ExitCode::from(self.exit.code())
    }
}
