//! Low-level calls for sessions and locks. Most programs should use [`Session`](crate::client::Session) and
//! [`LockGuard`](crate::client::LockGuard) instead, which track leases.

use reqwest::Method;
use serde_json::json;

use crate::{
    ErrorCode,
    client::{Answer, Call, Client, ClientError, hedge::Hedge, read_json, transport::CallResponse},
    locks::{EtcdLockList, ForceReleaseRequest, ForceReleaseView, LockList, LockView},
    path,
    query::{ListQuery, ReadQuery},
    sessions::{ForceEndRequest, ForceEndView, KeepaliveView, SessionList, SessionRequest, SessionView},
};

impl Client {
    /// Creates a session with the given id. Idempotent by id.
    ///
    /// # Errors
    /// `session-exists` if the id is in use with different parameters, `session-expired` if it belongs to an
    /// ended session, or any other [`ClientError`].
    pub async fn put_session(
        &self,
        id: &str,
        request: &SessionRequest,
    ) -> Result<Answer<SessionView>, ClientError> {
        read_json(&self.send_session(id, request).await?)
    }

    pub(crate) async fn send_session(
        &self,
        id: &str,
        request: &SessionRequest,
    ) -> Result<CallResponse, ClientError> {
        self.send(Call::by_id(Method::PUT, path::session(id)).with_json(request)).await
    }

    /// Creates a session with an id that the server chooses.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn post_session(&self, request: &SessionRequest) -> Result<Answer<SessionView>, ClientError> {
        self.json(Call::keyed(Method::POST, path::SESSIONS.to_owned()).with_json(request)).await
    }

    /// Returns a session.
    ///
    /// # Errors
    /// `session-not-found`, `session-expired`, or any other [`ClientError`].
    pub async fn get_session(&self, id: &str, query: &ReadQuery) -> Result<Answer<SessionView>, ClientError> {
        self.json(Call::get(path::session(id) + &query.to_query_string())).await
    }

    /// Returns one page of live sessions.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn list_sessions(&self, query: &ListQuery) -> Result<Answer<SessionList>, ClientError> {
        self.json(Call::get(path::SESSIONS.to_owned() + &query.to_query_string())).await
    }

    /// Sends one keepalive, which renews the session.
    ///
    /// # Errors
    /// `session-not-found`, `session-expired`, or any other [`ClientError`].
    pub async fn keepalive(&self, id: &str) -> Result<Answer<KeepaliveView>, ClientError> {
        read_json(&self.send_keepalive(id).await?)
    }

    pub(crate) async fn send_keepalive(&self, id: &str) -> Result<CallResponse, ClientError> {
        // Without a key: a keepalive leaves no record, and repeating it only renews.
        let call = Call::by_id(Method::POST, path::keepalive(id));
        self.send_hedged(call, Hedge::After(self.timeouts.hedge)).await
    }

    /// Ends a session, releasing its claims and deleting its ephemeral keys. Succeeds if the session has
    /// already ended.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn delete_session(&self, id: &str) -> Result<Answer<()>, ClientError> {
        self.empty(Call::by_id(Method::DELETE, path::session(id))).await
    }

    /// Like [`delete_session`](Self::delete_session), but the session's lock delay applies to the locks that it holds.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn delete_session_as_lost(&self, id: &str) -> Result<Answer<()>, ClientError> {
        self.empty(Call::by_id(Method::DELETE, path::session(id) + "?lost=true")).await
    }

    /// Ends the session of another client. Its locks stay closed for its TTL, or until that client releases them.
    ///
    /// # Errors
    /// `not-caught-up` below cluster level 7, or any other [`ClientError`].
    pub async fn force_end_session(
        &self,
        id: &str,
        request: &ForceEndRequest,
    ) -> Result<Answer<ForceEndView>, ClientError> {
        self.json(Call::by_id(Method::POST, path::force_end(id)).with_json(request)).await
    }

    /// Returns the state of a lock.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn get_lock(
        &self,
        namespace: &str,
        lock: &str,
        query: &ReadQuery,
    ) -> Result<Answer<LockView>, ClientError> {
        self.json(Call::get(path::lock(namespace, lock) + &query.to_query_string())).await
    }

    /// Returns one page of the locks that are in use.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn list_locks(
        &self,
        namespace: &str,
        query: &ListQuery,
    ) -> Result<Answer<LockList>, ClientError> {
        self.json(Call::get(path::locks(namespace) + &query.to_query_string())).await
    }

    /// Returns one page of the locks and elections of etcd clients.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn list_etcd_locks(
        &self,
        namespace: &str,
        query: &ListQuery,
    ) -> Result<Answer<EtcdLockList>, ClientError> {
        self.json(Call::get(path::etcd_locks(namespace) + &query.to_query_string())).await
    }

    /// Force-releases the claim that holds the lock with the given fencing token. The lock stays closed for the holder's TTL,
    /// or until the holder releases it.
    ///
    /// # Errors
    /// `token-mismatch`, `not-caught-up` below cluster level 7, or any other [`ClientError`].
    pub async fn force_release(
        &self,
        namespace: &str,
        lock: &str,
        request: &ForceReleaseRequest,
    ) -> Result<Answer<ForceReleaseView>, ClientError> {
        let call = || Call::keyed(Method::POST, path::force_release(namespace, lock));
        match Box::pin(self.json(call().with_json(request))).await {
            // A node of the previous release lacks the field, and always opens the lock at once.
            Err(error)
                if request.now && error.code() == Some(ErrorCode::InvalidField) && error.is_unsupported() =>
            {
                let body = json!({ "fencing_token": request.fencing_token, "reason": request.reason });
                Box::pin(self.json(call().with_json(&body))).await
            }
            result => result,
        }
    }
}
