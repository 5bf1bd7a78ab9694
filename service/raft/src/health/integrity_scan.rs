//! Periodically verifies all rows against the state hash, to detect damage in rows that no write touches.
//!
//! The scan reads the whole state. It is throttled, unless space is tight: compactions free nothing while it keeps their files open.

use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use crate::Handle;
use crate::counters::RaftCounters;
use crate::health::hash_tracker::{HashTracker, verify_rows};

/// The time that the scan runs between two pauses.
const WORK_SLICE: Duration = Duration::from_millis(4);
/// The pause after each slice, which limits the scan to 2 % of a CPU.
const SLICE_PAUSE: Duration = Duration::from_millis(196);
/// The number of rows between two readings of the clock.
const ROWS_PER_CLOCK_CHECK: u32 = 64;
/// The interval between the end of one scan and the start of the next.
const SCAN_INTERVAL: Duration = Duration::from_secs(3_600);

impl Handle {
    /// Scans the state periodically, for the life of the node.
    pub async fn run_integrity_scan(self) {
        // The scanning thread keeps the database open, so it must stop with this task.
        let stop = CancellationToken::new();
        let _stopped = stop.clone().drop_guard();
        // Wait for the replay of entries lost in a crash: an earlier scan would miss damage in their rows.
        let known = self.status().last_log_index.unwrap_or(0);
        self.wait_applied(known).await;
        loop {
            drop(self.inner.scrubbing.lock().await);
            let handle = self.clone();
            let stop = stop.clone();
            let scanning = tokio::task::spawn_blocking(move || {
                // A scan keeps deleted rows in the files, so it gives way to a scrub.
                let is_stopped = || stop.is_cancelled() || handle.inner.scrubbing.try_lock().is_err();
                let may_pause = || !handle.inner.data.space().is_tight;
                scan(&handle.consistency().hash_tracker, &handle.inner.counters, is_stopped, may_pause)
            });
            match scanning.await {
                Ok(None) => continue,
                Ok(Some(())) => {}
                Err(error) => tracing::error!(%error, "state integrity scan failed"),
            }
            tokio::time::sleep(SCAN_INTERVAL).await;
        }
    }
}

/// Returns `None` if it was stopped.
fn scan(
    hash_tracker: &HashTracker,
    counters: &RaftCounters,
    is_stopped: impl Fn() -> bool,
    may_pause: impl Fn() -> bool,
) -> Option<()> {
    let (generation, state) = hash_tracker.current_state();
    let mut rows = 0_u32;
    let mut began = Instant::now();
    let should_continue = || {
        rows = rows.wrapping_add(1);
        if rows.is_multiple_of(ROWS_PER_CLOCK_CHECK) && began.elapsed() >= WORK_SLICE && may_pause() {
            std::thread::sleep(SLICE_PAUSE);
            began = Instant::now();
        }
        !rows.is_multiple_of(ROWS_PER_CLOCK_CHECK) || !is_stopped()
    };
    let sound = state.read(|view| verify_rows(view, should_continue));
    let why = match sound {
        Ok(None) => return None,
        Ok(Some(true)) => {
            counters.scan_completed();
            return Some(());
        }
        Ok(Some(false)) => "rows do not match the state hash".to_owned(),
        Err(error) => error.to_string(),
    };
    counters.scan_completed();
    if hash_tracker.mark_damaged(generation) {
        tracing::error!(
            why,
            "integrity scan found damaged rows in this node's state; the consistency check with the other \
             members decides whether it stays in service"
        );
    }
    Some(())
}
