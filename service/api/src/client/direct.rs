//! The direct route to the leader, which saves a client with many writes their forwarding.
//!
//! Only the first attempt of a small, idempotent write takes it. Any doubt ends it, and the endpoints serve as before.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use reqwest::{Url, header::HeaderMap};
use tokio::time::Instant;

use crate::{
    client::{Call, Replay},
    header,
};

/// The client asks for the leader's address with one of this many writes.
const WRITES_PER_QUESTION: u32 = 100;
/// The TTL of the leader's address. No other address is requested before it expires.
const LIFETIME: Duration = Duration::from_secs(30);
/// The timeout on this route, besides a wait for a lock. A follower notices a silent leader about as soon.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
const BODY_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct DirectRoute(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    writes: u32,
    offered_at: Option<Instant>,
    leader: Option<Arc<Leader>>,
}

#[derive(Debug)]
pub(super) struct Leader {
    pub(super) url: Url,
    /// The headers of the response that named it.
    named_by: HeaderMap,
}

impl Leader {
    /// Returns whether this node of this cluster has served a response.
    pub(super) fn has_served(&self, headers: &HeaderMap) -> bool {
        [header::CLUSTER_ID, header::SERVED_BY]
            .into_iter()
            .all(|name| headers.get(name).is_some_and(|id| Some(id) == self.named_by.get(name)))
    }
}

/// The way of an attempt.
pub(super) enum Way<'a> {
    Endpoint,
    /// To the endpoint, which is asked for the leader's address.
    Ask(&'a Arc<DirectRoute>),
    Direct(DirectAttempt<'a>),
}

/// Ends the route when it is dropped, as by a hedge that won, unless the attempt has gone well.
pub(super) struct DirectAttempt<'a> {
    route: &'a DirectRoute,
    pub(super) leader: Arc<Leader>,
    pub(super) went_well: bool,
}

impl Drop for DirectAttempt<'_> {
    fn drop(&mut self) {
        if !self.went_well {
            self.route.state().leader = None;
        }
    }
}

impl DirectRoute {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the way of a call's first attempt.
    pub(super) fn way(self: &Arc<Self>, call: &Call) -> Way<'_> {
        let is_small = call.wire.body.as_ref().is_none_or(|body| body.len() <= BODY_BYTES_MAX);
        if !is_small
            || !matches!(call.replay, Replay::ByKey | Replay::ById)
            || !call.wire.path_and_query.starts_with("/v1/namespaces/")
        {
            return Way::Endpoint;
        }
        let mut state = self.state();
        if state.offered_at.is_some_and(|at| at.elapsed() < LIFETIME) {
            return state.leader.clone().map_or(Way::Endpoint, |leader| {
                Way::Direct(DirectAttempt { route: self, leader, went_well: false })
            });
        }
        state.writes = (state.writes + 1) % WRITES_PER_QUESTION;
        if state.writes == 0 { Way::Ask(self) } else { Way::Endpoint }
    }

    /// Takes the address in an endpoint's response, once a request without a token has found the same leader there.
    pub(super) fn offer(
        self: &Arc<Self>,
        http: &reqwest::Client,
        endpoint: &Url,
        headers: &HeaderMap,
    ) -> Option<()> {
        // A path means a reverse proxy.
        let address =
            headers.get(header::LEADER_ADDRESS).filter(|_| endpoint.path() == "/")?.to_str().ok()?;
        let url = Url::parse(&format!("{}://{address}", endpoint.scheme())).ok()?;
        *self.state() = State { offered_at: Some(Instant::now()), ..State::default() };
        let probe = http.head(url.join("/errors/").ok()?).timeout(TIMEOUT).send();
        let (route, leader) = (Arc::clone(self), Leader { url, named_by: headers.clone() });
        tokio::spawn(async move {
            if probe
                .await
                .is_ok_and(|response| response.status().is_success() && leader.has_served(response.headers()))
            {
                route.state().leader = Some(Arc::new(leader));
            }
        });
        Some(())
    }
}
