//! The operations of one ZooKeeper connection. Reads and watches are local, and a write returns once this node has applied it.

use std::sync::Arc;

use holdfast_auth::{Authenticated, SessionPassword};
use holdfast_core::access::Requester;
use holdfast_core::domain::{
    Command, Rejection, SessionState, Success, TreeAction, ZnodeAccess, ZnodeEvent, ZnodeOp, ZnodeOutcome,
    ZnodeRead, ZnodeView,
};
use holdfast_core::znode::{Acl, Code, Identity};
use holdfast_core::{ConfigKey, NamespaceName, Revision, SessionId};
use holdfast_runtime::seeded_bugs::{self, SeededBug};
use holdfast_watch::{TreeWatches, WatchKind};
use tokio_util::sync::CancellationToken;

use super::command;
use crate::service::request::AccessRequest;
use crate::service::{AllowanceKind, Caller, Meter, Result, Revised, Service, ServiceError};

/// The memory of the results of one request.
const RESULT_BYTES_MAX: usize = 32 << 20;

pub(super) type ReadResults = Revised<Vec<std::result::Result<ZnodeView, Code>>>;

/// A session on its present connection.
pub struct TreeSession {
    pub id: i64,
    pub timeout_ms: u64,
    /// The identities that the client has added.
    pub digests: Vec<Identity>,
    /// The distinguished name of the client's certificate.
    pub certificate_name: Option<String>,
    service: Arc<Service>,
    client: Authenticated,
    password: SessionPassword,
    namespace: NamespaceName,
    connection: Revision,
    watches: TreeWatches,
}

struct Reads {
    namespace: NamespaceName,
    access: ZnodeAccess,
    reads: Vec<(ZnodeRead, String)>,
}

impl Reads {
    /// Returns the results, with the memory for them and their encoding.
    fn run(
        &self,
        service: &Service,
        requester: &Requester,
        meter: &Meter,
    ) -> Result<Option<(ReadResults, usize)>> {
        let mut budget = RESULT_BYTES_MAX;
        let results = service.read_metered(meter, None, |state| {
            state.read_as(requester, &AccessRequest::Tree(&self.namespace), |state| {
                let guard = match requester.is_enforced {
                    true => service.secret_guard(state.view, requester, &self.namespace)?,
                    false => None,
                };
                let read = |(read, path): &(_, String)| {
                    if let Some(guard) = guard.as_ref().filter(|_| *read == ZnodeRead::Data)
                        && let Ok(key) =
                            ConfigKey::from_bytes(if path.is_empty() { b"/" } else { path.as_bytes() })
                        && guard.check(&key).is_err()
                    {
                        return Ok(Err(Code::NO_AUTH));
                    }
                    Ok(state.view.read_znode(&self.namespace, &self.access, *read, path, &mut budget)?)
                };
                self.reads.iter().map(read).collect()
            })
        });
        Ok(Some((results?, 2 * (RESULT_BYTES_MAX - budget))))
    }
}

impl TreeSession {
    /// Opens or resumes a session, by one of those actions.
    pub async fn connect(
        service: &Arc<Service>,
        caller: &Caller,
        namespace: &NamespaceName,
        action: TreeAction,
        password: SessionPassword,
    ) -> Result<Self> {
        let outcome = service.write_and_apply(caller, command(namespace, action)).await?.value;
        let Success::Connected { session: id, connection } = outcome else {
            return Err(ServiceError::unexpected(&outcome));
        };

        let memory =
            service.admission.allowance(service.account(caller.requester()).as_ref(), AllowanceKind::Call);
        let watches = TreeWatches::new(&service.tree_feed, (id, connection), memory);
        // From here on, the feed reports the end of the connection. This check must follow the subscription, to catch a
        // session that has ended or moved before it.
        service.raft.read(|view| view.check_connection(namespace, id, connection))??;
        let Some(SessionState::Live(live)) =
            service.raft.read(|view| view.session(&SessionId::zookeeper(id)))?
        else {
            return Err(Rejection::SessionNotFound.into());
        };

        let service = Arc::clone(service);
        let client = caller.authenticated.clone();
        let namespace = namespace.clone();
        Ok(Self {
            id,
            timeout_ms: live.spec.ttl_ms,
            digests: Vec::new(),
            certificate_name: None,
            service,
            client,
            password,
            namespace,
            connection,
            watches,
        })
    }

    /// Returns the signal that the session has ended or moved, or that the connection has missed events.
    pub fn closed(&self) -> CancellationToken {
        self.watches.closed.clone()
    }

    /// Returns the client as ACLs see it.
    pub fn access(&self) -> ZnodeAccess {
        ZnodeAccess::new(self.id, &self.identities(), &self.client.requester, &self.service.policy())
    }

    fn identities(&self) -> Vec<Identity> {
        let certificate = self.certificate_name.as_ref().map(|name| Identity::new(Identity::X509, name));
        self.digests.iter().cloned().chain(certificate).collect()
    }

