//! Relays a request over HTTP to a leader of the first release, which lacks typed forwarding on the peer port.
//!
//! The service layer decides when to relay and when to retry. Nothing else depends on this module, so it can go when that
//! release can no longer be in a cluster.
//!
//! The request names the leader that it is meant for: its address may have gone to another node, even to one that leads
//! another cluster. The path and query are sent byte for byte. A client that takes URLs would normalize them: `\` becomes
//! `/`, `..` removes a segment, and the leader would act on another key.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_api::{ErrorCode, Problem, header, path};
use holdfast_core::{NamespaceName, Revision};
use holdfast_node::service::{Permit, Relay, RelayTarget, ServiceError};
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Body as _;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use serde_json::{Map, Value};

use crate::respond::node_header;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The idle time before a TCP keepalive, and the time that sent data may stay unacknowledged.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);
/// The request headers that the first release knows. A request of this node's own has only the first two.
const RELAYED_HEADERS: [&str; 8] = [
    "authorization",
    "request-id",
    "content-type",
    "if-match",
    "if-none-match",
    "holdfast-guard",
    "holdfast-managed-by",
    "idempotency-key",
];

static CLIENT: LazyLock<Client<HttpConnector, Full<Bytes>>> = LazyLock::new(|| {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector.set_keepalive(Some(TCP_TIMEOUT));
    connector.set_keepalive_interval(Some(TCP_TIMEOUT));
    connector.set_tcp_user_timeout(Some(TCP_TIMEOUT));
    Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector)
});

/// A client's request as the leader would get it, and then the leader's response.
pub(crate) struct HttpRelay {
    permit: Arc<Permit>,
    request: Mutex<Relayed>,
    response: Mutex<Option<Response>>,
}

/// References to the parts of a request. The request for the leader is built from them only when it is sent.
#[derive(Clone, Default)]
struct Relayed {
    method: Method,
    uri: Uri,
    headers: Option<Arc<HeaderMap>>,
    body: Bytes,
    /// These replace the client's.
    path: Option<String>,
    idempotency_key: Option<String>,
    is_own: bool,
}

impl Relayed {
    /// Returns a request without a body or conditions, which this node makes on the client's behalf.
    fn on_behalf(&self, method: Method, path: &str) -> Self {
        let path = Some(path.to_owned());
        let headers = self.headers.clone();
        Self { method, path, headers, is_own: true, ..Self::default() }
    }

    fn build(&self, address: &str) -> http::Result<Request<Full<Bytes>>> {
        let target = self.path.as_deref().or(self.uri.path_and_query().map(PathAndQuery::as_str));
        let uri = Uri::builder().scheme("http").authority(address).path_and_query(target.unwrap_or("/"));
        let mut request = Request::builder().method(&self.method).uri(uri.build()?);
        let relayed = if self.is_own { &RELAYED_HEADERS[..2] } else { &RELAYED_HEADERS };
        // A repeated header is relayed too, so that the leader rejects it.
        for (name, value) in self.headers.iter().flat_map(|headers| headers.iter()) {
            if let Some(key) = self.idempotency_key.as_ref().filter(|_| name == "idempotency-key") {
                request = request.header(name, key);
            } else if relayed.contains(&name.as_str()) {
                request = request.header(name, value);
            }
        }
        request.body(Full::new(self.body.clone()))
    }
}

impl HttpRelay {
    pub(crate) fn new(permit: Arc<Permit>) -> Self {
        Self { permit, request: Mutex::default(), response: Mutex::default() }
    }

    pub(crate) fn set_head(&self, method: &Method, uri: Uri, headers: Arc<HeaderMap>) {
        // The router drops the body of a response to HEAD after it has taken its length.
        let method = if method == Method::HEAD { Method::GET } else { method.clone() };
        *self.request.lock() = Relayed { method, uri, headers: Some(headers), ..Relayed::default() };
    }

    /// Returns the relay of a `DELETE` that this node makes on the client's behalf.
    pub(crate) fn delete(&self, path: &str) -> Self {
        let request = Mutex::new(self.request.lock().on_behalf(Method::DELETE, path));
        Self { request, ..Self::new(Arc::clone(&self.permit)) }
    }

    /// Replaces a body that may be padded with what was parsed from it, because a wait can keep it for an hour.
    pub(crate) fn shrink_body(&self, parsed: &impl serde::Serialize) {
        let body = &mut self.request.lock().body;
        // The leader's wait is inserted into the body, which must be plain JSON for that.
        let is_plain = body.len() <= 1_024 && body.starts_with(b"{\"");
        *body = if is_plain { body.to_vec() } else { serde_json::to_vec(parsed).expect("it is plain data") }
            .into();
    }

    pub(crate) fn set_body(&self, body: Bytes) {
        self.request.lock().body = body;
    }

    /// Replaces the client's idempotency key with one in hex.
    pub(crate) fn set_idempotency_key(&self, key: &str) {
        self.request.lock().idempotency_key = Some(key.to_owned());
    }

    /// Relays a `POST` as a `PUT` of the id that this node chose, which is safe to retry.
    pub(crate) fn put_at(&self, path: &str) {
        let mut request = self.request.lock();
        request.method = Method::PUT;
        request.path = Some(path.to_owned());
    }

    /// Returns the leader's response, which replaces the handler's.
    pub(crate) fn take_response(&self) -> Option<Response> {
        self.response.lock().take()
    }

