//! Authorizes and audits a request on the node that received it.
//!
//! | Request | Check on this node | Final decision |
//! |---|---|---|
//! | Write | Before it is forwarded | When its entry is applied; for znodes and secrets, before it is proposed |
//! | Read | | On the state that it reads |
//! | Renewal | | On the leader |
//! | Watch | When it is opened | Before each frame |
//!
//! This node's copy of the policy may lag, so it catches up with the leader before it denies a request that is not stale.
//! In mode `permissive` only this node checks a request, and it records a denial instead of returning it.

use std::fmt::Display;
use std::sync::Arc;

use holdfast_api::releases::Release;
use holdfast_auth::Identity;
use holdfast_auth::audit::{Event, Outcome, PolicyChange};
use holdfast_config::AuditLevel;
use holdfast_core::Revision;
use holdfast_core::access::{Actor, Denial, Need, Policy, Requester, authorize};
use holdfast_core::domain::{Command, TreeAction, TreeCommand};

use crate::service::request::AccessRequest;
use crate::service::{Account, Caller, Result, Revised, Service, ServiceError};

/// A request whose outcome goes to the audit log. If it is dropped first, as when the client disconnects, the outcome is unknown.
#[must_use = "the outcome of the request must be recorded"]
pub(super) struct AuditedRequest<'a> {
    service: &'a Service,
    caller: &'a Caller,
    request: AccessRequest<'a>,
    change: Option<Box<PolicyChange>>,
    is_finished: bool,
}

impl Service {
    /// Returns this node's copy of the policy. It is never older than a state or an event that was read before.
    pub fn policy(&self) -> Arc<Policy> {
        self.raft.policy()
    }

    /// Returns the account whose shares and rates limit a requester, if any do.
    pub fn account(&self, requester: &Requester) -> Option<Account> {
        if !requester.is_enforced {
            return None;
        }
        let limits = self.policy().account_limits(requester)?;
        Some(Account {
            name: limits.account.as_str().to_owned(),
            writes_per_second: limits.writes_per_second,
            write_bytes_per_second: limits.write_bytes_per_second,
        })
    }

