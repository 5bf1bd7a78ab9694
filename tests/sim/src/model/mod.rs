//! The true history of the cluster, built from the first application of each log entry on any node.
//!
//! It checks each entry against the guarantees as it is applied, and the workloads check every response against it.

mod keys;
mod locks;
mod log;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use holdfast_core::domain::{Applied, Change, Command, Expire, OperatingCommand, Proposal, Rejection};
use holdfast_raft::probe::RaftStep;

pub use self::keys::{KeyChanges, SCHEMA_PREFIX, TENANT, Version};
use crate::coverage::{Goal, count_command};
use crate::os;

#[derive(Default)]
pub struct Model {
    pub log: log::Log,
    pub keys: keys::Keys,
    pub locks: locks::Locks,
    /// The latest revision. It is committed, so every later linearizable read must include it.
    pub revision: u64,
    /// The time at which the first node applied the retirement, until it ends.
    pub retired_at: Option<Duration>,
    /// Whether there can be several clusters, each with a history of its own. Only their clients check those.
    pub has_ended: bool,
    revision_times: BTreeMap<Duration, u64>,
    /// The revision at which each value was written or claim was made, by its unique ID.
    effects: BTreeMap<String, u64>,
    /// The errors that said that the request with this ID was not applied.
    refusals: BTreeMap<String, String>,
    replay_keys: BTreeSet<[u8; 32]>,
    last_expiry: Option<Expire>,
    /// The standby that is about to begin a history of its own, which its clients check.
    pub successor: Option<os::HostId>,
}

/// The caller must not block while it holds the model.
pub fn model() -> MutexGuard<'static, Model> {
    static MODEL: LazyLock<Mutex<Model>> = LazyLock::new(Mutex::default);
    MODEL.try_lock().expect("one thread runs")
}

pub fn observe(step: RaftStep<'_>) {
    let mut model = model();
    let host = os::with(|kernel| kernel.host());
    match step {
        RaftStep::Applied { proposal, result, .. } if model.has_ended && result.outcome.is_ok() => {
            os::with(|kernel| kernel.trace(proposal.encode()));
            count_command(&proposal.command);
        }
        _ if model.has_ended || model.successor == Some(host) => {}
        RaftStep::Applied { index, proposal, result } if model.log.is_first_result(host, index, result) => {
            tracing::debug!(
                "applied {index}: {:.400}",
                format!("{:?} = {:?}", proposal.command.inner(), result.outcome)
            );
            os::with(|kernel| kernel.trace(proposal.encode()));
            if let Command::Expire(expire) = &proposal.command {
                check!(
                    "L5",
                    expire.leader == model.log.leadership_of(index) || result.events.is_empty(),
                    "entry {index} ends what an earlier leader found expired"
                );
            }
            model.count(proposal, result);
            model.apply(proposal, result);
        }
        step => model.log.observe(host, step),
    }
}

impl Model {
    fn count(&mut self, proposal: &Proposal, result: &Applied) {
        match &result.outcome {
            Ok(_) => count_command(&proposal.command),
            Err(Rejection::StaleToken { .. }) => Goal::StaleToken.reach(),
            Err(Rejection::WouldDeadlock { .. }) => Goal::DeadlockPrevented.reach(),
            Err(Rejection::Denied(_)) => Goal::DeniedInApply.reach(),
            Err(Rejection::QuotaExceeded(_)) => Goal::QuotaExceeded.reach(),
            Err(Rejection::NotValidated) => Goal::SchemaChangedDuringWrite.reach(),
            Err(_) => {}
        }
        Goal::IdempotencyKeyReplayed
            .reach_if(proposal.replay.as_ref().is_some_and(|key| !self.replay_keys.insert(key.scope)));
        if let Command::Expire(expire) = &proposal.command {
            Goal::ExpiryProposedAgain
                .reach_if(self.last_expiry.replace(expire.clone()).as_ref() == Some(expire));
        }
    }

    fn apply(&mut self, proposal: &Proposal, result: &Applied) {
        let before = std::mem::replace(&mut self.revision, result.revision.as_u64());
        check!("revisions", before <= self.revision, "revision {} follows {before}", self.revision);
        self.revision_times.insert(os::now(), self.revision);
        let command = proposal.command.inner();
        if before < self.revision && result.outcome.is_ok() {
            self.keys.apply_rules(command);
        }
        if let (Command::Operate(change @ (OperatingCommand::Retire | OperatingCommand::Resume)), Ok(_)) =
            (command, &result.outcome)
        {
            self.retired_at =
                self.retired_at.or(Some(os::now())).filter(|_| *change == OperatingCommand::Retire);
        }
        self.locks.begin_entry(proposal, &result.outcome);
        let is_rollback = matches!(command, Command::RollbackConfig(_) | Command::RollbackPrefix(_));
        for event in &result.events {
            let revision = event.revision.as_u64();
            self.keys.apply(revision, &event.change);
            self.locks.apply(revision, &event.change, command);
            let (id, is_write) = match &event.change {
                Change::ConfigPut { item, .. } if !is_rollback => (keys::value_id(&item.value), true),
                Change::ClaimQueued { claim, .. } | Change::ClaimGranted { claim, .. } => {
                    (Some(claim.claim.as_str()), false)
                }
                _ => (None, false),
            };
            let Some(id) = id else { continue };
            let first = *self.effects.entry(id.to_owned()).or_insert(revision);
            check!(
                "idempotency",
                !is_write || first == revision,
                "{id} was written at revisions {first} and {revision}"
            );
            self.check_not_both(id);
        }
    }

    pub fn revision_at(&self, time: Duration) -> u64 {
        self.revision_times.range(..time).next_back().map_or(0, |(_, revision)| *revision)
    }

    pub fn acknowledge(&self, id: &str, revision: u64) {
        let actual = self.effects.get(id);
        check!(
            "acknowledgement",
            actual == Some(&revision),
            "{id} was acknowledged with revision {revision}, but has {actual:?}"
        );
    }

    pub fn has_effect(&self, id: &str) -> bool {
        self.effects.contains_key(id)
    }

    pub fn refuse(&mut self, id: &str, error: impl ToString) {
        self.refusals.insert(id.to_owned(), error.to_string());
        self.check_not_both(id);
    }

    fn check_not_both(&self, id: &str) {
        if let (Some(revision), Some(error)) = (self.effects.get(id), self.refusals.get(id)) {
            fail!("refusal", "{id} was applied at revision {revision}, but its client was told: {error}");
        }
    }
}
