//! The client of one request, as the service layer sees it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_core::access::Requester;
use holdfast_core::{NodeId, Revision};
use parking_lot::{Mutex, MutexGuard};

use crate::auth::Authenticated;
use crate::service::{Permit, Result, ServiceError};

/// The identity and the admission of one request.
pub struct Caller {
    pub(super) authenticated: Authenticated,
    pub(super) permit: Arc<Permit>,
    /// The id under which the leader logs the request, if it is forwarded.
    pub(super) request_id: Option<String>,
    pub(super) relay: Option<Arc<dyn Relay>>,
    /// Whether another node relayed the request. It is then executed here or rejected, and never retried.
    pub(super) is_relayed: bool,
    served_by: Mutex<Option<(NodeId, Revision)>>,
}

impl Caller {
    /// Returns the caller of an admitted request.
    pub fn new(authenticated: Authenticated, permit: Arc<Permit>) -> Self {
        Self {
            authenticated,
            permit,
            request_id: None,
            relay: None,
            is_relayed: false,
            served_by: Mutex::default(),
        }
    }

    /// Sets the id that identifies the request in the logs of all nodes.
    #[must_use]
    pub fn with_request_id(self, id: &str) -> Self {
        Self { request_id: Some(id.into()), ..self }
    }

    /// Lets the request work in a cluster with nodes of the first release. Without a relay, it fails while one of them leads.
    #[must_use]
    pub fn with_relay(self, relay: Arc<dyn Relay>, is_relayed: bool) -> Self {
        Self { relay: Some(relay), is_relayed, ..self }
    }

    /// Returns the result of authenticating the request.
    pub const fn authenticated(&self) -> &Authenticated {
        &self.authenticated
    }

    /// Returns the caller as the policy sees it.
    pub const fn requester(&self) -> &Requester {
        &self.authenticated.requester
    }

    /// Returns the capacity that the request holds.
    pub const fn permit(&self) -> &Arc<Permit> {
        &self.permit
    }

    /// Returns the leader that executed the request or confirmed the read, and its revision then. `None` means this node.
    pub fn served_by(&self) -> Option<(NodeId, Revision)> {
        *self.server()
    }

    pub(super) fn server(&self) -> MutexGuard<'_, Option<(NodeId, Revision)>> {
        self.served_by.lock()
    }
}

/// A leader that does not accept forwarded operations on its peer port.
#[derive(Debug)]
pub struct RelayTarget {
    pub from: NodeId,
    /// The leader.
    pub to: NodeId,
    /// The addresses of its REST API, in the order in which to try them.
    pub addresses: Vec<String>,
}

/// The way to a leader of the first release, which accepts a client's request only as that client sent it.
pub trait Relay: Send + Sync {
    /// Sends the request once, with the time that is left if it waits for a lock.
    ///
    /// Returns [`ServiceError::Relayed`] when the front end has the leader's final response. Any other error says why the
    /// request is not settled. `repeats` means that an earlier attempt may have been applied.
    fn send<'a>(
        &'a self,
        leader: &'a RelayTarget,
        wait: Option<Duration>,
        repeats: bool,
    ) -> BoxFuture<'a, ServiceError>;

    /// Returns the leader's revision after a linearizable read.
    fn revision<'a>(&'a self, leader: &'a RelayTarget) -> BoxFuture<'a, Result<Revision>>;
}
