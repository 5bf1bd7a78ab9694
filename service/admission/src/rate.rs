//! The write rates of one account.

use std::time::Duration;

use futures_util::FutureExt as _;
use holdfast_error::Result;
use holdfast_runtime::throttle::Throttle;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Account, Permit, Purpose};

/// An idle account may use this much of its write rates at once.
const BURST: Duration = Duration::from_secs(1);
/// The least time before a write is rejected. Rejecting clients as fast as they retry would cost more than their work.
const REJECTION_DELAY: Duration = Duration::from_millis(200);

/// The state of the rates, for each class. Releases have twice the account's rate, apart from the others. Locks count against
/// the ordinary writes, but do not wait for them.
#[derive(Debug)]
pub(crate) struct WriteRates {
    /// The instants until which earlier writes have used the rate of writes and that of bytes.
    used: Mutex<[(Instant, Instant); 3]>,
    /// The first write of each queue holds this while it waits.
    turns: [tokio::sync::Mutex<()>; 3],
    warnings: Throttle,
}

impl WriteRates {
    pub(crate) fn new(now: Instant) -> Self {
        Self { used: Mutex::new([(now, now); 3]), turns: Default::default(), warnings: Throttle::default() }
    }

    pub(crate) fn is_unused(&self, now: Instant) -> bool {
        self.used.lock().iter().all(|used| used.0.max(used.1) <= now)
    }

    /// Waits until a write is within the rates, and only then charges it, so that one larger than the burst passes too.
    async fn charge(&self, account: &Account, class: Purpose, bytes: usize) {
        let _turn = self.turns[class as usize].lock().await;
        let (by_writes, by_bytes) = self.used.lock()[class as usize];
        let delay = by_writes.max(by_bytes).saturating_duration_since(Instant::now() + BURST);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
            // A queue that waited for the byte rate drains evenly, not as a burst that delays other accounts.
            let used = &mut self.used.lock()[class as usize];
            used.0 = used.0.max(by_bytes);
        }

        // Nothing is awaited from here on, so a write that is cancelled while it waits is not charged.
        let mut used = self.used.lock();
        let now = Instant::now();
        let time =
            |units: u64, rate: u64| Duration::from_nanos(units.saturating_mul(1_000_000_000) / rate.max(1));
        let (last, factor) = if class == Purpose::Renewal { (class, 2) } else { (Purpose::Ordinary, 1) };
        // For a lock, the range also covers `Ordinary`, which follows it in `Purpose`.
        for used in &mut used[class as usize..=last as usize] {
            used.0 = used.0.max(now) + time(1, account.writes_per_second) / factor;
            used.1 = used.1.max(now) + time(bytes as u64, account.write_bytes_per_second);
        }
    }
}

impl Permit {
    /// Reports a wait for the rates, which lasts until the result is dropped. Its client sees only a slow write.
    fn count_quota_wait(&self, account: &Account) -> impl Sized {
        if self.usage.rates.warnings.admits() {
            tracing::warn!(
                account = account.name,
                writes_per_second = account.writes_per_second,
                write_bytes_per_second = account.write_bytes_per_second,
                "writes wait for their account's quota; raise it with `holdfast access quota put`"
            );
        }
        self.admission.quota_waits.inc();
        scopeguard::guard(Instant::now(), |began| {
            self.admission.quota_wait_seconds.inc_by(began.elapsed().as_secs_f64());
        })
    }

    /// Charges a write to the account's rates, and delays it until it is within them.
    pub async fn charge_write(&self, bytes: usize, frees: impl FnOnce() -> bool) -> Result<()> {
        let Some(account) = &self.account else { return Ok(()) };
        let is_release = frees();
        let Account { writes_per_second: writes, write_bytes_per_second: rate, .. } = *account;
        let class = if self.demand.is_for_locks { Purpose::Lock } else { Purpose::Ordinary };
        let mut charged = Box::pin(self.usage.rates.charge(
            account,
            if is_release { Purpose::Renewal } else { class },
            bytes,
        ));

        let until = self.deadline.max(Instant::now() + REJECTION_DELAY);
        // An account that may not write can still release what it holds.
        if !is_release && writes.min(rate) == 0 {
            Box::pin(tokio::time::sleep(REJECTION_DELAY)).await;
        } else if charged.as_mut().now_or_never().is_some() {
            return Ok(());
        } else {
            let _counted = self.count_quota_wait(account);
            if Box::pin(self.while_waiting(tokio::time::timeout_at(until, charged))).await?.is_ok() {
                return Ok(());
            }
        }
        Err(self
            .admission
            .reject_account(account, &format!("its quota of {writes} writes or {rate} bytes per second")))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::Purpose::{Lock, Ordinary, Renewal};
    use super::{Account, Duration, Instant, WriteRates};

    fn shop() -> (Account, WriteRates) {
        let account =
            Account { name: "shop".to_owned(), writes_per_second: 100, write_bytes_per_second: 1_000 };
        (account, WriteRates::new(Instant::now()))
    }

    #[tokio::test]
    async fn locks_and_releases_do_not_wait_for_other_writes_but_locks_count_against_them() {
        let shop = shop().0;
        let start = Instant::now() + super::BURST;
        let rates = WriteRates::new(start);
        for (class, bytes) in [(Ordinary, 60_000), (Lock, 1_000), (Renewal, 0)] {
            rates.charge(&shop, class, bytes).now_or_never().unwrap();
        }
        let used = rates.used.lock().map(|used| [used.0, used.1].map(|until| (until - start).as_millis()));
        assert_eq!(used, [[5, 0], [10, 1_000], [20, 61_000]]);
    }

    #[tokio::test]
    async fn a_large_write_passes_once_and_those_behind_it_follow_evenly_unless_they_are_cancelled() {
        let (shop, rates) = shop();
        let now = Instant::now();
        rates.charge(&shop, Ordinary, 1_050).now_or_never().unwrap();
        rates.charge(&shop, Renewal, 60_000).now_or_never().unwrap();
        let used = || rates.used.lock()[Renewal as usize].1;
        let before = used();
        assert!(rates.charge(&shop, Renewal, 5_000).now_or_never().is_none());
        assert_eq!(used(), before);
        for _ in 0..3 {
            rates.charge(&shop, Ordinary, 0).await;
        }
        assert!(now.elapsed() >= Duration::from_millis(70));
    }
}
