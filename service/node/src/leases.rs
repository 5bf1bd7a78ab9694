//! The leader's deadlines in real time: follows the state, renews sessions, and proposes expiries.
//!
//! The bookkeeping is `core::deadlines`, which knows no clock. This module gives it one (monotonic), feeds it every event in
//! order, and turns what is due into entries. Only such an entry ends a session; nothing here does.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::deadlines::{Deadlines, Renewal};
use holdfast_core::domain::{Change, ClaimRef, ClaimView, Command, Event, Expire, SessionRef, WaitRef};
use holdfast_core::{LeaderId, Revision, SessionId, limits};
use holdfast_error::ServiceError;
use holdfast_raft::{Handle, Pacer, ProposeError, ReadError};
use holdfast_runtime::awake::AwakeClock;
use holdfast_runtime::scheduling::next_tick;
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::Instant;

use crate::revoking::Revoking;

/// The deadlines are checked at least this often.
const CHECK_PERIOD: Duration = Duration::from_millis(100);
/// A shorter stall is usual on a busy machine, and costs neither a session nor the leadership.
const STALL_WARNING_MIN: Duration = Duration::from_secs(1);
/// The longest pause that a large expiry leaves to clients. It delays the next expiry, for which a lock may be waiting.
const EXPIRY_PAUSE_MAX: Duration = Duration::from_millis(50);
/// An idle leader moves the replicated clock this often, for the records that age by it.
const TICK_PERIOD: Duration = Duration::from_secs(60);
/// The same during the last hour of a hold or lock delay. A node that restarts and then leads knows only the time of the last
/// entry, so the hold ends that much later.
const HOLD_TICK_MS: u64 = 1_000;
/// How long the loop pauses after a proposal that was rejected.
const REJECTED_PAUSE: Duration = Duration::from_millis(50);
/// The time after which a session is due again if the disks had no space for the history of its keys.
const POSTPONED_MS: u64 = 2_000;
/// How long a keepalive waits for this node to have followed its own state.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a keepalive waits for committed entries to be applied. It is short, so that a slow disk costs no lease.
const APPLY_TIMEOUT: Duration = Duration::from_millis(50);
/// The renewals in flight for requests with several sessions. More would delay the keepalives that leases depend on.
const SHARED_RENEWALS_MAX: usize = 1_024;
/// The queue timeout of such a request.
const SHARED_TIMEOUT: Duration = Duration::from_secs(1);

/// The deadlines of one node, filled while it leads. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Leases {
    inner: Arc<Inner>,
}

struct Inner {
    origin: Instant,
    clock: Arc<AwakeClock>,
    shared: Semaphore,
    current: Mutex<Current>,
    followed: watch::Sender<Followed>,
    revoking: Revoking,
}

#[derive(Default)]
struct Current {
    leadership: Option<LeaderId>,
    deadlines: Deadlines,
    /// The revision that the deadlines were rebuilt from. They include the events up to it.
    rebuilt_at: Revision,
    pending: Option<PendingExpiry>,
    /// The long pauses of the process that the deadlines allow for.
    pauses: Duration,
}

/// An expiry that was proposed and is not settled. There is one at a time, and it is proposed until it is.
struct PendingExpiry {
    expire: Expire,
    /// Whether the outcome of an attempt is unknown. It may still be applied, and spare some of its sessions. Only the
    /// outcome of a later attempt settles both: its entry is behind the other one.
    is_unknown: bool,
}

/// How far the deadlines follow the state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Followed {
    leadership: Option<LeaderId>,
    revision: Revision,
    /// Counts the expiries that have an outcome.
    settled: u64,
}

/// An acknowledged keepalive.
#[derive(Debug, Serialize, Deserialize)]
pub struct Renewed {
    /// The session's time to live in milliseconds.
    pub ttl_ms: u64,
    /// The time that is left, counted from the receipt of the keepalive.
    pub remaining_ms: u64,
    /// The session's held and queued claims.
    pub claims: Vec<ClaimView>,
    /// The revision that the claims reflect.
    pub revision: Revision,
}

