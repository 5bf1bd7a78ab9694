//! The steps of every call: find its method, authenticate, admit, read the request, execute, and count.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt as _};
use holdfast_core::Revision;
use holdfast_core::access::Actor;
use holdfast_etcd_wire::{AuthenticateRequest, Message, ResponseHeader};
use holdfast_node::auth::{Authenticated, Credentials};
use holdfast_node::front_end::ClientConnection;
use holdfast_node::metrics::RequestLabels;
use holdfast_node::service::{
    Account, Caller, Charge, Limit, Permit, SMALL_BYTES_MAX, Service, ServiceError,
};
use http::header::{AUTHORIZATION, CONTENT_TYPE, ORIGIN};
use http::{HeaderMap, Request};
use hyper::body::Incoming;
use serde_json::json;
use tokio::time::Instant;

use crate::error::{Code, Result, Status};
use crate::format::{Format, Reply, Requests, Response, json_value};
use crate::limits::BODY_TIMEOUT;
use crate::method::{self, AUTHENTICATE, Handler, Method};
use crate::{ETCD_VERSION, EtcdApi};

/// A response counts against the node's memory for responses up to this size, so that one of any size can be sent.
const CHARGED_BYTES_MAX: usize = 32 << 20;

/// An admitted call.
pub(crate) struct Call {
    pub(crate) api: Arc<EtcdApi>,
    pub(crate) caller: Caller,
    pub(crate) format: Format,
    /// Whether the client prefers an error to a node without a leader.
    requires_leader: bool,
    deadline: Option<Instant>,
}

impl Call {
    pub(crate) fn service(&self) -> &Arc<Service> {
        &self.api.service
    }

    #[expect(clippy::unnecessary_wraps, reason = "it is the type of the field in every message")]
    pub(crate) fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        Some(self.api.header(revision))
    }

    /// Returns the header of a response that reflects no particular revision.
    pub(crate) fn current_header(&self) -> Option<ResponseHeader> {
        self.header(self.service().etcd_revision())
    }

    /// Resolves when a stream or a wait must end.
    pub(crate) async fn interrupted(&self) -> Status {
        let drain = self.service().drain();
        tokio::select! {
            biased;
            () = drain.closing() => Status::STOPPED,
            () = drain.isolated(), if self.requires_leader => Status::NO_LEADER,
            () = tokio::time::sleep_until(self.deadline.unwrap_or_else(Instant::now)), if self.deadline.is_some() => {
                Status::DEADLINE_EXCEEDED
            }
        }
    }

    /// Returns a reply that lasts until its messages end, or the call is interrupted.
    pub(crate) fn stream<M: Message>(
        self: Arc<Self>,
        messages: impl Stream<Item = Result<M>> + Send + 'static,
    ) -> Reply {
        let format = self.format;
        let interrupted = Box::pin(async move { self.interrupted().await });
        let encoded =
            stream::unfold(Box::pin(messages).take_until(interrupted), move |mut messages| async move {
                let next = messages.next().await.or_else(|| messages.take_result().map(Err))?;
                Some((next.map(|message| format.encode(&message)), messages))
            });
        Reply::Many(encoded.boxed())
    }
}

/// Handles one HTTP request.
pub(crate) async fn handle(
    api: Arc<EtcdApi>,
    client: ClientConnection,
    request: Request<Incoming>,
) -> Response {
    let content_type = request.headers().get(CONTENT_TYPE).map(http::HeaderValue::as_bytes);
    let format = if content_type.is_some_and(|name| name.starts_with(b"application/grpc")) {
        Format::Grpc
    } else {
        Format::Json
    };
    // The gateway accepts any content type, so nothing else keeps a web page from sending a request.
    if request.headers().contains_key(ORIGIN) {
        return format
            .respond(Err(Status::new(Code::PermissionDenied, "requests from web pages are not accepted")));
    }
    if let Some(response) = probe(&api.service, request.uri().path()) {
        return response;
    }
    let method = match method::find(format, request.uri().path()) {
        Ok(method) if request.method() == http::Method::POST => method,
        Ok(_) => return format.respond(Err(Status::new(Code::Unimplemented, "the method must be POST"))),
        Err(error) => return format.respond(Err(error)),
    };
    let (began, metrics) = (Instant::now(), api.service.metrics());
    let _in_flight = metrics.request_began();
    let deadline = grpc_timeout(request.headers()).and_then(|timeout| began.checked_add(timeout));
    let executed = execute(&api, &client, method, format, deadline, request);
    let reply = match deadline {
        Some(deadline) => {
            tokio::time::timeout_at(deadline, executed).await.unwrap_or(Err(Status::DEADLINE_EXCEEDED))
        }
        None => executed.await,
    };
    // A refused campaign or lock is no failure of the server, although the gateway gives it status 500.
    let status = reply
        .as_ref()
        .map_or_else(|error| if error.code == Code::Unknown { 409 } else { error.code.http() }, |_| 200);
    metrics.request_ended(RequestLabels::new("POST", method.path, status), began.elapsed());
    format.respond(reply)
}

/// Responds to the requests that need no credential.
fn probe(service: &Service, path: &str) -> Option<Response> {
    let is_healthy = match path {
        "/version" => {
            return Some(json_value(200, &json!({"etcdserver": ETCD_VERSION, "etcdcluster": "3.5.0"})));
        }
        "/livez" => service.fatal_error().is_none(),
        "/health" | "/readyz" => service.is_etcd_ready() && service.unready_reasons().is_empty(),
        _ => return None,
    };
    Some(json_value(if is_healthy { 200 } else { 503 }, &json!({"health": is_healthy.to_string()})))
}

