//! The deadlines for SIGTERM and SIGKILL, which both come before the lease can expire.
//!
//! ```text
//!   renewal sent      next one sent                                                   lease ends here   at the server
//!   │◀──── ttl/3 ────▶│◀─ ttl/6 for a response ─▶│          TERM        KILL │◀─ margin ─▶│◀ 1 % + 10 ms ▶│
//!   └─────────────────┴──────────────────────────┴───────────┴─ kill-after ─┴────────────┘
//! ```
//!
//! All times are milliseconds of `CLOCK_BOOTTIME`, which keeps running during a system suspend.

use std::time::Duration;

use holdfast_types::limits;
use rustix::time::{ClockId, clock_gettime};

use crate::descendants::GRACE_DEFAULT;

/// The minimum margin. On a busy machine, scheduling the guard and delivering SIGKILL can take this long.
const MARGIN_MS_MIN: u64 = 100;

/// `CLOCK_BOOTTIME` in milliseconds, rounded down.
pub(super) fn boot_ms() -> u64 {
    let time = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).expect("the time since boot is not negative");
    seconds * 1_000 + u64::try_from(time.tv_nsec).expect("a nanosecond part is not negative") / 1_000_000
}

/// The timing of one run. Created only by [`Timing::new`], which checks that the values are consistent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Timing {
    ttl_ms: u64,
    kill_after_ms: u64,
    margin_ms: u64,
}

/// The reason why a TTL or grace period is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum TimingError {
    /// The TTL is outside the range that the server accepts.
    #[error(
        "--ttl is {ttl_ms} ms, but it must be between {} ms and {} ms",
        limits::TTL_MS_MIN,
        limits::TTL_MS_MAX
    )]
    Ttl {
        /// The requested TTL.
        ttl_ms: u64,
    },
    /// SIGTERM would be due before a normal renewal could arrive.
    #[error(
        "--kill-after {kill_after_ms}ms is too long for --ttl {ttl_ms}ms: a lease renewal can take until \
         {renewed_ms} ms after the previous one, and the command must be killed {margin_ms} ms before the \
         lease ends at {lease_ms} ms; use --kill-after {kill_after_ms_max}ms or less, or --ttl \
         {ttl_ms_min}ms or more"
    )]
    KillAfter {
        /// The requested time between TERM and KILL.
        kill_after_ms: u64,
        /// The requested TTL.
        ttl_ms: u64,
        /// The latest arrival of a renewal in normal operation.
        renewed_ms: u64,
        /// The margin before the end of the lease.
        margin_ms: u64,
        /// The length of the lease after a renewal was sent.
        lease_ms: u64,
        /// The longest time between TERM and KILL with that TTL.
        kill_after_ms_max: u64,
        /// The shortest TTL with that time between TERM and KILL.
        ttl_ms_min: u64,
    },
}

const fn margin_ms(ttl_ms: u64) -> u64 {
    let share = ttl_ms / 20;
    if share < MARGIN_MS_MIN { MARGIN_MS_MIN } else { share }
}

/// Returns the length of the lease after a renewal was sent, as the client computes it: the TTL less 1 % and
/// 10 ms.
const fn lease_ms(ttl_ms: u64) -> u64 {
    (ttl_ms - ttl_ms / 100).saturating_sub(10)
}

/// Returns the latest arrival of a renewal in normal operation. It is sent within a third of the TTL, and one
/// attempt may fail, which takes a sixth.
const fn renewed_ms(ttl_ms: u64) -> u64 {
    ttl_ms / 2
}

/// The longest time between TERM and KILL that fits into a TTL.
const fn kill_after_ms_max(ttl_ms: u64) -> u64 {
    lease_ms(ttl_ms).saturating_sub(margin_ms(ttl_ms) + renewed_ms(ttl_ms))
}

impl Timing {
    /// Validates the timing. The default of `kill_after` is 5 s, or a third of a TTL below 15 s.
    ///
    /// # Errors
    /// [`TimingError`] with values that would be valid.
    pub(super) fn new(ttl: Duration, kill_after: Option<Duration>) -> Result<Self, TimingError> {
        let ttl_ms = as_millis(ttl);
        if !(limits::TTL_MS_MIN..=limits::TTL_MS_MAX).contains(&ttl_ms) {
            return Err(TimingError::Ttl { ttl_ms });
        }
        let kill_after_ms = kill_after.map_or(as_millis(GRACE_DEFAULT).min(ttl_ms / 3), as_millis);
        let kill_after_ms_max = kill_after_ms_max(ttl_ms);
        if kill_after_ms_max < kill_after_ms {
            return Err(TimingError::KillAfter {
                kill_after_ms,
                ttl_ms,
                renewed_ms: renewed_ms(ttl_ms),
                margin_ms: margin_ms(ttl_ms),
                lease_ms: lease_ms(ttl_ms),
                kill_after_ms_max,
                ttl_ms_min: ttl_ms_min(kill_after_ms),
            });
        }
        Ok(Self { ttl_ms, kill_after_ms, margin_ms: margin_ms(ttl_ms) })
    }

