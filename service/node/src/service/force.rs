//! Taking a lock from its holder, or ending the session of another client.
//!
//! By default that is a revocation, after which the locks stay closed until the holder can know of its loss.

use holdfast_auth::Identity;
use holdfast_core::access::{Need, Requester, Verb};
use holdfast_core::domain::{Command, LockCommand, LockRef, ReplayKey, Success};
use holdfast_core::{ClaimId, FencingToken, Revision, SessionId};
use serde::{Deserialize, Serialize};

use crate::revoking::Revoked;
use crate::service::attempts::Effect;
use crate::service::force_log::ForceReleaseLog;
use crate::service::forward::{Lane, Operation};
use crate::service::request::AccessRequest;
use crate::service::{Caller, ClusterRefusal, Result, Revised, Service, ServiceError};

fn force_release_request(lock: &LockRef) -> AccessRequest<'static> {
    let resource = AccessRequest::Lock(lock).to_string();
    AccessRequest::Privileged { need: Need::lock(Verb::Break, lock), action: "force-release", resource }
}

fn lacks_level(command: &Command) -> ServiceError {
    let level = command.level().0;
    let detail = format!(
        "keeping a lock closed for its holder needs cluster level {level}; run `holdfast cluster raise-level {level}`, \
         or if the holder is known to be dead, use --now (the field `now`); nothing was changed"
    );
    ServiceError::Cluster(ClusterRefusal::MembersLackLevel, detail)
}

impl Service {
    /// Checks that the caller may administer a lock, so that a front end can do that before it reads a request body.
    ///
    /// # Errors
    /// The caller has neither the admin token nor the right `break`.
    pub async fn lock_admin<'a>(&'a self, caller: &'a Caller, lock: LockRef) -> Result<LockAdmin<'a>> {
        self.require(caller, force_release_request(&lock)).await?;
        Ok(LockAdmin { service: self, caller, lock })
    }

    /// Checks the right to break a lock on the leader, and returns the requester that apply checks.
    pub(super) fn lock_breaker(
        &self,
        identity: &Identity,
        requester: &Requester,
        lock: &LockRef,
    ) -> Result<Requester> {
        self.check_privilege(identity, requester, Need::lock(Verb::Break, lock))?;
        // The right is enforced in mode `permissive` too.
        Ok(Requester { is_enforced: requester.principal().is_some(), actor: requester.actor.clone() })
    }

    /// Ends a session, and keeps its locks closed. Returns in how many milliseconds they open at the latest.
    pub async fn revoke_session(&self, caller: &Caller, session: SessionId) -> Result<Revised<u64>> {
        let operation = RevokeSession(session);
        let command = operation.command();
        let audited = self.authorize(caller, AccessRequest::Write(&command)).await?;
        let revoked = async {
            if !self.allows(caller, &command).await? {
                return Err(lacks_level(&command));
            }
            self.on_leader(caller, &operation).await
        };
        audited.finish(Box::pin(revoked).await)
    }

    /// Returns the tokens of the holders for which a lock waits, as far as this node knows. The caller has read that lock.
    pub fn known_revocations(&self, lock: &LockRef) -> Vec<FencingToken> {
        self.raft.read(|view| view.revoked_tokens(lock)).unwrap_or_default()
    }

    /// Returns whether the cluster has the level for a command. A leader without it may not know the operation either.
    async fn allows(&self, caller: &Caller, command: &Command) -> Result<bool> {
        if !self.raft.has_level_for(command) {
            self.catch_up(caller).await?;
        }
        Ok(self.raft.has_level_for(command))
    }

    /// Proposes a revocation on the leader. From then on, no keepalive tells the holder that it still has the lock.
    async fn propose_revocation(
        &self,
        requester: &Requester,
        (command, revoked): (Command, Revoked),
        replay: Option<ReplayKey>,
        effect: Effect,
    ) -> Result<Revised<Success>> {
        let id = self.leases.revoking().begin(revoked);
        let result = self.propose(requester, command, replay, effect).await;
        if !matches!(result, Err(ServiceError::OutcomeUnknown { .. })) {
            self.leases.revoking().end(id);
        }
        result
    }
}

/// The operations of a caller that may administer a lock.
pub struct LockAdmin<'a> {
    service: &'a Service,
    caller: &'a Caller,
    lock: LockRef,
}