/// Parses a timeout such as `5S` or `100m`.
fn grpc_timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}

async fn execute(
    api: &Arc<EtcdApi>,
    client: &ClientConnection,
    method: &Method,
    format: Format,
    deadline: Option<Instant>,
    request: Request<Incoming>,
) -> Result<Reply> {
    let (service, (head, body)) = (&api.service, request.into_parts());
    service.check_open()?;
    if service.config().access_mode.is_enforced() && !client.is_tls() {
        return Err(Status::new(
            Code::FailedPrecondition,
            "this node requires TLS; use an https:// endpoint",
        ));
    }
    let metadata = |name| head.headers.get(name).map(http::HeaderValue::as_bytes);
    let requires_leader =
        metadata("hasleader").or_else(|| metadata("grpc-metadata-hasleader")) == Some(b"true");
    if requires_leader && !service.has_leader() {
        return Err(Status::NO_LEADER);
    }
    if !service.is_etcd_ready() {
        return Err(if service.has_leader() { Status::NOT_CAPABLE } else { Status::NO_LEADER });
    }
    // The credential of `Authenticate` is in its request, which is therefore read first, within the limit of a stream's.
    let is_login = method.path == AUTHENTICATE;
    let mut requests = Requests::new(format, body, is_login || matches!(method.handler, Handler::Many(_)));
    let (mut received, mut password) = (None, None);
    if is_login {
        let request = receive(&mut requests).await?;
        password = Some(format.decode::<AuthenticateRequest>(request.clone())?.password);
        received = Some(request);
    }
    let token = metadata("token").or_else(|| metadata(AUTHORIZATION.as_str())).map(without_scheme);
    let (authenticated, account) =
        match identify(api, client, password.as_deref().map(str::as_bytes).or(token)).await {
            Err(error) if is_login && error == Status::INVALID_TOKEN => return Err(Status::AUTH_FAILED),
            identified => identified?,
        };
    let admit = |bytes| service.admission().admit_for(account.as_ref(), method.priority, bytes);
    let call = |permit| {
        let caller = Caller::new(authenticated, Arc::new(permit));
        Arc::new(Call { api: Arc::clone(api), caller, format, requires_leader, deadline })
    };
    let handler = match method.handler {
        Handler::Many(handler) => return Ok(handler(call(admit(0).await?), requests)),
        Handler::One(handler) => handler,
    };
    let size = if is_login { 0 } else { within_timeout(requests.next_size()).await? };
    // A request holds no work permit while it arrives, and a large one is counted before it is buffered.
    if received.is_none() && size <= SMALL_BYTES_MAX {
        received = Some(receive(&mut requests).await?);
    }
    let permit = admit(size).await?;
    let request = match received {
        Some(request) => request,
        None => permit.while_waiting(receive(&mut requests)).await??,
    };
    let call = call(permit);
    match handler(Arc::clone(&call), request).await? {
        Reply::One(response) => {
            counted(service, call.caller.permit(), response, method.path.ends_with("/Range"))
        }
        many @ Reply::Many(_) => Ok(many),
    }
}

fn without_scheme(token: &[u8]) -> &[u8] {
    let bearer = token.split_first_chunk::<7>().filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"Bearer "));
    bearer.map_or(token, |(_, token)| token).trim_ascii()
}

async fn within_timeout<T>(reading: impl Future<Output = Result<T>>) -> Result<T> {
    let slow = |_| Status::new(Code::DeadlineExceeded, "timed out receiving the request");
    tokio::time::timeout(BODY_TIMEOUT, reading).await.map_err(slow)?
}

async fn receive(requests: &mut Requests) -> Result<Bytes> {
    within_timeout(requests.next())
        .await?
        .ok_or_else(|| Status::new(Code::Internal, "the call has no request"))
}

/// Authenticates the client, and counts its connection against its account.
async fn identify(
    api: &EtcdApi,
    client: &ClientConnection,
    bearer: Option<&[u8]>,
) -> Result<(Authenticated, Option<Account>)> {
    let (service, certificate) = (&api.service, client.certificate());
    let credentials =
        Credentials { bearer, certificate, is_tls: client.is_tls(), address: Some(client.address()) };
    let caller = match service.authenticate(credentials, None).await {
        Err(ServiceError::Unauthenticated(_)) if bearer.is_none() && certificate.is_none() => {
            return Err(Status::NO_CREDENTIAL);
        }
        caller => caller?,
    };
    if caller.requester.actor != Actor::Anonymous {
        client.mark_identified();
    }
    let account = service.account(&caller.requester);
    if let Some(account) = account.as_ref().filter(|_| client.share().get().is_none()) {
        let share = service.admission().share_connection(account, api.connections.max())?;
        client.share().get_or_init(|| share);
    }
    Ok((caller, account))
}

/// A response that counts against the node's memory until it is sent.
struct CountedResponse {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for CountedResponse {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Counts a large response. That of a read is rejected if there is no capacity; a client must learn the result of a write.
fn counted(service: &Service, permit: &Permit, bytes: Bytes, only_reads: bool) -> Result<Reply> {
    if bytes.len() <= SMALL_BYTES_MAX {
        return Ok(Reply::One(bytes));
    }
    match permit.charge_response(bytes.len().min(CHARGED_BYTES_MAX)) {
        Some(charge) => Ok(Reply::One(Bytes::from_owner(CountedResponse { bytes, _charge: charge }))),
        None if only_reads => Err(service.admission().reject(Limit::Responses).into()),
        None => Ok(Reply::One(bytes)),
    }
}