    /// Continues with another credential.
    pub fn set_client(&mut self, client: Authenticated) {
        self.client = client;
    }

    /// Stores what the caller's token has proved, for the next resumption, unless that is stored already.
    pub async fn identify(&self, caller: &Caller) -> Result<()> {
        let credential = self.password.credential(&caller.authenticated);
        let stored = self
            .service
            .raft
            .read(|view| view.session_credential(&self.namespace, self.id, &self.password.hash()))??;
        if stored.as_ref() != Some(&credential) {
            let action = TreeAction::Identify { session: self.id, connection: self.connection, credential };
            self.service.write_and_apply(caller, command(&self.namespace, action)).await?;
        }
        Ok(())
    }

    /// Runs requests as one log entry. Entries can overtake each other, so a session must have only one in flight.
    pub async fn write(&self, caller: &Caller, requests: Vec<Vec<ZnodeOp>>) -> Result<Vec<ZnodeOutcome>> {
        self.service.auth.recheck(&self.client)?;
        // The state machine checks the connection number, which fences a delayed write once the session has moved.
        let connection = if seeded_bugs::active(SeededBug::ZookeeperNoConnectionNumber) {
            Revision::MAX
        } else {
            self.connection
        };
        let identities = self.identities();
        let action = TreeAction::Write { session: self.id, connection, identities, requests };
        let outcome = self.service.write_and_apply(caller, command(&self.namespace, action)).await?.value;
        if let Success::Znodes(outcomes) = outcome {
            Ok(outcomes)
        } else {
            Err(ServiceError::unexpected(&outcome))
        }
    }

    /// Ends the session, and returns a revision that includes that.
    pub async fn end(&self, caller: &Caller) -> Result<Revision> {
        Ok(self
            .service
            .write_and_apply(caller, Command::EndSession { id: SessionId::zookeeper(self.id) })
            .await?
            .revision)
    }

    /// Waits until this node has applied every write that was acknowledged before this call.
    pub async fn sync(&self, caller: &Caller) -> Result<()> {
        Box::pin(self.service.apply_committed(caller)).await
    }

    /// Reads znodes at one revision. [`Permit::take_result`](crate::service::Permit::take_result) has the charge for large results.
    pub async fn read(&self, caller: &Caller, reads: Vec<(ZnodeRead, String)>) -> Result<ReadResults> {
        let service = &self.service;
        service.auth.recheck(&self.client)?;
        let audited = service.begin(caller, AccessRequest::Tree(&self.namespace));
        let reads = &Arc::new(Reads { namespace: self.namespace.clone(), access: self.access(), reads });

        let reading = caller.permit.read_result(|_| async move {
            {
                let meter = Meter::inline();
                let inline = reads.run(service, caller.requester(), &meter);
                if !meter.is_exceeded() {
                    return inline;
                }
            }

            let reads = Arc::clone(reads);
            let service = Arc::clone(service);
            let requester = caller.requester().clone();
            let scan =
                move |cancelled: &_| reads.run(&service, &requester, &Meter::unlimited().until(cancelled));
            let found = Box::pin(caller.permit.scan_until_cancelled(scan)).await;
            caller.permit.end_scan();
            found?
        });

        match reading.await {
            Ok(results) if !results.value.is_empty() => {
                audited.finish_znode_reads(&self.namespace, &reads.reads, &results);
                Ok(results)
            }
            result => audited.finish(result),
        }
    }

    /// Prepares a watch before its read. Returns `false` if the account has no memory for it.
    pub fn prepare_watch(&mut self, path: &str, kind: WatchKind) -> bool {
        self.watches.prepare(path, kind)
    }

    /// Sets or drops a prepared watch. The events up to the revision of its read must have been taken, and no later ones.
    pub fn finish_watch(&mut self, path: &str, kind: WatchKind, is_set: bool) {
        self.watches.finish(path, kind, is_set);
    }

    /// Returns whether a watch exists, and removes it on request.
    pub fn find_watch(&mut self, path: &str, kind: WatchKind, removes: bool) -> bool {
        self.watches.find(path, kind, removes)
    }

    /// Waits until there may be events, and returns a revision that includes them. Cancel safe.
    pub async fn wait_for_events(&mut self) -> Revision {
        self.watches.wait().await
    }

    /// Returns the next event up to a revision that this node has applied. After an error, the connection must close.
    pub async fn next_event(&mut self, up_to: Revision) -> Result<Option<(Revision, ZnodeEvent)>> {
        while let Some((revision, event)) = self.watches.next(up_to).await? {
            // A watch outlives the request that set it, so the credential and the policy are checked for every event.
            if self.client.requester.is_enforced {
                self.service.auth.recheck(&self.client)?;
                self.service.decide(&self.client.requester, &AccessRequest::Tree(&self.namespace))??;
            }
            if self.access().check(&event.acl, Acl::READ).is_ok() {
                return Ok(Some((revision, event)));
            }
        }
        Ok(None)
    }
}
