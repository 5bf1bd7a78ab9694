//! The replicated clock as a follower can tell it, from which it continues if it becomes the leader.
//!
//! An entry is proposed before it arrives. So its time, plus the time since its arrival, is never ahead of the old leader's
//! clock, and no hold ends early.

use std::time::{Duration, Instant};

use holdfast_core::LogTime;

/// The most time since the last entry that counts. A long outage must not use up the retention of the idempotency records
/// that clients are waiting to retry with.
const CLOCK_CARRY_MAX: Duration = Duration::from_secs(90);

#[derive(Debug, Default)]
pub(crate) struct LogClock {
    next_index: u64,
    /// The time of the last proposal in the log, and its arrival.
    last: Option<(LogTime, Instant)>,
}

impl LogClock {
    /// Records an appended entry. Only a proposal has a time.
    pub(crate) fn on_append(&mut self, index: u64, time: Option<LogTime>) {
        // After a truncation or a snapshot, the log ends with a proposal whose arrival is not known.
        if index != self.next_index {
            self.last = None;
        }
        self.next_index = index.saturating_add(1);
        if let Some(time) = time {
            self.last = Some((time, Instant::now()));
        }
    }

    /// Returns a lower bound of the replicated time.
    pub(crate) fn reading(&self) -> LogTime {
        let Some((time, arrived_at)) = self.last else { return LogTime::ZERO };
        time.after_ms(u64::try_from(arrived_at.elapsed().min(CLOCK_CARRY_MAX).as_millis()).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_counts_from_the_last_proposal_that_is_still_in_the_log() {
        let arrived_at = Instant::now() - Duration::from_secs(5);
        for (index, is_kept) in [(7, false), (8, true), (9, false)] {
            let mut clock = LogClock { next_index: 8, last: Some((LogTime::from_ms(1_000), arrived_at)) };
            clock.on_append(index, None);
            assert_eq!(clock.reading() >= LogTime::from_ms(6_000), is_kept, "{index}");
        }
    }
}
