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
//! connections bounds theirs. Other lock and session requests, and administrative requests, each have their own permits,
//! which other work never takes.
//!
//! A request that finds no capacity queues until its deadline and is then rejected, with nothing done. A request that only
//! waits returns its work permit, so that others can work.
//!
//! A request of an [`Account`] first takes from the account's share of each pool, and so queues behind that account's own
//! requests only.

mod account;
mod allowance;
mod permit;
mod pool;
mod rate;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::account::{Account, Share};
use self::account::{Accounts, Counted};
pub use self::allowance::{Allowance, AllowanceKind};
pub use self::permit::Permit;
pub use self::pool::Charge;
use self::pool::{Pool, Pools};
use crate::service::{Result, ServiceError};

/// Concurrent requests of normal priority. The log takes all waiting proposals in one write, so more of them would only
/// wait longer, and delay all others.
const WORK_MAX: usize = 512;
/// Concurrent administrative requests.
const ADMIN_MAX: usize = 512;
/// Concurrent lock and session requests.
const LOCK_WORK_MAX: usize = 512;
/// Lock and session requests that only wait. Each costs little more than its connection.
const WAITING_MAX: usize = 10_000;
/// Other requests that only wait: for capacity, for the rest of their body, or for a leader. A large body that is not
/// counted yet stays with its client.
const QUEUED_MAX: usize = 20_000;
/// Concurrent lists and diffs, each of another account: one can use a CPU for some hundred milliseconds.
const SCANS_MAX: usize = 4;
/// Concurrent backups: each reads the whole state, and keeps the rows that are deleted meanwhile.
const BACKUPS_MAX: usize = 2;
/// Bytes of the request bodies being received or processed. A value is copied for the log, the state and each follower.
const BODIES_BYTES_MAX: usize = 32 << 20;
/// Bytes of the bodies of lock and session requests, in addition.
const LOCK_BODIES_BYTES_MAX: usize = 4 << 20;
/// A larger body of a lock or session request counts as an ordinary one.
const LOCK_BODY_BYTES_MAX: usize = 64 << 10;
/// Bytes that the requests being processed take once they are decoded.
const DECODED_BYTES_MAX: usize = 64 << 20;
/// Bytes of the responses that clients have not read yet.
const RESPONSES_BYTES_MAX: usize = 64 << 20;
/// Bytes of the pages of state and history that REST watches have read and not sent yet.
const PAGES_BYTES_MAX: usize = 64 << 20;
/// Bodies and responses up to this size are not counted, because their number is bounded.
pub const SMALL_BYTES_MAX: usize = 8 << 10;
/// How long a request without a deadline of its own queues for admission and for its account's write rates. The clients
/// wait 5 s for a response, so they learn that nothing was changed.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a request with a later deadline queues.
const QUEUE_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// The least time for which an admitted request queues for a work permit after a wait, for memory, or for a scan.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request that cannot queue is held before it is rejected. Rejecting clients as fast as they retry would cost
/// more than their work.
const REJECTION_DELAY: Duration = Duration::from_millis(200);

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

/// What a front end knows about a request before it reads the body.
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct Demand {
    priority: Priority,
    is_for_locks: bool,
    body_bytes: usize,
    timeout: Duration,
}

impl Demand {
    /// Returns the demand of a request that will buffer a body of `body_bytes`.
    pub const fn new(priority: Priority, body_bytes: usize) -> Self {
        Self { priority, is_for_locks: false, body_bytes, timeout: QUEUE_TIMEOUT }
    }

    /// Sets whether the request acts on one lock, election or session. If so, it uses the capacity reserved for those.
    pub const fn for_locks(self, is_for_locks: bool) -> Self {
        Self { is_for_locks, ..self }
    }

    /// Lets the request queue for as long as its client waits, up to the node's limit.
    pub fn within(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(QUEUE_TIMEOUT_MAX), ..self }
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
            pools: Pools::of_node(),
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
        self.admit_demand(account, Demand::new(priority, body_bytes)).await
    }

    /// Like [`Self::admit_for`], for a request with a deadline or for a lock.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if no capacity becomes free in time.
    pub async fn admit_demand(self: &Arc<Self>, account: Option<&Account>, demand: Demand) -> Result<Permit> {
        Permit::new(self, account, demand).admit().await
    }

    /// Counts a connection of an account, on a port that accepts `connections_max` in all.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if the account has its share.
    pub fn share_connection(&self, account: &Account, connections_max: usize) -> Result<Share> {
        let share = self.accounts.usage(Some(account)).count(Counted::Connection, connections_max);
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
        self.pools.used(Pool::Bodies) + self.pools.used(Pool::LockBodies)
    }

    /// Returns the bytes of the large responses that clients have not read yet.
    pub fn response_bytes(&self) -> usize {
        self.pools.used(Pool::Responses)
    }

    pub(crate) fn rejected(&self, limit: Limit) -> u64 {
        self.rejected[limit as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn waiting(&self) -> usize {
        self.pools.used(Pool::Waits) + self.pools.used(Pool::Queue)
    }

    /// Returns the permit to make a backup.
    pub(super) fn begin_backup(&self) -> Result<OwnedSemaphorePermit> {
        Arc::clone(&self.backups).try_acquire_owned().map_err(|_| self.reject(Limit::Backups))
    }

    /// Returns the permit of work that needs no admission here: a watch, or a request that another node admitted.
    pub(super) fn forwarded(self: &Arc<Self>, account: Option<&Account>) -> Permit {
        Permit::new(self, account, Demand::new(Priority::Exempt, 0))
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