    async fn exchange(
        &self,
        leader: &RelayTarget,
        request: Relayed,
    ) -> Result<Response<Bytes>, ServiceError> {
        let unknown =
            |detail: &str| ServiceError::OutcomeUnknown { detail: detail.to_owned(), replayable: false };
        for address in &leader.addresses {
            let Ok(mut sent) = request.build(address) else { continue };
            sent.headers_mut().insert(header::FORWARDED, node_header(leader.from));
            sent.headers_mut().insert(header::FORWARDED_TO, node_header(leader.to));
            let (mut head, body) = match CLIENT.request(sent).await {
                Ok(response) => response.into_parts(),
                Err(error) if error.is_connect() => continue,
                Err(_) => {
                    return Err(unknown("the request was forwarded to the leader, but no response arrived"));
                }
            };
            if let (&Method::GET, Some(bytes)) = (&request.method, body.size_hint().exact()) {
                self.permit.reserve_response(usize::try_from(bytes).unwrap_or(usize::MAX)).await?;
            }
            let body =
                body.collect().await.map_err(|_| unknown("the response from the leader was interrupted"))?;
            for of_connection in ["connection", "keep-alive", "transfer-encoding", "content-length", "date"] {
                head.headers.remove(of_connection);
            }
            head.extensions.clear();
            return Ok(Response::from_parts(head, body.to_bytes()));
        }
        Err(ServiceError::NoLeader("cannot connect to the leader; nothing was changed".to_owned()))
    }
}

impl Relay for HttpRelay {
    fn send<'a>(
        &'a self,
        leader: &'a RelayTarget,
        wait: Option<Duration>,
        repeats: bool,
    ) -> BoxFuture<'a, ServiceError> {
        let mut request = self.request.lock().clone();
        if let (Some(wait), Ok(mut fields)) =
            (wait, serde_json::from_slice::<Map<String, Value>>(&request.body))
        {
            // A wait that is over is still sent as a wait: as a try it could be rejected although its claim is queued.
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX).max(1);
            fields.insert("wait_ms".to_owned(), wait_ms.into());
            request.body = Value::Object(fields).to_string().into();
        }
        Box::pin(async move {
            match self.exchange(leader, request).await {
                Ok(response) => unsettled(&response, repeats).unwrap_or_else(|| {
                    *self.response.lock() = Some(response.map(Body::from));
                    ServiceError::Relayed
                }),
                Err(error) => error,
            }
        })
    }

    fn revision<'a>(&'a self, leader: &'a RelayTarget) -> BoxFuture<'a, Result<Revision, ServiceError>> {
        let namespace = path::namespace(NamespaceName::default_namespace().as_str());
        let request = self.request.lock().on_behalf(Method::GET, &namespace);
        Box::pin(async move { confirmed_revision(&self.exchange(leader, request).await?) })
    }
}

/// Returns the error of a response that does not settle its request.
#[expect(clippy::wildcard_enum_match_arm, reason = "every other code is the final response")]
fn unsettled(response: &Response<Bytes>, repeats: bool) -> Option<ServiceError> {
    if response.status() < StatusCode::TOO_MANY_REQUESTS {
        return None;
    }
    let problem: Problem = serde_json::from_slice(response.body()).ok()?;
    match problem.code() {
        ErrorCode::NoLeader => Some(ServiceError::received_no_leader(problem.detail)),
        ErrorCode::ShuttingDown => Some(ServiceError::ShuttingDown(problem.detail)),
        ErrorCode::OutcomeUnknown => Some(ServiceError::OutcomeUnknown {
            replayable: problem.replayable == Some(true),
            detail: problem.detail,
        }),
        ErrorCode::Overloaded if repeats && problem.retryable => {
            Some(ServiceError::Overloaded(problem.detail))
        }
        ErrorCode::DiskReserve if repeats => Some(ServiceError::DiskReserve),
        _ => None,
    }
}

/// Returns the revision of a successful read. An error response has one too, but no quorum confirmed it.
fn confirmed_revision(response: &Response<Bytes>) -> Result<Revision, ServiceError> {
    let revision =
        response.headers().get(header::REVISION).and_then(|value| value.to_str().ok()?.parse().ok());
    if let Some(revision) = revision.filter(|_| response.status().is_success()) {
        return Ok(Revision::new(revision));
    }
    let detail = |cause: &str| format!("cannot get the current revision from the leader: {cause}");
    Err(match serde_json::from_slice::<Problem>(response.body()) {
        Ok(problem) if problem.code() == ErrorCode::Overloaded => {
            ServiceError::Overloaded(detail(&problem.detail))
        }
        // Any other code would describe a request that the client did not send.
        Ok(problem) => ServiceError::NoLeader(detail(&problem.detail)),
        Err(_) => ServiceError::NoLeader(detail(&format!("it responded with status {}", response.status()))),
    })
}

#[cfg(test)]
mod tests {
    use super::{Bytes, ErrorCode, Problem, Response, confirmed_revision, header};
    use crate::error::ApiError;

    #[test]
    fn only_an_overloaded_leader_is_reported_as_overloaded() {
        let body = |code| serde_json::to_vec(&Problem::new(code, "the cause")).unwrap();
        for (status, body, code, cause) in [
            (429, body(ErrorCode::Overloaded), ErrorCode::Overloaded, "the cause"),
            (404, body(ErrorCode::NamespaceNotFound), ErrorCode::NoLeader, "the cause"),
            (502, b"<html>".to_vec(), ErrorCode::NoLeader, "502"),
        ] {
            let response =
                Response::builder().status(status).header(header::REVISION, 7).body(Bytes::from(body));
            let error = ApiError::from(confirmed_revision(&response.unwrap()).unwrap_err());
            assert!(error.code() == code && error.0.detail.contains(cause), "{error:?}");
        }
    }
}
