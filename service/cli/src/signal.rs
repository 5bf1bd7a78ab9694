//! The signals that stop a command.

use holdfast_runtime::exit::{ExitReason, Fatal};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A handler for Ctrl-C and for SIGTERM, which Kubernetes sends. Once it is installed, these signals do not
/// kill the process and are delivered through `received`.
pub struct StopSignal {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignal {
    /// Catches the signals.
    ///
    /// # Errors
    /// [`Fatal`] when signals cannot be caught.
    pub fn catch() -> Result<Self, Fatal> {
        let failed = |error: std::io::Error| {
            Fatal::new(ExitReason::ConsensusStopped, format!("cannot install signal handlers: {error}"))
        };
        Ok(Self {
            terminate: signal(SignalKind::terminate()).map_err(failed)?,
            interrupt: signal(SignalKind::interrupt()).map_err(failed)?,
        })
    }

    /// Waits for a stop signal.
    pub async fn received(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
