//! One acquire, from its first request to a guard, as a state machine.
//!
//! ```text
//!   StartSession ─▶ NewClaim ─▶ AwaitTurn ─▶ Send ─▶ EnsureLease ─▶ guard
//!        ▲             ▲            ▲          │         │
//!        │             │            └──────────┤         │    only other tasks of the session are in its way
//!        │             └───────────────────────┴─────────┤    the claim has ended
//!        └───────────────────────────────────────────────┘    a session that it has started has ended
//! ```
//!
//! Whatever may exist on the server has a [`CleanUp`] in the machine, so an error or a dropped future leaves nothing behind.
//! [`Client::send_acquire`](crate::client::Client) repeats the calls of one claim, and the transport retries each call.

use std::time::Duration;

use serde_json::json;

use super::LockRequest;
use crate::{
    Applied, ErrorCode, Problem,
    claims::{ClaimRequest, ClaimView, ContestKind},
    client::{
        ClientError, LockGuard, ProtocolError, Session, SessionBuilder,
        acquire::AcquireCall,
        claims::ClaimAddress,
        clean_up::{CleanUp, OnDrop},
        client_name,
        guard::LeaseOwner,
        holds::undecided,
        lease::WatchedClaim,
        millis, random_id, read_json,
        replaced::cluster_of,
        session::{KeepaliveHandle, lease_ended},
        transport::CallResponse,
        turns::SessionTurn,
        wait::Wait,
    },
    lock_sets::{HeldLock, LockSetRequest, LockSetView, SetLock},
    path,
    sessions::ClaimRef,
};

/// The pause before a waiter whose claim or session has ended queues again.
const REQUEUE_PAUSE: Duration = Duration::from_millis(50);

/// A response that reports a claim as held.
struct Grant {
    session: String,
    locks: Vec<HeldLock>,
    reply: CallResponse,
}

/// A claim that may exist on the server.
struct Claim {
    address: ClaimAddress,
    clean_up: CleanUp,
    /// Whether a request that was rejected for the other tasks of its session may have had an effect.
    is_undecided: bool,
}

enum Step {
    StartSession(SessionBuilder),
    NewClaim,
    /// Waits until no other task of the session is ahead. After a rejection, it first waits for a change among those.
    AwaitTurn {
        claim: Claim,
        was_rejected: bool,
    },
    Send(Claim),
    EnsureLease(Claim, Grant),
    /// The claim was not granted, or its outcome is unknown.
    Failed(Claim, ClientError),
    Done(LockGuard),
}

/// The state that outlasts a claim. The fields are dropped in the order of their deletion.
pub(super) struct Acquisition<'a> {
    request: &'a LockRequest,
    /// The settings of the sessions that it starts, if it does.
    settings: Option<SessionBuilder>,
    wait: Wait,
    /// Whether the present claim, and the present session, began after the end of the wait. Nothing replaces such a one.
    is_last_claim: bool,
    is_last_session: bool,
    turn: Option<SessionTurn>,
    /// `None` if the claim creates its own.
    session: Option<Session>,
    /// The deletion of the session that it has started, and of the one before.
    started: Option<CleanUp>,
    previous: Option<CleanUp>,
}

impl<'a> Acquisition<'a> {
    pub(super) fn new(request: &'a LockRequest, settings: Option<SessionBuilder>) -> Self {
        let session = request.session.clone().filter(|_| settings.is_none());
        let wait = Wait::start(request.wait);
        Self {
            request,
            settings,
            wait,
            is_last_claim: false,
            is_last_session: false,
            turn: None,
            session,
            started: None,
            previous: None,
        }
    }

