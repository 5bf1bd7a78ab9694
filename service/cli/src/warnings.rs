//! Warnings on standard error about failed attempts that are retried, and about values of a newer server.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_api::client::AttemptError;
use holdfast_api::terminal::printable;
use parking_lot::Mutex;

use crate::{failure, output};

/// The minimum time between two warnings about one endpoint or field.
const REPEAT_AFTER: Duration = Duration::from_secs(30);

/// Warns about the first failure of each endpoint, and again from time to time while it keeps failing.
#[derive(Debug, Default)]
pub(crate) struct ClientWarnings {
    warned_at: Mutex<HashMap<String, Instant>>,
    is_muted: AtomicBool,
}

impl ClientWarnings {
    /// Reports a failed attempt.
    pub(crate) fn report(&self, endpoint: &str, error: &AttemptError) {
        if self.is_due(endpoint, Instant::now()) {
            output::warning(&format!(
                "{endpoint}: {}; retrying",
                printable(&failure::describe_attempt(error))
            ));
        }
    }

    /// Reports a value that the client has replaced or skipped because it does not know it.
    pub(crate) fn report_unknown(&self, field: &str, value: &str) {
        if self.is_due(field, Instant::now()) {
            output::warning(&format!(
                "the node is newer than this client: {field} {value:?} is unknown, and is skipped or shown as \
                 a known value; upgrade holdfast"
            ));
        }
    }

    /// Suppresses all further warnings.
    pub(crate) fn mute(&self) {
        self.is_muted.store(true, Ordering::Relaxed);
    }

    fn is_due(&self, subject: &str, now: Instant) -> bool {
        let mut warned_at = self.warned_at.lock();
        let is_due = !self.is_muted.load(Ordering::Relaxed)
            && warned_at.get(subject).is_none_or(|at| *at + REPEAT_AFTER <= now);
        if is_due {
            warned_at.insert(subject.to_owned(), now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_endpoint_is_reported_at_once_and_then_rarely() {
        let warnings = ClientWarnings::default();
        let start = Instant::now();
        assert!(warnings.is_due("a", start) && warnings.is_due("b", start));
        assert!(!warnings.is_due("a", start + REPEAT_AFTER / 2));
        assert!(warnings.is_due("a", start + REPEAT_AFTER));
        warnings.mute();
        assert!(!warnings.is_due("c", start));
    }
}