impl LockAdmin<'_> {
    /// Ends the claim that holds the lock with this token, and lifts the hold that has it. Unless `now` is set, the lock stays
    /// closed, and the result says in how many milliseconds it opens at the latest.
    pub async fn force_release(
        self,
        token: FencingToken,
        reason: String,
        now: bool,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<(ForceReleased, Option<u64>)>> {
        let Self { service, caller, lock } = self;
        let audited = service.authorize(caller, force_release_request(&lock)).await?;
        let revoke = Revoke(ForceRelease {
            identity: caller.authenticated.identity.clone(),
            lock,
            token,
            reason,
            replay,
        });
        let released = async {
            if !now {
                let command = revoke.command();
                if service.allows(caller, &command).await? {
                    return service.on_leader(caller, &revoke).await;
                }
                // Lifting a hold takes the lock from nobody, so it needs no level.
                if service.raft.read(|view| view.may_be_held(&revoke.0.lock, token))? {
                    return Err(lacks_level(&command));
                }
            }
            let Revised { value, revision } = service.on_leader(caller, &revoke.0).await?;
            Ok(Revised { value: (value, None), revision })
        };
        audited.finish(Box::pin(released).await)
    }
}

/// A claim that an administrator ended.
#[derive(Debug, Serialize, Deserialize)]
pub struct ForceReleased {
    pub claim: ClaimId,
    pub session: SessionId,
    /// The revision of the release.
    pub revision: Revision,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ForceRelease {
    /// The leader checks it against its own admin tokens, which may differ from those of the forwarding node.
    identity: Identity,
    lock: LockRef,
    token: FencingToken,
    reason: String,
    replay: Option<ReplayKey>,
}

impl Operation for ForceRelease {
    type Output = Revised<ForceReleased>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        let effect = if self.replay.is_some() { Effect::Idempotent } else { Effect::Once };
        (effect, Lane::Release)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        let Self { identity, lock, token, reason, replay } = self;
        let requester = leader.lock_breaker(identity, requester, lock)?;
        let log = ForceReleaseLog::prepare(&leader.raft, lock, *token, reason);
        let command = Command::ForceRelease { lock: lock.clone(), token: *token, reason: reason.clone() };
        let Revised { value, revision } = leader.propose(&requester, command, *replay, self.effect()).await?;
        Ok(Revised { value: logged(&log, value)?.0, revision })
    }
}

/// Logs a forced release, and returns its result. A retry can get the stored result of either command.
#[expect(clippy::wildcard_enum_match_arm, reason = "every other result is a bug and reported as one")]
fn logged(log: &ForceReleaseLog<'_>, success: Success) -> Result<(ForceReleased, Option<u64>)> {
    let (claim, session, revision, opens_in_ms) = match success {
        Success::ForceReleased { claim, session, revision } => (claim, session, revision, None),
        Success::Revoked { claim, session, revision, opens_in_ms } => {
            (claim, session, revision, Some(opens_in_ms))
        }
        other => return Err(ServiceError::unexpected(&other)),
    };
    log.write(&claim, &session);
    Ok((ForceReleased { claim: claim.claim, session, revision }, opens_in_ms))
}

/// A forced release that keeps the lock closed.
#[derive(Serialize, Deserialize)]
pub(super) struct Revoke(ForceRelease);

impl Revoke {
    fn command(&self) -> Command {
        let ForceRelease { lock, token, reason, .. } = &self.0;
        Command::Lock(LockCommand::Revoke { lock: lock.clone(), token: *token, reason: reason.clone() })
    }
}

impl Operation for Revoke {
    type Output = Revised<(ForceReleased, Option<u64>)>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (self.0.effect(), Lane::Release)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        let ForceRelease { identity, lock, token, reason, replay } = &self.0;
        let requester = leader.lock_breaker(identity, requester, lock)?;
        let log = ForceReleaseLog::prepare(&leader.raft, lock, *token, reason);
        let revocation = (self.command(), Revoked::Grant(lock.clone(), *token));
        let Revised { value, revision } =
            leader.propose_revocation(&requester, revocation, *replay, self.effect()).await?;
        Ok(Revised { value: logged(&log, value)?, revision })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct RevokeSession(SessionId);

impl RevokeSession {
    fn command(&self) -> Command {
        Command::Lock(LockCommand::RevokeSession { session: self.0.clone() })
    }
}

impl Operation for RevokeSession {
    type Output = Revised<u64>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        (Effect::Idempotent, Lane::Release)
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Self::Output> {
        let command = self.command();
        // Apply checks that too, but the holder must not be told of a revocation that is going to be denied.
        if requester.is_enforced {
            leader.decide(requester, &AccessRequest::Write(&command))??;
        }
        let revocation = (command, Revoked::Session(self.0.clone()));
        let Revised { value, revision } =
            leader.propose_revocation(requester, revocation, None, self.effect()).await?;
        let Success::SessionRevoked { opens_in_ms } = value else {
            return Err(ServiceError::unexpected(&value));
        };
        Ok(Revised { value: opens_in_ms, revision })
    }
}
