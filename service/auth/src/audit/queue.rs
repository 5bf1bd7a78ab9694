//! Audit lines on their way to the output. A separate thread writes them, so that a blocked output stops no request.
//!
//! Administrative lines have their own queue, which other traffic cannot fill.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::audit::output::Output;
use crate::audit::{AuditCounters, Entry};

/// The size of the lines that may wait, apart from administrative ones.
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// Administrative lines that may wait.
const ADMIN_LINES_MAX: usize = 1024;
/// How long an administrative action, or a stopping node, waits for its lines to be written.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval in which denials are summed.
const DENIAL_PERIOD: Duration = Duration::from_secs(10);
/// Denials of one caller that get their own line in each interval.
const DENIAL_LINES_MAX: u64 = 10;
/// Callers whose denials are summed separately in each interval. All further ones share one sum.
const DENIED_CALLERS_MAX: usize = 1000;

pub(super) struct Queue {
    state: Mutex<QueueState>,
    changed: Condvar,
    counters: Arc<AuditCounters>,
}

#[derive(Default)]
struct QueueState {
    admin: Vec<AdminLine>,
    text: String,
    lines: u64,
    denials: HashMap<String, Denials>,
    /// When the write that is in progress began.
    writing_since: Option<Instant>,
    /// Set when the node stops. It is dropped after the last write.
    closing: Option<oneshot::Sender<()>>,
}

struct AdminLine {
    text: String,
    /// Resolved once the line is written, and dropped if it cannot be.
    written: oneshot::Sender<()>,
}

/// The denials of one caller in the current interval.
#[derive(Default)]
struct Denials {
    count: u64,
    /// The last one that got no line.
    last: Option<Entry>,
}

impl Queue {
    pub(super) fn new(counters: Arc<AuditCounters>) -> Self {
        Self { state: Mutex::default(), changed: Condvar::new(), counters }
    }

    pub(super) fn push(&self, entry: &Entry) {
        let line = entry.to_line();
        self.append(&mut self.state.lock(), &line);
        self.changed.notify_one();
    }

    fn append(&self, state: &mut QueueState, line: &str) {
        if state.text.len() + line.len() > QUEUE_BYTES_MAX {
            self.counters.dropped.inc();
        } else {
            state.text.push_str(line);
            state.lines += 1;
        }
    }

    /// Queues an administrative line. The future returns whether it was written in time, and need not be polled.
    pub(super) fn push_admin(&self, entry: &Entry) -> impl Future<Output = bool> + use<> {
        let (written, receiver) = oneshot::channel();
        let text = entry.to_line();
        let mut state = self.state.lock();
        let is_blocked = state.writing_since.is_some_and(|since| since.elapsed() >= WRITE_TIMEOUT);
        if state.admin.len() < ADMIN_LINES_MAX {
            state.admin.push(AdminLine { text, written });
            self.changed.notify_one();
        } else {
            self.counters.dropped.inc();
        }
        async move { !is_blocked && matches!(tokio::time::timeout(WRITE_TIMEOUT, receiver).await, Ok(Ok(()))) }
    }

    /// Queues a denial, or adds it to the sum of its caller.
    pub(super) fn push_denial(&self, mut caller: String, entry: Entry) {
        let mut state = self.state.lock();
        let is_overflow = state.denials.len() >= DENIED_CALLERS_MAX && !state.denials.contains_key(&caller);
        if is_overflow {
            caller.clear();
        }
        let denials = state.denials.entry(caller).or_default();
        denials.count += 1;
        if denials.count > DENIAL_LINES_MAX {
            denials.last = Some(if is_overflow {
                Entry { subject: "others".to_owned(), pod: None, address: None, ..entry }
            } else {
                entry
            });
        } else {
            drop(state);
            self.push(&entry);
        }
    }

    /// Waits a short time for the queued lines, and ends the writer.
    pub(super) async fn close(&self) {
        let (closing, closed) = oneshot::channel();
        self.state.lock().closing = Some(closing);
        self.changed.notify_one();
        let _ = tokio::time::timeout(WRITE_TIMEOUT, closed).await;
    }

    /// Writes lines until the queue is closed. Blocks.
    pub(super) fn write_to(&self, mut output: Output) {
        let mut sums_due = Instant::now() + DENIAL_PERIOD;
        loop {
            let mut state = self.state.lock();
            state.writing_since = None;
            let is_idle = |state: &mut QueueState| {
                state.admin.is_empty() && state.lines == 0 && state.closing.is_none()
            };
            let timeout = sums_due.saturating_duration_since(Instant::now());
            let mut state = state;
            self.changed.wait_while_for(&mut state, is_idle, timeout);
            let closing = state.closing.take();
            if closing.is_some() || sums_due <= Instant::now() {
                sums_due = Instant::now() + DENIAL_PERIOD;
                for Denials { count, last } in std::mem::take(&mut state.denials).into_values() {
                    if let Some(last) = last {
                        self.append(
                            &mut state,
                            &Entry { count: Some(count - DENIAL_LINES_MAX), ..last }.to_line(),
                        );
                    }
                }
            }
            let admin = std::mem::take(&mut state.admin);
            let text = std::mem::take(&mut state.text);
            let lines = std::mem::take(&mut state.lines);
            state.writing_since = Some(Instant::now());
            drop(state);

            for AdminLine { text, written } in admin {
                if output.write(&text) {
                    let _ = written.send(());
                } else {
                    self.counters.dropped.inc();
                }
            }
            if lines > 0 && !output.write(&text) {
                self.counters.dropped.inc_by(lines);
            }
            if closing.is_some() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{DENIAL_LINES_MAX, DENIED_CALLERS_MAX, QUEUE_BYTES_MAX, Queue};
    use crate::audit::Entry;

    #[test]
    fn without_a_writer_memory_is_bounded_and_administrative_lines_still_fit() {
        let queue = Queue::new(Arc::default());
        let entry = Entry { resource: "k".repeat(1 << 20), ..Entry::default() };
        for _ in 0..10 {
            queue.push(&entry);
        }
        drop(queue.push_admin(&entry));
        let state = queue.state.lock();
        assert!(state.text.len() <= QUEUE_BYTES_MAX);
        assert_eq!((state.lines, queue.counters.dropped.get(), state.admin.len()), (7, 3, 1));
    }

    #[test]
    fn callers_beyond_the_limit_share_one_sum() {
        let queue = Queue::new(Arc::default());
        for caller in 0..DENIED_CALLERS_MAX + 50 {
            queue.push_denial(caller.to_string(), Entry::default());
        }
        let state = queue.state.lock();
        assert_eq!((state.denials.len(), state.denials[""].count), (DENIED_CALLERS_MAX + 1, 50));
        assert_eq!(state.lines, DENIED_CALLERS_MAX as u64 + DENIAL_LINES_MAX);
    }
}
