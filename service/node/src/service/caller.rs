//! The client of one request, as the service layer sees it.

use std::sync::Arc;

use holdfast_auth::Authenticated;
use holdfast_core::access::Requester;
use holdfast_core::{NodeId, Revision};
use parking_lot::{Mutex, MutexGuard};

use crate::service::Permit;

/// The identity and the admission of one request.
pub struct Caller {
    pub(super) authenticated: Authenticated,
    pub(super) permit: Arc<Permit>,
    /// The id under which the leader logs the request, if it is forwarded.
    pub(super) request_id: Option<String>,
    served_by: Mutex<Option<(NodeId, Revision)>>,
}

impl Caller {
    /// Returns the caller of an admitted request.
    pub fn new(authenticated: Authenticated, permit: Arc<Permit>) -> Self {
        Self { authenticated, permit, request_id: None, served_by: Mutex::default() }
    }

    /// Sets the id that identifies the request in the logs of all nodes.
    #[must_use]
    pub fn with_request_id(self, id: &str) -> Self {
        Self { request_id: Some(id.into()), ..self }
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
