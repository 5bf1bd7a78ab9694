//! The leader's part of an acquisition: it proposes the claim, and tracks the requests that wait for it on any node.

use holdfast_core::SessionId;
use holdfast_core::access::Requester;
use holdfast_core::domain::{ClaimRef, Command, Rejection, Success, WaitRef};
use serde::{Deserialize, Serialize};

use crate::service::acquire::ended;
use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation};
use crate::service::request::AccessRequest;
use crate::service::write::QUEUED_CLAIM_DELAY_MAX;
use crate::service::{Acquired, Acquisition, Positions, Result, Revised, Service, ServiceError, Tokens};

/// A request that waits for a claim.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::service) struct OpenRequest {
    /// Random, to tell apart the requests for one claim.
    pub(super) id: u64,
    pub(super) wait: WaitRef,
    pub(super) session: SessionId,
    /// Whether the claim created the session. The waiting request then renews it, because its client sends no keepalives yet.
    pub(super) is_own_session: bool,
}

impl Service {
    /// Returns the state of a claim from the result of its entry.
    #[expect(clippy::wildcard_enum_match_arm, reason = "every other result is a bug and reported as one")]
    fn acquired(&self, success: Success) -> Result<Acquired> {
        let held = |session, tokens, is_new| Acquired::Held {
            remaining_ms: self.leases.remaining_ms(&session),
            session,
            tokens,
            is_new,
        };
        let queued = |session, enqueued, positions| Acquired::Queued {
            remaining_ms: self.leases.remaining_ms(&session),
            session,
            enqueued,
            positions,
        };
        Ok(match success {
            Success::Held { token, session, granted } => held(session, Tokens::One(token), granted),
            Success::SetHeld { tokens, session, granted } => held(session, Tokens::Each(tokens), granted),
            Success::Queued { enqueued, session, position, holders, .. } => {
                queued(session, enqueued, Positions::One(position, holders))
            }
            Success::SetQueued { enqueued, session, positions, .. } => {
                queued(session, enqueued, Positions::Each(positions))
            }
            other => return Err(ServiceError::unexpected(&other)),
        })
    }

    /// Counts a waiting request for a limited time. Returns whether its claim is still queued.
    async fn open_request(&self, request: &OpenRequest) -> Result<bool> {
        let OpenRequest { id, wait, session, is_own_session } = request;
        let open = self.leases.open_wait(&self.raft, wait).await;
        let open =
            open.map_err(|_| ServiceError::unknown("the leader changed; the claim stays queued", true))?;
        let Some(open) = open else { return Ok(false) };
        if *is_own_session {
            open.renew(session, self.received_at_ms());
        }
        self.waits.open(wait.claim.clone(), *id, open);
        Ok(true)
    }
}

/// Proposes a claim. If it is queued, the request with this id begins to wait for it.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct Enqueue {
    pub(super) acquisition: Acquisition,
    pub(super) request: Option<u64>,
}

impl Operation for Enqueue {
    type Output = Revised<Acquired>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        // The claim id identifies a repeated request, so it needs no idempotency key.
        (Effect::Idempotent, Lane::Write)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Revised<Acquired>> {
        let command = self.acquisition.command();
        if self.request.is_some() && leader.raft.read(|view| view.is_repeated_claim(&command))? {
            return Box::pin(self.resume(leader, requester, &command)).await;
        }
        if let (Command::Acquire(acquire), Some(_)) = (command.inner(), self.request)
            && leader.waits.has_rival(&acquire.claim)
        {
            // The claim will only be queued. In a group of its own, it would delay the holder's release by a whole commit.
            leader.raft.wait_for_next_proposal(QUEUED_CLAIM_DELAY_MAX).await;
        }
        self.propose(leader, requester).await
    }
}

impl Enqueue {
    /// Continues the wait for a claim that exists. Waiters repeat their requests every few seconds, so that is only a read:
    /// they write nothing, and still learn of their grants while writes are refused.
    async fn resume(
        &self,
        leader: &Service,
        requester: &Requester,
        command: &Command,
    ) -> Result<Revised<Acquired>> {
        let received_at_ms = leader.leases.now_ms();
        leader.raft.confirm_leadership().await?;
        if requester.is_enforced {
            leader.decide(requester, &AccessRequest::Write(command))??;
        }
        let mut found = leader.read_state(None, |state| state.acquired(&self.acquisition.claim()))?;
        if let Acquired::Held { is_new, .. } = &mut found.value {
            *is_new = false;
        }
        self.follow_up(leader, requester, found, received_at_ms).await
    }

    async fn propose(&self, leader: &Service, requester: &Requester) -> Result<Revised<Acquired>> {
        let received_at_ms = leader.leases.now_ms();
        let Revised { value, revision } =
            leader.propose(requester, self.acquisition.command(), None, self.effect()).await?;
        let found = Revised { value: leader.acquired(value)?, revision };
        self.follow_up(leader, requester, found, received_at_ms).await
    }

