//! The signals that stop a command.

use holdfast_runtime::exit::{ExitReason, Fatal};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signals to stop: Ctrl-C, or SIGTERM as Kubernetes sends it. From its making on, a signal no longer kills the
/// process but waits to be asked for.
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

    /// Waits until one has come.
    pub async fn received(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