    pub(super) async fn run(mut self) -> Result<(Option<Session>, LockGuard), ClientError> {
        let request = self.request;
        if !request.also.is_empty()
            && (request.target.kind != ContestKind::Lock || !request.min_hold.is_zero())
        {
            let detail = "a lock set cannot have a minimum hold or contain an election";
            return Err(Problem::new(ErrorCode::InvalidField, detail).into());
        }
        let mut step = self.settings.clone().map_or(Step::NewClaim, Step::StartSession);
        loop {
            let next = match step {
                Step::StartSession(settings) => Box::pin(self.start_session(settings)).await,
                Step::NewClaim => {
                    let claim = self.open_claim(request.claim.clone().unwrap_or_else(random_id));
                    Ok(Step::AwaitTurn { claim, was_rejected: false })
                }
                Step::AwaitTurn { claim, was_rejected } => Ok(self.await_turn(claim, was_rejected).await),
                Step::Send(claim) => Ok(Box::pin(self.send(claim)).await),
                Step::EnsureLease(claim, grant) => {
                    Box::pin(self.make_guard(claim, grant)).await.map(Step::Done)
                }
                Step::Failed(mut claim, error) => {
                    let error = if claim.is_undecided { undecided(error) } else { error };
                    claim.clean_up.settle(&error).await;
                    Err(error)
                }
                Step::Done(guard) => {
                    self.started.iter_mut().for_each(CleanUp::disarm);
                    return Ok((self.session, guard.with_turn(self.turn)));
                }
            };
            step = match next {
                Ok(step) => step,
                Err(error) => {
                    let step = self.after(error)?;
                    tokio::time::sleep(REQUEUE_PAUSE).await;
                    self.wait.update();
                    step
                }
            };
        }
    }

    /// Returns the step that follows the end of a claim or a session. Any other error ends the acquire.
    fn after(&mut self, error: ClientError) -> Result<Step, ClientError> {
        // An id can be used only once.
        if self.request.claim.is_some() {
            return Err(error);
        }
        let has_claim_ended = error.code() == Some(ErrorCode::ClaimEnded);
        let has_session_ended = has_session_ended(&error);
        let can_claim = match self.session {
            Some(_) => has_claim_ended,
            // The next claim creates another session, unless this machine must start that.
            None => self.settings.is_none() && (has_claim_ended || has_session_ended),
        };
        if can_claim && !self.is_last_claim {
            return Ok(Step::NewClaim);
        }
        let can_start = !self.is_last_session && (has_claim_ended || has_session_ended);
        let Some(settings) = self.settings.clone().filter(|_| can_start) else { return Err(error) };
        self.turn = None;
        self.session = None;
        // A session that seems to have ended may have survived an outage, with its claim, so its deletion waits until the next one
        // has started. After the end of a claim, the deletion opens a lock that was forced.
        let ended = self.started.take().filter(|_| has_session_ended);
        self.previous = self.previous.take().or(ended);
        Ok(Step::StartSession(settings))
    }

    /// Creates a session, and in the same request the claim of a single lock. That request does not wait for the lock, because
    /// nothing renews the session yet.
    async fn start_session(&mut self, settings: SessionBuilder) -> Result<Step, ClientError> {
        let Self { request, wait, .. } = *self;
        self.is_last_session = wait.is_over();
        let id = random_id();
        let clean_up = self.started.insert(CleanUp::new(&request.client, path::session(&id), OnDrop::Delete));
        let starting = async {
            if !request.also.is_empty() || request.claim.is_some() {
                return Ok((settings.start_generated(id, wait).await?, None));
            }
            let claim = random_id();
            let address = ClaimAddress::new(request.target.clone(), claim.clone());
            let mut call = request.call(&address, Some(&id));
            call.body["new_session"] = json!(settings.request());
            let reply = request.client.during(wait).send(call.call(Duration::ZERO, wait.is_try())).await?;
            let session = settings.start_after(id, &reply, wait).await?;
            let grant = (reply.wire.status != 202).then(|| request.grant_of(&address, reply)).transpose()?;
            Ok::<_, ClientError>((session, Some((claim, grant))))
        };
        let (session, sent) = match starting.await {
            Ok(started) => started,
            // The session stays when its claim is rejected.
            Err(error) if error.code().is_some_and(|code| (402..500).contains(&code.status())) => {
                return Err(error);
            }
            Err(error) => {
                clean_up.settle(&error).await;
                return Err(error);
            }
        };
        self.session = Some(session);
        self.previous = None;
        self.wait.update();
        Ok(match sent.map(|(id, grant)| (self.open_claim(id), grant)) {
            None => Step::NewClaim,
            Some((claim, None)) => Step::AwaitTurn { claim, was_rejected: false },
            Some((claim, Some(grant))) => Step::EnsureLease(claim, grant),
        })
    }

