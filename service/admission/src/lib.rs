//! Limits on the requests that a node handles at a time. `docs/internals/architecture.md` explains them.
//!
//! | Part | Limits |
//! |---|---|
//! | [`Admission`], [`Permit`] | The work, memory, threads and write rates of requests |
//! | [`connections`] | The connections of a port |
//! | [`Meter`] | The rows and bytes of one read |
//! | [`pacing`] | The time that clients take of an async worker |

mod account;
pub mod connections;
mod huge;
mod memory;
mod meter;
pub mod pacing;
mod permit;
mod pool;
mod rate;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_error::{Result, ServiceError};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use strum::VariantArray;
use tokio::time::Instant;

pub use self::account::{Account, Share};
pub use self::memory::{Allowance, AllowanceKind};
pub use self::meter::{Meter, Metered};
pub use self::permit::{Permit, run_holding};
pub use self::pool::{Charge, Purpose};
use self::{
    account::Usage,
    pool::{Pool, Pools},
};

/// Bodies and responses up to this size are not counted, because their number is bounded.
pub const SMALL_BYTES_MAX: usize = 8 << 10;
/// How long a request without a deadline of its own queues for admission and for its account's write rates. The clients
/// wait 5 s for a response, so they learn that nothing was changed.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a request with a later deadline queues.
const QUEUE_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// The queue timeout of a request if its protocol has no error for an overload.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(3_600);

/// An admission limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray)]
pub enum Limit {
    /// Requests that work.
    Work,
    /// Requests that wait.
    Waits,
    /// Bytes of request bodies.
    Bodies,
    /// Bytes of responses.
    Responses,
    Connections,
    Backups,
    /// An account's share of another limit, or its write rate.
    Account,
}

impl Limit {
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().expect("same length");

    /// Returns the value of the limit's metric label.
    pub const fn label(self) -> &'static str {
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
    pub is_for_locks: bool,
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

    /// Lets the request keep its place in a queue, because its front end would only have to repeat it at the back.
    pub const fn patient(self) -> Self {
        Self { timeout: PATIENT_TIMEOUT, ..self }
    }
}

/// The capacity of one node. A request that is not admitted in time fails with [`ServiceError::Overloaded`].
#[derive(Debug, Default)]
pub struct Admission {
    pools: Pools,
    accounts: Mutex<HashMap<String, Arc<Usage>>>,
    huge_writes: huge::HugeWrites,
    /// Each request that only waits holds a reference.
    waiting: Arc<()>,
    rejected: [AtomicU64; Limit::ALL.len()],
    pub quota_waits: Counter,
    pub quota_wait_seconds: Counter<f64, AtomicU64>,
}

#[expect(clippy::missing_errors_doc, reason = "see the type")]
impl Admission {
    /// Admits a request that will buffer a body of `body_bytes`. [`Permit::charge_body`] counts a body of unknown size.
    pub async fn admit(self: &Arc<Self>, priority: Priority, body_bytes: usize) -> Result<Permit> {
        self.admit_for(None, priority, body_bytes).await
    }

    /// Like [`Self::admit`], for an account.
    pub async fn admit_for(
        self: &Arc<Self>,
        account: Option<&Account>,
        priority: Priority,
        body_bytes: usize,
    ) -> Result<Permit> {
        self.admit_demand(account, Demand::new(priority, body_bytes)).await
    }

    /// Like [`Self::admit_for`], for a request with a deadline or for a lock.
    pub async fn admit_demand(self: &Arc<Self>, account: Option<&Account>, demand: Demand) -> Result<Permit> {
        self.permit(account, demand).admit().await
    }

    fn permit(self: &Arc<Self>, account: Option<&Account>, demand: Demand) -> Permit {
        let admission = Arc::clone(self);
        let usage = self.usage(account, demand.priority);
        let deadline = Instant::now() + demand.timeout;
        Permit { admission, account: account.cloned(), usage, demand, deadline, held: Mutex::default() }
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
        self.pools[Pool::Memory as usize].lock().units[Purpose::Body as usize]
    }

    /// Returns the bytes of the large responses that clients have not read yet.
    pub fn response_bytes(&self) -> usize {
        self.pools[Pool::Memory as usize].lock().units[Purpose::Response as usize]
    }

    pub fn rejected(&self, limit: Limit) -> u64 {
        self.rejected[limit as usize].load(Ordering::Relaxed)
    }

    pub fn waiting(&self) -> usize {
        Arc::strong_count(&self.waiting) - 1
    }

    /// Returns the permit of work that needs no admission here: a watch, or a request that another node admitted.
    pub fn forwarded(self: &Arc<Self>, account: Option<&Account>) -> Permit {
        self.permit(account, Demand::new(Priority::Exempt, 0))
    }
}

#[cfg(test)]
mod admission_test;
