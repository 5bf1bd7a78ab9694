//! Writes that are one log entry and nothing else.

use std::time::Duration;

use holdfast_core::Revision;
use holdfast_core::access::{Actor, Requester};
use holdfast_core::domain::{
    Command, DeleteConfig, Guard, HistoryCommand, LockRef, Precondition, PutConfig, Rejection, ReplayKey,
    RollbackConfig, Success, TxnOp,
};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_succession::NewLease;
use serde::{Deserialize, Serialize};

use crate::service::attempts::Effect;
use crate::service::forward::{Lane, Operation};
use crate::service::request::AccessRequest;
use crate::service::{Caller, Result, Revised, Service, ServiceError};

/// How long a claim of a lock that has waiters may wait to share its commit with another proposal.
pub(super) const QUEUED_CLAIM_DELAY_MAX: Duration = Duration::from_millis(2);

/// Proposes a command.
#[derive(Serialize, Deserialize)]
pub(super) struct Propose {
    pub(super) command: Command,
    pub(super) replay: Option<ReplayKey>,
    /// See [`WriteOptions::one_of`](crate::service::WriteOptions::one_of).
    pub(super) one_of: Vec<Revision>,
}

impl Propose {
    pub(super) const fn new(command: Command, replay: Option<ReplayKey>) -> Self {
        Self { command, replay, one_of: Vec::new() }
    }

    /// Returns the command for the log, before its validation.
    async fn prepare(&self, leader: &Service) -> Result<Command> {
        let mut command = self.command.clone();
        // The wall clock is read here and travels in the entry, so that all replicas apply the same time.
        leader.date_record(&mut command);
        if let Command::Tree(tree) = &mut command {
            Box::pin(leader.prepare_tree_command(tree)).await;
        }
        if let Command::History(HistoryCommand::Release(release)) = &command {
            Box::pin(leader.check_trees(release, self.replay)).await?;
        }
        if let Command::History(history) = &command {
            Box::pin(leader.keep_overrides_secret(history)).await?;
        }
        if !self.one_of.is_empty() {
            Box::pin(leader.select_precondition(command.inner_mut(), &self.one_of)).await?;
        }
        if seeded_bugs::active(SeededBug::GuardBeforePropose)
            && let Command::PutConfig(put) = command.inner_mut()
        {
            leader.check_guard_early(put)?;
        }
        Ok(command)
    }
}

impl Operation for Propose {
    type Output = Revised<Success>;

    fn effect_and_lane(&self) -> (Effect, Lane) {
        let class = self.command.class();
        let effect =
            if self.replay.is_some() || class.is_repeatable { Effect::Idempotent } else { Effect::Once };
        if let Command::Txn(txn) = self.command.inner()
            && txn.success.iter().chain(&txn.failure).any(|op| matches!(op, TxnOp::Get { .. }))
        {
            // A small request can have a result of several megabytes.
            return (effect, Lane::Query);
        }
        // A confirmation and a downgrade are as small as a release, and other clients wait for them too.
        let is_release = class.frees || (class.is_urgent && class.is_repeatable);
        (effect, if is_release { Lane::Release } else { Lane::Write })
    }

    fn lane_from(&self, node: &Service) -> Lane {
        // The leader has work to do before it can propose these.
        let needs_preparation = || {
            !node.raft.has_level_for(&self.command)
                || matches!(self.command, Command::History(HistoryCommand::Release(_)))
                || node.may_have_schema(&self.command) != Ok(false)
        };
        let lane = self.lane();
        if lane != Lane::Write {
            lane
        } else if node.raft.class_of(&self.command).frees {
            Lane::Release
        } else if needs_preparation() {
            Lane::Bulk
        } else {
            lane
        }
    }

    async fn execute(&self, leader: &Service, requester: &Requester) -> Result<Revised<Success>> {
        leader.check_before_proposal(requester, &self.command).await?;
        if !leader.may_have_schema(&self.command)? {
            match leader.propose(requester, self.prepare(leader).await?, self.replay, self.effect()).await {
                // A schema was bound meanwhile. The rejection is not stored under the idempotency key, so a retry is safe.
                Err(error) if error.is_not_validated() => {}
                result => return result,
            }
        }
        let command = self.prepare(leader).await?;
        Box::pin(leader.propose_validated(requester, command, self.replay, self.effect())).await
    }
}

