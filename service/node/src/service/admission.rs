//! Limits on the requests that a node handles at a time, checked before it spends work on them.
//!
//! ```text
//!   headers ─▶ body bytes ─▶ work permit ─▶ operation ─▶ response bytes ─▶ client
//!                               │  ▲
//!                               ▼  │
//!                            wait permit: for a lock, a slow body or a leader
//! ```
//!
//! Keepalives and releases need no permit, so no other request can get them rejected. They buffer nothing, and the number of
//! connections bounds theirs. Administrative requests have their own permits, which other work never takes.
//!
//! A request that finds no capacity queues briefly and is then rejected, with nothing done. The delay also slows clients
//! that retry at once: rejecting them as fast as they ask would cost more than their work.
//!
//! A request that only waits returns its work permit, so that others can work.
//!
//! A request of an [`Account`] first takes from the account's share of each pool, and so queues behind that account's own
//! requests only.

mod account;
mod permit;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::account::{Account, Share};
use self::account::{Accounts, Counted};
pub use self::permit::Permit;
use crate::service::{Result, ServiceError};

/// Concurrent requests of normal priority. The log takes all waiting proposals in one write, so more of them would only
/// wait longer, and delay all others.
const WORK_MAX: usize = 512;
/// Concurrent administrative requests.
const ADMIN_MAX: usize = 512;
/// Requests that only wait: for a lock, for the rest of their body, or for a leader. Each costs little more than its connection.
const WAITING_MAX: usize = 10_000;
/// Concurrent lists and diffs: each can use a CPU for some hundred milliseconds.
const SCANS_MAX: usize = 1;
/// Concurrent backups: each reads the whole state, and keeps the rows that are deleted meanwhile.
const BACKUPS_MAX: usize = 2;
/// Bytes of the request bodies being received or processed. A value is copied for the log, the state and each follower.
const BODIES_BYTES_MAX: usize = 32 << 20;
/// Bytes of the responses that clients have not read yet.
const RESPONSES_BYTES_MAX: usize = 64 << 20;
/// Bodies and responses up to this size are not counted, because their number is bounded.
pub const SMALL_BYTES_MAX: usize = 8 << 10;
/// How long a new request queues for capacity.
const QUEUE_TIMEOUT: Duration = Duration::from_millis(200);
/// How long an admitted request queues for a work permit after a wait, or for a scan.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);

/// An admission limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// Requests that work.
    Work,
    /// Requests that wait.
    Waits,
    /// Bytes of request bodies.
    Bodies,
    /// Bytes of responses.
    Responses,
    /// Connections.
    Connections,
    /// Backups.
    Backups,
    /// An account's share of another limit, or its write rate.
    Account,
}

impl Limit {
    pub(crate) const ALL: [Self; 7] = [
        Self::Work,
        Self::Waits,
        Self::Bodies,
        Self::Responses,
        Self::Connections,
        Self::Backups,
        Self::Account,
    ];

    /// Returns the value of the limit's metric label.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Work => "places",
            Self::Waits => "waits",
            Self::Bodies => "bodies",
            Self::Responses => "answers",
            Self::Connections => "connections",
            Self::Backups => "backups",
            Self::Account => "account",
        }
    }

    const fn detail(self) -> &'static str {
        match self {
            Self::Work => "too many concurrent requests on this node; nothing was changed",
            Self::Waits => "too many waiting requests on this node; nothing was changed",
            Self::Bodies => "memory limit for request bodies reached on this node; nothing was changed",
            Self::Responses => {
                "memory limit for unsent responses reached on this node; request less data at a time"
            }
            Self::Connections => {
                "connection limit reached: extra connections accept only keepalives, releases and cluster \
                 requests; nothing was changed"
            }
            Self::Backups => "too many concurrent backups on this node; retry later or on another node",
            Self::Account => "the account exceeds its share of this node; nothing was changed",
        }
    }
}

/// The priority of a request, which its front end states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// A keepalive or a release, which is always admitted: rejecting it would cost a client its lock, or block the next one.
    Exempt,
    /// An administrative request, which may be the remedy for an overload.
    Admin,
    /// Any other request.
    Normal,
}

/// A resource of which a request takes some units.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pool {
    Work,
    Admin,
    Waits,
    Scans,
    Bodies,
    Responses,
}

impl Pool {
    const ALL: [Self; 6] = [Self::Work, Self::Admin, Self::Waits, Self::Scans, Self::Bodies, Self::Responses];

    const fn of(priority: Priority) -> Option<Self> {
        match priority {
            Priority::Exempt => None,
            Priority::Admin => Some(Self::Admin),
            Priority::Normal => Some(Self::Work),
        }
    }

    /// Returns its size on a node, and the limit that it counts as.
    const fn limit(self) -> (usize, Limit) {
        match self {
            Self::Work => (WORK_MAX, Limit::Work),
            Self::Admin => (ADMIN_MAX, Limit::Work),
            Self::Waits => (WAITING_MAX, Limit::Waits),
            Self::Scans => (SCANS_MAX, Limit::Work),
            Self::Bodies => (BODIES_BYTES_MAX, Limit::Bodies),
            Self::Responses => (RESPONSES_BYTES_MAX, Limit::Responses),
        }
    }
}

/// The pools of a node, or one account's share of them.
#[derive(Debug)]
struct Pools {
    semaphores: [Arc<Semaphore>; Pool::ALL.len()],
    shares: usize,
}

impl Pools {
    fn new(shares: usize) -> Self {
        Self {
            semaphores: Pool::ALL.map(|pool| Arc::new(Semaphore::new(pool.limit().0.div_ceil(shares)))),
            shares,
        }
    }

