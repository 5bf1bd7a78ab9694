//! The limit of a wait for a lock, which all its calls share.

use std::time::Duration;

use crate::client::{Client, clock::CallDeadline};

/// The shortest wait of a call. Zero would make it a try, which is rejected instead of timing out.
pub(super) const CALL_WAIT_MIN: Duration = Duration::from_millis(1);

/// A wait for a lock, or a try.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wait {
    limit: CallDeadline,
    /// The rest of the wait at the last [`update`](Self::update). It is zero only for a try.
    pub(super) left: Duration,
}

impl Wait {
    pub(super) fn start(time: Duration) -> Self {
        Self { limit: CallDeadline::after(time), left: time }
    }

    pub(super) const fn is_try(self) -> bool {
        self.left.is_zero()
    }

    pub(super) fn is_over(self) -> bool {
        self.limit.remaining().is_zero()
    }

    /// Subtracts the time that has passed.
    pub(super) fn update(&mut self) {
        if !self.is_try() {
            self.left = self.limit.remaining().max(CALL_WAIT_MIN);
        }
    }
}

impl Client {
    /// Returns a client whose calls outlast any outage until the limit of the wait. Their deadline counts from then.
    pub(super) fn during(&self, wait: Wait) -> Self {
        let mut client = self.clone();
        client.timeouts.wait_limit = (!wait.is_try()).then_some(wait.limit);
        client
    }
}
