//! The service that clients can expect under the current faults. The scenario sets it, and the workloads check it.

use std::sync::Mutex;
use std::time::Duration;

use crate::os;

/// Each level includes the ones before it. Safety is expected at all times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expectation {
    Nothing,
    /// A holder that renews on time keeps its lock.
    Leases,
    /// No request is refused as an overload.
    Capacity,
    /// Requests for locks and sessions are served without delay.
    PromptLocks,
    /// All requests are.
    Prompt,
}

static CHANGES: Mutex<Vec<(Duration, Expectation)>> = Mutex::new(Vec::new());

impl Expectation {
    pub fn begin(self) {
        CHANGES.lock().expect("a panic ends the process").push((os::now(), self));
    }

    /// Whether at least this was expected during the whole period.
    pub fn held(self, from: Duration, to: Duration) -> bool {
        let changes = CHANGES.lock().expect("a panic ends the process");
        let first = changes.iter().rposition(|(at, _)| *at <= from);
        first.is_some_and(|first| changes[first..].iter().all(|(at, expected)| to < *at || self <= *expected))
    }

    pub fn has_held_for(self, time: Duration) -> bool {
        self.held(os::now().saturating_sub(time), os::now())
    }
}