    fn used(&self, pool: Pool) -> usize {
        pool.limit().0.div_ceil(self.shares) - self.semaphores[pool as usize].available_permits()
    }

    fn is_unused(&self) -> bool {
        Pool::ALL.iter().all(|pool| self.used(*pool) == 0)
    }

    /// Returns the permits that `units` cost. What fits the node's pool also fits an unused share of it.
    fn permits(&self, pool: Pool, units: usize) -> u32 {
        let units = if self.shares == 1 { units } else { units.min(pool.limit().0.div_ceil(self.shares)) };
        u32::try_from(units).unwrap_or(u32::MAX)
    }

    fn try_take(&self, pool: Pool, units: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.semaphores[pool as usize]).try_acquire_many_owned(self.permits(pool, units)).ok()
    }

    /// Takes permits, first come first served.
    async fn take(&self, pool: Pool, units: usize, timeout: Duration) -> Option<OwnedSemaphorePermit> {
        if let Some(taken) = self.try_take(pool, units) {
            return Some(taken);
        }
        let queued =
            Arc::clone(&self.semaphores[pool as usize]).acquire_many_owned(self.permits(pool, units));
        Box::pin(tokio::time::timeout(timeout, queued)).await.ok()?.ok()
    }
}

/// Units of one pool, which return to it when this is dropped.
#[derive(Debug)]
pub struct Charge {
    node: OwnedSemaphorePermit,
    account: Option<OwnedSemaphorePermit>,
}

impl Charge {
    fn units(&self) -> usize {
        self.node.num_permits()
    }

    fn merge(&mut self, more: Self) {
        self.node.merge(more.node);
        if let (Some(account), Some(more)) = (&mut self.account, more.account) {
            account.merge(more);
        }
    }
}

/// The capacity of one node.
#[derive(Debug)]
pub struct Admission {
    pools: Pools,
    backups: Arc<Semaphore>,
    accounts: Accounts,
    rejected: [AtomicU64; Limit::ALL.len()],
}

impl Default for Admission {
    fn default() -> Self {
        Self {
            pools: Pools::new(1),
            backups: Arc::new(Semaphore::new(BACKUPS_MAX)),
            accounts: Accounts::default(),
            rejected: Default::default(),
        }
    }
}

impl Admission {
    /// Admits a request that will buffer a body of `body_bytes`. [`Permit::charge_body`] counts a body of unknown size.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if no capacity becomes free in time.
    pub async fn admit(self: &Arc<Self>, priority: Priority, body_bytes: usize) -> Result<Permit> {
        self.admit_for(None, priority, body_bytes).await
    }

    /// Like [`Self::admit`], within the share of an account.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if no capacity becomes free in time.
    pub async fn admit_for(
        self: &Arc<Self>,
        account: Option<&Account>,
        priority: Priority,
        body_bytes: usize,
    ) -> Result<Permit> {
        let account = account.map(|account| (account.clone(), self.accounts.usage(account)));
        Permit::admit(Arc::clone(self), account, priority, body_bytes).await
    }

    /// Counts a connection of an account, on a port that accepts `connections_max` in all.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if the account has its share.
    pub fn share_connection(&self, account: &Account, connections_max: usize) -> Result<Share> {
        let share = self.accounts.usage(account).count(Counted::Connection, connections_max);
        share.ok_or_else(|| self.reject_account(account, "its share of this node's connections"))
    }

    /// Counts a request that a limit rejects, and returns its error.
    pub fn reject(&self, limit: Limit) -> ServiceError {
        self.rejected[limit as usize].fetch_add(1, Ordering::Relaxed);
        ServiceError::Overloaded(limit.detail().to_owned())
    }

    fn reject_account(&self, account: &Account, exceeded: &str) -> ServiceError {
        self.rejected[Limit::Account as usize].fetch_add(1, Ordering::Relaxed);
        ServiceError::Overloaded(format!(
            "the account {:?} exceeds {exceeded}; nothing was changed",
            account.name
        ))
    }

    /// Returns the bytes of the large request bodies that are being received or processed.
    pub fn body_bytes(&self) -> usize {
        self.pools.used(Pool::Bodies)
    }

    /// Returns the bytes of the large responses that clients have not read yet.
    pub fn response_bytes(&self) -> usize {
        self.pools.used(Pool::Responses)
    }

    pub(crate) fn rejected(&self, limit: Limit) -> u64 {
        self.rejected[limit as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn waiting(&self) -> usize {
        self.pools.used(Pool::Waits)
    }

    /// Returns the permit to make a backup.
    pub(super) fn begin_backup(&self) -> Result<OwnedSemaphorePermit> {
        Arc::clone(&self.backups).try_acquire_owned().map_err(|_| self.reject(Limit::Backups))
    }

    /// Like [`Permit::scan`], for a request that another node admitted.
    pub(super) async fn scan<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let permit = self.pools.take(Pool::Scans, 1, RESUME_TIMEOUT).await;
        run_holding(permit.ok_or_else(|| self.reject(Limit::Work))?, work).await
    }
}

/// Runs `work` on a blocking thread. The thread owns `permit`, because it goes on when the request is cancelled.
pub(crate) async fn run_holding<T: Send + 'static>(
    permit: impl Send + 'static,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let running = tokio::task::spawn_blocking(move || {
        let output = work();
        drop(permit);
        output
    });
    running.await.map_err(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => ServiceError::shutting_down(),
    })
}

#[cfg(test)]
mod admission_test;
