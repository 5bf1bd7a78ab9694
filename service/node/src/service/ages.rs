//! Reads whose ages and remaining times are current.
//!
//! The state machine measures time up to its last entry, which is up to a minute old on an idle cluster. These methods add
//! the time that has passed since that entry.

use holdfast_core::domain::{ClaimRef, ClaimState, ConfigHistory, ConfigVersionView, LockRef, LockView};

use crate::service::Result;
use crate::service::read::StateAt;

impl StateAt<'_> {
    /// Returns the milliseconds since the last entry.
    pub(super) fn idle_ms(&self) -> Result<u64> {
        Ok(self.now.ms_since(self.view.meta()?.time))
    }

    /// Reads a lock with at most `queue_max` of its waiters.
    pub(super) fn lock(&self, lock: &LockRef, queue_max: usize) -> Result<LockView> {
        let mut lock = self.view.lock(lock, queue_max)?;
        let idle_ms = self.idle_ms()?;
        lock.holders.iter_mut().for_each(|holder| holder.held_ms += idle_ms);
        lock.queue.iter_mut().for_each(|waiter| waiter.waited_ms += idle_ms);
        if lock.delay_remaining_ms != 0 {
            // Only an entry ends the delay, so it is not reported as over before then.
            lock.delay_remaining_ms = lock.delay_remaining_ms.saturating_sub(idle_ms).max(1);
        }
        Ok(lock)
    }

    pub(super) fn claim(&self, claim: &ClaimRef) -> Result<Option<ClaimState>> {
        let mut state = self.view.claim(claim)?;
        // The holders that a queued claim waits for are the only ages in a claim response.
        if let Some(ClaimState::Queued { holders, .. }) = &mut state {
            let idle_ms = self.idle_ms()?;
            holders.iter_mut().for_each(|holder| holder.held_ms += idle_ms);
        }
        Ok(state)
    }

    /// Updates the ages of a history that was read from this state.
    pub(super) fn aged(&self, mut history: ConfigHistory) -> Result<ConfigHistory> {
        let idle_ms = self.idle_ms()?;
        for version in &mut history.versions {
            let (ConfigVersionView::Put { age_ms, .. } | ConfigVersionView::Deleted { age_ms, .. }) = version;
            *age_ms += idle_ms;
        }
        Ok(history)
    }
}
