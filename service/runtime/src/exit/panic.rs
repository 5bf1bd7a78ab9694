//! Ends a node's process after a panic in any task or thread, request handlers included: handlers share locks and in-memory
//! state with the rest of the node, so a node that continued could return wrong results.
//!
//! The hook only records the panic. The node then shuts down as after any fatal error, because RocksDB does not survive an
//! `exit` while its databases are open.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::AssertUnwindSafe;
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use tokio_util::sync::CancellationToken;

use crate::exit::{ExitReason, Fatal};
use crate::log_queue;

/// How long the shutdown after a panic may take before the process aborts.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

static FIRST_PANIC: OnceLock<Fatal> = OnceLock::new();
static HAS_PANICKED: LazyLock<CancellationToken> = LazyLock::new(CancellationToken::new);

/// Waits for the first panic of a process that is under [`supervise`].
pub async fn panicked() -> Fatal {
    HAS_PANICKED.cancelled().await;
    FIRST_PANIC.wait().clone()
}

/// Runs a command that serves nodes. Any panic in the process before it returns becomes its result.
///
/// # Errors
/// The first panic, or else the command's own error.
pub async fn supervise(command: impl Future<Output = Result<(), Fatal>>) -> Result<(), Fatal> {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let reason = format!("internal error: thread {} {panic}", thread.name().unwrap_or("<unnamed>"));
        record(Fatal::new(ExitReason::ConsensusStopped, reason.replace('\n', " ")));
    }));
    let outcome = AssertUnwindSafe(command).catch_unwind().await;
    // The hook has recorded whatever was caught.
    FIRST_PANIC.get().cloned().map_or_else(|| outcome.unwrap_or(Ok(())), Err)
}

fn record(fatal: Fatal) {
    if FIRST_PANIC.set(fatal.clone()).is_ok() {
        HAS_PANICKED.cancel();
        let fatal = fatal.clone();
        // Without this thread the shutdown merely has no time limit.
        let _ = std::thread::Builder::new().spawn(move || {
            std::thread::sleep(SHUTDOWN_TIMEOUT);
            fatal.report();
            std::process::abort();
        });
    }
    let backtrace = Some(Backtrace::capture()).filter(|trace| trace.status() == BacktraceStatus::Captured);
    tracing::error!(backtrace = backtrace.map(tracing::field::display), "{fatal}");
    // A second panic during unwinding aborts the process at once.
    log_queue::flush();
}
