//! The steps of every call: find its method, authenticate, admit, read the request, execute, and count.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt as _};
use holdfast_core::Revision;
use holdfast_core::access::Actor;
use holdfast_etcd_wire::{AuthStatusResponse, AuthenticateRequest, DeleteRangeRequest, ResponseHeader};
use holdfast_node::auth::{Authenticated, Credentials};
use holdfast_node::metrics::RequestLabels;
use holdfast_node::service::{
    Account, Allowance, AllowanceKind, Api, Caller, Demand, Limit, Permit, Priority, SMALL_BYTES_MAX,
    Service, ServiceError,
};
use holdfast_runtime::serving::Work;
use http::header::{AUTHORIZATION, CONTENT_TYPE, ORIGIN};
use http::{HeaderMap, Request};
use tokio::time::Instant;

use crate::connection::Connection;
use crate::encode::Encode;
use crate::error::{Code, Result, Status};
use crate::format::{Format, Reply, Response};
use crate::limits::WINDOW_BYTES;
use crate::method::{self, AUTH_STATUS, AUTHENTICATE, DELETE_RANGE, Handler, Method, TXN};
use crate::request::{RequestBody, Requests};
use crate::send::{StreamWindow, Unsent, guarded};
use crate::{EtcdApi, cost, probes};

/// The memory of an open call besides its request and its response.
pub(crate) const CALL_BYTES: usize = 8 << 10;

/// An admitted call.
pub(crate) struct Call {
    pub(crate) api: Arc<EtcdApi>,
    pub(crate) caller: Caller,
    pub(crate) format: Format,
    connection: Arc<Connection>,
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
        self.header(self.service().revision())
    }

    /// Resolves when a stream or a wait must end.
    pub(crate) async fn interrupted(&self) -> Status {
        tokio::select! {
            biased;
            // Clients resume at another endpoint after this status, but give up a watch after `NO_LEADER`.
            _ = self.service().drain().refusal(Work::EtcdStream) => Status::STOPPED,
            status = self.copy_interrupted() => status,
        }
    }

    /// Resolves when a snapshot must end. A retired cluster still serves those.
    pub(crate) async fn copy_interrupted(&self) -> Status {
        let drain = self.service().drain();
        tokio::select! {
            biased;
            _ = drain.refusal(Work::Request) => Status::STOPPED,
            () = self.connection.expiring.cancelled() => Status::STOPPED,
            error = self.service().credential_ended(&self.caller) => error.into(),
            _ = drain.refusal(Work::Following), if self.requires_leader => Status::NO_LEADER,
            () = tokio::time::sleep_until(self.deadline.unwrap_or_else(Instant::now)), if self.deadline.is_some() => {
                Status::DEADLINE_EXCEEDED
            }
        }
    }

    /// Returns an empty allowance of the caller's account.
    pub(crate) fn allowance(&self, kind: AllowanceKind) -> Allowance {
        self.service().admission().allowance(self.service().account(self.caller.requester()).as_ref(), kind)
    }

    /// Takes over the charge for the last result, if that was large.
    fn unsent(&self) -> Option<Unsent> {
        self.caller.permit().take_result().map(|charge| Unsent::new(&self.connection, charge))
    }

    /// Returns the reply with one response.
    pub(crate) fn reply(&self, response: impl Encode) -> Reply {
        let Some(unsent) = self.unsent() else { return Reply::One(self.format.encode(&response, false)) };
        let chunks = response.into_pieces(self.format).into_chunks(false);
        Reply::Many(stream::iter(chunks.map(move |chunk| Ok(guarded(chunk, unsent.clone())))).boxed())
    }

    /// Returns a reply that lasts until its results end, or the call is interrupted. A result has one or more messages.
    pub(crate) fn stream<M: Encode>(
        self: Arc<Self>,
        results: impl Stream<Item = Result<Vec<M>>> + Send + 'static,
    ) -> Reply {
        let call = Arc::clone(&self);
        self.stream_until(async move { call.interrupted().await }, results)
    }

    /// Like [`Self::stream`], with another cause of interruption.
    pub(crate) fn stream_until<M: Encode>(
        self: Arc<Self>,
        interrupted: impl Future<Output = Status> + Send + 'static,
        results: impl Stream<Item = Result<Vec<M>>> + Send + 'static,
    ) -> Reply {
        let format = self.format;
        let window = Arc::new(StreamWindow::new());
        let interrupted = Box::pin(interrupted);
        let results = stream::unfold(Box::pin(results).take_until(interrupted), |mut results| async move {
            Some((results.next().await.or_else(|| results.take_result().map(Err))?, results))
        });
        let chunks = results.flat_map(move |result| match (result, self.unsent()) {
            (Ok(messages), Some(unsent)) => {
                let chunks = messages
                    .into_iter()
                    .flat_map(move |message| message.into_pieces(format).into_chunks(true));
                stream::iter(chunks.map(move |chunk| Ok(guarded(chunk, unsent.clone())))).boxed()
            }
            (Ok(messages), None) => {
                let window = Arc::clone(&window);
                let encoded = stream::iter(messages).map(move |message| format.encode(&message, true));
                encoded.then(move |message| Arc::clone(&window).admit(message)).map(Ok).boxed()
            }
            (Err(error), _) => stream::iter([Err(error)]).boxed(),
        });
        Reply::Many(chunks.boxed())
    }
}