/// Returns whether a tick should delete expired ids, so that the next clients do not wait for that. A busy leader needs none,
/// because every entry deletes some.
fn should_forget(handle: &Handle) -> bool {
    let applied = handle.applied();
    applied.has_expired_ids && !applied.operating.is_retired && handle.proposals_pending() == 0
}

impl Leases {
    pub(crate) fn new(clock: Arc<AwakeClock>) -> Self {
        let inner = Inner {
            origin: Instant::now(),
            clock,
            shared: Semaphore::new(SHARED_RENEWALS_MAX),
            current: Mutex::default(),
            followed: watch::Sender::default(),
            revoking: Revoking::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Locks the deadlines, and first moves them by any new pause. Otherwise sessions would expire whose keepalives are still
    /// unread because of it. Read the time before this, so that it includes every pause before that time.
    fn current(&self) -> MutexGuard<'_, Current> {
        let mut current = self.inner.current.lock();
        let pauses = self.inner.clock.read().long_pauses;
        let pause = pauses - std::mem::replace(&mut current.pauses, pauses);
        if !pause.is_zero() && current.leadership.is_some() {
            let stall_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
            current.deadlines.stall(stall_ms);
            let message = "leader was stalled; extending all session deadlines by the length of the stall";
            if pause < STALL_WARNING_MIN {
                tracing::info!(stall_ms, "{message}");
            } else {
                tracing::warn!(stall_ms, "{message}");
            }
        }
        current
    }

    /// Returns the leadership that the deadlines belong to.
    pub(crate) fn leadership(&self) -> Option<LeaderId> {
        self.inner.current.lock().leadership
    }

    /// This node's monotonic clock, in milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.inner.origin.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Waits a limited time until this many sessions may be renewed together.
    pub(crate) async fn admit_shared(&self, sessions: usize) -> Option<SemaphorePermit<'_>> {
        let turn = self.inner.shared.acquire_many(u32::try_from(sessions).ok()?);
        tokio::time::timeout(SHARED_TIMEOUT, turn).await.ok()?.ok()
    }

    pub(crate) fn revoking(&self) -> &Revoking {
        &self.inner.revoking
    }

    /// Returns the time that a session has left, if this node is the leader.
    pub(crate) fn remaining_ms(&self, session: &SessionId) -> Option<u64> {
        let current = self.current();
        current.leadership?;
        current.deadlines.remaining_ms(session, self.now_ms())
    }

    pub(crate) fn on_events(&self, events: &[Event], revision: Revision) {
        log_grants(events);
        let now_ms = self.now_ms();
        let mut current = self.current();
        if current.leadership.is_some() {
            let rebuilt_at = current.rebuilt_at;
            for event in events.iter().filter(|event| rebuilt_at < event.revision) {
                current.deadlines.on_event(event, now_ms);
            }
        }
        drop(current);
        // The revision is published last, because `wait_followed` promises that the deadlines include it.
        self.inner.followed.send_modify(|followed| followed.revision = followed.revision.max(revision));
    }

    /// Begins or ends a leadership: every session gets its full time again.
    pub(crate) fn lead(&self, handle: &Handle, leadership: Option<LeaderId>) {
        let rebuilt = leadership.map(|leader| {
            let now_ms = self.now_ms();
            handle.read(|view| Ok((leader, view.meta()?.revision, Deadlines::rebuild(view, now_ms)?)))
        });

        let mut current = self.current();
        let pauses = current.pauses;
        let outdated =
            current.pending.take().filter(|_| seeded_bugs::active(SeededBug::ExpiryWithoutLeaderCheck));
        *current = match rebuilt {
            Some(Ok((leader, rebuilt_at, deadlines))) => {
                Current { leadership: Some(leader), deadlines, rebuilt_at, ..Current::default() }
            }
            Some(Err(error)) => {
                tracing::error!(
                    %error,
                    "failed to load sessions; no session expires until the next leader election"
                );
                Current::default()
            }
            None => Current::default(),
        };
        current.pending = outdated;
        current.pauses = pauses;
        let leadership = current.leadership;
        let revision = current.rebuilt_at;
        drop(current);
        self.inner.followed.send_modify(|followed| {
            followed.leadership = leadership;
            followed.revision = followed.revision.max(revision);
        });
    }

