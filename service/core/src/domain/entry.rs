//! Applies one entry: the order of its steps, and the state that they share.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::access::{Policy, Requester};
use crate::domain::key_write::WritePlan;
use crate::domain::keys::prefix::split_fault;
use crate::domain::machine::{OldestTimes, SeededBugs};
use crate::domain::shortcuts::Shortcuts;
use crate::domain::tables::overlay::Overlay;
use crate::domain::{
    Applied, Change, Command, EndReason, Event, Fault, LockRef, Meta, OperatingState, Outcome, Proposal,
    Rejection, Settings, Success, Succession, Tables, View,
};
use crate::{LeaderId, NamespaceName, Revision};

/// An entry being applied. The commands are implemented beside the records that they change.
#[derive(Debug)]
pub(crate) struct Entry<'e, 'a, T> {
    pub(crate) rows: &'e mut Overlay<'a, T>,
    pub(crate) meta: &'e mut Meta,
    pub(crate) policy: &'e mut Arc<Policy>,
    pub(crate) operating: &'e mut OperatingState,
    pub(crate) succession: &'e mut Arc<Succession>,
    pub(crate) oldest: &'e mut OldestTimes,
    pub(crate) shortcuts: &'e mut Shortcuts,
    pub(crate) events: Vec<Event>,
    /// Locks that may admit a waiter now. Their waiters are granted only after all removals of the entry.
    pub(crate) unsettled: BTreeSet<LockRef>,
    pub(crate) bugs: SeededBugs,
    /// A seeded bug: the metadata at the start of the batch, for the checks of a write.
    pub(crate) stale_meta: Option<&'e Meta>,
}

