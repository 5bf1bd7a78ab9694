//! The part of a node's capacity that one account may use, so that one tenant cannot starve the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::lock;
use crate::service::admission::{Pools, QUEUE_TIMEOUT};

/// An account may use one in this many units of each of the node's limits.
pub(super) const SHARES: usize = 4;
/// An idle account may use this much of its write rates at once.
const BURST: Duration = Duration::from_secs(1);

/// The callers that share one quota, and their write rates on each node.
#[derive(Debug, Clone)]
pub struct Account {
    /// The Kubernetes namespace of a ServiceAccount, or else the subject.
    pub name: String,
    /// The limit on writes. Releases have twice that, apart from it.
    pub writes_per_second: u64,
    /// The limit on their size.
    pub write_bytes_per_second: u64,
}

/// What one account currently uses.
#[derive(Debug)]
pub(super) struct AccountUsage {
    pub(super) pools: Pools,
    counts: Mutex<[usize; 2]>,
    rates: Mutex<WriteRates>,
}

/// For each rate, the instant until which earlier writes have used it.
#[derive(Debug)]
struct WriteRates {
    writes: Instant,
    bytes: Instant,
    releases: Instant,
}

/// Something that outlives a request, and that a front end limits by itself.
#[derive(Debug, Clone, Copy)]
pub(super) enum Counted {
    Connection,
    Stream,
}

/// One connection or watch of an account. It counts until it is dropped.
#[derive(Debug)]
pub struct Share(Arc<AccountUsage>, Counted);

impl Drop for Share {
    fn drop(&mut self) {
        lock(&self.0.counts)[self.1 as usize] -= 1;
    }
}

impl AccountUsage {
    /// Counts one more, unless the account has its share of `node_max`.
    pub(super) fn count(self: &Arc<Self>, counted: Counted, node_max: usize) -> Option<Share> {
        let count = &mut lock(&self.counts)[counted as usize];
        (*count < node_max.div_ceil(SHARES)).then(|| {
            *count += 1;
            Share(Arc::clone(self), counted)
        })
    }

    /// Schedules a write within the account's rates, and returns its delay. Returns `None`, and charges nothing, if the write
    /// would have to wait for longer than a request may queue.
    pub(super) fn schedule_write(
        &self,
        account: &Account,
        bytes: usize,
        is_release: bool,
        now: Instant,
    ) -> Option<Duration> {
        // A write is charged after it is admitted, so one that is larger than the burst passes too.
        let charge = |used_until: Instant, units: u64, per_second: u64| {
            let delay = used_until.saturating_duration_since(now + BURST);
            let cost = units.saturating_mul(1_000_000_000).checked_div(per_second)?;
            (delay <= QUEUE_TIMEOUT).then(|| (delay, used_until.max(now) + Duration::from_nanos(cost)))
        };
        let mut rates = lock(&self.rates);
        if is_release {
            // An account that may not write can still release what it holds.
            let (delay, until) =
                charge(rates.releases, 1, account.writes_per_second.max(1).saturating_mul(2))?;
            rates.releases = until;
            return Some(delay);
        }
        let writes = charge(rates.writes, 1, account.writes_per_second)?;
        let bytes = charge(rates.bytes, bytes as u64, account.write_bytes_per_second)?;
        (rates.writes, rates.bytes) = (writes.1, bytes.1);
        Some(writes.0.max(bytes.0))
    }

    /// Returns whether it is the same as that of an account that never sent a request.
    fn is_idle(self: &Arc<Self>, now: Instant) -> bool {
        let rates = lock(&self.rates);
        Arc::strong_count(self) == 1
            && self.pools.is_unused()
            && rates.writes.max(rates.bytes).max(rates.releases) <= now
    }
}

/// The usage of all active accounts.
#[derive(Debug, Default)]
pub(super) struct Accounts(Mutex<HashMap<String, Arc<AccountUsage>>>);

impl Accounts {
    pub(super) fn usage(&self, account: &Account) -> Arc<AccountUsage> {
        let mut all = lock(&self.0);
        if let Some(usage) = all.get(&account.name) {
            return Arc::clone(usage);
        }
        let now = Instant::now();
        if all.len() == all.capacity() {
            all.retain(|_, usage| !usage.is_idle(now));
            // The next scan comes after as many insertions as this one visited accounts.
            let active = all.len();
            all.reserve(active);
        }
        let usage = Arc::new(AccountUsage {
            pools: Pools::new(SHARES),
            counts: Mutex::default(),
            rates: Mutex::new(WriteRates { writes: now, bytes: now, releases: now }),
        });
        all.insert(account.name.clone(), Arc::clone(&usage));
        usage
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(name: &str) -> Account {
        Account { name: name.to_owned(), writes_per_second: 100, write_bytes_per_second: 1_000 }
    }

    #[test]
    fn writes_beyond_the_burst_are_delayed_and_then_rejected_without_using_the_rate_of_releases() {
        let (accounts, shop) = (Accounts::default(), account("shop"));
        let usage = accounts.usage(&shop);
        let now = Instant::now();
        let delays = |is_release, now| -> Vec<_> {
            std::iter::from_fn(|| usage.schedule_write(&shop, 1, is_release, now)).collect()
        };
        let writes = delays(false, now);
        assert_eq!((writes.len(), writes[100], writes[120]), (121, Duration::ZERO, QUEUE_TIMEOUT));
        assert_eq!(delays(true, now).len(), 241);
        assert_eq!(delays(false, now + Duration::from_secs(1)).len(), 100);
        assert!(accounts.usage(&account("other")).schedule_write(&shop, 1, false, now).is_some());
    }

    #[test]
    fn a_large_write_passes_once_and_delays_the_next() {
        let shop = account("shop");
        let usage = Accounts::default().usage(&shop);
        let now = Instant::now();
        assert_eq!(usage.schedule_write(&shop, 5_000, false, now), Some(Duration::ZERO));
        assert_eq!(usage.schedule_write(&shop, 1, false, now + Duration::from_secs(3)), None);
        assert_eq!(usage.schedule_write(&shop, 1, false, now + Duration::from_secs(4)), Some(Duration::ZERO));
    }

    #[test]
    fn only_idle_accounts_are_forgotten() {
        let accounts = Accounts::default();
        let share = accounts.usage(&account("shop")).count(Counted::Stream, SHARES).unwrap();
        for number in 0..1_000 {
            accounts.usage(&account(&number.to_string()));
        }
        assert!(accounts.0.lock().unwrap().len() < 10);
        assert!(accounts.usage(&account("shop")).count(Counted::Stream, SHARES).is_none());
        drop(share);
        assert!(accounts.usage(&account("shop")).count(Counted::Stream, SHARES).is_some());
    }
}