    /// Waits until the deadlines of the present leadership have followed the state to a revision.
    async fn wait_followed(&self, handle: &Handle, revision: Revision) -> Result<(), ReadError> {
        let mut followed = self.inner.followed.subscribe();
        let reached = followed.wait_for(|followed| {
            followed.leadership.is_some()
                && followed.leadership == handle.status().leading
                && revision <= followed.revision
        });
        match tokio::time::timeout(FOLLOW_TIMEOUT, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ReadError::NotLeading),
        }
    }

    /// Renews a session from the receipt of a keepalive. Returns `None` if the response must wait for this node's disk, and
    /// `may_wait_for_disk` does not allow that. `read_claims` returns its claims and their revision, if it is live and may be renewed.
    ///
    /// # Errors
    /// The keepalive must not be acknowledged.
    pub(crate) async fn keepalive<F: Future<Output = Result<(Vec<ClaimView>, Revision), ServiceError>>>(
        &self,
        handle: &Handle,
        read_claims: impl Fn() -> F,
        session: &SessionId,
        received_at_ms: u64,
        may_wait_for_disk: bool,
    ) -> Result<Option<Renewed>, ServiceError> {
        let revoked = self.revoking().pending();
        loop {
            // The count is read before the renewal is tried, so an expiry that settles in between still ends the wait below.
            let mut followed = self.inner.followed.subscribe();
            let settled = followed.borrow_and_update().settled;
            let committed = if seeded_bugs::active(SeededBug::KeepaliveFromMemory) {
                0
            } else {
                // A round that began after the keepalive came: only a leader that still leads may promise more time.
                handle.confirm_unbroken_leadership().await?
            };
            // A follower may have applied more than this node, and shown that to a client.
            let is_current = handle.wait_applied_for(committed, APPLY_TIMEOUT).await;
            let (claims, revision) = read_claims().await?;

            // The deadlines lag the state, and may not have the session that was just read.
            self.wait_followed(handle, revision).await?;
            let renewal = self.current().deadlines.renew(session, received_at_ms);
            match renewal {
                Renewal::Renewed { ttl_ms } => {
                    let (mut claims, revision) =
                        if is_current || claims.iter().all(|claim| claim.token.is_some()) {
                            (claims, revision)
                        } else if !may_wait_for_disk {
                            return Ok(None);
                        } else {
                            // A client that knows of its grant would take a queued claim for a lost lock.
                            handle.confirm_leadership().await?;
                            read_claims().await?
                        };
                    claims.retain(|claim| !revoked.iter().any(|revoked| revoked.ends(session, claim)));
                    let remaining_ms = self.remaining_ms(session).unwrap_or(0);
                    return Ok(Some(Renewed { ttl_ms, remaining_ms, claims, revision }));
                }
                Renewal::Expiring if !may_wait_for_disk => return Ok(None),
                // The entry that names the session decides; the keepalive waits for it.
                Renewal::Expiring => {
                    let outcome = followed.wait_for(|followed| {
                        followed.settled != settled || followed.leadership != handle.status().leading
                    });
                    match tokio::time::timeout(FOLLOW_TIMEOUT, outcome).await {
                        Ok(Ok(_)) => {}
                        Ok(Err(_)) | Err(_) => return Err(ReadError::NotLeading.into()),
                    }
                }
                // It ended after the read.
                Renewal::Unknown => {}
            }
        }
    }

    /// Counts a request that waits for a claim, until the returned value is dropped. Returns `None` if the claim is
    /// not queued.
    ///
    /// # Errors
    /// [`ReadError::NotLeading`] when this node no longer leads.
    pub(crate) async fn open_wait(
        &self,
        handle: &Handle,
        wait: &WaitRef,
    ) -> Result<Option<OpenWait>, ReadError> {
        self.wait_followed(handle, wait.enqueued).await?;
        let is_queued = self.current().deadlines.wait_open(&wait.claim);
        Ok(is_queued.then(|| OpenWait { leases: self.clone(), claim: wait.claim.clone() }))
    }

    /// Proposes the expiries that are due, and the ticks of the replicated clock. A job of the leader.
    pub(crate) async fn expire(&self, handle: &Handle) {
        let mut last_tick = Instant::now();
        let mut is_forgetting = false;
        loop {
            if !std::mem::take(&mut is_forgetting) {
                tokio::time::sleep_until(self.next_check()).await;
            }
            let Some(leader) = handle.status().leading else { continue };
            let due = if handle.is_retired() { None } else { self.due(leader, self.now_ms()) };
            if let Some(expire) = due {
                let postponed = handle.sessions_without_space(&expire.sessions).await;
                let Some(expire) = self.postpone(expire, &postponed) else { continue };
                let mut pacer = Pacer::new(handle);
                self.propose(handle, expire).await;
                pacer.pause_at_most(handle, EXPIRY_PAUSE_MAX).await;
                last_tick = Instant::now();
            } else if last_tick.elapsed() >= TICK_PERIOD || self.needs_tick(handle) || should_forget(handle) {
                last_tick = Instant::now();
                match handle.propose(Command::Tick, None).await {
                    Ok(_) => is_forgetting = should_forget(handle),
                    Err(error) => {
                        tracing::debug!(%error, "failed to propose a clock tick");
                        tokio::time::sleep(REJECTED_PAUSE).await;
                    }
                }
            }
        }
    }

    fn next_check(&self) -> Instant {
        let tick = next_tick(CHECK_PERIOD);
        let due = self.current().deadlines.next_due();
        let wait = due.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(self.now_ms()).max(1)));
        wait.map_or(tick, |wait| tick.min(Instant::now() + wait.min(CHECK_PERIOD)))
    }

    /// Returns the expiry to propose: the pending one, or else one for the deadlines that have passed.
    fn due(&self, leader: LeaderId, now_ms: u64) -> Option<Expire> {
        let mut current = self.current();
        if current.leadership != Some(leader) {
            return None;
        }
        if current.pending.is_none() {
            let due = current.deadlines.due(leader, now_ms);
            current.pending = due.map(|expire| PendingExpiry { expire, is_unknown: false });
        }
        current.pending.as_ref().map(|pending| pending.expire.clone())
    }

    /// Leaves sessions out of the pending expiry, so that they do not hold up the others. Returns what is left to propose.
    fn postpone(&self, mut expire: Expire, sessions: &[SessionRef]) -> Option<Expire> {
        let due_ms = self.now_ms() + POSTPONED_MS;
        let mut current = self.current();
        // An attempt with an unknown outcome may still end them, so they must not become renewable.
        let is_unsent = |pending: &PendingExpiry| !pending.is_unknown && pending.expire == expire;
        if sessions.is_empty() || !current.pending.as_ref().is_some_and(is_unsent) {
            return Some(expire);
        }

        for session in sessions {
            current.deadlines.postpone(session, due_ms);
        }
        expire.sessions.retain(|session| !sessions.contains(session));
        let left = Some(expire).filter(|expire| !expire.sessions.is_empty() || !expire.waits.is_empty());
        current.pending = left.clone().map(|expire| PendingExpiry { expire, is_unknown: false });
        drop(current);
        // This wakes the keepalives that wait for the postponed sessions, which are renewable again.
        self.inner.followed.send_modify(|followed| followed.settled += 1);
        left
    }

    /// Counts the outcome of the pending expiry as unknown until an attempt says otherwise, because the job can be dropped while it
    /// waits. Returns whether that of an earlier attempt is unknown too.
    fn begin_attempt(&self) -> bool {
        self.current()
            .pending
            .as_mut()
            .is_some_and(|pending| std::mem::replace(&mut pending.is_unknown, true))
    }

    /// An attempt will certainly never be applied. That says nothing of an earlier one.
    fn rejected(&self, expire: &Expire, was_unknown: bool) {
        if !was_unknown && !seeded_bugs::active(SeededBug::ExpiryWithoutLeaderCheck) {
            self.settled(expire);
        }
    }

    async fn propose(&self, handle: &Handle, expire: Expire) {
        let was_unknown = self.begin_attempt();
        match handle.propose(Command::Expire(expire.clone()), None).await {
            Ok(applied) => {
                if let Ok(ended) = &applied.outcome {
                    tracing::debug!(?ended, "applied expiry");
                }
                // Settling makes the surviving sessions renewable. The deadlines must first have seen the entry's events, or a
                // keepalive could be acknowledged for a session that has ended.
                if self.wait_followed(handle, applied.revision).await.is_ok() {
                    self.settled(&expire);
                }
            }
            Err(
                error @ (ProposeError::NotLeading
                | ProposeError::NoQuorum
                | ProposeError::Overloaded
                | ProposeError::DiskReserve
                | ProposeError::DiskExhausted
                | ProposeError::LevelUnsupported(_)
                | ProposeError::Retired
                | ProposeError::TooLarge { .. }),
            ) => {
                tracing::debug!(%error, "expiry proposal rejected");
                self.rejected(&expire, was_unknown);
                tokio::time::sleep(REJECTED_PAUSE).await;
            }
            Err(ProposeError::Unknown { .. }) if seeded_bugs::active(SeededBug::ExpiryOutcomeForgotten) => {
                self.settled(&expire)
            }
            Err(ProposeError::Unknown { reason }) => {
                tracing::debug!(reason, "outcome of expiry proposal is unknown");
            }
        }
    }

    fn settled(&self, expire: &Expire) {
        let mut current = self.current();
        current.pending = None;
        current.deadlines.settled(expire);
        drop(current);
        self.inner.followed.send_modify(|followed| followed.settled += 1);
    }

    /// Returns whether a hold, a lock delay or the quiet period needs the replicated clock to move.
    fn needs_tick(&self, handle: &Handle) -> bool {
        let applied = handle.applied();
        if applied.operating.is_retired {
            return false;
        }
        let quiet_until = Some(applied.operating.quiet_until).filter(|until| applied.time < *until);
        match handle.read(|view| Ok(view.next_lock_delay()?.into_iter().chain(quiet_until).min())) {
            Ok(Some(due)) => {
                let now = handle.log_time();
                let is_near = due.ms_since(now) <= limits::LOCK_DELAY_MS_MAX;
                due <= now || (is_near && now.ms_since(applied.time) >= HOLD_TICK_MS)
            }
            Ok(None) => false,
            Err(error) => {
                tracing::error!(%error, "failed to read lock delays");
                false
            }
        }
    }
}