    /// Renews the claim's own session, and begins the request's wait.
    async fn follow_up(
        &self,
        leader: &Service,
        requester: &Requester,
        Revised { mut value, revision }: Revised<Acquired>,
        received_at_ms: u64,
    ) -> Result<Revised<Acquired>> {
        let own_ttl_ms = self.acquisition.own_ttl_ms();
        match &mut value {
            // The deadlines follow the state a moment later, and a new session has its whole TTL.
            Acquired::Held { remaining_ms, is_new: true, .. } => *remaining_ms = remaining_ms.or(own_ttl_ms),
            Acquired::Held { session, remaining_ms, .. } if own_ttl_ms.is_some() => {
                // A client counts its lease from when it sent a request that did not wait, even a repeated one.
                let renewed = Box::pin(leader.renew_here(requester, session, received_at_ms, true)).await?;
                *remaining_ms = renewed.map(|renewed| renewed.remaining_ms);
            }
            Acquired::Held { .. } => {}
            Acquired::Queued { session, remaining_ms, enqueued, .. } => {
                if let Some(id) = self.request {
                    let wait = WaitRef { claim: self.acquisition.claim(), enqueued: *enqueued };
                    let session = session.clone();
                    let request = OpenRequest { id, wait, session, is_own_session: own_ttl_ms.is_some() };
                    leader.open_request(&request).await?;
                    *remaining_ms = leader.leases.remaining_ms(&request.session);
                }
            }
        }
        Ok(Revised { value, revision })
    }
}

/// Proposes a release and then a claim, which are two entries that share a commit.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct Requeue {
    pub(super) released: ClaimRef,
    pub(super) enqueue: Enqueue,
}

impl Operation for Requeue {
    type Output = Revised<Acquired>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Idempotent, Lane::Write)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Revised<Acquired>> {
        let release = |claim| leader.propose(requester, Command::Release { claim }, None, self.effect());
        // `biased` polls the release first, so that it is proposed ahead of the claim.
        match tokio::join!(biased; release(self.released.clone()), self.enqueue.propose(leader, requester)) {
            (Ok(_), acquired) | (Err(_), acquired @ Err(ServiceError::OutcomeUnknown { .. })) => acquired,
            (Err(error), Err(_)) => Err(error),
            (Err(error), Ok(_)) => {
                // A rejected request must leave no claim.
                if matches!(error, ServiceError::Rejected(_))
                    && Box::pin(release(self.enqueue.acquisition.claim())).await.is_ok()
                {
                    return Err(error);
                }
                Err(ServiceError::unknown(
                    "the new claim exists, but the old one may not have been released",
                    true,
                ))
            }
        }
    }
}

/// Reports that a request still waits.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct RenewWait(pub(super) OpenRequest);

#[derive(Serialize, Deserialize)]
pub(in crate::service) enum WaitProgress {
    Queued { remaining_ms: Option<u64> },
    Granted(Revised<Acquired>),
}

impl Operation for RenewWait {
    type Output = WaitProgress;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Idempotent, Lane::Lease)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<WaitProgress> {
        if requester.is_enforced {
            leader.decide(requester, &AccessRequest::Renew(&self.0.session))??;
        }
        if !leader.open_request(&self.0).await? {
            let now = leader.read_state(None, |state| state.acquired(&self.0.wait.claim))?;
            if matches!(now.value, Acquired::Held { .. }) {
                return Ok(WaitProgress::Granted(now));
            }
        }
        Ok(WaitProgress::Queued { remaining_ms: leader.leases.remaining_ms(&self.0.session) })
    }
}

/// Ends a wait whose time is over. With `cancel`, an entry also ends the claim, unless it was granted first.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct EndWait {
    pub(super) wait: WaitRef,
    pub(super) cancel: bool,
}

impl Operation for EndWait {
    type Output = Revised<Acquired>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Idempotent, Lane::Release)
    }

    async fn execute(&self, leader: &Service, _: &Requester) -> Result<Revised<Acquired>> {
        if !self.cancel {
            // A follower may have applied the grant before the leader, and shown it in a read.
            leader.raft.confirm_leadership().await?;
            return leader.read_state(None, |state| state.acquired(&self.wait.claim));
        }

        // The log orders the cancellation against a grant. If the grant came first, the client holds the lock and must learn it.
        let applied =
            leader.raft.propose(Command::CancelWait(self.wait.clone()), None).await.map_err(|error| {
                let detail =
                    format!("the wait timed out, but the claim may still be queued or be granted: {error}");
                ServiceError::unknown(detail, true)
            })?;
        match applied.outcome {
            Ok(Success::WaitTimedOut) => Err(ServiceError::WaitTimeout),
            Ok(other) => match leader.acquired(other)? {
                Acquired::Held { session, remaining_ms, tokens, .. } => {
                    let value = Acquired::Held { session, remaining_ms, tokens, is_new: true };
                    Ok(Revised { value, revision: applied.revision })
                }
                // An id is used once, so the claim cannot be queued a second time.
                Acquired::Queued { .. } => {
                    Err(ServiceError::unknown("the wait timed out, but the claim is queued again", true))
                }
            },
            Err(Rejection::ClaimEnded { reason, token }) => Err(ended(reason, token)),
            Err(rejection) => Err(rejection.into()),
        }
    }
}

/// Reports that a request is gone while its claim may still be queued.
#[derive(Serialize, Deserialize)]
pub(in crate::service) struct DropWait {
    pub(super) claim: ClaimRef,
    pub(super) id: u64,
}

impl Operation for DropWait {
    type Output = ();

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Idempotent, Lane::Lease)
    }

    async fn execute(&self, leader: &Service, _: &Requester) -> Result<()> {
        leader.waits.close(&self.claim, self.id);
        Ok(())
    }
}
