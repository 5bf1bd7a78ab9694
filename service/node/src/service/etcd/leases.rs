//! etcd's leases. They are renewed like other sessions.

use holdfast_core::access::{Need, Verb, authorize};
use holdfast_core::domain::{EtcdCommand, SessionState};
use holdfast_core::{ConfigKey, NamespaceName, Revision, SessionId};
use serde::{Deserialize, Serialize};

use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::{Caller, Query, ReadMode, Result, Revised, Service};

/// The rows of the keys that one read of a lease lists.
const LISTED_KEYS_BYTES_MAX: usize = 32 << 20;
/// The memory of a listed key or lease besides its name.
const LISTED_BYTES: usize = 64;

impl Service {
    /// Grants a lease, and returns the store's revision.
    pub async fn grant_lease(&self, caller: &Caller, id: i64, ttl_ms: u64) -> Result<Revision> {
        Ok(self.etcd_write(caller, EtcdCommand::GrantLease { id, ttl_ms }).await?.revision)
    }

    /// Ends a lease and deletes its keys, and returns the store's revision.
    pub async fn revoke_lease(&self, caller: &Caller, id: i64) -> Result<Revision> {
        Ok(self.etcd_write(caller, EtcdCommand::RevokeLease { id }).await?.revision)
    }

    /// Reads a lease. [`Permit::take_result`](crate::service::Permit::take_result) has the charge for a large result.
    pub async fn lease(&self, caller: &Caller, query: GetLease) -> Result<Revised<Option<LeaseInfo>>> {
        let size = |lease: &Option<LeaseInfo>| {
            lease.iter().flat_map(|lease| &lease.keys).map(|key| LISTED_BYTES + key.as_bytes().len()).sum()
        };
        self.read_counted(caller, query, size).await
    }

    /// Lists the leases, and counts the result as [`Self::lease`] does.
    pub async fn lease_ids(&self, caller: &Caller) -> Result<Revised<Vec<i64>>> {
        self.read_counted(caller, ListLeases, |ids| size_of_val(ids.as_slice())).await
    }

    async fn read_counted<Q: Query>(
        &self,
        caller: &Caller,
        query: Q,
        size: fn(&Q::Output) -> usize,
    ) -> Result<Revised<Q::Output>> {
        let query = &query;
        let reading = caller.permit.read_result(|bytes_max| async move {
            let read = self.read(caller, ReadMode::Linearizable, query.clone()).await?;
            let bytes = size(&read.value);
            Ok((bytes <= bytes_max).then_some((read, bytes)))
        });
        reading.await
    }
}

/// Reads one lease, if it exists.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetLease {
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
    const READ_BYTES_MAX: usize = LISTED_KEYS_BYTES_MAX;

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
