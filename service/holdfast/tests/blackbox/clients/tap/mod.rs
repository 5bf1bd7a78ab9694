//! An HTTP proxy that records the requests of a client, and injects faults into those that its rules select.
//!
//! It has several endpoints in front of one node. They share the rules and the record.

mod action;
mod relay;
mod request;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::Result;
use holdfast_tests::harness::{Polled, poll};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

pub(super) use self::action::Action;
pub(super) use self::request::{Selector, TappedRequest, at};
use super::EVENT_TIMEOUT;

/// Two for the client's list, and one that is not in it.
const ENDPOINTS: usize = 3;

struct TapRule {
    selector: Selector,
    action: Action,
    /// The number of further requests to which it applies.
    remaining: usize,
}

#[derive(Default)]
struct TapRules {
    list: Vec<TapRule>,
    /// How often the list was cleared.
    generation: usize,
}

#[derive(Default)]
struct TapRecord {
    requests: Vec<TappedRequest>,
    /// The number of requests before the last reset.
    forgotten: usize,
    /// The endpoint that last passed a response of the node on.
    current: usize,
    connections: usize,
    failed_handshakes: usize,
}

struct TapState {
    node: SocketAddr,
    rules: watch::Sender<TapRules>,
    record: Mutex<TapRecord>,
    acceptors: watch::Sender<[Option<TlsAcceptor>; ENDPOINTS]>,
    disconnects: watch::Sender<()>,
}

impl TapState {
    fn record(&self) -> MutexGuard<'_, TapRecord> {
        self.record.lock().expect("no holder panics")
    }
}

pub(super) struct Tap {
    addresses: Vec<SocketAddr>,
    state: Arc<TapState>,
    _accepting: JoinSet<()>,
}

impl Tap {
    pub(super) async fn start(node: SocketAddr) -> Result<Self> {
        let state = Arc::new(TapState {
            node,
            rules: watch::Sender::default(),
            record: Mutex::default(),
            acceptors: watch::Sender::default(),
            disconnects: watch::Sender::default(),
        });
        let mut addresses = Vec::new();
        let mut accepting = JoinSet::new();
        for endpoint in 0..ENDPOINTS {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            addresses.push(listener.local_addr()?);
            accepting.spawn(relay::accept(listener, endpoint, Arc::clone(&state)));
        }
        Ok(Self { addresses, state, _accepting: accepting })
    }

    pub(super) fn address(&self, endpoint: usize) -> SocketAddr {
        self.addresses[endpoint]
    }

    pub(super) fn url(&self, endpoint: usize) -> String {
        let scheme = if self.state.acceptors.borrow()[endpoint].is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.address(endpoint))
    }

    /// Makes an endpoint serve TLS on its new connections.
    pub(super) fn secure(&self, endpoint: usize, acceptor: TlsAcceptor) {
        self.state.acceptors.send_modify(|acceptors| acceptors[endpoint] = Some(acceptor));
    }

    /// Closes all connections.
    pub(super) fn disconnect(&self) {
        self.state.disconnects.send_replace(());
    }

    /// Adds a rule. Only the oldest one that selects a request applies to it.
    pub(super) fn on(&self, selector: impl Into<Selector>, action: Action) {
        self.on_next(usize::MAX, selector, action);
    }

    /// Adds a rule for a number of requests.
    pub(super) fn on_next(&self, count: usize, selector: impl Into<Selector>, action: Action) {
        let rule = TapRule { selector: selector.into(), action, remaining: count };
        self.state.rules.send_modify(|rules| rules.list.push(rule));
    }

    /// Removes all rules, and passes on what they have held back.
    pub(super) fn clear(&self) {
        self.state.rules.send_modify(|rules| {
            rules.list.clear();
            rules.generation += 1;
        });
    }

    /// Like [`Self::clear`], and forgets the requests so far.
    pub(super) fn reset(&self) {
        self.clear();
        let mut record = self.state.record();
        record.forgotten = record.requests.len();
    }

    /// Returns the selected requests since the last reset, in the order of their arrival.
    pub(super) fn requests(&self, selector: impl Into<Selector>) -> Vec<TappedRequest> {
        let selector = selector.into();
        let record = self.state.record();
        record.requests[record.forgotten..].iter().filter(|it| selector.selects(it)).cloned().collect()
    }

    pub(super) fn count(&self, selector: impl Into<Selector>) -> usize {
        self.requests(selector).len()
    }

    /// Returns the endpoint that last passed a response of the node on, or else the first.
    pub(super) fn current(&self) -> usize {
        self.state.record().current
    }

    pub(super) fn failed_handshakes(&self) -> usize {
        self.state.record().failed_handshakes
    }

    /// Waits until this many of the selected requests meet a condition, and returns all that do.
    pub(super) async fn wait_for(
        &self,
        what: &str,
        count: usize,
        selector: impl Into<Selector>,
        condition: impl Fn(&TappedRequest) -> bool,
    ) -> Result<Vec<TappedRequest>> {
        let selector = selector.into();
        poll(what, EVENT_TIMEOUT, async || {
            let mut found = self.requests(selector.clone());
            found.retain(&condition);
            if found.len() < count {
                return Polled::NotYet(format!("{} of {count} such requests", found.len()));
            }
            Polled::Ready(found)
        })
        .await
    }

    /// Waits for a selected request, and returns the first.
    pub(super) async fn wait_request(&self, selector: impl Into<Selector>) -> Result<TappedRequest> {
        let selector = selector.into();
        let what = format!("a request with {selector}");
        Ok(self.wait_for(&what, 1, selector, |_| true).await?.swap_remove(0))
    }

    /// Waits for a selected request that has got a 2xx of the node, and returns the first.
    pub(super) async fn wait_success(&self, selector: impl Into<Selector>) -> Result<TappedRequest> {
        let selector = selector.into();
        let what = format!("a successful request with {selector}");
        Ok(self.wait_for(&what, 1, selector, TappedRequest::has_succeeded).await?.swap_remove(0))
    }

    /// Describes the last requests, for the message of a failure.
    pub(super) fn tail(&self) -> String {
        let record = self.state.record();
        let last = &record.requests[record.requests.len().saturating_sub(10)..];
        let lines = last.iter().map(|it| format!("    {:.2?} ago: {it:?}\n", it.arrived_at.elapsed()));
        lines.collect::<Vec<_>>().concat()
    }
}
