//! What a connection is doing, from which its port decides whether to close it for another.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The state of one connection. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Activity(Arc<State>);

#[derive(Debug)]
struct State {
    opened_at: Instant,
    in_flight: AtomicUsize,
    completed: AtomicU64,
    /// The time from `opened_at` to the end of the last exchange.
    last_end_ms: AtomicU64,
    is_protected: AtomicBool,
    is_streaming: AtomicBool,
    close: CancellationToken,
    abort: CancellationToken,
}

impl Default for State {
    fn default() -> Self {
        Self {
            opened_at: Instant::now(),
            in_flight: AtomicUsize::new(0),
            completed: AtomicU64::new(0),
            last_end_ms: AtomicU64::new(0),
            is_protected: AtomicBool::new(false),
            is_streaming: AtomicBool::new(false),
            close: CancellationToken::new(),
            abort: CancellationToken::new(),
        }
    }
}

/// A request and its response. It ends when this is dropped.
#[derive(Debug)]
#[must_use = "dropping it ends the exchange"]
pub struct Exchange(Activity);

impl Drop for Exchange {
    fn drop(&mut self) {
        let state = &self.0.0;
        let elapsed_ms = u64::try_from(state.opened_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        state.last_end_ms.store(elapsed_ms, Ordering::Relaxed);
        state.completed.fetch_add(1, Ordering::Relaxed);
        state.in_flight.fetch_sub(1, Ordering::Release);
    }
}

impl Activity {
    /// Returns the state of a new connection, which is also asked to close when `stop` is cancelled.
    pub(super) fn new(stop: &CancellationToken) -> Self {
        Self(Arc::new(State { close: stop.child_token(), ..State::default() }))
    }

    /// Records the start of an exchange.
    pub fn begin_exchange(&self) -> Exchange {
        self.0.in_flight.fetch_add(1, Ordering::Relaxed);
        Exchange(self.clone())
    }

    /// Returns the number of completed exchanges, or `None` during one.
    pub fn idle_count(&self) -> Option<u64> {
        (self.0.in_flight.load(Ordering::Acquire) == 0).then(|| self.0.completed.load(Ordering::Relaxed))
    }

    /// Records that a lock or a session depends on the connection, so that others are closed before it.
    pub fn protect(&self) {
        self.0.is_protected.store(true, Ordering::Relaxed);
    }

    /// Records that the connection carries an event stream, whose reader may pause.
    pub fn mark_streaming(&self) {
        self.0.is_streaming.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Self::mark_streaming`] was called.
    pub fn is_streaming(&self) -> bool {
        self.0.is_streaming.load(Ordering::Relaxed)
    }

    /// Returns the signal to close the connection after the exchanges in flight.
    pub fn close(&self) -> &CancellationToken {
        &self.0.close
    }

    /// Returns the signal to drop the connection at once.
    pub(super) fn abort(&self) -> &CancellationToken {
        &self.0.abort
    }

    pub(super) fn is_protected(&self) -> bool {
        self.0.is_protected.load(Ordering::Relaxed)
    }

    pub(super) fn opened_at(&self) -> Instant {
        self.0.opened_at
    }

    /// Returns since when no exchange is in flight.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        self.idle_count()?;
        Some(self.0.opened_at + Duration::from_millis(self.0.last_end_ms.load(Ordering::Relaxed)))
    }
}