/// Handles one HTTP request.
pub(crate) async fn handle(
    api: Arc<EtcdApi>,
    connection: Arc<Connection>,
    request: Request<RequestBody>,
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
    if let Some(response) = probes::http(&api.service, request.uri()) {
        return response;
    }
    if let Some(name @ ("Check" | "Watch")) = request.uri().path().strip_prefix("/grpc.health.v1.Health/") {
        return Format::Grpc.respond(
            Box::pin(probes::grpc(&api.service, &connection, name == "Watch", request.into_body())).await,
        );
    }
    if request.uri().path() == "/metrics" {
        let authenticating = authenticate(&api, &connection, false, format, request);
        return match Box::pin(connection.authenticate(&api.service, authenticating)).await {
            Ok(_) => api.metrics.respond(&api.service),
            Err(error) => format.respond(Err(error)),
        };
    }
    let method = match method::find(format, request.uri().path()) {
        Ok(method) if request.method() == http::Method::POST => method,
        Ok(_) => return format.respond(Err(Status::new(Code::Unimplemented, "the method must be POST"))),
        Err(error) => return format.respond(Err(error)),
    };
    let began = Instant::now();
    let metrics = api.service.metrics();
    let _in_flight = metrics.request_began();
    let deadline = grpc_timeout(request.headers()).and_then(|timeout| began.checked_add(timeout));
    let executed = execute(&api, connection, method, format, deadline, request);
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
    api.metrics.count(method, reply.as_ref().err(), began.elapsed());
    format.respond(reply)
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
    connection: Arc<Connection>,
    method: &Method,
    format: Format,
    deadline: Option<Instant>,
    request: Request<RequestBody>,
) -> Result<Reply> {
    let service = &api.service;
    let requires_leader = check_available(service, &connection, request.headers())?;
    if connection.is_overflow && !method.is_for_locks && method.priority != Priority::Admin {
        service.admission().reject(Limit::Connections);
        return Err(Status::new(
            Code::Unavailable,
            "this node is at its connection limit; nothing was changed",
        ));
    }
    let authenticating = authenticate(api, &connection, method.path == AUTHENTICATE, format, request);
    let (authenticated, account, body) = match connection.authenticate(service, authenticating).await {
        // A client asks this to learn whether it needs a credential.
        Err(error) if method.path == AUTH_STATUS && error == Status::NO_CREDENTIAL => {
            let status = AuthStatusResponse { header: Some(api.header(Revision::ZERO)), enabled: true };
            return Ok(Reply::One(format.encode(&status, false)));
        }
        authenticated => authenticated?,
    };
    if method.is_for_locks {
        connection.client.activity().protect();
    }
    let is_exempt = method.priority == Priority::Exempt;
    let kind = match (method.is_for_locks, is_exempt) {
        (true, true) => AllowanceKind::Renewal,
        (true, false) => AllowanceKind::LockCall,
        (false, _) => AllowanceKind::Call,
    };
    let mut slot = service.admission().allowance(account.as_ref(), kind);
    slot.resize(CALL_BYTES)?;
    let admit = |bytes, is_small| {
        let demand = Demand::new(if is_small { method.priority } else { Priority::Normal }, bytes);
        // Clients of etcd do not retry a rejected call.
        let timeout =
            deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(Instant::now()));
        service
            .admission()
            .admit_demand(account.as_ref(), demand.for_locks(is_small && method.is_for_locks).within(timeout))
    };
    let call = |permit| {
        let caller = Caller::new(authenticated, Arc::new(permit));
        Arc::new(Call { api: Arc::clone(api), caller, format, connection, requires_leader, deadline })
    };
    let reply = match (&method.handler, body) {
        (Handler::Many(handler), Body::Unread(body)) => {
            let requests = body.counted(None, slot.another())?.into_stream();
            handler(call(admit(0, true).await?), requests)?
        }
        (Handler::Many(_), Body::Login(_)) => {
            return Err(Status::new(Code::Internal, "a login is no stream"));
        }
        (Handler::One(handler), body) => {
            let mut memory = if is_exempt { slot.another() } else { slot.of_kind(AllowanceKind::Call) };
            let (permit, request) = match body {
                Body::Login(request) => {
                    memory.resize(request.len())?;
                    (admit(request.len(), true).await?, request)
                }
                Body::Unread(body) => {
                    let admit = |bytes, request: Option<&Bytes>| {
                        // A large request is ordinary work, whatever its method. While it queues, it must not hold the memory of releases.
                        let is_small = request.is_some_and(|request| is_small(method, format, request));
                        let mut moved = Ok(());
                        if is_exempt && !is_small {
                            slot = slot.of_kind(AllowanceKind::Call);
                            moved = slot.resize(CALL_BYTES);
                        }
                        let admitted = admit(bytes, is_small);
                        async move {
                            moved?;
                            admitted.await
                        }
                    };
                    receive(body.counted(Some(api.write_bytes_max), memory)?, admit).await?
                }
            };
            permit.reserve_decoded(cost::decoded_bytes(format, method.path == TXN, &request)?).await?;
            handler(call(permit), request).await?
        }
    };
    Ok(match reply {
        Reply::One(response) => Reply::One(guarded(response, slot)),
        Reply::Many(chunks) if method.is_for_locks => Reply::Many(
            chunks
                .inspect(move |_| {
                    let _counted = &slot;
                })
                .boxed(),
        ),
        // A large response has its own charge, and the other streams count as watches.
        many @ Reply::Many(_) => many,
    })
}

