//! One keepalive for all sessions of a client. It is sent a little before a session's own, which follows only if that
//! session has not been renewed by then. So no lease depends on it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use reqwest::Method;

use crate::{
    client::{Call, Client, LeaseTime, Replay, lease::Lease, read_json},
    path,
    sessions::{KEEPALIVES_MAX, KeepalivesRequest, KeepalivesView},
};

/// The pause after a server that lacks the route, or rejects the request for good.
const REJECTED_PAUSE: Duration = Duration::from_secs(60);

/// Returns the time from a renewal to the next shared keepalive.
pub(super) fn period(lease: &Lease) -> Duration {
    lease.ttl() * 3 / 10
}

#[derive(Debug, Default)]
pub(super) struct SharedKeepalives(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Each lease, and when a shared keepalive last included it.
    sessions: BTreeMap<String, (Arc<Lease>, LeaseTime)>,
    paused_until: Option<LeaseTime>,
}

/// A session that takes part until this is dropped.
pub(super) struct Participant<'a> {
    client: &'a Client,
    id: &'a str,
}

fn state(client: &Client) -> MutexGuard<'_, State> {
    client.transport.keepalives.0.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<'a> Participant<'a> {
    pub(super) fn new(client: &'a Client, id: &'a str, lease: &Arc<Lease>) -> Self {
        state(client).sessions.insert(id.to_owned(), (Arc::clone(lease), lease.renewed_at()));
        Self { client, id }
    }

    /// If this session is due, starts to renew it with all that will be due before its next turn.
    pub(super) fn renew_all(&self) {
        let (mut state, now) = (state(self.client), self.client.clock().now());
        let due_at = |(lease, included_at): &(Arc<Lease>, LeaseTime)| {
            lease.renewed_at().max(*included_at) + period(lease)
        };
        let own =
            state.sessions.get(self.id).filter(|own| due_at(own) <= now && state.paused_until < Some(now));
        let Some(period) = own.map(|(lease, _)| period(lease)) else { return };
        let mut due = Vec::new();
        for (id, session) in &mut state.sessions {
            if due_at(session) <= now + period && !session.0.remaining().is_zero() {
                session.1 = now;
                due.push((id.clone(), Arc::clone(&session.0)));
            }
        }
        for some in due.chunks(KEEPALIVES_MAX).filter(|some| 1 < some.len()) {
            tokio::spawn(renew(self.client.with_deadline(period), some.to_vec()));
        }
    }
}

impl Drop for Participant<'_> {
    fn drop(&mut self) {
        state(self.client).sessions.remove(self.id);
    }
}

async fn renew(client: Client, sessions: Vec<(String, Arc<Lease>)>) {
    let request = KeepalivesRequest { sessions: sessions.iter().map(|(id, _)| id.clone()).collect() };
    // After a lost response, the sessions' own keepalives take over.
    let reply = client
        .send(Call::new(Method::POST, path::KEEPALIVES.to_owned(), Replay::Never).with_json(&request))
        .await;
    match reply.and_then(|reply| Ok((read_json::<KeepalivesView>(&reply)?.value.renewed, reply.sent_at))) {
        Ok((mut renewed, sent_at)) => {
            for (id, lease) in sessions {
                if let Some(view) = renewed.remove(&id) {
                    lease.renew(sent_at, view.claims);
                }
            }
        }
        Err(error) if super::session::is_definite(&error) => {
            state(&client).paused_until = Some(client.clock().now() + REJECTED_PAUSE)
        }
        Err(_) => {}
    }
}
