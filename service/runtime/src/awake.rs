//! The one clock that notices when this process was paused: by a signal, a frozen VM, or a lack of CPU time.
//!
//! After a pause, messages wait unread in the sockets. A node that counted the pause as silence would suspect healthy peers, and
//! expire the sessions of clients that have renewed them. So **suspicion** counts awake time.
//!
//! **Trust** must not. To the rest of the world, the pause was real: a successor may have started meanwhile. Whatever lets a node
//! serve counts real time, and is checked at each use.

use std::ops::{Add, Sub};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::scheduling::next_tick;

/// Some task must read the clock at each multiple of this. Otherwise the clock takes the gap for a pause.
pub const READ_PERIOD: Duration = Duration::from_millis(100);
/// A reading that is later than this follows a pause.
const PAUSE_MIN: Duration = Duration::from_millis(75);
/// A pause that is longer than this has held up keepalives.
const LONG_PAUSE_MIN: Duration = Duration::from_millis(200);

/// A time on a clock that stands still during the pauses of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AwakeTime(Instant);

impl Add<Duration> for AwakeTime {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0 + time)
    }
}

impl Sub<Duration> for AwakeTime {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self(self.0 - time)
    }
}

impl Sub for AwakeTime {
    type Output = Duration;

    /// Returns zero if `earlier` is later.
    fn sub(self, earlier: Self) -> Duration {
        self.0 - earlier.0
    }
}

/// One reading of an [`AwakeClock`].
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    pub real: Instant,
    pub awake: AwakeTime,
    /// The sum of all pauses so far that were long enough to hold up keepalives.
    pub long_pauses: Duration,
}

/// The clock of one node. Whichever task reads it first after a pause detects that.
#[derive(Debug)]
pub struct AwakeClock(Mutex<Pauses>);

#[derive(Debug)]
struct Pauses {
    next_reading: Instant,
    all: Duration,
    long: Duration,
}

impl AwakeClock {
    /// Returns a clock whose first reading is due at this time.
    pub const fn new(next_reading: Instant) -> Self {
        Self(Mutex::new(Pauses { next_reading, all: Duration::ZERO, long: Duration::ZERO }))
    }

    pub fn read(&self) -> Reading {
        let mut pauses = self.0.lock();
        let next_reading = next_tick(READ_PERIOD);
        // This is read last, so that it includes a pause inside this function.
        let real = Instant::now();
        let late = real - std::mem::replace(&mut pauses.next_reading, next_reading.max(real));
        if late > PAUSE_MIN {
            pauses.all += late;
        }
        if late > LONG_PAUSE_MIN {
            pauses.long += late;
        }
        Reading { real, awake: AwakeTime(real - pauses.all), long_pauses: pauses.long }
    }
}

#[cfg(test)]
mod tests {
    use super::{AwakeClock, Duration, Instant};

    #[test]
    fn a_late_reading_is_a_pause_in_which_no_awake_time_passes() {
        let pause = Duration::from_secs(600);
        let due = Instant::now() - pause;
        let clock = AwakeClock::new(due);
        let first = clock.read();
        assert_eq!(first.awake.0, due);
        assert!(pause <= first.long_pauses);
        assert!(clock.read().long_pauses < 2 * pause, "it counts once");
    }
}
