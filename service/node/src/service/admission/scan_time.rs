//! The time that one account's scans take from the other callers of a node.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::lock;

/// While others use the node, an account that sends one scan at a time, as for an export, scans for one in this many seconds.
const SCAN_TIME_SHARES: u32 = 4;
/// The same for scans that queue behind others of their account.
const QUEUED_SCAN_TIME_SHARES: u32 = 100;
/// An idle account may use this much of its share at once.
const SCAN_BURST: Duration = Duration::from_secs(10);
/// The longest pause after one scan, so that the next one starts before its deadline.
const SCAN_PAUSE_MAX: Duration = Duration::from_secs(2);
/// A node counts as shared for this long after requests of two accounts followed each other.
const SHARED_PERIOD: Duration = Duration::from_secs(1);

/// Detects whether several accounts use the node. One that is alone may scan all the time.
#[derive(Debug, Default)]
pub(super) struct Sharing(Mutex<(usize, Option<Instant>)>);

impl Sharing {
    /// Records a request of the account with this identity.
    pub(super) fn record(&self, account: usize, now: Instant) {
        let (last, shared_until) = &mut *lock(&self.0);
        if ![0, account].contains(&std::mem::replace(last, account)) {
            *shared_until = Some(now + SHARED_PERIOD);
        }
    }

    pub(super) fn is_shared(&self, now: Instant) -> bool {
        lock(&self.0).1.is_some_and(|until| now < until)
    }
}

/// The instant until which an account's scans have used its share.
#[derive(Debug)]
pub(super) struct ScanTime(Mutex<Instant>);

impl ScanTime {
    pub(super) const fn new(now: Instant) -> Self {
        Self(Mutex::new(now))
    }

    pub(super) fn charge(&self, began: Instant, ended: Instant, was_queued: bool) {
        let shares = if was_queued { QUEUED_SCAN_TIME_SHARES } else { SCAN_TIME_SHARES };
        let mut used_until = lock(&self.0);
        let charged = (*used_until).max(began) + (ended - began) * shares;
        *used_until = charged.min(ended + SCAN_BURST + SCAN_PAUSE_MAX);
    }

    /// Returns the time until the next scan may start.
    pub(super) fn pause(&self, now: Instant) -> Duration {
        lock(&self.0).saturating_duration_since(now + SCAN_BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scans_beyond_the_burst_are_followed_by_a_limited_pause() {
        let (now, ms) = (Instant::now(), Duration::from_millis);
        let time = ScanTime::new(now);
        let pause_after = |began, ended, was_queued| {
            time.charge(now + ms(began), now + ms(ended), was_queued);
            time.pause(now + ms(ended))
        };
        assert_eq!(pause_after(0, 100, true), Duration::ZERO);
        assert_eq!(pause_after(100, 110, true), ms(890));
        assert_eq!(pause_after(1_000, 1_010, false), ms(30));
        assert_eq!(pause_after(2_000, 60_000, false), SCAN_PAUSE_MAX);
    }

    #[test]
    fn a_node_is_shared_only_while_accounts_alternate() {
        let (sharing, now) = (Sharing::default(), Instant::now());
        let after = |account, at| {
            sharing.record(account, at);
            sharing.is_shared(at)
        };
        assert_eq!([1, 1, 2, 2].map(|account| after(account, now)), [false, false, true, true]);
        assert!(!after(2, now + SHARED_PERIOD));
    }
}
