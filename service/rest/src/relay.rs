//! Relays a request over HTTP to a leader of the first release, which lacks typed forwarding on the peer port.
//!
//! The service layer decides when to relay and when to retry. Nothing else depends on this module, so it can go when that
//! release can no longer be in a cluster.
//!
//! The request names the leader that it is meant for: its address may have gone to another node, even to one that leads
//! another cluster. The path and query are sent byte for byte. A client that takes URLs would normalize them: `\` becomes
//! `/`, `..` removes a segment, and the leader would act on another key.

use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_api::{ErrorCode, Problem, header, path};
use holdfast_core::{NamespaceName, Revision};
use holdfast_node::service::{Permit, Relay, RelayTarget, ServiceError};
use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue, Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Body as _;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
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

#[derive(Clone)]
struct Relayed {
    method: Method,
    target: PathAndQuery,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Bytes,
}

impl Relayed {
    /// Returns a request without a body or conditions, which this node makes on the client's behalf.
    fn on_behalf(&self, method: Method, path: &str) -> Self {
        let headers = self.headers.iter().filter(|(name, _)| RELAYED_HEADERS[..2].contains(&name.as_str()));
        Self { method, target: target(path), headers: headers.cloned().collect(), body: Bytes::new() }
    }
}

fn target(path: &str) -> PathAndQuery {
    path.parse().expect("an encoded path is a valid target")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl HttpRelay {
    /// Returns the relay of a request whose body has not been read.
    pub(crate) fn of(request: &Request<Body>, permit: Arc<Permit>) -> Self {
        // A repeated header is relayed too, so that the leader rejects it.
        let headers = request.headers().iter().filter(|(name, _)| RELAYED_HEADERS.contains(&name.as_str()));
        let request = Relayed {
            // The router drops the body of a response to HEAD after it has taken its length.
            method: if request.method() == Method::HEAD { Method::GET } else { request.method().clone() },
            target: request.uri().path_and_query().cloned().unwrap_or_else(|| target("/")),
            headers: headers.map(|(name, value)| (name.clone(), value.clone())).collect(),
            body: Bytes::new(),
        };
        Self { permit, request: Mutex::new(request), response: Mutex::default() }
    }

    /// Returns the relay of a `DELETE` that this node makes on the client's behalf.
    pub(crate) fn delete(&self, path: &str) -> Self {
        let request = Mutex::new(lock(&self.request).on_behalf(Method::DELETE, path));
        Self { permit: Arc::clone(&self.permit), request, response: Mutex::default() }
    }

    pub(crate) fn set_body(&self, body: Bytes) {
        lock(&self.request).body = body;
    }

    /// Replaces the client's idempotency key with one in hex.
    pub(crate) fn set_idempotency_key(&self, key: &str) {
        let mut request = lock(&self.request);
        if let Some((_, value)) = request.headers.iter_mut().find(|(name, _)| name == "idempotency-key") {
            *value = HeaderValue::from_str(key).expect("hex digits are ASCII");
        }
    }

    /// Relays a `POST` as a `PUT` of the id that this node chose, which is safe to retry.
    pub(crate) fn put_at(&self, path: &str) {
        let mut request = lock(&self.request);
        (request.method, request.target) = (Method::PUT, target(path));
    }

    /// Returns the leader's response, which replaces the handler's.
    pub(crate) fn take_response(&self) -> Option<Response> {
        lock(&self.response).take()
    }

    async fn exchange(
        &self,
        leader: &RelayTarget,
        request: Relayed,
    ) -> Result<Response<Bytes>, ServiceError> {
        let unknown =
            |detail: &str| ServiceError::OutcomeUnknown { detail: detail.to_owned(), replayable: false };
        for address in &leader.addresses {
            let uri = Uri::builder()
                .scheme("http")
                .authority(address.as_str())
                .path_and_query(request.target.clone());
            let Ok(uri) = uri.build() else { continue };
            let mut sent = Request::new(Full::new(request.body.clone()));
            (*sent.method_mut(), *sent.uri_mut()) = (request.method.clone(), uri);
            sent.headers_mut().extend(request.headers.iter().cloned());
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
        let mut request = lock(&self.request).clone();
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
                    *lock(&self.response) = Some(response.map(Body::from));
                    ServiceError::Relayed
                }),
                Err(error) => error,
            }
        })
    }

    fn revision<'a>(&'a self, leader: &'a RelayTarget) -> BoxFuture<'a, Result<Revision, ServiceError>> {
        let namespace = path::namespace(NamespaceName::default_namespace().as_str());
        let request = lock(&self.request).on_behalf(Method::GET, &namespace);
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
        ErrorCode::NoLeader => Some(ServiceError::NoLeader(problem.detail)),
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
