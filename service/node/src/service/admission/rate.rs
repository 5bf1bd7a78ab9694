//! The write rates of one account.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::lock;
use crate::service::admission::Account;

/// An idle account may use this much of its write rates at once.
const BURST: Duration = Duration::from_secs(1);

/// A kind of write. Each has its own queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteKind {
    /// It has twice the account's rate, apart from the others.
    Release,
    /// Any other write to a lock or a session. It counts against the ordinary writes, but does not wait for them.
    Lock,
    Ordinary,
}

/// The instants until which earlier writes have used the rates.
#[derive(Debug, Clone, Copy)]
struct UsedUntil {
    writes: Instant,
    bytes: Instant,
}

impl UsedUntil {
    fn latest(self) -> Instant {
        self.writes.max(self.bytes)
    }
}

/// The state of the rates, for each [`WriteKind`].
#[derive(Debug)]
pub(super) struct WriteRates {
    used: Mutex<[UsedUntil; 3]>,
    /// The first write of each queue holds this while it waits.
    turns: [tokio::sync::Mutex<()>; 3],
}

impl WriteRates {
    pub(super) fn new(now: Instant) -> Self {
        Self { used: Mutex::new([UsedUntil { writes: now, bytes: now }; 3]), turns: Default::default() }
    }

    pub(super) fn is_unused(&self, now: Instant) -> bool {
        lock(&self.used).iter().all(|used| used.latest() <= now)
    }

    /// Charges a write if it need not wait. Returns whether it did.
    pub(super) fn try_charge(&self, account: &Account, kind: WriteKind, bytes: usize, now: Instant) -> bool {
        let mut used = lock(&self.used);
        let is_due =
            self.turns[kind as usize].try_lock().is_ok() && used[kind as usize].latest() <= now + BURST;
        if is_due {
            add(&mut used, account, kind, bytes, now);
        }
        is_due
    }

    /// Waits until a write is within the rates, and charges it. One that is cancelled costs nothing.
    pub(super) async fn charge(&self, account: &Account, kind: WriteKind, bytes: usize) {
        let _turn = self.turns[kind as usize].lock().await;
        let used_until = lock(&self.used)[kind as usize].latest();
        let delay = used_until.saturating_duration_since(Instant::now() + BURST);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let mut used = lock(&self.used);
        // A queue that waited for the byte rate drains evenly, not as a burst that delays other accounts.
        used[kind as usize].writes = used[kind as usize].writes.max(used_until);
        add(&mut used, account, kind, bytes, Instant::now());
    }
}

/// A write is charged after it is admitted, so one that is larger than the burst passes too.
fn add(used: &mut [UsedUntil; 3], account: &Account, kind: WriteKind, bytes: usize, now: Instant) {
    let after = |used_until: Instant, units: u64, per_second: u64| {
        used_until.max(now) + Duration::from_nanos(units.saturating_mul(1_000_000_000) / per_second.max(1))
    };
    let mut charge = |kind: WriteKind, writes_per_second| {
        let used = &mut used[kind as usize];
        used.writes = after(used.writes, 1, writes_per_second);
        used.bytes = after(used.bytes, bytes as u64, account.write_bytes_per_second);
    };
    match kind {
        // An account that may not write can still release what it holds.
        WriteKind::Release => charge(kind, account.writes_per_second.max(1).saturating_mul(2)),
        WriteKind::Lock => {
            charge(kind, account.writes_per_second);
            charge(WriteKind::Ordinary, account.writes_per_second);
        }
        WriteKind::Ordinary => charge(kind, account.writes_per_second),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::WriteKind::{Lock, Ordinary, Release};
    use super::{Account, Duration, Instant, WriteRates, lock};

    fn shop() -> (Account, WriteRates) {
        let account =
            Account { name: "shop".to_owned(), writes_per_second: 100, write_bytes_per_second: 1_000 };
        (account, WriteRates::new(Instant::now()))
    }

    #[test]
    fn locks_and_releases_do_not_wait_for_other_writes_but_locks_count_against_them() {
        let ((shop, rates), now) = (shop(), Instant::now());
        let burst = |kind, seconds| {
            let at = now + Duration::from_secs(seconds);
            (0..1_000).take_while(|_| rates.try_charge(&shop, kind, 0, at)).count()
        };
        assert_eq!([Ordinary, Lock, Release].map(|kind| burst(kind, 0)), [101, 101, 201]);
        assert_eq!([1, 2].map(|seconds| burst(Ordinary, seconds)), [0, 99]);
    }

    #[tokio::test]
    async fn a_large_write_passes_once_and_those_behind_it_follow_evenly_unless_they_are_cancelled() {
        let ((shop, rates), now) = (shop(), Instant::now());
        assert!(rates.try_charge(&shop, Ordinary, 1_050, now));
        assert!(rates.try_charge(&shop, Release, 60_000, now));
        let used = || lock(&rates.used)[Release as usize].bytes;
        let before = used();
        assert!(rates.charge(&shop, Release, 5_000).now_or_never().is_none());
        assert_eq!(used(), before);
        for _ in 0..3 {
            rates.charge(&shop, Ordinary, 0).await;
        }
        assert!(Duration::from_millis(70) <= now.elapsed());
    }
}
