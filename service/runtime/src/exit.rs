//! How the process ends: each refusal to start and each fatal end has its own exit code and says why, once, in a form
//! that people and Kubernetes read.

mod panic;

use std::io::Write;
use std::process::ExitCode;

pub use panic::{panicked, supervise};

use crate::log_queue;

/// Where Kubernetes looks for a container's last words.
const TERMINATION_LOG: &str = "/dev/termination-log";

/// Why the process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitReason {
    /// A flag or the configuration is wrong.
    Usage,
    /// Whoever read the output has gone away: there is nothing left to do, and nothing to say.
    ReaderGone,
    /// The cluster refused the request for a reason that none of the next ones names, or the answer is "no".
    Refused,
    /// What was asked for does not exist, or no longer.
    NotFound,
    /// What is there does not go together with the request, or its condition does not hold.
    Conflict,
    /// No answer, not in time, or none that says whether the request was carried out.
    Unavailable,
    /// The caller may not do this.
    Denied,
    /// Somebody else holds the lock.
    Held,
    /// The data directory is in use by another process.
    DataInUse,
    /// The data directory cannot be written. The data in it is untouched.
    DataUnwritable,
    /// The data directory belongs to something else: another cluster, or no node.
    DataForeign,
    /// The data directory is written in a newer format.
    DataNewer,
    /// The data directory is written in a format that is too old.
    DataOlder,
    /// The data is damaged, or a part of it is gone. Nothing else is a reason to give up what is on the disk.
    DataDamaged,
    /// An address cannot be listened on.
    AddressInUse,
    /// The log or the state could not be read or written. That does not say that the data is damaged.
    StorageFailed,
    /// Raft stopped, or another internal error: a panic, or a failure to start a thread or runtime.
    ConsensusStopped,
    /// The disk has no room for what a node must write. The data on it is whole.
    DiskFull,
}

impl ExitReason {
    /// How a client command can fail, in the order of the exit codes.
    pub const OF_CLIENT_COMMANDS: [Self; 7] = [
        Self::Refused,
        Self::Usage,
        Self::NotFound,
        Self::Conflict,
        Self::Unavailable,
        Self::Denied,
        Self::Held,
    ];

    /// The exit code.
    pub const fn code(self) -> u8 {
        match self {
            Self::ReaderGone => 0,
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
            Self::AddressInUse => 15,
            Self::StorageFailed => 20,
            Self::ConsensusStopped => 21,
            Self::DiskFull => 22,
        }
    }

    /// A stable name for machines.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Usage => "usage",
            Self::ReaderGone => "reader-gone",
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
            Self::AddressInUse => "address-in-use",
            Self::StorageFailed => "storage-failed",
            Self::ConsensusStopped => "consensus-stopped",
            Self::DiskFull => "disk-full",
        }
    }
}

/// A fatal end with its reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Fatal {
    /// Which kind of end.
    pub exit: ExitReason,
    /// Why, with paths and what to do.
    pub reason: String,
}

impl Fatal {
    /// A fatal end.
    pub fn new(exit: ExitReason, reason: impl Into<String>) -> Self {
        Self { exit, reason: reason.into() }
    }

    /// Says why on standard error, as a JSON line for nodes also to the termination log, and gives the exit code.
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
