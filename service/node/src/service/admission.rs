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

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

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
}

impl Limit {
    pub(crate) const ALL: [Self; 6] =
        [Self::Work, Self::Waits, Self::Bodies, Self::Responses, Self::Connections, Self::Backups];

    /// Returns the value of the limit's metric label.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Work => "places",
            Self::Waits => "waits",
            Self::Bodies => "bodies",
            Self::Responses => "answers",
            Self::Connections => "connections",
            Self::Backups => "backups",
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

/// The capacity of one node.
#[derive(Debug)]
pub struct Admission {
    work: Arc<Semaphore>,
    admin: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    backups: Arc<Semaphore>,
    bodies: Arc<Semaphore>,
    responses: Arc<Semaphore>,
    rejected: [AtomicU64; Limit::ALL.len()],
}

impl Default for Admission {
    fn default() -> Self {
        let pool = |permits| Arc::new(Semaphore::new(permits));
        Self {
            work: pool(WORK_MAX),
            admin: pool(ADMIN_MAX),
            waiting: pool(WAITING_MAX),
            scans: pool(SCANS_MAX),
            backups: pool(BACKUPS_MAX),
            bodies: pool(BODIES_BYTES_MAX),
            responses: pool(RESPONSES_BYTES_MAX),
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
        let until = Instant::now() + QUEUE_TIMEOUT;
        let mut held = Held::default();
        // Bytes first, so that no request holds a work permit while it queues for them.
        if SMALL_BYTES_MAX < body_bytes {
            held.body = Some(self.take(&self.bodies, body_bytes, until, Limit::Bodies).await?);
        }
        if let Some(pool) = self.pool(priority) {
            held.work = Some(self.take(pool, 1, until, Limit::Work).await?);
        }
        Ok(Permit { admission: Arc::clone(self), priority, held: Mutex::new(held) })
    }

    /// Counts a request that a limit rejects, and returns its error.
    pub fn reject(&self, limit: Limit) -> ServiceError {
        self.rejected[limit as usize].fetch_add(1, Ordering::Relaxed);
        ServiceError::Overloaded(limit.detail().to_owned())
    }

    /// Returns the bytes of the large request bodies that are being received or processed.
    pub fn body_bytes(&self) -> usize {
        BODIES_BYTES_MAX - self.bodies.available_permits()
    }

    /// Returns the bytes of the large responses that clients have not read yet.
    pub fn response_bytes(&self) -> usize {
        RESPONSES_BYTES_MAX - self.responses.available_permits()
    }

    pub(crate) fn rejected(&self, limit: Limit) -> u64 {
        self.rejected[limit as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn waiting(&self) -> usize {
        WAITING_MAX - self.waiting.available_permits()
    }

    /// Returns the permit to make a backup.
    pub(super) fn begin_backup(&self) -> Result<OwnedSemaphorePermit> {
        try_take(&self.backups, 1).ok_or_else(|| self.reject(Limit::Backups))
    }

    /// Waits for the permit to read many rows or to compare texts.
    pub(super) async fn begin_scan(&self) -> Result<OwnedSemaphorePermit> {
        self.take(&self.scans, 1, Instant::now() + RESUME_TIMEOUT, Limit::Work).await
    }

    const fn pool(&self, priority: Priority) -> Option<&Arc<Semaphore>> {
        match priority {
            Priority::Exempt => None,
            Priority::Admin => Some(&self.admin),
            Priority::Normal => Some(&self.work),
        }
    }

    /// Takes permits, first come first served.
    async fn take(
        &self,
        pool: &Arc<Semaphore>,
        permits: usize,
        until: Instant,
        limit: Limit,
    ) -> Result<OwnedSemaphorePermit> {
        if let Some(taken) = try_take(pool, permits) {
            return Ok(taken);
        }
        let queued = Arc::clone(pool).acquire_many_owned(u32::try_from(permits).unwrap_or(u32::MAX));
        let taken = tokio::time::timeout_at(until, queued).await;
        taken.ok().and_then(std::result::Result::ok).ok_or_else(|| self.reject(limit))
    }
}

fn try_take(pool: &Arc<Semaphore>, permits: usize) -> Option<OwnedSemaphorePermit> {
    Arc::clone(pool).try_acquire_many_owned(u32::try_from(permits).ok()?).ok()
}

/// The capacity of an admitted request.
#[derive(Debug)]
#[must_use = "dropping it returns the capacity"]
pub struct Permit {
    admission: Arc<Admission>,
    priority: Priority,
    held: Mutex<Held>,
}

/// Invariant: unless it is exempt, a request has a work permit, a wait permit, or both.
#[derive(Debug, Default)]
struct Held {
    work: Option<OwnedSemaphorePermit>,
    wait: Option<OwnedSemaphorePermit>,
    scan: Option<OwnedSemaphorePermit>,
    body: Option<OwnedSemaphorePermit>,
    /// Whether a body of unknown size outgrew the free capacity.
    is_body_rejected: bool,
    /// Bytes for a response that is being fetched from another node.
    response: Option<OwnedSemaphorePermit>,
}

impl Permit {
    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Raises the charge for a body of unknown size to the bytes `received` so far. Returns whether there was capacity.
    pub fn charge_body(&self, received: usize) -> bool {
        if received <= SMALL_BYTES_MAX {
            return true;
        }
        let mut held = self.held();
        let charged = held.body.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        match (try_take(&self.admission.bodies, received - charged), &mut held.body) {
            (Some(more), Some(body)) => body.merge(more),
            (Some(first), body @ None) => *body = Some(first),
            (None, _) => held.is_body_rejected = true,
        }
        !held.is_body_rejected
    }

    /// Returns whether [`Self::charge_body`] has failed.
    pub fn is_body_rejected(&self) -> bool {
        self.held().is_body_rejected
    }

    /// Reserves a wait permit while the request can still be rejected. Its body, which is parsed and dropped by then, stops
    /// counting: the wait can last an hour.
    pub(super) fn reserve_wait(&self) -> Result<()> {
        let mut held = self.held();
        if held.wait.is_none() {
            let wait = try_take(&self.admission.waiting, 1);
            held.wait = Some(wait.ok_or_else(|| self.admission.reject(Limit::Waits))?);
        }
        held.body = None;
        Ok(())
    }

    /// Returns the work permit, because the request only waits from here on. It keeps the permit if too many requests wait.
    pub fn begin_wait(&self) {
        let mut held = self.held();
        if held.work.is_some() && held.wait.is_none() {
            held.wait = try_take(&self.admission.waiting, 1);
        }
        if held.wait.is_some() {
            held.work = None;
        }
    }

    /// Awaits a future without a work permit, and then takes one again.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if no work permit becomes free in time.
    pub async fn while_waiting<T>(&self, waiting: impl Future<Output = T>) -> Result<T> {
        self.begin_wait();
        let value = waiting.await;
        let has_permit = self.held().work.is_some();
        if !has_permit && let Some(pool) = self.admission.pool(self.priority) {
            let work = self.admission.take(pool, 1, Instant::now() + RESUME_TIMEOUT, Limit::Work).await?;
            self.held().work = Some(work);
        }
        Ok(value)
    }

    /// Takes the scan permit for the rest of the request, which includes rendering the result.
    pub(super) async fn begin_scan(&self) -> Result<()> {
        let has_permit = self.held().scan.is_some();
        if !has_permit {
            let scan = self.admission.begin_scan().await?;
            self.held().scan = Some(scan);
        }
        Ok(())
    }

    /// Keeps a scan permit that was taken for this request.
    pub(super) fn keep_scan(&self, scan: Option<OwnedSemaphorePermit>) {
        self.held().scan = scan;
    }

    /// Reserves the bytes of a response before it is fetched from another node.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if they do not become free in time.
    pub async fn reserve_response(&self, bytes: usize) -> Result<()> {
        if SMALL_BYTES_MAX < bytes {
            let (admission, until) = (&self.admission, Instant::now() + QUEUE_TIMEOUT);
            let reserved = admission.take(&admission.responses, bytes, until, Limit::Responses).await?;
            self.held().response = Some(reserved);
        }
        Ok(())
    }

    /// Counts a large response until the returned permit is dropped. Returns `None` if there is no capacity.
    pub fn charge_response(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let reserved = self.held().response.take().filter(|reserved| bytes <= reserved.num_permits());
        reserved.or_else(|| try_take(&self.admission.responses, bytes))
    }
}

#[cfg(test)]
mod admission_test;
