//! Counts the rows of the state anew, again and again: so damage is found that no write meets.
//!
//! It reads everything there is, and takes its time: nobody waits for it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use crate::Handle;
use crate::counters::RaftCounters;
use crate::witness::{Witness, is_sound};

/// So long it counts, ...
const SLICE: Duration = Duration::from_millis(4);
/// ... and so long it rests then: together a fiftieth of a processor.
const SLICE_REST: Duration = Duration::from_millis(196);
/// Rows between two looks at the clock.
const LOOK_ROWS: u32 = 64;
/// Between the end of one count and the beginning of the next.
const COUNT_PAUSE: Duration = Duration::from_secs(3_600);

impl Handle {
    /// Counts again and again. Runs for the life of the node.
    pub async fn scan_state(self) {
        // The thread that counts has the database open, and must end with this task.
        let stop = CancellationToken::new();
        let _stopped = stop.clone().drop_guard();
        // What a crash took from the state is applied again first: a count before that would miss damage in it.
        let known = self.status().last_log_index.unwrap_or(0);
        self.wait_applied(known).await;
        loop {
            let (witness, counters) =
                (Arc::clone(&self.agreement().witness), Arc::clone(&self.inner.counters));
            let stop = stop.clone();
            let counting = tokio::task::spawn_blocking(move || scan(&witness, &counters, &stop));
            if let Err(error) = counting.await {
                tracing::error!(%error, "state integrity scan failed");
            }
            tokio::time::sleep(COUNT_PAUSE).await;
        }
    }
}

fn scan(witness: &Witness, counters: &RaftCounters, stop: &CancellationToken) {
    let (generation, state) = witness.present();
    let (mut rows, mut began) = (0_u32, Instant::now());
    let goes_on = || {
        rows = rows.wrapping_add(1);
        if rows.is_multiple_of(LOOK_ROWS) && SLICE <= began.elapsed() {
            std::thread::sleep(SLICE_REST);
            began = Instant::now();
        }
        !stop.is_cancelled()
    };
    let sound = state.read(|view| is_sound(view, goes_on));
    let why = match sound {
        Ok(None) => return,
        Ok(Some(true)) => return counters.state_counted(),
        Ok(Some(false)) => "rows do not match the state hash".to_owned(),
        Err(error) => error.to_string(),
    };
    counters.state_counted();
    if witness.doubt(generation) {
        tracing::error!(
            why,
            "integrity scan found damaged rows in this node's state; the consistency check with the other \
             members decides whether it stays in service"
        );
    }
}
