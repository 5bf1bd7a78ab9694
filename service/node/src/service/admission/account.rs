//! The part of a node's capacity that one account may use, so that one tenant cannot starve the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use crate::lock;
use crate::service::admission::pool::Pools;
use crate::service::admission::rate::WriteRates;

/// An account may use one in this many units of each of the node's limits.
pub(super) const SHARES: usize = 4;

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

impl Account {
    /// Returns the account of all clients that have not authenticated on a node that requires it. It may not write.
    pub fn anonymous() -> Self {
        Self { name: "anonymous".to_owned(), writes_per_second: 0, write_bytes_per_second: 0 }
    }
}

/// What one account currently uses.
#[derive(Debug)]
pub(super) struct AccountUsage {
    pub(super) pools: Pools,
    counts: Mutex<[usize; 2]>,
    pub(super) rates: WriteRates,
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
    fn new(shares: usize) -> Arc<Self> {
        Arc::new(Self {
            pools: Pools::share(shares),
            counts: Mutex::default(),
            rates: WriteRates::new(Instant::now()),
        })
    }

    /// Counts one more, unless the account has its share of `node_max`.
    pub(super) fn count(self: &Arc<Self>, counted: Counted, node_max: usize) -> Option<Share> {
        let count = &mut lock(&self.counts)[counted as usize];
        (*count < node_max.div_ceil(SHARES)).then(|| {
            *count += 1;
            Share(Arc::clone(self), counted)
        })
    }

    /// Returns whether it is the same as that of an account that never sent a request.
    fn is_idle(self: &Arc<Self>, now: Instant) -> bool {
        Arc::strong_count(self) == 1 && self.pools.is_unused() && self.rates.is_unused(now)
    }
}

/// The usage of all active accounts.
#[derive(Debug)]
pub(super) struct Accounts {
    by_name: Mutex<HashMap<String, Arc<AccountUsage>>>,
    /// The callers without a quota. They may use the whole node, but queue among themselves first, as an account does.
    unlimited: Arc<AccountUsage>,
}

impl Default for Accounts {
    fn default() -> Self {
        Self { by_name: Mutex::default(), unlimited: AccountUsage::new(1) }
    }
}

impl Accounts {
    pub(super) fn usage(&self, account: Option<&Account>) -> Arc<AccountUsage> {
        let Some(account) = account else { return Arc::clone(&self.unlimited) };
        let mut all = lock(&self.by_name);
        if let Some(usage) = all.get(&account.name) {
            return Arc::clone(usage);
        }
        if all.len() == all.capacity() {
            let now = Instant::now();
            all.retain(|_, usage| !usage.is_idle(now));
            // The next scan comes after as many insertions as this one visited accounts.
            let active = all.len();
            all.reserve(active);
        }
        let usage = AccountUsage::new(SHARES);
        all.insert(account.name.clone(), Arc::clone(&usage));
        usage
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_idle_accounts_are_forgotten() {
        let accounts = Accounts::default();
        let usage =
            |name: &str| accounts.usage(Some(&Account { name: name.to_owned(), ..Account::anonymous() }));
        let share = usage("shop").count(Counted::Stream, SHARES).unwrap();
        for number in 0..1_000 {
            usage(&number.to_string());
        }
        assert!(accounts.by_name.lock().unwrap().len() < 10);
        assert!(usage("shop").count(Counted::Stream, SHARES).is_none());
        drop(share);
        assert!(usage("shop").count(Counted::Stream, SHARES).is_some());
    }
}