/// Returns whether a request is as little work as the priority of its method assumes.
fn is_small(method: &Method, format: Format, request: &Bytes) -> bool {
    let is_of_one_key = |delete: DeleteRangeRequest| delete.range_end.is_empty() && !delete.prev_kv;
    request.len() <= SMALL_BYTES_MAX
        && (method.path != DELETE_RANGE || format.decode(request.clone()).is_ok_and(is_of_one_key))
}

/// Checks that this node can serve a call. Returns whether the call requires a leader.
fn check_available(service: &Service, connection: &Connection, headers: &HeaderMap) -> Result<bool> {
    service.check_open()?;
    if service.config().access.mode.is_enforced() && !connection.client.is_tls() {
        return Err(Status::new(
            Code::FailedPrecondition,
            "this node requires TLS; use an https:// endpoint",
        ));
    }
    let requires_leader = headers.get("hasleader").or_else(|| headers.get("grpc-metadata-hasleader"));
    let requires_leader = requires_leader.is_some_and(|value| value == "true");
    if requires_leader && !service.drain().admits(Work::EtcdCall) {
        return Err(Status::ELSEWHERE);
    }
    if requires_leader && !service.has_leader() {
        return Err(Status::NO_LEADER);
    }
    if !service.is_etcd_ready() {
        return Err(if service.has_leader() { Status::NOT_CAPABLE } else { Status::NO_LEADER });
    }
    if let Some(Err(reason)) = service.agreement(Api::Etcd) {
        return Err(Status::new(Code::Unavailable, format!("this member serves no etcd clients: {reason}")));
    }
    Ok(requires_leader)
}