    /// Takes on the duty to delete a claim. The first claim in a session also joins the tasks that share that.
    fn open_claim(&mut self, id: String) -> Claim {
        let LockRequest { client, target, also, share, claim, .. } = self.request;
        self.is_last_claim = self.wait.is_over();
        let on_drop = match &self.session {
            Some(session) => {
                self.turn.get_or_insert_with(|| {
                    session.users().join(target.with_siblings(also), share.0.is_none())
                });
                OnDrop::DeleteIn(session.clone())
            }
            None if claim.is_some() => OnDrop::Keep,
            None => OnDrop::Delete,
        };
        let address = ClaimAddress { also: also.clone(), ..ClaimAddress::new(target.clone(), id) };
        Claim { clean_up: CleanUp::new(client, address.path(), on_drop), address, is_undecided: false }
    }

    async fn await_turn(&mut self, claim: Claim, was_rejected: bool) -> Step {
        let Some((session, turn)) = self.session.as_ref().zip(self.turn.as_mut()) else {
            return Step::Send(claim);
        };
        match while_live(Some(session), turn.wait(&mut self.wait, was_rejected)).await {
            Ok(()) => Step::Send(claim),
            Err(error) => Step::Failed(claim, error),
        }
    }

    async fn send(&self, mut claim: Claim) -> Step {
        let Self { request, wait, session, turn, .. } = self;
        let call = AcquireCall {
            release: request.release.clone(),
            wait: Wait::start(wait.left),
            holding: turn.as_ref().filter(|_| !wait.is_try()).map(SessionTurn::holding),
            is_queued: turn.as_ref().map(SessionTurn::queued_flag).unwrap_or_default(),
            ttl: Some(session.as_ref().map_or(request.ttl, |session| session.lease().ttl())),
            ..request.call(&claim.address, session.as_ref().map(Session::id))
        };
        let reply = while_live(session.as_ref(), request.client.send_acquire(call)).await;
        match reply.and_then(|reply| request.grant_of(&claim.address, reply)) {
            Ok(grant) => Step::EnsureLease(claim, grant),
            Err(error) if turn.as_ref().is_some_and(|turn| turn.waits_for_others(&error)) => {
                claim.is_undecided |= error.applied() != Applied::No;
                Step::AwaitTurn { claim, was_rejected: true }
            }
            Err(error) => Step::Failed(claim, error),
        }
    }

    async fn make_guard(
        &self,
        Claim { address, mut clean_up, .. }: Claim,
        grant: Grant,
    ) -> Result<LockGuard, ClientError> {
        let LockRequest { client, max_hold, .. } = self.request;
        let claim = WatchedClaim::new(address, grant.locks.clone(), client.clock().now(), *max_hold);
        let cluster = cluster_of(&grant.reply.wire.headers).map(ToOwned::to_owned);
        match self.request.ensure_lease(&claim, grant, self.session.as_ref(), self.wait).await {
            Ok(owner) => {
                clean_up.disarm();
                Ok(LockGuard::new(client, claim, owner).granted_by(cluster.as_deref()))
            }
            Err(error) => {
                clean_up.delete_briefly().await;
                Err(error)
            }
        }
    }
}