    /// Begins a request that is checked before it is executed. An administrative one is also logged before that.
    pub(super) async fn authorize<'a>(
        &'a self,
        caller: &'a Caller,
        request: AccessRequest<'a>,
    ) -> Result<AuditedRequest<'a>> {
        let change = if let AccessRequest::Write(Command::Access(change)) = request {
            Some(Box::new(PolicyChange::new(change, &self.policy())))
        } else {
            None
        };
        let audited = AuditedRequest { service: self, caller, request, change, is_finished: false };
        let allowed = async {
            if let AccessRequest::Write(command) = audited.request {
                self.charge_write(caller, command).await?;
            }
            self.check(caller, &audited.request, false).await?;
            if audited.request.action().1 == AuditLevel::Admin {
                let event = event(caller, &audited.request);
                Box::pin(self.audit.begin_change(&event, audited.change.as_deref())).await?;
            }
            Ok(())
        };
        match allowed.await {
            Ok(()) => Ok(audited),
            Err(error) => audited.finish_with(Err(error), |_| None),
        }
    }

    /// Begins a request that is decided where it is executed.
    pub(super) fn begin<'a>(&'a self, caller: &'a Caller, request: AccessRequest<'a>) -> AuditedRequest<'a> {
        self.report_if_denied(caller, &request);
        AuditedRequest { service: self, caller, request, change: None, is_finished: false }
    }

    /// Checks a right ahead of the operation that needs it, and audits only a denial.
    pub(super) async fn require(&self, caller: &Caller, request: AccessRequest<'_>) -> Result<()> {
        let checked = self.check(caller, &request, false).await;
        checked.inspect_err(|error| self.record_error(caller, &request, error))
    }

    /// Checks a request against this node's state. A denial is confirmed with the leader, unless the request is `stale`.
    pub(super) async fn check(
        &self,
        caller: &Caller,
        request: &AccessRequest<'_>,
        stale: bool,
    ) -> Result<()> {
        let requester = caller.requester();
        let is_privileged =
            matches!(request, AccessRequest::Privileged { .. } | AccessRequest::Write(Command::Access(_)))
                || request.deletes_history();
        match (&requester.actor, requester.is_enforced, is_privileged) {
            (Actor::AdminToken, ..) => return Ok(()),
            (Actor::Anonymous, false, true) => {
                let checked = self.check_admin_token(&caller.authenticated.identity);
                let ignored = &caller.authenticated.ignored;
                return checked.map_err(|error| ignored.clone().map_or(error, ServiceError::Unauthenticated));
            }
            (_, false, false) => {
                self.report_if_denied(caller, request);
                return Ok(());
            }
            (_, true, _) | (Actor::Principal(_), false, true) => {}
        }
        let mut decision = self.decide(requester, request)?;
        if decision.is_err() && !stale {
            Box::pin(self.catch_up(caller)).await?;
            decision = self.decide(requester, request)?;
        }
        Ok(decision?)
    }

    /// Decides a request on this node's current state.
    pub(super) fn decide(
        &self,
        requester: &Requester,
        request: &AccessRequest<'_>,
    ) -> Result<std::result::Result<(), Denial>> {
        Ok(self.raft.read(|view| self.check_request(view, &self.policy(), requester, request))?)
    }

    /// Repeats the check of a privileged operation on the leader, whose admin tokens may differ from the other node's.
    pub(super) fn check_privilege(
        &self,
        identity: &Identity,
        requester: &Requester,
        need: Need,
    ) -> Result<()> {
        if requester.principal().is_some() {
            return Ok(authorize(&self.policy(), requester, &[need])?);
        }
        self.check_admin_token(identity)
    }

    fn check_admin_token(&self, identity: &Identity) -> Result<()> {
        self.auth.check_admin_token(identity).map_err(|denial| {
            self.metrics.denied(denial);
            ServiceError::Denied(denial)
        })
    }

    /// In mode `permissive`, records a request that the policy or a quota would deny.
    fn report_if_denied(&self, caller: &Caller, request: &AccessRequest<'_>) {
        let requester = caller.requester();
        if requester.is_enforced || !self.config.access.mode.is_secure() {
            return;
        }
        // A ZooKeeper client presents its token after the handshake. If it has none, its next request is reported.
        if requester.actor == Actor::Anonymous
            && let AccessRequest::Write(Command::Tree(TreeCommand {
                action: TreeAction::Connect { .. }, ..
            })) = request
        {
            return;
        }
        let reason = self.raft.read(|view| {
            let policy = self.policy();
            Ok(match (self.check_request(view, &policy, requester, request)?, request) {
                (Err(denial), _) => {
                    Some(caller.authenticated.ignored.clone().unwrap_or_else(|| denial.to_string()))
                }
                (Ok(()), AccessRequest::Write(command)) => {
                    view.check_quota(&policy, requester, command)?.map(|exceeded| exceeded.to_string())
                }
                (Ok(()), _) => None,
            })
        });
        // If the state cannot be read, the request itself fails.
        if let Ok(Some(reason)) = reason {
            self.report_denial(caller, request, reason);
        }
    }

    /// Records what the policy would deny if it were enforced.
    pub(super) fn report_denial(&self, caller: &Caller, request: &AccessRequest<'_>, reason: String) {
        self.audit.record(request.action().1, &event(caller, request), Outcome::WouldDeny(&reason));
        self.denials.record(&caller.authenticated, reason);
    }

    fn record_error(&self, caller: &Caller, request: &AccessRequest<'_>, error: &ServiceError) {
        let reason = error.denial_reason();
        let outcome = match &reason {
            Some(reason) => Outcome::Denied(reason),
            None if matches!(error, ServiceError::OutcomeUnknown { .. }) => Outcome::Unknown,
            None => Outcome::Failed,
        };
        self.audit.record(request.action().1, &event(caller, request), outcome);
        if let Some(reason) = reason.filter(|_| self.config.access.mode.is_secure()) {
            self.denials.record(&caller.authenticated, reason);
        }
    }
}

fn event<'a>(caller: &'a Caller, request: &'a AccessRequest<'_>) -> Event<'a> {
    Event {
        caller: &caller.authenticated,
        request_id: caller.request_id.as_deref(),
        action: request.action().0,
        resource: request,
    }
}

impl AuditedRequest<'_> {
    /// Records the result, and returns it.
    pub(super) fn finish<T>(self, result: Result<Revised<T>>) -> Result<Revised<T>> {
        self.finish_with(result, |revised| Some(revised.revision))
    }

    /// Records a result of any type, and returns it.
    pub(super) fn finish_with<T>(
        mut self,
        result: Result<T>,
        revision: impl FnOnce(&T) -> Option<Revision>,
    ) -> Result<T> {
        self.is_finished = true;
        match &result {
            Ok(value) => self.record(Outcome::Ok(revision(value))),
            Err(error) => self.service.record_error(self.caller, &self.request, error),
        }
        result
    }

    /// Records the result of a command on releases, with the name of the release.
    pub(super) fn finish_release(mut self, result: Result<Revised<Release>>) -> Result<Revised<Release>> {
        let Ok(Revised { value, revision }) = &result else { return self.finish(result) };
        self.is_finished = true;
        self.service.audit.record_release(&event(self.caller, &self.request), value.name.clone(), *revision);
        result
    }

    /// Records one of several parts that each have their own outcome, in place of the whole request.
    pub(super) fn finish_part(&mut self, resource: &(dyn Display + Sync), outcome: Outcome<'_>) {
        self.is_finished = true;
        let event = Event { resource, ..event(self.caller, &self.request) };
        self.service.audit.record(self.request.action().1, &event, outcome);
    }

    fn record(&self, outcome: Outcome<'_>) {
        let class = self.request.action().1;
        let event = event(self.caller, &self.request);
        self.service.audit.record_change(class, &event, self.change.as_deref(), outcome);
    }
}

impl Drop for AuditedRequest<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            self.record(Outcome::Unknown);
        }
    }
}