impl Service {
    /// Authorizes a write, and executes it on the leader.
    pub(super) async fn write(&self, caller: &Caller, write: Propose) -> Result<Revised<Success>> {
        let audited = self.authorize(caller, AccessRequest::Write(&write.command)).await?;
        audited.finish(self.on_leader(caller, &write).await)
    }

    /// Proposes a command of this node itself, once.
    pub(super) async fn propose_own(&self, write: &Propose) -> Result<Revised<Success>> {
        self.on_leader_once(write).await
    }

    /// Proposes a command on this node, and waits until it is applied. The state machine checks the requester's rights.
    pub(super) async fn propose(
        &self,
        requester: &Requester,
        mut command: Command,
        replay: Option<ReplayKey>,
        effect: Effect,
    ) -> Result<Revised<Success>> {
        if matches!(&command, Command::Release { claim } if self.waits.has_rival(claim)) {
            self.raft.announce_next_commit();
        }

        let writes_keys = command.written_namespace().is_some()
            || matches!(&command, Command::Tree(tree) if tree.ops().next().is_some());
        if requester.actor == Actor::AdminToken && writes_keys {
            // The admin token needs no check, but the history names it, and it passes ACLs.
            command = Command::As { requester: requester.clone(), command: Box::new(command) };
        } else {
            command = command.on_behalf_of(requester);
        }

        self.raft.note_request();
        self.rivals.check_command(&command)?;
        let lease = NewLease::of(&command);
        let applied = self.raft.propose(command, replay).await;
        let applied = applied.map_err(|error| ServiceError::of_proposal(error, effect != Effect::Once))?;
        if let Some(lease) = lease.filter(|_| applied.outcome.is_ok()) {
            lease.record(&self.raft).await;
        }
        match applied.outcome {
            Ok(value) => Ok(Revised { value, revision: applied.revision }),
            // These are not stored under the idempotency key.
            Err(
                rejection @ (Rejection::Denied(_)
                | Rejection::QuotaExceeded(_)
                | Rejection::NotValidated
                | Rejection::Retired),
            ) => Err(rejection.into()),
            Err(rejection) if replay.is_some() => Err(ServiceError::RejectedUnderKey(Box::new(rejection))),
            Err(rejection) => Err(rejection.into()),
        }
    }

    /// Makes one of several revisions the precondition, because a log entry can carry only one: the key's current revision,
    /// or else the newest. The state machine checks it, so a concurrent write can make the request fail, but never succeed
    /// wrongly.
    async fn select_precondition(&self, command: &mut Command, revisions: &[Revision]) -> Result<()> {
        if let Command::PutConfig(PutConfig { namespace, key, precondition, .. })
        | Command::DeleteConfig(DeleteConfig { namespace, key, precondition, .. })
        | Command::RollbackConfig(RollbackConfig { namespace, key, precondition, .. }) = command
        {
            self.raft.confirm_leadership().await?;
            let item = self.raft.read(|view| view.config_get(namespace, key))?;
            let current = item.map(|item| item.mod_revision).filter(|current| revisions.contains(current));
            let selected = current.or_else(|| revisions.iter().copied().max());
            *precondition = Precondition::ModRevision(selected.unwrap_or(Revision::ZERO));
        }
        Ok(())
    }

    /// A seeded bug: the guard is checked before the entry is proposed, and not when it is applied.
    fn check_guard_early(&self, put: &mut PutConfig) -> Result<()> {
        let Some(Guard { lock, token }) = put.guard.take() else { return Ok(()) };
        let lock = LockRef { namespace: put.namespace.clone(), lock };
        let holders = self.raft.read(|view| view.lock(&lock, 0))?.holders;
        if holders.iter().all(|holder| holder.token != token) {
            return Err(Rejection::StaleToken { held: holders.first().map(|holder| holder.token) }.into());
        }
        Ok(())
    }
}