impl LockRequest {
    fn grant_of(&self, address: &ClaimAddress, reply: CallResponse) -> Result<Grant, ClientError> {
        if self.also.is_empty() {
            if let ClaimView::Held(held) = read_json(&reply)?.value {
                let lock = HeldLock { name: self.target.name.clone(), fencing_token: held.fencing_token };
                return Ok(Grant { session: held.session, locks: vec![lock], reply });
            }
        } else if let LockSetView::Held(held) = read_json(&reply)?.value
            && address.names().all(|name| held.locks.iter().any(|lock| lock.name == *name))
        {
            return Ok(Grant { session: held.session, locks: held.locks, reply });
        }
        Err(ClientError::Protocol { status: reply.wire.status, detail: ProtocolError::State })
    }

    fn call(&self, address: &ClaimAddress, session: Option<&str>) -> AcquireCall {
        let (mode, permits, of) = self.share;
        let session = session.map(ToOwned::to_owned);
        if let Some(session) = session.clone().filter(|_| !self.also.is_empty()) {
            let locks =
                address.names().map(|name| SetLock { name: name.clone(), mode, permits, of }).collect();
            let request =
                LockSetRequest { session, locks, label: self.label.clone(), ..LockSetRequest::default() };
            return AcquireCall::of_set(address.path(), &request);
        }
        let is_anonymous = session.is_none() && self.claim.is_none();
        let request = ClaimRequest {
            ttl_ms: session.is_none().then(|| millis(self.ttl)),
            session,
            label: self.label.clone().or_else(|| is_anonymous.then(|| client_name().to_owned())),
            mode,
            permits,
            of,
            ..ClaimRequest::default()
        };
        let call = AcquireCall::of_claim(address.path(), &request).with_min_hold(self.min_hold);
        AcquireCall { on_queued: self.on_queued.clone(), ..call }
    }

    /// Ensures that the granted claim has a lease with a known start, sending a keepalive if necessary.
    async fn ensure_lease(
        &self,
        claim: &WatchedClaim,
        grant: Grant,
        session: Option<&Session>,
        wait: Wait,
    ) -> Result<LeaseOwner, ClientError> {
        let owner = match session {
            Some(session) => {
                if !grant.reply.is_fresh() {
                    ensure_held(claim, &while_live(Some(session), session.renew_during(wait)).await?.claims)?;
                }
                LeaseOwner::Given(session.clone())
            }
            None if grant.reply.is_fresh() => {
                let handle =
                    KeepaliveHandle::start(&self.client, &grant.session, self.ttl, grant.reply.sent_at);
                LeaseOwner::Own { session: grant.session, handle }
            }
            None => {
                let (handle, view) =
                    KeepaliveHandle::start_by_keepalive(&self.client, &grant.session, self.ttl, wait).await?;
                ensure_held(claim, &view.claims)?;
                LeaseOwner::Own { session: grant.session, handle }
            }
        };
        if owner.lease().remaining().is_zero() { Err(lease_ended()) } else { Ok(owner) }
    }
}

/// Runs the calls of an acquire until its session is lost, if it has one yet.
async fn while_live<T>(
    session: Option<&Session>,
    calls: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let Some(session) = session else { return calls.await };
    if !session.is_live() {
        return Err(lease_ended());
    }
    tokio::select! {
        biased;
        result = calls => result,
        _ = session.lost() => Err(undecided(lease_ended())),
    }
}

fn has_session_ended(error: &ClientError) -> bool {
    matches!(error.code(), Some(ErrorCode::SessionExpired | ErrorCode::SessionNotFound))
}

fn ensure_held(claim: &WatchedClaim, claims: &[ClaimRef]) -> Result<(), ClientError> {
    if claim.is_held_in(claims) {
        return Ok(());
    }
    let detail = "the claim was granted, but ended before the next keepalive";
    Err(Problem::new(ErrorCode::ClaimEnded, detail).into())
}
