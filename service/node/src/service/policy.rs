//! Policy administration, the caller's view of its own rights, and the cluster level that the policy needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_core::access::{
    AccessChange, Actor, Denial, Kind, NamespaceUsage, Need, Policy, Principal, Record, Requester, Subject,
};
use holdfast_core::domain::{Command, Rejection, ReplayKey, Success};
use holdfast_core::{NamespaceName, Revision};

use crate::service::request::AccessRequest;
use crate::service::write::Propose;
use crate::service::{Caller, Result, Revised, Service, ServiceError};

/// The operations of a caller that may administer the policy.
#[derive(Clone, Copy)]
pub struct AccessAdmin<'a> {
    pub(super) service: &'a Service,
    caller: &'a Caller,
}

/// The result of writing or deleting a policy record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordChange {
    /// The revision of the change. `None` if the record was identical, or was absent before a deletion.
    pub changed_at: Option<Revision>,
    /// Whether the record existed before.
    pub existed: bool,
}

/// The rights and the quota usage of a caller.
#[derive(Debug)]
pub struct SelfInfo {
    /// The policy, which has the caller's bindings and limits.
    pub policy: Arc<Policy>,
    /// The live sessions of the caller's account.
    pub sessions: u64,
    /// The usage of the namespaces that the caller's bindings name.
    pub namespaces: Vec<(NamespaceName, NamespaceUsage)>,
}

impl Service {
    /// Checks that the caller may administer the policy, so that a front end can do that before it reads a request body.
    ///
    /// # Errors
    /// The caller has neither the admin token nor the role `admin`.
    pub async fn access_admin<'a>(&'a self, caller: &'a Caller) -> Result<AccessAdmin<'a>> {
        self.require(caller, AccessRequest::admin("administer", "access")).await?;
        Ok(AccessAdmin { service: self, caller })
    }

    /// Returns the caller's rights and quota usage. Only a caller with a subject needs a leader for that.
    pub async fn whoami(&self, caller: &Caller) -> Result<Revised<SelfInfo>> {
        let Some(principal) = caller.requester().principal() else {
            return Ok(self.revised(SelfInfo { policy: self.policy(), sessions: 0, namespaces: Vec::new() }));
        };
        let request = AccessRequest::Own("access/self");
        self.catch_up(caller).await?;
        let info = self.read_as(caller.requester(), &request, None, |state| {
            let policy = self.policy();
            let names: BTreeSet<_> =
                policy.grants(principal).filter_map(|grant| grant.namespace.cloned()).collect();
            let mut namespaces = Vec::new();
            for name in names {
                namespaces.extend(state.view.namespace_usage(&name)?.map(|usage| (name, usage)));
            }
            Ok(SelfInfo {
                sessions: state.view.account_sessions(&principal.subject.account())?,
                namespaces,
                policy,
            })
        });
        self.begin(caller, request).finish(info)
    }

    /// Returns the policy's decision on a right of the caller, or of another subject, whether or not it is enforced. If the
    /// right is granted, the result names a binding that grants it; the admin token needs none.
    ///
    /// # Errors
    /// Only an administrator may ask about another subject.
    pub async fn check_access(
        &self,
        caller: &Caller,
        as_subject: Option<Subject>,
        need: Need,
    ) -> Result<Revised<std::result::Result<Option<String>, Denial>>> {
        let mut requester = caller.requester().clone();
        if let Some(subject) = as_subject {
            self.require(caller, AccessRequest::admin("check-access", subject.as_str())).await?;
            requester = Requester { actor: Actor::Principal(Principal::new(subject)), is_enforced: true };
        }
        if requester.principal().is_some() {
            self.catch_up(caller).await?;
        }
        let policy = self.policy();
        let binding = || Some(policy.granted_by(requester.principal()?, &need)?.to_owned());
        Ok(self.revised(self.check_need(&policy, &requester, &need)?.map(|()| binding())))
    }
}

impl AccessAdmin<'_> {
    /// Returns the policy, with every change that was acknowledged before this call.
    pub async fn policy(self) -> Result<Revised<Arc<Policy>>> {
        self.read_policy("access", false).await
    }

    /// Returns this node's copy of the policy.
    pub async fn stale_policy(self) -> Result<Revised<Arc<Policy>>> {
        self.read_policy("access", true).await
    }

    pub(super) async fn read_policy(
        self,
        resource: &'static str,
        is_stale: bool,
    ) -> Result<Revised<Arc<Policy>>> {
        let Self { service, caller } = self;
        let audited = service.begin(caller, AccessRequest::Own(resource));
        let read = async {
            if is_stale {
                service.check_has_state()?;
            } else {
                service.catch_up(caller).await?;
            }
            // The newer policy may have revoked the caller.
            service.check(caller, &AccessRequest::admin("read", resource), true).await?;
            service.read_state(None, |state| Ok(service.raft.policy_of(&state.view.tables().unmetered())?))
        };
        audited.finish(read.await)
    }

    /// Creates or replaces a record.
    pub async fn put(self, record: Record, replay: Option<ReplayKey>) -> Result<Revised<RecordChange>> {
        record.validate().map_err(Rejection::InvalidAccess)?;
        self.change(AccessChange::Put(record), replay).await
    }

    /// Deletes a record, if it exists.
    pub async fn delete(
        self,
        kind: Kind,
        name: String,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<RecordChange>> {
        self.change(AccessChange::Delete { kind, name }, replay).await
    }

    async fn change(self, change: AccessChange, replay: Option<ReplayKey>) -> Result<Revised<RecordChange>> {
        let Revised { value, revision } =
            self.service.write(self.caller, Propose::new(Command::Access(change), replay)).await?;
        let Success::AccessChanged { revision: changed_at, existed } = value else {
            return Err(ServiceError::unexpected(&value));
        };
        Ok(Revised { value: RecordChange { changed_at, existed }, revision })
    }
}