/// Receives and admits the only request of a call. It holds no work permit while it arrives.
async fn receive<F: Future<Output = std::result::Result<Permit, ServiceError>>>(
    mut requests: Requests,
    admit: impl FnOnce(usize, Option<&Bytes>) -> F,
) -> Result<(Permit, Bytes)> {
    let size = requests.size().await?;
    if size <= WINDOW_BYTES {
        let (request, _counted) = requests.receive().await?;
        return Ok((admit(size, Some(&request)).await?, request));
    }
    let permit = requests.paused(Box::pin(admit(size, None))).await??;
    let (request, _) = permit.while_waiting(requests.admitted().receive()).await??;
    Ok((permit, request))
}

/// The body of an authenticated call.
enum Body {
    Unread(Requests),
    /// The request of `Authenticate`.
    Login(Bytes),
}

/// Authenticates a call, and drops its headers.
async fn authenticate(
    api: &EtcdApi,
    connection: &Connection,
    is_login: bool,
    format: Format,
    request: Request<RequestBody>,
) -> Result<(Authenticated, Option<Account>, Body)> {
    let (head, body) = request.into_parts();
    let mut body = Requests::new(format, body);
    if !is_login {
        let token = head.headers.get("token").or_else(|| head.headers.get(AUTHORIZATION));
        let identifying =
            std::pin::pin!(identify(api, connection, token.map(|token| without_scheme(token.as_bytes()))));
        let (caller, account) = body.paused(identifying).await??;
        return Ok((caller, account, Body::Unread(body)));
    }
    // The credential is in the request, which is therefore read first, within the limit of a stream's.
    let (request, _) = body.receive().await?;
    let password = format.decode::<AuthenticateRequest>(request.clone())?.password;
    match identify(api, connection, Some(password.as_bytes())).await {
        Ok((caller, account)) => Ok((caller, account, Body::Login(request))),
        Err(error) => Err(if error == Status::INVALID_TOKEN { Status::AUTH_FAILED } else { error }),
    }
}

fn without_scheme(token: &[u8]) -> &[u8] {
    let bearer = token.split_first_chunk::<7>().filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"Bearer "));
    bearer.map_or(token, |(_, token)| token).trim_ascii()
}

/// Authenticates the client, and counts its connection against its account.
async fn identify(
    api: &EtcdApi,
    connection: &Connection,
    bearer: Option<&[u8]>,
) -> Result<(Authenticated, Option<Account>)> {
    let service = &api.service;
    let client = &connection.client;
    let certificate = client.certificate();
    let credentials =
        Credentials { bearer, certificate, is_tls: client.is_tls(), address: Some(client.address()) };
    let caller = match service.auth().authenticate(credentials, None).await {
        Err(ServiceError::Unauthenticated(_)) if bearer.is_none() && certificate.is_none() => {
            return Err(Status::NO_CREDENTIAL);
        }
        caller => caller?,
    };
    if caller.requester.actor != Actor::Anonymous {
        connection.mark_identified();
    }
    let account = service.account(&caller.requester);
    if let Some(account) = account.as_ref().filter(|_| client.share().get().is_none()) {
        let share = service.admission().share_connection(account, api.connections.max())?;
        client.share().get_or_init(|| share);
    }
    Ok((caller, account))
}
