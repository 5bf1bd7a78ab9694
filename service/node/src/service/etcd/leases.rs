//! etcd's leases. They are renewed like other sessions.

use holdfast_core::access::{Need, Verb, authorize};
use holdfast_core::domain::{EtcdCommand, SessionState};
use holdfast_core::{ConfigKey, NamespaceName, Revision, SessionId};
use serde::{Deserialize, Serialize};

use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::{Caller, Query, Result, Service};

impl Service {
    /// Grants a lease, and returns the store's revision.
    ///
    /// # Errors
    /// See [`ServiceError`](crate::service::ServiceError).
    pub async fn grant_lease(&self, caller: &Caller, id: i64, ttl_ms: u64) -> Result<Revision> {
        Ok(self.etcd_write(caller, EtcdCommand::GrantLease { id, ttl_ms }).await?.revision)
    }

    /// Ends a lease and deletes its keys, and returns the store's revision.
    ///
    /// # Errors
    /// See [`ServiceError`](crate::service::ServiceError).
    pub async fn revoke_lease(&self, caller: &Caller, id: i64) -> Result<Revision> {
        Ok(self.etcd_write(caller, EtcdCommand::RevokeLease { id }).await?.revision)
    }
}

/// Reads one lease, if it exists.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetLease {
    /// Its session.
    pub session: SessionId,
    /// The namespace whose attached keys to list, if any.
    pub keys_in: Option<NamespaceName>,
}

/// A live lease.
#[derive(Debug, Serialize, Deserialize)]
pub struct LeaseInfo {
    /// Its time to live.
    pub ttl_ms: u64,
    /// The time that it has left.
    pub remaining_ms: u64,
    /// Those of its keys that the caller may read.
    pub keys: Vec<ConfigKey>,
}

impl Query for GetLease {
    type Output = Option<LeaseInfo>;
    const IS_SCAN: bool = true;
    const NEEDS_DEADLINES: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Session(&self.session)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Option<LeaseInfo>> {
        let Some(SessionState::Live(session)) = state.view.session(&self.session)? else { return Ok(None) };
        let is_listed = |(namespace, key): &(NamespaceName, ConfigKey)| {
            let may_read = |(policy, reader)| {
                authorize(policy, reader, &[Need::key(namespace, Verb::Read, key)]).is_ok()
            };
            self.keys_in.as_ref() == Some(namespace) && state.restricted_reader().is_none_or(may_read)
        };
        let owned = if self.keys_in.is_some() { state.view.session_keys(&self.session)? } else { Vec::new() };
        Ok(Some(LeaseInfo {
            ttl_ms: session.spec.ttl_ms,
            // The leader's deadlines learn of a new lease a moment after its state.
            remaining_ms: state.remaining_ms(&self.session).unwrap_or(session.spec.ttl_ms),
            keys: owned.into_iter().filter(is_listed).map(|(_, key)| key).collect(),
        }))
    }
}

/// Lists the ids of all leases: where the policy is enforced, the caller's own.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListLeases;

impl Query for ListLeases {
    type Output = Vec<i64>;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Own("sessions")
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Vec<i64>> {
        let mut ids = Vec::new();
        for session in state.view.leases()? {
            let is_visible = match state.restricted_reader() {
                Some((_, reader)) => {
                    state.view.session_owner(&session)?.is_some_and(|owner| reader.subject() == Some(&owner))
                }
                None => true,
            };
            ids.extend(session.as_lease().filter(|_| is_visible));
        }
        Ok(ids)
    }
}