/// Writes the grants to the log, before any waiter is woken.
fn log_grants(events: &[Event]) {
    for event in events {
        if let Change::ClaimGranted { claim, session, mode: _, token } = &event.change {
            tracing::debug!(
                namespace = claim.lock.namespace.as_str(),
                lock = claim.lock.lock.as_str(),
                claim = claim.claim.as_str(),
                session = session.as_str(),
                fencing_token = token.as_u64(),
                "granted"
            );
        }
    }
}

/// A request that waits for a queued claim.
#[must_use = "dropping it ends the wait"]
pub(crate) struct OpenWait {
    leases: Leases,
    claim: ClaimRef,
}

impl OpenWait {
    /// Renews the session that the waiting claim made: the waiting request shows that its client is alive.
    pub(crate) fn renew(&self, session: &SessionId, received_at_ms: u64) {
        // A session that is expiring or gone is not saved by a wait.
        let _: Renewal = self.leases.current().deadlines.renew(session, received_at_ms);
    }
}

impl Drop for OpenWait {
    fn drop(&mut self) {
        let now_ms = self.leases.now_ms();
        self.leases.current().deadlines.wait_closed(&self.claim, now_ms);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_core::deadlines::Renewal;
    use holdfast_core::domain::{Change, Event};
    use holdfast_core::{LeaderId, NodeId, Revision, SessionId, Term};

    use super::{Arc, AwakeClock, Instant, Leases, SHARED_RENEWALS_MAX};

    fn leases() -> Leases {
        Leases::new(Arc::new(AwakeClock::new(Instant::now())))
    }

    #[tokio::test]
    async fn shared_renewals_beyond_the_limit_wait_for_capacity_or_time_out() {
        let leases = leases();
        let most = leases.admit_shared(SHARED_RENEWALS_MAX - 1).await.unwrap();
        assert!(leases.admit_shared(2).await.is_none());
        assert!(leases.admit_shared(1).await.is_some(), "a request that timed out keeps nothing");
        let (waited, ()) = tokio::join!(biased; leases.admit_shared(2), async { drop(most) });
        assert!(waited.is_some());
    }

    #[test]
    fn a_late_reading_of_the_clock_moves_the_deadlines_first() {
        let leases = Leases::new(Arc::new(AwakeClock::new(Instant::now() - Duration::from_secs(600))));
        let leader = LeaderId { term: Term(1), node: NodeId::new(1).unwrap() };
        let change = Change::SessionCreated { id: SessionId::new("a").unwrap(), ttl_ms: 0, made_by: None };
        // The session is from before the pause, so this must not read the clock.
        let mut current = leases.inner.current.lock();
        current.leadership = Some(leader);
        current.deadlines.on_event(&Event { revision: Revision::new(2), change }, 0);
        drop(current);

        let now_ms = leases.now_ms();
        assert_eq!(leases.due(leader, now_ms), None);
        assert!(leases.due(leader, now_ms + 601_000).is_some());
    }

    #[test]
    fn an_expiry_with_an_unknown_outcome_is_proposed_again_until_a_later_entry_settles_it() {
        let leases = leases();
        let leader = LeaderId { term: Term(1), node: NodeId::new(1).unwrap() };
        leases.current().leadership = Some(leader);
        let id = SessionId::new("a").unwrap();
        let revision = Revision::new(2);
        // Its time is over as soon as it begins.
        let change = Change::SessionCreated { id: id.clone(), ttl_ms: 0, made_by: None };
        leases.on_events(&[Event { revision, change }], revision);
        let renew = || leases.current().deadlines.renew(&id, 0);

        let expire = leases.due(leader, leases.now_ms()).unwrap();
        leases.rejected(&expire, leases.begin_attempt());
        assert_eq!(renew(), Renewal::Renewed { ttl_ms: 0 }, "no expiry is pending");

        assert_eq!(leases.due(leader, leases.now_ms()).as_ref(), Some(&expire));
        // Its job is dropped, or its outcome is unknown.
        leases.begin_attempt();
        assert_eq!(leases.due(leader, leases.now_ms()).as_ref(), Some(&expire));
        leases.rejected(&expire, leases.begin_attempt());
        assert_eq!(renew(), Renewal::Expiring, "the first attempt may still be applied");

        assert_eq!(leases.due(leader, leases.now_ms()).as_ref(), Some(&expire));
        leases.settled(&expire);
        assert_eq!(renew(), Renewal::Renewed { ttl_ms: 0 }, "the entries left it alive");
    }
}
