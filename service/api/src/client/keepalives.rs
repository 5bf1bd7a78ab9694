//! One keepalive for all sessions of a client, which fails over like any other.
//!
//! A session sends its own only after a node has responded without renewing it, so a silent node does not multiply the
//! requests by the number of sessions.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use reqwest::Method;
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    client::{Call, Client, LeaseTime, hedge::Hedge, lease::Lease, read_json, session::keepalive_client},
    path,
    sessions::{KEEPALIVES_MAX, KeepalivesRequest, KeepalivesView},
};

/// The keepalives for single sessions that a client sends at once.
const SINGLE_KEEPALIVES_MAX: usize = 8;

/// Returns the time from a renewal to the next shared keepalive.
pub(super) fn period(lease: &Lease) -> Duration {
    lease.ttl() / 6
}

#[derive(Debug)]
pub(super) struct SharedKeepalives {
    sessions: Mutex<BTreeMap<String, SharedLease>>,
    pub(super) single: Semaphore,
}

impl Default for SharedKeepalives {
    fn default() -> Self {
        Self { sessions: Mutex::default(), single: Semaphore::new(SINGLE_KEEPALIVES_MAX) }
    }
}

#[derive(Debug)]
struct SharedLease {
    lease: Arc<Lease>,
    /// The start of the last shared keepalive that included it.
    included_at: LeaseTime,
    /// Cancelled when that keepalive has ended.
    ended: Option<CancellationToken>,
}

impl SharedLease {
    fn is_due_by(&self, time: LeaseTime) -> bool {
        self.ended.as_ref().is_none_or(CancellationToken::is_cancelled)
            && self.lease.renewed_at().max(self.included_at) + period(&self.lease) <= time
    }
}

/// A session that takes part until this is dropped.
pub(super) struct Participant<'a> {
    client: &'a Client,
    id: &'a str,
}

fn sessions(client: &Client) -> MutexGuard<'_, BTreeMap<String, SharedLease>> {
    client.transport.keepalives.sessions.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<'a> Participant<'a> {
    pub(super) fn new(client: &'a Client, id: &'a str, lease: &Arc<Lease>) -> Self {
        let shared = SharedLease { lease: Arc::clone(lease), included_at: lease.renewed_at(), ended: None };
        sessions(client).insert(id.to_owned(), shared);
        Self { client, id }
    }

    /// Returns the TTL that sets the pace of single keepalives, so that a long session cannot keep a short one from its turn.
    pub(super) fn shortest_ttl(&self) -> Duration {
        sessions(self.client).values().map(|session| session.lease.ttl()).min().unwrap_or_default()
    }

    /// If this session is due, starts to renew it with all that will be due before its next turn. Returns the end of the
    /// last shared keepalive that included it.
    pub(super) fn renew_all(&self) -> Option<CancellationToken> {
        let mut sessions = sessions(self.client);
        let now = self.client.clock().now();
        let own = sessions.get(self.id)?;
        if own.is_due_by(now) {
            let next_turn = now + period(&own.lease);
            let mut due: Vec<_> =
                sessions.iter_mut().filter(|(_, other)| other.is_due_by(next_turn)).collect();
            for chunk in due.chunks_mut(KEEPALIVES_MAX).filter(|chunk| chunk.len() > 1) {
                let ended = CancellationToken::new();
                let mut leases = BTreeMap::new();
                for (id, session) in chunk {
                    session.included_at = now;
                    session.ended = Some(ended.clone());
                    leases.insert((*id).clone(), Arc::clone(&session.lease));
                }
                tokio::spawn(renew(self.client.clone(), leases, ended.drop_guard()));
            }
        }
        sessions[self.id].ended.clone()
    }
}

impl Drop for Participant<'_> {
    fn drop(&mut self) {
        sessions(self.client).remove(self.id);
    }
}

async fn renew(client: Client, leases: BTreeMap<String, Arc<Lease>>, _ended: DropGuard) -> Option<()> {
    let ttls = leases.values().map(|lease| lease.ttl());
    let mut client = keepalive_client(&client, ttls.clone().min()?, ttls.max()?);
    client.timeouts.overall = leases.values().map(|lease| lease.remaining()).max()?;
    client.timeouts.is_persistent = true;
    let request = KeepalivesRequest { sessions: leases.keys().cloned().collect() };
    let mut call = Call::by_id(Method::POST, path::KEEPALIVES.to_owned()).with_json(&request);
    // An overloaded node still admits the keepalive of a single session.
    call.outlasts_overload = false;
    let reply = client.send_hedged(call, Hedge::After(client.timeouts.hedge)).await.ok()?;
    for (id, view) in read_json::<KeepalivesView>(&reply).ok()?.value.renewed {
        leases.get(&id)?.renew(reply.sent_at, view.claims);
    }
    Some(())
}
