//! Compares another member's clocks with this node's.
//!
//! The member read its clocks at some moment of a round trip. A difference counts only if it holds for every such moment, so
//! a slow link or a busy node causes no warning.

use std::collections::VecDeque;
use std::time::Duration;

/// The offset between two wall clocks above which a node warns.
const OFFSET_MAX: Duration = Duration::from_secs(1);
/// The difference between the rates of two monotonic clocks that leases tolerate.
const DRIFT_PERCENT_MAX: f64 = 1.0;
/// The time over which the rates are compared.
const DRIFT_WINDOW: Duration = Duration::from_secs(30);

/// A node's clocks at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ClockReading {
    /// Random for each process, because the monotonic time counts from its start.
    pub(super) process: u64,
    pub(super) monotonic: Duration,
    /// Since the Unix epoch.
    pub(super) wall: Duration,
}

/// A member's clocks, and this node's before and after the call that returned them.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClockSample {
    pub(super) sent: ClockReading,
    pub(super) remote: ClockReading,
    pub(super) received: ClockReading,
}

/// The recent samples of one member, the oldest first.
#[derive(Debug, Default)]
pub(super) struct ClockComparison(VecDeque<ClockSample>);

/// Returns the end of a range that is closer to zero, if the whole range is further from zero than `limit`.
fn beyond(limit: f64, low: f64, high: f64) -> Option<f64> {
    (limit < low.min(high)).then_some(low).or((low.max(high) < -limit).then_some(high))
}

impl ClockComparison {
    pub(super) fn record(&mut self, sample: ClockSample) {
        self.0.retain(|earlier| {
            earlier.remote.process == sample.remote.process
                && sample.sent.monotonic <= earlier.sent.monotonic + DRIFT_WINDOW
        });
        self.0.push_back(sample);
    }

    pub(super) fn has_sample(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns the seconds by which the member's wall clock is ahead, if that is too much in either direction.
    pub(super) fn offset_seconds(&self) -> Option<f64> {
        let ClockSample { sent, remote, received } = self.0.back()?;
        let ahead_of = |own: &ClockReading| remote.wall.as_secs_f64() - own.wall.as_secs_f64();
        beyond(OFFSET_MAX.as_secs_f64(), ahead_of(received), ahead_of(sent))
    }

    /// Returns the percentage by which the member's monotonic clock is faster, if that is too much in either direction.
    fn drift_percent(&self) -> Option<f64> {
        let first = self.0.front()?;
        let last = self.0.back()?;
        let between = |from: ClockReading, to: ClockReading| {
            to.monotonic.checked_sub(from.monotonic).filter(|time| !time.is_zero())
        };
        let remote = between(first.remote, last.remote)?;
        let faster_than = |own: Duration| 100.0 * (remote.div_duration_f64(own) - 1.0);
        let longest = between(first.sent, last.received)?;
        let shortest = between(first.received, last.sent)?;
        beyond(DRIFT_PERCENT_MAX, faster_than(longest), faster_than(shortest))
    }

    /// Describes the differences that are too large.
    pub(super) fn describe(&self) -> Option<String> {
        let offset = self.offset_seconds().map(|seconds| {
            let direction = if seconds > 0.0 { "ahead of" } else { "behind" };
            format!(
                "has a wall clock that is {:.1} s {direction} this node's, which affects when tokens and certificates \
                 are valid",
                seconds.abs()
            )
        });
        let drift = self.drift_percent().map(|percent| {
            let direction = if percent > 0.0 { "faster" } else { "slower" };
            format!(
                "has a monotonic clock that runs {:.1} % {direction} than this node's; with a drift of more than \
                 {DRIFT_PERCENT_MAX} %, a lock can be granted again before its holder's lease ends",
                percent.abs()
            )
        });
        let both =
            offset.into_iter().chain(drift).reduce(|offset, drift| format!("{offset}, and {drift}"))?;
        Some(format!("{both}; check the time synchronization of both hosts"))
    }
}

#[cfg(test)]
mod tests {
    use super::{ClockComparison, ClockReading, ClockSample, Duration};

    /// Records a call every second. The member reads its clocks at the start and at the end of the round trip in turn.
    fn record(
        clocks: &mut ClockComparison,
        seconds: std::ops::Range<u32>,
        round_trip: f64,
        (process, offset, rate): (u64, f64, f64),
    ) {
        let reading = |process, monotonic: f64, wall: f64| ClockReading {
            process,
            monotonic: Duration::from_secs_f64(monotonic),
            wall: Duration::from_secs_f64(1e9 + wall),
        };
        for second in seconds {
            let sent = f64::from(second);
            let received = f64::from(second) + round_trip;
            let read = if second % 2 == 0 { sent } else { received };
            clocks.record(ClockSample {
                sent: reading(0, sent, sent),
                remote: reading(process, read * rate, read + offset),
                received: reading(0, received, received),
            });
        }
    }

    #[test]
    fn only_a_difference_that_the_round_trip_cannot_explain_is_reported() {
        for (round_trip, offset, rate, expected) in [
            (0.0, 0.9, 1.009, None),
            (0.0, -0.9, 0.991, None),
            (0.9, 0.9, 1.0, None),
            (5.0, 0.0, 1.0, None),
            (0.001, 30.0, 1.0, Some("30.0 s ahead of")),
            (0.001, -3_600.0, 1.0, Some("3600.0 s behind")),
            (0.001, 0.0, 1.1, Some("10.0 % faster")),
            (0.001, 0.0, 0.98, Some("2.0 % slower")),
            (0.15, 0.0, 1.03, Some("% faster")),
        ] {
            let mut clocks = ClockComparison::default();
            for second in 0..40 {
                record(&mut clocks, second..second + 1, round_trip, (1, offset, rate));
                assert!(expected.is_some() || clocks.describe().is_none(), "{:?}", clocks.describe());
            }
            let text = clocks.describe().unwrap_or_default();
            assert!(text.contains(expected.unwrap_or_default()), "{expected:?}: {text}");
        }
    }

    #[test]
    fn a_restart_of_the_member_is_no_drift() {
        let mut clocks = ClockComparison::default();
        record(&mut clocks, 0..10, 0.001, (1, 0.0, 0.5));
        assert!(clocks.describe().is_some());
        record(&mut clocks, 10..20, 0.001, (2, 0.0, 1.0));
        assert_eq!(clocks.describe(), None);
    }
}