impl<'a, T: Tables> Entry<'_, 'a, T> {
    /// Returns the state as of this entry. The meta row lags until the batch ends, so the view never reads it.
    pub(crate) fn view(&self) -> View<'_, Overlay<'a, T>> {
        View::with_meta(self.rows, self.meta)
    }

    /// Returns the active seeded bugs. A release build has none, so their branches are compiled
    /// out.
    pub(crate) fn bugs(&self) -> SeededBugs {
        if cfg!(debug_assertions) { self.bugs } else { SeededBugs::default() }
    }

    /// Applies the entry: advances the clock, authorizes, checks for an idempotent retry, ends due lock delays,
    /// runs the command and deletes old rows. Work that depends only on time is done in every entry
    /// of a bootstrapped store that is not retired, whatever the outcome of its command.
    pub(crate) fn run(mut self, leader: LeaderId, proposal: &Proposal) -> Result<Applied, Fault> {
        let Proposal { level, time, replay, command } = proposal;
        if !self.meta.is_founded() && !matches!(command, Command::Found { .. }) {
            return Ok(self.finish(Err(Rejection::NotFounded)));
        }

        // Neither goes back, whatever a new leader proposes. Apply has no other clock, so all members see the same time.
        self.meta.level = self.meta.level.max(*level);
        self.meta.time = self.meta.time.max(*time);

        if self.operating.is_retired || command.begins_history() {
            // Even the end of a lock delay must wait: it could grant a lock that the other cluster knows nothing of.
            let outcome = match self.check_requester(command)? {
                Some(rejection) => Err(rejection),
                None if command.works_when_retired() => self.execute(leader, command, None)?,
                None => Err(Rejection::Retired),
            };
            return Ok(self.finish(outcome));
        }

        // A replay is authorized like its first attempt, so that a stored response does not outlive the right to it.
        let decided = match (self.check_requester(command)?, replay) {
            (Some(rejection), _) => Some(Err(rejection)),
            (None, Some(replay)) => self.replayed(replay)?,
            (None, None) => None,
        };

        // Due delays end first, so that the command sees those locks open, or granted to their waiters.
        self.end_due_lock_delays()?;
        let outcome = match decided {
            Some(outcome) => outcome,
            None => self.execute_accounted(leader, command, replay.as_ref())?,
        };

        self.log_events()?;
        self.drop_old()?;
        self.keep_newest_revision_watchable();
        Ok(self.finish(outcome))
    }

    fn finish(self, outcome: Outcome) -> Applied {
        Applied { outcome, revision: self.meta.revision, events: self.events }
    }

    /// Executes a command. `plan` is that of a write of keys.
    pub(crate) fn execute(
        &mut self,
        leader: LeaderId,
        command: &Command,
        plan: Option<WritePlan<'_>>,
    ) -> Result<Outcome, Fault> {
        if let Some(plan) = plan {
            return split_fault(self.execute_plan(plan));
        }
        let holding = command.holding();
        match command.inner() {
            Command::Found { cluster_id, history_id, settings } => {
                Ok(Ok(self.found(cluster_id, *history_id, settings)))
            }
            Command::Tick => Ok(Ok(Success::Ticked)),
            Command::CreateNamespace { name } => self.create_namespace(name),
            Command::DeleteNamespace { name } => self.delete_namespace(name),
            Command::CreateSession { id, spec } => self.create_session(id, spec),
            Command::EndSession { id } => self.leave_session(id, EndReason::Released),
            Command::Lock(command) => self.lock_command(command, holding),
            Command::Acquire(acquire) => self.acquire(acquire, holding),
            Command::CancelWait(wait) => self.cancel_wait(wait),
            Command::Release { claim } => self.release(claim),
            Command::ForceRelease { lock, token, reason: _ } => self.force_release(lock, *token),
            Command::Expire(expire) => self.expire(leader, expire),
            Command::Compact(compact) => self.compact(compact),
            Command::AcquireSet(acquire) => self.acquire_set(acquire, holding),
            Command::Proclaim(proclaim) => self.proclaim(proclaim),
            Command::As { .. } | Command::Annotated { .. } | Command::Holding { .. } => {
                unreachable!("they are unwrapped")
            }
            Command::Tree(tree) => {
                split_fault(self.change_tree(tree, command.requester().unwrap_or(&Requester::ANONYMOUS)))
            }
            Command::SetSchema(set) => self.set_schema(set),
            Command::Etcd(command) => self.etcd(command),
            Command::HoldLock { claim, min_hold_ms } => self.hold_lock(claim, *min_hold_ms),
            Command::History(command) => self.history(command),
            Command::Access(change) => Ok(self.change_access(change)),
            Command::SetEncryptionKey { fingerprint } => {
                self.set_encryption_key(Some(*fingerprint)).map(|()| Ok(Success::Done))
            }
            Command::Operate(command) => self.operate(*command),
            Command::Succession(command) => self.succeed(command),
            Command::NoteLease(lease) => self.note_lease(lease),
            Command::PutConfig(_)
            | Command::DeleteConfig(_)
            | Command::RollbackConfig(_)
            | Command::Txn(_)
            | Command::WriteBatch(_)
            | Command::RollbackPrefix(_) => unreachable!("a write of keys has a plan"),
        }
    }

    pub(crate) fn found(&mut self, cluster_id: &str, history_id: u64, settings: &Settings) -> Success {
        if !self.meta.is_founded() {
            self.meta.cluster_id = Some(cluster_id.to_owned());
            self.meta.history_id = history_id;
            self.meta.settings = settings.clone();
            let _ = self.add_namespace(&NamespaceName::default_namespace());
        }
        Success::Founded
    }

    /// Allocates the revision of the command's own effects. Called at most once per command, after
    /// all checks have passed.
    pub(crate) fn take_revision(&mut self) -> Revision {
        self.take_next_revision()
    }

    /// Allocates the revision of a further grant.
    pub(crate) fn take_next_revision(&mut self) -> Revision {
        self.meta.revision = self.meta.revision.next();
        self.meta.revision
    }

    pub(crate) fn emit(&mut self, revision: Revision, change: Change) {
        self.events.push(Event { revision, change });
    }
}
