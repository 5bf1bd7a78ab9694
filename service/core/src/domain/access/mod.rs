//! Access control in the state machine: the stored policy, the owners of sessions, and quotas.

mod check;
pub(crate) mod owner;
pub(crate) mod policy;
pub(crate) mod usage;

use crate::LeaderId;
use crate::access::{Actor, Need, Requester, Verb};
use crate::domain::entry::Entry;
use crate::domain::{Command, Fault, Outcome, Rejection, ReplayKey, Tables, View};

impl Command {
    /// Returns the command that apply checks for `requester`. The admin token needs no check, and neither does an anonymous
    /// request that is not enforced, so their commands are returned as they are.
    #[must_use]
    pub fn on_behalf_of(self, requester: &Requester) -> Self {
        match requester.actor {
            Actor::AdminToken => self,
            Actor::Anonymous if !requester.is_enforced => self,
            Actor::Anonymous | Actor::Principal(_) => {
                Self::As { requester: requester.clone(), command: Box::new(self) }
            }
        }
    }

    /// Returns the command without [`Command::As`], [`Command::Annotated`] and [`Command::Holding`] around it.
    #[must_use]
    pub fn inner(&self) -> &Self {
        if let Self::As { command, .. } | Self::Annotated { command, .. } | Self::Holding { command, .. } =
            self
        {
            command.inner()
        } else {
            self
        }
    }

    /// Like [`Command::inner`].
    pub fn inner_mut(&mut self) -> &mut Self {
        if let Self::As { command, .. } | Self::Annotated { command, .. } | Self::Holding { command, .. } =
            self
        {
            command.inner_mut()
        } else {
            self
        }
    }

    /// Returns the requester of a [`Command::As`].
    #[must_use]
    pub const fn requester(&self) -> Option<&Requester> {
        if let Self::As { requester, .. } = self { Some(requester) } else { None }
    }
}

impl<T: Tables> Entry<'_, '_, T> {
    /// Returns the rejection of a command that its requester may not send. A change of the policy is always checked.
    pub(crate) fn check_requester(&self, command: &Command) -> Result<Option<Rejection>, Fault> {
        let Some(requester) = command.requester() else { return Ok(None) };
        let is_checked = requester.is_enforced || matches!(command.inner(), Command::Access(_));
        if !is_checked || self.bugs().no_check_in_apply {
            return Ok(None);
        }
        let checked = check::run(self.view(), self.policy, requester, |check| {
            check.ignoring_owners(self.bugs().no_owner_check).command(command)
        });
        Ok(checked?.err().map(Rejection::from))
    }

    /// Runs an authorized command that is not a replay: checks its validation and the quotas, executes it, and does the
    /// accounting. The rejection by either check is not stored for replay, so a retry can succeed.
    pub(crate) fn execute_accounted(
        &mut self,
        leader: LeaderId,
        command: &Command,
        replay: Option<&ReplayKey>,
    ) -> Result<Outcome, Fault> {
        let plan = self.view().plan(command)?;
        let stale =
            self.stale_meta.map(|meta| View::with_meta(&*self.rows, meta).plan(command)).transpose()?;
        let checked = stale.as_ref().unwrap_or(&plan).as_ref();
        if let Some(plan) = checked
            && !self.is_validated(plan, command)?
        {
            return Ok(Err(Rejection::NotValidated));
        }
        let requester = command.requester();
        let limits = requester.and_then(|requester| self.policy.account_limits(requester));
        if let Some(limits) = &limits
            && let Some(exceeded) = self.view().exceeded_quota(self.policy, limits, command, checked)?
        {
            return Ok(Err(Rejection::QuotaExceeded(Box::new(exceeded))));
        }
        let mut outcome = self.execute(leader, command, plan)?;
        if let Some(requester) = requester {
            self.record_owners(requester)?;
            if outcome.is_ok() {
                self.adopt_restored_leases(command, requester)?;
            }
            outcome = outcome.map_err(|rejection| self.hide_unreadable_waits(requester, rejection));
        }
        if outcome.is_ok() {
            self.record_note(command);
            self.count_older_keys(command)?;
        }
        self.settle_locks()?;
        if let Some(replay) = replay {
            let record = self.remember(replay, &outcome)?;
            if let Some(limits) = limits {
                self.charge_replay(&limits.account, replay.scope, &record)?;
            }
        }
        Ok(outcome)
    }

    /// Removes from a deadlock the waits on locks that the requester may not read.
    fn hide_unreadable_waits(&self, requester: &Requester, rejection: Rejection) -> Rejection {
        let Some(principal) = requester.principal().filter(|_| requester.is_enforced) else {
            return rejection;
        };
        let Rejection::WouldDeadlock { mut stuck } = rejection else { return rejection };
        let waits = stuck.len();
        stuck.retain(|wait| {
            let need = Need::lock_in(&wait.namespace, Verb::Read, &wait.lock);
            self.policy.granted_by(principal, &need).is_some()
        });
        match (waits - stuck.len()) as u64 {
            0 => Rejection::WouldDeadlock { stuck },
            hidden => Rejection::WouldDeadlockWithHidden { stuck, hidden },
        }
    }
}