    /// The TTL of the session.
    pub(super) const fn ttl(self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// The interval between keepalives. The command is stopped well before the lease ends, so a fifth of the TTL would leave
    /// it less than 10 s of an outage by default. This leaves 12 s, which outlasts the 11 s for which nginx avoids failed nodes.
    pub(super) fn renewal_interval(self) -> Duration {
        (self.ttl() / 15).max(Duration::from_secs(1))
    }

    /// Between TERM and KILL, in milliseconds.
    pub(super) const fn kill_after_ms(self) -> u64 {
        self.kill_after_ms
    }

    /// Between KILL and the end of the lease, in milliseconds.
    pub(super) const fn margin_ms(self) -> u64 {
        self.margin_ms
    }
}

/// The shortest TTL, in tenths of a second, into which a time between TERM and KILL fits.
fn ttl_ms_min(kill_after_ms: u64) -> u64 {
    let fits = |ttl_ms: &u64| kill_after_ms <= kill_after_ms_max(*ttl_ms);
    // The longest TTL allows 26 minutes. No TTL fits a longer time, and the advice is then the longest TTL.
    (limits::TTL_MS_MIN..limits::TTL_MS_MAX).step_by(100).find(fits).unwrap_or(limits::TTL_MS_MAX)
}

fn as_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The next action of the guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DueAction {
    /// Wait until this time.
    NothingUntil(u64),
    /// TERM.
    Terminate,
    Kill,
    /// The command has already been killed.
    Nothing,
}

/// The countdown to SIGTERM and SIGKILL.
///
/// Invariants: a renewal never moves a deadline earlier; once TERM was due, no renewal cancels the
/// termination; and KILL is due no later than the margin before the end of the latest lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Countdown {
    kill_after_ms: u64,
    margin_ms: u64,
    phase: CountdownPhase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CountdownPhase {
    /// The lease is being renewed.
    Leased { until_ms: u64 },
    /// The command was sent SIGTERM, or is about to be killed.
    Terminating { kill_at_ms: u64 },
    /// The command was killed.
    Killed,
}

impl Countdown {
    pub(super) const fn start(kill_after_ms: u64, margin_ms: u64, lease_end_ms: u64) -> Self {
        Self { kill_after_ms, margin_ms, phase: CountdownPhase::Leased { until_ms: lease_end_ms } }
    }

    /// Records an acknowledged renewal.
    pub(super) fn renew(&mut self, lease_end_ms: u64) {
        if let CountdownPhase::Leased { until_ms } = &mut self.phase {
            *until_ms = (*until_ms).max(lease_end_ms);
        }
    }

    /// Starts the termination because no renewal will come. The command gets its grace period, as far as the
    /// lease allows.
    pub(super) fn end(&mut self, now_ms: u64) {
        if let CountdownPhase::Leased { until_ms } = self.phase {
            let kill_at_ms = (now_ms + self.kill_after_ms).min(until_ms.saturating_sub(self.margin_ms));
            self.phase = CountdownPhase::Terminating { kill_at_ms };
        }
    }

    /// Makes KILL due immediately, because another client may already hold the lock.
    pub(super) fn forfeit(&mut self, now_ms: u64) {
        match &mut self.phase {
            CountdownPhase::Leased { .. } => self.phase = CountdownPhase::Terminating { kill_at_ms: now_ms },
            CountdownPhase::Terminating { kill_at_ms } => *kill_at_ms = now_ms.min(*kill_at_ms),
            CountdownPhase::Killed => {}
        }
    }

    /// Returns whether the termination has started.
    pub(super) const fn is_over(&self) -> bool {
        match self.phase {
            CountdownPhase::Leased { .. } => false,
            CountdownPhase::Terminating { .. } | CountdownPhase::Killed => true,
        }
    }

