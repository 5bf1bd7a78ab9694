//! The resource usage of each account on a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use holdfast_error::Result;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::pool::{ByPurpose, POOLS, Pools};
use super::rate::WriteRates;
use super::{Admission, Priority};

/// An account may have one in this many of the node's connections and watches.
const SHARES: usize = 4;
/// The indexes into `Usage::counts`.
const CONNECTIONS: usize = 0;
const WATCHES: usize = 1;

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
pub(crate) struct Usage {
    pub name: Arc<str>,
    pub(crate) pools: Pools,
    pub(crate) held: [ByPurpose<AtomicUsize>; POOLS.len()],
    pub(crate) rates: WriteRates,
    /// Its connections and its watches.
    counts: [AtomicUsize; 2],
    cost: Mutex<(Duration, Instant)>,
}

impl Usage {
    /// Adds to the time for which the account has occupied the pools, and returns the sum. That halves every second.
    pub(crate) fn add_cost(&self, more: Duration) -> Duration {
        let mut cost = self.cost.lock();
        let now = Instant::now();
        *cost = (cost.0.mul_f64((-(now - cost.1).as_secs_f64()).exp2()) + more, now);
        cost.0
    }
}

/// One connection or watch of an account. It counts until it is dropped.
#[derive(Debug)]
pub struct Share(Arc<Usage>, usize);

impl Drop for Share {
    fn drop(&mut self) {
        self.0.counts[self.1].fetch_sub(1, Relaxed);
    }
}

impl Admission {
    /// Counts a connection of an account, on a port that accepts `connections_max` in all.
    ///
    /// # Errors
    /// The account has its share.
    pub fn share_connection(&self, account: &Account, connections_max: usize) -> Result<Share> {
        self.share(account, CONNECTIONS, connections_max, "its share of this node's connections")
    }

    pub fn share_stream(&self, account: &Account, streams_max: usize) -> Result<Share> {
        self.share(account, WATCHES, streams_max, "its share of this node's watches")
    }

    fn share(&self, account: &Account, index: usize, node_max: usize, exceeded: &str) -> Result<Share> {
        // The share exists before the check, so that dropping it undoes the increment after a rejection.
        let share = Share(self.usage(Some(account), Priority::Normal), index);
        let fits = share.0.counts[index].fetch_add(1, Relaxed) < node_max.div_ceil(SHARES);
        if fits { Ok(share) } else { Err(self.reject_account(account, exceeded)) }
    }

    /// The callers without a quota count as one account, and their administrative requests as another.
    pub(crate) fn usage(&self, account: Option<&Account>, priority: Priority) -> Arc<Usage> {
        let unnamed = if priority == Priority::Admin { "(administration)" } else { "(no quota)" };
        let name = account.map_or(unnamed, |account| &account.name);
        let mut all = self.accounts.lock();
        if let Some(usage) = all.get(name) {
            return Arc::clone(usage);
        }

        let now = Instant::now();
        if all.len() == all.capacity() {
            // An account that is in use or has a rate debt must stay, or its next request would start with a fresh quota.
            all.retain(|_, usage| Arc::strong_count(usage) > 1 || !usage.rates.is_unused(now));
            // The next scan comes after as many insertions as this one visited accounts.
            let active = all.len();
            all.reserve(active);
        }

        let usage = Arc::new(Usage {
            name: name.into(),
            pools: Arc::clone(&self.pools),
            held: Default::default(),
            rates: WriteRates::new(now),
            counts: Default::default(),
            cost: Mutex::new((Duration::ZERO, now)),
        });
        Arc::clone(all.entry(name.to_owned()).or_insert(usage))
    }
}
