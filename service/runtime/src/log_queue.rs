//! Log lines on their way to standard error. A separate thread writes them, so that a closed, full or blocked standard error
//! stops nothing else. Lines that cannot be written are dropped and counted.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder};

/// Lines that may wait for standard error.
const LINES_MAX: usize = 16_384;
/// How long an exiting process waits for the queued lines, and then again for its last line.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const FLUSH_POLLS: u32 = 500;

static QUEUE: LazyLock<NonBlocking> = LazyLock::new(|| {
    let (queue, guard) = NonBlockingBuilder::default().buffered_lines_limit(LINES_MAX).finish(Stderr);
    // Dropping the guard with a full queue prints to standard output, which may be blocked too. `flush` replaces it.
    std::mem::forget(guard);
    queue
});
static LOGGED: AtomicU64 = AtomicU64::new(0);
static WRITTEN: AtomicU64 = AtomicU64::new(0);
static FAILED: AtomicU64 = AtomicU64::new(0);
/// Set once the last line is due, which must not wait behind a backlog.
static IS_CLOSED: AtomicBool = AtomicBool::new(false);

/// Queues each write as one line.
#[derive(Debug)]
pub struct LogQueue;

impl LogQueue {
    /// Starts the thread that writes the lines.
    pub fn start() {
        LazyLock::force(&QUEUE);
    }
}

impl Write for LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LOGGED.fetch_add(1, Ordering::Relaxed);
        QUEUE.clone().write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let is_written = !IS_CLOSED.load(Ordering::Relaxed) && io::stderr().write_all(line).is_ok();
        let counter = if is_written { &WRITTEN } else { &FAILED };
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The number of lines that did not fit into the queue, or that standard error rejected.
pub fn dropped_lines() -> u64 {
    // Before the first line there is no queue, and no thread is started for one.
    if LOGGED.load(Ordering::Relaxed) == 0 {
        return 0;
    }
    QUEUE.error_counter().dropped_lines() as u64 + FAILED.load(Ordering::Relaxed)
}

/// Waits up to one second for the lines that are queued.
pub fn flush() {
    let logged = LOGGED.load(Ordering::Relaxed);
    for _ in 0..FLUSH_POLLS {
        if logged <= WRITTEN.load(Ordering::Relaxed) + dropped_lines() {
            return;
        }
        std::thread::sleep(FLUSH_TIMEOUT / FLUSH_POLLS);
    }
}

/// Writes the queued lines and then `line`, whatever the log level. Waits up to one second for each.
pub fn write_last_line(line: &str) {
    flush();
    IS_CLOSED.store(true, Ordering::Relaxed);
    let write = |line: &str| drop(io::stderr().write_all(format!("{line}\n").as_bytes()));
    let (done, written) = mpsc::channel();
    let owned = line.to_owned();
    let writer = std::thread::Builder::new().spawn(move || {
        write(&owned);
        done.send(())
    });
    match writer {
        Ok(_) => {
            let _ = written.recv_timeout(FLUSH_TIMEOUT);
        }
        // A process that cannot start threads still has to report that.
        Err(_) => write(line),
    }
}