    /// Returns the action that is due, and records it as done.
    pub(super) fn due(&mut self, now_ms: u64) -> DueAction {
        match self.phase {
            CountdownPhase::Leased { until_ms } => {
                let kill_at_ms = until_ms.saturating_sub(self.margin_ms);
                let terminate_at_ms = kill_at_ms.saturating_sub(self.kill_after_ms);
                if now_ms < terminate_at_ms {
                    return DueAction::NothingUntil(terminate_at_ms);
                }
                self.phase = CountdownPhase::Terminating { kill_at_ms };
                DueAction::Terminate
            }
            CountdownPhase::Terminating { kill_at_ms } if now_ms < kill_at_ms => {
                DueAction::NothingUntil(kill_at_ms)
            }
            CountdownPhase::Terminating { .. } => {
                self.phase = CountdownPhase::Killed;
                DueAction::Kill
            }
            CountdownPhase::Killed => DueAction::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn the_default_leaves_five_seconds_or_a_third_of_a_short_ttl() {
        let timing = Timing::new(seconds(15), None).unwrap();
        assert_eq!(timing, Timing { ttl_ms: 15_000, kill_after_ms: 5_000, margin_ms: 750 });
        let timing = Timing::new(seconds(3), None).unwrap();
        assert_eq!(timing, Timing { ttl_ms: 3_000, kill_after_ms: 1_000, margin_ms: 150 });
    }

    #[test]
    fn the_default_fits_into_every_ttl() {
        for ttl_ms in (limits::TTL_MS_MIN..=60_000).chain([limits::TTL_MS_MAX]) {
            let timing = Timing::new(Duration::from_millis(ttl_ms), None);
            assert!(timing.is_ok(), "{ttl_ms}: {timing:?}");
        }
    }

    #[test]
    fn sigterm_is_never_due_before_a_renewal_can_have_arrived() {
        for ttl_ms in (limits::TTL_MS_MIN..=60_000).step_by(50) {
            let kill_after = Duration::from_millis(kill_after_ms_max(ttl_ms));
            let timing = Timing::new(Duration::from_millis(ttl_ms), Some(kill_after)).unwrap();
            let mut countdown =
                Countdown::start(timing.kill_after_ms(), timing.margin_ms(), lease_ms(ttl_ms));
            assert_eq!(countdown.due(renewed_ms(ttl_ms) - 1), DueAction::NothingUntil(renewed_ms(ttl_ms)));
        }
    }

    #[test]
    fn an_excessive_kill_after_is_rejected_with_valid_alternatives() {
        let error = Timing::new(seconds(6), Some(seconds(5))).unwrap_err();
        assert_eq!(
            error.to_string(),
            "--kill-after 5000ms is too long for --ttl 6000ms: a lease renewal can take until 3000 ms after \
             the previous one, and the command must be killed 300 ms before the lease ends at 5930 ms; use \
             --kill-after 2630ms or less, or --ttl 11400ms or more"
        );
        assert!(Timing::new(seconds(6), Some(Duration::from_millis(2_630))).is_ok());
        assert!(Timing::new(Duration::from_millis(11_400), Some(seconds(5))).is_ok());
        assert!(Timing::new(Duration::from_millis(11_300), Some(seconds(5))).is_err());
    }

    #[test]
    fn a_ttl_out_of_range_is_rejected_locally() {
        for ttl in [Duration::from_millis(999), seconds(3_601), Duration::MAX] {
            assert!(matches!(Timing::new(ttl, None), Err(TimingError::Ttl { .. })), "{ttl:?}");
        }
    }

    #[test]
    fn without_renewal_term_comes_first_and_kill_a_margin_before_the_end_of_the_lease() {
        let mut countdown = Countdown::start(1_000, 150, 10_000);
        assert_eq!(countdown.due(8_849), DueAction::NothingUntil(8_850));
        assert_eq!(countdown.due(8_850), DueAction::Terminate);
        assert!(countdown.is_over());
        assert_eq!(countdown.due(8_850), DueAction::NothingUntil(9_850));
        assert_eq!(countdown.due(9_850), DueAction::Kill);
        assert_eq!(countdown.due(20_000), DueAction::Nothing);
    }

    #[test]
    fn a_renewal_only_extends_the_deadline_and_only_before_sigterm() {
        let mut countdown = Countdown::start(1_000, 150, 10_000);
        countdown.renew(12_000);
        countdown.renew(11_000);
        assert_eq!(countdown.due(9_000), DueAction::NothingUntil(10_850));
        assert_eq!(countdown.due(10_850), DueAction::Terminate);
        countdown.renew(20_000);
        assert_eq!(countdown.due(11_850), DueAction::Kill);
    }

    #[test]
    fn the_grace_period_after_the_last_renewal_stays_within_the_lease() {
        let mut countdown = Countdown::start(1_000, 150, 10_000);
        countdown.end(2_000);
        assert_eq!(countdown.due(2_999), DueAction::NothingUntil(3_000));
        assert_eq!(countdown.due(3_000), DueAction::Kill);
        let mut late = Countdown::start(1_000, 150, 10_000);
        late.end(9_500);
        assert_eq!(late.due(9_850), DueAction::Kill);
    }

    #[test]
    fn a_forfeited_lock_leaves_no_time() {
        let mut countdown = Countdown::start(1_000, 150, 10_000);
        countdown.forfeit(2_000);
        assert_eq!(countdown.due(2_000), DueAction::Kill);
        let mut ending = Countdown::start(1_000, 150, 10_000);
        ending.end(2_000);
        ending.forfeit(2_100);
        assert_eq!(ending.due(2_100), DueAction::Kill);
    }

    #[test]
    fn a_clock_that_jumped_past_both_ends_the_command_at_once() {
        let mut countdown = Countdown::start(1_000, 150, 10_000);
        assert_eq!(countdown.due(99_000), DueAction::Terminate);
        assert_eq!(countdown.due(99_000), DueAction::Kill);
    }
}
